-- Jobs that have ended, large values, and a bulk load.
create database bulk;
\connect bulk
create table online (id int primary key, v int, w int);
insert into online select i, i, i % 2 from generate_series(1, 1100) i;
create index built on online (v);
alter table online add constraint validated check (v > 0);
alter table online alter w type bigint;
\fails create unique index failed on online (w);
create table large_values (id int primary key, v text, b bytea);
insert into large_values values (1, repeat('large ', 400000), decode(repeat('00ff', 100000), 'hex'));
-- Lets the job for the hnsw index of options.sql run.
select pg_sleep(10);

-- A batch of this size is written as an SSTable, after everything that came before it.
create table wide (id int primary key, pad text);
insert into wide select i, repeat('w', 8000) from generate_series(1, 300) i;
