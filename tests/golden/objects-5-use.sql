\connect five
set search_path = five;
set datestyle = 'ISO, DMY';
select * from named order by name;
select id from child where tags @> 'k=>v' and path <@ 'top' and during @> 3;
select to_tsvector('plain', 'Hôtel');
insert into child (id) values (0);
insert into child (id) values (3) returning currency, day;
alter table parent rename name to title;
select * from named order by id;
select relacl from pg_class where oid = 'parent'::regclass;
select pg_get_statisticsobjdef(oid) from pg_statistic_ext where stxname = 'halves';
