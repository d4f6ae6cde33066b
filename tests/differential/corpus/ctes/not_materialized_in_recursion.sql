-- A NOT MATERIALIZED query in a recursive term may hold the one recursive reference.
with recursive r(a) as (select 1 union all (with w as not materialized (select * from r) select a + 1 from w where a < 3)) select * from r order by a;
with recursive r(a) as (select 1 union all (with w as not materialized (select * from r) select w.a + 1 from w, w v where w.a < 3)) select * from r order by a;
with recursive r(a) as (select 1 union all (with w as not materialized (select * from r), v as not materialized (select * from w) select a + 1 from v where a < 3)) select * from r order by a;
with recursive r(a) as (select 1 union all (with w as not materialized (select 1 step) select a + step from r, w where a < 3)) select * from r order by a;
