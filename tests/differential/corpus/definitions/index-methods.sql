-- gist, spgist, brin, btree_gin and btree_gist return what a table scan would.
create table visit (id int, at timestamp, span int8range, cost numrange, slots int4multirange, net inet, name text, code char(3), words tsvector, tags int[]);
insert into visit select i, timestamp '2020-01-01' + i * interval '1 hour',
  int8range(nullif(i * 7 % 90 - 40, 2), case when i % 17 > 0 then i * 7 % 90 - 40 + (i % 5) * (i % 7) * (i % 11) end),
  numrange(i / 4.0 - 9, i / 3.0), int4multirange(int4range(i, i + i % 3), int4range(i * 3, i * 3 + i % 2)),
  set_masklen(inet '10.0.0.0' + i * 37, 20 + i % 13), 'name ' || i % 9, i % 12, ('w' || i % 4)::tsvector, array[i % 3]
  from generate_series(1, 150) i;
create index on visit using gin (id, tags);
create index on visit using gist (id, span);
create unique index on visit using gist (span);
create index on visit using gist (words tsvector_ops (siglen = 0));
create extension btree_gin;
create extension btree_gist;
--! let index = gist (code, span) // spgist (cost) // gist (slots) // gist (net inet_ops) // gist (words) // brin (at) with (pages_per_range = 4) // brin (name) // gin (id, tags)
create index on visit using @index@;
select indexdef from pg_indexes where tablename = 'visit' order by 1;
update visit set span = int8range(id, id + 1), name = repeat('long', 3000) where id % 20 = 0;
delete from visit where id % 31 = 0;
set enable_seqscan = off;
set enable_indexscan = off;
explain (costs off) select * from visit where span && '[1,2)';
reset enable_indexscan;
--! let operator = && // @> // <@ // = // -|-
--! let range = 'empty' // '[20,21)' // '[-30,-5)' // '(,0)' // '[100,)'
select count(*), sum(id) from visit where span @operator@ int8range @range@;
select count(*), sum(id) from visit where numrange @range@ @operator@ cost;
--! let operator = && // << // <<= // >> // >>=
select count(*), sum(id) from visit where net @operator@ '10.0.4.0/23';
--! let condition = span @> 7::bigint // slots @> 15 // slots && '{[1,3),[90,95)}'::int4multirange // id = 7::bigint // 12 > id // id >= 140 and tags @> '{1}' // code = '7' // code < '2 ' // name > 'name 6' // name = repeat('long', 3000) // at between '2020-01-02' and '2020-01-03' // at < date '2020-01-02' // words @@ 'w1'
select count(*), sum(id) from visit where @condition@;
alter table visit alter at type text, alter id type numeric;
select count(*) from visit where id < 10.5 and at > '2020-01-01 03';
drop extension btree_gin;
drop extension btree_gin cascade;
select count(*) from pg_indexes where tablename = 'visit';
drop table visit;
drop extension btree_gist;
