//! The later passes of an online table rewrite, which copy the rows that have changed meanwhile.
//!
//! A row that has kept its large values is updated in place, so the work for a changed counter does
//! not depend on the size of its row. Any other row is removed from the new table and inserted again.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use commit::staged::storage::watched_keys;
use encoding::references::{has_references, references};
use executor::large_values::{LargeValues, Wanted};
use protocol::Timestamp;
use types::{SqlError, sqlstate};

use super::step::{Pairs, Step};
use super::{Rewrite, STEP_BYTES, STEP_ROWS, Stop, rows_of};
use crate::errors;
use crate::jobs::attempts::until_available;

/// The number of rows that are read with one request, before their large values.
const READ_ROWS: usize = 16;

/// The versions of changed rows that are read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Versions {
    Old,
    New,
    Both,
    /// Both, but only of the rows that have large values and have kept them all.
    BothIfValuesKept,
}

/// The changed rows among the first `keys` keys of a list.
#[derive(Default)]
struct Changes {
    keys: usize,
    before: Pairs,
    after: Pairs,
}

fn keeps_large_values(old: Option<&Bytes>, new: Option<&Bytes>) -> bool {
    old.zip(new)
        .is_some_and(|(old, new)| has_references(old) && references(old).eq(references(new)))
}

impl Rewrite<'_> {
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
            let Changes { keys, before, after } =
                self.read_changes(left, now, Versions::BothIfValuesKept, &wanted).await?;
            left = &left[keys..];
            if !after.is_empty() {
                let step = Step::Update { before, after };
                updated.extend(self.write(step, self.catch_up_progress).await?.updated);
            }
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
        for versions in [Versions::Old, Versions::New] {
            let mut left = keys;
            while !left.is_empty() {
                let changes = self.read_changes(left, now, versions, &wanted).await?;
                left = &left[changes.keys..];
                self.replace(changes).await?;
            }
        }
        Ok(())
    }

    async fn replace(&mut self, Changes { before, after, .. }: Changes) -> Result<(), Stop> {
        // A large transaction writes keys without changing them, when it inserts in place or resolves
        // a block. A commit for them would write the job's row, and so make the switch fail.
        if !before.is_empty() || !after.is_empty() {
            self.write(Step::Replace { before, after }, self.catch_up_progress).await?;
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
            let (mut changes, mut bytes) = (Changes::default(), 0);
            for keys in keys.chunks(READ_ROWS) {
                let read = |at| storage.multi_get(keys, at).map_err(errors::from_read);
                for ((key, old), new) in keys.iter().zip(read(earlier)?).zip(read(now)?) {
                    changes.keys += 1;
                    let is_left = versions == Versions::BothIfValuesKept
                        && !keeps_large_values(old.as_ref(), new.as_ref());
                    if old == new || is_left {
                        continue;
                    }
                    for (row, at, rows) in [
                        (old.filter(|_| versions != Versions::New), earlier, &mut changes.before),
                        (new.filter(|_| versions != Versions::Old), now, &mut changes.after),
                    ] {
                        let Some(row) = row else { continue };
                        let row = LargeValues::in_storage(&storage, at).load(key, row, &wanted)?;
                        bytes += row.len();
                        rows.push((key.clone(), row));
                    }
                    if bytes >= STEP_BYTES.get() {
                        return Ok(changes);
                    }
                }
            }
            Ok(changes)
        };
        Ok(self.system.run(read).await?)
    }
}
