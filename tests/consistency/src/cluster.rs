//! The nodes: processes of our own, or addresses of nodes that somebody else runs.
//!
//! Nodes of others can be disturbed on the way to them only; their processes are left alone.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use rustix::process::{Pid, Resource, Rlimit, Signal, prlimit};
use tempfile::TempDir;
use tests::connect::Tls;
use tests::disk::Disk;
use tests::server::starts;
use tests::wait::poll;
use tests::{Options, Server, forming};

use crate::authority::{Authority, FOUNDER};
use crate::faults::{self, Faults, nanos};
use crate::gauges::{self, Gauge};
use crate::layout::{Layout, Seat};
use crate::nemesis::Nemesis;
use crate::network::{Network, Ways, Wiring};
use crate::session::{Entrance, have_written};
use crate::switchovers::Pair;

/// Of each journal. With fewer nodes only the founder votes.
const VOTERS: usize = 3;
/// So long a node whose writes are limited may take to meet the limit; then it is killed.
const TORN_LIMIT: Duration = Duration::from_secs(2);
/// Some sync comes within this: somebody writes.
const FAILED_LIMIT: Duration = Duration::from_secs(20);
/// Beyond the end of some file by at most this much.
const TORN_BYTES: u64 = 8 << 10;
/// Of a disk that is to be filled. Below the reserve that nodes keep, and nothing.
const DISK_MEBIBYTES: u32 = 700;
pub(crate) const SPACE_LEFT: [u64; 2] = [100 << 20, 0];
/// Nodes in namespaces cannot know that they have one clock, and the machine may have no keeper of time.
const ONE_CLOCK: [&str; 2] = ["--max-clock-offset", "1ms"];

/// One node of our own.
pub(crate) struct Own {
    pub(crate) server: Box<Server>,
    pub(crate) faults: Faults,
    pub(crate) seat: Seat,
    /// Where the network finds it.
    pub(crate) place: usize,
    /// Unmounted after the server is gone.
    pub(crate) disk: Option<Disk>,
}

impl Own {
    /// A witness has none.
    pub(crate) fn entrance(&self) -> Option<Entrance> {
        let tls = self.server.is_secure().then(|| Tls::trusting(&self.server));
        self.seat.serves_sql().then(|| Entrance { address: self.server.sql_address(), tls })
    }
}

/// All nodes of a run.
pub struct Cluster {
    pub(crate) own: Vec<Own>,
    foreign: Vec<SocketAddr>,
    /// Between several nodes of our own.
    pub(crate) network: Option<Network>,
    /// Nodes of bad days have certificates; others are `--insecure`.
    pub(crate) authority: Option<Authority>,
    nemesis: Nemesis,
    home_regions: Vec<String>,
    /// Who is next when all have their turn.
    pub(crate) next: usize,
    /// What disturbs processes from within; gone with the cluster.
    pub(crate) folder: Option<TempDir>,
    /// Only for switchovers.
    pub(crate) pair: Option<Pair>,
}

impl Cluster {
    /// Nodes of our own that form a cluster and can suffer the nemesis.
    pub fn start(layout: Layout, nemesis: Nemesis) -> Cluster {
        Cluster::form(layout.seats(), nemesis, None)
    }

    /// Two nodes. Only the first votes, so it always leads.
    pub(crate) fn of_voter_and_learner(nemesis: Nemesis) -> Cluster {
        Cluster::form(&Layout::Three.seats()[..2], nemesis, None)
    }

    /// The same with certificates, on which faults take the course of [`crate::bad_days`].
    pub fn for_bad_days(layout: Layout, nemesis: Nemesis, wiring: Wiring) -> Cluster {
        Cluster::form(layout.seats(), nemesis, Some(wiring))
    }

    pub(crate) fn has_bad_days(&self) -> bool {
        self.authority.is_some()
    }

    fn form(seats: &[Seat], nemesis: Nemesis, bad_days: Option<Wiring>) -> Cluster {
        let folder = TempDir::new().expect("a temporary directory can be made");
        faults::compile(folder.path());
        let places = seats.len() + nemesis.spare_places();
        let network = (seats.len() > 1).then(|| match bad_days {
            Some(Wiring::Namespaces) => Network::of_namespaces(places),
            Some(Wiring::Loopback) | None => Network::start(places),
        });
        let homes = seats.iter().filter(|seat| nemesis.cuts_links() && seat.role == "full");
        let mut cluster = Cluster {
            own: Vec::new(),
            foreign: Vec::new(),
            network,
            authority: bad_days.map(|_| Authority::create(folder.path())),
            nemesis,
            home_regions: homes.map(|seat| seat.zone_as_region()).collect(),
            next: 0,
            folder: Some(folder),
            pair: None,
        };
        for (place, seat) in seats.iter().enumerate() {
            let own = cluster.start_node(*seat, place, cluster.own.first());
            cluster.own.push(own);
        }
        if seats.len() >= VOTERS {
            forming::wait_formed(&cluster.own[0].server, VOTERS);
        }
        cluster
    }

    /// A new node, which joins a member unless it founds the cluster.
    pub(crate) fn start_node(&self, seat: Seat, place: usize, member: Option<&Own>) -> Own {
        let folder = self.folder.as_ref().expect("nodes of our own have a folder").path();
        let faults = Faults::new(folder, place);
        let mut options: Options = faults.with(self.nemesis.options(place));
        options.more.extend(match self.nemesis.cuts_links() {
            true => seat.options_in(&seat.zone_as_region()),
            false => seat.options(),
        });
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
            let own = network.places[place];
            options.node = Some(own.node);
            options.namespace = network.namespaces.get(place).cloned();
            options = options.with(&["--advertise-host", &own.told.ip().to_string()]);
            for other in &self.own {
                network.ways.set_usual(place, other.place, seat.delay(other.seat));
            }
            if let Some(member) = member {
                // How many shards there are is the founder's say.
                options.adjudicators = None;
                options = options.with(&["--join", &self.told(member)]);
            }
        }
        let disk = self.nemesis.fills_disks().then(|| Disk::mount(DISK_MEBIBYTES)).flatten();
        options.folder = disk.as_ref().map(|disk| disk.path().to_owned());
        Own { server: Box::new(Server::start(options)), faults, seat, place, disk }
    }

    /// Nodes that run already and trust role `admin`.
    pub fn foreign(addresses: &[SocketAddr]) -> Cluster {
        Cluster {
            own: Vec::new(),
            foreign: addresses.to_vec(),
            network: None,
            authority: None,
            nemesis: Nemesis::None,
            home_regions: Vec::new(),
            next: 0,
            folder: None,
            pair: None,
        }
    }

    /// The ways between nodes, if they are ours to close.
    pub fn ways(&self) -> Option<Ways> {
        self.network.as_ref().map(|network| network.ways.clone())
    }

    /// Where other nodes find this one.
    pub(crate) fn told(&self, own: &Own) -> String {
        let network = self.network.as_ref().expect("several nodes have a network");
        network.places[own.place].told.to_string()
    }

    /// Where no node of the cluster stands.
    pub(crate) fn free_places(&self) -> impl Iterator<Item = usize> {
        let places = self.network.as_ref().map_or(0, |network| network.places.len());
        (0..places).filter(|place| self.own.iter().all(|own| own.place != *place))
    }

    /// Where clients find the nodes that serve them.
    pub fn entrances(&self) -> Vec<Entrance> {
        if let Some(pair) = &self.pair {
            return vec![Entrance { address: pair.endpoint.writer(), tls: None }];
        }
        let foreign = self.foreign.iter().map(|address| Entrance { address: *address, tls: None });
        self.own.iter().filter_map(Own::entrance).chain(foreign).collect()
    }

    /// What the nodes printed, each under its place.
    pub fn logs(&self) -> Vec<String> {
        self.own.iter().map(|own| own.server.log()).collect()
    }

    /// No fault excuses a panic.
    pub fn panics(&self) -> Vec<String> {
        let logs = self.logs();
        let lines = logs.iter().flat_map(|log| log.lines());
        lines.filter(|line| line.contains("panicked at")).map(str::to_owned).collect()
    }

    pub(crate) fn pick(&mut self, random: &mut StdRng) -> &mut Own {
        let index = random.random_range(0..self.own.len());
        &mut self.own[index]
    }

    /// `kill -9`, and a new start on what is on disk.
    pub fn kill(&mut self, random: &mut StdRng) {
        let server = &mut self.pick(random).server;
        server.kill();
        server.restart();
    }

    /// Ends a node by SIGTERM, as an operator would, and starts it again.
    pub fn terminate(&mut self, random: &mut StdRng) -> Result<(), String> {
        let server = &mut self.pick(random).server;
        let status = server.stop();
        server.restart();
        if status.success() { Ok(()) } else { Err(format!("SIGTERM ended a node with {status}")) }
    }

    /// The process stands still, and its sockets stay open.
    pub fn pause(&mut self, random: &mut StdRng, length: Duration) {
        let server = &mut self.pick(random).server;
        server.signal(Signal::STOP);
        std::thread::sleep(length);
        server.signal(Signal::CONT);
    }

    /// No file may grow beyond a limit a little above what some file has: the write that crosses it is done in part, the
    /// next one ends the process. False if none came in time.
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
        // Who writes nothing in time is killed.
        let ended = poll(TORN_LIMIT, || (!server.is_running()).then_some(()));
        server.kill();
        server.restart();
        ended.is_some()
    }

    /// Syncs take up to two seconds for a while.
    pub fn slow_disk(&mut self, random: &mut StdRng) {
        let faults = &self.pick(random).faults;
        faults.slow_disk(Duration::from_millis(random.random_range(5..2_000)));
        std::thread::sleep(Duration::from_millis(random.random_range(100..3_000)));
        faults.slow_disk(Duration::ZERO);
    }

    /// Syncs fail: the node has to end by itself at the first, since nobody knows what is on the disk. It is started again on
    /// a disk that works.
    pub fn failing_disk(&mut self, random: &mut StdRng) -> Result<(), String> {
        let any = self.entrances().swap_remove(0);
        let own = self.pick(random);
        let serving = own.entrance().unwrap_or(any);
        let Own { server, faults, .. } = own;
        faults.failing_disk(true);
        // Clients may be at their end or wait for something, and a node without work does not sync.
        have_written(&serving);
        let ended = poll(FAILED_LIMIT, || (!server.is_running()).then_some(()));
        faults.failing_disk(false);
        server.kill();
        server.restart();
        match ended {
            Some(()) => Ok(()),
            None => Err(format!("a node went on for {FAILED_LIMIT:?} while each sync failed")),
        }
    }

    /// Something else takes the disk's space for a while.
    pub fn full_disk(&mut self, random: &mut StdRng) {
        let left = SPACE_LEFT[random.random_range(0..SPACE_LEFT.len())];
        let length = Duration::from_millis(random.random_range(500..4_000));
        let Some(disk) = &self.pick(random).disk else { return };
        let filler = disk.fill(left);
        std::thread::sleep(length);
        std::fs::remove_file(filler).expect("our own file can be removed");
    }

    /// Every node's clock jumps to somewhere within the bound.
    pub fn clocks(&mut self, random: &mut StdRng, bound: Duration) {
        let most = nanos(bound);
        for own in &self.own {
            own.faults.clock(random.random_range(-most..=most));
        }
    }

    /// Every node's clock jumps to somewhere within its own bound.
    pub fn clocks_within_own_bounds(&self, random: &mut StdRng) {
        for own in &self.own {
            let most = nanos(self.nemesis.clock_bound(own.place).unwrap_or_default());
            own.faults.clock(random.random_range(-most..=most));
        }
    }

    /// One node's clock is so far behind.
    pub fn clock_behind(&self, index: usize, by: Duration) {
        self.own[index].faults.clock(-nanos(by));
    }

    /// Disks and clocks are as they should be.
    pub fn heal(&mut self) {
        self.own.iter().for_each(|own| own.faults.heal());
    }

    /// What each node uses now; `at` is when that is.
    pub fn gauges(&self, at: Duration) -> Vec<Gauge> {
        let look = |(node, own): (usize, &Own)| {
            let mut sizes = Vec::new();
            file_sizes(&own.server.data_directory(), &mut sizes);
            gauges::look(at, node, own.server.process_id(), sizes.iter().sum())
        };
        self.own.iter().enumerate().filter_map(look).collect()
    }

    /// How many query processors were started beyond the first of each node.
    pub fn processors_replaced(&self) -> u64 {
        let serving = self.own.iter().filter(|own| own.seat.serves_sql());
        let starts = serving.filter_map(|own| starts(&own.server));
        starts.map(|starts| (starts as u64).saturating_sub(1)).sum()
    }

    /// Whether every process of ours still runs.
    pub fn all_run(&mut self) -> bool {
        self.own.iter_mut().all(|own| own.server.is_running())
    }
}

fn file_sizes(folder: &Path, sizes: &mut Vec<u64>) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => file_sizes(&entry.path(), sizes),
            Ok(metadata) => sizes.push(metadata.len()),
            // Gone meanwhile.
            Err(_) => {}
        }
    }
}
