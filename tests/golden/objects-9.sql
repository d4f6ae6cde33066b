-- Objects that need cluster version 6.
create database nine;
\connect nine
create sequence tickets order increment 5 start 100 cache 20;
create sequence ordered_later;
create sequence no_longer_ordered order;
select nextval('tickets'), nextval('ordered_later'), nextval('no_longer_ordered') from generate_series(1, 3);
alter sequence ordered_later order;
alter sequence no_longer_ordered no order;
create sequence labelled;
security label for quorate on sequence labelled is 'ordered';
create table events (id bigint generated always as identity (order) primary key, body text);
insert into events (body) values ('first'), ('second');
alter database nine set quorate.default_sequence_order = on;
\connect nine later
create table shipments (id serial primary key);
insert into shipments default values;

-- Large objects have OIDs and a counter of their own.
create table documents (name text primary key, body oid);
insert into documents select name, lo_from_bytea(0, convert_to(repeat(name, 1000), 'UTF8')) from unnest('{one,two,unlinked}'::text[]) name;
select lo_unlink(body) from documents where name = 'unlinked';

-- These definitions store the cast that gives an address its netmask.
create table hosts (id int primary key, ip inet, label text generated always as ('at ' || ip) stored);
create unique index hosts_key on hosts ((ip || '!'));
insert into hosts values (1, '192.0.2.1'), (2, '192.0.2.0/24');

-- The notifications of this commit take several deletions.
begin;
insert into events (body) values ('notified');
select pg_notify('nine', repeat(i::text, 3000)) from generate_series(1, 3) i;
commit;
