//! A primary and a standby behind `quorate endpoint`, and switchovers between them.
//!
//! Clients know only the endpoint's writer address, so the checkers treat both clusters as one
//! database. A switchover counts only once the new primary has committed clients' writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tests::endpoint::Endpoint;
use tests::server::http_get;
use tests::wait::poll;
use tests::{Options, Server, command, forming};

use crate::cluster::{Cluster, LocalNode};
use crate::faults::Faults;
use crate::layout::{Layout, NodeSpec};
use crate::nemesis::Nemesis;

const WRITES_PER_EPOCH: u64 = 10;
const WRITES_LIMIT: Duration = Duration::from_secs(60);
const WRITES_METRIC: &str = "quorate_txn_total{type=\"rw\",outcome=\"committed\"} ";

/// The state of a switchover run. The first half of `Cluster::nodes` starts as the primary cluster,
/// and the second half as its standby.
pub(crate) struct Pair {
    pub(crate) endpoint: Endpoint,
    /// The switchovers still to make. Clients run until it is zero.
    pub(crate) remaining: Arc<AtomicU64>,
    done: usize,
}

fn form(specs: &[NodeSpec], founding: &[&str]) -> Vec<Server> {
    let options = |(place, spec): (usize, &NodeSpec)| {
        let options = Options { more: spec.options(), ..Nemesis::Switchover.options(place) };
        if place == 0 { options.with(founding) } else { options }
    };
    forming::nodes_of(specs.iter().enumerate().map(options).collect(), None)
}

impl Cluster {
    /// Starts a primary and a standby cluster for a test with `count` switchovers. Both clusters
    /// have the nodes of `layout`, without network delays.
    pub fn for_switchovers(layout: Layout, count: u64) -> Cluster {
        let (specs, folder) = (layout.specs(), tempfile::tempdir().expect("a directory"));
        let mut servers = form(specs, &[]);
        servers.extend(form(specs, &["--standby-of", &servers[0].node_address().to_string()]));
        let endpoint = Endpoint::start(&servers[0]);
        let node = |(place, server): (usize, Server)| LocalNode {
            server: Box::new(server),
            faults: Faults::new(folder.path(), place),
            spec: specs[place % specs.len()],
            place,
            disk: None,
        };
        let mut cluster = Cluster::foreign(&[]);
        cluster.nodes = servers.into_iter().enumerate().map(node).collect();
        cluster.pair = Some(Pair { endpoint, remaining: Arc::new(count.into()), done: 0 });
        cluster.folder = Some(folder);
        cluster
    }

    /// Makes one switchover, and waits until clients have written to the new primary. Returns false
    /// if no switchovers remain.
    pub(crate) fn switch_over(&mut self) -> Result<bool, String> {
        let pair = self.pair.as_mut().ok_or("switchovers need a standby")?;
        if pair.remaining.load(Ordering::Relaxed) == 0 {
            return Ok(false);
        }
        let (first, second) = self.nodes.split_at(self.nodes.len() / 2);
        let standby = if pair.done % 2 == 0 { second } else { first };
        let serving = standby.iter().filter(|node| node.spec.serves_sql());
        let serving: Vec<&Server> = serving.map(|node| &*node.server).collect();
        let before = writes(&serving);
        // Rotate through the cluster's SQL nodes, so that each switchover to this cluster is
        // requested on the next node.
        let node = serving[pair.done / 2 % serving.len()];
        let finished = command::run(&node.data_directory(), &["cluster", "switchover", "--json"]);
        pair.done += 1;
        let is_done = finished.code == Some(0) && finished.stdout.contains("\"done\"");
        let has_written = || (writes(&serving) >= before + WRITES_PER_EPOCH).then_some(());
        if is_done && poll(WRITES_LIMIT, has_written).is_some() {
            pair.remaining.fetch_sub(1, Ordering::Relaxed);
            return Ok(true);
        }
        pair.remaining.store(0, Ordering::Relaxed);
        let what = if is_done { "was followed by too few writes" } else { "failed" };
        Err(format!("switchover {} {what}: {finished:?}", pair.done))
    }
}

fn writes(nodes: &[&Server]) -> u64 {
    let of_node = |node: &&Server| {
        let (_, metrics) = http_get(node.http_address(), "/metrics").ok()?;
        metrics.lines().find_map(|line| line.strip_prefix(WRITES_METRIC)?.parse::<u64>().ok())
    };
    nodes.iter().filter_map(of_node).sum()
}
