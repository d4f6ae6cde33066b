//! Full and read-only disks, simulated with small tmpfs mounts.
//!
//! Checks: D1 on a full disk, A1 (a refused commit did not happen).

use std::process::Stdio;
use std::time::Duration;

use tests::connect::{connect, failure, rows, sqlstate, try_connect};
use tests::disk::Disk;
use tests::server::start_command;
use tests::setup::as_root;
use tests::wait::poll_async;
use tests::{Options, Server};

const RECOVERY_LIMIT: Duration = Duration::from_secs(30);

#[tokio::main(flavor = "current_thread")]
async fn fill_and_free_the_disk() {
    let disk = Disk::mount(600).expect("a tmpfs can be mounted");
    let options = Options { folder: Some(disk.path().to_owned()), ..Options::default() };
    let mut server = Server::start(options.with(&["--disk-reserve", "128MiB"]));
    let client = connect(&server).await;
    client
        .batch_execute("create table t (a int primary key, b text); insert into t values (0, 'x')")
        .await
        .expect("there is room");
    // First leave less free space than the node's disk reserve, and then none at all. In both cases
    // commits fail, while reads and logins work.
    let mut kept = 1;
    for left in [100 << 20, 0] {
        let filler = disk.fill(left);
        let mut refused = 0;
        for number in 0..1_000 {
            let text = "y".repeat(1_000);
            let insert = format!("insert into t values ({}, '{text}')", kept + number);
            match client.batch_execute(&insert).await {
                Ok(()) => kept += 1,
                Err(error) => {
                    assert_eq!(sqlstate(&error), "53100", "{error:?}");
                    refused += 1;
                    if refused == 3 {
                        break;
                    }
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
        assert_eq!(refused, 3, "with {left} bytes left commits are refused");
        assert_eq!(rows(&client, "select count(*) from t").await, [kept.to_string()]);
        let other = connect(&server).await;
        assert_eq!(rows(&other, "select b from t where a = 0").await, ["x"]);
        assert_eq!(failure(&other, "begin; update t set b = 'z'; commit").await, "53100");
        std::fs::remove_file(filler).expect("space is given back");
        let recovered = poll_async(RECOVERY_LIMIT, || async {
            client.batch_execute("update t set b = 'w' where a = 0").await.ok()
        });
        assert!(recovered.await.is_some(), "writes go on by themselves");
        client.batch_execute("update t set b = 'x' where a = 0").await.expect("writes go on");
    }
    server.kill();
    server.restart();
    let client = connect(&server).await;
    assert_eq!(rows(&client, "select count(*) from t").await, [kept.to_string()]);
    client
        .batch_execute("insert into t values (-1, 'after')")
        .await
        .expect("writes work after the restart");
}

#[tokio::main(flavor = "current_thread")]
async fn abandon_a_slot_on_a_low_disk() {
    // The free space is below twice the reserve from the start, and stays above the reserve.
    let disk = Disk::mount(1_900).expect("a tmpfs can be mounted");
    let options = Options { folder: Some(disk.path().to_owned()), ..Options::default() };
    let server = Server::start(options.with(&["--disk-reserve", "1GiB"]));
    let client = connect(&server).await;
    rows(&client, "create table t (v text)").await;
    for name in ["abandoned", "read"] {
        rows(&client, &format!("select pg_create_logical_replication_slot('{name}', 'pgoutput')"))
            .await;
    }
    let lost = "select slot_name from pg_replication_slots where wal_status = 'lost'";
    let mut written_mib = 0;
    while rows(&client, lost).await.is_empty() {
        // This is far below `--max-slot-retention`.
        if written_mib < 256 {
            rows(&client, "insert into t values (repeat('x', 4 << 20))").await;
        }
        written_mib += 4;
        assert!(written_mib < 4_000, "no slot is invalidated");
        rows(
            &client,
            "select pg_replication_slot_advance('read', pg_current_wal_lsn()), pg_sleep(0.1)",
        )
        .await;
    }
    assert!(written_mib >= 64, "a slot is invalidated after {written_mib} MiB");
    assert_eq!(rows(&client, lost).await, ["abandoned"]);
    let advance = "select pg_replication_slot_advance('abandoned', pg_current_wal_lsn())";
    assert_eq!(failure(&client, advance).await, "55000");
    rows(&client, "insert into t values ('the node still accepts writes')").await;
}

/// Each round fills the disk during writes, flushes and compactions, and then starts the node on it.
#[tokio::main(flavor = "current_thread")]
async fn start_without_a_free_byte() {
    let disk = Disk::mount(600).expect("a tmpfs can be mounted");
    let options = Options { folder: Some(disk.path().to_owned()), ..Options::default() };
    let mut server = Server::start(options.with(&["--disk-reserve", "64MiB"]));
    let create = "create table t (id uuid primary key default gen_random_uuid(), body text)";
    rows(&connect(&server).await, create).await;
    let insert =
        "insert into t (body) select repeat(md5(i::text), 20) from generate_series(1, 500) i";
    let (count, mut kept) = ("select count(*) from t", 0);
    for round in 0..3 {
        let client = connect(&server).await;
        for _ in 0..20 {
            let written =
                poll_async(RECOVERY_LIMIT, || async { client.batch_execute(insert).await.ok() });
            assert!(written.await.is_some(), "writes go on by themselves");
            kept += 500;
        }
        let filler = disk.fill(0);
        for is_killed in [round != 1, round == 1] {
            if is_killed {
                server.kill();
            } else {
                server.stop();
            }
            disk.fill(0);
            // A new locality must be committed to the membership table.
            let locality = format!("zone=z{round}");
            server.options_mut().more.splice(2.., ["--locality".to_owned(), locality]);
            server.spawn();
            let read = poll_async(RECOVERY_LIMIT, || async {
                try_connect(&server).await.ok()?.query_one(count, &[]).await.ok()
            });
            assert_eq!(read.await.map(|row| row.get(0)), Some(kept as i64), "{}", server.log());
            assert_eq!(failure(&connect(&server).await, insert).await, "53100");
        }
        std::fs::remove_file(filler).expect("space is given back");
    }
    server.kill();
    server.restart();
    assert_eq!(rows(&connect(&server).await, count).await, [kept.to_string()]);
}

/// The node is killed before storage has made its first checkpoint.
#[tokio::main(flavor = "current_thread")]
async fn restart_a_new_node_without_a_free_byte() {
    let disk = Disk::mount(300).expect("a tmpfs can be mounted");
    let options = Options { folder: Some(disk.path().to_owned()), ..Options::default() };
    let mut server = Server::start(options.with(&["--disk-reserve", "64MiB"]));
    rows(&connect(&server).await, "create table t as select 1").await;
    server.kill();
    disk.fill(0);
    server.spawn();
    let read = poll_async(RECOVERY_LIMIT, || async {
        try_connect(&server).await.ok()?.query_one("table t", &[]).await.ok()
    });
    assert_eq!(read.await.map(|row| row.get(0)), Some(1), "{}", server.log());
}

fn start_on_a_read_only_disk() {
    let disk = Disk::mount(64).expect("a tmpfs can be mounted");
    disk.make_read_only();
    let output = start_command(&disk.path().join("data"))
        .arg("--insecure")
        .stdin(Stdio::null())
        .output()
        .expect("the program runs");
    let stderr_text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(6), "{stderr_text}");
    assert_eq!(stderr_text.trim().lines().count(), 1, "one line: {stderr_text}");
    assert!(
        stderr_text.contains("data") && stderr_text.to_lowercase().contains("read-only"),
        "{stderr_text}"
    );
}

mod needs_setup {
    use super::*;

    #[test]
    fn full_disk_rejects_writes_serves_reads_and_recovers() {
        as_root(fill_and_free_the_disk);
    }

    #[test]
    fn node_starts_on_a_full_disk_serves_reads_and_resumes_writes() {
        as_root(start_without_a_free_byte);
    }

    #[test]
    fn new_node_restarts_on_a_full_disk() {
        as_root(restart_a_new_node_without_a_free_byte);
    }

    #[test]
    fn low_disk_invalidates_only_the_slot_that_is_behind() {
        as_root(abandon_a_slot_on_a_low_disk);
    }

    #[test]
    fn startup_reports_a_read_only_disk() {
        as_root(start_on_a_read_only_disk);
    }
}
