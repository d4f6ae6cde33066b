//! Tests an old primary that learns very late that its switchover has completed. By then, it has
//! trimmed its journals past the point of the switchover, and the transaction outcomes from that
//! time have expired.

use std::path::PathBuf;

use tests::connect::{connect, rows};
use tests::rollback::{roll_back, snapshot};
use tests::wait::poll;
use tests::{Server, command, global};

use crate::LIMIT;
use crate::fake_kernel::{Daemon, FakeKernel};

const COUNT: &str = "select count(*) from t";

fn named_snapshot(server: &Server, name: &str) -> PathBuf {
    let path = server.data_directory().with_extension(name);
    let _ = std::fs::remove_dir_all(&path);
    std::fs::rename(snapshot(server), &path).expect("renamed");
    path
}

/// Takes a disk snapshot of both clusters' data directories. The standby's is taken first, so that
/// it is not ahead of the primary's.
fn snapshot_both(primary: &Server, standby: &Server) -> [PathBuf; 2] {
    [named_snapshot(standby, "saved"), named_snapshot(primary, "saved")]
}

fn roll_back_both(primary: &mut Server, standby: &mut Server, saved: &[PathBuf; 2]) {
    roll_back(standby, &saved[0]);
    roll_back(primary, &saved[1]);
    primary.restart();
    standby.restart();
}

async fn insert(primary: &Server, standby: &Server, sql: &str) {
    rows(&connect(primary).await, sql).await;
    global::converge(primary, standby, COUNT).await;
}

/// Starts a switchover and kills the standby during it, so that the primary stays in the role
/// `switching`. If the switchover completes before the kill, restores both clusters to their
/// earlier state and tries again.
async fn interrupt_switchover(primary: &mut Server, standby: &mut Server) {
    for _ in 0..20 {
        let saved = snapshot_both(primary, standby);
        let directory = standby.data_directory();
        let switchover =
            std::thread::spawn(move || command::run(&directory, &["cluster", "switchover"]));
        while global::status(primary)["role"] == "primary" && !switchover.is_finished() {}
        standby.kill();
        switchover.join().expect("no panic");
        primary.stop();
        primary.restart();
        if global::status(primary)["role"] == "switching" {
            return;
        }
        roll_back_both(primary, standby, &saved);
        insert(primary, standby, "update t set v = v || '' where id = 0").await;
    }
    panic!("every switchover completed before the standby was killed");
}

/// The old primary learns of the switchover more than a day late. It stays fenced, and reports an
/// error that names `--allow-data-loss`.
#[tokio::test(flavor = "multi_thread")]
async fn old_primary_keeps_diverged_commits_after_its_journal_is_trimmed() {
    let kernel = FakeKernel::new(Daemon::Timesyncd, 0);
    let mut primary = Server::start(kernel.options());
    rows(&connect(&primary).await, "create table t (id int primary key, v text)").await;
    let mut standby = global::standby(&primary, kernel.options());
    insert(&primary, &standby, "insert into t values (0, '')").await;
    let before_switchover = snapshot_both(&primary, &standby);
    global::switchover(&standby);
    let promoted = named_snapshot(&standby, "promoted");

    // Restore both clusters to their state before the switchover. The primary then acknowledges
    // more commits.
    roll_back_both(&mut primary, &mut standby, &before_switchover);
    let segments = std::fs::read_dir(primary.data_directory().join("journal")).expect("readable");
    let paths = segments.map(|entry| entry.expect("readable").path());
    let mut old_segments =
        Vec::from_iter(paths.filter(|path| path.extension() == Some("log".as_ref())));
    old_segments.sort();
    old_segments.truncate(2);
    for id in 1..=20 {
        insert(&primary, &standby, &format!("insert into t values ({id}, repeat('c', 1000000))"))
            .await;
        // Restart the primary halfway. Each start begins a new, small WAL segment, which fills up
        // and can be trimmed sooner than a large one.
        if id == 10 {
            primary.stop();
            primary.restart();
        }
    }
    poll(LIMIT, || old_segments.iter().all(|path| !path.exists()).then_some(()))
        .expect("the journal is trimmed");

    // Begin the switchover again. Both clusters were rolled back, so the primary commits a second
    // switchover marker for what it takes to be the first attempt. Advance the clock by more than a
    // day. Then restore the standby to the snapshot `promoted`, in which it is the primary, and
    // restart both clusters.
    interrupt_switchover(&mut primary, &mut standby).await;
    primary.kill();
    kernel.set(Daemon::Timesyncd, 26 * 3_600_000);
    roll_back(&mut standby, &promoted);
    primary.restart();
    standby.restart();
    let status = global::wait_status(&primary, |status| {
        status["epoch"] == 2 && (status["role"] != "fenced" || status["error"].is_string())
    });
    assert_eq!(status["role"], "fenced", "{status:#}");
    assert!(status["error"].to_string().contains("--allow-data-loss"), "{status:#}");
    assert_eq!(global::try_rows(&primary, COUNT).await.expect("it serves reads"), ["21"]);
}
