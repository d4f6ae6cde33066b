//! Nodes that follow the journals by stream: their backups, standbys, replication slots and table
//! rewrites; a former voter; a follower behind the trimmed log; and quorum recovery.
//!
//! Checks: D1, P1, P3

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use serde_json::json;
use tests::bank::{self, Load};
use tests::command::{self, Finished, assert_intact};
use tests::connect::connect;
use tests::forming::{self, PLACED_LIMIT};
use tests::global::{self, try_rows};
use tests::server::metric;
use tests::wait::{poll_async, poll_with_backoff};
use tests::{Options, Server, copies};

const WAL_BYTES: &str = "quorate_journal_written_bytes_total";
const STREAMED_BYTES: &str = "quorate_journal_stream_received_bytes_total";

fn in_zone(zone: char) -> Options {
    let locality = format!("--locality=zone={zone}");
    Options::default().with(&["--cache=128MiB", "--min-election-timeout=2s", &locality])
}

/// Starts a cluster with two journals, of one node for each entry of `each`.
fn start(mut each: Vec<Options>) -> Vec<Server> {
    let mut servers = vec![Server::start(Options { adjudicators: Some(2), ..each.remove(0) })];
    for options in each {
        let joined = forming::join(&servers[0], vec![options]);
        servers.extend(joined);
    }
    servers
}

fn run(server: &Server, arguments: &[&str]) -> Finished {
    command::run(&server.data_directory(), arguments)
}

#[track_caller]
fn wait_until(server: &Server, what: &str, condition: impl Fn() -> bool) {
    let done = poll_with_backoff(PLACED_LIMIT, || condition().then_some(()));
    assert!(done.is_some(), "not {what}: {}\n{}", forming::status(server), server.log());
}

/// Waits until, as `server` sees it, these nodes vote in every journal and no other keeps a log.
#[track_caller]
fn wait_for_members(server: &Server, voters: [u64; 3]) {
    let is_placed =
        |one: &serde_json::Value| one["voters"] == json!(voters) && one["learners"] == json!([]);
    wait_until(server, "placed", || {
        forming::status(server)["journals"].as_array().is_some_and(|all| all.iter().all(is_placed))
    });
}

/// Runs a statement that may be repeated, until it succeeds.
async fn retry(server: &Server, sql: &str) -> Vec<String> {
    let found = poll_async(PLACED_LIMIT, || try_rows(server, sql)).await;
    found.unwrap_or_else(|| panic!("{sql}\n{}", server.log()))
}

fn oldest_segment(server: &Server) -> PathBuf {
    let files = std::fs::read_dir(server.data_directory().join("journal")).expect("listed");
    let paths = files.map(|file| file.expect("listed").path());
    paths.filter(|path| path.extension().is_some_and(|end| end == "log")).min().expect("a segment")
}

/// The voters serve no SQL, so the gateway's readers depend on the logs of other nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn gateway_without_a_log_runs_a_backup_a_standby_a_slot_and_rewrites() {
    let storage = |zone| in_zone(zone).with(&["--role=storage"]);
    let gateway = in_zone('a').with(&["--role=gateway"]);
    let mut servers = start(vec![in_zone('a'), storage('b'), storage('c'), storage('a'), gateway]);
    let removed = run(&servers[1], &["node", "decommission", "1"]);
    assert_eq!(removed.code, Some(0), "{removed:?}");
    let mut gateway = servers.remove(4);
    wait_for_members(&gateway, [2, 3, 4]);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let archive = folder.path().join("archive");
    let set = run(&gateway, &["cluster", "set", "--archive", &archive.display().to_string()]);
    assert_eq!(set.code, Some(0), "{set:?}");
    bank::create(&gateway).await.expect("the bank tables are created");
    retry(&gateway, "select pg_create_logical_replication_slot('s', 'test_decoding')").await;
    let standby = global::standby(&gateway, Options::default());

    let (logged, streamed) = (metric(&gateway, WAL_BYTES), metric(&gateway, STREAMED_BYTES));
    retry(&gateway, "create table if not exists wide as select repeat('x', 200000) pad").await;
    assert_eq!(metric(&gateway, WAL_BYTES), logged);
    let received = metric(&gateway, STREAMED_BYTES).zip(streamed).map(|(now, then)| now - then);
    assert!(received.is_some_and(|bytes| bytes > 0.0 && bytes < 1e5), "{received:?}");

    let (next, mut acknowledged) = (Arc::new(AtomicU64::new(1)), Vec::new());
    let load = Load::start(&[&gateway], &next).await;
    for column in ["ledger alter amount", "account alter balance"] {
        load.progress("before a rewrite", &[&gateway]).await;
        let name = column.rsplit(' ').next().expect("a column");
        retry(&gateway, &format!("alter table {column} type bigint using {name} + 0")).await;
    }
    let leader = &mut servers[forming::leaders(&gateway)[0] as usize - 1];
    leader.kill();
    load.progress("without the first leader", &[&gateway]).await;
    leader.restart();
    load.end(&mut acknowledged).await;
    gateway.kill();
    gateway.restart();
    let load = Load::start(&[&gateway], &next).await;
    load.progress("after the restart", &[&gateway]).await;
    load.end(&mut acknowledged).await;

    let inserts = "select count(*) from pg_logical_slot_peek_changes('s', null, null)
        where data like 'table public.ledger: INSERT%'";
    let transfers = retry(&gateway, "select count(*) from ledger").await;
    assert_eq!(retry(&gateway, inserts).await, transfers);
    assert!(metric(&gateway, "quorate_journal_remote_reads_total") > Some(0.0));
    assert_eq!(bank::violations(&gateway, &acknowledged).await, [""; 0]);
    let restored = copies::restore_latest(&gateway, &archive).await.expect("restored");
    assert_eq!(copies::backup_gap(&gateway).await, None);
    assert_eq!(copies::compare(&gateway, &restored, "the restore").await, Ok(()));
    assert_eq!(copies::compare(&gateway, &standby, "the standby").await, Ok(()));
}

/// Only the voters have a small limit, so the gateway must find out that they have applied it.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn gateway_invalidates_a_slot_whose_entries_the_voters_have_trimmed() {
    let limits = ["--role=storage", "--max-slot-retention=1MiB", "--max-journal-retention=1MiB"];
    let storage = |zone| in_zone(zone).with(&limits);
    let gateway = in_zone('a').with(&["--role=gateway"]);
    let servers = start(vec![in_zone('a'), storage('b'), storage('c'), storage('a'), gateway]);
    let removed = run(&servers[1], &["node", "decommission", "1"]);
    assert_eq!(removed.code, Some(0), "{removed:?}");
    let gateway = &servers[4];
    wait_for_members(gateway, [2, 3, 4]);
    retry(gateway, "create table if not exists wide as select '' pad").await;
    retry(gateway, "select pg_create_logical_replication_slot('s', 'test_decoding')").await;
    let is_lost = || async {
        retry(gateway, "update wide set pad = repeat('x', 1 << 20) || random()").await;
        (retry(gateway, "select wal_status from pg_replication_slots").await == ["lost"])
            .then_some(())
    };
    assert!(poll_async(PLACED_LIMIT, is_lost).await.is_some(), "{}", gateway.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn former_voter_removes_its_log_resyncs_behind_the_trimmed_one_and_votes_again() {
    let more = ["--max-journal-retention=1MiB", "--repair-after=5s", "--log-level=info"];
    let options = |zone| in_zone(zone).with(&more);
    let mut servers = start(['a', 'a', 'b'].map(options).to_vec());
    wait_for_members(&servers[0], [1, 2, 3]);
    let create = "create table t (id bigint primary key, n int); create table wide (pad text);
        insert into t select i * 4096, 0 from generate_series(1, 500) i; insert into wide values ('')";
    connect(&servers[0]).await.batch_execute(create).await.expect("created");
    // The node in a third zone takes the vote of a node in zone `a`.
    let fourth = forming::join(&servers[0], vec![options('c')]);
    servers.extend(fourth);
    wait_until(&servers[2], "voting", || forming::voters(&servers[2]).contains(&4));
    forming::assert_placed(&servers[2], [128, 128, 256, 256]);
    // If both nodes have led a journal, they leave different ones.
    let former = usize::from(forming::voters(&servers[2]).contains(&1));
    let write = "update t set n = n + 1 where id = (1 + (random() * 499)::int) * 4096";
    let is_removed = || async {
        retry(&servers[2], write).await;
        servers[former].log().contains("removed the log of a journal").then_some(())
    };
    assert!(poll_async(PLACED_LIMIT, is_removed).await.is_some(), "{}", servers[former].log());

    servers[former].kill();
    retry(&servers[2], "update t set n = -1").await;
    let others = || servers.iter().enumerate().filter(|(index, _)| *index != former);
    let segments: Vec<PathBuf> = others().map(|(_, server)| oldest_segment(server)).collect();
    let is_trimmed = || async {
        let write = "update t set n = -1; update wide set pad = repeat('x', 4 << 20) || random()";
        retry(&servers[2], write).await;
        segments.iter().all(|segment| !segment.exists()).then_some(())
    };
    assert!(poll_async(PLACED_LIMIT, is_trimmed).await.is_some(), "{segments:?}");
    servers[former].restart();
    assert!(servers[former].log().contains("fetching a snapshot"), "{}", servers[former].log());

    servers[1 - former].kill();
    wait_for_members(&servers[former], [former as u64 + 1, 3, 4]);
    servers[3].kill();
    retry(&servers[former], "update t set n = 7 where n = -1").await;
    assert_eq!(retry(&servers[former], "select n, count(*) from t group by n").await, ["7|500"]);
    assert_intact(&servers[former]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn quorum_recovery_refuses_a_follower_that_is_ahead_of_the_surviving_log() {
    let gateway = in_zone('a').with(&["--role=gateway"]);
    let mut servers = start(vec![in_zone('a'), in_zone('b'), in_zone('c'), gateway]);
    wait_for_members(&servers[3], [1, 2, 3]);
    retry(&servers[3], "create table if not exists kept as select 1 n").await;
    retry(&servers[2], "table kept").await;
    assert!(servers[2].stop().success());
    retry(&servers[3], "create table if not exists lost as select 1 n").await;
    servers[..2].iter_mut().for_each(Server::kill);
    let dry_run = ["cluster", "recover", "--lost", "1,2,3", "--dry-run"];
    wait_until(&servers[3], "refused", || {
        run(&servers[3], &dry_run).stderr.contains("no survivor has a current log")
    });

    servers[2].spawn();
    let recover = |server: &Server, lost: &str| {
        let more = ["--allow-data-loss", "--wait", "180s"];
        run(server, &[&["cluster", "recover", "--lost", lost], &more[..]].concat())
    };
    wait_until(&servers[3], "refused", || {
        recover(&servers[3], "1,2").stderr.contains("nodes [4] have applied entries")
    });
    servers[3].kill();
    wait_until(&servers[2], "recovered", || recover(&servers[2], "1,2,4").code == Some(0));
    let tables = "select tablename from pg_tables where schemaname = 'public'";
    assert_eq!(retry(&servers[2], tables).await, ["kept"]);
}
