-- Indexes of cluster version 4 whose rows have changed since the build. Unlike objects-7, this has no replication slot.
create database indexes_7 template template0 locale_provider icu icu_locale 'de' locale 'C';
\connect indexes_7
create collation numbered (provider = icu, locale = 'und-u-kn');
create collation unaccented (provider = icu, locale = 'und-u-ks-level1', deterministic = false);
create table files (name text collate numbered primary key, owner text, tag text collate unaccented, content bytea, lines text[]);
create index on files (owner desc nulls last) include (tag);
create unique index on files (tag);
create index on files ((owner || '/' || length(name)));
create index on files using hash (content);
insert into files select 'file ' || i, (array['Zoe', 'Ärne', 'bert'])[i % 3 + 1], 'Résumé ' || i,
    convert_to(repeat(md5(i::text), i * 50), 'UTF8'), array_fill('line ' || i, array[i * 200]) from generate_series(1, 12) i;
-- Values grow beyond 8 KiB, shrink below it, and move with their key.
update files set content = content || convert_to(repeat('grown', 2000), 'UTF8') where name = 'file 1';
update files set content = 'short', lines = null where name = 'file 12';
update files set name = 'file 100' where name = 'file 11';
create extension btree_gist;
create table bookings (room int, during int4range, exclude using gist (room with =, during with &&));
set quorate.concurrency = locking;
insert into bookings values (1, '[1,3)'), (1, '[3,5)');
reset quorate.concurrency;
create extension vector;
create table points (id int primary key, at vector(3), bits bit(10));
insert into points select i, array[i % 13, i % 17, i / 10]::vector, i::bit(10) from generate_series(1, 600) i;
create index on points using hnsw (at vector_l1_ops);
create index on points using hnsw (at vector_ip_ops) where id > 300;
create index on points using hnsw (bits bit_jaccard_ops);
create index on points using ivfflat (at vector_l2_ops) with (lists = 3);
create index on points using ivfflat (bits bit_hamming_ops) with (lists = 3);
update points set at = '[50,50,50]' where id = 400;
delete from points where id = 200;
insert into points values (1000, '[-9,-9,-9]', 1000::bit(10));
