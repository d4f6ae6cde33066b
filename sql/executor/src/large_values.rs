//! Loads the large values that are stored apart from their rows.
//!
//! ```text
//! prefix(table, 65535) ‖ column position (2 bytes) ‖ the row's key without its prefix → record
//! ```
//! [`encoding::references`] has the formats of the row and the record. A record is written in the
//! transaction that writes its row, and has no conflict check of its own. Below SQL it is a key like
//! that of an index entry, so backups, standbys and slot moves need not know it.
//!
//! Each value that is read costs one more look-up. On divided rows each batch costs one more round
//! trip, and holders cannot test such values. For `ORDER BY` with `LIMIT` on columns of one table,
//! each batch loads only the values of its best rows. Columns of plain unique keys stay in the row.
//! A stored row may hold a large value itself, until its next update or a table rewrite.

mod cursor;
pub mod used_columns;

use std::sync::Arc;

use bytes::Bytes;
use catalog::Relation;
use encoding::RowView;
use encoding::references::{Reference, has_references, references};
use planner::plan::{Scan, ScanColumn};
use protocol::Timestamp;
use protocol::key::{
    FIRST_USER_TABLE, LARGE_VALUE_INDEX, MAXIMUM_ENCODED_KEY_BYTES, PREFIX_BYTES, PRIMARY_INDEX,
    prefix, table_of,
};
use protocol::storage::{ReadStorage, StoredRow};
use protocol::threshold::Threshold;
use types::{SqlError, SqlResult, sqlstate};

pub(crate) use self::cursor::ScanTests;
use crate::context::read_error;
use crate::rows::RowCodec;

/// A value is stored apart if its stored form is longer. All nodes must agree on this, because an
/// update looks for records only beside large values.
pub const INLINE_BYTES_MAX: usize = 8 << 10;
/// The size of the values that are read with one request, unless a single row has more.
const REQUEST_BYTES: Threshold = Threshold::new(4 << 20, 16..=1_024);
const COLUMN_BYTES: usize = size_of::<u16>();

type Records = std::vec::IntoIter<Option<Bytes>>;

/// Whether `key` lies among the rows of a user table.
pub fn is_row_key(key: &[u8]) -> bool {
    table_of(key).is_some_and(|table| {
        table.0 >= FIRST_USER_TABLE && key.starts_with(&prefix(table, PRIMARY_INDEX))
    })
}

/// The key of the record for a column of the row at `row_key`.
pub fn record_key(row_key: &[u8], column: usize) -> Bytes {
    let (table, suffix) = (&row_key[..size_of::<u32>()], &row_key[PREFIX_BYTES..]);
    [table, &LARGE_VALUE_INDEX.to_be_bytes(), &(column as u16).to_be_bytes(), suffix]
        .concat()
        .into()
}

/// The row key and the column that a record belongs to; `None` for any other key.
pub fn owner_of(key: &[u8]) -> Option<(Bytes, usize)> {
    let table = table_of(key)?;
    let (column, suffix) =
        key.strip_prefix(&prefix(table, LARGE_VALUE_INDEX))?.split_first_chunk()?;
    let row_key = [&prefix(table, PRIMARY_INDEX)[..], suffix].concat();
    Some((row_key.into(), u16::from_be_bytes(*column).into()))
}

/// The large values of one row, taken out of it.
#[derive(Clone, Default)]
pub(crate) struct Separated {
    pub references: Vec<(usize, Reference)>,
    /// The keys and values of the records.
    pub records: Vec<(Bytes, Bytes)>,
}

impl Separated {
    /// Finds the values of an ordinary encoded row that belong in records.
    pub fn of(codec: &RowCodec, row_key: &[u8], row: &[u8]) -> SqlResult<Separated> {
        let (mut found, most) = (Separated::default(), INLINE_BYTES_MAX);
        if row.len() <= most || row_key.len() + COLUMN_BYTES > MAXIMUM_ENCODED_KEY_BYTES {
            return Ok(found);
        }
        let view = RowView::new(row)?;
        for &column in codec.unbounded_columns() {
            if let Some(value) = view.raw(column)?.filter(|value| value.len() > most)
                && !codec.key_columns().contains(&column)
            {
                let (reference, record) = Reference::with_record(value)?;
                found.references.push((column, reference));
                found.records.push((record_key(row_key, column), record.into()));
            }
        }
        Ok(found)
    }
}

/// The columns whose large values a reader needs.
#[derive(Clone)]
pub enum Wanted {
    All,
    /// The reader decodes only `columns`, and accepts [`encoding::references::SKIPPED`] for those
    /// that are also `unread`.
    Only {
        columns: Arc<[ScanColumn]>,
        unread: Vec<usize>,
    },
}

impl Wanted {
    pub fn columns(positions: impl IntoIterator<Item = usize>) -> Wanted {
        let columns = positions.into_iter().map(ScanColumn::Attribute).collect();
        Wanted::Only { columns, unread: Vec::new() }
    }

    /// For a reader that decodes whole rows of `relation`, and uses only the columns that `is_read`
    /// accepts. Dropped columns are never loaded.
    pub fn whole_rows(relation: &Relation, is_read: impl Fn(usize) -> bool) -> Wanted {
        let all = 0..relation.columns.len();
        let unread = all.clone().filter(|&at| relation.columns[at].dropped || !is_read(at));
        Wanted::Only { columns: all.map(ScanColumn::Attribute).collect(), unread: unread.collect() }
    }

    pub(crate) fn of_scan(scan: &Scan) -> Wanted {
        Wanted::Only { columns: scan.columns.as_slice().into(), unread: scan.unread.clone() }
    }

    pub fn includes(&self, column: usize) -> bool {
        match self {
            Wanted::All => true,
            Wanted::Only { columns, unread } => {
                columns.contains(&ScanColumn::Attribute(column)) && !unread.contains(&column)
            }
        }
    }

    /// Whether the reader cannot decode `row` as it is stored.
    #[inline]
    fn affects(&self, row: &[u8]) -> bool {
        match self {
            Wanted::All => has_references(row),
            Wanted::Only { columns, .. } => needs_loading(row, columns),
        }
    }
}

/// Whether a stored row has a reference in one of `columns`.
#[inline]
pub(crate) fn needs_loading(row: &[u8], columns: &[ScanColumn]) -> bool {
    has_references(row)
        && references(row).any(|(column, _)| columns.contains(&ScanColumn::Attribute(column)))
}

/// The versions that a read sees: storage at `snapshot`, overlaid with the writes that its
/// transaction made before `step`.
#[derive(Clone, Copy)]
pub struct ReadPoint {
    pub snapshot: Timestamp,
    pub step: u64,
}

/// Reads records. The read of their row stands for them in the conflict checks.
pub trait RecordSource: Send + Sync {
    fn records(&self, keys: &[Bytes], at: ReadPoint) -> SqlResult<Vec<Option<Bytes>>>;

    /// Whether the row is an uncommitted write. Another transaction can then have replaced a record
    /// that the row refers to, which dooms the write.
    fn is_uncommitted(&self, _row_key: &[u8], _at: ReadPoint) -> SqlResult<bool> {
        Ok(false)
    }
}

impl RecordSource for Arc<dyn ReadStorage> {
    fn records(&self, keys: &[Bytes], at: ReadPoint) -> SqlResult<Vec<Option<Bytes>>> {
        self.multi_get(keys, at.snapshot).map_err(read_error)
    }
}

/// Loads large values into the rows that were read at one point.
#[derive(Clone)]
pub struct LargeValues {
    pub source: Arc<dyn RecordSource>,
    pub at: ReadPoint,
}

impl LargeValues {
    /// For rows that were read from storage, outside a transaction.
    pub fn in_storage(storage: &Arc<dyn ReadStorage>, snapshot: Timestamp) -> LargeValues {
        LargeValues { source: Arc::new(Arc::clone(storage)), at: ReadPoint { snapshot, step: 0 } }
    }

    /// Loads one row.
    pub fn load(&self, key: &[u8], value: Bytes, wanted: &Wanted) -> SqlResult<Bytes> {
        if !has_references(&value) {
            return Ok(value);
        }
        let mut row = StoredRow { key: Bytes::copy_from_slice(key), value };
        self.load_first(std::slice::from_mut(&mut row), wanted)?;
        Ok(row.value)
    }

    /// Loads as many of the first `rows` as one request can read, and returns their number.
    pub fn load_first(&self, rows: &mut [StoredRow], wanted: &Wanted) -> SqlResult<usize> {
        let (count, mut records) = self.read_first(rows, wanted)?;
        rows[..count].iter_mut().try_for_each(|row| self.fill(row, wanted, &mut records))?;
        Ok(count)
    }

    /// Reads the records of the first `rows` with one request. Also returns the number of those rows.
    fn read_first(&self, rows: &[StoredRow], wanted: &Wanted) -> SqlResult<(usize, Records)> {
        limits::check();
        let (mut keys, mut bytes, mut count) = (Vec::new(), 0, 0);
        while let Some(row) = rows.get(count).filter(|_| bytes < REQUEST_BYTES.get()) {
            for (column, reference) in references(&row.value).filter(|one| wanted.includes(one.0)) {
                keys.push(record_key(&row.key, column));
                bytes += reference.bytes();
            }
            count += 1;
        }
        let records =
            if keys.is_empty() { Vec::new() } else { self.source.records(&keys, self.at)? };
        Ok((count, records.into_iter()))
    }

    /// Loads `row` from the next of the `records` that [`LargeValues::read_first`] returned.
    fn fill(&self, row: &mut StoredRow, wanted: &Wanted, records: &mut Records) -> SqlResult<()> {
        if !has_references(&row.value) {
            return Ok(());
        }
        let (mut rest, mut columns) = (records.as_slice().iter(), Vec::new());
        for (column, reference) in references(&row.value) {
            let value = match wanted.includes(column) {
                true => rest.next().and_then(|record| reference.value_in(record.as_ref()?)),
                false => Some(&[][..]),
            };
            let Some(value) = value else { return Err(self.missing(&row.key)?) };
            columns.push((column, reference, value));
        }
        row.value = RowView::new(&row.value)?.with_values(&columns)?.into();
        let used = records.len() - rest.len();
        records.take(used).for_each(drop);
        Ok(())
    }

    fn missing(&self, row_key: &[u8]) -> SqlResult<SqlError> {
        Ok(match self.source.is_uncommitted(row_key, self.at)? {
            true => crate::locking::outdated(),
            false => SqlError::new(sqlstate::DATA_CORRUPTED, "a large value of a row is missing")
                .hint("Run quorate check."),
        })
    }
}
