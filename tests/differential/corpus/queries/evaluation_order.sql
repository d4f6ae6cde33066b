-- How often and in which order volatile and set-returning functions run.
create table task (id int primary key, rank int);
insert into task select g, g * 3 % 11 from generate_series(1, 10) g;
create sequence calls;
select id, nextval('calls') from task order by rank limit 2;
select id, nextval('calls') from task order by rank limit 2 offset 1;
select id, nextval('calls') from task order by rank desc;
select id, nextval('calls') from task limit 1;
select id from task where nextval('calls') > 0 limit 2;
select id, v from (select * from task order by rank) t, lateral (select nextval('calls') + id v) l limit 1;
select count(*) from (select nextval('calls') from task) s;
select nextval('calls') % 3 r from task order by r;
select nextval('calls') % 3 from task order by nextval('calls') % 3;
select nextval('calls') % 2 r, count(*) from task group by r order by r;
select distinct on (1) nextval('calls') % 2, id from task order by 1, 2;
select distinct on (rank % 2) id, nextval('calls') from task order by rank % 2, id;
select currval('calls');
select distinct on (rank % 2) id, generate_series(1, 2) from task order by rank % 2, id;
select generate_series(1, 3) + 1 order by generate_series(1, 3) + 1 desc;
select generate_series(timestamp '2020-01-31', 'infinity', '1 month') offset 600 limit 2;
select count(*), sum(n) from (select generate_series(0.5, 512.5) n) s;
-- Grouping and windows.
select rank % 2, (select grouping(t.rank)) from task t where id < 3 group by rollup (rank) order by 1, 2;
select k, rank(k) within group (order by id) from (select id, id % 2 k from task) t group by rollup (k) order by 1;
select rank('4') within group (order by id), rank(4.5) within group (order by id) from task;
select percentile_disc(id / 10.0) within group (order by id) from task;
select string_agg(distinct v, '-' order by v desc) from (values ('b'::varchar), ('a'), ('b')) s(v);
select v from (values ('b'), ('A')) s(v) order by v using ~>~;
select t, count(*) over (order by t range between '2 hours' preceding and '2 hours' following) from (values (time '00:30'), ('01:00'), ('23:00')) s(t) order by 1;
select f, count(*) over (order by f desc range between 'infinity' preceding and 'infinity' following) from (values (1::float8), ('infinity'), ('-infinity'), ('nan'), (null)) s(f) order by 1;
select sum(id) over (rows id preceding) from task;
select row_number() filter (where id > 1) over () from task;
select max(unnest(array[1])) over ();
-- Joins.
select l.* from (select a.id, 'x' tag from task a join task b on a.id = b.rank) s, lateral (select s.tag, s.id from task limit 1) l order by 2;
select a.id, b.id from task a left join task b on b.id = a.id + 9 where not (b.id = any ('{}')) order by 1;
select pg_typeof(k) from (select 1::bigint k) a right join (select 1 k) b using (k);
select * from (select 1 into nowhere) s;
select 'task'::regclass in ('pg_class', 'task');
select id, l.* from task t, lateral (select t.rank, count(*) from task group by t.rank) l order by 1;
select t.id, l.id from task t, lateral (select id from task order by id limit t.id - 1) l where t.id < 4 order by 1, 2;
select (select id % 2), count(*) from task group by (select id % 2) order by (select id % 2);
select distinct (select id % 2) from task order by (select id % 2);
select 1 from task where 1 / (id - 1) = 1 having true;
-- A volatile WITH query runs once for each outer row.
select (with w as (select nextval('calls') + id n) select x.n * 1000 + y.n from w x, w y) from task order by id;
select id, l.* from task, lateral (with w as (select nextval('calls') + id n), v as (select n + 1 m from w) select n, (select m from v) from w order by 1) l where id < 3 order by 1;
select count(*), currval('calls') from task t where exists (select nextval('calls') from task where id = t.rank);
