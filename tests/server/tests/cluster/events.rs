//! `sys.events`: recording, visibility by role, and replication to other nodes and standbys.

use std::time::Duration;

use tests::connect::{config, connect, connect_as, failure, rows};
use tests::global::{self, LIMIT, try_rows};
use tests::wait::poll_async;
use tests::{Options, Server, forming};

/// Outages below 3 s are not recorded.
const OUTAGE: Duration = Duration::from_millis(3_500);
const STATEMENTS: &str = "select kind, role_name, description from sys.events
    where kind in ('ddl', 'role') order by happened_at";

async fn wait_for_event(server: &Server, condition: &str) {
    let query = format!("select count(*) > 0 from sys.events where {condition}");
    let found = poll_async(LIMIT, || async {
        try_rows(server, &query).await.filter(|found| *found == ["t"])
    });
    if found.await.is_none() {
        panic!("no {condition} in {:#?}", try_rows(server, "select * from sys.events").await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_events_omit_secrets_and_survive_a_crash() {
    let mut server = Server::start(Options::default());
    let (admin, other) = (connect(&server).await, connect(&server).await);
    for statement in [
        "create table t (a int)",
        "create table if not exists t (a int)",
        "create temp table scratch (a int primary key)",
        "begin; create table undone (a int); rollback",
        "begin; savepoint s; drop table t; rollback to s; alter table t add b int; commit",
        "create role ann login password 'hunter2'",
        "create role staff",
        "grant staff to ann",
        "alter role ann createdb password 'hunter3'",
        "insert into t select 1 from generate_series(1, 2)",
        "select lo_create(7001); grant select on large object 7001 to staff",
    ] {
        rows(&admin, statement).await;
    }
    assert_eq!(failure(&admin, "create unique index concurrently on t (a)").await, "23505");
    // Transactions that add rows to `sys.events` conflict neither with each other nor with a
    // serializable transaction that reads `sys.events`.
    rows(&admin, "begin isolation level serializable; select * from sys.events").await;
    rows(&admin, "create table one (a int)").await;
    rows(&other, "create table two (a int)").await;
    rows(&admin, "commit").await;
    rows(&admin, "set role ann; create temp table own (a int); reset role").await;

    let expected = [
        "ddl|admin|CREATE TABLE public.t",
        "ddl|admin|ALTER TABLE public.t (added column b)",
        "role|admin|CREATE ROLE ann (LOGIN, password set)",
        "role|admin|CREATE ROLE staff",
        "role|admin|GRANT ROLE ann (member of staff)",
        "role|admin|ALTER ROLE ann (CREATEDB, password set)",
        "ddl|admin|GRANT large object 7001",
        "ddl|admin|CREATE TABLE public.one",
        "ddl|admin|CREATE TABLE public.two",
    ];
    assert_eq!(rows(&admin, STATEMENTS).await, expected);
    wait_for_event(&server, "kind = 'join'").await;
    server.kill();
    server.restart();
    let admin = connect(&server).await;
    assert_eq!(rows(&admin, STATEMENTS).await, expected);

    let ann = connect_as(&server, config(&server).user("ann").password("hunter3")).await;
    let ann = ann.expect("may log in");
    rows(&ann, "alter role ann password 'hunter4'").await;
    assert_eq!(rows(&ann, STATEMENTS).await, ["role|ann|ALTER ROLE ann (password set)"]);
    assert_eq!(rows(&ann, "select node_id from sys.events where kind = 'join'").await, ["1"]);
    rows(&admin, "grant pg_monitor to ann").await;
    assert_eq!(rows(&ann, STATEMENTS).await.len(), expected.len() + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_failure_events_are_identical_on_all_nodes() {
    let mut nodes = forming::nodes(3, &Options::adjudicators(1));
    wait_for_event(&nodes[0], "kind = 'join' and node_id = 3").await;
    let leader = poll_async(LIMIT, || async {
        try_rows(&nodes[0], "select leader from sys.shards").await?.first()?.parse::<usize>().ok()
    });
    let leader = leader.await.expect("a leader");
    nodes[leader - 1].kill();
    let survivor = leader % 3;
    wait_for_event(&nodes[survivor], &format!("kind = 'election' and node_id <> {leader}")).await;
    wait_for_event(&nodes[survivor], &format!("kind = 'silence' and node_id = {leader}")).await;
    nodes[leader - 1].restart();
    wait_for_event(&nodes[survivor], &format!("kind = 'return' and node_id = {leader}")).await;

    let same = poll_async(LIMIT, || async {
        let mut logs = Vec::new();
        for node in &nodes {
            logs.push(
                try_rows(node, "select kind, description, happened_at from sys.events").await?,
            );
        }
        logs.dedup();
        logs.pop().filter(|_| logs.is_empty())
    });
    let log = same.await.expect("the nodes agree");
    assert_eq!(log.iter().filter(|event| event.starts_with("join|")).count(), 3, "{log:#?}");
    assert!(!log.iter().any(|event| event.starts_with("quorum|")), "{log:#?}");
}

/// Kills the nodes at `indexes`, and restarts them once the outage is long enough to be recorded.
/// Returns the times just before the kills and before the restarts, in seconds since 1970.
async fn interrupt(nodes: &mut [Server], indexes: &[usize]) -> (f64, f64) {
    let now = || std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
    let killed = now();
    indexes.iter().for_each(|index| nodes[*index].kill());
    if let Some(survivor) = (0..nodes.len()).find(|index| !indexes.contains(index)) {
        let has_noticed = || async {
            (forming::status(&nodes[survivor])["state"] == "without quorum").then_some(())
        };
        poll_async(LIMIT, has_noticed).await.expect("the survivor has no quorum");
    }
    tokio::time::sleep(OUTAGE).await;
    let restarted = now();
    indexes.iter().for_each(|index| nodes[*index].spawn());
    (killed, restarted)
}

/// The index of the leader, once all nodes are ready.
async fn leader_index(nodes: &[Server]) -> usize {
    for node in nodes {
        wait_for_event(node, "kind = 'join' and node_id = 3").await;
    }
    let leader = poll_async(LIMIT, || async {
        try_rows(&nodes[0], "select leader from sys.shards").await?.first()?.parse::<usize>().ok()
    });
    leader.await.expect("a leader") - 1
}

#[tokio::test(flavor = "multi_thread")]
async fn each_loss_of_quorum_leaves_one_event_with_its_start_and_end() {
    let mut nodes = forming::nodes(3, &Options::adjudicators(1));
    // The distances from the leader: both followers; the leader and a follower; all nodes.
    let mut outages = Vec::new();
    for victims in [&[1, 2][..], &[0, 1], &[0, 1, 2]] {
        let leader = leader_index(&nodes).await;
        let indexes: Vec<usize> = victims.iter().map(|offset| (leader + offset) % 3).collect();
        let (killed, restarted) = interrupt(&mut nodes, &indexes).await;
        let start = "substring(description from 'from (\\S+) to')::timestamptz";
        let outage = format!(
            "kind = 'quorum' and to_timestamp({restarted}) between {start} and happened_at
             and {start} > to_timestamp({killed}) - interval '10 s'"
        );
        wait_for_event(&nodes[0], &outage).await;
        outages.push(outage);
    }
    for outage in outages {
        let query = format!("select count(*) from sys.events where {outage}");
        let count = poll_async(LIMIT, || try_rows(&nodes[0], &query)).await;
        assert_eq!(count.expect("an answer"), ["1"], "{outage}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_replicates_ddl_events_and_records_its_own_cluster_events() {
    let primary = Server::start(Options::adjudicators(1));
    rows(&connect(&primary).await, "create table seeded (a int)").await;
    wait_for_event(&primary, "kind = 'join'").await;
    let standby = global::standby(&primary, Options::adjudicators(1));
    rows(&connect(&primary).await, "create table streamed (a int)").await;
    assert_eq!(global::converge(&primary, &standby, STATEMENTS).await.len(), 2);
    wait_for_event(&standby, "description like 'this cluster is now standby%'").await;
    global::switchover(&standby);
    wait_for_event(&standby, "description = 'this cluster is now primary in epoch 2'").await;
    wait_for_event(&primary, "description = 'this cluster is now standby in epoch 2'").await;
    let joins = "select description from sys.events where kind = 'join'";
    let (own, other) = (try_rows(&standby, joins).await, try_rows(&primary, joins).await);
    assert!(own.as_ref().is_some_and(|own| own.len() == 1) && own != other, "{own:?}, {other:?}");
}
