//! Tests that an index matches its table after a rollback, after a REINDEX, and after a backfill
//! with concurrent writers.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

use super::run;

#[tokio::test]
async fn new_index_does_not_inherit_entries_of_a_rolled_back_one() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table t (id int primary key, v text); set enable_seqscan = off;
                 insert into t select i, lpad(i::text, 900, '0') from generate_series(1, 10000) i";
    run(&client, setup).await;
    run(&client, "begin; create index on t (v); rollback").await;
    run(&client, "delete from t where id > 2").await;
    run(&client, "create index on t (v)").await;
    assert_eq!(rows(&client, "select id from t where v > '' order by v").await, ["1", "2"]);
}

#[tokio::test]
async fn reindex_computes_every_entry_again() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let define = |factor: usize| {
        format!(
            "create or replace function f(n int) returns int immutable language plpgsql
             as 'begin return n * {factor}; end'"
        )
    };
    run(&client, &define(1)).await;
    let setup = "create table t (n int) partition by list (n); create table part partition of t default;
                 create index i on t (f(n)); insert into t values (1), (100); set enable_seqscan = off";
    run(&client, setup).await;
    for (factor, target) in (2..).zip(["index i", "table t", "schema public", "database postgres"])
    {
        run(&client, &define(factor)).await;
        let lookup = format!("select count(*) from part where f(n) = {factor}");
        assert_eq!(rows(&client, &lookup).await, ["0"], "the index is stale");
        run(&client, &format!("reindex {target}")).await;
        assert_eq!(rows(&client, &lookup).await, ["1"], "{target}");
    }
    run(&client, "create unique index on part (f(n))").await;
    run(&client, &define(0)).await;
    assert_eq!(failure(&client, "reindex table part").await, "23505");
}

#[tokio::test]
async fn unique_index_stays_enforced_if_a_duplicate_is_deleted_during_backfill() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    // The index backfill is held at row 600, which is in its second batch, until the test has
    // deleted the duplicate row.
    let setup = "create table t (id int primary key, n int); create sequence go;
        insert into t select i, i from generate_series(1, 1600) i; insert into t values (2000, 1);
        create function slow(n int) returns int immutable language plpgsql as 'begin
            while n = 600 and nextval(''go'') < 1000000 loop perform pg_sleep(0.05); end loop;
            return n; end'";
    run(&client, setup).await;
    let job = rows(&client, "create unique index async on t (slow(n))").await.remove(0);
    while rows(&client, "select is_called from go").await != ["t"] {}
    run(&client, "delete from t where id = 2000").await;
    run(&client, "select setval('go', 1000000)").await;
    run(&client, &format!("select sys.wait_for_job({job})")).await;
    assert_eq!(failure(&client, "insert into t values (2001, 1)").await, "23505");
}

#[tokio::test]
async fn new_match_full_foreign_key_rejects_partly_null_keys() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table p (a int, b int, primary key (a, b)); create table c (a int, b int);
                 insert into c values (null, null), (1, null)";
    run(&client, setup).await;
    let add = "alter table c add foreign key (a, b) references p match full";
    assert_eq!(failure(&client, add).await, "23503");
    run(&client, &format!("delete from c where a = 1; {add}")).await;
}
