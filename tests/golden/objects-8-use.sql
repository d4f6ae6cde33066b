\connect eight
select extname, extnamespace::regnamespace, extversion, extrelocatable, extconfig::regclass[], extcondition, obj_description(oid)
    from pg_extension where extname in ('units', 'routes') order by 1;
select extname, pg_describe_object(classid, objid, 0) collate "C" from pg_depend join pg_extension e on e.oid = refobjid
    where deptype = 'e' and extname in ('units', 'routes') and classid <> 'pg_collation'::regclass
    and pg_describe_object(classid, objid, 0) not like '%[]' order by 1, 2;
select pg_describe_object(classoid, objoid, objsubid) collate "C", initprivs from pg_init_privs
    where privtype = 'e' and pg_describe_object(classoid, objoid, objsubid) like '%travel%' order by 1;
select relacl from pg_class where oid = 'travel.routes'::regclass;
select * from travel_reports.lengths order by 2;
select measures.total(length::numeric), count(*) filter (where length operator(measures.<<<) (1, 'km')::measures.distance) from travel.routes;
insert into travel.routes (name, length) values ('Backwards', (-1, 'm'));
call travel.forget(2);
drop table adopted;
drop collation measures.unit_names;
drop function travel.retired();
drop extension units;
alter extension units set schema public;
alter extension routes set schema public;
drop extension routes;
select to_regclass('adopted'), to_regclass('travel.routes'), to_regnamespace('travel_reports');
alter extension units set schema public;
select metres((2, 'km'));
set enable_seqscan = off;
select pg_get_indexdef(indexrelid) from pg_index where indrelid = 'cities'::regclass order by indexrelid;
insert into cities values (6, 'Homburg');
insert into cities values (7, '1st');
select name from cities where name::text ilike '%burg' order by id;
select name from cities where name % 'hamburg' order by id;
select name from cities where name::text like 'Ber%';
select id from cities where name ~<~ 'B' order by id;
select id from cities where name ~<~ 'M' order by id;
select * from city_order order by name;
insert into members values (4, 'aDmIn');
select tableoid::regclass, * from members order by id;
select id from members where is_admin(login) order by id;
select id from logins where is_admin(login) = true;
select id from logins where row(login)::account = row('root')::account;
insert into logins values (4, 'ADMIN');
select count(*) from sys.stale_indexes;
insert into post.packets (grams) values (20) returning id > 2, grams, size;
insert into post.packets (grams) values (50);
select *, heaviest() from heavy;
select grams from post.packets where post.times_two(grams) = 40;
select pg_get_indexdef('post.parcels_doubled'::regclass), replace(pg_get_viewdef('heavy'), e'\n', '');
drop schema drafts cascade;
drop function post.times_two;
insert into visits values (1) returning session = sys.current_session_id(), version = sys.dsql_major_version();
select await(null);
select keep('visits');
select count(*) >= 0 from wal_files;
select count(*) from job_states where object_name = 'none';
select count(*) from mappings;
select count(*) > 0 from distances;
select count(*) from conflict_causes where cause = 'none';
select count(*) from statement_costs where calls < 0;
select bool_or(reachable) from statistics_sources;
select count(distinct id::text) from commits;
