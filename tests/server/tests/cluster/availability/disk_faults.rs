//! A leader whose disk hangs, is slow or is full steps down, and leads again once the disk
//! recovers.

use std::process::Command;
use std::time::{Duration, Instant};

use tests::connect::{connect, rows};
use tests::server::program;
use tests::wait::poll_async;
use tests::{Options, Server, forming};
use tokio_postgres::Client;

use super::preload::Preload;
use super::{LIMIT, retry, until};

const HANG_MS: u64 = 3_600_000;

/// Delays the fsync calls of every node that is started with the options from
/// `DelayedSyncs::options`.
struct DelayedSyncs(Preload);

impl DelayedSyncs {
    fn new() -> DelayedSyncs {
        DelayedSyncs(Preload::new(include_str!("delayed_syncs.c")))
    }

    fn options(&self) -> Options {
        self.0.options()
    }

    fn set(&self, folder: &str, delay_ms: u64) {
        self.0.set(&format!("{delay_ms} /{folder}/"));
    }
}

fn run_command(server: &Server, arguments: &[&str]) {
    let mut command = Command::new(program());
    command.args(arguments).arg("--data-dir").arg(server.data_directory());
    let output = command.output().expect("the program runs");
    assert!(output.status.success(), "{output:?}\n{}", server.log());
}

/// Starts three nodes, of which the first is the preferred leader of both journals. Returns them
/// with a client that is connected to the second node.
async fn cluster(first: Options) -> (Vec<Server>, Client) {
    cluster_with(first, Options::default()).await
}

async fn cluster_with(first: Options, others: Options) -> (Vec<Server>, Client) {
    let first = Options { adjudicators: Some(2), ..first };
    let first = first.with(&["--locality", "region=preferred,zone=a"]);
    let servers = forming::nodes_of(vec![first, others.clone(), others], None);
    run_command(&servers[0], &["cluster", "set", "--leader-region", "preferred"]);
    let client = connect(&servers[1]).await;
    retry(&client, "create table if not exists t (id int primary key)").await;
    until("the first node leads", || forming::leaders(&servers[1]) == [1, 1]);
    (servers, client)
}

/// Inserts rows until the second node reports, for every journal, a leader that satisfies
/// `is_wanted`. Then inserts one more row.
async fn write_until(servers: &[Server], client: &Client, is_wanted: impl Fn(u64) -> bool) {
    let insert = "insert into t select coalesce(max(id), 0) + 1 from t on conflict do nothing";
    let write = || async {
        retry(client, insert).await;
        // Pause between inserts to limit the load.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let leaders = forming::leaders(&servers[1]);
        (leaders.len() == 2 && leaders.into_iter().all(&is_wanted)).then_some(())
    };
    assert!(poll_async(LIMIT, write).await.is_some(), "{}", servers[0].log());
    retry(client, insert).await;
}

async fn assert_first_recovers(servers: &[Server], client: &Client) {
    until("the first node leads again", || forming::leaders(&servers[1]) == [1, 1]);
    let (recovered, count) = (connect(&servers[0]).await, "select count(*), max(id) from t");
    retry(&recovered, "insert into t values (0) on conflict do nothing").await;
    assert_eq!(rows(&recovered, count).await, rows(client, count).await);
}

async fn steps_down_and_returns(folder: &str, delay_ms: u64) {
    let syncs = DelayedSyncs::new();
    let (servers, client) = cluster(syncs.options()).await;
    syncs.set(folder, delay_ms);
    write_until(&servers, &client, |leader| leader > 1).await;
    until("its own status shows it", || !forming::leaders(&servers[0]).contains(&1));
    syncs.set(folder, 0);
    assert_first_recovers(&servers, &client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_steps_down_while_its_wal_sync_hangs() {
    steps_down_and_returns("journal", HANG_MS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_steps_down_while_its_storage_sync_hangs() {
    steps_down_and_returns("storage", HANG_MS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_steps_down_while_its_wal_sync_is_slow() {
    steps_down_and_returns("journal", 1_500).await;
}

/// The lock lease is longer than the test's time limit, so the test cannot pass merely because the
/// row lock expires. The test prints how long writes to the row were blocked.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_leader_releases_the_locks_of_its_own_sessions() {
    let syncs = DelayedSyncs::new();
    let flags = ["--concurrency=locking", "--lease=1min"];
    let (first, others) = (syncs.options().with(&flags), Options::default().with(&flags));
    let (servers, client) = cluster_with(first, others).await;
    retry(&client, "insert into t values (1) on conflict do nothing").await;
    let holder = connect(&servers[0]).await;
    holder.batch_execute("begin; delete from t where id = 1").await.expect("locked");
    syncs.set("journal", HANG_MS);
    let stalled_at = Instant::now();
    // Write to another row first, because a node detects a stalled disk only while a WAL write is
    // pending.
    retry(&client, "insert into t values (2) on conflict do nothing").await;
    retry(&client, "delete from t where id = 1").await;
    let pause = stalled_at.elapsed();
    syncs.set("journal", 0);
    eprintln!("writes to the locked row paused for {pause:.1?}");
    assert!(pause < Duration::from_secs(30), "{pause:?}\n{}", servers[0].log());
}

mod needs_setup {
    use std::io::Write;

    use tests::disk::Disk;
    use tests::setup::as_root;

    use super::*;

    #[tokio::main]
    async fn fill_drain_and_free() {
        let disk = Disk::mount(600).expect("a tmpfs can be mounted");
        let options = Options { folder: Some(disk.path().to_owned()), ..Options::default() };
        let (servers, client) = cluster(options.with(&["--disk-reserve", "128MiB"])).await;
        let filler = disk.fill(0);
        // The node's log file is on the same disk. Fill the file's last block, so that logging
        // fails too.
        let log = servers[0].data_directory().with_file_name("log");
        let mut log = std::fs::File::options().append(true).open(log).expect("the log exists");
        while log.write_all(&[b'\n'; 4096]).is_ok() {}
        write_until(&servers, &client, |leader| leader > 1).await;
        // Storage checks the free space only after it has written several megabytes.
        retry(&client, "create table if not exists pad (id int primary key, body text)").await;
        for id in 0..12 {
            let row = format!("values ({id}, repeat('x', 1000000)) on conflict do nothing");
            retry(&client, &format!("insert into pad {row}")).await;
        }
        let is_open = || std::net::TcpStream::connect(servers[0].sql_address()).is_ok();
        run_command(&servers[0], &["node", "drain", "1"]);
        until("the full node closes its SQL port", || !is_open());
        run_command(&servers[0], &["node", "undrain", "1"]);
        until("the full node opens its SQL port", is_open);
        std::fs::remove_file(filler).expect("space is given back");
        assert_first_recovers(&servers, &client).await;
    }

    #[test]
    fn leader_with_a_full_disk_steps_down_and_can_be_drained() {
        as_root(fill_drain_and_free);
    }

    #[tokio::main]
    async fn fill_under_a_lock() {
        let disk = Disk::mount(600).expect("a tmpfs can be mounted");
        let first = Options { folder: Some(disk.path().to_owned()), ..Options::adjudicators(2) };
        let options =
            [first.with(&["--disk-reserve", "128MiB"]), Options::default(), Options::default()]
                .map(|one| forming::stall_tolerant(one.with(&["--concurrency", "locking"])));
        let servers = forming::nodes_of(options.into(), None);
        let (holder, observer) = (connect(&servers[1]).await, connect(&servers[2]).await);
        retry(&holder, "create table if not exists t (id int primary key, n int)").await;
        retry(&holder, "insert into t values (1, 0) on conflict do nothing").await;
        holder.batch_execute("begin; update t set n = 1").await.expect("locked");
        assert_eq!(forming::leaders(&servers[2]), [1, 1]);
        disk.fill(0);
        let has_moved = || matches!(forming::leaders(&servers[2])[..], [2 | 3, 2 | 3]);
        until("other nodes lead", has_moved);
        let unlocked = rows(&observer, "select id from t for update skip locked").await;
        assert!(unlocked.is_empty(), "{unlocked:?}");
        holder.batch_execute("commit").await.expect("committed");
    }

    #[test]
    fn leader_with_a_full_disk_hands_over_its_locks() {
        as_root(fill_under_a_lock);
    }
}
