//! Upgrades three nodes one by one under pgbench, bank transfers and [`locking`] sessions, rolls one back,
//! finalizes the cluster version, and scales out to six nodes.
//!
//! `cargo xtask rolling-upgrade` runs it, with the old release's binary as the argument and the new
//! one in `QUORATE_BIN`.
//!
//! Clients of other nodes must notice nothing, those of the restarted node reconnect, and nothing
//! acknowledged may be lost. After each step every node runs DDL, and uses a sequence and an
//! advisory lock. If the old release has the same cluster version, there is nothing to finalize,
//! and all nodes must be able to go back to it at the end.

#![expect(clippy::print_stdout, reason = "the figures are what it is for")]

mod dependents;
mod locking;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use tests::bank::{self, Load};
use tests::connect::{connect, rows, sqlstate};
use tests::pgbench::{self, Pgbench};
use tests::wait::{poll, poll_async};
use tests::{Options, Server, command, forming};

use self::dependents::Dependents;
use self::locking::Locking;

const TIMEOUT: Duration = Duration::from_mins(2);
/// The pause before each transfer, which lets ten nodes share a small machine.
const PACE: Option<Duration> = Some(Duration::from_millis(250));
/// 12 MB of rows in all slots, so that their moves take many steps.
const BALLAST: &str = "create table ballast (id bigint primary key, n int, pad text);
    insert into ballast select i * 4096, i, repeat(md5(i::text), 125) from generate_series(1, 3000) i";
const INTACT_BALLAST: &str =
    "select count(*), sum(n) from ballast where pad = repeat(md5(n::text), 125)";
const EXIT_DATA_DIRECTORY: i32 = 6;

struct Cluster {
    servers: Vec<Server>,
    pgbenches: Vec<Pgbench>,
    loads: Vec<Load>,
    next_transfer: Arc<AtomicU64>,
    transfers: Vec<i64>,
    migrations: usize,
    dependents: Dependents,
    locking: Locking,
}

#[tokio::main]
async fn main() {
    let old = std::env::args_os().nth(1).map(PathBuf::from).expect("usage: rolling_upgrade OLD");
    let mut cluster = Cluster::start(&old).await;
    let before = version(&cluster.servers[0], "active");
    for index in 0..cluster.servers.len() {
        cluster.restart(index, None).await;
    }
    let after = version(&cluster.servers[0], "supported");
    println!("cluster version {before} before the upgrade, {after} after it");
    cluster.dependents.upgrade_standby();
    cluster.restart(0, Some(&old)).await;
    if before == after {
        return without_new_version(cluster, &old).await;
    }
    assert!(!try_finalize(&cluster.servers[1]), "finalized although a node runs the old binary");
    cluster.restart(0, None).await;
    assert!(cluster.servers.iter().all(|one| version(one, "active") == before), "finalized early");
    cluster.finalize().await;
    cluster.dependents.finalize().await;
    cluster.scale_out().await;
    let mut servers = cluster.verify().await;
    servers[0].stop();
    servers[0].options_mut().program = Some(old);
    servers[0].spawn();
    assert_eq!(servers[0].wait_exit().code(), Some(EXIT_DATA_DIRECTORY));
    println!("the old binary refuses the finalized data directory");
}

/// Finishes the test for two releases with the same cluster version. The old binary must read
/// whatever the new one has written, even after `quorate cluster finalize`.
async fn without_new_version(mut cluster: Cluster, old: &Path) {
    cluster.restart(0, None).await;
    cluster.finalize().await;
    for index in 0..cluster.servers.len() {
        cluster.restart(index, Some(old)).await;
    }
    cluster.verify().await;
}

/// The `active` or `supported` cluster version.
fn version(server: &Server, field: &str) -> u64 {
    let status = forming::status(server);
    status["cluster_version"][field].as_u64().expect("the node answers")
}

fn old_options(old: &Path) -> Options {
    Options {
        program: Some(old.to_owned()),
        environment: vec![
            ("QUORATE_FINALIZE_AFTER".into(), "never".into()),
            ("QUORATE_LOG".into(), "warn,openraft=error".into()),
        ],
        ..Options::default()
    }
}

fn try_finalize(server: &Server) -> bool {
    command::run(&server.data_directory(), &["cluster", "finalize"]).code == Some(0)
}

/// Finalizes the upgrade of a cluster that has one node.
fn finalize_alone(server: &Server) {
    poll(TIMEOUT, || try_finalize(server).then_some(())).expect("the version is finalized");
}

impl Cluster {
    async fn start(old: &Path) -> Cluster {
        let servers = forming::nodes(3, &Options { adjudicators: Some(4), ..old_options(old) });
        bank::create(&servers[0]).await.expect("the bank tables are created");
        pgbench::create_tables(&servers[0]);
        execute(&servers[0], pgbench::ROWS).await;
        execute(&servers[0], "create table migrated (id serial primary key)").await;
        execute(&servers[0], BALLAST).await;
        let subscriber = Locking::prepare(&servers[0]).await;
        let dependents = Dependents::start(old, &servers[0]).await;
        let next_transfer = Arc::new(AtomicU64::new(1));
        let mut loads = Vec::new();
        for server in &servers {
            loads.push(Load::start_paced(&[server], &next_transfer, PACE).await);
        }
        let locking = Locking::start(&servers, subscriber).await;
        let pgbenches = servers.iter().map(Pgbench::start).collect();
        let mut cluster = Cluster {
            servers,
            pgbenches,
            loads,
            next_transfer,
            transfers: Vec::new(),
            migrations: 0,
            dependents,
            locking,
        };
        cluster.exercise().await;
        cluster
    }

    /// Restarts a node with the `old` binary, or with the one under test if that is `None`.
    async fn restart(&mut self, index: usize, old: Option<&Path>) {
        // Before restarting this node, check that its clients have had no errors. Since they
        // connected, only other nodes have been restarted.
        let unharmed = self.replace_load(index).await;
        self.transfers.extend(unharmed.end_without_errors().await);
        self.locking.close(index).await;
        let (server, begun) = (&mut self.servers[index], Instant::now());
        assert!(server.stop().success());
        server.options_mut().program = old.map(Path::to_owned);
        server.restart();
        let step = if old.is_some() { "rolled back" } else { "upgraded" };
        println!("node {} {step}: ready after {} ms", index + 1, begun.elapsed().as_millis());
        self.locking.open(server, index).await;
        self.replace_load(index).await.end(&mut self.transfers).await;
        self.exercise().await;
    }

    async fn replace_load(&mut self, index: usize) -> Load {
        let load = Load::start_paced(&[&self.servers[index]], &self.next_transfer, PACE).await;
        std::mem::replace(&mut self.loads[index], load)
    }

    /// Runs DDL, and uses a sequence and an advisory lock, on each node in turn. Every node must
    /// work with what the others have written, whichever binary they run.
    async fn exercise(&mut self) {
        for (index, server) in self.servers.iter().enumerate() {
            self.migrations += 1;
            let column = format!("c{}", self.migrations);
            let migration = format!(
                "select pg_advisory_xact_lock(1); alter table migrated add {column} int default 1;
                 create index on migrated ({column}); insert into migrated default values"
            );
            execute(server, &migration).await;
            self.loads[index].progress("during the upgrade", &[server]).await;
            if let Some(pgbench) = self.pgbenches.get(index) {
                pgbench.progress();
            }
            self.locking.check(server).await;
        }
    }

    async fn finalize(&mut self) {
        let is_final = |server: &Server| version(server, "active") == version(server, "supported");
        let finalized = poll(TIMEOUT, || try_finalize(&self.servers[1]).then_some(()));
        finalized.expect("the version is finalized");
        poll(TIMEOUT, || self.servers.iter().all(is_final).then_some(()))
            .expect("all nodes see the new version");
        println!("cluster version finalized");
        self.exercise().await;
    }

    /// Makes placement automatic and adds a node to each zone, under load.
    async fn scale_out(&mut self) {
        let automatic = ["cluster", "set", "--placement", "auto"];
        let finished = command::run(&self.servers[0].data_directory(), &automatic);
        assert_eq!(finished.code, Some(0), "{finished:?}");
        let in_zone =
            |zone| Options::default().with(&[&format!("--locality=region=here,zone=z{zone}")]);
        for server in forming::join(&self.servers[0], (0..3).map(in_zone).collect()) {
            self.loads.push(Load::start_paced(&[&server], &self.next_transfer, PACE).await);
            self.servers.push(server);
        }
        forming::assert_placed(&self.servers[0], [128; 6]);
        println!("six nodes hold half of the slots each");
        self.exercise().await;
    }

    async fn verify(mut self) -> Vec<Server> {
        for load in self.loads {
            self.transfers.extend(load.end_without_errors().await);
        }
        self.locking.verify(&self.servers[0]).await;
        let runs: Vec<_> = self.pgbenches.into_iter().flat_map(Pgbench::stop).collect();
        for server in &self.servers {
            let found = bank::violations(server, &self.transfers).await;
            assert!(found.is_empty(), "{}", found.join("\n"));
            pgbench::verify(server, &runs).await;
            assert_eq!(rows(&connect(server).await, "table migrated").await.len(), self.migrations);
            assert_eq!(rows(&connect(server).await, INTACT_BALLAST).await, ["3000|4501500"]);
            command::assert_intact(server);
        }
        println!(
            "{} pgbench transactions, {} transfers and {} migrations acknowledged, none lost",
            runs.iter().map(|run| run.acknowledged).sum::<u64>(),
            self.transfers.len(),
            self.migrations
        );
        self.dependents.verify(&self.servers[0]).await;
        self.servers
    }
}

/// Retries after a serialization failure, as an application would.
async fn execute(server: &Server, sql: &str) {
    let client = connect(server).await;
    let done = poll_async(TIMEOUT, || async {
        let result = client.batch_execute(sql).await;
        result.inspect_err(|error| assert_eq!(sqlstate(error), "40001", "{sql}: {error:?}")).ok()
    });
    done.await.expect("the statement commits");
}
