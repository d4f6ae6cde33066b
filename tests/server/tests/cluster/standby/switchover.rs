//! Tests of switchover, the planned change of the primary cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::process::Signal;
use tests::connect::{connect, failure, rows};
use tests::global::{self, converge};
use tests::wait::poll_async;
use tests::{Options, Server, bank, command, forming};
use tokio_postgres::config::TargetSessionAttrs;
use tokio_postgres::{Config, NoTls};

use super::{catch_up, run, seeded_bytes, small};

#[tokio::test(flavor = "multi_thread")]
async fn clients_keep_working_and_can_query_transaction_outcomes_after_a_switchover() {
    let first = Server::start(small().with(&["--qp-isolation", "process"]));
    run(&first, "create table t (id serial primary key)").await;
    let second = global::standby(&first, small());
    let (old, open, new) = (connect(&first).await, connect(&first).await, connect(&second).await);
    let begin = "begin; insert into t default values; select pg_current_xact_id()";
    let committed = rows(&old, &format!("{begin}; commit")).await.remove(0);
    let pending = rows(&open, begin).await.remove(0);
    old.batch_execute("insert into t default values").await.expect("inserted");
    let commit_id = rows(&old, "select transaction_id from sys.transactions where writes > 0 order by ended_at desc limit 1").await.remove(0);
    let statuses = format!(
        "select pg_xact_status('{committed}'), pg_xact_status('{pending}'), sys.transaction_status('{commit_id}')"
    );
    catch_up(&first, &second).await;
    assert_eq!(rows(&new, &statuses).await, ["committed|in progress|committed"]);

    let (code, report) = global::run(&second, &["switchover", "--max-lag", "0s"]);
    assert!(code == 1 && report["message"].to_string().contains("exceeds --max-lag"), "{report}");
    let dry_run = ["switchover", "--dry-run", "--max-lag", "10min"];
    assert_eq!(global::run(&second, &dry_run).1["outcome"], "dry_run");
    assert_eq!(global::status(&second)["role"], "standby");
    assert_eq!(global::switchover(&second)["epoch"], 2);
    assert_eq!(global::run(&second, &["switchover"]).1["outcome"], "unchanged");
    global::wait_role(&first, "standby", 2);
    assert_eq!(rows(&old, &statuses).await, ["committed|in progress|committed"]);
    assert_eq!(failure(&open, "commit").await, "40001");
    assert_eq!(rows(&new, &statuses).await, ["committed|aborted|committed"]);
    let role = "select pg_is_in_recovery(), current_setting('transaction_read_only')";
    assert_eq!([rows(&old, role).await, rows(&new, role).await], [["t|on"], ["f|off"]]);
    assert_eq!(failure(&old, "insert into t default values").await, "25006");

    let mut config = Config::new();
    config.user("admin").dbname("postgres").target_session_attrs(TargetSessionAttrs::ReadWrite);
    for server in [&first, &second] {
        config.host("127.0.0.1").port(server.sql_address().port());
    }
    let (found, connection) = config.connect(NoTls).await.expect("one of them is writable");
    tokio::spawn(connection);
    found
        .batch_execute("insert into t select from generate_series(1, 50); create index on t (id)")
        .await
        .expect("no value repeats");
    global::switchover(&first);
    assert_eq!(rows(&old, "select nextval('t_id_seq') > max(id) from t").await, ["t"]);
    old.batch_execute("insert into t select from generate_series(1, 100); create table u (a int)")
        .await
        .expect("no value repeats");
    assert_eq!(converge(&first, &second, "select count(*) from t").await, ["152"]);
    assert_eq!(seeded_bytes(&first), 0.0, "the old primary continues from the marker");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn switchover_changes_the_number_of_adjudicators() {
    let mut old = Server::start(Options::adjudicators(1));
    bank::create(&old).await.expect("created");
    let next = Arc::new(AtomicU64::new(1));
    let load = bank::Load::start(&[&old], &next).await;
    let new = global::standby(&old, Options::adjudicators(3));
    load.progress("beside the standby", &[&old]).await;
    let mut acknowledged = load.end_without_errors().await;
    global::switchover(&new);
    assert_eq!(forming::leaders(&new), [1; 3]);
    let load = bank::Load::start(&[&new], &next).await;
    load.progress("on three adjudicators", &[&new]).await;
    acknowledged.extend(load.end_without_errors().await);
    // The old cluster follows, so the change can be undone until it is removed.
    catch_up(&new, &old).await;
    assert_eq!(bank::violations(&old, &acknowledged).await, [""; 0]);
    assert!(old.stop().success());
    assert_eq!(bank::violations(&new, &acknowledged).await, [""; 0]);
    command::assert_intact(&new);
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_timeout_or_interruption_leaves_one_primary() {
    let first = Server::start(small());
    let mut second = global::standby(&first, small());
    catch_up(&first, &second).await;
    first.signal(Signal::STOP);
    let (code, report) = global::run(&second, &["switchover", "--timeout", "1s"]);
    assert_eq!((code, &report["outcome"], &report["epoch"]), (4, &"timed_out".into(), &1.into()));
    first.signal(Signal::CONT);
    catch_up(&first, &second).await;

    // Start a switchover, and kill the standby as soon as the primary has stopped accepting writes.
    let directory = second.data_directory();
    let interrupted =
        std::thread::spawn(move || command::run(&directory, &["cluster", "switchover"]));
    while global::status(&first)["role"] == "primary" && !interrupted.is_finished() {}
    second.kill();
    interrupted.join().expect("no panic");
    assert_eq!(failure(&connect(&first).await, "delete from ticks").await, "25006");
    second.restart();
    let (code, report) = global::run(&second, &["switchover"]);
    assert_eq!((code, &report["epoch"]), (0, &2.into()), "{report}");
    catch_up(&second, &first).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn switchover_of_multi_node_clusters_under_load_loses_nothing() {
    let first = forming::nodes(3, &small());
    bank::create(&first[0]).await.expect("created");
    let mut second = vec![global::standby(&first[1], small())];
    let roles: [&[&str]; 3] =
        [&["--role", "storage", "--share", "1/2"], &["--role", "witness"], &["--role", "gateway"]];
    second.extend(forming::join(
        &second[0],
        roles.map(|role| Options::default().with(role)).to_vec(),
    ));
    let mut third = global::standby(&first[0], small());
    let (stop, next, answered) =
        (Arc::new(AtomicBool::new(false)), Arc::default(), Arc::new(AtomicU64::new(0)));
    let mut acknowledged = Vec::new();
    for (round, (from, to)) in
        [(&first[1], &second[3]), (&second[3], &first[1])].into_iter().enumerate()
    {
        stop.store(false, Ordering::Relaxed);
        let mut writers = Vec::new();
        for seed in 0..2 {
            let writing = bank::write(
                connect(from).await,
                seed,
                stop.clone(),
                Arc::clone(&next),
                answered.clone(),
            );
            writers.push(tokio::spawn(writing));
        }
        // The third cluster is down during the switchover, so it misses the old primary's last
        // commits.
        third.kill();
        let wanted = answered.load(Ordering::Relaxed) + 15;
        let reader = connect(to).await;
        let is_consistent = || async {
            assert_eq!(rows(&reader, "select sum(balance) from account").await, ["64000"]);
            (answered.load(Ordering::Relaxed) >= wanted).then_some(())
        };
        poll_async(global::LIMIT, is_consistent).await.expect("transfers go on");
        global::switchover(to);
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            let tally = writer.await.expect("no panic");
            assert!(
                !tally.was_disconnected
                    && tally
                        .unexpected_errors
                        .iter()
                        .all(|error| ["25006", "57P03"].contains(&&error[..5])),
                "{tally:?}"
            );
            acknowledged.extend(tally.acknowledged);
        }
        assert_eq!(bank::violations(to, &acknowledged).await, [""; 0]);
        assert_eq!(
            rows(&connect(to).await, "select count(*) from ledger").await,
            [acknowledged.len().to_string()]
        );
        third.restart();
        for standby in [from, &third] {
            catch_up(to, standby).await;
            assert_eq!(bank::violations(standby, &acknowledged).await, [""; 0]);
        }
        assert_eq!(seeded_bytes(&third), 0.0);
        global::wait_status(&second[2], |status| status["epoch"] == round + 2);
    }
    assert!(!third.log().contains("cannot continue"), "{}", third.log());
}
