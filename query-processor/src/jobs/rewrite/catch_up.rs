//! The later passes of an online table rewrite, which copy the rows that have changed meanwhile.
//!
//! A row that has kept its large values is updated in place, so the work for a changed counter does
//! not depend on the size of its row. Any other row is removed from the new table and inserted again.
//!
//! Old row versions are stored by time and not by key, so each can cost a disk read. A pass reads the
//! old version of a row only where it needs it, or it would not keep up with the writers.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use commit::staged::storage::watched_keys;
use encoding::references::{has_references, references};
use executor::large_values::{LargeValues, Wanted};
use protocol::Timestamp;
use protocol::storage::ReadStorage;
use protocol::threshold::Threshold;
use types::{SqlError, SqlResult, sqlstate};

use super::step::{Pairs, Step};
use super::{Rewrite, STEP_BYTES, STEP_ROWS, Stop, rows_of};
use crate::errors;
use crate::jobs::attempts::until_available;

/// The number of rows that are read with one request, before their large values.
const READ_ROWS: usize = 16;
/// A step stops reading after this time, so that the job reports progress also on a slow disk.
const READ_TIME: Duration = Duration::from_secs(1);
/// Once a pass finds at most this many changed rows, the rewrite blocks writers and finishes.
const FEW_ROWS: Threshold = Threshold::new(500, 1..=8);
/// After this many passes it blocks writers, however many rows are left.
const MAX_PASSES: usize = 12;

/// The versions of changed rows that are read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Versions {
    Old,
    /// Only for rows that are known to have changed.
    New,
    Both,
    /// Both, but only of the rows that have large values and have kept them all.
    BothIfValuesKept,
}

impl Versions {
    /// Whether the old version of a row must be read, given its new one.
    fn needs_old(self, new: Option<&Bytes>) -> bool {
        match self {
            Versions::Old | Versions::Both => true,
            Versions::New => false,
            Versions::BothIfValuesKept => new.is_some_and(|row| has_references(row)),
        }
    }
}

/// The changed rows among the first `keys` keys of a list.
#[derive(Default)]
struct Changes {
    keys: usize,
    before: Pairs,
    after: Pairs,
    /// With [`Versions::Old`], the keys of the rows that `after` leaves out.
    postponed: Vec<Bytes>,
}

fn keeps_large_values(old: Option<&Bytes>, new: Option<&Bytes>) -> bool {
    old.zip(new)
        .is_some_and(|(old, new)| has_references(old) && references(old).eq(references(new)))
}

/// The old and the new version of each row. An old one that `versions` does not need is `None`.
fn read_versions(
    storage: &dyn ReadStorage,
    keys: &[Bytes],
    (earlier, now): (Timestamp, Timestamp),
    versions: Versions,
) -> SqlResult<Vec<(Option<Bytes>, Option<Bytes>)>> {
    let new = storage.multi_get(keys, now).map_err(errors::from_read)?;
    let needed = keys.iter().zip(&new).filter(|(_, new)| versions.needs_old(new.as_ref()));
    let needed: Vec<Bytes> = needed.map(|(key, _)| key.clone()).collect();
    let mut old = match needed.as_slice() {
        [] => Vec::new(),
        needed => storage.multi_get(needed, earlier).map_err(errors::from_read)?,
    }
    .into_iter();
    let with_old = |new: Option<Bytes>| {
        (if versions.needs_old(new.as_ref()) { old.next().flatten() } else { None }, new)
    };
    Ok(new.into_iter().map(with_old).collect())
}

/// Whether to block the writers, after passes that have found `counts` changed rows. If their number
/// has twice grown by over a tenth, more passes would only make the writers wait longer.
fn should_block_writers(counts: &[usize]) -> bool {
    let has_grown = |before: usize, after: usize| after > before + before / 10;
    let keeps_growing = |[a, b, c]: &[usize; 3]| has_grown(*a, *b) && has_grown(*b, *c);
    counts.len() >= MAX_PASSES
        || counts.last().is_some_and(|last| *last <= FEW_ROWS.get())
        || counts.last_chunk().is_some_and(keeps_growing)
}

impl Rewrite<'_> {
    /// Copies changed rows beside the writers, for as long as that leaves fewer for the last pass.
    pub(super) async fn catch_up_online(&mut self) -> Result<(), Stop> {
        let mut counts = Vec::new();
        while !should_block_writers(&counts) {
            counts.push(self.catch_up().await?);
        }
        Ok(())
    }

    /// Copies the rows that have changed since `copied_until`. Returns their number.
    pub(super) async fn catch_up(&mut self) -> Result<usize, Stop> {
        let services = Arc::clone(&self.system.services);
        let (committer, least) = (&services.committer, self.copied_until);
        let now = until_available(&services, move || committer.fresh_snapshot(least)).await?;
        let pin = services.storage.pin_snapshot(now);
        let (storage, watch) = (Arc::clone(&services.storage), Arc::clone(&self.watch));
        let (rows, interval) = (rows_of(self.definitions.old.table_id), (self.copied_until, now));
        let find =
            move || watched_keys(&storage, &*watch, rows, interval).map_err(errors::from_read);
        let keys = self.system.run(find).await?.ok_or_else(|| {
            SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                "too many rows changed during the table rewrite",
            )
        })?;
        let count = keys.len();
        if count > 0 {
            let others = self.update_in_place(keys, now).await?;
            self.replace_rows(&others, now).await?;
        }
        (self.copied_until, self._pin) = (now, pin);
        Ok(count)
    }

    /// Updates the rows that can keep their copied large values, and returns the other keys.
    async fn update_in_place(
        &mut self,
        mut keys: Vec<Bytes>,
        now: Timestamp,
    ) -> Result<Vec<Bytes>, Stop> {
        let (environment, definitions) =
            (self.begin_with_new_table().await?, Arc::clone(&self.definitions));
        let wanted = self.system.run(move || definitions.read_by_update(&environment)).await?;
        let (mut left, mut updated) = (&keys[..], HashSet::new());
        while !left.is_empty() {
            let Changes { keys, before, after, .. } =
                self.read_changes(left, now, Versions::BothIfValuesKept, &wanted).await?;
            left = &left[keys..];
            if !after.is_empty() {
                let step = Step::Update { before, after };
                updated.extend(self.write(step, 1).await?.updated);
            }
            self.report_if_due().await?;
        }
        keys.retain(|key| !updated.contains(key));
        Ok(keys)
    }

    /// Two rows may have swapped a unique value, so all old versions are removed before any new one
    /// is inserted. That takes two passes, unless all rows fit in one transaction.
    async fn replace_rows(&mut self, keys: &[Bytes], now: Timestamp) -> Result<(), Stop> {
        let wanted = self.definitions.read_by_copy();
        if keys.len() <= STEP_ROWS.get() {
            let changes = self.read_changes(keys, now, Versions::Both, &wanted).await?;
            if changes.keys == keys.len() {
                return self.replace(changes).await;
            }
        }
        let postponed = self.replace_in_steps(keys, now, Versions::Old, &wanted).await?;
        self.replace_in_steps(&postponed, now, Versions::New, &wanted).await.map(drop)
    }

    /// Returns the keys of the rows whose new version remains to be inserted.
    async fn replace_in_steps(
        &mut self,
        mut keys: &[Bytes],
        now: Timestamp,
        versions: Versions,
        wanted: &Wanted,
    ) -> Result<Vec<Bytes>, Stop> {
        let mut postponed = Vec::new();
        while !keys.is_empty() {
            let mut changes = self.read_changes(keys, now, versions, wanted).await?;
            keys = &keys[changes.keys..];
            postponed.append(&mut changes.postponed);
            self.replace(changes).await?;
            self.report_if_due().await?;
        }
        Ok(postponed)
    }

    async fn replace(&mut self, Changes { before, after, .. }: Changes) -> Result<(), Stop> {
        // A large transaction writes keys without changing them, when it inserts in place or resolves
        // a block. A commit for them would write the job's row, and so make the switch fail.
        if !before.is_empty() || !after.is_empty() {
            self.write(Step::Replace { before, after }, 1).await?;
        }
        Ok(())
    }

    /// Reads as many of the first `keys` as fit in one transaction, at `copied_until` and at `now`.
    async fn read_changes(
        &self,
        keys: &[Bytes],
        now: Timestamp,
        versions: Versions,
        wanted: &Wanted,
    ) -> Result<Changes, Stop> {
        let (keys, wanted) = (keys[..keys.len().min(STEP_ROWS.get())].to_vec(), wanted.clone());
        let (storage, earlier) = (Arc::clone(&self.system.services.storage), self.copied_until);
        let read = move || {
            let (mut changes, mut bytes, began) = (Changes::default(), 0, Instant::now());
            for keys in keys.chunks(READ_ROWS) {
                for (key, (old, mut new)) in
                    keys.iter().zip(read_versions(&*storage, keys, (earlier, now), versions)?)
                {
                    changes.keys += 1;
                    let is_left = versions == Versions::BothIfValuesKept
                        && !keeps_large_values(old.as_ref(), new.as_ref());
                    if old == new || is_left {
                        continue;
                    }
                    if new.take_if(|_| versions == Versions::Old).is_some() {
                        changes.postponed.push(key.clone());
                    }
                    for (row, at, rows) in
                        [(old, earlier, &mut changes.before), (new, now, &mut changes.after)]
                    {
                        let Some(row) = row else { continue };
                        let row = LargeValues::in_storage(&storage, at).load(key, row, &wanted)?;
                        bytes += row.len();
                        rows.push((key.clone(), row));
                    }
                    if bytes >= STEP_BYTES.get() {
                        return Ok(changes);
                    }
                }
                if began.elapsed() >= READ_TIME {
                    break;
                }
            }
            Ok(changes)
        };
        Ok(self.system.run(read).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewrite_blocks_writers_when_few_rows_are_left_or_their_number_keeps_growing() {
        for (counts, expected) in [
            (&[][..], false),
            (&[9_000, 3_000, 1_000], false),
            (&[9_000, 400], true),
            // Neither a steady load nor one bulk update ends the passes.
            (&[600, 600, 600], false),
            (&[1_000, 1_001, 90_000], false),
            (&[1_000, 90_000, 9_000], false),
            (&[9_000, 5_000, 6_000, 7_000], true),
            (&[9_000; MAX_PASSES], true),
        ] {
            assert_eq!(should_block_writers(counts), expected, "{counts:?}");
        }
    }
}
