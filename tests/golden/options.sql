-- Every variant and field of the catalog's descriptors that objects.sql and objects-5.sql leave out.
create role chief superuser createdb createrole replication bypassrls noinherit;
create role deputy;
create role guest;
comment on role chief is 'has every attribute';
grant deputy to guest with admin true, inherit false, set false;
create database options;
create database frozen template template0 lc_collate 'C' lc_ctype 'C' is_template true allow_connections false
    connection limit 7;
comment on database frozen is 'a template';
grant create on database options to deputy with grant option;
alter role guest in database options set work_mem = '9MB';
\connect options
create schema extra;
comment on schema extra is 'for extensions';
grant usage on schema extra to guest;
create extension hstore;
create extension ltree;
create extension citext;
create extension vector;
create extension pg_trgm;
create extension btree_gin;
create extension btree_gist;
create extension unaccent;
create extension fuzzystrmatch schema extra;
create extension pgcrypto schema extra;
create extension pgstattuple schema extra;
create extension pg_stat_statements schema extra;
create extension "uuid-ossp" schema extra;
comment on extension unaccent is 'removes accents';
alter default privileges for role deputy grant select on tables to guest with grant option;
alter default privileges for role deputy grant usage on sequences to guest;
alter default privileges for role deputy revoke execute on functions from public;
alter default privileges for role deputy revoke usage on types from public;
alter default privileges for role deputy grant usage on schemas to guest;

-- Types, collations and text search.
create collation bytes (provider = libc, lc_collate = 'C', lc_ctype = 'C');
create collation german (provider = icu, locale = 'de-u-co-phonebk');
comment on collation german is 'phone book';
create type size as enum ('s', 'l');
alter type size add value 'm' after 's';
alter type size rename value 'l' to 'xl';
comment on type size is 'an enum';
revoke usage on type size from public;
create domain code as varchar(4) collate "C" default 'none' constraint short check (length(value) > 1);
comment on constraint short on domain code is 'two or more';
create type pair as (label text collate "C", obsolete int, amount numeric(5, 1));
comment on column pair.label is 'a field';
create table pairs (id int primary key, p pair);
insert into pairs values (1, ('a', 2, 3));
alter type pair drop attribute obsolete;
alter type pair add attribute added int;
create type span as range (subtype = float8, subtype_diff = float8mi, multirange_type_name = spans);
create type words as range (subtype = text, collation = "C", subtype_opclass = text_ops);
create type person as (id int, name text);
create table people of person (primary key (id));
insert into people values (1, 'Ann');
create text search dictionary stems (template = snowball, language = german);
create text search dictionary plain (template = simple, stopwords = english);
create text search dictionary bare (template = unaccent, rules = 'unaccent');
create text search configuration own (parser = default);
alter text search configuration own add mapping for asciiword with plain;
alter text search configuration own add mapping for word with bare, stems;
comment on text search configuration own is 'three dictionaries';

-- Routines, operators and casts.
create function modes(a int, inout b int, out c int, variadic rest int[]) language sql stable parallel restricted
    cost 7 as 'select a + b, cardinality(rest)';
create function numbers(n int default 2) returns table (i int) language plpgsql rows 5
    as $$ begin return query select generate_series(1, n); end $$;
create function same(a size, b int) returns bool language sql immutable leakproof parallel safe
    return array_position(enum_range(null::size), a) = b;
create function same(a int, b size) returns bool language sql immutable return same(b, a);
comment on function numbers is 'returns a set';
revoke execute on function numbers from public;
grant execute on function numbers to guest;
create operator === (leftarg = size, rightarg = int, function = same, commutator = ===, negator = !==,
    restrict = eqsel, join = eqjoinsel, hashes, merges);
create operator === (leftarg = int, rightarg = size, function = same, commutator = ===);
create operator !! (rightarg = int, function = int4um);
comment on operator !! (none, int) is 'a prefix operator';
create function finish(state int, unused int) returns text language sql immutable as 'select ''='' || state';
create aggregate moving(int) (sfunc = int4pl, stype = int, sspace = 8, initcond = '0', combinefunc = int4pl,
    finalfunc = finish, finalfunc_extra, finalfunc_modify = shareable, msfunc = int4pl, minvfunc = int4mi, mstype = int,
    msspace = 8, minitcond = '0', mfinalfunc = finish, mfinalfunc_extra, mfinalfunc_modify = shareable, parallel = safe);
create aggregate most(int) (sfunc = int4larger, stype = int, sortop = >);
create aggregate scaled(int order by int) (sfunc = int4pl, stype = int, finalfunc = int4mul);
create function ordinal(size) returns int language sql immutable return array_position(enum_range(null::size), $1);
create cast (size as int) with function ordinal(size);
create cast (varchar as size) with inout as implicit;
create cast (json as xml) without function;
comment on cast (varchar as size) is 'through text';

-- Tables, constraints, triggers and policies.
create table parents (a int, b int, primary key (a, b) deferrable, c int, d int default 0, unique (c, d) include (a));
insert into parents select i, i, i, 0 from generate_series(0, 5) i;
create table children (
    id int generated by default as identity (start 10 cache 5) primary key with (fillfactor = 70),
    restricted int, nulled int, defaulted int default 0, cascaded int, d int default 0,
    note text collate german constraint brief check (length(note) < 9) no inherit,
    tag code,
    foreign key (restricted, d) references parents (c, d) on delete restrict on update restrict,
    foreign key (nulled, d) references parents (c, d) on delete set null (nulled) on update set null,
    foreign key (defaulted, d) references parents (c, d) on delete set default (defaulted) on update set default,
    foreign key (cascaded, d) references parents (c, d) on update cascade deferrable initially deferred);
insert into children (restricted, nulled, defaulted, cascaded, note) values (1, 2, 3, 4, 'Ärger'), (null, null, 0, 0, 'Af');
alter table children add later numeric default 1.50;
alter table children alter note set storage external, alter note set statistics 50, alter note set (n_distinct = 2);
comment on constraint brief on children is 'a check';
create index by_note on children (note collate "C" text_pattern_ops desc nulls first, (id + 1)) with (fillfactor = 60);
alter index by_note alter column 2 set statistics 30;
comment on index by_note is 'an index';
alter table children cluster on by_note, replica identity using index children_pkey;
alter table parents replica identity full;
alter table pairs replica identity nothing;
create table unchecked (c int, d int, foreign key (c, d) references parents (c, d));
alter table unchecked disable trigger all;
create table slots (during span, is_open bool, exclude using gist (during with &&) where (is_open) deferrable);
insert into slots values ('[1,2)', true), ('[1,2)', false);

create table fired (what text);
create function fire() returns trigger language plpgsql as $$
    begin insert into fired values (concat_ws(' ', tg_name, tg_op, tg_argv[0])); return new; end $$;
create table watched (id int primary key, v int, w int);
insert into watched values (1, 1, 1);
create trigger of_column before update of v on watched for each row when (old.v < new.v and old is distinct from new)
    execute function fire('argument');
create trigger tables after update on watched referencing old table as o new table as n execute function fire();
create trigger disabled after update on watched execute function fire();
create trigger replica after update on watched execute function fire();
create trigger always before truncate on watched execute function fire();
create trigger built_in before update on watched for each row execute function suppress_redundant_updates_trigger();
create constraint trigger other_table after update on watched from parents for each row execute function fire();
alter table watched disable trigger disabled, enable replica trigger replica, enable always trigger always;
comment on trigger tables on watched is 'a trigger';

create table guarded (id int primary key, s size);
insert into guarded values (1, 's'), (2, 'm'), (3, 'xl'), (9, 's');
alter table guarded owner to deputy;
alter table guarded enable row level security, force row level security;
grant select on parents to deputy;
create policy reads on guarded for select using (exists (select from parents where a = id));
create policy narrows on guarded as restrictive for select to deputy, guest using (ordinal(s) < 3);
create policy adds on guarded for insert with check (id < 5);
create policy changes on guarded for update using (id = 1) with check (s <> 'xl');
create policy removes on guarded for delete using (id = 2);
comment on policy reads on guarded is 'a policy';

create table ranged (a int, b text) partition by range (a, lower(b) collate "C" text_pattern_ops);
create table ranged_low partition of ranged for values from (minvalue, minvalue) to (5, 'm');
create table ranged_high (b text, a int);
alter table ranged attach partition ranged_high for values from (5, 'm') to (maxvalue, maxvalue);
alter table ranged add check (a <> 7);
create index invalid on only ranged (a);
create trigger inherited after insert on ranged for each row execute function fire();
create table listed (s size) partition by list (s);
create table listed_small partition of listed for values in ('s', null);
create table listed_rest partition of listed default;
insert into ranged values (5, 'A'), (5, 'Z');
insert into listed values ('s'), (null), ('m');
create table first_parent (a int check (a > 0));
create table second_parent (b int);
create table heir (a int, c int) inherits (first_parent, second_parent);
insert into heir (a, b, c) values (1, 2, 3);
create view invoked with (security_invoker, security_barrier) as select id, v from watched where v < 9
    with local check option;

create sequence small as smallint minvalue -5 start -5 cache 2 owned by watched.w;
create sequence restarted;
select nextval('restarted');
alter sequence restarted restart with 77;
create unlogged sequence uncalled;
select setval('uncalled', 40, false);
grant usage on sequence restarted to guest;

create table measured (a int, b int, c text);
insert into measured select i % 10, i % 5, case when i % 4 > 0 then 'v' || i end from generate_series(1, 200) i;
create statistics kinds (ndistinct, dependencies, mcv) on a, b, (a + b) from measured;
alter statistics kinds set statistics 20;
comment on statistics kinds is 'extended';
create index on measured ((a * b));
analyze measured;

-- One column for each type of an operator class, and one index for each class.
create table classes (id int primary key, "bit" bit(3), bool bool, bpchar char(3), bytea bytea, "char" "char", date date,
    anyenum size, float4 float4, float8 float8, inet inet, int2 int2, int4 int4, int8 int8, "interval" interval,
    macaddr macaddr, macaddr8 macaddr8, money money, name name, "numeric" numeric, oid oid, pg_lsn pg_lsn, text text,
    "time" time, "timestamp" timestamp, timestamptz timestamptz, timetz timetz, uuid uuid, varbit varbit,
    anyarray int[], jsonb jsonb, tsvector tsvector, tsquery tsquery, hstore hstore, ltree ltree, _ltree ltree[],
    point point, anyrange numrange, anymultirange datemultirange, vector vector(2));
insert into classes values (1, '101', true, 'ab', '\x00ff', 'x', '2020-02-29', 'm', -1.5, 2.5e100, '10.1.0.0/16', -2, 4, 8,
    '1 day', '08:00:2b:01:02:03', '08:00:2b:01:02:03:04:05', 1.25, 'näme', -10.010, 7, '1/2', 'golden text', '01:02',
    '2020-02-29 01:02', '2020-02-29 01:02+00', '01:02+03', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '10', '{1,null,3}',
    '{"a": [1, "b"], "c": {"d": null}}', 'cat:1 fat:2', 'cat & fat', 'k=>v, n=>NULL', 'top.mid.leaf', '{top.a}', null,
    '[1.5,4)', '{[2020-01-01,2020-02-01),[2021-01-01,)}', '[1,2]');
insert into classes (id, text, inet, anyarray, jsonb, tsvector, hstore, ltree, anyrange, anymultirange, vector)
    values (2, '', '2001:db8::1', '{}', '{}', '', '', '', 'empty', '{}', '[-3,1]');
insert into classes (id) values (3);
do $$ declare c record; begin
    for c in select amname, opcname, typname from pg_opclass join pg_am a on a.oid = opcmethod
        join pg_type t on t.oid = opcintype
        where amname in ('gin', 'gist', 'spgist', 'brin')
            and typname in (select attname from pg_attribute where attrelid = 'classes'::regclass and attnum > 0) loop
        execute format('create index %I on classes using %s (%I %I)', c.amname || ' ' || c.opcname, c.amname, c.typname,
            c.opcname);
    end loop; end $$;
create index several on classes using gin (anyarray, jsonb, int4) with (fastupdate = off) where id < 9;
create index mixed on classes using gist (int4, anyrange) with (buffering = on);
create index ranges on classes using brin (int8, text) with (pages_per_range = 8);
create index on classes using ivfflat (vector vector_ip_ops) with (lists = 2);
create index on classes using ivfflat (vector vector_cosine_ops) with (lists = 2);
create index on classes using hnsw (vector vector_ip_ops) with (m = 8, ef_construction = 32);
create index on classes using hnsw (vector vector_l1_ops);

-- An hnsw index that is created before its rows is trained in the background.
create table embedded (id int primary key, v vector(2));
create index on embedded using hnsw (v vector_l2_ops);
insert into embedded select i, array[i % 50, i / 50] from generate_series(1, 2050) i;

create table new_types (h hstore primary key, l ltree unique, q lquery, x ltxtquery, t tid unique, hs hstore[], ls ltree[],
    c citext collate "C", g text collate german unique, longest text unique);
insert into new_types values ('a=>1, b=>NULL', 'a.b', 'a.*{1,2}.!c', 'a & !b*', '(1,2)', '{a=>1}', '{a.b}', 'Ci', 'Öl',
    repeat('k', 2600));
create table system_types as select '1:4:2'::pg_snapshot as p, '1:2:'::txid_snapshot as t, '1 2'::int2vector as i,
    '3 4'::oidvector as o, acldefault('n', 'guest'::regrole) as a;
