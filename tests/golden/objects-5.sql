-- Objects that the first release could not store.
create database five;
\connect five
create schema five;
set search_path = five;
create extension hstore;
create extension ltree;
create extension unaccent;
create collation numbers (provider = icu, locale = 'und-u-kn');
create text search configuration plain (copy = simple);
alter text search configuration plain alter mapping for word with unaccent, simple;
create domain positive as int;
create table parent (id positive, name text collate numbers, tags hstore, path ltree, during int4range,
    currency char(3) default 'USD', day date default '03/04/2024');
create table child (extra int) inherits (parent);
create index on child using gin (tags);
create index on child using gist (path);
create index on child using gist (during);
create index on child using brin (id);
insert into parent (id, name) values (0, 'a10');
insert into child (id, name, tags, path, during) values (2, 'a9', 'k=>v', 'top.leaf', '[1,5)');
alter domain positive add check (value > 0) not valid;
create statistics halves on (id / 2), name from parent;
create view named as select id, name from parent;
create role five_grantor;
create role five_reader;
grant usage on schema five to five_grantor;
grant select on parent to five_grantor with grant option;
set role five_grantor;
grant select on parent to five_reader;
