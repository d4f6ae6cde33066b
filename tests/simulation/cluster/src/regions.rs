//! Places the machines of a simulation in regions, and partitions the network between groups of them.

use std::collections::BTreeMap;

use crate::clock::MILLI;
use crate::net::Net;
use crate::plan::Mix;
use crate::random::Random;
use crate::world::World;

/// The regions of one simulation. Machines are assigned to them in turn.
#[derive(Clone, Debug)]
pub struct Regions {
    count: u64,
    /// The delay from one region to another. It differs between the two directions.
    delays: BTreeMap<(u64, u64), u64>,
    /// The bytes per second from one region to another, if they are limited.
    bandwidths: BTreeMap<(u64, u64), u64>,
    /// The rate of silent drops between two nodes.
    pub silent_drops: u64,
    /// The rate of partitions into two sides.
    pub splits: u64,
    /// Whether rows are divided, so that nodes follow by stream. Otherwise all non-voters are learners.
    pub divides_rows: bool,
}

impl Regions {
    /// Returns `None` if the mix has no regions.
    pub fn draw(seed: u64, mix: &Mix) -> Option<Regions> {
        let mut random = Random::new(seed ^ 0x7265_6769_6F6E_7300);
        let ([fewest, most], [nearest, furthest]) = (mix.regions?, mix.distance_ms);
        let count = random.between(fewest, most.max(fewest)).max(1);
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let delays: BTreeMap<_, _> = pairs
            .filter(|(from, to)| from != to)
            .map(|pair| (pair, random.between(nearest, furthest.max(nearest)) * MILLI))
            .collect();
        let divides_rows = random.per_mille(500);
        let mut bandwidth =
            |[least, most]: [u64; 2]| random.between(least, most.max(least)).max(1) * 125;
        let bandwidths =
            delays.keys().filter_map(|pair| Some((*pair, bandwidth(mix.kilobits?)))).collect();
        let Mix { silent_drops, splits, .. } = *mix;
        Some(Regions { count, delays, bandwidths, silent_drops, splits, divides_rows })
    }

    /// Regions at equal distances, in which every node keeps all rows.
    pub fn equidistant(count: u64, delay: u64) -> Regions {
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let delays = pairs.filter(|(from, to)| from != to).map(|pair| (pair, delay)).collect();
        let bandwidths = BTreeMap::new();
        Regions { count, delays, bandwidths, silent_drops: 0, splits: 0, divides_rows: false }
    }

    pub fn of(&self, node: u64) -> u64 {
        (node - 1) % self.count
    }

    pub fn delay(&self, from: u64, to: u64) -> u64 {
        self.delays.get(&(self.of(from), self.of(to))).copied().unwrap_or_default()
    }

    /// Gives the link between two machines its delay and its bandwidth.
    pub fn connect(&self, net: &Net, from: u64, to: u64) {
        net.set_distance(from, to, self.delay(from, to));
        if let Some(bytes_per_second) = self.bandwidths.get(&(self.of(from), self.of(to))) {
            net.set_bandwidth(from, to, *bytes_per_second);
        }
    }
}

/// The offset of a clock that is as fast or as slow as `bound` allows.
pub fn edge_of(bound: u64, random: &mut Random) -> i64 {
    random.pick(&[-1, 1]) * bound as i64
}

/// Cuts a journal's leader and some other machines off from the rest, for longer than an election takes.
pub fn split(world: &mut World) {
    let journal = protocol::JournalId(world.random.below(world.plan.shards.into()) as u32);
    let leader = world.nodes().find(|one| one.member.journals().leader(journal) == Some(one.id()));
    let Some(leader) = leader.map(|one| one.number) else { return };
    let (inside, outside): (Vec<u64>, Vec<u64>) =
        world.plan.nodes().partition(|node| *node == leader || world.random.per_mille(300));
    let lasts = world.random.between(2_000, 5_000) * MILLI;
    for one in inside {
        for other in outside.iter().copied() {
            world.cut(one, other, lasts);
            world.cut(other, one, lasts);
        }
    }
}
