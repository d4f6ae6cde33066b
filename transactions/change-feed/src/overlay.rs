//! The row versions between the transactions that a standby has applied in one commit.

use std::collections::HashMap;

use bytes::Bytes;
use encoding::deltas::add_to_columns;
use protocol::Timestamp;
use protocol::transaction::{DecidedTransaction, Delta};
use types::SqlResult;

/// The effect on one key of all transactions up to `tau`.
#[derive(Clone, Default)]
struct Version {
    tau: Timestamp,
    /// The last write, if there is one.
    written: Option<Option<Bytes>>,
    /// The sums of the increments after it.
    sums: Vec<Delta>,
}

/// Its timestamps are those of the primary.
pub struct Overlay(HashMap<Bytes, Vec<Version>>);

impl Overlay {
    pub(crate) fn new(commits: &[DecidedTransaction]) -> Overlay {
        let mut by_key = HashMap::<Bytes, Vec<Version>>::new();
        for commit in commits {
            let (tau, share) = (commit.tau_commit, |part| commit.writes.share(part));
            for write in &commit.writes {
                let written = Some(write.value.map(share));
                let version = Version { tau, written, sums: Vec::new() };
                by_key.entry(share(write.key)).or_default().push(version);
            }
            for row in &commit.row_deltas {
                let versions = by_key.entry(row.key.clone()).or_default();
                let mut next = Version { tau, ..versions.last().cloned().unwrap_or_default() };
                for delta in &row.deltas {
                    match next.sums.iter_mut().find(|sum| sum.column == delta.column) {
                        Some(sum) => sum.amount = sum.amount.wrapping_add(delta.amount),
                        None => next.sums.push(*delta),
                    }
                }
                versions.push(next);
            }
        }
        Overlay(by_key)
    }

    /// The value of `key` at `tau`. `stored` is its value before the standby's commit.
    pub fn get(
        &self,
        key: &[u8],
        tau: Timestamp,
        stored: Option<Bytes>,
    ) -> SqlResult<Option<Bytes>> {
        let versions = self.0.get(key).map_or(&[][..], Vec::as_slice);
        let Some(version) = versions[..versions.partition_point(|one| one.tau <= tau)].last()
        else {
            return Ok(stored);
        };
        match version.written.clone().unwrap_or(stored) {
            Some(row) if !version.sums.is_empty() => {
                let amounts = version.sums.iter().map(|sum| (sum.column, sum.amount));
                Ok(Some(add_to_columns(&row, amounts)?.into()))
            }
            row => Ok(row),
        }
    }
}
