//! Stores the commit timestamp of each transaction under its id, and removes it after the retention.
//!
//! Most ids begin with their time, so `Outcomes` is nearly in the order of expiry, and a *sweep* removes
//! its front. The other ids are also listed in the queue `OutcomeTimes`, which may list any id.
//!
//! # Rules
//!
//! 1. An id is *timed* if its time is within [`SKEW_NANOS`] of its commit.
//! 2. The sweep stays that far behind the expiry. So a timed id has expired when the sweep reaches it, and
//!    none is added behind the sweep.
//! 3. Any other id may lie anywhere, so the sweep checks the commit timestamp before it removes an outcome.
//!
//! The position of the sweep is not stored. After a crash it begins again at the first remaining id.

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{OUTCOME_TABLE, PRIMARY_INDEX, prefix};
use protocol::threshold::Threshold;

use crate::buffer::segment::Commit;
use crate::collect::{Queue, collect_outcomes};
use crate::engine::{EngineError, KeyRange, KvEngine, Space, WriteBatch};
use crate::layout::{decode_timestamp, encode_timestamp, outcome_key, timed_key};

/// The most transaction ids in one record of `OutcomeTimes`.
const OUTCOMES_PER_RECORD: Threshold = Threshold::new(256, 1..=8);
const SKEW_NANOS: u64 = 60_000_000_000;
/// A version 7 UUID begins with its Unix time in milliseconds, in this many bytes.
const TIME_BYTES: usize = 6;
const NANOS_PER_MILLI: u64 = 1_000_000;

fn is_timed(Commit { id, tau, .. }: &Commit) -> bool {
    let millis = (id.0.as_u128() >> (u128::BITS as usize - 8 * TIME_BYTES)) as u64;
    id.0.get_version_num() == 7
        && millis.saturating_mul(NANOS_PER_MILLI).abs_diff(tau.0) <= SKEW_NANOS
}

/// The key below which all timed ids have committed by `until`.
fn sweep_end(until: Timestamp) -> Bytes {
    let millis = (until.minus_nanos(SKEW_NANOS).0 / NANOS_PER_MILLI).to_be_bytes();
    [&prefix(OUTCOME_TABLE, PRIMARY_INDEX)[..], &millis[millis.len() - TIME_BYTES..]]
        .concat()
        .into()
}

/// Adds the outcomes of `commits`, whose timestamps ascend, to `batch`.
pub fn store(commits: &[Commit], batch: &mut WriteBatch) {
    for Commit { id, tau, .. } in commits {
        batch.put(Space::Outcomes, &outcome_key(*id), &[&encode_timestamp(*tau)]);
    }
    let queued = Vec::from_iter(commits.iter().filter(|commit| !is_timed(commit)));
    for (commits, number) in queued.chunks(OUTCOMES_PER_RECORD.get()).zip(0..) {
        let ids = Vec::from_iter(commits.iter().map(|commit| &commit.id.0.as_bytes()[..]));
        batch.put(Space::OutcomeTimes, &timed_key(commits[commits.len() - 1].tau, number), &ids);
    }
}

/// How far the expired outcomes are removed.
pub struct Expiry {
    queue: Queue,
    /// The key at which the sweep continues.
    next: Bytes,
}

impl Default for Expiry {
    fn default() -> Expiry {
        Expiry { queue: Queue::new(Space::OutcomeTimes), next: sweep_end(Timestamp::ZERO) }
    }
}

impl Expiry {
    /// Whether [`Expiry::step`] may have work. This does not read the engine.
    pub fn is_due(&self, until: Timestamp) -> bool {
        self.queue.is_due(until) || self.next < sweep_end(until)
    }

    /// Removes up to about `most` outcomes of commits at or before `until`, and returns their number.
    pub fn step(
        &mut self,
        engine: &dyn KvEngine,
        (until, most): (Timestamp, u64),
    ) -> Result<u64, EngineError> {
        if self.queue.is_due(until) {
            return collect_outcomes(engine, &mut self.queue, (until, most));
        }
        let mut next = sweep_end(until).max(self.next.clone());
        let range = KeyRange::all(Space::Outcomes).within(&self.next, Some(&next));
        let mut pairs = range.pairs(engine.view().as_ref());
        let (mut batch, mut visited) = (WriteBatch::new(), 0);
        while let Some((key, stored)) = pairs.next()? {
            if visited >= most {
                next = Bytes::copy_from_slice(key);
                break;
            }
            visited += 1;
            if decode_timestamp(stored)? <= until {
                batch.remove(Space::Outcomes, key);
            }
        }
        if !batch.is_empty() {
            engine.write(&batch)?;
        }
        self.next = next;
        Ok(batch.len() as u64)
    }
}
