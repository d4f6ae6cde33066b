//! Metrics of one shard.

use metrics::{Counter, Gauge, counter, gauge};
use protocol::ShardId;
use protocol::transaction::{Outcome, Refusal};

use crate::machine::Sizes;

/// Metric handles, registered once per shard.
pub(crate) struct Metrics {
    commits: Counter,
    unknown: Counter,
    data: Counter,
    schema: Counter,
    too_old: Counter,
    fenced: Counter,
    expired: Counter,
    unavailable: Counter,
    closed_timestamps: Counter,
    entries: Counter,
    keys: Gauge,
    outcomes: Gauge,
    fences: Gauge,
    waiting: Gauge,
    lead: Gauge,
}

impl Metrics {
    pub fn new(shard: ShardId) -> Metrics {
        let shard = shard.to_string();
        let refusals = |reason: &'static str| counter!("quorate_adjudicator_refusals_total", "shard" => shard.clone(), "reason" => reason);
        Metrics {
            commits: counter!("quorate_adjudicator_commits_total", "shard" => shard.clone()),
            unknown: counter!("quorate_adjudicator_unknown_total", "shard" => shard.clone()),
            data: refusals("data"),
            schema: refusals("schema"),
            too_old: refusals("too_old"),
            fenced: refusals("fenced"),
            expired: refusals("expired"),
            unavailable: refusals("unavailable"),
            closed_timestamps: counter!("quorate_adjudicator_promises_total", "shard" => shard.clone()),
            entries: counter!("quorate_adjudicator_entries_total", "shard" => shard.clone()),
            keys: gauge!("quorate_adjudicator_memory_keys", "shard" => shard.clone()),
            outcomes: gauge!("quorate_adjudicator_outcomes", "shard" => shard.clone()),
            fences: gauge!("quorate_adjudicator_fences", "shard" => shard.clone()),
            waiting: gauge!("quorate_adjudicator_waiting", "shard" => shard.clone()),
            lead: gauge!("quorate_adjudicator_lead_seconds", "shard" => shard),
        }
    }

    pub fn outcome(&self, outcome: &Outcome) {
        let counter = match outcome {
            Outcome::Committed { .. } => &self.commits,
            Outcome::Unknown { .. } => &self.unknown,
            Outcome::Refused(Refusal::Data { .. }) => &self.data,
            Outcome::Refused(Refusal::Schema { .. }) => &self.schema,
            Outcome::Refused(Refusal::TooOld { .. }) => &self.too_old,
            Outcome::Refused(Refusal::Fenced { .. }) => &self.fenced,
            Outcome::Refused(Refusal::Expired) => &self.expired,
            Outcome::Refused(Refusal::Unavailable { .. } | Refusal::DiskFull) => &self.unavailable,
            // These refusals happen before a request reaches an adjudicator, so they are not
            // counted here.
            Outcome::Refused(Refusal::KeyTooLong { .. } | Refusal::ReadOnly) => return,
        };
        counter.increment(1);
    }

    pub fn closed_timestamp(&self) {
        self.closed_timestamps.increment(1);
    }

    pub fn entry(&self) {
        self.entries.increment(1);
    }

    pub fn lead(&self, nanos: u64) {
        self.lead.set(nanos as f64 / 1e9);
    }

    pub fn sizes(&self, sizes: Sizes) {
        self.keys.set(sizes.keys as f64);
        self.outcomes.set(sizes.outcomes as f64);
        self.fences.set(sizes.fences as f64);
        self.waiting.set(sizes.waiting as f64);
    }
}
