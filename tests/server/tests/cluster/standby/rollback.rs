//! Tests how a standby behaves after its primary's data directory is rolled back to a disk
//! snapshot.

use std::process::Command;

use tests::global::{self, converge, try_rows};
use tests::rollback::{raise_ceilings, roll_back, snapshot};
use tests::wait::{poll, poll_async};
use tests::{Server, command, wal};

use super::{catch_up, run, small};

const COUNT: &str = "select count(*) from ticks";

#[tokio::test(flavor = "multi_thread")]
async fn standby_skips_no_commits_after_a_primary_disk_rollback() {
    let mut primary = Server::start(small());
    let mut standby = global::standby(&primary, small());
    catch_up(&primary, &standby).await;
    let saved = snapshot(&primary);
    raise_ceilings(&primary, 12).await;
    standby.kill();
    roll_back(&mut primary, &saved);
    primary.restart();
    // While the standby is down, grow the primary's journals beyond the positions up to which the
    // standby has replicated.
    for _ in 0..60 {
        run(&primary, "insert into ticks default values").await;
    }
    standby.restart();
    let has_diverged = poll_async(global::LIMIT, || async {
        let status = global::status(&standby);
        if status["error"].to_string().contains("the timelines have diverged") {
            return status["lag_seconds"].is_null().then_some(true);
        }
        // Accept a standby that reports no divergence, provided that it has all rows. Divergence
        // can go unreported if the rolled-back primary starts slowly. The primary then appends so
        // many ceiling entries to its journals that the standby's saved journal positions are also
        // valid in the primary's new history.
        (try_rows(&standby, COUNT).await? == ["61"]).then_some(false)
    });
    if has_diverged.await.unwrap_or_else(|| panic!("{:#}", global::status(&standby))) {
        // The standby must remember that its history has diverged from the primary's. After it
        // restarts while the primary is down, it must still report its lag as null (unknown).
        primary.kill();
        standby.kill();
        standby.restart();
        assert!(global::status(&standby)["lag_seconds"].is_null());
        assert_eq!(try_rows(&standby, COUNT).await.expect("it serves reads"), ["1"]);
        primary.restart();
        assert_eq!(global::run(&standby, &["rejoin", "--allow-data-loss"]).0, 0);
    }
    assert_eq!(converge(&primary, &standby, COUNT).await, ["61"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn diverged_standby_keeps_its_rows_after_journal_trimming() {
    let mut primary = Server::start(small().with(&["--max-journal-retention", "1MiB"]));
    run(&primary, "create table churn (id int primary key, v text)").await;
    let mut standby = global::standby(&primary, small());
    catch_up(&primary, &standby).await;
    let saved = snapshot(&primary);
    catch_up(&primary, &standby).await;
    roll_back(&mut primary, &saved);
    primary.restart();
    let has_diverged =
        |status: &serde_json::Value| status["error"].to_string().contains("have diverged");
    global::wait_status(&standby, has_diverged);
    standby.kill();

    trim_journals(&mut primary).await;
    standby.restart();
    global::wait_status(&standby, has_diverged);
    assert_eq!(try_rows(&standby, COUNT).await.expect("it serves reads"), ["2"]);
}

/// Writes to the table `churn` until the primary has trimmed what its journals have now.
async fn trim_journals(primary: &mut Server) {
    let segments = wal::segments(primary);
    let rewrite = "insert into churn values (1, repeat('c', 1000000) || random()) on conflict (id) do update set v = excluded.v";
    // Restart the primary halfway through the writes. Each start begins a new, small WAL segment,
    // so the test can exceed the journal's retention limit without filling a large segment.
    for round in 0..20 {
        run(primary, rewrite).await;
        if round == 10 {
            primary.stop();
            primary.restart();
        }
    }
    poll(global::LIMIT, || segments.iter().all(|path| !path.exists()).then_some(()))
        .expect("the journal is trimmed");
}

/// Keeps the standby away for longer than the primary keeps its journals and its outcomes.
async fn stay_away(primary: &mut Server) {
    let since = try_rows(primary, "select now()").await.expect("it answers").remove(0);
    trim_journals(primary).await;
    let is_over = format!("select 1 where now() > timestamptz '{since}' + interval '3 s'");
    let over = poll_async(global::LIMIT, || async { try_rows(primary, &is_over).await?.pop() });
    over.await.expect("time passes");
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_that_was_down_for_days_seeds_again_only_if_the_primary_has_its_commits() {
    // A day takes two seconds.
    let options = ["--max-journal-retention=1MiB", "--shorten-timers=43200", "--log-level=info"];
    let mut primary = Server::start(small().with(&options));
    run(&primary, "create table churn (id int primary key, v text)").await;
    let mut standby = global::standby(&primary, small());
    catch_up(&primary, &standby).await;
    let ended_streams = |primary: &Server| primary.log().matches("a standby has ended").count();
    let before = ended_streams(&primary);
    standby.kill();
    poll(global::LIMIT, || (ended_streams(&primary) > before).then_some(())).expect("it notices");
    stay_away(&mut primary).await;
    standby.spawn();
    catch_up(&primary, &standby).await;
    assert!(standby.log().contains("cannot continue from its checkpoint"), "{}", standby.log());

    let saved = snapshot(&primary);
    catch_up(&primary, &standby).await;
    standby.kill();
    roll_back(&mut primary, &saved);
    primary.restart();
    stay_away(&mut primary).await;
    standby.restart();
    global::wait_status(&standby, |status| status["error"].to_string().contains("have diverged"));
    assert_eq!(try_rows(&standby, COUNT).await.expect("it serves reads"), ["3"]);
    assert_eq!(global::run(&standby, &["rejoin", "--allow-data-loss"]).0, 0);
    assert_eq!(converge(&primary, &standby, COUNT).await, ["2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_seeded_from_an_old_archive_copies_the_later_rows_from_the_primary() {
    let folder = tempfile::tempdir().expect("a folder");
    let archive = folder.path().join("archive").display().to_string();
    let shipped = folder.path().join("shipped").display().to_string();
    let options = ["--max-journal-retention=1MiB", "--shorten-timers=43200", "--archive", &archive];
    let mut primary = Server::start(small().with(&options));
    run(&primary, "create table churn (id int primary key, v text)").await;
    let backup = command::run(&primary.data_directory(), &["backup", "create", "shipped"]);
    assert_eq!(backup.code, Some(0), "{backup:?}");
    primary.stop();
    let copied = Command::new("cp").args(["-a", &archive, &shipped]).status();
    assert!(copied.expect("cp runs").success());
    primary.restart();
    stay_away(&mut primary).await;
    let standby = global::standby(&primary, small().with(&["--seed-from", &shipped]));
    assert_eq!(converge(&primary, &standby, "select count(*) from churn").await, ["1"]);
}
