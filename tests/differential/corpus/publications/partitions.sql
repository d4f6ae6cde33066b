-- Partitioned tables in publications.
create schema pub_elsewhere;
create table root (id int not null, x int not null, y int) partition by range (id);
create table low partition of root for values from (0) to (10);
create table middle (y int, x int not null, id int not null) partition by range (id);
create table pub_elsewhere.leaf (gone int, x int not null, id int not null, y int);
alter table pub_elsewhere.leaf drop gone;
alter table middle attach partition pub_elsewhere.leaf for values from (10) to (20);
alter table root attach partition middle for values from (10) to (30);
insert into root values (1, 1, 1), (11, 11, 11);
create publication leaves for table root;
create publication via_root for table root, middle with (publish_via_partition_root);
create publication via_middle for table middle (id, x), pub_elsewhere.leaf with (publish_via_partition_root);
create publication mixed for table root, pub_elsewhere.leaf (id);
create publication here for tables in schema current_schema;
create publication here_via_root for tables in schema current_schema with (publish_via_partition_root);
create publication there for tables in schema pub_elsewhere with (publish_via_partition_root);
create publication everything for all tables;
create publication everything_via_root for all tables with (publish_via_partition_root);
select pubname, tablename, attnames from pg_publication_tables where schemaname in (current_schema, 'pub_elsewhere');
select pubname, prrelid::regclass from pg_publication_rel join pg_publication p on p.oid = prpubid;
--! let names = 'leaves', 'via_root' // 'leaves', 'via_middle' // 'via_middle', 'via_root' // 'leaves', 'mixed' // 'there', 'leaves'
select pubname, relid::regclass, attrs from pg_get_publication_tables(@names@) t join pg_publication p on p.oid = t.pubid;
select pg_relation_is_publishable('root');
create publication bad for table root (id);
alter publication leaves set table root (id);
alter publication via_middle set (publish_via_partition_root = false);
alter publication via_middle set (publish = 'insert, update, delete');
drop publication via_root, via_middle, mixed, here, here_via_root, there, everything, everything_via_root;

-- Each partition needs its own identity.
alter table root replica identity full;
update root set y = 0 where id = 1;
delete from root where id = 11;
delete from pub_elsewhere.leaf;
alter table low replica identity full;
update root set y = 0 where id = 1;
update root set id = 12 where id = 1;
update root set id = 2 where id = 12;
drop publication leaves;
create publication here for tables in schema current_schema;
delete from pub_elsewhere.leaf;
drop publication here;

-- The column list of the published ancestor is matched by name.
alter table root add primary key (id);
alter table low replica identity default;
create publication p for table root (id, y) with (publish_via_partition_root);
update root set y = 5;
alter publication p set table root (x, y);
update root set y = 6 where id = 11;
alter publication p set table root (id), pub_elsewhere.leaf (x);
update root set y = 7 where id = 11;
alter publication p set table pub_elsewhere.leaf (x);
update root set y = 8 where id = 11;
alter publication p set table root;
alter table root detach partition middle;
select tablename from pg_publication_tables where pubname = 'p';
drop table root;
select count(*) from pg_publication_rel;
drop publication p;
drop schema pub_elsewhere cascade;
