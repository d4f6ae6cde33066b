//! A cluster that grows and shrinks while the workloads run, a backup archives it and a standby
//! follows it.
//!
//! ```text
//!  3 nodes ──join──▶ N nodes ──decommission──▶ 3 nodes, a random one of each zone
//! ```
//!
//! A calm round times COMMITs while the slots move. In a round with kills, nodes that gain slots and
//! nodes that hand them over are killed during the moves. At the end, every node, the standby and a
//! restore of the backup must have the same rows.
//!
//! Checks: D1, P1, P2, P5

mod commit_times;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server, command, copies, forming, global};

use crate::cluster::{Cluster, LocalNode};
use crate::connections::execute_once;
use crate::faults::Faults;
use crate::injection::redirect;
use crate::layout::Layout;
use crate::members::run_command;
use crate::nemesis::Nemesis;
use crate::proxy::ProxyControl;
use crate::scenarios::Availability;

const ZONES: usize = 3;
const LIMIT: Duration = Duration::from_mins(5);
/// The pause between two requests for the status, which is expensive with many nodes.
const STATUS_PAUSE: Duration = Duration::from_millis(200);
const SEEDED: &str = "quorate_replication_seeded_bytes_total";
/// Rows in all slots, so that each move takes many pages.
const BALLAST: &str = "create table ballast (id bigint primary key, pad text);
    insert into ballast select i * 4096, repeat(md5(i::text), 64) from generate_series(1, 3000) i";

/// How far and how often a cluster of three nodes grows. It shrinks again in each round.
#[derive(Clone, Copy, Debug)]
pub struct ScalingPlan {
    pub nodes: usize,
    pub calm_rounds: u64,
    pub rounds_with_kills: u64,
}

pub(crate) struct Scaling {
    pub(crate) plan: ScalingPlan,
    /// The changes of size still to make. Clients run until it is zero.
    pub(crate) remaining: Arc<AtomicU64>,
    archive: PathBuf,
    standby: Server,
    seeded_bytes: Option<f64>,
    /// The nodes that have left, and the restored one. They are kept for their logs.
    ended: Vec<Server>,
}

impl Scaling {
    /// The servers that are not nodes of the cluster.
    pub(crate) fn other_servers(&self) -> impl Iterator<Item = &Server> {
        [&self.standby].into_iter().chain(&self.ended)
    }
}

/// The options of the node that is the `index`-th in the cluster. The zones take turns.
fn options(index: usize) -> Options {
    let mut options = Options { adjudicators: None, ..Nemesis::Scale.options(index) };
    options.more.extend(Layout::Three.specs()[index % ZONES].options());
    options
}

/// Waits until `condition` holds for the status of `server`.
fn await_status(
    server: &Server,
    what: &str,
    condition: impl Fn(&serde_json::Value) -> bool,
) -> Result<(), String> {
    let holds = || {
        let holds = condition(&forming::status(server));
        holds.then_some(()).or_else(|| {
            std::thread::sleep(STATUS_PAUSE);
            None
        })
    };
    poll(LIMIT, holds).ok_or_else(|| format!("not {what}: {}", forming::status(server)))
}

/// Waits until the nodes that have joined have begun to copy slots.
fn await_copying(server: &Server) -> Result<(), String> {
    await_status(server, "copying", |status| {
        let mut joined = status["nodes"].as_array().into_iter().flatten().skip(ZONES);
        joined.any(|node| node["slots_to_copy"].as_u64().max(node["slots"].as_u64()) > Some(0))
    })
}

impl Cluster {
    /// Starts three nodes with a backup and a standby. Their traffic is not relayed.
    pub fn for_scaling(plan: ScalingPlan) -> Cluster {
        let folder = tempfile::tempdir().expect("a directory");
        let mut each: Vec<Options> = (0..ZONES).map(options).collect();
        each[0].adjudicators = Some(4);
        let (servers, archive) = (forming::nodes_of(each, None), folder.path().join("archive"));
        let mut cluster = Cluster::foreign(&[]);
        cluster.folder = Some(folder);
        cluster.adopt(servers);
        let first = &cluster.nodes[0].server;
        for sql in [BALLAST, commit_times::SCHEMA] {
            let created = execute_once(&cluster.sql_targets()[0], sql, LIMIT);
            created.map_err(|error| error.message).expect("the table is created");
        }
        run_command(first, &["cluster", "set", "--archive", &archive.display().to_string()])
            .expect("the backup starts");
        let standby = global::standby(first, Options::default().with(&["--cache=128MiB"]));
        let remaining = Arc::new(AtomicU64::new(2 * (plan.calm_rounds + plan.rounds_with_kills)));
        let (seeded_bytes, ended) = (metric(&standby, SEEDED), Vec::new());
        cluster.scaling = Some(Scaling { plan, remaining, archive, standby, seeded_bytes, ended });
        cluster
    }

    fn adopt(&mut self, servers: Vec<Server>) {
        let folder = self.folder.as_ref().expect("nodes of our own have a folder").path();
        for server in servers {
            let place = self.nodes.len();
            let (faults, spec) = (Faults::new(folder, place), Layout::Three.specs()[place % ZONES]);
            let server = Box::new(server);
            self.nodes.push(LocalNode { server, faults, spec, place, disk: None });
        }
    }

    /// Grows the cluster if it has three nodes, and otherwise shrinks it. Returns false if no changes
    /// remain.
    pub(crate) fn change_size(
        &mut self,
        random: &mut StdRng,
        controls: &[ProxyControl],
        availability: &mut Availability,
    ) -> Result<bool, String> {
        let scaling = self.scaling.as_ref().ok_or("the cluster was not started for scaling")?;
        let (plan, remaining) = (scaling.plan, scaling.remaining.clone());
        let left = remaining.load(Ordering::Relaxed);
        if left == 0 {
            return Ok(false);
        }
        let has_kills = left <= 2 * plan.rounds_with_kills;
        let is_small = self.nodes.len() == ZONES;
        if !is_small {
            // The first node of each zone stays.
            for zone in 0..ZONES {
                let count = (self.nodes.len() - zone).div_ceil(ZONES);
                self.nodes.swap(zone, zone + ZONES * random.random_range(0..count));
            }
        }
        let timed = (!has_kills).then(|| self.sql_targets().swap_remove(0));
        let changed = commit_times::measure(timed, availability, || match is_small {
            true => self.grow(plan.nodes, has_kills.then_some(random), controls),
            false => self.shrink(has_kills.then_some(random)),
        });
        remaining.store(if changed.is_ok() { left - 1 } else { 0 }, Ordering::Relaxed);
        changed.map(|()| true)
    }

    fn grow(
        &mut self,
        count: usize,
        kills: Option<&mut StdRng>,
        controls: &[ProxyControl],
    ) -> Result<(), String> {
        let joined = forming::join(&self.nodes[0].server, (ZONES..count).map(options).collect());
        self.adopt(joined);
        // Move clients to the new nodes, which have no rows yet.
        redirect(controls, self);
        controls[ZONES..].iter().for_each(ProxyControl::cut);
        if let Some(random) = kills {
            await_copying(&self.nodes[0].server)?;
            for index in [random.random_range(ZONES..count), random.random_range(0..ZONES)] {
                self.nodes[index].server.kill();
                self.nodes[index].server.restart();
            }
        }
        self.await_balance()
    }

    fn shrink(&mut self, kills: Option<&mut StdRng>) -> Result<(), String> {
        let ids = self.nodes[ZONES..].iter().map(|node| node.node_id().map(|id| id.to_string()));
        let ids: Vec<String> = ids.collect::<Result<_, _>>()?;
        let mut leave = vec!["node", "decommission", "--wait=0s"];
        leave.extend(ids.iter().map(String::as_str));
        let first = self.nodes[0].server.data_directory();
        let begin = || command::run(&first, &leave).stdout.contains("started").then_some(());
        poll(LIMIT, begin).ok_or("the decommission is not accepted")?;
        let mut killed = None;
        if let Some(random) = kills {
            // While a node that stays is down, no node can finish leaving.
            let (staying, leaving) =
                (random.random_range(0..ZONES), random.random_range(ZONES..self.nodes.len()));
            self.nodes[staying].server.kill();
            self.nodes[staying].server.restart();
            // A leaving node never becomes ready, and may find that it has been removed meanwhile.
            self.nodes[leaving].server.kill();
            self.nodes[leaving].server.spawn();
            killed = Some(leaving);
        }
        await_status(&self.nodes[0].server, "shrunk", |status| {
            status["nodes"].as_array().is_some_and(|nodes| nodes.len() == ZONES)
        })?;
        let mut failure = Ok(());
        for (index, mut node) in (ZONES..).zip(self.nodes.split_off(ZONES)) {
            let exit = node.await_clean_exit();
            failure = failure.and(if killed == Some(index) { Ok(()) } else { exit });
            self.scaling.as_mut().expect("the cluster scales").ended.push(*node.server);
        }
        failure.and_then(|()| self.await_balance())
    }

    /// Waits until the moves have ended. The nodes of each zone must then divide all slots evenly.
    fn await_balance(&self) -> Result<(), String> {
        let (first, count) = (&self.nodes[0].server, self.nodes.len());
        await_status(first, "balanced", |status| {
            status["is_rebalancing"] == false
                && status["nodes"].as_array().is_some_and(|nodes| nodes.len() == count)
        })?;
        let nodes = forming::status(first)["nodes"].as_array().cloned().unwrap_or_default();
        for node in &nodes {
            let zone = nodes.iter().filter(|other| other["locality"] == node["locality"]).count();
            let even = 256 / zone as u64..=256_u64.div_ceil(zone as u64);
            if !node["slots"].as_u64().is_some_and(|slots| even.contains(&slots)) {
                return Err(format!("the moves have ended, but not with {even:?} slots: {node}"));
            }
        }
        Ok(())
    }

    /// Compares the tables of every node, of the standby and of a restore. Call it after the clients
    /// have stopped.
    pub(crate) fn differences_between_copies(&mut self) -> Vec<String> {
        let Some(scaling) = &mut self.scaling else { return Vec::new() };
        let source = &*self.nodes[0].server;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime can be made").block_on(async {
            let mut findings = Vec::new();
            for (index, node) in self.nodes.iter().enumerate().skip(1) {
                let name = format!("node {}", index + 1);
                findings.extend(copies::compare(source, &node.server, &name).await.err());
            }
            findings.extend(copies::compare(source, &scaling.standby, "the standby").await.err());
            if metric(&scaling.standby, SEEDED) != scaling.seeded_bytes {
                findings.push("the standby was seeded again".to_owned());
            }
            match copies::restore_latest(source, &scaling.archive).await {
                Ok(restored) => {
                    findings.extend(copies::compare(source, &restored, "the restore").await.err());
                    scaling.ended.push(restored);
                }
                Err(finding) => findings.push(finding),
            }
            findings.extend(copies::backup_gap(source).await);
            findings
        })
    }
}
