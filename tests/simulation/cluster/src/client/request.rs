//! Builds a transaction's commit request. To inject a deliberate bug, a part of the request can be
//! left out.

use protocol::transaction::{Check, CommitRequest, ConflictClass, Delta, RowDelta, Write};
use protocol::{Timestamp, TransactionId};
use uuid::Uuid;

use super::work::{COUNTERS, Intents, NAMES, encode_key};

/// A part of a commit request that is left out as a deliberate bug, to test that the checkers
/// notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omission {
    /// The request omits the conflict checks on keys that the transaction does not write.
    Checks,
    /// Unique keys are written without a conflict check.
    UniqueKeys,
    /// The request omits the table definitions that the transaction depends on.
    Definitions,
    /// A write that sets a counter's value is sent with the conflict class of a delta, so it does
    /// not conflict with concurrent increments.
    Sets,
}

impl Intents {
    /// Builds the commit request, with `number` as the transaction id.
    pub fn request(
        &self,
        number: usize,
        tau_start: Timestamp,
        omission: Option<Omission>,
    ) -> CommitRequest {
        let left_out = |what| omission == Some(what);
        let is_within = |key: u64, keys: (u64, u64)| (keys.0..=keys.1).contains(&key);
        let class = |key: u64, class: ConflictClass| match class {
            _ if left_out(Omission::UniqueKeys) && is_within(key, NAMES) => None,
            _ if left_out(Omission::Sets) && is_within(key, COUNTERS) => Some(ConflictClass::Delta),
            class => Some(class),
        };
        let writes = self.writes.iter().map(|(key, (value, written))| Write {
            key: encode_key(*key),
            value: value.clone(),
            class: class(*key, *written),
        });
        let row_deltas = self.row_deltas.iter().map(|(key, amount)| RowDelta {
            key: encode_key(*key),
            deltas: vec![Delta { column: 0, amount: *amount }],
        });
        let checks =
            self.checks.iter().map(|(key, class)| Check { key: encode_key(*key), class: *class });
        CommitRequest {
            id: TransactionId(Uuid::from_u128(number as u128)),
            tau_start,
            writes: writes.collect(),
            row_deltas: row_deltas.collect(),
            checks: if left_out(Omission::Checks) { Vec::new() } else { checks.collect() },
            ranges: Vec::new(),
            schema: if left_out(Omission::Definitions) { Vec::new() } else { self.schema.clone() },
        }
    }
}
