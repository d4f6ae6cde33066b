-- WITH TIES compares its own keys, also when a subquery's sort has more.
create table t (a int, b int);
insert into t values (1, 1), (1, 2), (2, 1), (0, 5), (0, 6);
select a from (select * from t order by a, b) s order by a fetch first 1 row with ties;
select a from (select * from t order by a desc, b) s order by a desc offset 1 fetch first 1 row with ties;
select * from (select * from t order by a, b) s order by a, b fetch first 1 row with ties;
select sum(b) from (select * from (select * from t order by a, b) s order by a fetch first 3 rows with ties) u;
select sum(b) from (select * from (select * from t order by b) s order by 1 + 0 fetch first 1 row with ties) u;
-- A subquery filters a join of rows without columns.
select count(*) from (select) x, (select) y where 1 in (select a from t);
select count(*) from (select) x, (select) y where 9 in (select a from t);
select count(*) from (select) x, (select) y where 1 in (select a from t) and 2 in (select b from t);
