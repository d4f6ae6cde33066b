-- IN and EXISTS whose subquery is small enough that its values are looked up in an index of the outer table.
create extension citext;
create table jobs (id bigint primary key, queue int, name varchar(10), code char(4), price numeric, unique (queue, name));
create index on jobs (name);
create index on jobs (code);
create index on jobs (price);
insert into jobs select g, g % 7, 'n' || g, 'c' || g % 500, g / 2.0 from generate_series(1, 3000) g;
insert into jobs values (0, null, null, null, null);
create table picks (id int, queue smallint, name varchar(10), folded citext, code char(6), price numeric, real float8);
insert into picks values (1, 1, 'n1', 'N1', 'c1', 1.0, 0.5), (1, 1, 'n1', 'n1', 'c1 ', 1.00, 0.5), (9, 2, 'n9', 'N9', 'c9', 4.5, -0.0),
  (null, null, null, null, null, null, null), (5000, 3, 'n1 ', 'x', 'zz', 'NaN', 0), (2, 1, 'n2', 'n2', 'c2', 1, 2);
analyze jobs;
analyze picks;
--! let test = id in (select id from picks) // id in (select id + 1 from picks) // id in (select queue from picks) // id in (values (1), (1), (null), (2)) // id in (select id from jobs order by id desc limit 3) // id in (select id from picks where false) // name in (select name from picks) // name in (select folded::text from picks) // name in (select folded::varchar from picks) // code in (select code from picks) // code in (select name from picks) // price in (select price from picks) // price in (select real from picks) // price in (select id from picks) // (queue, name) in (select queue, name from picks) // (id, queue) in (select id, id from picks) // (id, queue) in (select id, queue from picks) // exists (select from picks where picks.id = jobs.id) // exists (select from picks where picks.id = jobs.id and picks.queue <> jobs.queue) // exists (select from picks where picks.id = jobs.id and jobs.queue = 2) // id in (select id from picks) and queue = 1 // id in (select id from picks) and name in (select name from picks) // id in (select id from picks union all select 7)
select id, name from jobs where @test@ order by id;
select count(*) from jobs where @test@;
select id from jobs where @test@ order by id desc limit 2;
select p.id, j.id from picks p left join (select id, queue from jobs where @test@) j on j.queue = p.queue order by 1, 2;
select p.id, (select count(*) from jobs where id in (select id + p.queue from picks)) from picks p order by 1, 2;
with changed as (update jobs set price = price + 1 where id in (select id from picks) returning id, price) select * from changed order by id;
with changed as (update jobs set id = id + 4999 where id in (select id from picks) returning id) select * from changed order by id;
with taken as (delete from jobs where id in (select id from jobs order by id limit 4) returning id) select * from taken order by id;
with taken as (delete from jobs where id in (select id from jobs where queue = 3 order by id limit 2 for update skip locked) returning id)
  select * from taken order by id;
select id from jobs where id in (select id from picks) order by id for update;
prepare take(int) as with taken as (delete from jobs where id in (select id from jobs order by id limit $1) returning id) select count(*), max(id) from taken;
execute take(3);
execute take(2000);
select count(*), min(id) from jobs;
