-- CREATE, ALTER and DROP PUBLICATION, and the catalogs that show them.
create table a (id int primary key, x text, y text, g int generated always as (id * 2) stored);
create table b (id int primary key, x text);
create table parent (id int primary key, x text);
create table child (z int) inherits (parent);
create unlogged table unlogged (id int);
create temporary table temp (id int);
create view v as select 1;
create materialized view m as select 1;
create sequence s;
create schema pub_one;
create schema pub_two;
create table pub_one.c (id int primary key);
create unlogged table pub_one.u (id int);
create view pub_one.v as select 1;
create view pubs as select pubname, pubowner::regrole, puballtables, pubinsert, pubupdate, pubdelete, pubtruncate, pubviaroot from pg_publication;
create view rels as select pubname, prrelid::regclass::text, prqual is null as unfiltered, prattrs::text from pg_publication_rel join pg_publication p on p.oid = prpubid;
create view schemas as select pubname, pnnspid::regnamespace::text from pg_publication_namespace join pg_publication p on p.oid = pnpubid;
create publication p;
create publication p;
create publication q for table a, b with (publish = 'insert, UPDATE', publish_via_partition_root);
create publication r for table only parent, a (y, id) with (publish = '');
create publication s for tables in schema pub_one, pub_two, table b, parent *, tables in schema pub_one;
select * from pubs;
select * from rels;
select * from schemas;
select * from pg_publication_tables;
select p.pubname, relid::regclass, attrs, qual from pg_get_publication_tables('q', 'r', 's') t join pg_publication p on p.oid = t.pubid;
select count(*) from pg_get_publication_tables(variadic array['q', 'q']);
select count(*) from pg_get_publication_tables(variadic '{}');
select count(*) from pg_get_publication_tables(variadic null);
select * from pg_get_publication_tables('nope');
select * from pg_get_publication_tables('q', null);
select pg_describe_object(classid, objid, objsubid), pg_describe_object(refclassid, refobjid, refobjsubid), deptype from pg_depend where classid in ('pg_publication_rel'::regclass, 'pg_publication_namespace'::regclass);
select (pg_identify_object(tableoid, oid, 0)).* from pg_publication union all select (pg_identify_object(tableoid, oid, 0)).* from pg_publication_rel union all select (pg_identify_object(tableoid, oid, 0)).* from pg_publication_namespace;
--! let relation = a // child // unlogged // temp // v // m // s // a_pkey // pg_class // pg_tables
select pg_relation_is_publishable('@relation@');
select pg_relation_is_publishable(1);

-- Options
--! let option = publish = 'insert, nope' // publish = 'insert,' // publish = 'insert update' // publish = '"INSERT"' // publish // publish = 'insert', publish = 'update' // publish_via_partition_root = 2 // publish_via_partition_root, publish_via_partition_root // nope = 1
create publication bad with (@option@);
alter publication p set (publish = ' "delete" ,truncate');
alter publication p set (publish_via_partition_root = on);
select * from pubs where pubname = 'p';
alter publication p set (publish = insert);
alter publication p set (nope);
alter publication nope set (publish = 'insert');

-- What cannot be published
--! let objects = table nope // table nope.a // table unlogged // table temp // table v // table m // table s // table a_pkey // table pg_class // table pg_tables // table a (nope) // table a (id, id) // table a (ctid) // table a (g) // table a (id), a // table a, a (id) // table a (id), a (id) // table parent (id), child // table child, parent (id) // table a (id), tables in schema pub_one // tables in schema nope // tables in schema pg_catalog // tables in schema pg_toast // a // current_schema // table a, current_schema // tables in schema pub_one, pub_one.c // tables in schema pub_one, pub_two (id) // tables in schema pub_one, pub_two where (true) // tables in schema pub_one.c // table a () // all tables, table a // table
create publication bad for @objects@;
create publication twice for table a, a, parent, child;
select * from rels where pubname = 'twice';
drop publication twice;
create publication inherited for table parent (id);
select * from rels where pubname = 'inherited';
drop publication inherited;
create publication here for tables in schema current_schema;
select tablename, attnames from pg_publication_tables where pubname = 'here';
set search_path = '';
alter publication here add tables in schema current_schema;
select set_config('search_path', pnnspid::regnamespace::text, false) <> '' from pg_publication_namespace join pg_publication p on p.oid = pnpubid where pubname = 'here';
drop publication here;

-- ADD, SET and DROP
alter publication p add table a (id, x), only parent;
alter publication p add table a;
alter publication p add tables in schema pub_one;
alter publication p add table b, tables in schema pub_one;
alter publication p drop table b;
alter publication p drop table a (id);
alter publication p drop table a where (id > 0);
alter publication p drop table parent;
alter publication p drop table v;
alter publication p drop tables in schema pub_one;
alter publication p drop tables in schema nope;
create table kept as select r.oid, prrelid from pg_publication_rel r join pg_publication p on p.oid = prpubid where pubname = 'p';
alter publication p set table a (x, id), parent;
select prrelid::regclass, oid in (select oid from pg_publication_rel) from kept;
alter publication p set table a (id), b;
select * from rels where pubname = 'p';
alter publication p set tables in schema pub_one, table a (id);
alter publication p set tables in schema pub_one, table b;
alter publication p add tables in schema pub_one;
alter publication p add table a (id);
alter publication p add table pub_one.c, tables in schema pub_two;
select * from pg_publication_tables where pubname = 'p';
alter publication p set table a (id);
select * from rels where pubname = 'p';
select * from schemas where pubname = 'p';
alter publication p set tables in schema pub_two;
alter publication p drop tables in schema pub_two, pub_two;
select count(*) from rels where pubname = 'p';
alter publication nope add table a;
alter publication p add a;
alter publication p set schema pub_one;
create publication everything for all tables;
select tablename, attnames from pg_publication_tables where pubname = 'everything' and schemaname in (current_schema, 'pub_one', 'pg_catalog', 'information_schema');
--! let change = add table a // set table a // drop table a // add tables in schema pub_one // set tables in schema pub_one // drop tables in schema pub_one
alter publication everything @change@;
drop publication everything;

-- Names and comments
alter publication p rename to q;
alter publication p rename to p;
alter publication nope rename to other;
alter publication p rename to "Odd name";
comment on publication "Odd name" is 'for the warehouse';
comment on publication nope is 'x';
select obj_description(oid, 'pg_publication'), pg_describe_object(tableoid, oid, 0) from pg_publication where pubname = 'Odd name';
select description from pg_description where classoid = 'pg_publication'::regclass;
drop publication "Odd name", nope;
drop publication if exists nope, "Odd name" cascade;
drop publication pub_one.q;

-- Changes to published tables
alter table b set unlogged;
alter table pub_one.c set unlogged;
select count(*) from pg_publication_tables where tablename = 'c';
alter table pub_one.c set logged;
alter table a rename y to w;
alter table a rename to renamed;
alter table renamed alter w type varchar(10);
alter table renamed alter x type varchar(10);
alter table renamed add more int;
select * from pg_publication_tables where tablename = 'renamed';
alter table renamed drop w;
alter table renamed drop x;
alter table renamed drop w cascade;
select * from pg_publication_tables where tablename = 'renamed';
truncate b;
alter table b set schema pub_two;
select * from pg_publication_tables where tablename = 'b';
alter publication r add table pub_two.b (id, x);
drop table pub_two.b;
drop schema pub_two;
drop schema pub_one cascade;
select * from rels;
select * from schemas;
begin;
drop publication q;
select count(*) from rels where pubname = 'q';
rollback;
drop publication q, r, s;
select (select count(*) from pg_publication), (select count(*) from pg_publication_rel), (select count(*) from pg_publication_namespace);
