//! Encodes a row with its [large values](crate::large_values) in records of their own, and keeps,
//! replaces or deletes the records of its old version.

use bytes::Bytes;
use encoding::RowView;
use encoding::references::{Reference, is_skipped, references};
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use super::TableWriter;
use crate::large_values::{INLINE_BYTES_MAX, Separated, record_key};
use crate::memory::datum_bytes;
use crate::rows::{RowCodec, check_row_size};

/// A value that takes less memory than this is not stored apart. No stored form is four times as
/// large as its decoded value.
const SUSPECTED_BYTES: Threshold = Threshold::new(2 << 10, 1..=1);

/// The references of a stored row, in the order of their columns.
pub(super) type References = Vec<(usize, Reference)>;

/// The new version of an updated row.
pub(super) struct Replacement {
    pub value: Bytes,
    /// The records to write or delete.
    pub records: Vec<(Bytes, Option<Bytes>)>,
    /// The size of the records that are overwritten or deleted.
    pub replaced_bytes: usize,
}

/// Whether a value may have been read from a record.
pub(in crate::modify) fn is_suspected(value: &Datum) -> bool {
    is_skipped(value) || !value.is_null() && datum_bytes(value) >= SUSPECTED_BYTES.get()
}

/// Whether the stored version of a decoded row may have references.
fn may_have_references(codec: &RowCodec, row: &[Datum]) -> bool {
    let relation = codec.relation();
    // A statement on a parent table does not read the dropped columns of its partitions.
    let is_unseen =
        |column: usize| relation.partition.is_some() && relation.columns[column].dropped;
    let mut columns = codec.unbounded_columns().iter();
    columns.any(|&column| row.get(column).is_some_and(is_suspected) || is_unseen(column))
}

impl TableWriter<'_> {
    /// The references of the row at `key`, which this statement has read as `old`.
    pub(super) fn references_of(&self, key: &[u8], old: &[Datum]) -> SqlResult<References> {
        if !may_have_references(&self.codec, old) {
            return Ok(References::new());
        }
        let found = self.stored_references(key, true)?;
        // A function can move the snapshot past a commit that has replaced a skipped value.
        let is_lost = |at: usize| is_skipped(&old[at]) && found.iter().all(|one| one.0 != at);
        if (0..old.len()).any(is_lost)
            && self.stored_references(key, false)?.iter().any(|one| is_lost(one.0))
        {
            return Err(crate::locking::outdated());
        }
        Ok(found)
    }

    fn stored_references(&self, key: &[u8], latest: bool) -> SqlResult<References> {
        Ok(self.env.get_stored(key, latest)?.iter().flat_map(|row| references(row)).collect())
    }

    /// Encodes a row whose `kept` columns refer to existing records. If `key` is given, its other
    /// large values get new records.
    pub(super) fn encode(
        &self,
        key: Option<&[u8]>,
        row: &[Datum],
        kept: &[(usize, Reference)],
    ) -> SqlResult<(Bytes, Separated)> {
        let inline = if kept.is_empty() {
            self.codec.stamped_value(row, self.stamp)?
        } else {
            let mut others = row.to_vec();
            kept.iter().for_each(|(column, _)| others[*column] = Datum::Null);
            self.codec.stamped_value(&others, self.stamp)?
        };
        let mut new = match key.filter(|_| inline.len() > INLINE_BYTES_MAX) {
            Some(key) => Separated::of(&self.codec, key, &inline)?,
            None => Separated::default(),
        };
        debug_assert!(
            new.references.iter().all(|(at, one)| one.bytes() <= 4 * datum_bytes(&row[*at])),
            "a value is too compact in memory to be suspected of having a record"
        );
        if kept.is_empty() && new.references.is_empty() {
            return Ok((inline, new));
        }
        check_row_size(inline.len() + total_bytes(kept))?;
        new.references.extend_from_slice(kept);
        new.references.sort_unstable_by_key(|(column, _)| *column);
        Ok((RowView::new(&inline)?.with_references(&new.references)?.into(), new))
    }

    /// Encodes the new version of an updated row. `keeps` says which columns have the same value
    /// under the same row key.
    pub(super) fn replacement(
        &self,
        (key, old): (&[u8], &[Datum]),
        (new_key, new): (&[u8], &[Datum]),
        keeps: impl Fn(usize) -> bool,
    ) -> SqlResult<Replacement> {
        let columns = &self.relation().columns;
        let stored = self.references_of(key, old)?.into_iter();
        let (kept, mut replaced): (References, References) =
            stored.partition(|(column, _)| keeps(*column) && !columns[*column].dropped);
        let mut cleared = None;
        for (column, _) in replaced.iter().filter(|(column, _)| columns[*column].dropped) {
            cleared.get_or_insert_with(|| new.to_vec())[*column] = Datum::Null;
        }
        let (value, separated) =
            self.encode(Some(new_key), cleared.as_deref().unwrap_or(new), &kept)?;
        let replaced_bytes = total_bytes(&replaced);
        replaced.retain(|(column, _)| {
            key != new_key || separated.references.iter().all(|(new, _)| new != column)
        });
        let deleted = replaced.iter().map(|(column, _)| (record_key(key, *column), None));
        let written = separated.records.into_iter().map(|(key, record)| (key, Some(record)));
        Ok(Replacement { value, records: deleted.chain(written).collect(), replaced_bytes })
    }

    pub(super) fn write_records(&self, separated: Separated) -> SqlResult<()> {
        separated
            .records
            .into_iter()
            .try_for_each(|(key, record)| self.write(key, Some(record), None))
    }

    pub(super) fn delete_records(
        &self,
        row_key: &[u8],
        of: &[(usize, Reference)],
    ) -> SqlResult<()> {
        of.iter().try_for_each(|(column, _)| self.write(record_key(row_key, *column), None, None))
    }

    /// Both versions of a row with all large values, which it takes along if a trigger has changed
    /// its key. `None` if no value was skipped.
    pub(super) fn with_skipped_values(
        &self,
        key: &[u8],
        old: &[Datum],
        new: &[Datum],
    ) -> SqlResult<Option<(Row, Row)>> {
        if !old.iter().any(is_skipped) {
            return Ok(None);
        }
        let mut skipped = self.references_of(key, old)?;
        skipped.retain(|(at, _)| is_skipped(&old[*at]) && !self.relation().columns[*at].dropped);
        if skipped.is_empty() {
            return Ok(None);
        }
        let stored = self.env.get_latest(key)?.ok_or_else(crate::locking::outdated)?;
        let (view, mut old, mut new) = (RowView::new(&stored)?, old.to_vec(), new.to_vec());
        for (column, _) in skipped {
            old[column] = self.codec.column(&view, column)?;
            new[column] = old[column].clone();
        }
        Ok(Some((old, new)))
    }

    /// Replaces the skipped values in `row` by those of the row at `key`, as the statement's scans
    /// see it. Returns whether there were any.
    pub(in crate::modify) fn load_skipped(&self, key: &[u8], row: &mut Row) -> SqlResult<bool> {
        let has_skipped = row.iter().any(is_skipped);
        let Some(stored) = has_skipped.then(|| self.env.get(key)).transpose()?.flatten() else {
            return Ok(false);
        };
        let view = RowView::new(&stored)?;
        for &column in self.codec.unbounded_columns() {
            if is_skipped(&row[column]) {
                row[column] = self.codec.column(&view, column)?;
            }
        }
        Ok(true)
    }
}

pub(super) fn total_bytes(references: &[(usize, Reference)]) -> usize {
    references.iter().map(|(_, reference)| reference.bytes()).sum()
}
