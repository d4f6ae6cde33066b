-- Objects that need cluster version 5. The extensions are in the folder `extensions`.
create database eight;
\connect eight
create role eight_guide;
create extension citext;
create extension pg_trgm;
create schema measures;
create extension units;
alter extension units set schema measures;
create extension routes;
alter extension routes update to '1.1';
create table adopted (id int);
alter extension routes add table adopted;
alter extension routes drop function travel.retired();
insert into travel.routes (name, length) values ('Sprint', (100, 'm'));
grant insert on travel.routes to eight_guide;

-- Operator classes for text and pattern operators on citext.
create table cities (id int primary key, name citext check (name ~>=~ 'A'));
create index cities_gin on cities using gin (name gin_trgm_ops);
create index cities_gist on cities using gist (name gist_trgm_ops);
create index cities_prefix on cities (name text_pattern_ops);
create index cities_early on cities (id) where name ~<~ 'M';
insert into cities values (1, 'Hamburg'), (2, 'MARBURG'), (3, 'berlin'), (4, 'Bern'), (5, 'Freiburg');
update cities set name = 'Augsburg' where id = 5;
create view city_order as select name, name ~<~ 'bern' as lt, name ~<=~ 'bern' as le, name ~>~ 'bern' as gt, name ~>=~ 'bern' as ge from cities;

-- Expressions whose results depend on the collation of a function's argument or a record's field.
create collation folded (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
create function is_admin(login text) returns boolean immutable language plpgsql as $$ begin return login = 'admin'; end $$;
create table members (id int, login text collate folded, admin boolean generated always as (is_admin(login)) stored)
    partition by list (is_admin(login));
create table admins partition of members for values in (true);
create table others partition of members for values in (false);
create table logins (id int primary key, login text collate folded);
create index logins_by_kind on logins (is_admin(login), id);
create unique index one_admin on logins ((true)) where is_admin(login);
create table account (login text collate folded);
create index logins_by_record on logins ((row(login)::account = row('root')::account));
insert into members values (1, 'ADMIN'), (2, 'admin'), (3, 'guest');
insert into logins values (1, 'Admin'), (2, 'ROOT'), (3, 'guest');

-- A rename leaves the former names in the SQL of the dependents.
create schema drafts;
create type drafts.size as enum ('small', 'large');
create function drafts.doubled(n int) returns int immutable language sql return n * 2;
create sequence drafts.numbers;
create table drafts.parcels (id int primary key default nextval('drafts.numbers'), weight int check (drafts.doubled(weight) < 100),
    size drafts.size default 'small');
create index parcels_doubled on drafts.parcels (drafts.doubled(weight));
create view heavy as select id, drafts.doubled(weight) as twice from drafts.parcels where size = 'large';
create function heaviest() returns int language sql begin atomic select max(weight) from drafts.parcels; end;
insert into drafts.parcels (weight, size) values (10, 'small'), (30, 'large');
alter table drafts.parcels rename weight to grams;
alter table drafts.parcels rename to packets;
alter function drafts.doubled rename to times_two;
alter type drafts.size rename to bulk;
alter sequence drafts.numbers rename to packet_numbers;
alter schema drafts rename to post;
-- Other objects take the former names.
create schema drafts;
create table drafts.parcels (id int, weight int, size text);
create function drafts.doubled(n int) returns int immutable language sql return -n;

-- Definitions that use the new system functions, views and columns.
create table visits (id int primary key, session text default sys.current_session_id(), version int default sys.dsql_major_version());
create function await(job bigint) returns boolean language sql return sys.wait_for_job(job, false);
create function keep(t regclass) returns void language sql begin atomic select pg_extension_config_dump(t, ''); end;
create view wal_files as select name, size from pg_ls_waldir();
create view job_states as select job_id, status, details, job_type, class_id, object_id, object_name, start_time, update_time from sys.jobs;
create view mappings as select * from sys.iam_pg_role_mappings;
create view distances as select node_id, round_trip_ms from sys.nodes;
create view conflict_causes as select * from sys.conflicts;
create view statement_costs as select * from sys.statements;
create view statistics_sources as select * from sys.statistics_info;

-- The checkpoint stores the outcomes of these commits in pages by columns.
create table commits (id xid8);
do $$ begin for i in 1..300 loop insert into commits values (pg_current_xact_id()); commit; end loop; end $$;
checkpoint;
