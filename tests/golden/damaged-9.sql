-- A table whose last page becomes unreadable, and slots before and after the WAL entry that does.
create database feed;
\connect feed
create table notes (note text);
select pg_create_logical_replication_slot('before_hole', 'test_decoding');
insert into notes values ('the entry with the hole');
insert into notes values ('before the second slot');
select pg_create_logical_replication_slot('after_hole', 'test_decoding');
insert into notes values ('after the hole');
\connect postgres
create table hashes (number int, hash bytea, hits bigint not null default 0 with (merge = delta));
insert into hashes select i, sha256(int4send(i)) from generate_series(1, 3000) i;
-- These rows keep that page out of the SSTable's last block, which also has storage's own records.
create table later as select sha512(int4send(i)) as hash from generate_series(1, 500) i;
