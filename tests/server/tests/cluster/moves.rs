//! Slots move between running nodes under load and kills. Join, resync and quorum recovery work when no
//! node has all rows.
//!
//! Checks: D1, I2, P1

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tests::bank::{self, Load};
use tests::command::{self, Finished, assert_intact};
use tests::connect::{connect, rows};
use tests::forming::{self, PLACED_LIMIT};
use tests::global::try_rows;
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::{Options, Server, copies};
use tokio_postgres::Client;

/// Each row is in a stripe of its own, so the rows cover all slots. They fill many pages, and
/// some of their values are stored apart.
const CREATE: &str =
    "create table t (id bigint primary key, n int, pad text); create index on t (n);
    insert into t select i * 4096, i, repeat(md5(i::text), case i % 20 when 0 then 300 else 125 end)
    from generate_series(1, 3000) i";
const CONTENT: &str =
    "select count(*), sum(n), count(*) filter (where pad = repeat(md5(n::text), case n % 20 when 0 then 300 else 125 end))
    from t where id > 0";
const EXPECTED: [&str; 1] = ["3000|4501500|3000"];
const COPIED: &str = "quorate_slots_copied_bytes_total";

fn in_zone(zone: char) -> Options {
    let locality = format!("--locality=zone={zone}");
    let small = ["--cache=128MiB", "--transaction-memory=48KiB"];
    Options::default().with(&small).with(&["--min-election-timeout=2s", &locality])
}

/// Starts a node with the table `t`, and joins one node for each entry of `others`.
async fn start(others: Vec<Options>) -> Vec<Server> {
    let first = Server::start(Options { adjudicators: Some(2), ..in_zone('a') });
    connect(&first).await.batch_execute(CREATE).await.expect("created");
    let others = forming::join(&first, others);
    forming::wait_formed(&first, 3);
    [first].into_iter().chain(others).collect()
}

fn run(server: &Server, arguments: &[&str]) -> Finished {
    command::run(&server.data_directory(), arguments)
}

#[track_caller]
fn succeed(server: &Server, arguments: &[&str]) {
    let finished = run(server, arguments);
    assert_eq!(finished.code, Some(0), "{finished:?}\n{}", server.log());
}

#[track_caller]
fn wait_until(server: &Server, what: &str, condition: impl Fn() -> bool) {
    let done = poll(PLACED_LIMIT, || condition().then_some(()));
    assert!(done.is_some(), "not {what}: {}\n{}", forming::status(server), server.log());
}

/// Waits until the node holds `count` slots, and neither copies nor deletes any.
#[track_caller]
fn wait_for_slots(server: &Server, count: f64) {
    let gauges = ["held", "gaining", "dropping"].map(|state| format!("quorate_slots_{state}"));
    let states = || gauges.each_ref().map(|gauge| metric(server, gauge));
    wait_until(server, "moved", || states() == [Some(count), Some(0.0), Some(0.0)]);
}

/// The journals are trimmed once every node has flushed its storage and reported that.
async fn wait_for_trimming(servers: &[Server]) {
    let flushes = |server: &Server| metric(server, "quorate_storage_persists_total").unwrap_or(0.0);
    for _ in 0..2 {
        let before: Vec<f64> = servers.iter().map(flushes).collect();
        // A node flushes when its writes pause. An idle node does not flush.
        let update = || try_rows(&servers[0], "update t set n = n where id = 4096");
        assert!(poll_async(PLACED_LIMIT, update).await.is_some(), "{}", servers[0].log());
        for (server, before) in servers.iter().zip(before) {
            wait_until(server, "flushed", || flushes(server) > before);
        }
    }
}

async fn assert_has_rows(server: &Server) {
    let found = poll_async(PLACED_LIMIT, || try_rows(server, CONTENT)).await;
    assert_eq!(found.unwrap_or_default(), EXPECTED, "{}", server.log());
}

/// The node has just become ready. It must have gained half of the slots before that.
async fn assert_complete_when_ready(server: &Server) {
    assert_eq!(metric(server, "quorate_slots_held"), Some(256.0), "{}", server.log());
    assert!(metric(server, COPIED) > Some(4e6));
    assert_has_rows(server).await;
}

/// Rewrites the bank's tables and commits a large update, in turn, until `stop` is set and each has
/// succeeded. Returns how many updates were acknowledged, and how many were tried.
async fn rewrite_and_update(client: Client, stop: Arc<AtomicBool>) -> (u64, u64) {
    let statements = [
        "update large set round = round + 1",
        "alter table ledger alter amount type bigint using amount + 0",
        "alter table account alter balance type bigint using balance + 0",
    ];
    let (mut succeeded, mut rounds) = ([0; 3], 0);
    while !stop.load(Ordering::Relaxed) || succeeded.contains(&0) {
        rounds += 1;
        for (statement, count) in statements.iter().zip(&mut succeeded) {
            match client.batch_execute(statement).await {
                Ok(()) => *count += 1,
                Err(error) => {
                    let code = error.code().map(|code| code.code());
                    assert!(matches!(code, Some("40001" | "08007")), "{statement}: {error:?}");
                }
            }
        }
        assert_eq!(
            rows(&client, "select count(*), count(distinct round) from large").await,
            ["400|1"]
        );
        assert_eq!(rows(&client, "select count(*) from t where n > 0").await, ["3000"]);
    }
    (succeeded[0], rounds)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn slots_move_under_transfers_rewrites_large_commits_a_backup_and_kills() {
    let mut servers = start(vec![in_zone('b'), in_zone('c')]).await;
    bank::create(&servers[1]).await.expect("the bank tables are created");
    let large = "create table large (id bigint primary key, round int, pad text);
        insert into large select i * 4096, 0, repeat('x', 500) from generate_series(1, 400) i";
    let client = connect(&servers[1]).await;
    client.batch_execute(large).await.expect("created");
    let load = Load::start(&[&servers[1]], &Arc::new(AtomicU64::new(1))).await;
    let stop = Arc::new(AtomicBool::new(false));
    let changes = tokio::spawn(rewrite_and_update(client, stop.clone()));

    let joined = forming::join(&servers[0], ['a', 'b', 'c'].map(in_zone).to_vec());
    servers.extend(joined);
    wait_until(&servers[3], "copying", || metric(&servers[3], COPIED) > Some(0.0));
    // A node that gains slots is killed, and then one that hands them over. The latter starts the backup.
    servers[3].kill();
    servers[3].restart();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let archive = folder.path().join("archive");
    servers[0].kill();
    servers[0].options_mut().more.extend(["--archive".to_owned(), archive.display().to_string()]);
    servers[0].restart();
    forming::assert_placed(&servers[1], [128; 6]);
    servers.iter().for_each(|server| wait_for_slots(server, 128.0));
    assert!(metric(&servers[1], "quorate_slots_deleted_bytes_total") > Some(4e6));
    load.progress("after the moves", &[&servers[1]]).await;

    stop.store(true, Ordering::Relaxed);
    let (acknowledged_rounds, rounds) = changes.await.expect("the statements work");
    let mut acknowledged = Vec::new();
    load.end(&mut acknowledged).await;
    let restored = copies::restore_latest(&servers[1], &archive).await.expect("restored");
    // Each node reads its own copies, so all of them are compared.
    for server in servers.iter().chain([&restored]) {
        assert_eq!(bank::violations(server, &acknowledged).await, [""; 0]);
        assert_has_rows(server).await;
        let found =
            rows(&connect(server).await, "select round, count(*) from large group by 1").await;
        let is_expected = |round| found == [format!("{round}|400")];
        assert!((acknowledged_rounds..=rounds).any(is_expected), "{found:?} after {rounds} rounds");
        assert_intact(server);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn full_node_joins_and_resyncs_from_two_halves() {
    let half = |zone, share| in_zone(zone).with(&["--role=storage", "--share", share]);
    let mut servers = start(vec![half('b', "1/2"), half('c', "2/2")]).await;
    succeed(&servers[0], &["cluster", "set", "--placement", "manual"]);
    wait_for_trimming(&servers).await;
    succeed(&servers[1], &["node", "decommission", "1", "--force"]);
    assert!(servers.remove(0).wait_exit().success());
    let mut full = forming::join(&servers[0], vec![in_zone('a')]).remove(0);
    assert_complete_when_ready(&full).await;
    forming::wait_formed(&full, 3);

    // The journal of a joined node lacks the first entries, so empty storage needs a resync.
    full.kill();
    std::fs::remove_dir_all(full.data_directory().join("storage")).expect("removed");
    full.restart();
    assert!(full.log().contains("fetching a snapshot"), "{}", full.log());
    assert_complete_when_ready(&full).await;
    for half in &mut servers {
        half.kill();
        assert_has_rows(&full).await;
        half.restart();
    }
    assert_intact(&full);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn quorum_recovery_needs_survivors_that_together_hold_all_slots() {
    let mut servers = start(vec![in_zone('b'), in_zone('c')]).await;
    let fourth = forming::join(&servers[0], vec![in_zone('a')]);
    servers.extend(fourth);
    forming::assert_placed(&servers[0], [128, 256, 256, 128]);
    [0, 3].into_iter().for_each(|index| wait_for_slots(&servers[index], 128.0));
    assert!(servers[3].stop().success());
    let detached = run(&servers[3], &["cluster", "detach", "--force"]);
    assert!(detached.stderr.contains("does not hold all rows"), "{detached:?}");

    servers[1..3].iter_mut().for_each(Server::kill);
    let dry_run = |lost| run(&servers[0], &["cluster", "recover", "--lost", lost, "--dry-run"]);
    wait_until(&servers[0], "refused", || dry_run("2,3,4").stderr.contains("128 of the 256"));
    servers[3].spawn();
    let recover = ["cluster", "recover", "--lost", "2,3"];
    let is_planned = || run(&servers[0], &[&recover[..], &["--dry-run"]].concat()).code == Some(0);
    wait_until(&servers[0], "planned", is_planned);
    succeed(&servers[0], &[&recover[..], &["--allow-data-loss", "--wait", "180s"]].concat());
    for survivor in [&servers[0], &servers[3]] {
        assert_has_rows(survivor).await;
        wait_for_slots(survivor, 256.0);
        assert_intact(survivor);
    }
}
