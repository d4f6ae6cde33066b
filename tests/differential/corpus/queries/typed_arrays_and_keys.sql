-- Casts of array constructors, and what GROUP BY and DISTINCT accept.
create table shelf (id int primary key, a text[], b text[], name text, code varchar(3));
insert into shelf values (1, '{a,b}', '{c,d}', 'b', 'x'), (2, '{1,2}', '{3,4}', 'B', 'y');
select array[a, b]::text[] from shelf order by id;
select array[a, b]::int[] from shelf where id = 2;
select array[a, array['e', 'f']]::varchar(1)[] from shelf order by id;
select array[1.5, '2']::int[], array['abc', 'de']::varchar(2)[], array[array[]::int[]]::text[];
select array[code, code], code::varchar from shelf order by id;
select name from (select * from shelf) s group by id;
select name from shelf group by id order by id;
select name from shelf group by grouping sets ((id), ());
select distinct name collate "C" from shelf order by 1;
select lower(name) from shelf group by lower(name) order by lower(name) collate "C";
(select id from shelf order by id desc) limit 1;
create function label(shelf) returns text language sql as $$ select $1.name || $1.code $$;
select s.label, label(s) from shelf s order by id;
