//! The request to skip the ids that lost commits may have used, and its progress.
//!
//! # Rules
//!
//! 1. Whatever loses commits stores a [`Skip`] in one row, before any session can write. A failover
//!    does so in the commit that promotes the standby.
//! 2. While that row is unfinished, no node reserves ids: see [`reserve_after_skip`]. No earlier
//!    reservation is in use, because a loss changes the epoch or restarts every node.
//! 3. Any node advances the counters, in batches. Each batch also moves the row's cursor, so no
//!    counter is advanced twice or left out.
//!
//! # A crash, step by step
//!
//! Node 1 promotes its cluster, advances 3,000 of 5,000 sequences, and dies. A `nextval` on node 2
//! waits. Node 2's job worker finds the row, and advances the other 2,000. The `nextval` then
//! returns a value beyond the skip.
//!
//! The row is archived and replicated, so a successor finishes the skip too. Nodes that do not
//! know the row never read it, so it needs no `Feature`.
//!
//! Upholds: Q1

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use commit::{Committer, errors};
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, SEQUENCE_TABLE, prefix};
use protocol::storage::ReadStorage;
use protocol::transaction::{ConflictClass, Write};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

/// The first byte of the row's key in `SEQUENCE_TABLE`.
const TAG: u8 = 3;
/// The skip without a loss window. It covers the blocks that nodes had reserved, and a lost node
/// that goes on writing for a while.
const LEAST_VALUES: u64 = 10_000_000;
/// How many values a sequence is assumed to have given out in each second of the loss window.
const VALUES_PER_SECOND: u64 = 100_000;
/// How many limited sequences a [`Summary`] names.
const NAMED_MAX: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    Failover,
    Restore,
    QuorumRecovery,
    WalReset,
}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Cause::Failover => "failover",
            Cause::Restore => "restore",
            Cause::QuorumRecovery => "quorum recovery",
            Cause::WalReset => "WAL reset",
        })
    }
}

/// The ids to skip after one loss of commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    /// A random number, by which a repeated request is recognized.
    pub id: u64,
    pub cause: Cause,
    /// How many values each sequence skips, if its range allows.
    pub values: u64,
    /// False if the operator has chosen `values`.
    pub is_estimate: bool,
}

impl Skip {
    /// The skip after losing the commits of the last `window_seconds`. `chosen` is the value of
    /// `--skip-sequences`; the result is `None` if that is 0.
    pub fn new(cause: Cause, window_seconds: f64, chosen: Option<u32>) -> Option<Skip> {
        // The conversion saturates, and turns a negative window into 0.
        let in_window = (window_seconds.ceil() as u64).saturating_mul(VALUES_PER_SECOND);
        let values = chosen.map_or(in_window.saturating_add(LEAST_VALUES), u64::from);
        let skip = Skip { id: rand::random(), cause, values, is_estimate: chosen.is_none() };
        (values > 0).then_some(skip)
    }

    /// The write that requests this skip in a transaction with the snapshot `tau`. `None` if it has
    /// been requested already.
    pub fn request(self, storage: &dyn ReadStorage, tau: Timestamp) -> SqlResult<Option<Write>> {
        let earlier = Progress::read(storage, tau)?;
        if earlier.as_ref().is_some_and(|earlier| earlier.skip.id == self.id) {
            return Ok(None);
        }
        // An unfinished skip is replaced, so this one must cover both losses.
        let owed = earlier.filter(Progress::is_unfinished).map_or(0, |one| one.skip.values);
        let skip = Skip { values: self.values.saturating_add(owed), ..self };
        Ok(Some(Progress { skip, next: Some(0), summary: Summary::new(skip) }.write()))
    }
}

/// Positions that counters are known to have reached in the lost commits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    pub sequences: BTreeMap<Oid, i64>,
    pub object: Option<Oid>,
    pub large_object: Option<Oid>,
}

/// A sequence whose range had no room for the whole skip.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limited {
    /// The name, with its database and schema.
    pub sequence: String,
    /// How many values it skips.
    pub values: u64,
}

/// What a skip does, as commands and the event log report it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Each sequence that is not limited skips at least this many values.
    pub values: u64,
    pub sequences: u64,
    pub limited: u64,
    /// The limited sequences that skip the fewest values.
    pub most_limited: Vec<Limited>,
}

impl Summary {
    pub fn new(skip: Skip) -> Summary {
        Summary { values: skip.values, sequences: 0, limited: 0, most_limited: Vec::new() }
    }

    pub fn note_limited(&mut self, sequence: &str, values: u64) {
        self.limited += 1;
        let place = self.most_limited.partition_point(|other| other.values <= values);
        self.most_limited.insert(place, Limited { sequence: sequence.to_owned(), values });
        self.most_limited.truncate(NAMED_MAX);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { values, sequences, limited, most_limited } = self;
        write!(formatter, "sequences skip at least {values} values")?;
        if *limited == 0 {
            return Ok(());
        }
        let describe = |one: &Limited| format!("{} skips {}", one.sequence, one.values);
        let named = Vec::from_iter(most_limited.iter().map(describe)).join(", ");
        write!(formatter, ", but the range limits {limited} of {sequences}: {named}")?;
        if *limited > most_limited.len() as u64 {
            formatter.write_str(", and the others no less")?;
        }
        Ok(())
    }
}

/// The stored row. It stays when the skip has finished, for its summary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub skip: Skip,
    /// The sequences from this OID on have yet to skip. `None` once everything is done.
    pub next: Option<Oid>,
    pub summary: Summary,
}

fn key() -> Bytes {
    [&prefix(SEQUENCE_TABLE, PRIMARY_INDEX)[..], &[TAG]].concat().into()
}

impl Progress {
    /// A damaged row counts as absent, so that it stops neither a failover nor the intact sequences.
    pub fn read(storage: &dyn ReadStorage, tau: Timestamp) -> SqlResult<Option<Progress>> {
        match storage.get(&key(), tau).map_err(errors::from_read) {
            Ok(row) => Ok(row.and_then(|row| postcard::from_bytes(&row).ok())),
            Err(error) if error.sqlstate() == sqlstate::DATA_CORRUPTED => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub fn is_unfinished(&self) -> bool {
        self.next.is_some()
    }

    pub fn write(&self) -> Write {
        let value = postcard::to_vec(self).expect("plain data");
        Write { key: key(), value: Some(value.into()), class: Some(ConflictClass::Exclusive) }
    }
}

/// Runs `make`, a reservation of ids, as an internal transaction whose snapshot has no unfinished
/// skip. Waits for such a snapshot.
pub async fn reserve_after_skip<T>(
    storage: &dyn ReadStorage,
    committer: &Arc<Committer>,
    make: impl Fn(Timestamp) -> SqlResult<(Vec<Write>, T)>,
) -> SqlResult<T> {
    loop {
        let must_wait = AtomicBool::new(false);
        let checked = |tau| {
            if Progress::read(storage, tau)?.is_some_and(|progress| progress.is_unfinished()) {
                must_wait.store(true, Ordering::Relaxed);
                let message = "the ids of lost commits are being skipped";
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            make(tau)
        };
        match committer.run_internal_transaction(checked).await {
            Err(_) if must_wait.load(Ordering::Relaxed) => {}
            result => return result,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skip_grows_with_the_loss_window_unless_it_is_chosen() {
        let values = |window, chosen| Skip::new(Cause::Failover, window, chosen).map(|s| s.values);
        assert_eq!(values(-5.0, None), Some(10_000_000));
        assert_eq!(values(59.5, None), Some(16_000_000));
        assert_eq!(values(f64::MAX, None), Some(u64::MAX));
        assert_eq!(values(59.5, Some(7)), Some(7));
        assert_eq!(values(59.5, Some(0)), None);
    }

    #[test]
    fn progress_row_keeps_its_format() {
        let skip = Skip { id: 9, cause: Cause::WalReset, values: 5, is_estimate: true };
        let mut summary = Summary::new(skip);
        summary.note_limited("s", 2);
        let row = Progress { skip, next: Some(7), summary }.write().value.expect("a value");
        assert_eq!(row[..], [9, 3, 5, 1, 1, 7, 5, 0, 1, 1, 1, b's', 2]);
    }
}
