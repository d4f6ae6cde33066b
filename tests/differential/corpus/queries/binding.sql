-- Names, types and repeated expressions that the binder must recognize.
create table t (a int, b int);
insert into t values (1, 2), (1, 3), (2, 1);

-- Untyped values in a recursive term take the working table's types.
with recursive r(n, p) as (select 1, 7 union all select n + 1, null from r where n < 2) select * from r order by 1;
with recursive r(n, p, q) as (select 1, false, array[2] union select n + 1, 't', '{1}' from r where n < 3) select * from r order by 1;
prepare step as with recursive r(n, m) as (select 1, 0 union all select n + 1, $1 from r where n < 2) select * from r order by 1;
execute step(5);
deallocate step;
create view steps as with recursive r(n, p, q) as (select 1, 7, 8 union all select n + 1, null, '9' from r where n < 2) select * from r;
select * from steps order by 1;

-- Repeated window calls.
select distinct a, count(*) over (partition by a) from t order by count(*) over (partition by a);
select distinct on (rank() over (order by a)) a, b from t order by rank() over (order by a), b;
select sum(b) over (order by b rows 1 preceding), sum(b) over (order by b rows 2 preceding), sum(b) over (order by b desc rows 1 preceding),
    sum(b) over (order by b rows 1 preceding exclude current row), sum(b) filter (where a = 1) over (order by b rows 1 preceding),
    sum(a) over (order by b rows 1 preceding), sum(b) over (order by b rows 1 preceding) from t order by b;
create view counts as select distinct a, count(*) over (partition by a) + 1 as n from t order by count(*) over (partition by a) + 1;
select * from counts order by 1;

-- Frame offsets.
create domain moment as timestamptz;
create domain amount as int check (value > 5);
create table d (m moment, n amount);
insert into d values ('2020-01-01', 6), ('2020-01-02', 7), ('2020-01-09', 20);
select count(*) over (order by m range interval '1 day' preceding), count(*) over (order by n range 1 preceding) from d order by n;
create view frames as select n, count(*) over (order by m range '1 day' preceding) as x, count(*) over (order by n range '1' preceding) as y, count(*) over (order by n rows 1.4 preceding) as z from d;
select * from frames order by n;
select sum(x) over (order by x rows 2::numeric preceding), sum(x) over (order by x groups 1.0::float8 preceding) from generate_series(1, 3) x order by x;

-- Repeated subqueries.
select count(*) from t group by (select a + 1) having (select a + 1) > 2;
select (select a + 1) + 1, sum((select a + 1)) from t group by (select a + 1) order by 1;
select count(*), grouping((select a + 1)) from t group by rollup ((select a + 1)) order by 1;
select (select b + 1) from t group by (select a + 1);
select array_agg(distinct (select a) order by (select a)) from t;
create view keyed as select (select a + 1) + 1 as k from t group by (select a + 1) having (select a + 1) > 0;
select * from keyed order by 1;

-- SQL/JSON aggregates return jsonb if an argument is jsonb.
create table j (v jsonb);
insert into j values ('{"b":1}');
select json_arrayagg(v), json_objectagg('k' : v), json_arrayagg(v returning json), json_arrayagg(1), json_arrayagg(v) @> '[]' from j;
select json_arrayagg(v) over () from j;
select json_array(select v from j), json_array(select 1), json_array(select 1 returning jsonb), json_array(select 1 where false);
select json_array(select 1, 2);
select json_array(select '{"a":1}'::text format json), json_array(select v::text from j format json returning jsonb);
create view arrays as select json_arrayagg(v) as x, json_array(select v from j) as y, json_array(select '{"a":1}'::text format json) as z from j;
select * from arrays;

-- Polymorphic operators.
create function same(anyelement, anyelement) returns bool language sql as 'select $1 = $2';
create operator === (leftarg = anyelement, rightarg = anyelement, function = same);
select 1 === any (array[1]), 1 === all (array[1, 2]), 1 === any (select 1), 'a'::text === all (select 'b'::text);
select a from t where b === any (select a from t) order by 1;

-- A whole row whose name is also that of a column.
create table tag (id int, tag text, check (tag.* is not null));
insert into tag values (null, 'a');
insert into tag values (1, 'a');
create table email (id int, email text, check (to_jsonb(email.*) ? 'id'), check (to_jsonb(row(coalesce(email.*), 1)) -> 'f1' ? 'id'));
insert into email values (1, 'a');
create table flagged (a int, "new" bool);
insert into flagged values (1);
create function announce() returns trigger language plpgsql as $$begin raise notice 'changed'; return new; end$$;
create trigger changed after update on flagged for each row when (old.* is distinct from new.*) execute function announce();
update flagged set a = 1;
update flagged set a = 2;

-- The whole row of a join keeps the columns that it had when the view was created.
create table l (a int, x int);
create table r (a int, x int);
insert into l values (1, 2), (3, 4);
insert into r values (1, 5);
create view joined as select to_json(j)::text as k, j.a from (l join r using (a)) j;
create view outer_joined as select l0.a, to_json(j)::text as k from l l0 left join (l join r using (a)) j on j.a = l0.a;
alter table l add secret text default 'hidden';
alter table r add other text default 'hidden';
select * from joined;
select * from outer_joined order by 1;

-- Checks run in the order of their names.
create table guarded (x text constraint b_range check (x::int > 0), constraint a_digits check (x ~ '^[0-9]+$'));
insert into guarded values ('x');

-- A write needs EXECUTE only for the functions that it calls, and privileges on the view columns that it names.
create role binding_writer;
do $$begin execute format('grant all on schema %I to binding_writer', current_schema()); end$$;
create function identity_of(int) returns int immutable language plpgsql as 'begin return $1; end';
revoke all on function identity_of from public;
create table checked (a int check (identity_of(a) > 0));
insert into checked values (1);
grant all on checked to binding_writer;
create view twice as select a, a as a2 from l;
create view second_copy as select a2 from twice;
create view first_copy as select a from twice;
grant insert (a2) on twice to binding_writer;
alter view second_copy owner to binding_writer;
alter view first_copy owner to binding_writer;
set role binding_writer;
insert into checked values (2);
delete from checked;
insert into second_copy values (9);
insert into first_copy values (9);
reset role;
drop owned by binding_writer;
drop role binding_writer;
