-- A volatile WITH query is computed once, and only as far as it is read.
create sequence drawn;
with x as (select nextval('drawn') from generate_series(1, 10000)) select count(*) from (select * from x limit 1500) y;
select currval('drawn');
-- The same holds under WITH RECURSIVE, for a query that uses columns of an outer query.
alter sequence drawn restart;
select (with recursive x as (select nextval('drawn') + g n) select array[a.n, b.n] from x a, x b) from generate_series(1, 2) g order by g;
select (with recursive y as (select n, nextval('drawn') m from x), x as (select nextval('drawn') + g n) select array[a.m, b.m, b.n, x.n] from y a, y b, x) from generate_series(1, 2) g order by g;
select (with recursive walk (step) as (select 1 union all select step + 1 from walk, x where step < 3), x as (select nextval('drawn') + g n) select count(*) + min(n) from walk, x) from generate_series(1, 2) g order by g;
select g, w.* from generate_series(1, 2) g, lateral (with recursive walk (step, at) as (select g, 0::bigint union all select step + 1, nextval('drawn') from walk where step < 3) cycle step set is_cycle using path select step, at, is_cycle, path from walk) w order by 1, 2;
select (with recursive x as (select nextval('drawn') + g n) select g) from generate_series(1, 2) g order by g;
select (with x as (select nextval('drawn') + g n) select g) from generate_series(1, 2) g order by g;
-- An endless query stops at its reader's LIMIT.
select (with recursive n (i) as (select 1 union all select i + 1 from n), try as (select nextval('drawn') + g v from n) select v from try where v % 5 = 0 limit 1) from generate_series(1, 2) g order by g;
select currval('drawn');
-- So does a query that uses outer columns, if it is the only input of its reader.
alter sequence drawn restart;
select (with x as (select nextval('drawn') + g n from generate_series(1, 5)) select n from x limit 1) from generate_series(1, 2) g order by g;
select exists (with x as (select nextval('drawn') + g n from generate_series(1, 5)) select from x where n > 0) from generate_series(1, 2) g order by g;
select (with x (i, n) as (select i, nextval('drawn') + g from generate_series(1, 5) i) select n + n from x where i = 3 limit 1) from generate_series(1, 2) g order by g;
select (with x as (select nextval('drawn') + g n from generate_series(1, 5)) select count(*) from x) from generate_series(1, 2) g order by g;
select currval('drawn');
