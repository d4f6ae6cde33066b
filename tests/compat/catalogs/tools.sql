-- What graphical tools ask when they connect and show a tree of objects: the relations, columns and functions that pgAdmin, DBeaver,
-- DataGrip, Metabase and Power BI rely on, in the combinations in which they use them. Numbers of objects are left out by
-- the script that compares.

\echo == session
select current_database(), current_schema(), current_user, session_user, current_schemas(false), current_schemas(true);
show transaction isolation level;
show search_path;
show standard_conforming_strings;
select name, setting from pg_catalog.pg_settings where name in ('standard_conforming_strings', 'server_encoding', 'TimeZone') order by name;
select count(*) > 400, bool_or(word = 'select' and catcode = 'R'), min(length(catdesc)) > 5 from pg_catalog.pg_get_keywords();
select usesuper, usecreatedb from pg_catalog.pg_user where usename = current_user;
select rolname, rolsuper, rolcreaterole, rolcanlogin, rolconnlimit, rolvaliduntil, rolbypassrls, rolconfig from pg_catalog.pg_roles
  where rolname !~ '^pg_' order by rolname;
select pg_catalog.pg_is_in_recovery(), pg_catalog.pg_backend_pid() > 0, inet_server_port() > 0,
  pg_catalog.pg_postmaster_start_time() < now(), pg_catalog.pg_encoding_to_char(6), pg_catalog.pg_client_encoding();
select has_database_privilege(current_database(), 'create'), has_database_privilege(current_database(), 'temporary');

\echo == databases
select d.datname, pg_catalog.pg_get_userbyid(d.datdba), pg_catalog.pg_encoding_to_char(d.encoding), d.datallowconn, d.datconnlimit, d.datistemplate,
    t.spcname, pg_catalog.shobj_description(d.oid, 'pg_database'), pg_catalog.pg_database_size(d.oid) > 0
  from pg_catalog.pg_database d left join pg_catalog.pg_tablespace t on t.oid = d.dattablespace
  where d.datname = current_database();
select spcname, pg_catalog.pg_tablespace_location(oid), spcoptions, pg_catalog.pg_get_userbyid(spcowner) from pg_catalog.pg_tablespace order by 1;

\echo == schemas
select n.nspname, pg_catalog.pg_get_userbyid(n.nspowner), d.description, n.nspacl::text[],
    pg_catalog.has_schema_privilege(n.oid, 'create'), pg_catalog.has_schema_privilege(n.oid, 'usage')
  from pg_catalog.pg_namespace n
  left join pg_catalog.pg_description d on d.objoid = n.oid and d.objsubid = 0 and d.classoid = 'pg_namespace'::regclass
  where n.nspname !~ '^pg_(toast|temp)' and n.nspname <> 'sys' order by 1;
select n.oid::bigint > 0, n.xmin::text::bigint >= 0, pg_catalog.age(n.xmin) >= 0 from pg_catalog.pg_namespace n where nspname = 'app';

\echo == relations
select c.relname, c.relkind, c.relpersistence, c.relhasindex, c.relhastriggers, c.relhasrules, c.relispartition, c.reltablespace, c.reloptions,
    c.relrowsecurity, c.relforcerowsecurity, c.relnatts, c.relchecks, c.relreplident, d.description, am.amname,
    pg_catalog.pg_get_expr(c.relpartbound, c.oid), pg_catalog.pg_get_partkeydef(c.oid), c.relacl::text[]
  from pg_catalog.pg_class c
  left join pg_catalog.pg_description d on d.objoid = c.oid and d.objsubid = 0 and d.classoid = 'pg_class'::regclass
  left join pg_catalog.pg_am am on am.oid = c.relam
  where c.relnamespace = 'app'::regnamespace and c.relkind not in ('i', 'I') order by c.relname;
select c.relname, pg_catalog.pg_relation_size(c.oid) >= 0, pg_catalog.pg_total_relation_size(c.oid) >= 0, pg_catalog.pg_table_size(c.oid) >= 0,
    pg_catalog.pg_indexes_size(c.oid) >= 0, pg_catalog.pg_stat_get_numscans(c.oid) >= 0, c.reltuples::bigint >= -1
  from pg_catalog.pg_class c where c.relnamespace = 'app'::regnamespace and c.relkind in ('r', 'm') order by 1;
select c.xmin::text::bigint >= 0, c.relname from pg_catalog.pg_class c
  where c.relnamespace = 'app'::regnamespace and c.relkind = 'r' and pg_catalog.age(c.xmin) <= 2147483647 order by 2;
select i.inhparent::regclass, i.inhrelid::regclass, i.inhseqno, i.inhdetachpending from pg_catalog.pg_inherits i
  join pg_catalog.pg_class c on c.oid = i.inhrelid where c.relkind = 'r' order by 2;
select s.seqtypid::regtype, s.seqstart, s.seqincrement, s.seqmin, s.seqmax, s.seqcache, s.seqcycle, c.relname
  from pg_catalog.pg_sequence s join pg_catalog.pg_class c on c.oid = s.seqrelid where c.relnamespace = 'app'::regnamespace order by c.relname;
select schemaname, sequencename, data_type, last_value from pg_catalog.pg_sequences where schemaname = 'app' order by 2;
select last_value, is_called from app.s1;

\echo == columns
select c.relname, a.attname, a.attnum, a.atttypid::regtype, a.atttypmod, a.attnotnull, a.atthasdef, a.attisdropped, a.attislocal, a.attinhcount,
    a.attidentity, a.attgenerated, a.attstorage, a.attndims, a.attlen, a.attoptions, a.attacl::text[], pg_catalog.pg_get_expr(ad.adbin, ad.adrelid, true),
    d.description, pg_catalog.format_type(a.atttypid, a.atttypmod), co.collname, t.typtype, t.typcategory,
    pg_catalog.pg_get_serial_sequence(c.oid::regclass::text, a.attname)
  from pg_catalog.pg_attribute a
  join pg_catalog.pg_class c on c.oid = a.attrelid
  join pg_catalog.pg_type t on t.oid = a.atttypid
  left join pg_catalog.pg_attrdef ad on ad.adrelid = a.attrelid and ad.adnum = a.attnum
  left join pg_catalog.pg_description d on d.objoid = a.attrelid and d.objsubid = a.attnum and d.classoid = 'pg_class'::regclass
  left join pg_catalog.pg_collation co on co.oid = a.attcollation and a.attcollation <> t.typcollation
  where c.relnamespace = 'app'::regnamespace and c.relkind in ('r', 'p', 'v', 'm', 'c') and a.attnum > 0 order by c.relname, a.attnum;
select a.attname, a.attnum, pg_catalog.col_description(a.attrelid, a.attnum) from pg_catalog.pg_attribute a
  where a.attrelid = 'app.orders'::regclass order by a.attnum;

\echo == indexes
select tc.relname, c.relname, i.indisunique, i.indisprimary, i.indisexclusion, i.indimmediate, i.indisclustered, i.indisvalid, i.indisready, i.indislive,
    i.indnatts, i.indnkeyatts, i.indkey, i.indoption, i.indnullsnotdistinct, am.amname, pg_catalog.pg_get_expr(i.indexprs, i.indrelid, true),
    pg_catalog.pg_get_expr(i.indpred, i.indrelid, true), pg_catalog.pg_get_indexdef(i.indexrelid), pg_catalog.pg_get_indexdef(i.indexrelid, 1, true),
    array(select opcname from unnest(i.indclass) with ordinality k (o, n) join pg_catalog.pg_opclass oc on oc.oid = k.o order by k.n),
    array(select coalesce(co.collname, '') from unnest(i.indcollation) with ordinality k (o, n)
      left join pg_catalog.pg_collation co on co.oid = k.o order by k.n)
  from pg_catalog.pg_index i
  join pg_catalog.pg_class c on c.oid = i.indexrelid
  join pg_catalog.pg_class tc on tc.oid = i.indrelid
  join pg_catalog.pg_am am on am.oid = c.relam
  where tc.relnamespace = 'app'::regnamespace order by 1, 2;
select c.relname, pg_catalog.pg_index_column_has_property(c.oid, 1, 'asc'), pg_catalog.pg_index_has_property(c.oid, 'clusterable'),
    pg_catalog.pg_indexam_has_property(c.relam, 'can_order')
  from pg_catalog.pg_class c where c.relnamespace = 'app'::regnamespace and c.relkind = 'i' order by 1;

\echo == constraints
select t.relname, c.conname, c.contype, c.condeferrable, c.condeferred, c.convalidated, c.conkey, c.confkey, c.confupdtype, c.confdeltype,
    c.confmatchtype, c.conislocal, c.coninhcount, c.connoinherit, c.conparentid = 0, r.relname, c.conindid::regclass,
    pg_catalog.pg_get_constraintdef(c.oid), pg_catalog.pg_get_expr(c.conbin, c.conrelid, true), pg_catalog.obj_description(c.oid, 'pg_constraint'),
    array(select o::regoperator::text from unnest(c.conpfeqop) o), array(select o::regoperator::text from unnest(c.conexclop) o)
  from pg_catalog.pg_constraint c
  join pg_catalog.pg_class t on t.oid = c.conrelid
  left join pg_catalog.pg_class r on r.oid = c.confrelid
  where t.relnamespace = 'app'::regnamespace order by 1, 2;
select c.conname, pg_catalog.pg_get_constraintdef(c.oid, true) from pg_catalog.pg_constraint c where c.contypid = 'app.posint'::regtype;

\echo == triggers, rules, policies
select t.tgname, t.tgrelid::regclass, t.tgtype, t.tgenabled, t.tgisinternal, t.tgdeferrable, t.tginitdeferred, t.tgnargs, t.tgattr, t.tgargs,
    p.proname, n.nspname, pg_catalog.pg_get_triggerdef(t.oid), pg_catalog.pg_get_triggerdef(t.oid, true)
  from pg_catalog.pg_trigger t join pg_catalog.pg_proc p on p.oid = t.tgfoid join pg_catalog.pg_namespace n on n.oid = p.pronamespace
  where not t.tgisinternal order by 1;
select r.rulename, r.ev_class::regclass, r.ev_type, r.ev_enabled, r.is_instead, pg_catalog.pg_get_ruledef(r.oid, true)
  from pg_catalog.pg_rewrite r join pg_catalog.pg_class c on c.oid = r.ev_class where c.relnamespace = 'app'::regnamespace order by 2;
select polname, polcmd, polpermissive, array(select pg_catalog.pg_get_userbyid(o) from unnest(polroles) o),
    pg_catalog.pg_get_expr(polqual, polrelid, true), pg_catalog.pg_get_expr(polwithcheck, polrelid, true) from pg_catalog.pg_policy order by 1;
select schemaname, tablename, policyname, permissive, roles, cmd, qual, with_check from pg_catalog.pg_policies order by 3;

\echo == functions
select p.proname, p.prokind, l.lanname, p.provolatile, p.proparallel, p.proisstrict, p.prosecdef, p.proleakproof, p.proretset, p.pronargs,
    p.pronargdefaults, p.procost, p.prorows, p.proargmodes, p.proargnames, p.proconfig, p.prosrc, p.prorettype::regtype, p.proacl::text[],
    pg_catalog.pg_get_function_arguments(p.oid), pg_catalog.pg_get_function_identity_arguments(p.oid), pg_catalog.pg_get_function_result(p.oid),
    pg_catalog.pg_get_functiondef(p.oid), pg_catalog.obj_description(p.oid, 'pg_proc'), pg_catalog.oidvectortypes(p.proargtypes)
  from pg_catalog.pg_proc p join pg_catalog.pg_language l on l.oid = p.prolang where p.pronamespace = 'app'::regnamespace order by 1;

\echo == types
select t.typname, t.typtype, t.typcategory, t.typlen, t.typbyval, t.typalign, t.typstorage, t.typdelim, t.typnotnull, t.typbasetype::regtype,
    t.typtypmod, t.typndims, t.typdefault, t.typelem::regtype, t.typarray::regtype, t.typrelid::regclass, t.typinput, t.typoutput, t.typreceive,
    t.typsend, t.typisdefined, t.typispreferred, pg_catalog.obj_description(t.oid, 'pg_type'), pg_catalog.format_type(t.oid, null)
  from pg_catalog.pg_type t where t.typnamespace = 'app'::regnamespace order by 1;
select t.typname, e.enumlabel, e.enumsortorder from pg_catalog.pg_enum e join pg_catalog.pg_type t on t.oid = e.enumtypid order by 1, 3;
select t.typname, t.typtype, t.typcategory, t.typlen, t.typelem::regtype, t.typinput::text from pg_catalog.pg_type t
  where t.typnamespace = 'pg_catalog'::regnamespace and t.typname in ('int4', 'text', 'varchar', '_int4', 'jsonb', 'timestamptz', 'int4range') order by 1;

\echo == views
select schemaname, viewname, viewowner, definition from pg_catalog.pg_views where schemaname = 'app';
select schemaname, matviewname, matviewowner, hasindexes, ispopulated, definition from pg_catalog.pg_matviews;
select pg_catalog.pg_get_viewdef('app.v_orders'::regclass, true), pg_catalog.pg_get_viewdef('app.v_orders'::regclass, 40);
select distinct c.relname from pg_catalog.pg_depend d join pg_catalog.pg_rewrite r on r.oid = d.objid join pg_catalog.pg_class c on c.oid = d.refobjid
  where d.classid = 'pg_rewrite'::regclass and d.refclassid = 'pg_class'::regclass and d.deptype = 'n' and r.ev_class = 'app.v_orders'::regclass order by 1;

\echo == what depends on what
select pg_catalog.pg_describe_object(d.classid, d.objid, d.objsubid) as a, pg_catalog.pg_describe_object(d.refclassid, d.refobjid, d.refobjsubid) as b,
    d.deptype from pg_catalog.pg_depend d
  where d.refclassid = 'pg_class'::regclass and d.refobjid in ('app.customers'::regclass, 'app.orders'::regclass, 'app.s1'::regclass) order by 1, 2, 3;
select pg_catalog.pg_describe_object(d.classid, d.objid, d.objsubid) as a, d.deptype from pg_catalog.pg_depend d
  where d.refclassid = 'pg_type'::regclass and d.refobjid in ('app.mood'::regtype, 'app.posint'::regtype, 'app.place'::regtype) order by 1, 2;
select pg_catalog.pg_describe_object(d.classid, d.objid, d.objsubid) as a, d.deptype from pg_catalog.pg_depend d
  where d.refclassid = 'pg_proc'::regclass and d.refobjid in ('app.touch()'::regprocedure, 'app.add(int, int)'::regprocedure) order by 1, 2;
select (pg_catalog.pg_identify_object(d.classid, d.objid, 0)).* from pg_catalog.pg_depend d
  where d.refclassid = 'pg_namespace'::regclass and d.refobjid = 'app'::regnamespace order by 1, 4;

\echo == roles and privileges
select r.rolname, m.rolname, g.rolname, am.admin_option, am.inherit_option, am.set_option from pg_catalog.pg_auth_members am
  join pg_catalog.pg_roles r on r.oid = am.roleid join pg_catalog.pg_roles m on m.oid = am.member join pg_catalog.pg_roles g on g.oid = am.grantor
  where r.rolname !~ '^pg_' order by 1, 2;
select c.relname, pg_catalog.pg_get_userbyid(a.grantor), coalesce(nullif(pg_catalog.pg_get_userbyid(a.grantee), 'unknown (OID=0)'), 'PUBLIC'),
    a.privilege_type, a.is_grantable
  from pg_catalog.pg_class c, pg_catalog.aclexplode(c.relacl) a where c.relnamespace = 'app'::regnamespace order by 1, 3, 4;
select pg_catalog.pg_get_userbyid(defaclrole), defaclnamespace::regnamespace, defaclobjtype, defaclacl::text[] from pg_catalog.pg_default_acl order by 1;
select table_name, grantee, privilege_type, is_grantable from information_schema.table_privileges where table_schema = 'app' order by 1, 2, 3;
select table_name, column_name, grantee, privilege_type from information_schema.column_privileges
  where table_schema = 'app' and grantee = 'alice' order by 1, 2, 3, 4;
select c.relname, pg_catalog.has_table_privilege('alice', c.oid, 'select'), pg_catalog.has_any_column_privilege('alice', c.oid, 'update')
  from pg_catalog.pg_class c where c.relnamespace = 'app'::regnamespace and c.relkind = 'r' order by 1;

\echo == information_schema
select table_name, table_type, is_insertable_into from information_schema.tables where table_schema = 'app' order by 1;
select table_name, column_name, ordinal_position, column_default, is_nullable, data_type, character_maximum_length, numeric_precision, numeric_scale,
    datetime_precision, udt_schema, udt_name, is_identity, identity_generation, is_generated, generation_expression, is_updatable
  from information_schema.columns where table_schema = 'app' order by 1, 3;
select distinct f.table_name, f.column_name, u.table_name, u.column_name, r.unique_constraint_name, r.update_rule, r.delete_rule, f.ordinal_position
  from information_schema.referential_constraints r
  join information_schema.key_column_usage f on f.constraint_schema = r.constraint_schema and f.constraint_name = r.constraint_name
  join information_schema.key_column_usage u on u.constraint_schema = r.unique_constraint_schema
    and u.constraint_name = r.unique_constraint_name and u.ordinal_position = f.position_in_unique_constraint
  where f.table_schema = 'app' order by 1, 8;
select constraint_name, table_name, constraint_type, is_deferrable, initially_deferred from information_schema.table_constraints
  where table_schema = 'app' and constraint_name !~ 'not_null$' order by 1, 2;
select constraint_name, check_clause from information_schema.check_constraints where constraint_schema = 'app' and constraint_name !~ 'not_null$' order by 1;
select table_name, view_definition, check_option, is_updatable, is_trigger_insertable_into from information_schema.views where table_schema = 'app';
select routine_name, routine_type, data_type, external_language, is_deterministic, security_type from information_schema.routines
  where routine_schema = 'app' order by 1;
select r.routine_name, p.parameter_name, p.parameter_mode, p.data_type, p.ordinal_position from information_schema.parameters p
  join information_schema.routines r on r.specific_name = p.specific_name where r.routine_schema = 'app' order by 1, 5;
select trigger_name, event_manipulation, event_object_table, action_timing, action_orientation, action_condition, action_statement
  from information_schema.triggers where trigger_schema = 'app' order by 1, 2;
select sequence_name, data_type, start_value, minimum_value, maximum_value, increment, cycle_option from information_schema.sequences
  where sequence_schema = 'app' order by 1;
select domain_name, data_type, domain_default from information_schema.domains where domain_schema = 'app';
select udt_name, attribute_name, ordinal_position, data_type from information_schema.attributes a (c, s, udt_name, attribute_name, ordinal_position, d, n, data_type)
  where s = 'app' order by 1, 3;

\echo == what is going on
select datname, usename, state, backend_type, query ~ 'pg_stat_activity', backend_start <= now() from pg_catalog.pg_stat_activity
  where pid = pg_catalog.pg_backend_pid();
select count(*) >= 0 from pg_catalog.pg_locks l left join pg_catalog.pg_class c on c.oid = l.relation where not l.granted;
select numbackends > 0, xact_commit >= 0, blks_hit >= 0, tup_returned >= 0, deadlocks >= 0 from pg_catalog.pg_stat_database
  where datname = current_database();
select relname, seq_scan >= 0, n_live_tup >= 0, n_dead_tup >= 0 from pg_catalog.pg_stat_user_tables where schemaname = 'app' order by 1;
select indexrelname, idx_scan >= 0 from pg_catalog.pg_stat_user_indexes where schemaname = 'app' order by 1;
select count(*) from pg_catalog.pg_prepared_xacts;
select count(*) from pg_catalog.pg_publication;
select count(*) from pg_catalog.pg_foreign_server;
select count(*) from pg_catalog.pg_event_trigger;
select lanname, lanpltrusted from pg_catalog.pg_language where lanname in ('sql', 'plpgsql') order by 1;
select extname, extversion, n.nspname, extrelocatable from pg_catalog.pg_extension e join pg_catalog.pg_namespace n on n.oid = e.extnamespace;
select name, installed_version, comment from pg_catalog.pg_available_extensions where name = 'plpgsql';
select c.castcontext, c.castmethod, c.castfunc::regprocedure from pg_catalog.pg_cast c
  where c.castsource = 'int4'::regtype and c.casttarget in ('int8'::regtype, 'text'::regtype, 'numeric'::regtype) order by 3;
select a.aggfnoid::regprocedure, a.aggkind, a.aggtransfn, a.aggtranstype::regtype, a.agginitval from pg_catalog.pg_aggregate a
  where a.aggfnoid in ('count("any")'::regprocedure, 'sum(int4)'::regprocedure) order by 1;
select o.oprname, o.oprleft::regtype, o.oprright::regtype, o.oprcode, o.oprcom::regoperator, o.oprnegate::regoperator from pg_catalog.pg_operator o
  where o.oid = '=(int4,int4)'::regoperator;
