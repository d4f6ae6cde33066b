//! Automatic placement: rows and votes follow the nodes that join, die and leave.
//!
//! Checks: D1, P2, P4, P5

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tests::bank::{self, Load};
use tests::command::{self, assert_intact};
use tests::connect::{connect, rows};
use tests::forming::{self, PLACED_LIMIT, wait_placed};
use tests::global::try_rows;
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::{Options, Server};

/// Each row of `t` is in a stripe of its own, so the rows cover all slots.
const CREATE: &str = "create table t (id bigint primary key, n int); create index on t (n);
                      insert into t select i * 4096, i from generate_series(1, 2000) i";
const SUM: &str = "select count(*), sum(n) from t";
const EXPECTED: [&str; 1] = ["2000|2001000"];

fn in_zone(zone: char) -> Options {
    let locality = format!("--locality=zone={zone}");
    Options::default().with(&["--cache=128MiB", "--min-election-timeout=2s", &locality])
}

/// Starts one node for each letter of `zones`. The first one has the table `t`.
async fn start(zones: &str, options: impl Fn(char) -> Options) -> Vec<Server> {
    let mut each: Vec<Options> = zones.chars().map(options).collect();
    let first = Server::start(Options { adjudicators: Some(2), ..each.remove(0) });
    connect(&first).await.batch_execute(CREATE).await.expect("created");
    let others = forming::join(&first, each);
    [first].into_iter().chain(others).collect()
}

#[track_caller]
fn run(server: &Server, arguments: &[&str]) -> String {
    let finished = command::run(&server.data_directory(), arguments);
    assert_eq!(finished.code, Some(0), "{finished:?}\n{}", forming::status(server));
    finished.stdout
}

fn id(server: &Server) -> String {
    forming::status(server)["node_id"].to_string()
}

async fn assert_has_rows(server: &Server) {
    let found = poll_async(PLACED_LIMIT, || try_rows(server, SUM)).await;
    assert_eq!(found.unwrap_or_default(), EXPECTED, "{}", server.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn rows_and_votes_spread_over_six_nodes_and_return_to_three_under_load() {
    let mut servers = start("abc", in_zone).await;
    forming::wait_formed(&servers[0], 3);
    forming::assert_placed(&servers[0], [256; 3]);
    bank::create(&servers[0]).await.expect("the bank tables are created");
    let load = Load::start(&[&servers[1]], &Arc::new(AtomicU64::new(1))).await;
    let old_snapshot = connect(&servers[1]).await;
    assert_eq!(rows(&old_snapshot, &format!("begin; {SUM}")).await, EXPECTED);
    let deleted = rows(&connect(&servers[1]).await, "delete from t where n = 7 returning n").await;
    assert_eq!(deleted, ["7"]);

    let joined = forming::join(&servers[0], ['a', 'b', 'c'].map(in_zone).to_vec());
    servers.extend(joined);
    forming::assert_placed(&servers[5], [128; 6]);
    assert_eq!(rows(&old_snapshot, &format!("{SUM}; commit")).await, EXPECTED);
    let divided = poll(PLACED_LIMIT, || {
        let journals = forming::status(&servers[1])["journals"].take();
        let voters = journals.as_array()?.iter().flat_map(|journal| journal["voters"].as_array());
        let mut voters: Vec<u64> = voters.flatten().filter_map(|voter| voter.as_u64()).collect();
        voters.sort_unstable();
        (voters == [1, 2, 3, 4, 5, 6]).then_some(())
    });
    assert!(divided.is_some(), "{}", forming::status(&servers[1]));
    assert_eq!(forming::status(&servers[5])["placement"], "auto");
    assert_eq!(metric(&servers[5], "quorate_cluster_slots_to_copy"), Some(0.0));
    load.progress("on six nodes", &[&servers[1]]).await;

    // Among the leaving nodes are both of zone a, and the leader of the first journal.
    let leaving = [0, 3, 5].map(|index| id(&servers[index]));
    run(&servers[1], &["node", "decommission", &leaving[0], &leaving[1], &leaving[2]]);
    for index in [5, 3, 0] {
        let mut gone = servers.remove(index);
        assert!(gone.wait_exit().success(), "{}", gone.log());
    }
    forming::assert_placed(&servers[0], [256; 3]);
    load.progress("on three nodes", &[&servers[0]]).await;
    let mut acknowledged = Vec::new();
    load.end(&mut acknowledged).await;
    for server in &servers {
        assert_eq!(bank::violations(server, &acknowledged).await, [""; 0]);
        assert_eq!(rows(&connect(server).await, SUM).await, ["1999|2000993"]);
    }
    assert_intact(&servers[2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn rows_of_a_dead_node_are_copied_and_balanced_again_when_it_returns() {
    let options = |zone| in_zone(zone).with(&["--repair-after=3s", "--copy-after=6s"]);
    let mut servers = start("abca", options).await;
    let placed = |expected: [u64; 4], through: &Server| {
        let is_placed = || {
            let mut slots = wait_placed(through);
            slots.sort_unstable();
            (slots == expected).then_some(())
        };
        assert!(poll(PLACED_LIMIT, is_placed).is_some(), "{}", forming::status(through));
    };
    placed([128, 128, 256, 256], &servers[1]);
    servers[0].kill();
    // The dead node's row still lists what it held.
    placed([128, 256, 256, 256], &servers[1]);
    assert_has_rows(&servers[3]).await;
    servers[0].restart();
    assert_has_rows(&servers[0]).await;
    placed([128, 128, 256, 256], &servers[0]);
    assert_has_rows(&servers[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn manual_placement_keeps_full_copies_and_automatic_placement_leaves_other_roles_alone() {
    let mut servers = start("a", in_zone).await;
    run(&servers[0], &["cluster", "set", "--placement", "manual"]);
    let half = in_zone('b').with(&["--role=storage", "--share=1/2"]);
    let reader = in_zone('c').with(&["--role=reader"]);
    for options in [in_zone('b'), in_zone('c'), in_zone('a'), half, reader] {
        let joined = forming::join(&servers[0], vec![options]);
        servers.extend(joined);
    }
    forming::assert_placed(&servers[0], [256, 256, 256, 256, 128, 256]);
    let refused = command::run(&servers[0].data_directory(), &["cluster", "set", "--placement=on"]);
    assert!(refused.stderr.contains("expected auto or manual"), "{refused:?}");
    assert!(run(&servers[0], &["cluster", "set", "--placement", "auto"]).ends_with("done\n"));
    forming::assert_placed(&servers[0], [128, 256, 256, 128, 128, 256]);
    assert_eq!(forming::status(&servers[0])["nodes"][4]["share"], "1/2");
    assert_has_rows(&servers[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_node_of_a_zone_keeps_all_rows_and_reports_when_it_has_the_last_copy() {
    let mut servers = start("a", in_zone).await;
    for zone in ['b', 'c', 'b', 'c'] {
        let joined = forming::join(&servers[0], vec![in_zone(zone)]);
        servers.extend(joined);
    }
    forming::assert_placed(&servers[0], [256, 128, 128, 128, 128]);
    run(&servers[0], &["node", "safe-to-stop", "--wait=1min"]);
    servers[1..4].iter_mut().for_each(Server::kill);
    let is_last = || (forming::status(&servers[0])["sole_slots"] == 128).then_some(());
    assert!(poll(PLACED_LIMIT, is_last).is_some(), "{}", forming::status(&servers[0]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn new_node_takes_a_whole_copy_until_rows_are_divided_and_lost_rows_are_reported() {
    let auto = |_| in_zone('a').with(&["--divide=auto"]);
    let mut servers = start("aaa", auto).await;
    forming::wait_formed(&servers[0], 3);
    let client = connect(&servers[0]).await;
    rows(&client, "select pg_create_logical_replication_slot('paused', 'test_decoding')").await;
    client
        .batch_execute("create table hot (id int primary key, text text)")
        .await
        .expect("created");
    client.batch_execute("insert into hot values (1, '')").await.expect("inserted");
    let old_snapshot = connect(&servers[0]).await;
    assert_eq!(rows(&old_snapshot, "begin; select length(text) from hot").await, ["0"]);
    // The versions of this row do not fit into one page of a move.
    for number in 0..8 {
        let text = format!(
            "select string_agg(md5(i || '.{number}'), '') from generate_series(1, 20000) i"
        );
        client.batch_execute(&format!("update hot set text = ({text})")).await.expect("updated");
    }
    let fourth = forming::join(&servers[0], vec![auto('a')]);
    servers.extend(fourth);
    forming::assert_placed(&servers[0], [256; 4]);
    let round_trips = || metric(&servers[3], "quorate_replica_round_trips_total");
    let before = round_trips();
    assert_has_rows(&servers[3]).await;
    assert_eq!(round_trips(), before);

    // No copy is dropped unless the fourth node has every version that the replication slot needs.
    run(&servers[0], &["cluster", "set", "--divide=always", "--copies=2"]);
    forming::assert_placed(&servers[0], [128; 4]);
    assert_eq!(rows(&old_snapshot, "select length(text) from hot; commit").await, ["0"]);

    servers[1..].iter_mut().for_each(Server::kill);
    let missing = || (forming::status(&servers[0])["unreachable_slots"] == 128).then_some(());
    assert!(poll(PLACED_LIMIT, missing).is_some(), "{}", forming::status(&servers[0]));
    assert_eq!(metric(&servers[0], "quorate_cluster_unreachable_slots"), Some(128.0));
    let directory = servers[0].data_directory();
    assert_eq!(command::run(&directory, &["status"]).code, Some(4));
    let names_holder = || {
        let plan = command::run(&directory, &["cluster", "recover", "--lost=4", "--dry-run"]);
        assert_ne!(plan.code, Some(0), "{plan:?}");
        plan.stderr.contains("no running node has the rows of 128").then_some(())
    };
    assert!(poll(PLACED_LIMIT, names_holder).is_some(), "{}", forming::status(&servers[0]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn decommission_names_the_node_that_it_waits_for_and_finishes_when_that_returns() {
    let mut servers = start("a", in_zone).await;
    for zone in ['b', 'c', 'a'] {
        let joined = forming::join(&servers[0], vec![in_zone(zone)]);
        servers.extend(joined);
    }
    forming::assert_placed(&servers[1], [128, 256, 256, 128]);
    servers[3].kill();
    let leave = ["node", "decommission", "1", "--force", "--wait=1s"];
    let names_it = || {
        let finished = command::run(&servers[1].data_directory(), &leave);
        assert_ne!(finished.code, Some(0), "{finished:?}");
        finished.stderr.contains("Slots wait for node 4, which is down").then_some(())
    };
    assert!(poll(PLACED_LIMIT, names_it).is_some(), "{:#}", forming::status(&servers[1]));
    assert_eq!(forming::status(&servers[1])["is_rebalancing"], true);
    servers[3].restart();
    run(&servers[1], &leave[..4]);
    forming::assert_placed(&servers[1], [256; 3]);
    assert_has_rows(&servers[3]).await;
}

mod needs_setup {
    use tests::disk::Disk;
    use tests::setup::as_root;

    use super::*;

    #[tokio::main(flavor = "current_thread")]
    async fn fill_the_disk_of_the_fourth_node() {
        let disk = Disk::mount(600).expect("a tmpfs can be mounted");
        let mut servers = start("a", in_zone).await;
        let small = Options { folder: Some(disk.path().to_owned()), ..in_zone('a') };
        for options in [in_zone('b'), in_zone('c'), small.with(&["--disk-reserve=64MiB"])] {
            let joined = forming::join(&servers[0], vec![options]);
            servers.extend(joined);
        }
        forming::assert_placed(&servers[0], [128, 256, 256, 128]);
        disk.fill(127 << 20);
        let relieved = || Some(wait_placed(&servers[0])).filter(|slots| slots[3] < 128);
        let slots = poll(PLACED_LIMIT, relieved).expect("the fourth node gives up slots");
        assert_eq!(slots[0] + slots[3], 256, "they stay in its zone");
        assert_has_rows(&servers[3]).await;
    }

    #[test]
    fn node_that_runs_low_on_space_hands_over_slots() {
        as_root(fill_the_disk_of_the_fourth_node);
    }
}

/// With tiny thresholds, a megabyte is worth a move.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nodes_with_a_large_tenant_hand_over_other_slots() {
    let options = || in_zone('a').with(&["--tiny-thresholds=1"]);
    let first = Server::start(Options { adjudicators: Some(1), ..options() });
    let client = connect(&first).await;
    // The first tenant has a third of the bytes.
    let load = "
        create table t (tenant int, id int, body text, primary key (tenant, id)) with (placement = leading_column);
        insert into t select greatest(i, 200), i, repeat('x', 4000) from generate_series(1, 600) i";
    client.batch_execute(load).await.expect("loaded");
    run(&first, &["cluster", "set", "--copies=2"]);
    let others = forming::join(&first, vec![options(); 3]);
    let is_uneven = || {
        let mut slots = wait_placed(&first);
        slots.sort_unstable();
        (slots.len() == 4 && slots[1] < 100 && slots[2] > 156).then_some(())
    };
    assert!(poll(PLACED_LIMIT, is_uneven).is_some(), "{:#}", forming::status(&first));
    let sum = "select count(*), sum(length(body)) from t where tenant = 200";
    assert_eq!(rows(&connect(&others[2]).await, sum).await, ["200|800000"]);
}
