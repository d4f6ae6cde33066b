-- Conditions that become index keys, and joins that are simplified, where types or NULLs make that hard.
create table event (id int primary key, kind smallint, at timestamp, day date, ratio real, code varchar(4), ratio_class int);
insert into event select i, nullif(i % 4, 3), timestamp '2024-03-09' + i * interval '30 min', date '2024-01-01' + i / 4, i / 10.0, 'c' || i / 2 || repeat(' ', i % 2), nullif(i % 50, 7) from generate_series(1, 199) i;
insert into event select i, i % 3, timestamp '2024-11-02' + (i - 200) * interval '30 min', date '2024-11-01' + (i - 200) / 4, i, null, i % 50 from generate_series(200, 600) i;
create index on event (at);
create index on event (day desc);
create index on event (ratio);
create index on event (kind desc, ratio_class nulls first);
create unique index on event (code);
analyze event;
set enable_seqscan = off;
set timezone = 'America/New_York';
-- No instant is in the hour after the gap, where PostgreSQL's index and its operator disagree.
--! let sign = = // < // >=
--! let instant = '2024-03-10 06:30+00' // '2024-03-10 08:00+00' // '2024-11-03 05:30+00' // '2024-11-03 06:30+00' // '2024-11-03 04:00+00' // 'infinity' // '294276-12-31 23:59+00' // '4714-11-24 00:00+00 BC'
select count(*), min(id), max(id) from event where at @sign@ @instant@::timestamptz;
select count(*), min(id), max(id) from event where day @sign@ @instant@::timestamptz;
set timezone = 'UTC';
--! let wide = 2::bigint // 4294967298 // -4294967294
select count(*) from event where id @sign@ @wide@;
select count(*) from event where kind = any (array[@wide@, null, 1]);
--! let fraction = 0.1::float8 // 0.5::float8 // 0.1::real
select count(*) from event where ratio @sign@ @fraction@;
--! let bound = (1, 48) // (1, null) // (null, 3) // (2, 4294967296)
select count(*), sum(id) from event where (kind, ratio_class) > @bound@;
select id from event where (kind, ratio_class) <= @bound@ order by kind desc, ratio_class nulls first, id limit 4;
select id from event where (kind, ratio_class) in ((1, 5), (null, 5), (1, null), (1, 5), (0, 6)) order by kind, ratio_class, id;
select id from event where ratio_class = 3 order by kind, id;
select id from event where ratio_class is null order by kind desc, id;
select id from event where code = 'c4' or code is null and id > 598 or id = 8 order by id;
select id from event where id = (select id from event where id > 598);
select id from event where id = (select 1 where false) or id = 2;
-- Two values of a unique column equal one char(n) value, so the join stays.
select count(*) from (values ('c4'::char(4))) v (code) left join event e on e.code::bpchar = v.code;
create table postponed (id int unique deferrable initially deferred);
begin;
insert into postponed values (1), (1);
select count(*) from event e left join postponed p on p.id = e.id where e.id < 3;
rollback;
-- A value of one side says nothing about the rows that an outer join keeps.
--! let kind = left // right // full
select count(*), count(a.id), count(b.id) from (select id from event where id = 5) a @kind@ join event b on b.id = a.id;
reset enable_seqscan;
