//! Tests extensions that are written in SQL.

use tests::connect::connect;
use tests::script::Protocol;
use tests::waits::deviations;
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

#[rustfmt::skip]
const FILES: &[(&str, &str)] = &[
    ("units.control", "# Units\ncomment = 'it''s # metric' # note\ndefault_version 3\nrelocatable = true\n"),
    ("units--1.sql", "\\echo Use CREATE EXTENSION \\quit
        CREATE TABLE unit (id serial PRIMARY KEY, name text); INSERT INTO unit (name) VALUES ('m');
        SELECT pg_extension_config_dump('unit', 'WHERE id > 1'); GRANT SELECT ON unit TO PUBLIC;
        CREATE OR REPLACE FUNCTION factor() RETURNS int RETURN 1; CREATE TYPE old AS ENUM ();
        DO $$BEGIN CREATE VIEW names AS SELECT name FROM unit; END$$;
        DO $$BEGIN CREATE TABLE undone (); RAISE 'no'; EXCEPTION WHEN OTHERS THEN END$$"),
    ("units--1--2.sql", "CREATE OR REPLACE FUNCTION factor() RETURNS int RETURN 2; DROP TYPE old"),
    ("units--2--3.sql", "CREATE TABLE IF NOT EXISTS unit (); CREATE DOMAIN length int;
        CREATE TABLE kept (); ALTER EXTENSION units DROP TABLE kept"),
    ("units--3--bad.sql", "CREATE TABLE half (); SELECT 1 / 0"),
    ("maps.control", "default_version = '1'\nschema = 'Maps'\nrequires = 'units, citext'\nno_relocate = units"),
    ("maps--1.sql", "CREATE FUNCTION @extschema@.zoom(citext) RETURNS length RETURN @extschema:units@.factor()"),
    ("odd.control", "default_version = commits"),
    ("odd--commits.sql", "COMMIT"),
    ("odd--nests.sql", "CREATE EXTENSION hstore"),
    ("odd--drops.sql", "DROP EXTENSION odd"),
    ("odd--native.sql", "CREATE FUNCTION f() RETURNS int AS 'MODULE_PATHNAME', 'f' LANGUAGE c"),
    ("odd--quotes.sql", "SELECT '@extschema@'"),
    ("odd--cycle.control", "requires = odd"),
    ("odd--cycle.sql", ""),
];

const MEMBERS: &str = "select pg_describe_object(classid, objid, 0) from pg_depend
    where deptype = 'e' and refobjid = (select oid from pg_extension where extname = 'units') order by 1";

#[rustfmt::skip]
const CASES: &[Case] = &[
    ("select * from pg_available_extensions where name = 'units'", "units|3||it's # metric"),
    ("select path from pg_extension_update_paths('units') where source = '1' and target = '3'", "1--2--3"),
    ("create schema a; create schema b; create schema \"o'\"; create role ann; grant create on database postgres to ann", ""),
    ("set local role ann; create extension units", "ERROR 42501"),
    ("create extension \"../units\"", "ERROR 22023"),
    ("create extension units version '9'", "ERROR 22023"),
    ("create extension maps", "ERROR 42704"),
    ("create extension odd", "ERROR 0A000"),
    ("create extension odd version nests", "ERROR 0A000"),
    ("create extension odd version drops", "ERROR 55000"),
    ("create extension odd version native", "ERROR 42501"),
    ("create extension odd version quotes schema \"o'\"", "ERROR 22P02"),
    ("create extension odd version cycle cascade", "ERROR 42P19"),
    ("create function factor() returns int return 0; create extension units", "ERROR 55000"),
    ("create extension units version '1' schema a; show search_path", "\"$user\", public"),
    (MEMBERS, "function a.factor() ; sequence a.unit_id_seq ; table a.unit ; type a.old ; view a.names"),
    ("select extconfig::regclass[], extcondition from pg_extension where extname = 'units'", "{a.unit}|{\"WHERE id > 1\"}"),
    ("select objoid::regclass from pg_init_privs where privtype = 'e'", "a.unit"),
    ("select pg_extension_config_dump('a.unit', '')", "ERROR 0A000"),
    ("drop view a.names cascade", "ERROR 2BP01"),
    ("set local role ann; drop extension units", "ERROR 42501"),
    ("alter extension units update to bad", "ERROR 22012"),
    ("select a.factor(), to_regclass('a.half')", "1|"),
    ("alter extension units update; select a.factor()", "2"),
    ("select version from pg_available_extension_versions where name = 'units' and installed", "3"),
    ("alter extension units update to '1'", "ERROR 22023"),
    ("create table b.length (); alter extension units set schema b", "ERROR 42710"),
    ("alter extension units set schema b; table b.names", "m"),
    (MEMBERS, "function b.factor() ; sequence b.unit_id_seq ; table b.unit ; type b.length ; view b.names"),
    ("create table road (size b.length); drop extension units", "ERROR 2BP01"),
    ("create view b.v as table a.kept; alter extension units add view b.v", ""),
    ("alter extension units add view b.v", "ERROR 55000"),
    ("drop table a.kept cascade; select to_regclass('b.unit'), count(*) from pg_extension", "|1"),
    ("do $$begin create extension maps schema a cascade; end$$; select \"Maps\".zoom('x')", "2"),
    ("alter extension maps set schema b", "ERROR 0A000"),
    ("alter extension units set schema b", "ERROR 0A000"),
    ("drop extension units", "ERROR 2BP01"),
    ("drop extension units, maps, citext, plpgsql; drop table a.kept; drop schema a, b, \"o'\", \"Maps\"", ""),
    ("drop owned by ann; drop role ann", ""),
];

#[tokio::test(flavor = "multi_thread")]
async fn extension_is_created_updated_moved_and_dropped_as_a_whole() {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, text) in FILES {
        std::fs::write(folder.path().join(name), text).expect("writable");
    }
    let options =
        ["--extension-dir", &folder.path().to_string_lossy(), "--qp-isolation", "process"];
    let server = Server::start(Options::default().with(&options));
    let client = connect(&server).await;
    check_cases(&client, CASES).await;
    check_cases(&client, &[("set quorate.concurrency = locking", "")]).await;
    check_cases(&client, CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn object_joins_only_one_of_two_extensions_that_add_it_at_once() {
    let folder = tempfile::tempdir().expect("a folder");
    for name in ["north", "south"] {
        let path = |suffix| folder.path().join(format!("{name}{suffix}"));
        std::fs::write(path(".control"), "default_version = 1").expect("writable");
        std::fs::write(path("--1.sql"), "").expect("writable");
    }
    let options = Options::default().with(&["--extension-dir", &folder.path().to_string_lossy()]);
    let servers = [Server::start(options)];
    let setup = "create extension north; create extension south";
    check_cases(&connect(&servers[0]).await, &[(setup, "")]).await;
    let cases = "Two sessions add one table.

# optimistic mode, also if the two changes of the table could be merged
1 begin
1 create sequence first1
2 alter extension south add table t
2 create index on t (n)
1 alter extension north add table t
1 comment on table t is 'a member'
1 commit => 40001

# locking mode
1 set quorate.concurrency = locking
2 set quorate.concurrency = locking
1 begin
1 alter extension north add table t
2 alter extension south add table t => waits
1 commit
2 ... => 55000
";
    let found = deviations(&servers, cases, Protocol::Simple).await;
    assert!(found.is_empty(), "{found:#?}");
}
