//! A schema change job is taken over only if its node has stopped, and each takeover is an attempt.

use std::time::Duration;

use rustix::process::Signal;
use tests::connect::{connect, failure, rows};
use tests::wait::{poll, poll_async};
use tests::{Options, Server, forming};
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_secs(90);
/// Longer than a job may stall, and than a statement waits for a snapshot.
const OUTAGE: Duration = Duration::from_secs(14);
/// The statistics count too many rows, so the progress of a job stays below its cap.
const TABLE: &str = "
    create table t (id int primary key, n int) with (autovacuum_enabled = false);
    insert into t select g, g from generate_series(1, 2000) g; analyze t; delete from t where id > 1100;
    create function slow(id int, seconds int) returns bool immutable language plpgsql
        as $$ begin if id = 1 then perform pg_sleep(seconds); end if; return true; end $$";

async fn prepare(server: &Server) -> Client {
    let client = connect(server).await;
    rows(&client, TABLE).await;
    client
}

/// Waits until the running job has reported more than `count` rows.
async fn wait_for_progress(client: &Client, count: u32) {
    let sql = format!(
        "select count(*) from sys.jobs where state = 'running' and round(progress * 2000) > {count}"
    );
    let reached = || async { (rows(client, &sql).await == ["1"]).then_some(()) };
    poll_async(LIMIT, reached).await.expect("the job reports progress");
}

fn worker_of(nodes: &[Server], attempt: u32) -> Option<usize> {
    nodes.iter().position(|node| node.log().contains(&format!("job attempt {attempt} begins")))
}

#[tokio::test]
async fn validation_reports_progress_and_fails_for_a_new_unvalidated_child() {
    let server = Server::start(Options::default());
    let client = prepare(&server).await;
    let check = "add constraint c check (slow(id, 5) and n > 0) not valid";
    rows(&client, "create table child (like t); insert into child values (0, 0)").await;
    rows(&client, &format!("alter table t {check}; alter table child {check}")).await;
    let job = rows(&client, "alter table async t validate constraint c").await.remove(0);
    wait_for_progress(&client, 0).await;
    rows(&client, "alter table child inherit t").await;
    assert_eq!(failure(&client, &format!("select sys.wait_for_job({job})")).await, "40001");
    assert_eq!(
        rows(&client, "select convalidated from pg_constraint where conname = 'c'").await,
        ["f", "f"]
    );
}

#[tokio::test]
async fn validation_is_taken_over_only_from_a_stopped_node_as_another_attempt() {
    let mut nodes = forming::nodes(3, &Options::default().with(&["--log-level", "info"]));
    let client = prepare(&nodes[0]).await;
    rows(&client, "alter table t add constraint c check (slow(id, 600)) not valid").await;
    rows(&client, "alter table async t validate constraint c").await;
    wait_for_progress(&client, 6).await;
    assert_eq!(worker_of(&nodes, 2), None);
    let first = worker_of(&nodes, 1).expect("a worker");
    nodes[first].kill();
    poll(LIMIT, || worker_of(&nodes, 2)).expect("the takeover counts");
}

#[tokio::test]
async fn rewrite_keeps_its_attempt_while_it_waits_for_a_lock_and_for_a_quorum() {
    let nodes = forming::nodes(3, &Options::default().with(&["--log-level", "info"]));
    let (client, holder) = (prepare(&nodes[0]).await, connect(&nodes[0]).await);
    let rewrite = "alter table t alter n type bigint using n + 1, add check (slow(id, 3))";
    tokio::join!(rows(&client, rewrite), async {
        let worker = poll_async(LIMIT, || async { worker_of(&nodes, 1) }).await.expect("a worker");
        rows(&holder, "begin; lock table t in share mode").await;
        // An idle holder would lose its lease.
        let watcher = connect(&nodes[0]).await;
        tokio::select! {
            _ = rows(&holder, "select pg_sleep(15)") => panic!("the waiting job reports no progress"),
            () = wait_for_progress(&watcher, 1_101) => {}
        }
        let others = [1, 2].map(|step| &nodes[(worker + step) % 3]);
        others.iter().for_each(|node| node.signal(Signal::STOP));
        tokio::time::sleep(OUTAGE).await;
        others.iter().for_each(|node| node.signal(Signal::CONT));
        drop(holder);
    });
    assert_eq!(worker_of(&nodes, 2), None);
    assert_eq!(rows(&client, "select count(*) from t where n = id + 1").await, ["1100"]);
}

#[tokio::test]
async fn rewrite_keeps_its_attempt_while_its_last_pass_is_slow() {
    let nodes = forming::nodes(3, &Options::default().with(&["--log-level", "info"]));
    let (client, holder) = (prepare(&nodes[0]).await, connect(&nodes[0]).await);
    rows(&client, "alter table t add note text").await;
    // A step has about 300 of the changed rows, so the last pass has four steps of four seconds.
    let rewrite = "alter table t alter n type bigint,
        add check (slow(id % 300, case when note is null then 1 else 4 end))";
    tokio::join!(rows(&client, rewrite), async {
        poll_async(LIMIT, || async { worker_of(&nodes, 1) }).await.expect("a worker");
        rows(&holder, "begin; lock table t in share mode").await;
        let watcher = connect(&nodes[0]).await;
        tokio::select! {
            () = async { loop { rows(&holder, "select pg_sleep(0.2)").await; } } => {}
            () = wait_for_progress(&watcher, 1_100) => {}
        }
        rows(&holder, "update t set note = repeat('x', 7000); commit").await;
    });
    assert_eq!(worker_of(&nodes, 2), None);
    assert_eq!(rows(&client, "select count(note) from t").await, ["1100"]);
}
