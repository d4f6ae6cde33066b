//! Failover after the loss of the primary, and the old primary's return as a standby.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::connect::{connect, failure, rows};
use tests::global::{self, converge};
use tests::wait::poll;
use tests::{Server, command};

use super::{catch_up, run, small};

fn exported(server: &Server) -> Vec<Value> {
    let status = global::wait_status(server, |status| status["lost_transactions_file"].is_string());
    let text = std::fs::read_to_string(status["lost_transactions_file"].as_str().expect("a path"))
        .expect("the export");
    let lines: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!(status["lost_transactions"], lines.len());
    lines
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_keeps_a_prefix_of_commits_and_exports_the_lost_ones() {
    let mut old = Server::start(small());
    run(&old, "create type mood as enum ('good'); create table log (n int primary key, id serial unique, m mood default 'good');
         create table page (id int primary key, hits bigint default 0 with (merge = delta)); insert into page values (1), (2)").await;
    let (mut new, mut ahead) = (global::standby(&old, small()), global::standby(&old, small()));
    let client = connect(&old).await;
    for n in 0..120 {
        client.batch_execute(&format!("insert into log values ({n})")).await.expect("acknowledged");
        match n {
            20 => catch_up(&old, &new).await,
            70 => new.kill(),
            _ => {}
        }
    }
    let last = "begin; update page set hits = hits + 5 where id = 1; delete from page where id = 2; select pg_current_xact_id(); commit";
    let xid = rows(&client, last).await.remove(0);
    run(&old, "create table late (a int)").await;
    converge(&old, &ahead, "select count(*) from late").await;
    old.kill();
    new.restart();

    assert_eq!(command::run(&new.data_directory(), &["cluster", "failover"]).code, Some(2));
    // Poll, because the dry run waits only briefly for the other standby to report its position.
    let plan = || global::run(&new, &["failover", "--dry-run"]).1;
    let names_other = |planned: &Value| planned["message"].to_string().contains("has more");
    let planned = poll(global::LIMIT, || Some(plan()).filter(names_other));
    assert_eq!(planned.unwrap_or_else(|| panic!("{}", plan()))["outcome"], "dry_run");
    let report = global::failover(&new);
    assert!(
        report["epoch"] == 2 && report["loss_window"]["seconds"].as_f64() > Some(0.0),
        "{report}"
    );
    assert_eq!(global::run(&new, &["failover", "--allow-data-loss"]).1["outcome"], "unchanged");
    let client = connect(&new).await;
    let kept = rows(&client, "select n from log order by n").await;
    assert!((21..=71).contains(&kept.len()));
    assert_eq!(kept, Vec::from_iter((0..kept.len()).map(|n| n.to_string())));
    assert_eq!(rows(&client, &format!("select pg_xact_status('{xid}')")).await, ["aborted"]);
    run(&new, "insert into log select generate_series(1000, 1200); create table other (b text)")
        .await;

    // The old primary contacts its standbys before it serves, and so learns of the failover.
    old.restart();
    assert_ne!(global::status(&old)["role"], "primary");
    let lines = exported(&old);
    let (inserts, rest) = lines.split_at(lines.len() - 2);
    let lost: Vec<&str> =
        inserts.iter().filter_map(|line| line["changes"][0]["row"]["n"].as_str()).collect();
    assert_eq!(lost, Vec::from_iter((kept.len()..120).map(|n| n.to_string())));
    assert_eq!(
        (lost.len(), &inserts[0]["changes"][0]["row"]["m"]),
        (inserts.len(), &json!("good"))
    );
    let table = |operation| json!({ "operation": operation, "database": "postgres", "table": "public.page" });
    let (mut deleted, mut added) = (table("delete"), table("increment"));
    (deleted["key"], added["key"], added["by"]) =
        (json!("(id)=(2)"), json!("(id)=(1)"), json!({ "hits": 5 }));
    (deleted["key_columns"], added["key_columns"]) = (json!({ "id": "2" }), json!({ "id": "1" }));
    assert_eq!((&rest[0]["xid"], &rest[0]["changes"]), (&json!(xid), &json!([deleted, added])));
    assert!(rest[1]["changes"].to_string().contains("relation late"), "{}", rest[1]);

    let all = "select (select count(*) from log), sum(hits), count(*), to_regclass('late'), to_regclass('other') from page";
    for standby in [&old, &ahead] {
        converge(&new, standby, all).await;
        global::wait_role(standby, "standby", 2);
        assert_eq!(failure(&connect(standby).await, "delete from log").await, "25006");
    }
    ahead.kill();
    // After switching back, the old primary must not use the sequence values and OIDs that it had
    // reserved before the failover.
    global::switchover(&old);
    run(&old, "insert into log select generate_series(2000, 2200); create table third (c int)")
        .await;
    command::assert_intact(&old);
}

/// The failover fences the old primary while a client is writing to it.
#[tokio::test(flavor = "multi_thread")]
async fn failover_from_a_live_primary_keeps_or_exports_every_commit() {
    let old = Server::start(small());
    run(&old, "create table log (n int primary key)").await;
    let new = global::standby(&old, small());
    let client = connect(&old).await;
    let writer = tokio::spawn(async move {
        let mut acknowledged = 0;
        while client
            .batch_execute(&format!("insert into log values ({acknowledged})"))
            .await
            .is_ok()
        {
            acknowledged += 1;
        }
        acknowledged
    });
    let has_rows = || async {
        global::try_rows(&new, "select from log offset 10 limit 1")
            .await
            .filter(|rows| !rows.is_empty())
    };
    tests::wait::poll_async(global::LIMIT, has_rows).await.expect("rows arrive");
    global::failover(&new);
    let acknowledged = writer.await.expect("the writer is stopped");
    let mut found: BTreeSet<String> =
        rows(&connect(&new).await, "select n from log").await.into_iter().collect();
    for line in exported(&old) {
        assert!(
            found.insert(line["changes"][0]["row"]["n"].as_str().expect("a row").to_owned()),
            "{line}"
        );
    }
    assert_eq!(found, (0..acknowledged).map(|n| n.to_string()).collect());
    catch_up(&new, &old).await;
    converge(&new, &old, "select count(*) from log").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_with_skip_sequences_does_not_reissue_lost_values() {
    let mut old = Server::start(small());
    run(&old, "create sequence up; create sequence down increment -2; select nextval('up')").await;
    let (mut new, mut other) = (global::standby(&old, small()), global::standby(&old, small()));
    [&mut new, &mut other].into_iter().for_each(Server::kill);
    let next = "select max(nextval('up')), min(nextval('down')) from generate_series(1, 500)";
    assert_eq!(rows(&connect(&old).await, next).await, ["501|-999"]);
    old.kill();
    [&mut new, &mut other].into_iter().for_each(Server::restart);

    let failover = ["failover", "--allow-data-loss", "--skip-sequences", "1000"];
    for outcome in ["done", "unchanged"] {
        assert_eq!(global::run(&new, &failover).1["outcome"], outcome);
    }
    // The standbys were down during the last 500 `nextval` calls, so they know only that the old
    // primary reserved the first 32 values of the sequence `up`. Skipping 1,000 more values gives
    // 1,032.
    let last = "select up.last_value, down.last_value from up, down";
    assert_eq!(converge(&new, &other, last).await, ["1032|-1999"]);
    let next = "select nextval('up'), nextval('down')";
    assert_eq!(rows(&connect(&new).await, next).await, ["1033|-2001"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_transaction_is_replicated_or_exported_atomically() {
    let mut old = Server::start(small().with(&["--transaction-memory", "48KiB"]));
    run(
        &old,
        "create table t (id int primary key, n int, v text);
         insert into t select g, 0, repeat('v', 1000) from generate_series(1, 3000) g",
    )
    .await;
    let mut new = global::standby(&old, small());
    let update = |client: tokio_postgres::Client| {
        tokio::spawn(async move { client.batch_execute("update t set n = n + 1").await })
    };
    // Poll without a pause, to read while the large transaction's staged rows are being moved into
    // the table.
    let until_sum = async |server: &Server, before: &str, after: &str| {
        let (client, begun) = (connect(server).await, std::time::Instant::now());
        while let [sum] = &rows(&client, "select sum(n) from t").await[..]
            && sum != after
        {
            assert!(sum == before && begun.elapsed() < global::LIMIT, "{sum}");
        }
    };
    let kept = update(connect(&old).await);
    until_sum(&new, "0", "3000").await;
    new.kill();
    kept.await.expect("no panic").expect("committed");
    let lost = update(connect(&old).await);
    until_sum(&old, "3000", "6000").await;
    old.kill();
    drop(lost);
    new.restart();
    global::failover(&new);
    old.restart();
    let status = global::wait_status(&old, |status| status["lost_transactions"] == 1);
    let text = std::fs::read_to_string(status["lost_transactions_file"].as_str().expect("a path"))
        .expect("the export");
    let mut ids = BTreeSet::new();
    for line in text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")) {
        assert!(line["large_transaction"].is_string());
        for change in line["changes"].as_array().expect("a list") {
            assert!(change["row"]["n"] == "2" && ids.insert(change["key"].to_string()), "{change}");
        }
    }
    assert_eq!(ids.len(), 3_000);
    assert_eq!(converge(&new, &old, "select sum(n) from t").await, ["3000"]);
}
