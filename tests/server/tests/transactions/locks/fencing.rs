//! A frozen node cannot commit after its locks have expired or its transaction was reported as
//! aborted.

use rustix::process::Signal;
use tests::connect::{connect, failure, rows};
use tests::wait::poll_async;
use tests::wire::{Wire, errors, frontend};
use tests::{Options, forming};

use super::outcome::final_status;
use super::{TIMEOUT, run, value};

/// The test covers two transactions on the paused node. One has an advisory lock whose lease has
/// expired. Another node has already reported the other transaction as aborted.
#[tokio::test(flavor = "multi_thread")]
async fn paused_node_cannot_commit_after_its_lease_expires() {
    // Prevent leader elections. A new leader would abort the frozen node's transactions because
    // their snapshots are too old. The test would then pass even if a transaction could commit
    // under an expired lock.
    let options = Options::adjudicators(1).with(&["--min-election-timeout", "1min"]);
    let short_lease = options.clone().with(&["--lease", "3s"]);
    let servers = forming::nodes_of(vec![options.clone(), short_lease, options], None);
    assert_eq!(forming::leaders(&servers[0]), [1]);
    let (frozen, other) = (&servers[1], connect(&servers[0]).await);
    run(&other, "create table t (who text)").await;
    let (idle, former, queried) =
        (connect(frozen).await, connect(frozen).await, connect(frozen).await);
    run(&idle, "select pg_advisory_lock(1)").await;
    run(&former, "select pg_advisory_xact_lock(2)").await;
    let mut committing = Wire::start(frozen);
    committing.run("begin; select pg_advisory_xact_lock(3); insert into t values ('old holder')");
    let xid =
        value(&queried, "begin; insert into t values ('queried'); select txid_current()").await;
    let status = format!("select txid_status({xid})");
    assert_eq!(value(&other, &status).await, "in progress");

    frozen.signal(Signal::STOP);
    assert_eq!(final_status(&other, &status).await, "aborted");
    run(&other, "select pg_advisory_lock(1), pg_advisory_lock(3)").await;
    // Send the COMMIT while the node is still frozen. When the node resumes, it may handle the
    // COMMIT before it notices that its lock lease has expired.
    committing.send(&frontend::query("commit"));
    frozen.signal(Signal::CONT);

    let refusal = errors(&committing.until('E'));
    assert!(refusal.contains("40001") || refusal.contains("57P01"), "{refusal}");
    let closed = || async { idle.is_closed().then_some(()) };
    poll_async(TIMEOUT, closed).await.expect("a session that lost its lock ends");
    run(&former, "select pg_advisory_xact_lock(2); insert into t values ('former holder')").await;
    assert_eq!(failure(&queried, "commit").await, "40001");
    assert_eq!(value(&queried, &status).await, "aborted");
    assert_eq!(rows(&other, "table t").await, ["former holder"]);
}
