//! Kills nodes and the object store during a backup, then restores to random instants. Each
//! restored cluster must hold what AS OF SYSTEM TIME read at that instant.
//!
//! `BACKUP_ROUNDS` sets how often the faults are repeated, and `BACKUP_INSTANTS` sets the number of
//! restores. `SEED` reproduces the random choices.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tests::command::assert_intact;
use tests::connect::{config, connect, rows, sqlstate};
use tests::wait::poll_async;
use tests::{Options, Server, bank, forming};
use tokio_postgres::{Client, Config, NoTls};

use crate::store::{Store, options, quorate};
use crate::{LIMIT, archived, sql, status_when, succeeded};

const PACE: Duration = Duration::from_millis(60);
const KINDS: usize = 4;

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// The SQL of a client's `step`-th transaction. `kind` selects what the client does: transfers,
/// delta counters, sequences or DDL.
fn statement(kind: usize, step: u64, random: &mut StdRng) -> String {
    let (source, amount, table) =
        (random.random_range(0..bank::ACCOUNTS - 1), random.random_range(1..9), step / 6);
    match (kind, step % 6) {
        (0, _) => format!(
            "update account set balance = balance - {amount} where id = {source};
             update account set balance = balance + {amount} where id = {source} + 1;
             insert into ledger values ({}, {source}, {source} + 1, {amount})",
            random.random::<u32>()
        ),
        (1, _) => format!("update counter set n = n + {amount} where id = {}", step % 2),
        (2, _) => "insert into ticket default values; update counter set n = n + 1 where id = 0"
            .to_owned(),
        (_, 0) => {
            format!("create table t{table} as select g * 5000 as id from generate_series(1, 20) g")
        }
        (_, 1) => format!("alter table t{table} add column note text default 'n{amount}'"),
        (_, 2) => format!("create index on t{table} (id)"),
        (_, 3) => format!("alter table t{table} alter column id type bigint"),
        (_, 4) => format!("delete from t{table} where id % 9 = {amount}"),
        (..) => format!("drop table if exists t{}", table.wrapping_sub(1)),
    }
}

/// Runs one client's workload. Errors are ignored, because the test compares only committed states.
async fn run_client(nodes: Vec<Config>, kind: usize, seed: u64, commits: Arc<[AtomicU64; KINDS]>) {
    let (mut random, mut step) = (StdRng::seed_from_u64(seed), 0);
    for node in nodes.iter().cycle().skip(kind) {
        tokio::time::sleep(PACE).await;
        let Ok((client, connection)) = node.connect(NoTls).await else { continue };
        tokio::spawn(connection);
        while !client.is_closed() {
            let result = client.batch_execute(&statement(kind, step, &mut random)).await;
            commits[kind].fetch_add(result.is_ok().into(), Ordering::Relaxed);
            step += u64::from(!result.is_err_and(|error| sqlstate(&error) == "40001"));
            tokio::time::sleep(PACE * if kind == KINDS - 1 { 4 } else { 1 }).await;
        }
    }
}

async fn progress(commits: &[AtomicU64; KINDS]) {
    let wanted = commits.each_ref().map(|count| count.load(Ordering::Relaxed) + 3);
    let is_done = || {
        commits.iter().zip(wanted).all(|(count, wanted)| count.load(Ordering::Relaxed) >= wanted)
    };
    let done = poll_async(LIMIT, || async { is_done().then_some(()) }).await;
    assert!(done.is_some(), "commits of each kind: {commits:?} instead of {wanted:?}");
}

/// Lists every relation, column and row of the schema `public`, for comparing two databases.
async fn content(client: &Client) -> Vec<String> {
    let public = "from pg_class where relnamespace = 'public'::regnamespace";
    let mut content =
        rows(client, &format!("select oid, relname, reloptions {public} order by 1")).await;
    for table in
        rows(client, &format!("select relname {public} and relkind = 'r' order by 1")).await
    {
        let query = format!("select * from {table} order by 1");
        let prepared = client.prepare(&query).await.expect("the table exists");
        content.extend(
            prepared.columns().iter().map(|column| format!("{} {}", column.name(), column.type_())),
        );
        content.extend(rows(client, &query).await);
    }
    content
}

/// Reads the database's content with AS OF SYSTEM TIME at `count` random instants between `from`
/// and `to`. Returns each instant with its content.
async fn record(
    server: &Server,
    from: &str,
    to: &str,
    count: u64,
    random: &mut StdRng,
) -> Vec<(String, Vec<String>)> {
    let (client, mut recorded) = (connect(server).await, Vec::new());
    for _ in 0..count {
        let between = format!(
            "select '{from}'::timestamptz + ('{to}'::timestamptz - '{from}') * {}",
            random.random::<f64>()
        );
        let instant = rows(&client, &between).await.remove(0);
        rows(&client, &format!("begin as of system time '{instant}'")).await;
        recorded.push((instant, content(&client).await));
        rows(&client, "commit").await;
    }
    recorded
}

/// Runs the backup test on `nodes`. Clients write while nodes and the object store are killed. Then
/// the backup is restored to random past times, and each result is checked. The first `sql_nodes`
/// of `nodes` serve SQL. The test creates two tables, and appends one string of `homes` to each
/// CREATE TABLE statement.
async fn campaign(
    mut store: Store,
    mut nodes: Vec<Server>,
    sql_nodes: usize,
    homes: [&str; 2],
    instants: u64,
) {
    let seed = tests::seed();
    eprintln!("replay with: SEED={seed} cargo test -p tests --test backup campaign");
    let (random, rounds) = (&mut StdRng::seed_from_u64(seed), variable("BACKUP_ROUNDS", 1));
    poll_async(LIMIT, || async { bank::create(&nodes[0]).await.ok() })
        .await
        .expect("the bank is created");
    let schema = format!(
        "create table counter (id int primary key, n bigint not null with (merge = delta)) {};
         create table ticket (id bigserial primary key) {}; insert into counter values (0, 0), (1, 0)",
        homes[0], homes[1]
    );
    let client = connect(&nodes[0]).await;
    poll_async(LIMIT, || async { client.batch_execute(&schema).await.ok() })
        .await
        .expect("the tables are created");
    let commits = Arc::<[AtomicU64; KINDS]>::default();
    let configs: Vec<Config> = nodes[..sql_nodes].iter().map(config).collect();
    let mut clients: tokio::task::JoinSet<()> = (0..KINDS)
        .map(|kind| run_client(configs.clone(), kind, random.random(), commits.clone()))
        .collect();
    // Enable the backup while the clients are writing, so that its first snapshot is taken under
    // load. The command goes to the last SQL node, which in a mixed cluster is a gateway node.
    progress(&commits).await;
    succeeded(quorate(&nodes[sql_nodes - 1], &["cluster", "set", "--archive", &store.url]));
    let mut recorded = Vec::new();
    for _ in 0..rounds {
        let archiver = status_when(&nodes[0], |status| status["state"] == "ok")["archiver"].clone();
        let from = sql(&nodes[0], "select now()").await.remove(0);
        let victim = nodes
            .iter()
            .position(|node| forming::status(node)["node_id"] == archiver)
            .expect("a member");
        let survivor = (victim + 1) % sql_nodes;
        progress(&commits).await;
        nodes[victim].kill();
        status_when(&nodes[survivor], |status| status["archiver"] != archiver);
        store.kill();
        nodes[victim].restart();
        status_when(&nodes[survivor], |status| status["state"] == "failing");
        progress(&commits).await;
        let victim = random.random_range(0..nodes.len());
        nodes[victim].kill();
        store.restart();
        nodes[victim].restart();
        progress(&commits).await;
        let to = archived(&nodes[0]).await;
        recorded.extend(
            record(
                &nodes[0],
                &from,
                &to,
                variable("BACKUP_INSTANTS", instants).div_ceil(rounds),
                random,
            )
            .await,
        );
    }
    clients.shutdown().await;
    for node in &nodes {
        assert_eq!(
            status_when(node, |status| status["state"] == "ok")["windows"].as_array().map(Vec::len),
            Some(1)
        );
        assert!(!node.log().contains(crate::store::SECRET));
    }
    assert_eq!(
        succeeded(quorate(&nodes[sql_nodes - 1], &["backup", "verify", "--json"]))["compared_with"],
        "cluster"
    );
    drop(nodes);
    assert!(recorded.iter().any(|other| other.1 != recorded[0].1));
    for (method, (instant, expected)) in
        recorded.iter().map(|one| ("restore", one)).chain([("clone", &recorded[0])])
    {
        let restored = store.fork(&[method, "--to", instant], options());
        assert_eq!(&content(&connect(&restored).await).await, expected, "{method} to {instant}");
        assert_eq!(bank::violations(&restored, &[]).await, [""; 0]);
        let is_fresh = "select nextval('ticket_id_seq') > coalesce(max(id), 0) from ticket; update counter set n = n + 1";
        assert_eq!(sql(&restored, is_fresh).await, ["t"]);
        if *instant == recorded[0].0 {
            assert_intact(&restored);
        }
    }
}

fn small() -> Options {
    Options { adjudicators: Some(2), ..options() }
}

async fn on_three_nodes(store: Store) {
    campaign(store, forming::nodes(3, &small()), 3, ["", ""], 20).await;
}

/// Two gateways, two storage nodes with half of the rows each, and a witness. No node has all rows.
async fn on_mixed_roles(store: Store) {
    let at = |region: &str, more: &[&str]| {
        options().with(&["--locality", &format!("region={region},zone=a")]).with(more)
    };
    let mut founder = Server::start(at("us", &["--home-regions", "us,eu", "--adjudicators", "1"]));
    let roles = vec![
        at("us", &["--role", "gateway"]),
        at("eu", &["--role", "gateway"]),
        at("us", &["--role", "storage", "--share", "1/2"]),
        at("eu", &["--role", "storage", "--share", "2/2"]),
        at("ap", &["--role", "witness"]),
    ];
    let nodes = forming::join(&founder, roles);
    succeeded(quorate(&nodes[0], &["node", "decommission", "1", "--force"]));
    founder.wait_exit();
    forming::wait_formed(&nodes[0], 3);
    campaign(store, nodes, 2, ["with (home_region = 'eu')", "with (home_region = 'us')"], 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_from_a_directory_match_past_states_of_a_three_node_cluster() {
    on_three_nodes(Store::directory()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_from_a_directory_match_past_states_of_a_cluster_of_mixed_node_roles() {
    on_mixed_roles(Store::directory()).await;
}

mod needs_setup {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn restores_from_s3_match_past_states_of_a_three_node_cluster() {
        on_three_nodes(Store::s3()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restores_from_s3_match_past_states_of_a_cluster_of_mixed_node_roles() {
        on_mixed_roles(Store::s3()).await;
    }
}
