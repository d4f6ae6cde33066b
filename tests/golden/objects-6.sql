-- Objects that need cluster version 3.
create database six;
\connect six
create extension intarray;
create extension moddatetime;
create extension tablefunc;
create table orders (id int primary key, code text not null unique, tags int[], changed timestamp, body oid);
create trigger stamp before update on orders for each row execute function moddatetime(changed);
alter table orders replica identity using index orders_code_key;
insert into orders values (1, 'one', '{3,1,2}', '2020-01-01', lo_from_bytea(70001, convert_to(repeat('large', 2000), 'UTF8')));
create role six_reader replication;
grant select on large object 70001 to six_reader;
create schema logs;
create table logs.lines (line text) partition by list (line);
create table logs.other partition of logs.lines default;
alter table logs.other replica identity full;
create publication some_columns for table orders (id, code) with (publish = 'insert, update');
create publication by_schema for tables in schema logs with (publish_via_partition_root);
create publication everything for all tables;
comment on publication everything is 'all tables';
create subscription incoming connection 'host=127.0.0.1 port=1 password=golden' publication one, two
    with (connect = false, binary, origin = none, disable_on_error, slot_name = 'theirs');
select pg_create_logical_replication_slot('outgoing', 'pgoutput');
insert into logs.lines values ('after the slot');
