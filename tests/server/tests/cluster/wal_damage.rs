//! Members repair a damaged WAL from each other. Without an intact copy, `quorate node reset-wal`
//! continues as a new database.
//!
//! Checks: D1, R1

use std::time::Duration;

use tests::bank::connect_soon;
use tests::command::{assert_intact, run};
use tests::connect::{connect, failure, rows};
use tests::wait::{poll, poll_async};
use tests::{Options, Server, forming, global, wal};

const LIMIT: Duration = Duration::from_secs(60);
const COUNT: &str = "select count(*) from t";

async fn insert(server: &Server, count: usize) {
    let client = connect_soon(server).await;
    client.batch_execute("create table if not exists t (note text)").await.expect("created");
    for _ in 0..count {
        client.batch_execute("insert into t values (repeat('x', 100))").await.expect("inserted");
    }
}

fn reset_wal(server: &Server, arguments: &[&str], code: i32) {
    let done = run(&server.data_directory(), &[&["node", "reset-wal"], arguments].concat());
    assert_eq!(done.code, Some(code), "{done:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_intact_wal_repairs_two_members_and_none_leaves_the_reset() {
    let mut servers = forming::nodes(3, &Options::adjudicators(2));
    insert(&servers[0], 20).await;
    for server in &mut servers[1..] {
        assert_eq!(rows(&connect_soon(server).await, COUNT).await, ["20"]);
    }
    servers[1..].iter_mut().for_each(Server::kill);
    wal::zero_end(&servers[1], 3000);
    wal::remove(&servers[2]);
    servers[1..].iter_mut().for_each(Server::spawn);
    for server in &servers[1..] {
        assert_eq!(rows(&connect_soon(server).await, COUNT).await, ["20"]);
        assert_eq!(forming::voters(server), [1, 2, 3]);
        assert!(server.log().contains("the WAL is damaged"), "{}", server.log());
    }

    servers[1..].iter_mut().for_each(Server::kill);
    let first = &mut servers[0];
    first.stop();
    wal::remove(first);
    reset_wal(first, &[], 1);
    reset_wal(first, &["--leave-cluster"], 0);
    first.restart();
    insert(first, 5).await;
    assert_eq!(rows(&connect(first).await, COUNT).await, ["25"]);
}

const SLOT: &str = "select pg_create_logical_replication_slot('feed', 'test_decoding')";
const CHANGES: &str = "select count(*) from pg_logical_slot_peek_changes('feed', null, null) where data like '%note-%'";

fn note(number: usize) -> String {
    format!("note-{number:02}-in-the-wal")
}

async fn insert_notes(server: &Server, numbers: std::ops::Range<usize>) {
    let client = connect_soon(server).await;
    for number in numbers {
        let insert = format!("insert into t values ('{}')", note(number));
        client.batch_execute(&insert).await.expect("inserted");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_gets_every_change_after_damage_in_the_stored_entries_of_all_nodes() {
    let mut servers = forming::nodes(3, &Options::adjudicators(1));
    insert(&servers[0], 0).await;
    rows(&connect(&servers[0]).await, SLOT).await;
    insert_notes(&servers[0], 0..10).await;
    for server in &servers {
        assert_eq!(rows(&connect_soon(server).await, COUNT).await, ["10"]);
    }
    for (number, server) in servers.iter_mut().enumerate() {
        server.stop();
        assert!(wal::flip(server, &note(number)));
    }
    servers.iter_mut().for_each(Server::spawn);
    for server in &servers {
        assert_eq!(rows(&connect_soon(server).await, CHANGES).await, ["10"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_starts_without_a_stored_entry_and_fails_only_the_slot_that_needs_it() {
    let mut server = Server::start(Options::adjudicators(2));
    insert(&server, 0).await;
    rows(&connect(&server).await, &SLOT.replace("feed", "behind")).await;
    insert_notes(&server, 0..5).await;
    rows(&connect(&server).await, SLOT).await;
    insert_notes(&server, 5..10).await;
    server.stop();
    assert!(wal::flip(&server, &note(2)));
    reset_wal(&server, &[], 1);
    server.restart();
    insert_notes(&server, 10..11).await;
    server.kill();
    server.restart();
    let client = connect(&server).await;
    assert_eq!(rows(&client, COUNT).await, ["11"]);
    assert_eq!(rows(&client, CHANGES).await, ["6"]);
    assert_eq!(failure(&client, &CHANGES.replace("feed", "behind")).await, "55000");
    let lost = "select slot_name from pg_replication_slots where wal_status = 'lost'";
    let found = poll_async(LIMIT, || async { rows(&client, lost).await.pop() }).await;
    assert_eq!(found.as_deref(), Some("behind"));
    assert_eq!(rows(&client, CHANGES).await, ["6"]);
}

/// The last entries of a node that has only started and stopped have no commit.
#[tokio::test(flavor = "multi_thread")]
async fn single_node_starts_without_any_entry_after_a_clean_stop() {
    let mut server = Server::start(Options::adjudicators(2));
    insert(&server, 3).await;
    server.stop();
    server.restart();
    server.stop();
    wal::zero_end(&server, usize::MAX);
    server.restart();
    insert(&server, 1).await;
    assert_eq!(rows(&connect(&server).await, COUNT).await, ["4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn survivor_with_a_hole_refuses_a_quorum_recovery_and_goes_on_alone() {
    let mut servers = forming::nodes(3, &Options::adjudicators(1));
    insert(&servers[0], 0).await;
    rows(&connect(&servers[0]).await, SLOT).await;
    insert_notes(&servers[0], 0..5).await;
    servers[0].stop();
    servers[1..].iter_mut().for_each(Server::kill);
    let survivor = &mut servers[0];
    assert!(wal::flip(survivor, &note(2)));
    survivor.spawn();
    let recover =
        || run(&survivor.data_directory(), &["cluster", "recover", "--lost=2,3", "--dry-run"]);
    let refused =
        poll(LIMIT, || Some(recover()).filter(|it| it.stderr.contains("--leave-cluster")));
    assert_eq!(refused.map(|it| it.code), Some(Some(1)), "{:?}", recover());
    survivor.stop();
    reset_wal(survivor, &["--leave-cluster"], 0);
    survivor.restart();
    assert_eq!(rows(&connect(survivor).await, COUNT).await, ["5"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_goes_on_after_a_gap_if_an_unarchived_entry_is_lost() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let (archive, away) = (home.path().join("archive"), home.path().join("away"));
    let url = archive.display().to_string();
    let mut server = Server::start(Options::adjudicators(1).with(&["--archive", &url]));
    let wait_until_archived = async |server: &Server| {
        let client = connect(server).await;
        let now = rows(&client, "select now()").await.remove(0);
        let query =
            format!("select 1 from sys.backups where kind = 'continuous' and latest >= '{now}'");
        let found = poll_async(LIMIT, || async { rows(&client, &query).await.pop() }).await;
        assert!(found.is_some(), "{}", server.log());
    };
    insert(&server, 0).await;
    wait_until_archived(&server).await;
    std::fs::rename(&archive, &away).and_then(|()| std::fs::write(&archive, "")).expect("blocked");
    insert_notes(&server, 0..5).await;
    server.stop();
    std::fs::remove_file(&archive).and_then(|()| std::fs::rename(&away, &archive)).expect("back");
    assert!(wal::flip(&server, &note(2)));
    server.restart();
    wait_until_archived(&server).await;
    assert!(forming::status(&server)["backup"]["warnings"].to_string().contains("gap from"));
    let mut restored = Server::prepare(Options::default());
    let done = run(&restored.data_directory(), &["restore", "--archive", &url]);
    assert_eq!(done.code, Some(0), "{done:?}");
    restored.restart();
    assert_eq!(rows(&connect(&restored).await, COUNT).await, ["5"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_with_a_short_wal_exits_and_is_reset_to_a_new_history() {
    let archive = tempfile::tempdir().expect("a temporary directory");
    let options = Options::adjudicators(2);
    let archived = options.clone().with(&["--archive", &archive.path().display().to_string()]);
    let mut server = Server::start(archived);
    let standby = global::standby(&server, options.clone());
    rows(&connect(&server).await, SLOT).await;
    rows(&connect(&server).await, "create sequence small as smallint").await;
    insert(&server, 20).await;
    assert_eq!(global::converge(&server, &standby, COUNT).await, ["20"]);
    server.stop();
    reset_wal(&server, &[], 1);
    server.restart();
    server.kill();
    wal::zero_end(&server, 3000);
    reset_wal(&server, &["--dry-run"], 0);
    server.spawn();
    assert_eq!(server.wait_exit().code(), Some(8), "{}", server.log());
    assert!(server.log().contains("quorate node reset-wal --data-dir"), "{}", server.log());

    reset_wal(&server, &[], 0);
    server.spawn();
    assert!(!server.wait_exit().success());
    assert!(server.log().contains("needs its own --archive"), "{}", server.log());
    *server.options_mut() = options;
    server.restart();
    insert(&server, 20).await;
    server.kill();
    server.restart();
    let client = connect(&server).await;
    assert_eq!(rows(&client, COUNT).await, ["40"]);
    assert_eq!(rows(&client, "select nextval('small')").await, ["2048"]);
    assert!(server.log().contains("after a WAL reset, sequences skip"), "{}", server.log());
    assert_intact(&server);
    let changes = "select * from pg_logical_slot_get_changes('feed', null, null)";
    assert_eq!(failure(&client, changes).await, "55000");
    assert_ne!(global::status(&server)["global_id"], global::status(&standby)["global_id"]);
    assert_eq!(rows(&connect(&standby).await, COUNT).await, ["20"]);
}

/// Checks: Q1
#[tokio::test(flavor = "multi_thread")]
async fn wal_reset_skips_beyond_the_sequence_values_in_the_commits_that_it_drops() {
    let mut server = Server::start(Options::adjudicators(1));
    insert(&server, 0).await;
    rows(&connect(&server).await, "create sequence s").await;
    server.stop();
    server.restart();
    insert_notes(&server, 0..5).await;
    rows(&connect(&server).await, "select setval('s', 5000000000)").await;
    insert_notes(&server, 5..10).await;
    server.kill();
    assert!(wal::flip(&server, &note(2)));
    reset_wal(&server, &["--skip-sequences", "7"], 0);
    server.restart();
    let found = rows(&connect(&server).await, "select nextval('s'), count(*) from t").await;
    assert_eq!(found, ["5000000008|2"]);
}
