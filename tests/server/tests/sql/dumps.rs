//! Catalog queries and statements that pg_dump relies on. The `orms` part of `tests/run` runs
//! pg_dump itself.

use std::io::Cursor;

use tests::connect::{connect, rows};
use tests::{Options, Server};

#[tokio::test]
async fn sequence_relation_reflects_nextval_and_setval() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let shown = "select last_value, is_called from s";
    client.batch_execute("create sequence s start with 3").await.expect("a sequence");
    assert_eq!(rows(&client, shown).await, ["3|f"]);
    for (change, expected) in [
        ("select nextval('s')", "3|t"),
        ("select setval('s', 7, false)", "7|f"),
        ("select nextval('s')", "7|t"),
        ("select setval('s', 9)", "9|t"),
    ] {
        client.batch_execute(change).await.expect(change);
        assert_eq!(rows(&client, shown).await, [expected], "after {change}");
    }
    assert_eq!(rows(&client, "select t.* from s as t").await, ["9|0|t"]);
}

#[tokio::test]
async fn system_objects_do_not_look_user_defined_to_pg_dump() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let granted = "select count(*) from pg_class c left join pg_init_privs p
         on p.objoid = c.oid and p.classoid = 'pg_class'::regclass and p.objsubid = 0
         where c.relacl is distinct from p.initprivs";
    assert_eq!(rows(&client, granted).await, ["0"]);
    let unowned =
        "select count(*) from pg_class c where relnamespace = 'sys'::regnamespace and not exists
         (select from pg_depend d join pg_extension e on e.oid = d.refobjid
          where d.objid = c.oid and d.classid = 'pg_class'::regclass and d.deptype = 'e')";
    assert_eq!(rows(&client, unowned).await, ["0"]);
    let languages = "select count(*) from pg_proc p left join pg_language l on l.oid = p.prolang where l.oid is null";
    client
        .batch_execute("create function f() returns int language plpgsql as 'begin return 1; end'")
        .await
        .expect("a function");
    assert_eq!(rows(&client, languages).await, ["0"]);
}

#[tokio::test]
async fn pg_depend_links_a_column_default_to_its_sequence() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client
        .batch_execute(
            "create sequence \"odd name\"; create table t (a int default nextval('\"odd name\"'))",
        )
        .await
        .expect("a table");
    let named =
        "select d.refobjid::regclass::text from pg_depend d join pg_attrdef a on a.oid = d.objid
         where d.classid = 'pg_attrdef'::regclass and d.deptype = 'n'";
    assert_eq!(rows(&client, named).await, ["\"odd name\""]);
}

#[tokio::test]
async fn name_subscripts_work_and_copy_accepts_a_table_without_columns() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let bytes = "select n[0], n[1], n[2] = '', n[64] is null from (values ('ab'::name)) v (n)";
    assert_eq!(rows(&client, bytes).await, ["a|b|t|t"]);
    client.batch_execute("create table empty ()").await.expect("a table");
    let sink = client.copy_in::<_, Cursor<&[u8]>>("copy empty from stdin").await.expect("a copy");
    let mut sink = std::pin::pin!(sink);
    futures::SinkExt::send(&mut sink, Cursor::new(&b"\n\n"[..])).await.expect("rows");
    assert_eq!(sink.finish().await.expect("the copy's end"), 2);
    assert_eq!(rows(&client, "select count(*) from empty").await, ["2"]);
}

/// `pg_dump` uses these `pg_depend` rows to order the objects that it dumps.
#[tokio::test]
async fn pg_depend_lists_the_types_and_functions_an_object_uses() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client
        .batch_execute(
            "create schema s;
             create type s.mood as enum ('a');
             create function s.\"is Short\"(t text) returns bool language sql immutable as 'select length(t) < 9';
             create domain s.word as text check (s.\"is Short\"(value));
             create type s.pair as (a s.mood, b s.word);
             create function s.first(p s.pair) returns s.mood language sql immutable as 'select p.a';
             create table s.t (a s.word default 'x', p s.pair, check (s.first(p) = 'a'));
             create index t_first on s.t (s.first(p));
             create view s.v as select s.first(p) from s.t",
        )
        .await
        .expect("objects that use each other");
    let users = |class: &str, object: &str| {
        format!(
            "select distinct pg_describe_object(classid, objid, objsubid) from pg_depend
             where refclassid = '{class}'::regclass and refobjid = {object} and deptype = 'n' order by 1"
        )
    };
    assert_eq!(
        rows(&client, &users("pg_type", "'s.mood'::regtype")).await,
        [
            "column a of composite type s.pair",
            "column first of view s.v",
            "constraint t_p_check on table s.t",
            "function s.first(s.pair)"
        ]
    );
    assert_eq!(
        rows(&client, &users("pg_proc", "'s.\"is Short\"(text)'::regprocedure")).await,
        ["constraint word_check"]
    );
    assert_eq!(
        rows(&client, &users("pg_proc", "'s.first(s.pair)'::regprocedure")).await,
        ["constraint t_p_check on table s.t", "index s.t_first", "rule _RETURN on view s.v"]
    );
}
