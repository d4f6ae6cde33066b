-- IN over a list whose type is narrower than the one that the operand is compared as.
create table t (i int, n numeric, c char(3));
insert into t values (1, 0.1, 'a'), (16777216, 0.5, 'b'), (16777217, 2, 'c'), (null, null, null);
select i, i in (1::real, 16777217), i not in (1::real, 2) from t;
select n from t where n in (0.1::real, 0.5, 2);
select i from t where i in (1.5::real, null, 1);
create view listed as select i from t where i in (1::real, 16777217);
select * from listed;
-- Members that do not all convert to one type are compared one by one.
create extension citext;
select c from t where c in ('b'::char(3), 'A'::citext, 'c'::citext);
select c from t where c::name not in ('a'::citext, 'b'::varchar);
drop extension citext;
