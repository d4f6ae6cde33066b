//! Privileges and volatility of built-in functions, and their precedence over a user's functions.

use tests::command::assert_intact;
use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

#[tokio::test]
async fn revoked_built_in_function_is_refused_on_every_path_and_after_a_restart() {
    let mut server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create role guest; create role trusted;
        create table t (a text default md5('x'), b text);
        create view hashed as select md5('x');
        grant all on t, hashed to public; grant create on schema public to public";
    rows(&client, setup).await;
    rows(&client, "set role guest; prepare early as select md5('x'); execute early").await;
    assert_eq!(failure(&client, "alter function now() immutable").await, "42501");
    rows(&client, "reset role; revoke execute on function md5(text) from public").await;
    rows(&client, "grant execute on function md5(text) to trusted; set role guest").await;
    assert_eq!(failure(&client, "execute early").await, "42501");

    server.kill();
    server.restart();
    let client = connect(&server).await;
    for statement in [
        "select md5('x')",
        "select * from md5('x')",
        "select * from hashed",
        "select from t where md5(b) = a",
        "insert into t default values",
        "do 'declare h text := md5(''x''); begin end'",
    ] {
        rows(&client, "set role guest").await;
        assert_eq!(failure(&client, statement).await, "42501", "{statement}");
        rows(&client, &format!("set role trusted; {statement}")).await;
    }
    let allowed = "select has_function_privilege(r, 'md5(text)', 'execute'),
        has_function_privilege(r, 'md5(bytea)', 'execute') from unnest('{guest,trusted}'::name[]) r";
    assert_eq!(rows(&client, allowed).await, ["f|t", "t|t"]);
    rows(&client, "reset role").await;
    assert_eq!(failure(&client, "drop role trusted").await, "2BP01");
    rows(&client, "drop owned by trusted; drop role trusted").await;
    rows(&client, "grant execute on function md5(text) to public").await;
    rows(&client, "set role guest; select md5('x')").await;
}

#[tokio::test]
async fn stable_function_of_an_extension_can_be_declared_immutable() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create extension unaccent; alter extension unaccent update").await;
    rows(&client, "create table t (name text); insert into t values ('é')").await;
    let index = "create index on t (unaccent(name))";
    assert_eq!(failure(&client, index).await, "42P17");
    rows(&client, "alter function unaccent(text) immutable").await;
    rows(&client, index).await;
    assert_eq!(rows(&client, "select name from t where unaccent(name) = 'e'").await, ["é"]);
    assert_eq!(failure(&client, "alter function random() immutable").await, "0A000");
    assert_intact(&server);
}

#[tokio::test]
async fn function_of_an_extension_takes_only_a_setting_that_cannot_change_its_result() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    assert_eq!(failure(&client, "alter function ll_to_earth reset all").await, "42883");
    for name in ["cube", "earthdistance", "unaccent", "pg_trgm", "tablefunc", "hstore"] {
        rows(&client, &format!("create extension {name}")).await;
    }
    for accepted in [
        "ll_to_earth set search_path = public",
        "public.earth_box(earth, float8) set search_path from current",
        "unaccent(text) immutable set search_path = ''",
        "ll_to_earth reset search_path",
        "crosstab(text) reset all",
    ] {
        rows(&client, &format!("alter function {accepted}")).await;
    }
    for (refused, code) in [
        ("unaccent set search_path = public", "42725"),
        ("information_schema.ll_to_earth set search_path = public", "42883"),
        ("ll_to_earth set nothing = 1", "42704"),
        ("crosstab(text) set search_path = public", "0A000"),
        ("hstore(record) set search_path = public", "0A000"),
        ("to_regclass set search_path = public", "0A000"),
        ("similarity_op set pg_trgm.similarity_threshold = 0.9", "0A000"),
    ] {
        assert_eq!(failure(&client, &format!("alter function {refused}")).await, code, "{refused}");
    }
}

#[tokio::test]
async fn definition_keeps_its_built_in_function_and_check_warns_of_it() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create table early (id uuid default uuidv7())").await;
    let own = "00000000-0000-0000-0000-000000000007";
    rows(&client, &format!("create function uuidv7() returns uuid return '{own}'::uuid")).await;
    rows(&client, "create table late (id uuid default uuidv7())").await;
    assert_ne!(rows(&client, "insert into early default values returning id").await, [own]);
    assert_eq!(rows(&client, "insert into late default values returning id").await, [own]);
    let report = assert_intact(&server);
    let warnings = report["warnings"].as_array().expect("a list");
    let objects: Vec<_> = warnings.iter().map(|warning| &warning["object"]).collect();
    assert_eq!(objects, ["column public.early.id"]);
}

#[tokio::test]
async fn case_mapping_gives_one_character_for_one() {
    let server = Server::start(Options::default());
    let query = "select upper('straße'), lower('İ'), upper('ﬁn'), lower('ΟΔΟΣ'), initcap('ßA')";
    assert_eq!(rows(&connect(&server).await, query).await, ["STRAßE|i|ﬁN|οδοσ|ßa"]);
}
