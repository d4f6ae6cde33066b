-- Reads and then changes what options.sql has made.
\connect options
select rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolreplication, rolbypassrls, shobj_description(oid, 'pg_authid')
    from pg_roles where rolname = 'chief';
select admin_option, inherit_option, set_option from pg_auth_members where member = 'guest'::regrole;
select datcollate, datctype, datistemplate, datallowconn, datconnlimit, shobj_description(oid, 'pg_database')
    from pg_database where datname = 'frozen';
select has_database_privilege('deputy', 'options', 'create with grant option'), has_schema_privilege('guest', 'extra', 'usage'),
    has_type_privilege('guest', 'size', 'usage'), has_function_privilege('guest', 'numbers(int)', 'execute'),
    has_function_privilege('deputy', 'numbers(int)', 'execute'), has_sequence_privilege('guest', 'restarted', 'usage');
select setconfig from pg_db_role_setting where setrole = 'guest'::regrole;
select defaclobjtype, defaclacl from pg_default_acl order by 1;
select extname, extnamespace::regnamespace from pg_extension where extname <> 'plpgsql' order by 1;
select description from pg_description where objoid >= 16384
    and classoid not in ('pg_extension'::regclass, 'pg_am'::regclass) order by 1;
select obj_description(oid, 'pg_extension') from pg_extension where extname = 'unaccent';

select collname, collprovider from pg_collation where collnamespace = 'public'::regnamespace order by 1;
select enum_range(null::size), spans(span(1, 2), span(2, 3)), words('a', 'c') @> 'b'::text;
select rngsubdiff from pg_range where rngtypid = 'span'::regtype;
select 'x'::code;
select * from pairs;
select reloftype::regtype, people.* from people, pg_class where relname = 'people';
select to_tsvector('own', 'The Cats Häuser');

select * from modes(1, 2, 3, 4), numbers();
select proname, provolatile, proparallel, proleakproof, procost, prorows from pg_proc
    where proname in ('modes', 'numbers', 'same') and pronamespace = 'public'::regnamespace order by 1, 3;
select 'm'::size === 2, 1 === 'm'::size, !! 3, 'xl'::size::int, ordinal('m'::varchar);
select castmethod, castcontext from pg_cast where castsource = 'json'::regtype and casttarget = 'xml'::regtype;
select oprname, oprleft::regtype, oprcom <> 0, oprnegate <> 0, oprrest, oprjoin, oprcanhash, oprcanmerge from pg_operator
    where oprname in ('===', '!==') order by 1, oprleft::regtype::text;
select moving(i), most(i) from generate_series(1, 3) i;
select aggkind, aggnumdirectargs from pg_aggregate where aggfnoid = 'scaled'::regproc;
select aggtransspace, aggfinalmodify, aggcombinefn, aggminvtransfn, aggminitval, aggmfinalextra from pg_aggregate
    where aggfnoid = 'moving'::regproc;

select * from children order by note;
select attstorage, attstattarget, attoptions from pg_attribute where attrelid = 'children'::regclass and attname = 'note';
select attstattarget from pg_attribute where attrelid = 'by_note'::regclass and attnum = 2;
select relname, relreplident from pg_class where relname in ('children', 'parents', 'pairs') order by 1;
select indexrelid::regclass::text, indisclustered, indisreplident from pg_index where indrelid = 'children'::regclass order by 1;
select pg_get_indexdef('by_note'::regclass);
select pg_get_constraintdef(oid) from pg_constraint
    where conrelid in ('children'::regclass, 'parents'::regclass, 'slots'::regclass) and contype <> 'n' order by conname;
delete from parents where c = 1;
delete from parents where c in (2, 3);
update parents set c = 40 where c = 4;
insert into children (note) values ('new') returning id > 11, later, tag;
select restricted, nulled, defaulted, cascaded, d from children where id = 10;
insert into parents values (2, 2, 2), (3, 3, 3);
insert into parents values (2, 2, 20);
insert into unchecked values (99, 99);
delete from unchecked;
insert into slots values ('[1.5,3)', true);
insert into slots values ('[1.5,3)', false);

update watched set v = 2;
update watched set w = 2;
update watched set w = 2 returning id;
insert into invoked values (2, 9);
select reloptions from pg_class where relname = 'invoked';
truncate watched;
select indisvalid from pg_index where indexrelid = 'invalid'::regclass;
insert into ranged values (7, 'a');
insert into ranged values (5, 'M'), (4, 'z');
select tableoid::regclass, * from ranged order by a, b;
select what, count(*) from fired group by 1 order by 1;
insert into listed values (null), ('xl');
select tableoid::regclass, * from listed order by s;
insert into heir (a) values (0);
select * from first_parent, second_parent;
select attname, attislocal, attinhcount from pg_attribute where attrelid = 'heir'::regclass and attnum > 0 order by attnum;

set role deputy;
select * from guarded order by 1;
insert into guarded values (5, 's');
update guarded set s = 'xl';
update guarded set s = 'm' returning id;
delete from guarded returning id;
reset role;

select nextval('small'), nextval('restarted'), nextval('uncalled'), pg_get_serial_sequence('watched', 'w');
select attname, null_frac, greatest(n_distinct, 0) from pg_stats where tablename = 'measured' order by 1;
select reltuples from pg_class where relname = 'measured';
select stxkind, stxstattarget, pg_get_statisticsobjdef(oid) from pg_statistic_ext;

select amname, count(*) from pg_index join pg_class c on c.oid = indexrelid join pg_am a on a.oid = relam
    where indrelid = 'classes'::regclass group by 1 order by 1;
select * from classes where id = 1;
set enable_seqscan = off;
select id from classes where anyarray @> '{3}';
select id from classes where jsonb ? 'c';
select id from classes where jsonb @> '{"a": ["b"]}';
select id from classes where tsvector @@ 'fat';
select id from classes where text like '%lden%';
select id from classes where hstore @> 'k=>v';
select id from classes where ltree <@ 'top.mid';
select id from classes where inet >>= '10.1.2.3';
select id from classes where anyrange @> 2.0;
select id from classes where anymultirange @> date '2030-01-01';
select id from classes where "numeric" < 0;
select id from classes where anyenum = 'm';
select id from classes order by vector <#> '[-1,0]' limit 1;
select id from classes order by vector <+> '[1,1]' limit 1;
select id from embedded order by v <-> '[7,20]' limit 1;
update classes set int4 = 5, anyarray = '{9}', text = 'other' where id = 1;
select id from classes where anyarray && '{1,9}' and int4 = 5;
delete from classes where id = 2;
insert into embedded values (0, '[7.4,20]');
select id from embedded order by v <-> '[7.3,20]' limit 2;
select h, l, q, x, t, hs, ls, c, g from new_types
    where h = 'b=>NULL, a=>1' and l = 'a.b' and t = '(1,2)' and g = 'Öl' and longest = repeat('k', 2600);
select * from system_types;
