//! Advisory locks exclude sessions on all nodes, until the holder unlocks, disconnects or loses its
//! node.

use std::time::{Duration, Instant};

use tests::connect::{connect, failure, rows, sqlstate};
use tests::golden::Deployment;
use tests::server::metric;
use tests::{Options, forming};
use tokio::task::JoinHandle;
use tokio_postgres::Client;

/// The time allowed until a killed node's locks are released. It covers that node's lock lease,
/// failure detection, and a margin for a busy machine. Only the killed node has a short lease: the
/// lease of the surviving nodes is longer than this timeout.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(50);

#[tokio::test(flavor = "multi_thread")]
async fn advisory_lock_excludes_all_nodes_until_release_or_node_loss() {
    let stable = forming::stall_tolerant(Options::default());
    let short_lease = Options::default().with(&["--min-election-timeout", "1min", "--lease", "3s"]);
    let mut servers = forming::nodes_of(vec![stable.clone(), stable, short_lease], None);
    let one = connect(&servers[0]).await;
    let two = connect(&servers[1]).await;
    let three = connect(&servers[2]).await;
    one.batch_execute("create table t (a int)").await.expect("created");
    assert_eq!(rows(&one, "select pg_try_advisory_lock(7)").await, ["t"]);
    assert_eq!(rows(&two, "select pg_try_advisory_lock(7)").await, ["f"]);
    assert_eq!(rows(&two, "select pg_try_advisory_lock(8)").await, ["t"]);
    assert_eq!(rows(&three, "select pg_try_advisory_lock_shared(7)").await, ["f"]);
    two.batch_execute("set lock_timeout = '200ms'").await.expect("set");
    assert_eq!(failure(&two, "select pg_advisory_lock(7)").await, "55P03");
    two.batch_execute("reset lock_timeout").await.expect("set");

    // A waiter for a transaction-level lock sees the holder's committed writes.
    one.batch_execute("begin; select pg_advisory_xact_lock(9); insert into t values (1)")
        .await
        .expect("free");
    let waits = tokio::spawn(async move {
        two.batch_execute("begin; select pg_advisory_xact_lock(9)")
            .await
            .expect("the lock is released");
        let seen = rows(&two, "select a from t").await;
        two.batch_execute("commit").await.expect("nothing was written");
        (two, seen)
    });
    let queued = "select count(*) from pg_locks where locktype = 'advisory' and not granted";
    while rows(&three, queued).await != ["1"] {
        tokio::task::yield_now().await;
    }
    one.batch_execute("commit").await.expect("nobody else writes");
    let (two, seen) = waits.await.expect("no panic");
    assert_eq!(seen, ["1"]);

    // A deadlock across two nodes aborts exactly one of the transactions.
    one.batch_execute("begin; select pg_advisory_xact_lock(17)").await.expect("free");
    two.batch_execute("begin; select pg_advisory_xact_lock(18)").await.expect("free");
    let close = async |client: &Client, number: i32| {
        let sql = format!("select pg_advisory_xact_lock({number})");
        let taken = client.batch_execute(&sql).await;
        client.batch_execute("rollback").await.expect("ended");
        taken.err().map(|error| sqlstate(&error))
    };
    let deadlock = tokio::join!(close(&one, 18), close(&two, 17));
    assert!(
        matches!(&deadlock, (Some(only), None) | (None, Some(only)) if only == "40P01"),
        "{deadlock:?}"
    );
    one.batch_execute("select pg_advisory_unlock_all()").await.expect("the lock is released");
    two.batch_execute("select pg_advisory_unlock_all()").await.expect("the lock is released");

    // A disconnect releases a session's locks, and so does the loss of its node.
    assert_eq!(rows(&three, "select pg_try_advisory_lock(1)").await, ["t"]);
    assert_eq!(rows(&two, "select pg_try_advisory_lock(2)").await, ["t"]);
    drop(two);
    one.batch_execute("select pg_advisory_lock(2)").await.expect("its session is over");
    servers[2].kill();
    let killed = Instant::now();
    one.batch_execute("select pg_advisory_lock(1)").await.expect("its node is dead");
    assert!(killed.elapsed() < RELEASE_TIMEOUT, "after {:?}", killed.elapsed());
    drop(three);
}

#[tokio::test(flavor = "multi_thread")]
async fn advisory_lock_blocks_sessions_on_nodes_that_join_later() {
    let alone = forming::nodes(1, &Options::default()).remove(0);
    let holder = connect(&alone).await;
    assert_eq!(rows(&holder, "select pg_try_advisory_lock(7)").await, ["t"]);
    let joined = forming::join(&alone, vec![Options::default(); 2]);
    let late = connect(&joined[0]).await;
    assert_eq!(rows(&late, "select pg_try_advisory_lock(7)").await, ["f"]);
    assert_eq!(rows(&holder, "select pg_advisory_unlock(7)").await, ["t"]);
    assert_eq!(rows(&late, "select pg_try_advisory_lock(7)").await, ["t"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn advisory_locks_and_their_waiters_outlast_the_finalization_of_an_upgrade() {
    // A stall of the machine must not cause an election, end a lease, or finalize the upgrade.
    let arguments = ["--lease=1min", "--min-election-timeout=10s", "--finalize-after=24h"];
    let deployment = Deployment::unpack("0.2.0-cluster", &[]).with(&arguments);
    let nodes = deployment.open(["one", "two", "three"]);
    let (holder, waiter) = (connect(&nodes[0]).await, connect(&nodes[1]).await);
    let take = "select pg_advisory_lock(7), pg_advisory_lock_shared(8);
                begin; select pg_advisory_xact_lock(9); create table held ()";
    holder.batch_execute(take).await.expect("free");
    let waits =
        tokio::spawn(async move { waiter.batch_execute("select pg_advisory_lock(7)").await });
    let late = connect(&nodes[2]).await;
    let queued = "select count(*) from pg_locks where locktype = 'advisory' and not granted";
    while rows(&late, queued).await != ["1"] {
        assert!(!waits.is_finished(), "the waiter did not wait");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    deployment.run(&nodes[0], &["cluster", "finalize"]);

    let tries = "select pg_try_advisory_xact_lock(8), pg_try_advisory_xact_lock_shared(8),
                        pg_try_advisory_xact_lock_shared(9)";
    assert_eq!(rows(&late, tries).await, ["f|t|f"]);
    assert!(!waits.is_finished());
    holder.batch_execute("commit; select pg_advisory_unlock_all()").await.expect("released");
    waits.await.expect("no panic").expect("the lock is free");
    assert_eq!(rows(&late, tries).await, ["t|t|t"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn advisory_lock_waiters_keep_waiting_during_a_join() {
    let options = forming::stall_tolerant(Options::default());
    let alone = forming::nodes(1, &options).remove(0);
    let holder = connect(&alone).await;
    holder
        .batch_execute("select pg_advisory_lock(7), pg_advisory_lock_shared(8)")
        .await
        .expect("free");
    let mut waiters = Vec::new();
    for sql in [
        "select pg_advisory_lock(7)",
        "select pg_advisory_lock_shared(8); select pg_advisory_lock(8)",
    ] {
        let client = connect(&alone).await;
        waiters.push(tokio::spawn(async move { client.batch_execute(sql).await }));
    }
    let queued = "select count(*) from pg_locks where locktype = 'advisory' and not granted";
    while rows(&holder, queued).await != ["2"] {
        tokio::task::yield_now().await;
    }
    let joined = forming::join(&alone, vec![options; 2]);
    let late = connect(&joined[0]).await;
    assert_eq!(rows(&late, "select pg_try_advisory_lock(7)").await, ["f"]);
    assert!(waiters.iter().all(|waiter| !waiter.is_finished()));
    assert_eq!(rows(&holder, "select pg_advisory_unlock(7)").await, ["t"]);
    assert_eq!(rows(&holder, "select pg_advisory_unlock_shared(8)").await, ["t"]);
    for waiter in waiters {
        waiter.await.expect("no panic").expect("the lock is released");
    }
}

async fn until_queued(observer: &Client, count: usize) {
    let queued = "select count(*) from pg_locks where locktype = 'advisory' and not granted";
    while rows(observer, queued).await != [count.to_string()] {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Runs `sql` in the background, and returns the client with the SQLSTATE of a failure.
fn start(client: Client, sql: &'static str) -> JoinHandle<(Client, Option<String>)> {
    tokio::spawn(async move {
        let failure = client.batch_execute(sql).await.err().map(|error| sqlstate(&error));
        (client, failure)
    })
}

/// One node runs its sessions in child processes.
///
/// Checks: K2, K4
#[tokio::test(flavor = "multi_thread")]
async fn advisory_waits_end_without_harm_to_other_sessions() {
    let options = forming::stall_tolerant(Options::default());
    let isolated = options.clone().with(&["--qp-isolation", "process"]);
    let servers = forming::nodes_of(vec![options.clone(), isolated, options], None);
    let (one, two) = (connect(&servers[0]).await, connect(&servers[1]).await);
    let observer = connect(&servers[2]).await;

    // A session that is only queued between the members of a deadlock is no victim, although the
    // victim is chosen by the number of its node.
    one.batch_execute("begin; select pg_advisory_xact_lock(1)").await.expect("free");
    two.batch_execute("begin; select pg_advisory_xact_lock(2)").await.expect("free");
    let bystander = start(connect(&servers[2]).await, "select pg_advisory_xact_lock(1)");
    until_queued(&observer, 1).await;
    let first = start(one, "select pg_advisory_xact_lock(2); commit");
    let (two, failed) = start(two, "select pg_advisory_xact_lock(1)").await.expect("no panic");
    assert_eq!(failed.as_deref(), Some("40P01"));
    two.batch_execute("rollback").await.expect("ended");
    let (one, failed) = first.await.expect("no panic");
    assert_eq!((failed, bystander.await.expect("no panic").1), (None, None));

    // The session that waits for the row finds a deadlock through a row lock and an advisory lock.
    one.batch_execute("create table t (a int primary key); insert into t values (1)")
        .await
        .expect("created");
    two.batch_execute("select pg_advisory_lock(5)").await.expect("free");
    let locks_row = "set quorate.concurrency = locking; commit; begin; select from t for update";
    one.batch_execute(locks_row).await.expect("free");
    let bystander = start(connect(&servers[2]).await, "select pg_advisory_xact_lock(5)");
    until_queued(&observer, 1).await;
    let first = start(one, "select pg_advisory_xact_lock(5); commit");
    until_queued(&observer, 2).await;
    assert_eq!(failure(&two, locks_row).await, "40P01");
    two.batch_execute("rollback; select pg_advisory_unlock(5)").await.expect("ended");
    let (one, failed) = first.await.expect("no panic");
    assert_eq!((failed, bystander.await.expect("no panic").1), (None, None));

    // A request that is cancelled or times out has left the queue when its client gets the error.
    one.batch_execute("select pg_advisory_lock_shared(3)").await.expect("free");
    let is_unqueued = "select pg_try_advisory_xact_lock_shared(3)";
    for (setting, expected) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
        let sql = format!("set {setting} = '200ms'; select pg_advisory_lock(3)");
        assert_eq!(failure(&two, &sql).await, expected);
        assert_eq!(rows(&observer, is_unqueued).await, ["t"]);
    }
    let process_id = rows(&two, "select pg_backend_pid()").await.remove(0);
    let waits = start(two, "select pg_advisory_lock(3)");
    until_queued(&observer, 1).await;
    rows(&observer, &format!("select pg_cancel_backend({process_id})")).await;
    let (two, failed) = waits.await.expect("no panic");
    assert_eq!(failed.as_deref(), Some("57014"));
    assert_eq!(rows(&observer, is_unqueued).await, ["t"]);

    // A session's locks are free when `pg_stat_activity` no longer shows it.
    one.batch_execute("select pg_advisory_lock(4)").await.expect("free");
    let process_id = rows(&one, "select pg_backend_pid()").await.remove(0);
    drop(one);
    let shown = format!("select count(*) from pg_stat_activity where pid = {process_id}");
    while rows(&observer, &shown).await != ["0"] {}
    assert_eq!(rows(&two, "select pg_try_advisory_xact_lock(4)").await, ["t"]);
}

/// Checks: K4
#[tokio::test(flavor = "multi_thread")]
async fn advisory_lock_passes_along_a_long_queue_at_the_cost_of_a_short_one() {
    let servers = forming::nodes(3, &forming::stall_tolerant(Options::default()));
    let holder = connect(&servers[0]).await;
    let allocations = || -> f64 {
        servers.iter().filter_map(|server| metric(server, "quorate_allocations_total")).sum()
    };
    let mut per_grant = Vec::new();
    for count in [20, 200] {
        holder.batch_execute("select pg_advisory_lock(1)").await.expect("free");
        let mut waiters = Vec::new();
        for server in servers.iter().cycle().take(count) {
            waiters.push(start(connect(server).await, "select pg_advisory_xact_lock(1)"));
        }
        until_queued(&holder, count).await;
        let before = allocations();
        holder.batch_execute("select pg_advisory_unlock(1)").await.expect("held");
        for waiter in waiters {
            assert_eq!(waiter.await.expect("no panic").1, None);
        }
        per_grant.push((allocations() - before) / count as f64);
    }
    assert!(per_grant[1] < 2.0 * per_grant[0], "{per_grant:?}");
}
