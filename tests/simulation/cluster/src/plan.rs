//! Derives a simulation's cluster size, fault rates and limits from its seed and a fault mix
//! (`tests/simulation/plans/*.toml`).

use std::time::Duration;

use adjudicator::Config;
use membership::Role;
use protocol::storage_shard::StorageShard;
use runtime::fault_injection::Site;
use serde::Deserialize;

use crate::client::request::Omission;
use crate::clock::{MILLI, SECOND};
use crate::coordination;
pub use crate::mutants::{MUTANTS, Mutant};
use crate::operator::Operation;
use crate::random::Random;
use crate::regions::Regions;
use crate::world::scenarios::{Clients, Scenario, table};

/// The built-in fault mixes (named sets of fault rates). Unless `--plan` selects one, consecutive
/// seeds cycle through them.
pub const MIXES: [(&str, &str); 14] = [
    ("calm", include_str!("../../plans/calm.toml")),
    ("processes", include_str!("../../plans/processes.toml")),
    ("network", include_str!("../../plans/network.toml")),
    ("disks", include_str!("../../plans/disks.toml")),
    ("clocks", include_str!("../../plans/clocks.toml")),
    ("storm", include_str!("../../plans/storm.toml")),
    ("replace", include_str!("../../plans/replace.toml")),
    ("witness", include_str!("../../plans/witness.toml")),
    ("shards", include_str!("../../plans/shards.toml")),
    ("resync", include_str!("../../plans/resync.toml")),
    ("recovery", include_str!("../../plans/recovery.toml")),
    ("repair", include_str!("../../plans/repair.toml")),
    ("zones", include_str!("../../plans/zones.toml")),
    ("regions", include_str!("../../plans/regions.toml")),
];

/// The fault mix (a named set of fault rates) for simulations of standby clusters. It is not in
/// [`MIXES`], because those simulations have their own checks.
const STANDBYS: (&str, &str) = ("standbys", include_str!("../../plans/standbys.toml"));
/// The fault mix (a named set of fault rates) in which a leader's disk fills up. It is not in
/// [`MIXES`], because it injects no other faults.
const SICK: (&str, &str) = ("sick", include_str!("../../plans/sick.toml"));
/// The fault mix in which the logs are trimmed past a node that follows by stream.
const FOLLOWERS: (&str, &str) = ("followers", include_str!("../../plans/followers.toml"));
/// The fault mix in which slots move under many commits.
const GAINS: (&str, &str) = ("gains", include_str!("../../plans/gains.toml"));
/// The fault mix with the [workload that changes placements](crate::tenants).
const TENANTS: (&str, &str) = ("tenants", include_str!("../../plans/tenants.toml"));
/// The fault mix in which synced bytes of a WAL are damaged.
const DAMAGE: (&str, &str) = ("damage", include_str!("../../plans/damage.toml"));
/// The fault mix in which a data directory is replaced by an old copy.
const OLD_COPIES: (&str, &str) = ("old-copies", include_str!("../../plans/old-copies.toml"));
/// The fault mix in which leaders read above their watermark.
const DISTANT: (&str, &str) = ("distant", include_str!("../../plans/distant.toml"));
/// The fault mix in which distant links also have limited bandwidth, jitter and silent drops.
const LINKS: (&str, &str) = ("links", include_str!("../../plans/links.toml"));
/// The mix with the [workload of commits that are long in transit](crate::transit).
const TRANSIT: (&str, &str) = ("transit", include_str!("../../plans/transit.toml"));
/// The fault mixes in which the cluster grows and shrinks. They are not in [`MIXES`], because one
/// simulation takes as long as several others.
pub const SCALING: [(&str, &str); 2] = [
    ("grow", include_str!("../../plans/grow.toml")),
    ("moves", include_str!("../../plans/moves.toml")),
];

/// The plan `large` adds the [large workload](crate::large) to these mixes in turn, and `large:NAME`
/// to one of them.
pub fn large_mixes() -> impl Iterator<Item = &'static str> + Clone {
    MIXES.into_iter().map(|(name, _)| name).chain([GAINS.0, "moves", GAINS.0])
}

/// The plan `coordination` adds the [coordination workloads](crate::coordination) to these mixes in
/// turn, and `coordination:NAME` to one mix.
pub fn coordination_mixes() -> impl Iterator<Item = &'static str> + Clone {
    ["calm", "processes", "network", "disks", "clocks", "storm", "replace", "regions", DISTANT.0]
        .into_iter()
}

/// An inclusive range from which the seed draws a value.
type Range = [u64; 2];

/// A fault mix: the kinds and rates of faults for a simulation, as read from a plan file. A rate is
/// the probability of the fault per ten milliseconds, in thousandths.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Mix {
    /// Nodes that form the cluster before the faults begin.
    pub nodes: Range,
    /// The role of each machine: `full` (the default), `witness`, `gateway`, or a storage shard
    /// such as `1/2`.
    pub roles: Vec<String>,
    /// The possible numbers of voters per journal, from which the seed picks one. If the list is
    /// empty, each journal gets as many voters as the initial number of nodes allows.
    pub voters: Vec<u32>,
    pub repair_after_ms: u64,
    /// The operations that the simulated operator performs while faults are injected. If there are
    /// any, fault injection ends as soon as the last one is complete.
    pub script: Vec<Operation>,
    pub journal_retention_bytes: Option<u64>,
    /// How long storage keeps superseded row versions. The seed picks one of these.
    pub retention_seconds: Vec<u64>,
    /// The default is a few rows, so that a move has several pages.
    pub slot_page_bytes: usize,
    /// Whether a gain also copies the old versions that do not fit into a page.
    pub pages_history: bool,
    /// How far simulated time advances in each tick while faults are injected: 1, 2, 5 or 10 ms.
    /// Longer ticks make the simulation faster.
    pub tick_ms: u64,
    pub longest_fault_ms: u64,
    pub shards: Range,
    pub clients: Range,
    pub storm_seconds: Range,
    /// The maximum delay of a network message in the absence of faults.
    pub delay_ms: Range,
    /// How many of every thousand TCP segments are lost.
    pub loss: Range,
    /// The maximum normal latency of a WAL write.
    pub sync_ms: Range,
    pub clock_bound_ms: Range,
    /// The rate of process kills. The machine keeps running, so its unsynced writes survive.
    pub kills: Range,
    /// The rate of power losses, in which unsynced writes are lost, torn or reordered.
    pub power_losses: Range,
    /// The rate of power losses in the middle of a disk write. Each one happens a few writes after
    /// the fault is injected.
    pub torn_writes: Range,
    pub all_lose_power: Range,
    pub pauses: Range,
    pub failing_syncs: Range,
    pub slow_disks: Range,
    /// The rate of faults that cut the link between two nodes in one direction.
    pub one_way_cuts: Range,
    /// The rate of faults that cut one node off from all others.
    pub isolations: Range,
    /// The rate of partitions in which each node reaches only its two neighbours in a ring. With
    /// three nodes, one link is cut instead.
    pub rings: Range,
    /// The rate of faults that cut nodes off one after the other and reconnect them in another
    /// order.
    pub swizzles: Range,
    /// The rate of faults that fill a disk for a while.
    pub full_disks: Range,
    pub slow_links: Range,
    pub resets: Range,
    pub leader_moves: Range,
    pub clock_steps: Range,
    /// The probability, in thousandths, that a simulation lets the clocks exceed their error bound.
    pub clocks_beyond: u64,
    /// Whether to simulate standby clusters: each node is then a cluster of its own, and all but
    /// the first are standbys.
    pub standbys: bool,
    /// Whether the nodes run the [workload that changes placements](crate::tenants).
    pub changes_placement: bool,
    /// Whether synced bytes of WALs are damaged. The seed then chooses `nodes` and `roles`.
    pub damages_wal: bool,
    /// Whether the rounds of that damage put back an old copy of a data directory.
    pub restores_copies: bool,
    /// The number of regions. With regions, every clock is always at one edge of its bound.
    pub regions: Option<Range>,
    /// The delay from one region to another, in addition to `delay_ms`.
    pub distance_ms: Range,
    /// The bandwidth from a machine to one in another region, in kbit/s.
    pub kilobits: Option<Range>,
    /// The rate of faults that forget two nodes' connections, or drop a link's large segments. It
    /// needs `regions`.
    pub silent_drops: u64,
    /// The rate of partitions that leave a leader with only some of the nodes. It needs `regions`.
    pub splits: u64,
}

impl Default for Mix {
    fn default() -> Mix {
        let never = [0, 0];
        Mix {
            nodes: [3, 3],
            roles: Vec::new(),
            voters: Vec::new(),
            repair_after_ms: 30_000,
            script: Vec::new(),
            journal_retention_bytes: None,
            retention_seconds: vec![2, 330],
            slot_page_bytes: 256,
            pages_history: true,
            tick_ms: 1,
            longest_fault_ms: 10_000,
            shards: [1, 3],
            clients: [3, 8],
            storm_seconds: [4, 12],
            delay_ms: [1, 20],
            loss: never,
            sync_ms: [1, 8],
            clock_bound_ms: [1, 30],
            kills: never,
            power_losses: never,
            torn_writes: never,
            all_lose_power: never,
            pauses: never,
            failing_syncs: never,
            slow_disks: never,
            one_way_cuts: never,
            isolations: never,
            rings: never,
            swizzles: never,
            full_disks: never,
            slow_links: never,
            resets: never,
            leader_moves: never,
            clock_steps: never,
            clocks_beyond: 0,
            standbys: false,
            changes_placement: false,
            damages_wal: false,
            restores_copies: false,
            regions: None,
            distance_ms: never,
            kilobits: None,
            silent_drops: 0,
            splits: 0,
        }
    }
}

/// How often each fault happens.
#[derive(Clone, Debug, Default)]
pub struct Rates {
    pub kills: u64,
    pub power_losses: u64,
    pub torn_writes: u64,
    pub all_lose_power: u64,
    pub pauses: u64,
    pub failing_syncs: u64,
    pub slow_disks: u64,
    pub one_way_cuts: u64,
    pub isolations: u64,
    pub rings: u64,
    pub swizzles: u64,
    pub full_disks: u64,
    pub slow_links: u64,
    pub resets: u64,
    pub leader_moves: u64,
    pub clock_steps: u64,
}

impl Rates {
    fn draw(mix: &Mix, mut draw: impl FnMut(Range) -> u64) -> Rates {
        Rates {
            kills: draw(mix.kills),
            power_losses: draw(mix.power_losses),
            torn_writes: draw(mix.torn_writes),
            all_lose_power: draw(mix.all_lose_power),
            pauses: draw(mix.pauses),
            failing_syncs: draw(mix.failing_syncs),
            slow_disks: draw(mix.slow_disks),
            one_way_cuts: draw(mix.one_way_cuts),
            isolations: draw(mix.isolations),
            rings: draw(mix.rings),
            swizzles: draw(mix.swizzles),
            full_disks: draw(mix.full_disks),
            slow_links: draw(mix.slow_links),
            resets: draw(mix.resets),
            leader_moves: draw(mix.leader_moves),
            clock_steps: draw(mix.clock_steps),
        }
    }
}

/// The fixed parameters of one simulation.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub mix: String,
    pub mutant: Option<Mutant>,
    /// The number of machines, including those that join the cluster later.
    pub node_count: u64,
    pub initial_nodes: u64,
    pub roles: Vec<(Role, StorageShard)>,
    /// The number of voters of each journal, as set by `--journal-replicas`.
    pub voters: u32,
    pub repair_after: u64,
    pub script: Vec<Operation>,
    pub journal_retention_bytes: Option<u64>,
    pub slot_page_bytes: usize,
    /// Whether a gain also copies the old versions that do not fit into a page.
    pub pages_history: bool,
    pub tick: u64,
    pub longest_fault_ms: u64,
    pub shards: u32,
    pub clients: usize,
    /// How long faults are injected.
    pub storm: u64,
    pub delay: u64,
    pub loss: u64,
    pub sync: u64,
    pub clock_bound: u64,
    pub clocks_beyond: bool,
    pub has_standbys: bool,
    /// Whether the nodes run the [large workload](crate::large).
    pub has_large: bool,
    /// Whether that workload consists of transactions that read and write a secondary index.
    pub has_index: bool,
    /// The [coordination workloads](crate::coordination) that the nodes run.
    pub subjects: Vec<&'static str>,
    pub changes_placement: bool,
    pub damages_wal: bool,
    pub restores_copies: bool,
    pub scenario: Option<&'static Scenario>,
    /// Whether nodes choose their own ids, as real nodes with certificates do. Their successor ids
    /// need TLS.
    pub has_own_ids: bool,
    /// Whether nodes relay messages. That hides partial partitions, which the protocol must survive
    /// too.
    pub relays: bool,
    /// The one site that injects faults. Otherwise the seed chooses the sites.
    pub only_site: Option<Site>,
    pub regions: Option<Regions>,
    pub rates: Rates,
    pub segment_bytes: u64,
    pub cache_bytes: u64,
    /// How long storage keeps superseded row versions. It must exceed half a second, because the
    /// clients read that far into the past.
    pub retention: u64,
    pub config: Config,
}

pub(crate) fn parse_role(text: &str) -> Result<(Role, StorageShard), String> {
    match [Role::Full, Role::Witness, Role::Gateway].into_iter().find(|role| role.name() == text) {
        Some(role) => Ok((role, StorageShard::ALL)),
        None => Ok((Role::Storage, text.parse()?)),
    }
}

impl Plan {
    /// Chooses a simulation's parameters from `seed`, within the ranges that a fault mix (a named
    /// set of fault rates) allows. `mix` is the name of a built-in mix or the path of a file. If it
    /// is `None`, the seed selects a built-in mix.
    pub fn new(seed: u64, mix: Option<&str>, mutant: Option<Mutant>) -> Result<Plan, String> {
        let mix = mix.or(mutant.and_then(Mutant::mix));
        if let Some(scenario) = table::scenarios().find(|one| Some(one.name) == mix) {
            return Plan::of_scenario(seed, scenario, mutant);
        }
        if let Some(name) = mix {
            let (workload, base) = name.split_once(':').map_or((name, None), |(a, b)| (a, Some(b)));
            let subjects = coordination::subjects_of(workload);
            if !subjects.is_empty() {
                let base = base.or_else(|| {
                    coordination_mixes().nth(seed as usize % coordination_mixes().count())
                });
                return Plan::new(seed, base, mutant).map(|plan| plan.with_subjects(subjects));
            }
        }
        if let Some(rest) = mix.and_then(|name| name.strip_prefix("indexed"))
            && (rest.is_empty() || rest.starts_with(':'))
        {
            return Plan::new(seed, Some(&format!("large{rest}")), mutant).map(Plan::with_index);
        }
        let base = match mix {
            Some("large") => large_mixes().nth(seed as usize % large_mixes().count()),
            other => other.and_then(|name| name.strip_prefix("large:")),
        };
        if base.is_some() {
            return Plan::new(seed, base, mutant).map(Plan::with_large);
        }
        let (name, text) = match mix {
            None => {
                let (name, text) = MIXES[(seed % MIXES.len() as u64) as usize];
                (name.to_owned(), text.to_owned())
            }
            Some(wanted) => {
                match MIXES
                    .iter()
                    .chain([&STANDBYS, &SICK, &FOLLOWERS, &GAINS, &TENANTS, &DAMAGE, &DISTANT])
                    .chain([&OLD_COPIES, &LINKS, &TRANSIT])
                    .chain(&SCALING)
                    .find(|(name, _)| *name == wanted)
                {
                    Some((name, text)) => ((*name).to_owned(), (*text).to_owned()),
                    None => {
                        let text = std::fs::read_to_string(wanted)
                            .map_err(|error| format!("{wanted}: no such plan ({error})"))?;
                        (wanted.to_owned(), text)
                    }
                }
            }
        };
        let mut mix: Mix = toml::from_str(&text).map_err(|error| format!("{name}: {error}"))?;
        if mix.damages_wal {
            let least = if mix.restores_copies { 3 } else { 1 };
            mix.nodes = [[3, 3, 3, least, 3, 4, 3, 3, 3, 5][seed as usize % 10]; 2];
            if seed % 5 == 1 {
                mix.roles = ["full", "full", "witness"].map(str::to_owned).into();
            }
        }
        Plan::draw(seed, name, &mix, mutant)
    }

    /// Three nodes with one journal and no random faults, unless the scenario adjusts that.
    fn of_scenario(
        seed: u64,
        scenario: &'static Scenario,
        mutant: Option<Mutant>,
    ) -> Result<Plan, String> {
        let mix = Mix {
            shards: [1, 1],
            clients: [3, 3],
            storm_seconds: [u64::from(scenario.clients == Clients::During); 2],
            tick_ms: 10,
            delay_ms: [1, 10],
            ..Mix::default()
        };
        let mut plan = Plan::draw(seed, scenario.name.to_owned(), &mix, mutant)?;
        plan.scenario = Some(scenario);
        (scenario.adjust)(&mut plan);
        Ok(plan)
    }

    /// Gives the plan `all` full nodes, of which `initial` form the cluster.
    pub(crate) fn set_nodes(&mut self, initial: u64, all: u64) {
        self.initial_nodes = initial;
        self.node_count = all;
        self.roles = vec![(Role::Full, StorageShard::ALL); all as usize];
    }

    fn draw(seed: u64, name: String, mix: &Mix, mutant: Option<Mutant>) -> Result<Plan, String> {
        if mix.nodes[0] < 1 || mix.nodes[1] > 9 || mix.shards[0] < 1 || mix.shards[1] > 8 {
            return Err(format!("{name}: 1 to 9 nodes and 1 to 8 shards"));
        }
        if !10_u64.is_multiple_of(mix.tick_ms) || mix.longest_fault_ms < 20 {
            return Err(format!(
                "{name}: tick_ms must divide 10, and longest_fault_ms be at least 20"
            ));
        }
        let mut random = Random::new(seed);
        let mut draw = |range: Range| random.between(range[0], range[1].max(range[0]));
        let rates = Rates::draw(mix, &mut draw);
        let (initial_nodes, shards, clients) =
            (draw(mix.nodes), draw(mix.shards) as u32, draw(mix.clients) as usize);
        let (storm, delay, loss) =
            (draw(mix.storm_seconds) * SECOND, draw(mix.delay_ms) * MILLI, draw(mix.loss));
        let (sync, clock_bound) = (draw(mix.sync_ms) * MILLI, draw(mix.clock_bound_ms) * MILLI);
        let node_count = initial_nodes.max(mix.roles.len() as u64);
        let role = |index: usize| parse_role(mix.roles.get(index).map_or("full", String::as_str));
        let roles = (0..node_count as usize).map(role).collect::<Result<_, _>>()?;
        if !mix.script.iter().all(|operation| operation.is_valid(node_count)) {
            return Err(format!("{name}: the script must name machines 1 to {node_count}"));
        }
        let voters = match initial_nodes {
            _ if !mix.voters.is_empty() => random.pick(&mix.voters),
            ..5 => 3,
            5 => 5,
            _ => 6,
        };
        // If the fault mix limits journal retention, use small WAL segments, because the log is
        // trimmed only in whole segments.
        let segment_kib: &[u64] =
            if mix.journal_retention_bytes.is_some() { &[16] } else { &[32, 64, 256] };
        // A vote must stay valid while it travels between regions.
        let shortest_stride = 5 * mix.distance_ms[1];
        let stride = random.pick(&[100_u64, 300, 1_000]).max(shortest_stride) * MILLI;
        let config = Config {
            stride_nanos: stride,
            minimum_room_nanos: stride / 4,
            history_age_nanos: random.pick(&[20, 360]) * SECOND,
            assumed_keep_nanos: random.pick(&[2, 10]) * SECOND,
            max_in_flight: random.pick(&[1, 2, 8]),
            mutation: match mutant {
                Some(Mutant::Adjudicator(mutation)) => Some(mutation),
                _ => None,
            },
            ..Config::default()
        };
        Ok(Plan {
            seed,
            mix: name,
            mutant,
            node_count,
            initial_nodes,
            roles,
            voters,
            repair_after: mix.repair_after_ms * MILLI,
            script: mix.script.clone(),
            journal_retention_bytes: mix.journal_retention_bytes,
            slot_page_bytes: mix.slot_page_bytes,
            pages_history: mix.pages_history,
            tick: mix.tick_ms * MILLI,
            longest_fault_ms: mix.longest_fault_ms,
            shards,
            clients,
            storm,
            delay,
            loss,
            sync,
            clock_bound,
            clocks_beyond: random.per_mille(mix.clocks_beyond),
            has_standbys: mix.standbys,
            has_large: false,
            has_index: false,
            subjects: Vec::new(),
            changes_placement: mix.changes_placement,
            damages_wal: mix.damages_wal,
            restores_copies: mix.restores_copies,
            scenario: None,
            has_own_ids: seed.is_multiple_of(2),
            relays: seed % 4 < 2,
            only_site: None,
            regions: Regions::draw(seed, mix),
            rates,
            segment_bytes: random.pick(segment_kib) << 10,
            cache_bytes: random.pick(&[2 << 10, 1 << 20]),
            retention: random.pick(&mix.retention_seconds) * SECOND,
            config,
        })
    }

    /// Makes time for the large workload, whose transactions take seconds, and lets some of them
    /// outlast the conflict history.
    fn with_large(mut self) -> Plan {
        self.config.history_age_nanos = Random::new(!self.seed).pick(&[300, 1_000, 20_000]) * MILLI;
        let storm = if self.script.is_empty() { 20 * SECOND } else { self.storm };
        Plan { has_large: true, clients: 1, storm, tick: 10 * MILLI, ..self }
    }

    /// Lets some transactions outlast the adjudicators' log of index entries.
    fn with_index(mut self) -> Plan {
        self.config.max_entry_bytes = Random::new(self.seed.rotate_left(4)).pick(&[100, 1 << 20]);
        Plan { has_index: true, ..self }
    }

    /// Makes time for the coordination workloads, whose leases last seconds.
    fn with_subjects(self, subjects: Vec<&'static str>) -> Plan {
        let storm = if self.script.is_empty() { 15 * SECOND } else { self.storm };
        // Only commits of user rows from other regions shorten the lead.
        let clients = if self.has_short_lead() { 3 } else { 1 };
        Plan { subjects, clients, storm, tick: self.tick.max(5 * MILLI), ..self }
    }

    /// Short, so that nodes also abort large transactions that are only slow. In a scenario, it
    /// outlasts every step but the wait for its end.
    pub fn large_commit_lease(&self) -> Duration {
        if self.scenario.is_some() {
            return Duration::from_secs(10);
        }
        Duration::from_millis(Random::new(self.seed.rotate_left(8)).pick(&[500, 1_000, 3_000]))
    }

    /// The part that this simulation's deliberate bug leaves out of commit requests, if any.
    pub fn omission(&self) -> Option<Omission> {
        match self.mutant {
            Some(Mutant::Request(omission)) => Some(omission),
            _ => None,
        }
    }

    /// Whether leaders may use the short timestamp lead, and clients read above the watermark.
    pub fn has_short_lead(&self) -> bool {
        [DISTANT.0, LINKS.0].contains(&self.mix.as_str())
    }

    /// Whether all nodes must agree on the commits.
    pub fn has_one_history(&self) -> bool {
        !self.has_standbys && self.scenario.is_none_or(|it| it.clients != Clients::Never)
    }

    pub fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Whether the script destroys nodes and leaves the repair to the cluster.
    pub fn relies_on_repair(&self) -> bool {
        use Operation::{LoseDuringMove, LoseVoter, ZoneOutage, ZoneOutageDuringMove};
        self.script.iter().any(|one| {
            matches!(one, LoseVoter | ZoneOutage | LoseDuringMove | ZoneOutageDuringMove)
        })
    }

    /// The machines' numbers.
    pub fn nodes(&self) -> impl DoubleEndedIterator<Item = u64> + use<> {
        1..=self.node_count
    }
}
