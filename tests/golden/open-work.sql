-- What a crash interrupts: jobs, a bulk load, locks, temporary tables and recent commits. The sessions stay open.
create database open_work;
\connect open_work
-- With --version-retention 20s, the range tombstone is written after that time. A snapshot from before then keeps it.
create table dropped as select i, repeat('d', 100) as pad from generate_series(1, 6000) i;
drop table dropped;
select pg_sleep(5);
\connect open_work snapshot
begin;
select count(*) from pg_class;
\connect open_work
select pg_sleep(20);
create table outcomes (id xid8, expected text);
insert into outcomes values (pg_current_xact_id(), 'committed');
insert into outcomes values ((txid_current() - 1000000)::text::xid8, 'aborted');
select pg_xact_status(id) from outcomes;
create table superseded (id int primary key, pad text);
insert into superseded select i, repeat('s', 4000) from generate_series(1, 50) i;
update superseded set pad = 'short';
delete from superseded where id > 2;

create table indexed (id int primary key, v int);
insert into indexed select i, i from generate_series(1, 1100) i;
create table checked (like indexed including all);
insert into checked table indexed;
create table rewritten (like indexed including all);
insert into rewritten table indexed;
create table locked (id int primary key);
insert into locked values (1);
select from locked for update;
-- The jobs stop at one row until a time at which their node has long been killed. The rewrite stops in a
-- constraint, because a function in USING would keep it from running as a job.
create function held(n int) returns int immutable language plpgsql as 'begin return n; end';
alter table rewritten add check (held(id) > 0);
do $$ begin execute format('create or replace function held(n int) returns int immutable language plpgsql as %L', format(
    'begin if n = 1050 then perform pg_sleep_until(%L); end if; return n; end', now() + interval '60 s')); end $$;
\connect open_work index
\background create index resumed on indexed (held(v));
\connect open_work check
\background alter table checked add constraint resumed check (held(v) > 0);
\connect open_work rewrite
\background alter table rewritten alter v type bigint using v + 1;
\connect open_work
\until select count(*) = 3 from sys.jobs where finished_at is null;
select pg_sleep(2);

\connect open_work load
begin;
create table loaded as select i, repeat('l', 30000) as pad from generate_series(1, 300) i;
\connect open_work locks
create temporary table scratch as select 1 as one;
select pg_advisory_lock(1), pg_advisory_lock_shared(2, 3);
listen channel;
notify channel, 'payload';
begin;
lock table locked;
insert into locked values (2);
