//! Nodes in zones and regions, all of which vote; and who leads among them.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use consistency::layout::Seat;
use consistency::network::Network;
use tests::server::program;
use tests::wait::poll_async;
use tests::{Options, Server, forming};

use super::Result;

pub const ZONE_ROUND_TRIP: Duration = Duration::from_millis(1);
pub const REGION_ROUND_TRIP: Duration = Duration::from_millis(30);
pub const WITNESS_ROUND_TRIP: Duration = Duration::from_millis(60);
/// Leaders that have stayed so long are taken to stay.
const CALM: Duration = Duration::from_secs(1);
const CALM_LIMIT: Duration = Duration::from_secs(60);
/// Journals have so many voters unless they are told otherwise.
const USUAL_VOTERS: usize = 3;

const fn seat(region: &'static str, zone: &'static str) -> Seat {
    Seat { region, zone, role: "full", share: None }
}

pub const ZONES: [Seat; 3] = [seat("here", "a"), seat("here", "b"), seat("here", "c")];
pub const REGIONS: [Seat; 3] =
    [seat("east", "a"), seat("west", "a"), Seat { role: "witness", ..seat("north", "a") }];

/// What is between the nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Ways {
    Direct,
    /// A relay with the round trips above.
    Delayed,
}

/// Nodes are ended and their directories removed when it is dropped.
pub struct Cluster {
    /// In the order of their numbers.
    pub nodes: Vec<Server>,
    pub seats: Vec<Seat>,
    _network: Option<Network>,
}

impl Cluster {
    /// Starts the nodes, the first one with `founding` among its options, and waits until all vote.
    pub fn start(seats: &[Seat], ways: Ways, founding: &[&str], folder: &Path) -> Result<Cluster> {
        eprintln!("starting a cluster of {}", seats.len());
        // Before any node starts: it tunes its elections by the round trips that it finds then.
        let network = (ways == Ways::Delayed).then(|| delayed(seats));
        let options = |(index, seat): (usize, &Seat)| {
            let folder = Some(folder.to_owned());
            let mut options = Options { folder, more: seat.options(), ..Options::default() };
            if let Some(network) = &network {
                let place = network.places[index];
                options.node = Some(place.node);
                options = options.with(&["--advertise-host", &place.told.ip().to_string()]);
            }
            if index == 0 { options.with(founding) } else { options }
        };
        let founder = network.as_ref().map(|network| network.places[0].told);
        let nodes = forming::nodes_of(seats.iter().enumerate().map(options).collect(), founder);
        if nodes.len() > USUAL_VOTERS {
            set_voters(&nodes[0], nodes.len())?;
        }
        Ok(Cluster { nodes, seats: seats.to_vec(), _network: network })
    }

    /// For each shard the index of the node that leads it, once all nodes have agreed on that for a while.
    pub async fn calm_leaders(&self) -> Result<Vec<usize>> {
        let (mut known, mut since) = (None, Instant::now());
        let calm = poll_async(CALM_LIMIT, || {
            let leaders = self.leaders();
            if leaders != known {
                (known, since) = (leaders.clone(), Instant::now());
            }
            std::future::ready(leaders.filter(|_| since.elapsed() >= CALM))
        });
        calm.await.ok_or_else(|| {
            let views: Vec<_> = self.nodes.iter().map(forming::leaders).collect();
            format!("no steady leaders in {CALM_LIMIT:?}; the nodes see {views:?}").into()
        })
    }

    /// None while nodes disagree, or a shard is led by nobody or by a witness, which hands over.
    fn leaders(&self) -> Option<Vec<usize>> {
        let mut views = self.nodes.iter().map(forming::leaders);
        let first = views.next().filter(|first| !first.is_empty())?;
        let index = |number: &u64| {
            let index = usize::try_from(number.checked_sub(1)?).ok()?;
            self.seats.get(index)?.serves_sql().then_some(index)
        };
        views.all(|view| view == first).then(|| first.iter().map(index).collect())?
    }

    /// The nodes that have rows and serve SQL.
    pub fn serving(&self) -> impl Iterator<Item = &Server> {
        let all = self.nodes.iter().zip(&self.seats);
        all.filter(|(_, seat)| seat.serves_sql()).map(|(node, _)| node)
    }
}

fn delayed(seats: &[Seat]) -> Network {
    let network = Network::start(seats.len());
    for (from, one) in seats.iter().enumerate() {
        for (to, other) in seats[..from].iter().enumerate() {
            let round_trip = if !one.serves_sql() || !other.serves_sql() {
                WITNESS_ROUND_TRIP
            } else if one.region == other.region {
                ZONE_ROUND_TRIP
            } else {
                REGION_ROUND_TRIP
            };
            network.ways.set_usual(from, to, round_trip / 2);
        }
    }
    network
}

fn set_voters(node: &Server, voters: usize) -> Result<()> {
    let mut command = Command::new("timeout");
    command.arg(CALM_LIMIT.as_secs().to_string()).arg(program());
    command.args(["cluster", "set", "--journal-replicas", &voters.to_string(), "--data-dir"]);
    let output = command.arg(node.data_directory()).output()?;
    if !output.status.success() {
        let complaint = String::from_utf8_lossy(&output.stderr);
        return Err(format!("quorate cluster set: {}: {complaint}", output.status).into());
    }
    forming::wait_formed(node, voters);
    Ok(())
}
