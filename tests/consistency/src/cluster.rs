//! The nodes of a run: child processes, or the addresses of an existing cluster.
//!
//! An existing cluster gets faults only on its client connections.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::{Pid, Resource, Rlimit, Signal, prlimit};
use tempfile::TempDir;
use tests::connect::Tls;
use tests::disk::Disk;
use tests::server::starts;
use tests::wait::poll;
use tests::{Options, Server, forming};

use crate::authority::{Authority, FOUNDER};
use crate::connections::{SqlTarget, force_write};
use crate::faults::{self, Faults, nanos};
use crate::gauges::{self, Gauge};
use crate::layout::{Layout, NodeSpec};
use crate::nemesis::Nemesis;
use crate::network::{Links, Network, Wiring};
use crate::scaling::Scaling;
use crate::switchovers::Pair;

/// The number of voters per journal. In a cluster with fewer nodes than this, only the first node
/// votes.
const VOTERS: usize = 3;
/// To cause a torn write, a node gets a file size limit. If the node has not hit that limit after
/// this time, it is killed.
const TORN_LIMIT: Duration = Duration::from_secs(2);
/// How long a node may keep running while fsync fails. Under write load it calls fsync well within
/// this time, and must then exit.
const FAILED_LIMIT: Duration = Duration::from_secs(20);
/// To cause a torn write, the node's file size limit is set at most this many bytes beyond the end
/// of an existing file.
const TORN_BYTES: u64 = 8 << 10;
/// `DISK_MEBIBYTES` is the size of the file system for the full-disk fault. The fault leaves one of
/// the amounts in `SPACE_LEFT` free: less than the node's disk space reserve, or nothing.
const DISK_MEBIBYTES: u32 = 700;
pub(crate) const SPACE_LEFT: [u64; 2] = [100 << 20, 0];
/// Options that give nodes a fixed clock bound. Nodes in separate network namespaces cannot detect
/// that they share a clock, and the machine may not run NTP.
const ONE_CLOCK: [&str; 2] = ["--max-clock-offset", "1ms"];

/// A node that this process has started.
pub(crate) struct LocalNode {
    pub(crate) server: Box<Server>,
    pub(crate) faults: Faults,
    pub(crate) spec: NodeSpec,
    /// The node's index in [`Network::places`] and [`Links`].
    pub(crate) place: usize,
    /// The node's own small file system, if it has one. It is declared after `server`, so that it
    /// is unmounted after the process has stopped.
    pub(crate) disk: Option<Disk>,
}

impl LocalNode {
    /// The address and TLS settings for SQL clients of this node. `None` for a node that serves no
    /// SQL.
    pub(crate) fn sql_target(&self) -> Option<SqlTarget> {
        let tls = self.server.is_secure().then(|| Tls::trusting(&self.server));
        self.spec.serves_sql().then(|| SqlTarget { address: self.server.sql_address(), tls })
    }
}

/// The cluster under test, with all its nodes.
pub struct Cluster {
    pub(crate) nodes: Vec<LocalNode>,
    foreign: Vec<SocketAddr>,
    /// The proxied network between the nodes. `None` unless this process started several nodes.
    pub(crate) network: Option<Network>,
    /// The certificate authority of the nodes. Only failure scenarios have one; in other tests the
    /// nodes run with `--insecure`.
    pub(crate) authority: Option<Authority>,
    nemesis: Nemesis,
    home_regions: Vec<String>,
    has_shortcuts: bool,
    /// A counter that some faults use to choose the next node, or the next variant of the fault, in
    /// turn.
    pub(crate) next: usize,
    /// Holds the fault injection library, certificates and binaries; removed on drop.
    pub(crate) folder: Option<TempDir>,
    /// The state of the primary and standby clusters. Present only in a switchover run.
    pub(crate) pair: Option<Pair>,
    /// The state of a run in which the cluster grows and shrinks.
    pub(crate) scaling: Option<Scaling>,
}

impl Cluster {
    /// Starts a cluster with the options that `nemesis` needs.
    pub fn start(layout: Layout, nemesis: Nemesis) -> Cluster {
        Cluster::form(layout.specs(), nemesis, None, true)
    }

    /// As [`Cluster::start`], with `--disable-shortcuts=all` on every node.
    pub fn without_shortcuts(layout: Layout, nemesis: Nemesis) -> Cluster {
        Cluster::form(layout.specs(), nemesis, None, false)
    }

    /// Starts a cluster of two nodes. Only the first node votes, so it is always the leader.
    pub(crate) fn of_voter_and_learner(nemesis: Nemesis) -> Cluster {
        Cluster::form(&Layout::Three.specs()[..2], nemesis, None, true)
    }

    /// Starts a cluster with TLS for the failure scenarios in [`crate::scenarios`].
    pub fn for_scenarios(layout: Layout, nemesis: Nemesis, wiring: Wiring) -> Cluster {
        Cluster::form(layout.specs(), nemesis, Some(wiring), true)
    }

    pub(crate) fn runs_scenarios(&self) -> bool {
        self.authority.is_some()
    }

    fn form(
        specs: &[NodeSpec],
        nemesis: Nemesis,
        bad_days: Option<Wiring>,
        has_shortcuts: bool,
    ) -> Cluster {
        let folder = TempDir::new().expect("a temporary directory can be made");
        faults::compile(folder.path());
        let places = specs.len() + nemesis.spare_places();
        let network = (specs.len() > 1).then(|| match bad_days {
            Some(Wiring::Namespaces) => Network::of_namespaces(places),
            Some(Wiring::Loopback) | None => Network::start(places),
        });
        let homes = specs.iter().filter(|spec| nemesis.cuts_links() && spec.role == "full");
        let mut cluster = Cluster {
            nodes: Vec::new(),
            foreign: Vec::new(),
            network,
            authority: bad_days.map(|_| Authority::create(folder.path())),
            nemesis,
            home_regions: homes.map(|spec| spec.zone_as_region()).collect(),
            has_shortcuts,
            next: 0,
            folder: Some(folder),
            pair: None,
            scaling: None,
        };
        for (place, spec) in specs.iter().enumerate() {
            let node = cluster.start_node(*spec, place, cluster.nodes.first());
            cluster.nodes.push(node);
        }
        if specs.len() >= VOTERS {
            forming::wait_formed(&cluster.nodes[0].server, VOTERS);
        }
        cluster
    }

    /// Starts a node that joins the cluster of `member`. If `member` is `None`, the node creates a
    /// new cluster.
    pub(crate) fn start_node(
        &self,
        spec: NodeSpec,
        place: usize,
        member: Option<&LocalNode>,
    ) -> LocalNode {
        let folder = self.folder.as_ref().expect("nodes of our own have a folder").path();
        let faults = Faults::new(folder, place);
        let mut options: Options = faults.with(self.nemesis.options(place));
        options.more.extend(match self.nemesis.cuts_links() {
            true => spec.options_in(&spec.zone_as_region()),
            false => spec.options(),
        });
        if self.nemesis == Nemesis::Upgrade {
            options =
                options.with(&[&format!("--qp-binary={}", self.installed_binary(place).display())]);
        }
        if !self.has_shortcuts {
            options = options.with(&["--disable-shortcuts=all"]);
        }
        if member.is_none() && !self.home_regions.is_empty() {
            options = options.with(&["--home-regions", &self.home_regions.join(",")]);
        }
        if let Some(authority) = &self.authority {
            options = authority.with(options, member.map_or(FOUNDER, |_| authority.new_number()));
            if !self.nemesis.moves_clocks() {
                options = options.with(&ONE_CLOCK);
            }
        }
        if let Some(network) = &self.network {
            let addresses = network.places[place];
            options.node = Some(addresses.node);
            options.namespace = network.namespaces.get(place).cloned();
            options = options.with(&["--advertise-host", &addresses.advertised.ip().to_string()]);
            for other in &self.nodes {
                network.links.set_base_latency(place, other.place, spec.delay(other.spec));
            }
            if let Some(member) = member {
                // Only the first node sets the number of shards.
                options.adjudicators = None;
                options = options.with(&["--join", &self.advertised(member)]);
            }
        }
        let disk = self.nemesis.fills_disks().then(|| Disk::mount(DISK_MEBIBYTES)).flatten();
        options.folder = disk.as_ref().map(|disk| disk.path().to_owned());
        LocalNode { server: Box::new(Server::start(options)), faults, spec, place, disk }
    }

    /// Describes an existing cluster that this process did not start. The cluster must let the role
    /// `admin` connect without a password.
    pub fn foreign(addresses: &[SocketAddr]) -> Cluster {
        Cluster {
            nodes: Vec::new(),
            foreign: addresses.to_vec(),
            network: None,
            authority: None,
            nemesis: Nemesis::None,
            home_regions: Vec::new(),
            has_shortcuts: true,
            next: 0,
            folder: None,
            pair: None,
            scaling: None,
        }
    }

    /// The links between the nodes, if their traffic is relayed by this process.
    pub fn links(&self) -> Option<Links> {
        self.network.as_ref().map(|network| network.links.clone())
    }

    /// The address that the node advertises to its peers.
    pub(crate) fn advertised(&self, node: &LocalNode) -> String {
        let network = self.network.as_ref().expect("several nodes have a network");
        network.places[node.place].advertised.to_string()
    }

    /// The indexes in `Network::places` that no node uses.
    pub(crate) fn free_places(&self) -> impl Iterator<Item = usize> {
        let places = self.network.as_ref().map_or(0, |network| network.places.len());
        (0..places).filter(|place| self.nodes.iter().all(|node| node.place != *place))
    }

    /// The addresses at which clients can run SQL.
    pub fn sql_targets(&self) -> Vec<SqlTarget> {
        if let Some(pair) = &self.pair {
            return vec![SqlTarget { address: pair.endpoint.writer(), tls: None }];
        }
        let foreign = self.foreign.iter().map(|address| SqlTarget { address: *address, tls: None });
        self.nodes.iter().filter_map(LocalNode::sql_target).chain(foreign).collect()
    }

    /// The number of switchovers or changes of size that are still to be made.
    pub(crate) fn remaining_steps(&self) -> Arc<AtomicU64> {
        let changes = self.scaling.as_ref().map(|scaling| &scaling.remaining);
        self.pair.as_ref().map(|pair| &pair.remaining).or(changes).cloned().unwrap_or_default()
    }

    /// The log of each node.
    pub fn logs(&self) -> Vec<String> {
        let others = self.scaling.iter().flat_map(Scaling::other_servers);
        self.nodes.iter().map(|node| &*node.server).chain(others).map(Server::log).collect()
    }

    /// The log lines that report a panic. A panic fails the test, whatever fault was injected.
    pub fn panics(&self) -> Vec<String> {
        let logs = self.logs();
        let lines = logs.iter().flat_map(|log| log.lines());
        lines.filter(|line| line.contains("panicked at")).map(str::to_owned).collect()
    }

    pub(crate) fn pick(&mut self, random: &mut StdRng) -> &mut LocalNode {
        let index = random.random_range(0..self.nodes.len());
        &mut self.nodes[index]
    }

    /// Kills a random node with SIGKILL and restarts it.
    pub fn kill(&mut self, random: &mut StdRng) {
        let server = &mut self.pick(random).server;
        server.kill();
        server.restart();
    }

    /// Stops a random node with SIGTERM and restarts it.
    pub fn terminate(&mut self, random: &mut StdRng) -> Result<(), String> {
        let server = &mut self.pick(random).server;
        let status = server.stop();
        server.restart();
        if status.success() { Ok(()) } else { Err(format!("SIGTERM ended a node with {status}")) }
    }

    /// Suspends a random node with SIGSTOP, which leaves its sockets open.
    pub fn pause(&mut self, random: &mut StdRng, length: Duration) {
        let server = &mut self.pick(random).server;
        server.signal(Signal::STOP);
        std::thread::sleep(length);
        server.signal(Signal::CONT);
    }

    /// Causes a torn write on a random node. The node gets a file size limit slightly above the
    /// size of one of its files. The write that crosses the limit is partial, and the next write
    /// kills the process. Returns false if the node does not hit the limit in time.
    pub fn tear(&mut self, random: &mut StdRng) -> bool {
        let server = &mut self.pick(random).server;
        let mut sizes = Vec::new();
        file_sizes(&server.data_directory(), &mut sizes);
        let Some(size) = sizes.get(random.random_range(0..sizes.len().max(1))) else {
            return false;
        };
        let most = size + random.random_range(1..TORN_BYTES);
        let process = i32::try_from(server.process_id()).ok().and_then(Pid::from_raw);
        let limit = Rlimit { current: Some(most), maximum: Some(most) };
        prlimit(process, Resource::Fsize, limit).expect("our own child can be limited");
        // A node that does not hit the limit in time is killed instead.
        let ended = poll(TORN_LIMIT, || (!server.is_running()).then_some(()));
        server.kill();
        server.restart();
        ended.is_some()
    }

    /// Delays each fsync of a random node by up to two seconds, for a while.
    pub fn slow_disk(&mut self, random: &mut StdRng) {
        let faults = &self.pick(random).faults;
        faults.slow_disk(Duration::from_millis(random.random_range(5..2_000)));
        std::thread::sleep(Duration::from_millis(random.random_range(100..3_000)));
        faults.slow_disk(Duration::ZERO);
    }

    /// Makes fsync fail on a random node. The node must exit at the first failure, because the
    /// disk's contents are then unknown. It is restarted with a working disk.
    pub fn failing_disk(&mut self, random: &mut StdRng) -> Result<(), String> {
        let any = self.sql_targets().swap_remove(0);
        let node = self.pick(random);
        let serving = node.sql_target().unwrap_or(any);
        let LocalNode { server, faults, .. } = node;
        faults.failing_disk(true);
        // Force a write, because an idle node never calls fsync, and the workload's clients may
        // have finished or be blocked.
        force_write(&serving);
        let ended = poll(FAILED_LIMIT, || (!server.is_running()).then_some(()));
        faults.failing_disk(false);
        server.kill();
        server.restart();
        match ended {
            Some(()) => Ok(()),
            None => Err(format!("a node went on for {FAILED_LIMIT:?} while each sync failed")),
        }
    }

    /// Temporarily fills a random node's disk with an unrelated file.
    pub fn full_disk(&mut self, random: &mut StdRng) {
        let left = SPACE_LEFT[random.random_range(0..SPACE_LEFT.len())];
        let length = Duration::from_millis(random.random_range(500..4_000));
        let Some(disk) = &self.pick(random).disk else { return };
        let filler = disk.fill(left);
        std::thread::sleep(length);
        std::fs::remove_file(filler).expect("our own file can be removed");
    }

    /// Sets every node's clock to a random offset within `bound`.
    pub fn clocks(&mut self, random: &mut StdRng, bound: Duration) {
        let most = nanos(bound);
        for node in &self.nodes {
            node.faults.clock(random.random_range(-most..=most));
        }
    }

    /// Sets every node's clock to a random offset within that node's own `--max-clock-offset`.
    pub fn clocks_within_own_bounds(&self, random: &mut StdRng) {
        for node in &self.nodes {
            let most = nanos(self.nemesis.clock_bound(node.place).unwrap_or_default());
            node.faults.clock(random.random_range(-most..=most));
        }
    }

    /// Sets one node's clock back.
    pub fn clock_behind(&self, index: usize, by: Duration) {
        self.nodes[index].faults.clock(-nanos(by));
    }

    /// Removes all disk and clock faults.
    pub fn heal(&mut self) {
        self.nodes.iter().for_each(|node| node.faults.heal());
    }

    /// Samples each node's resource use; `at` is the time since the start of the run.
    pub fn gauges(&self, at: Duration) -> Vec<Gauge> {
        let sample = |(index, node): (usize, &LocalNode)| {
            let mut sizes = Vec::new();
            file_sizes(&node.server.data_directory(), &mut sizes);
            gauges::sample(at, index, node.server.process_id(), sizes.iter().sum())
        };
        self.nodes.iter().enumerate().filter_map(sample).collect()
    }

    /// How many replacement query processors the nodes have started. The first query processor of
    /// each node is not counted.
    pub fn processors_replaced(&self) -> u64 {
        let serving = self.nodes.iter().filter(|node| node.spec.serves_sql());
        let starts = serving.filter_map(|node| starts(&node.server));
        starts.map(|starts| (starts as u64).saturating_sub(1)).sum()
    }

    /// Whether every local node is still running.
    pub fn all_run(&mut self) -> bool {
        self.nodes.iter_mut().all(|node| node.server.is_running())
    }
}

fn file_sizes(folder: &Path, sizes: &mut Vec<u64>) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => file_sizes(&entry.path(), sizes),
            Ok(metadata) => sizes.push(metadata.len()),
            // The file was removed during the walk.
            Err(_) => {}
        }
    }
}
