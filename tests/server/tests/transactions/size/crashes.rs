//! Kills a node at random points during a large commit.
//!
//! The environment variable `LARGE_ROWS` sets the number of rows, `LARGE_KILLS` the number of
//! kills, and `SEED` the kill times.

use std::path::Path;
use std::time::{Duration, Instant};

use tests::connect::connect;
use tests::global::try_rows;
use tests::server::{http_get, metric};
use tests::wait::{poll, poll_async};
use tests::{Options, Server, command, forming, global};

use super::{LIMIT, run, spilling};

const DEFAULT_ROWS: u64 = 1_000;
/// The disk space that the test allows in addition to `BYTES_PER_ROW` for each row. It covers
/// transaction outcomes, the catalog, the padding in the test's rows, and garbage that is too small
/// to trigger a compaction.
const SLACK_BYTES: u64 = 16 << 20;
/// The disk space that the test allows per row. A compressed row and its index entry take three
/// quarters of this. The limit is therefore exceeded if garbage collection leaves one old version
/// of each row.
const BYTES_PER_ROW: u64 = 30;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

fn row_count() -> u64 {
    setting("LARGE_ROWS", DEFAULT_ROWS)
}

fn limit() -> Duration {
    LIMIT + Duration::from_millis(row_count() / 4)
}

/// The node options for these tests, chosen so that the test's transaction spills to disk. They
/// lower the transaction memory limit, unless `LARGE_ROWS` is so high that the transaction spills
/// under the default limit.
fn options() -> Options {
    let options = if row_count() > 500 * DEFAULT_ROWS { Options::default() } else { spilling() };
    options.with(&["--version-retention", "3s"])
}

fn folder_bytes(folder: &Path) -> u64 {
    let files = folder.read_dir().expect("the folder exists");
    files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
}

fn data_bytes(node: &Server) -> u64 {
    folder_bytes(&node.data_directory().join("storage/keyspaces/1/tables"))
}

/// Waits until the node serves, asserts that all rows and index entries are from one update round,
/// and returns that round.
async fn only_round(node: &Server, replay: &str) -> String {
    let query = "select count(*), count(distinct round), min(round),
                   (select count(*) from t where round = (select round from t where id = 1)) from t";
    let found = poll_async(limit(), || try_rows(node, query)).await.expect("serves").remove(0);
    let round = found.split('|').nth(2).expect("four columns").to_owned();
    assert_eq!(found, format!("{0}|1|{round}|{0}", row_count()), "{replay}");
    round
}

async fn wait_until_no_blocks_are_staged(node: &Server, replay: &str) {
    let is_clean = || async {
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        metric(node, "quorate_large_commits").filter(|open| *open == 0.0)
    };
    assert!(poll_async(limit(), is_clean).await.is_some(), "staged blocks are left; {replay}");
}

/// Starts the node again and waits until it is ready. It is ready once it has applied the commits
/// that it missed, which takes longer with more rows.
fn restart(node: &mut Server) {
    let began = Instant::now();
    node.spawn();
    let is_ready = || {
        assert!(node.is_running(), "the node has exited:\n{}", node.log());
        matches!(http_get(node.http_address(), "/readyz"), Ok((200, _))).then_some(())
    };
    assert!(poll(limit(), is_ready).is_some(), "not ready: {:#}", forming::status(node));
    eprintln!("ready after {:?}", began.elapsed());
}

/// Restores the archive to `time`. Retries until that succeeds, because the commits up to `time`
/// may not have been uploaded yet.
fn restore(archive: &str, time: &str) -> Server {
    let mut restored = Server::prepare(options());
    let arguments = ["restore", "--archive", archive, "--to", time];
    let run = || command::run(&restored.data_directory(), &arguments);
    let done = poll(limit(), || (run().code == Some(0)).then_some(()));
    assert!(done.is_some(), "{:?}", run());
    restored.restart();
    restored
}

/// The copies of the database in which the test also checks that a large commit is atomic: a
/// standby and a backup archive.
#[derive(Default)]
struct Copies<'a> {
    standby: Option<Server>,
    archive: Option<&'a str>,
}

/// Kills the first node during large commits, and checks atomicity on the last node.
async fn campaign(mut nodes: Vec<Server>, copies: Copies<'_>, kills: u64) {
    let (count, seed) = (row_count(), tests::seed());
    let replay = format!(
        "replay: SEED={seed} LARGE_ROWS={count} LARGE_KILLS={kills} cargo test -p tests --test transactions size::crashes"
    );
    let client = connect(&nodes[0]).await;
    run(
        &client,
        "create table t (id int primary key, round int, pad text); create index on t (round)",
    )
    .await;
    let load = format!(
        "insert into t select g, 0, repeat('x', 2000000 / {count}) from generate_series(1, {count}) g"
    );
    run(&client, &format!("begin; {load}")).await;
    let began = Instant::now();
    run(&client, "commit").await;
    let (commit_time, mut last) = (began.elapsed(), "0".to_owned());
    let mut after_kill = Default::default();
    wait_until_no_blocks_are_staged(&nodes[0], &replay).await;
    for round in 1..=kills {
        let client = connect(&nodes[0]).await;
        run(&client, &format!("begin; update t set round = {round}")).await;
        let committing = tokio::spawn(async move { client.batch_execute("commit").await.is_ok() });
        // Spread the kills over the expected duration of the commit. That duration is divided into
        // one interval per round, and each round kills the node at a random point of its interval.
        // The early intervals are shorter, because the commit becomes durable early in that
        // duration.
        let jitter = (seed + round).wrapping_mul(0x9E37_79B9_7F4A_7C15) as f64 / u64::MAX as f64;
        let delay = commit_time.mul_f64(1.2 * ((round as f64 - jitter) / kills as f64).powi(2));
        tokio::time::sleep(delay).await;
        nodes[0].kill();
        let is_acknowledged = committing.await.expect("no panic");
        if nodes.len() == 1 {
            restart(&mut nodes[0]);
        }
        let survivor = nodes.last().expect("a node");
        let seen = only_round(survivor, &replay).await;
        let clock = poll_async(limit(), || try_rows(survivor, "select now()")).await;
        after_kill = (clock.expect("serves").remove(0), seen);
        if let Some(standby) = &copies.standby {
            only_round(standby, &replay).await;
        }
        wait_until_no_blocks_are_staged(survivor, &replay).await;
        let now = only_round(survivor, &replay).await;
        assert!(
            now == round.to_string() || now == last && !is_acknowledged,
            "{now} in round {round}; {replay}"
        );
        eprintln!(
            "round {round}: killed after {delay:?}, acknowledged {is_acknowledged}, the table has round {now}"
        );
        last = now;
        if nodes.len() > 1 {
            restart(&mut nodes[0]);
        }
    }
    let (time, seen) = after_kill;
    let restored = copies.archive.map(|archive| restore(archive, &time));
    if let Some(restored) = &restored {
        assert!([&seen, &last].contains(&&only_round(restored, &replay).await), "{replay}");
    }
    for node in nodes.iter().chain(&copies.standby) {
        let is_current = || async { (only_round(node, &replay).await == last).then_some(()) };
        assert!(poll_async(limit(), is_current).await.is_some(), "{replay}");
    }
    for node in nodes.iter().take(1).chain(&restored) {
        wait_until_no_blocks_are_staged(node, &replay).await;
        command::assert_intact(node);
    }
    // Keep committing while waiting for the space to be freed, because garbage collection advances
    // only while there are commits.
    let client = connect(nodes.last().expect("a node")).await;
    run(&client, "create table ticks (n int)").await;
    for node in nodes.iter().chain(&copies.standby) {
        let is_reclaimed = || async {
            run(&client, "insert into ticks values (1)").await;
            tokio::time::sleep(Duration::from_millis(100)).await;
            (data_bytes(node) <= count * BYTES_PER_ROW + SLACK_BYTES).then_some(())
        };
        let reclaimed = poll_async(limit(), is_reclaimed).await;
        let (bytes, peak) = (data_bytes(node), node.memory_bytes().1);
        eprintln!("{bytes} bytes of data files; peak memory {peak}");
        assert!(reclaimed.is_some(), "space is not given back; {replay}");
        assert_eq!(folder_bytes(&node.data_directory().join("spill")), 0, "{replay}");
    }
}

/// Checks: D2
#[tokio::test(flavor = "multi_thread")]
async fn large_commit_is_atomic_across_a_crash() {
    campaign(vec![Server::start(options())], Copies::default(), setting("LARGE_KILLS", 5)).await;
}

/// Checks: D2
#[tokio::test(flavor = "multi_thread")]
async fn other_nodes_finish_a_crashed_nodes_large_commit() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let archive = folder.path().join("archive").display().to_string();
    let lease = format!("{}s", 3 + row_count() / 1_200_000);
    let primary = options().with(&["--lease", &lease, "--archive", &archive]);
    let nodes = forming::nodes(3, &primary);
    let standby = Some(global::standby(&nodes[2], options()));
    campaign(nodes, Copies { standby, archive: Some(&archive) }, setting("LARGE_KILLS", 2)).await;
}
