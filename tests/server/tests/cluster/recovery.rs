//! `quorate cluster recover` after the loss of most or all voters.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use serde_json::{Value, json};
use tests::bank::{self, Load};
use tests::command::{Finished, run};
use tests::connect::rows;
use tests::server::program;
use tests::wait::{poll, poll_async};
use tests::{Options, Server, forming};

const LIMIT: Duration = Duration::from_secs(60);

fn recover(server: &Server, lost: &str, more: &[&str]) -> Finished {
    run(&server.data_directory(), &[&["cluster", "recover", "--lost", lost], more].concat())
}

/// Returns the recovery plan that a dry run of `quorate cluster recover` prints. Retries until the
/// surviving nodes have detected the loss.
fn plan(server: &Server, lost: &str) -> Value {
    let planned = || recover(server, lost, &["--dry-run", "--json"]);
    let plan = poll(LIMIT, || serde_json::from_str(&planned().stdout).ok());
    plan.unwrap_or_else(|| panic!("{:?}\n{}", planned(), server.log()))
}

async fn create_table(server: &Server) {
    let client = bank::connect_soon(server).await;
    let create = "create table if not exists later as select 1 as n";
    let created = poll_async(LIMIT, || async { client.batch_execute(create).await.ok() }).await;
    assert!(created.is_some(), "{}", server.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn recovery_from_one_surviving_voter_requires_accepting_data_loss() {
    let mut servers = forming::nodes(3, &Options::adjudicators(2));
    create_table(&servers[2]).await;
    assert_eq!(rows(&bank::connect_soon(&servers[2]).await, "table later").await, ["1"]);
    let slot = "select pg_create_logical_replication_slot('s', 'pgoutput')";
    rows(&bank::connect_soon(&servers[2]).await, slot).await;
    rows(&bank::connect_soon(&servers[2]).await, "create sequence small as smallint").await;
    servers[1].kill();
    assert_eq!(plan(&servers[2], "2")["plan"]["data_loss"], Value::Null);
    servers[0].kill();
    let plan = plan(&servers[2], "1,2");
    assert_eq!((&plan["outcome"], &plan["plan"]["survivors"]), (&json!("planned"), &json!([3])));
    assert!(plan["plan"]["data_loss"]["complete_until"].is_string(), "{plan}");
    let unconfirmed = recover(&servers[2], "1,2", &[]);
    assert_eq!(unconfirmed.code, Some(1), "{unconfirmed:?}");
    assert!(unconfirmed.stdout.contains("may be lost"), "{unconfirmed:?}");
    assert!(unconfirmed.stdout.contains("postgres.public.small skips 2047"), "{unconfirmed:?}");
    assert_eq!(plan["plan"]["data_loss"]["skipped_ids"]["limited"], 1);
    assert_eq!(forming::voters(&servers[2]), [1, 2, 3]);

    let done = recover(&servers[2], "1,2", &["--allow-data-loss", "--wait", "60s"]);
    assert_eq!(done.code, Some(0), "{done:?}\n{}", servers[2].log());
    assert_eq!(forming::voters(&servers[2]), [3]);
    assert_eq!(rows(&bank::connect_soon(&servers[2]).await, "table later").await, ["1"]);
    // The slot's consumer may have received commits that are lost.
    let slots = rows(&bank::connect_soon(&servers[2]).await, "table pg_replication_slots").await;
    assert_eq!(slots, [""; 0]);
    servers[2].kill();
    servers[2].restart();
    let skipped = "select nextval('small'), count(*) from sys.events where kind = 'skip'";
    assert_eq!(rows(&bank::connect_soon(&servers[2]).await, skipped).await, ["2048|1"]);
    servers[..2].iter_mut().for_each(Server::spawn);
    for lost in &mut servers[..2] {
        assert_eq!(lost.wait_exit().code(), Some(6), "{}", lost.log());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn cluster_recovery_from_learners_yields_consistent_data() {
    let mut first = Server::start(Options::adjudicators(2));
    let reader = Options::default().with(&["--role", "reader"]);
    let survivors = forming::join(&first, vec![Options::default(), reader]);
    bank::create(&survivors[0]).await.expect("the bank tables are created");
    rows(&bank::connect_soon(&survivors[0]).await, "create sequence s").await;
    let next = Arc::new(AtomicU64::new(1));
    let load = Load::start(&[&survivors[0]], &next).await;
    load.progress("before the loss", &[&first]).await;
    let seen = load.end_without_errors().await;
    // Read on a surviving node, so that its watermark advances past the commits in `seen`. The
    // recovery must then keep those commits.
    assert_eq!(bank::violations(&survivors[1], &seen).await, [""; 0]);
    let load = Load::start(&[&first], &next).await;
    load.progress("until the loss", &[&first]).await;
    first.kill();
    load.end(&mut Vec::new()).await;
    plan(&survivors[1], "1");
    let options = ["--allow-data-loss", "--wait", "60s", "--skip-sequences", "500"];
    let done = recover(&survivors[1], "1", &options);
    assert_eq!(done.code, Some(0), "{done:?}\n{}\n{}", survivors[0].log(), survivors[1].log());
    for server in &survivors {
        create_table(server).await;
        assert_eq!(bank::violations(server, &seen).await, [""; 0], "{}", server.log());
    }
    // Both survivors have requested the same skip.
    let client = bank::connect_soon(&survivors[0]).await;
    assert_eq!(rows(&client, "select nextval('s')").await, ["501"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_recovery_is_abandoned_only_if_no_survivor_can_have_its_plan() {
    let mut first = Server::start(Options::adjudicators(1));
    let reader = Options::default().with(&["--role", "reader"]);
    let mut survivors = forming::join(&first, vec![reader; 3]);
    create_table(&first).await;
    for server in &survivors {
        assert_eq!(rows(&bank::connect_soon(server).await, "table later").await, ["1"]);
    }
    let id = |server: &Server| forming::status(server)["node_id"].to_string();
    let ids = Vec::from_iter(survivors.iter().map(id));
    let addresses = survivors.iter().map(|server| json!(server.node_address()));
    let addresses = serde_json::Map::from_iter(ids.iter().cloned().zip(addresses));
    let order = json!({ "lost": [1], "survivors": addresses, "keep_later_commits": false });
    let record =
        json!({ "order": order, "progress": "ordered", "watermark": 0, "waiting_for": [] });
    let refuses = |server: &Server, lost: &str, reason: &str| {
        let abandon = || recover(server, lost, &["--abandon"]);
        let refused = poll(LIMIT, || Some(abandon()).filter(|it| it.stderr.contains(reason)));
        assert_eq!(refused.map(|it| it.code), Some(Some(1)), "{reason}: {:?}", abandon());
    };
    refuses(&survivors[0], "1", "no recovery is waiting");
    first.kill();
    // Two survivors have stored the order, and the third is lost before it stops.
    survivors.iter_mut().for_each(Server::kill);
    for server in &mut survivors[..2] {
        let file = server.data_directory().join("recovery.json");
        std::fs::write(file, record.to_string()).expect("written");
        server.spawn();
    }
    let lost = format!("1,{}", ids[2]);
    refuses(&survivors[0], "1", &format!("node {} does not answer", ids[2]));

    let abandoned = recover(&survivors[0], &lost, &["--abandon", "--wait", "60s"]);
    assert_eq!(abandoned.code, Some(0), "{abandoned:?}\n{}", survivors[0].log());
    // The third returns with the order, which must stop nobody.
    let file = survivors[2].data_directory().join("recovery.json");
    std::fs::write(file, record.to_string()).expect("written");
    survivors[2].spawn();
    let has_asked = || survivors[2].log().contains("waiting for the other survivors").then_some(());
    assert!(poll(LIMIT, has_asked).is_some(), "{}", survivors[2].log());
    plan(&survivors[0], &lost);
    refuses(&survivors[0], &lost, "no recovery is waiting");
    survivors[2].kill();
    plan(&survivors[1], &lost);
    let done = recover(&survivors[1], &lost, &["--allow-data-loss", "--wait", "60s"]);
    assert_eq!(done.code, Some(0), "{done:?}\n{}", survivors[1].log());
    assert_eq!(rows(&bank::connect_soon(&survivors[0]).await, "table later").await, ["1"]);
    refuses(&survivors[0], &lost, "this node has its plan");
}

#[test]
fn cluster_recovery_removes_a_lost_minority_without_confirmation() {
    let mut servers = forming::nodes(3, &Options::adjudicators(1));
    servers[2].kill();
    plan(&servers[0], "3");
    let unknown = recover(&servers[0], "3,9", &["--dry-run"]);
    assert!(unknown.stderr.contains("there is no node 9"), "{unknown:?}");
    let done = poll(LIMIT, || (recover(&servers[0], "3", &[]).code == Some(0)).then_some(()));
    assert!(done.is_some(), "{:?}\n{}", recover(&servers[0], "3", &[]), servers[0].log());
    assert!(!forming::voters(&servers[0]).contains(&3));
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovery_restarts_a_node_whose_binary_was_deleted() {
    // Create the folder next to the binary, because a hard link cannot cross file systems.
    let binary = program().canonicalize().expect("the program exists");
    let folder = tempfile::tempdir_in(binary.parent().expect("a folder")).expect("created");
    let installed = folder.path().join("installed");
    std::fs::hard_link(&binary, &installed).expect("linked");
    let mut first = Server::start(Options::adjudicators(1));
    let options = Options { program: Some(installed.clone()), ..Options::default() };
    let survivor = forming::join(&first, vec![options]).remove(0);
    std::fs::remove_file(&installed).expect("removed");
    first.kill();
    plan(&survivor, "1");
    let done = recover(&survivor, "1", &["--allow-data-loss", "--wait", "60s"]);
    assert_eq!(done.code, Some(0), "{done:?}\n{}", survivor.log());
    create_table(&survivor).await;
    let name = std::fs::read_to_string(format!("/proc/{}/comm", survivor.process_id()));
    assert_eq!(name.expect("it runs"), "installed\n");
}
