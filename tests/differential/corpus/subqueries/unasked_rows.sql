-- A correlated subquery fails only for the outer rows that ask for it.
create table field (id int primary key, kind text);
create table answer (field int, value text, weight float8, list int[], doc jsonb);
insert into field values (1, 'number'), (2, 'word'), (3, 'number');
insert into answer values (1, '5', 1, '{1}', '[1]'), (1, '7', 2, '{2}', '[2, 3]'), (2, 'red', 1e308, '{1}', '{}'), (2, '0', 1e308, '{1,2}', '1');
create view numbers as select field, value::int n from answer;
create function number(value text) returns int language plpgsql immutable as $$ begin return value::int; end $$;
--! let query = sum(value::int) from answer where // count(*) from answer where value::int > 5 and // count(*) filter (where 35 / value::int = 5) from answer where // string_agg(value, ',' order by -value::int) from answer where // count(distinct value::int) from answer where // sum(weight) from answer where // array_agg(list order by value) from answer where // max(n) from numbers where // count(*) from numbers where n > 5 and // sum(number(value)) from answer where // count(*) from answer, jsonb_array_elements(doc) where
select id, (select @query@ field = f.id) from field f where kind = 'number' order by id;
select id, (select @query@ field = f.id) from field f order by id;
select id from field f where kind = 'number' and (select @query@ field = f.id) is not null order by id;
select id, v from (select id, (select @query@ field = f.id) v from field f) s join (values (1), (3)) w(id) using (id) order by id;
select id, (select count(*) from answer where field = f.id and value::int = f.id + 4) from field f where kind = 'number' order by id;
select id, (select count(*) from answer a where field = f.id and exists (select from field where id = a.field)) from field f order by id;
select id, (select sum(value::int) from answer where field = f.id and value in (select '5')) from field f order by id;
select id from field f where kind = 'number' and 5 in (select value::int from answer where field = f.id);
select id from field f where kind = 'number' and id + 6 in (select n from numbers where field = f.id and n > 5);
select id from field f where 9 in (select value::int from answer where field = f.id);
-- Enough rows for parallel scans and for groups that spill.
create table reading (sensor int, value text);
insert into reading select g / 5, case when g % 500 = 0 then 'none' else g::text end from generate_series(1, 12000) g;
analyze reading;
set work_mem = '64kB';
select sum((select sum(value::int) from reading where sensor = s)) from generate_series(1, 2400, 37) s where s % 100 <> 0;
select sum((select sum(value::int) from reading where sensor = s)) from generate_series(99, 101) s;
reset work_mem;
-- A volatile function runs for each outer row, and a user's aggregate may have the name of a built-in one.
create sequence calls;
select count(distinct v) from (select (select max(nextval('calls')) from answer where field = k) v from (values (1), (1)) s(k)) t;
create aggregate sum(text) (sfunc = textcat, stype = text, initcond = 'none');
select id, (select sum(value) from answer where field = f.id) from field f where id = 3;
