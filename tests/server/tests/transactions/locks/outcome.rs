//! Any node can report whether a transaction committed, and its answer never changes afterwards.

use rustix::process::Signal;
use tests::connect::{connect, failure, rows};
use tests::wait::poll_async;
use tests::wire::{Wire, frontend, values};
use tests::{Options, Server, forming};
use tokio_postgres::Client;

use super::{TIMEOUT, in_processes, run, value};

/// Repeats a status query until the transaction has ended.
pub async fn final_status(client: &Client, sql: &str) -> String {
    let ask = || async {
        let status: String = client.query_one(sql, &[]).await.ok()?.get(0);
        (status != "in progress").then_some(status)
    };
    poll_async(TIMEOUT, ask).await.expect("a final status")
}

#[tokio::test]
async fn transaction_status_is_accurate_and_survives_a_crash() {
    for options in [Options::adjudicators(3), in_processes()] {
        let mut server = Server::start(options);
        let (client, asker) = (connect(&server).await, connect(&server).await);
        run(&client, "create table t (a int)").await;
        assert_eq!(value(&client, "select txid_current_if_assigned() is null").await, "t");
        assert_eq!(value(&client, "select txid_status(3) is null").await, "t");
        assert_eq!(failure(&client, "select txid_status(txid_current() * 2)").await, "22023");
        let own = "select pg_xact_status(pg_current_xact_id()) where pg_current_xact_id() = txid_current()::text::xid8";
        assert_eq!(value(&client, own).await, "in progress");
        let mut expected = Vec::new();
        for (end, commits) in [
            ("insert into t values (1); commit", true),
            ("commit", true),
            ("rollback to s; commit", true),
            ("rollback to s; insert into t values (1); commit", true),
            ("insert into t values (1); rollback", false),
            ("insert into t values (1)", false),
        ] {
            let xid = value(&client, "begin; savepoint s; select pg_current_xact_id()").await;
            let uuid = value(&client, "select sys.transaction_id()").await;
            let ask = format!(
                "select pg_xact_status('{xid}') || '/' || sys.transaction_status('{uuid}')"
            );
            assert_eq!(value(&asker, &ask).await, "in progress/in progress");
            run(&client, end).await;
            expected
                .push((ask, if commits { "committed/committed" } else { "aborted/not committed" }));
        }
        server.kill();
        server.restart();
        let asker = connect(&server).await;
        for (ask, status) in expected {
            assert_eq!(value(&asker, &ask).await, status);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_resolves_in_doubt_commits() {
    let mut servers = forming::nodes(3, &Options::adjudicators(2));
    let client = connect(&servers[2]).await;
    run(&client, "create table t (a int primary key)").await;
    let mut questions = Vec::new();
    for row in 0..6 {
        let mut lost = Wire::start(&servers[row % 3]);
        let xid = values(
            &lost.run(&format!("begin; insert into t values ({row}); select txid_current()")),
        );
        if row % 2 == 0 {
            lost.send(&frontend::query("commit"));
        }
        drop(lost);
        let ask = format!("select txid_status({})", xid[0]);
        questions.push((row, Some(final_status(&client, &ask).await), ask));
    }

    // Error 08007 (commit outcome unknown) must report a transaction id, even if the transaction
    // never asked for one.
    run(&client, "begin; insert into t values (9)").await;
    servers[..2].iter().for_each(|server| server.signal(Signal::STOP));
    let error = client.batch_execute("commit").await.expect_err("no quorum");
    let error = error.as_db_error().expect("an error of the server");
    assert_eq!(error.code().code(), "08007");
    let id = error.hint().and_then(|hint| hint.split('\'').nth(1)).expect("an id");
    questions.push((9, None, format!("select sys.transaction_status('{id}')")));
    servers[..2].iter_mut().for_each(Server::kill);
    servers[..2].iter_mut().for_each(Server::spawn);

    for server in &servers {
        let asker = tests::bank::connect_soon(server).await;
        for (row, first, ask) in &mut questions {
            let status = final_status(&asker, ask).await;
            assert_ne!(status, "forgotten");
            let found = rows(&asker, &format!("select a from t where a = {row}")).await;
            assert_eq!(status == "committed", !found.is_empty(), "{ask}: {status}");
            assert_eq!(*first.get_or_insert(status.clone()), status, "{ask}");
        }
    }
}
