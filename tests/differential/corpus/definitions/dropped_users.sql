-- One statement drops what uses a column and changes that column's type, on a table large enough for a background job.
create table t (id int primary key, a int, b int, x int generated always as (a + b) stored);
insert into t select i, i, 2 * i from generate_series(1, 1100) i;
alter table t alter a type bigint;
alter table t drop x, alter a type bigint, add x bigint generated always as (a * b) stored;
select sum(a), sum(x), min(pg_typeof(a)::text) from t;
alter table t alter x drop expression, alter b type bigint;
select sum(b), sum(x), min(pg_typeof(b)::text) from t;
create policy p on t using (a > b);
alter table t alter b type numeric;
alter table t drop a cascade, alter b type numeric;
select sum(b), min(pg_typeof(b)::text) from t;
