//! Tests the rows that a large transaction inserts in place, before its commit point.
//!
//! Checks: D2, I1

use rustix::process::Signal;
use tests::command::assert_intact;
use tests::connect::{connect, failure, rows, sqlstate};
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::{Options, Server, copies, forming, global};
use tokio::task::JoinHandle;
use tokio_postgres::Client;

use super::{LIMIT, isolated, run, spilling, value};

const IN_PLACE: &str = "quorate_txn_inserted_in_place_total";
const TABLE: &str = "create table t (id int primary key, code text unique, n int, pad text);
    create index on t (n)";
/// The rows with a positive id, as the table and each index shows them.
const COUNTS: &str = "select (select count(pad) from t where id + 0 > 0),
    (select count(*) from (select id from t where id > 0 order by id desc limit 99999) t),
    (select count(*) from t where n = 1), (select count(*) from t where code >= 'c1')";
/// The gateway commits these rows almost one by one, which leaves time to stop it.
const LOAD_ROWS: u32 = 700;

fn insert(first: i32, last: i32) -> String {
    format!(
        "insert into t select g, 'c' || g, sign(g), repeat('x', 1000) from generate_series({first}, {last}) g"
    )
}

fn in_place(server: &Server) -> f64 {
    metric(server, IN_PLACE).unwrap_or(0.0)
}

async fn assert_count(client: &Client, count: u32) {
    assert_eq!(value(client, COUNTS).await, format!("{count}|{count}|{count}|{count}"));
}

/// A large transaction finishes the decided ones on its table, so that no row is merely hidden.
async fn finish_large_commits(client: &Client) {
    run(client, &insert(-900, -500)).await;
}

#[tokio::test]
async fn new_rows_pass_through_the_journal_once_unless_the_cluster_has_a_standby() {
    let server = Server::start(Options::default().with(&["--transaction-memory", "1MiB"]));
    let client = connect(&server).await;
    run(&client, TABLE).await;
    let logged = || metric(&server, "quorate_journal_written_bytes_total").expect("a metric");
    let before = logged();
    run(&client, &insert(1, 4_000)).await;
    assert!(logged() - before < 1.5 * 4e6, "{}", logged() - before);
    assert_eq!(in_place(&server), 12_000.0);

    // The rows next to an updated one are staged, and so are all index entries.
    run(&client, &insert(5_000, 5_000)).await;
    let update = "update t set pad = 'y' where id in (1, 5000)";
    run(&client, &format!("{}; {}; {update}", insert(4_001, 4_999), insert(5_001, 6_000))).await;
    let mixed = in_place(&server);
    assert!((12_900.0..13_500.0).contains(&mixed), "{mixed}");
    assert_eq!(rows(&client, "select id from t where pad = 'y' order by 1").await, ["1", "5000"]);
    let standby = global::standby(&server, Options::default());
    run(&client, &insert(6_001, 8_000)).await;
    assert_eq!(in_place(&server), mixed);
    assert_count(&client, 8_000).await;
    assert_eq!(global::converge(&server, &standby, "select count(*) from t").await, ["8000"]);
}

#[tokio::test]
async fn refused_commit_removes_its_rows_and_no_others() {
    let server = Server::start(isolated(spilling()));
    let (one, two) = (connect(&server).await, connect(&server).await);
    run(&one, &format!("{TABLE}; create table other (n int)")).await;
    // Validation finds this conflict, so nothing is inserted.
    run(&one, &format!("begin; {}", insert(1, 900))).await;
    run(&two, &insert(450, 450)).await;
    assert_eq!(failure(&one, "commit").await, "40001");
    assert_count(&two, 1).await;
    run(&two, "delete from t").await;
    // Only the commit point finds this one. The next writer may meet rows that are not yet removed.
    for (next, count) in [(insert(900, 900), 1), (insert(2, 900), 899)] {
        run(&one, "begin isolation level serializable; select count(*) from other").await;
        run(&one, &insert(1, 900)).await;
        run(&two, "insert into other values (1)").await;
        assert_eq!(failure(&one, "commit").await, "40001");
        run(&two, &next).await;
        finish_large_commits(&two).await;
        assert_count(&two, count).await;
        assert_intact(&server);
        run(&two, "delete from t").await;
    }
    // A transaction that began before the load does not conflict with the removed rows.
    let early = connect(&server).await;
    run(&early, &format!("begin; {}", insert(7, 7))).await;
    run(&one, &format!("begin isolation level serializable; table other; {}", insert(1, 900)))
        .await;
    run(&two, "insert into other values (1)").await;
    assert_eq!(failure(&one, "commit").await, "40001");
    // The next large transaction on the table first finishes the aborted one.
    run(&one, &insert(1_000, 1_900)).await;
    run(&early, "commit; delete from t").await;
    // A transaction's own DDL and locks do not conflict with its rows.
    run(&one, &format!("begin; lock table t; {}; commit", insert(1, 450))).await;
    run(&one, &format!("begin; alter table t add check (n > 0); {}; commit", insert(451, 900)))
        .await;
    assert_count(&two, 900).await;
}

/// A node with the rows, and a gateway whose commits take many steps.
struct Pair {
    node: Server,
    gateway: Server,
    client: Client,
}

impl Pair {
    async fn start(options: Options) -> Pair {
        let node = Server::start(options);
        let flags = ["--role=gateway", "--tiny-thresholds=1", "--qp-isolation=thread"];
        let options = Options::default().with(&flags).with(&["--lease=2min"]);
        let gateway = forming::join(&node, vec![options]).remove(0);
        let client = connect(&node).await;
        run(&client, TABLE).await;
        Pair { node, gateway, client }
    }

    /// Stops the gateway's process while it inserts rows in place. The task returns whether the
    /// load has committed.
    async fn stop_during_load(&self) -> JoinHandle<bool> {
        loop {
            let (loader, before) = (connect(&self.gateway).await, in_place(&self.gateway));
            let load = format!("begin; {}; commit", insert(1, LOAD_ROWS.cast_signed()));
            let load = tokio::spawn(async move { loader.batch_execute(&load).await.is_ok() });
            let has_begun = || (in_place(&self.gateway) > before + 100.0).then_some(());
            assert!(poll(LIMIT, has_begun).is_some(), "{}", self.gateway.log());
            let seen = in_place(&self.gateway) - before;
            self.gateway.signal(Signal::STOP);
            if seen < f64::from(LOAD_ROWS)
                && rows(&self.client, "select 1 from t where id = 1").await.is_empty()
            {
                return load;
            }
            self.gateway.signal(Signal::CONT);
            assert!(load.await.expect("does not panic"));
            run(&self.client, "delete from t where id > 0").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn rows_stay_hidden_and_reserved_until_the_commit_point() {
    let pair = Pair::start(Options::default()).await;
    let load = pair.stop_during_load().await;
    assert_count(&pair.client, 0).await;
    run(&pair.client, &insert(-1, -1)).await;
    // This condition fails on the hidden rows, and on a row that the transaction has deleted.
    let divided = "select count(*) from t where 10 / (n - 1) < 0";
    assert_eq!(value(&pair.client, divided).await, "1");
    run(&pair.client, "begin; delete from t").await;
    assert_eq!(value(&pair.client, &divided.replace("- 1", "+ 1")).await, "0");
    run(&pair.client, "rollback").await;
    assert_eq!(failure(&pair.client, &divided.replace("- 1", "+ 1")).await, "22012");
    let (old, rival) = (connect(&pair.node).await, connect(&pair.node).await);
    run(&old, "begin isolation level serializable; select from t where id < 10").await;
    run(&rival, &format!("begin; {}", insert(1, 1))).await;
    let rival = tokio::spawn(async move { rival.batch_execute("commit").await });
    pair.gateway.signal(Signal::CONT);
    assert!(load.await.expect("does not panic"));
    let refused = rival.await.expect("does not panic").expect_err("a conflict");
    assert_eq!(sqlstate(&refused), "40001");
    assert_count(&old, 0).await;
    assert_eq!(failure(&old, &format!("{}; commit", insert(-2, -2))).await, "40001");
    assert_count(&pair.client, LOAD_ROWS).await;
    assert_intact(&pair.node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn rows_of_a_killed_node_are_removed_also_in_a_restore() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let archive = folder.path().join("archive");
    let mut pair =
        Pair::start(spilling().with(&["--archive", &archive.display().to_string()])).await;
    let load = pair.stop_during_load().await;
    pair.gateway.kill();
    assert!(!load.await.expect("does not panic"));
    let restored = copies::restore_latest(&pair.node, &archive).await.expect("restored");
    assert_count(&connect(&restored).await, 0).await;
    assert_intact(&restored);

    // This commit waits for the abort, and then removes the hidden row under its own key.
    let rival = connect(&pair.node).await;
    let retry = tokio::spawn(async move {
        while let Err(error) = rival.batch_execute(&insert(7, 7)).await {
            assert_eq!(sqlstate(&error), "40001");
        }
    });
    pair.gateway.restart();
    retry.await.expect("does not panic");
    finish_large_commits(&pair.client).await;
    assert_count(&pair.client, 1).await;
    assert_intact(&pair.node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn table_rewrite_copies_rows_that_were_hidden_when_it_began() {
    let pair = Pair::start(Options::default()).await;
    run(&pair.client, &insert(-3_000, -1)).await;
    let load = pair.stop_during_load().await;
    let changer = connect(&pair.node).await;
    // The expression slows the copy down, so that the load usually commits before the switch.
    let alter = "alter table t alter n type bigint
        using case when id > 0 then n else -length(md5(repeat(pad, 300))) end";
    let change = tokio::spawn(async move { run(&changer, alter).await });
    let has_begun = || async {
        let copying = rows(&pair.client, "select 1 from sys.jobs where state = 'running'").await;
        (change.is_finished() || !copying.is_empty()).then_some(())
    };
    assert!(poll_async(LIMIT, has_begun).await.is_some());
    pair.gateway.signal(Signal::CONT);
    // The load is refused if the rewrite switches first.
    let has_committed = load.await.expect("does not panic");
    change.await.expect("the rewrite succeeds");
    assert_count(&pair.client, if has_committed { LOAD_ROWS } else { 0 }).await;
    assert_intact(&pair.node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn first_standby_aborts_a_load_whose_rows_could_not_be_exported() {
    let pair = Pair::start(Options::default()).await;
    let load = pair.stop_during_load().await;
    let standby = global::standby(&pair.node, Options::default());
    pair.gateway.signal(Signal::CONT);
    assert!(!load.await.expect("does not panic"));
    assert_count(&pair.client, 0).await;
    assert_eq!(global::converge(&pair.node, &standby, "select count(*) from t").await, ["0"]);
}
