-- A domain over bpchar without a length ignores trailing blanks, also in arrays and composite values.
create domain code as bpchar;
create type tagged as (c code, n int);
create table t (id int, c code, list code[], pair tagged);
insert into t values (1, 'a ', '{"a "}', '("a ",1)'), (2, 'a', '{a}', '(a,1)'), (3, 'b', '{b}', '(b,1)');
--! let v = c // list // pair
select count(distinct @v@) from t;
select count(*) from t group by @v@ order by 1;
select count(*) from (select distinct @v@ from t) s;
select count(*) from (select @v@ from t union select @v@ from t) s;
select count(*) from t x join t y on x.@v@ = y.@v@;
select count(*) from t where @v@ in (select @v@ from t where id = 2);
select id, rank() over (order by @v@), count(*) over (partition by @v@) from t order by id;
select id from t order by @v@, id;
select id from t where c like 'a_';
select id from t where c = 'a' order by id;
select id from t where c in ('a', 'c') order by id;
select id from t where list = '{a}' order by id;
select id from t where list @> '{a}' order by id;
select id from t where pair = '(a,1)'::tagged order by id;
select max(c), length(min(c)), octet_length(max(c)) from t;
create index on t (c);
set enable_seqscan = off;
select id from t where c = 'a' order by id;
reset enable_seqscan;
