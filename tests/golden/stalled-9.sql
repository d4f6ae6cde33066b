-- A slot that nobody reads, and a transaction id from before 2040.
create database stalled;
\connect stalled
create table published (id int primary key, n int);
create table unpublished (like published including all);
create table published_later (like published including all);
insert into published values (1, 0), (2, 0);
insert into unpublished table published;
insert into published_later table published;
create publication stalled for table published;
select pg_create_logical_replication_slot('stalled', 'pgoutput');
create table outcomes (year int default extract(year from now() at time zone 'UTC'), id xid8);
insert into outcomes (id) values (pg_current_xact_id());
