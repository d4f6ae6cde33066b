//! A cluster whose regions are apart, for tests of what distance costs.

use std::time::{Duration, Instant};

use crate::network::Network;
use crate::server::{Options, Server};
use crate::wait::poll;
use crate::wire::Wire;
use crate::{command, forming};

/// Long enough that the local work of a short statement on a busy machine is a small part of it.
pub const ROUND_TRIP: Duration = Duration::from_millis(300);
const LEADERS_LIMIT: Duration = Duration::from_secs(60);

pub struct Regions {
    pub nodes: Vec<Server>,
    pub network: Network,
    names: Vec<String>,
}

impl Regions {
    /// Starts a node for each entry of `names`; that of the region "witness" gets this role. The links
    /// have no delay until [`Regions::spread`], so that the cluster forms and loads quickly.
    pub fn start(names: &[&str], options: &Options) -> Regions {
        let network = Network::start(names.len());
        let each = names.iter().zip(&network.places).enumerate().map(|(index, (name, place))| {
            let role = if *name == "witness" { "witness" } else { "full" };
            Options { node: Some(place.node), ..options.clone() }.with(&[
                "--advertise-host",
                &place.advertised.ip().to_string(),
                "--locality",
                &format!("region={name},zone=z{index}"),
                "--role",
                role,
            ])
        });
        let nodes = forming::nodes_of(each.collect(), Some(network.places[0].advertised));
        Regions { nodes, network, names: names.iter().map(|name| (*name).to_owned()).collect() }
    }

    /// Starts a cluster that a stall of the machine does not disturb, and whose first region leads.
    /// Runs `schema`, and then puts the regions [`ROUND_TRIP`] apart.
    pub fn apart(names: &[&str], options: Options, schema: &str) -> Regions {
        let regions = Regions::start(names, &forming::stall_tolerant(options));
        regions.lead_from(names[0]);
        regions.session(0, "optimistic").run(schema);
        regions.spread(ROUND_TRIP);
        regions
    }

    /// Moves all leaders to a region, and keeps them there.
    pub fn lead_from(&self, region: &str) {
        let arguments = ["cluster", "set", "--leader-region", region];
        let set = command::run(&self.nodes[0].data_directory(), &arguments);
        assert_eq!(set.code, Some(0), "{set:?}");
        let is_there = |leader: &u64| *leader > 0 && self.names[*leader as usize - 1] == region;
        let moved = || forming::leaders(&self.nodes[0]).iter().all(is_there).then_some(());
        assert!(poll(LEADERS_LIMIT, moved).is_some(), "{:#}", forming::status(&self.nodes[0]));
    }

    /// Puts `round_trip` between any two regions. The nodes need a few heartbeats to measure it.
    pub fn spread(&self, round_trip: Duration) {
        for (one, name) in self.names.iter().enumerate() {
            for other in (0..one).filter(|other| self.names[*other] != *name) {
                self.network.links.set_base_latency(one, other, round_trip / 2);
            }
        }
    }

    /// A session on the node with this index. `concurrency` is `optimistic` or `locking`.
    pub fn session(&self, node: usize, concurrency: &str) -> Wire {
        let mut session = Wire::start(&self.nodes[node]);
        session.run(&format!("SET quorate.concurrency = {concurrency}"));
        session
    }
}

/// Asserts that one of several attempts of `work` takes at most `allowed` times [`ROUND_TRIP`]. A busy
/// machine only adds time, so the best attempt counts. `work` gets the attempt's number, from 1.
#[track_caller]
pub fn assert_round_trips(name: &str, allowed: f64, mut work: impl FnMut(u32)) {
    const ATTEMPTS: u32 = 12;
    let mut taken = Vec::new();
    for attempt in 1..=ATTEMPTS {
        let began = Instant::now();
        work(attempt);
        let round_trips = began.elapsed().div_duration_f64(ROUND_TRIP);
        if round_trips <= allowed {
            return;
        }
        taken.push(round_trips);
    }
    panic!("{name} may take {allowed} round trips, and took {taken:.2?}");
}
