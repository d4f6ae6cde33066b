//! The parameters that a seed determines: cluster size, fault rates, adjudicator limits and
//! workload size.

use adjudicator::{Config, Mutation};

use crate::random::Random;
use crate::request::Omission;

pub const MICRO: u64 = 1_000;
pub const MILLI: u64 = 1_000_000;
pub const SECOND: u64 = 1_000_000_000;

/// How transactions get their snapshot and when they are acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The rule that a multi-node cluster uses. `tau_start` is the clock's `latest` bound, reads
    /// wait for the watermark, and a commit is acknowledged once the clock's `earliest` bound has
    /// passed `tau_commit`.
    Clock,
    /// The rule of a single node: `tau_start` is the watermark, and a commit is acknowledged once
    /// storage has applied it.
    Watermark,
}

/// A deliberately injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Deliberate bug: one rule of the adjudicator is disabled.
    Adjudicator(Mutation),
    /// Deliberate bug: an append is reported as durable before a quorum has it.
    AcknowledgeBeforeQuorum,
    /// Deliberate bug: a replica advances its watermark without waiting for the journal with the
    /// highest id.
    IgnoreOneJournal,
    /// Deliberate bug: each commit request omits the given part.
    Request(Omission),
    /// Deliberate bug: the journal accepts appends from a deposed leader.
    FencedLeaderAppends,
    /// Deliberate bug: a commit whose outcome is unknown is sent again as a new transaction.
    RetryUnknown,
    /// Deliberate bug: a replica skips a journal entry after a restart.
    SkipAfterRestart,
    /// Deliberate bug: read-only transactions use an old `tau_start`.
    CachedSnapshot,
    /// Deliberate bug: transactions are applied in arrival order instead of timestamp order.
    MergeByArrival,
    /// Deliberate bug: applied rows survive a crash but the watermark does not, so deltas are
    /// applied twice.
    ApplyAgain,
    /// Deliberate bug: a commit is acknowledged without the commit wait.
    SkipCommitWait,
    /// Deliberate bug: a read-only transaction is acknowledged without waiting until the timestamp
    /// of the last commit in its snapshot is in the past.
    SkipSnapshotWait,
    /// Deliberate bug: a READ COMMITTED transaction misses some changes to its locked rows. It
    /// looks for changes since its latest snapshot, instead of since the time when it read the
    /// rows.
    TrustLocks,
}

/// The parameters of one simulation.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub mutant: Option<Mutant>,
    pub rule: Rule,
    pub nodes: usize,
    pub shards: u32,
    pub clients: usize,
    pub transactions: usize,
    /// The maximum network delay, in nanoseconds.
    pub delay: u64,
    /// The maximum duration of a disk sync, in nanoseconds.
    pub sync: u64,
    pub loss: u64,
    pub duplication: u64,
    /// The probability that an append's result is unknown, in thousandths.
    pub unknown_results: u64,
    pub crashes: u64,
    pub elections: u64,
    pub cuts: u64,
    pub clock_steps: u64,
    pub clock_bound: u64,
    /// How far commit timestamps may run ahead of the clock, in nanoseconds. If it is zero, leaders
    /// also do not push closed timestamps to other nodes, and send them only on request.
    pub lead: u64,
    /// Whether the simulated clocks may be off by more than their declared error bound.
    pub clocks_beyond: bool,
    /// Whether all faults except clock offset and drift are disabled.
    pub calm: bool,
    /// The length of the phase in which faults are injected.
    pub fault_duration: u64,
    pub config: Config,
}

impl Plan {
    pub fn new(seed: u64, mutant: Option<Mutant>) -> Plan {
        let mut random = Random::new(seed);
        let rule = if random.per_mille(250) { Rule::Watermark } else { Rule::Clock };
        let nodes = if rule == Rule::Watermark { 1 } else { random.between(2, 4) as usize };
        let calm = random.per_mille(150);
        let mut rate =
            |most: u64| if calm || random.per_mille(300) { 0 } else { random.below(most) };
        let (loss, duplication, unknown_results) = (rate(120), rate(150), rate(100));
        let (crashes, elections, cuts, clock_steps) = (rate(5), rate(6), rate(5), rate(4));
        let stride = random.pick(&[40, 150, 1_000]) * MILLI;
        let config = Config {
            stride_nanos: stride,
            minimum_room_nanos: stride / 4,
            lead_nanos: random.pick(&[0, 0, 20]) * MILLI,
            history_age_nanos: random.pick(&[2, 30]) * SECOND,
            assumed_keep_nanos: random.pick(&[1, 10]) * SECOND,
            max_keys: random.pick(&[64, 4_096]),
            max_outcomes: 4_096,
            max_tables: 64,
            max_in_flight: random.pick(&[1, 2, 8]),
            mutation: match mutant {
                Some(Mutant::Adjudicator(mutation)) => Some(mutation),
                _ => None,
            },
            ..Config::default()
        };
        Plan {
            seed,
            mutant,
            rule,
            nodes,
            calm,
            shards: random.between(1, 4) as u32,
            clients: random.between(3, 8) as usize,
            transactions: random.between(20, 60) as usize,
            delay: random.pick(&[1, 10, 80]) * MILLI,
            sync: random.pick(&[1, 5, 50]) * MILLI,
            loss: if rule == Rule::Watermark { 0 } else { loss },
            duplication,
            unknown_results,
            crashes,
            elections,
            cuts: if rule == Rule::Watermark { 0 } else { cuts },
            clock_steps,
            clock_bound: random.pick(&[1, 10, 100]) * MILLI,
            clocks_beyond: random.per_mille(120),
            fault_duration: random.between(1, 4) * SECOND,
            lead: random.pick(&[0, 20, 100]) * MILLI,
            config,
        }
    }

    pub fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// If the injected bug omits a part of each commit request, returns that part.
    pub fn omission(&self) -> Option<Omission> {
        match self.mutant {
            Some(Mutant::Request(omission)) => Some(omission),
            _ => None,
        }
    }

    /// Whether each transaction must see all commits acknowledged before it began.
    pub fn strong(&self) -> bool {
        self.rule == Rule::Watermark || !self.clocks_beyond
    }
}
