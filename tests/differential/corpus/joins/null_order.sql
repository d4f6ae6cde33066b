-- NULLS FIRST and NULLS LAST hold where a join or a grouping set makes a NOT NULL column NULL.
create table player (id int primary key);
create table score (player int primary key, points int not null);
insert into player values (1), (2), (3);
insert into score values (1, 10), (3, 30), (4, 40);
--! let kind = left // right // full // inner
select id, points, rank() over (order by points desc), rank() over (order by points desc nulls last),
  rank() over (order by id), rank() over (order by id nulls first)
from player @kind@ join score on player = id order by id, points;
select id, points, row_number() over (order by points) from player @kind@ join score on player = id order by points nulls first;
select * from (select id, points from player @kind@ join score on player = id order by id limit 9) s order by id nulls first;
select points, count(*) from (select points from player @kind@ join score on player = id order by points nulls first limit 9) s
group by points order by points;
select points, rank() over (order by points) from score group by rollup (points) order by points nulls first;
select * from (select points from score group by grouping sets ((points), ()) order by points desc limit 9) s order by points desc nulls last;
-- A child may allow NULLs that its parent does not.
create table parent (n int not null);
create table child () inherits (parent);
alter table child alter n drop not null;
insert into parent values (1);
insert into child values (null), (2);
select n, rank() over (order by n) from parent order by n nulls first;
-- A function that is not strict can accept the NULLs of an outer join.
create function matches(int, int) returns bool language sql immutable as 'select $1 is not distinct from $2';
create operator === (leftarg = int, rightarg = int, function = matches);
select id from player left join score on player = id where points === any (array[10, null]) order by id;
