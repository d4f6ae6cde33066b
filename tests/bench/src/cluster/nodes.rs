//! Starts a benchmark cluster and finds its shard leaders. The cluster spans zones and regions, and
//! every node votes.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use consistency::layout::NodeSpec;
use tests::network::Network;
use tests::server::program;
use tests::wait::poll_async;
use tests::{Options, Server, forming};

use super::Result;

pub const ZONE_ROUND_TRIP: Duration = Duration::from_millis(1);
pub const REGION_ROUND_TRIP: Duration = Duration::from_millis(30);
pub const WITNESS_ROUND_TRIP: Duration = Duration::from_millis(60);
/// Leaders count as stable once they are unchanged for this long.
const STABLE_TIME: Duration = Duration::from_secs(1);
const STABLE_LIMIT: Duration = Duration::from_secs(60);
/// The default number of voters per journal.
const DEFAULT_VOTERS: usize = 3;

const fn spec(region: &'static str, zone: &'static str) -> NodeSpec {
    NodeSpec { region, zone, role: "full", share: None }
}

pub const ZONES: [NodeSpec; 3] = [spec("here", "a"), spec("here", "b"), spec("here", "c")];
pub const REGIONS: [NodeSpec; 3] =
    [spec("east", "a"), spec("west", "a"), NodeSpec { role: "witness", ..spec("north", "a") }];
pub const THREE_REGIONS: [NodeSpec; 3] = [spec("east", "a"), spec("west", "a"), spec("north", "a")];

/// The network between the nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Connectivity {
    Direct,
    /// Traffic passes through a relay that adds the latency between zones and between regions.
    /// The nodes measure their clock offsets, as separate machines do.
    Delayed,
}

/// A running benchmark cluster. Dropping it stops the nodes and removes their directories.
pub struct Cluster {
    /// The nodes, in order of node id.
    pub nodes: Vec<Server>,
    pub specs: Vec<NodeSpec>,
    _network: Option<Network>,
}

impl Cluster {
    /// Starts the nodes and waits until all are voters. `founding` holds extra options for the
    /// first node.
    pub fn start(
        specs: &[NodeSpec],
        connectivity: Connectivity,
        founding: &[&str],
        folder: &Path,
    ) -> Result<Cluster> {
        eprintln!("starting a cluster of {}", specs.len());
        // Set the simulated network delays before any node starts, because a node derives its
        // election timeout from the round-trip times that it measures at startup.
        let network = (connectivity == Connectivity::Delayed).then(|| delayed(specs));
        let options = |(index, spec): (usize, &NodeSpec)| {
            let folder = Some(folder.to_owned());
            let mut options = Options { folder, more: spec.options(), ..Options::default() };
            if let Some(network) = &network {
                let place = network.places[index];
                options.node = Some(place.node);
                options = options.with(&["--advertise-host", &place.advertised.ip().to_string()]);
                options = options.with(&["--measure-clocks"]);
            }
            if index == 0 { options.with(founding) } else { options }
        };
        let founder = network.as_ref().map(|network| network.places[0].advertised);
        let nodes = forming::nodes_of(specs.iter().enumerate().map(options).collect(), founder);
        if nodes.len() > DEFAULT_VOTERS {
            set_voters(&nodes[0], nodes.len())?;
        }
        Ok(Cluster { nodes, specs: specs.to_vec(), _network: network })
    }

    /// Waits until all nodes agree on stable leaders. Returns the index of each shard's leader.
    pub async fn stable_leaders(&self) -> Result<Vec<usize>> {
        let (mut known, mut since) = (None, Instant::now());
        let stable = poll_async(STABLE_LIMIT, || {
            let leaders = self.leaders();
            if leaders != known {
                (known, since) = (leaders.clone(), Instant::now());
            }
            std::future::ready(leaders.filter(|_| since.elapsed() >= STABLE_TIME))
        });
        stable.await.ok_or_else(|| {
            let views: Vec<_> = self.nodes.iter().map(forming::leaders).collect();
            format!("no steady leaders in {STABLE_LIMIT:?}; the nodes see {views:?}").into()
        })
    }

    /// The index in `nodes` of each shard's leader. Returns `None` while the nodes disagree or a
    /// shard has no leader. Also returns `None` while a witness leads a shard, because a witness
    /// soon transfers its leadership.
    fn leaders(&self) -> Option<Vec<usize>> {
        let mut views = self.nodes.iter().map(forming::leaders);
        let first = views.next().filter(|first| !first.is_empty())?;
        let index = |number: &u64| {
            let index = usize::try_from(number.checked_sub(1)?).ok()?;
            self.specs.get(index)?.serves_sql().then_some(index)
        };
        views.all(|view| view == first).then(|| first.iter().map(index).collect())?
    }

    /// The nodes that store rows and serve SQL.
    pub fn serving(&self) -> impl Iterator<Item = &Server> {
        let all = self.nodes.iter().zip(&self.specs);
        all.filter(|(_, spec)| spec.serves_sql()).map(|(node, _)| node)
    }
}

fn delayed(specs: &[NodeSpec]) -> Network {
    let network = Network::start(specs.len());
    for (from, one) in specs.iter().enumerate() {
        for (to, other) in specs[..from].iter().enumerate() {
            let round_trip = if !one.serves_sql() || !other.serves_sql() {
                WITNESS_ROUND_TRIP
            } else if one.region == other.region {
                ZONE_ROUND_TRIP
            } else {
                REGION_ROUND_TRIP
            };
            network.links.set_base_latency(from, to, round_trip / 2);
        }
    }
    network
}

fn set_voters(node: &Server, voters: usize) -> Result<()> {
    set_option(node, "--journal-replicas", &voters.to_string())?;
    forming::wait_formed(node, voters);
    Ok(())
}

/// Runs `quorate cluster set`.
pub fn set_option(node: &Server, option: &str, value: &str) -> Result<()> {
    let mut command = Command::new("timeout");
    command.arg(STABLE_LIMIT.as_secs().to_string()).arg(program());
    command.args(["cluster", "set", option, value, "--data-dir"]);
    let output = command.arg(node.data_directory()).output()?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(format!("quorate cluster set: {}: {message}", output.status).into());
    }
    Ok(())
}
