-- Rows and definitions of cluster version 1. Their conversion is still running when the node is killed.
create database converting;
\connect converting
create table wide (id int primary key, n int default 0, pad text);
create index on wide (n);
insert into wide select i, i, repeat('w', 4000) from generate_series(1, 3000) i;
update wide set n = -n where id % 10 = 0;
delete from wide where id % 100 = 1;

-- The definitions of each owner are bound in a transaction of their own, and those of this role come last.
create role latecomer;
grant create on schema public to latecomer;
set role latecomer;
create function held(n int) returns bool language plpgsql as 'begin return n > 0; end';
create domain positive as int check (held(value));
create table waiting (id int primary key check (id < 10), amounts positive[] default '{7}', twice int generated always as (id * 2) stored);
create view doubled as select twice, amounts from waiting where id > 0;
insert into waiting (id) values (1);
-- Binding the default evaluates the domain's constraint, which waits until the node has long been killed.
do $$ begin execute format('create or replace function held(n int) returns bool language plpgsql as %L', format(
    'begin perform pg_sleep_until(%L); return n > 0; end', now() + interval '1 h')); end $$;
