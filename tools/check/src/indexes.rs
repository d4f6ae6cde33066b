//! Compares one secondary index with the rows of its table.
//!
//! The expected entries are computed by the same code that writes index entries, so all index kinds
//! are treated alike. Entries are assigned to buckets by their key. For each bucket, the check
//! compares the sums of the 64-bit keyed hashes of the expected and of the stored entries. A sum
//! does not depend on the order of the entries, so an intact index costs one sequential scan. Only
//! the entries in buckets whose sums differ are looked up.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use catalog::{Catalog, Relation, VectorLayout};
use executor::Environment;
use executor::evaluate::Scope;
use executor::modify::writer::index_values;
use executor::rows::{IndexEntry, split_entry};
use executor::vector_lists::entries::Entry;
use executor::vector_lists::growing::{Location, location_key, removal_key};
use executor::vector_lists::{is_background_key, list_prefix};
use protocol::key::{PREFIX_BYTES, prefix};
use protocol::storage::StoredRow;
use types::{Datum, SqlResult};

use crate::table::Table;
use crate::{ProblemKind, Reporter, is_operational, qualified};

const BUCKETS: usize = 4_096;

/// The state of the comparison of one index with the rows of its table.
pub struct IndexCheck {
    position: usize,
    object: String,
    reindex: String,
    first_key: Bytes,
    hasher: RandomState,
    /// One checksum per bucket of index keys. The hash of each entry that the table's rows should
    /// have is added, and the hash of each stored entry is subtracted. Zero means that the expected
    /// and the stored entries match.
    sums: Vec<u64>,
    is_vector: bool,
}

/// How a stored entry relates to the row that it points to, with a description of that row.
enum EntryStatus {
    Matches(String),
    Stale(String),
    Orphan(String),
    /// The index entry cannot be checked, because its row is unreadable or the index expression
    /// fails on that row. The scan of the rows has already reported that problem.
    Unknown,
}

impl IndexCheck {
    pub fn new(catalog: &Catalog, relation: &Relation, position: usize) -> IndexCheck {
        let index = &relation.indexes[position];
        let name = qualified(catalog, relation.schema, &index.name);
        let start = prefix(relation.table_id, index.number);
        IndexCheck {
            position,
            object: format!("index {name}"),
            reindex: format!("REINDEX INDEX {name}"),
            // Start the scan of a vector index at its first entry, to skip the centroids stored
            // before the entries.
            first_key: match index.is_vector() {
                true => list_prefix(&start, 0),
                false => Bytes::copy_from_slice(&start),
            },
            hasher: RandomState::new(),
            sums: vec![0; BUCKETS],
            is_vector: index.is_vector(),
        }
    }

    pub fn object(&self) -> &str {
        &self.object
    }

    pub fn report_unreadable(&self, reason: &str, reporter: &mut Reporter) {
        reporter.violation(&self.object, ProblemKind::CorruptStorage, &self.reindex, reason);
    }

    pub fn first_key(&self) -> Bytes {
        self.first_key.clone()
    }

    pub fn add_row(
        &mut self,
        table: &Table<'_>,
        key: &[u8],
        row: &[Datum],
        reporter: &mut Reporter,
    ) -> SqlResult<()> {
        match self.expected(table, key, row) {
            Ok(entries) => {
                for entry in entries {
                    self.accumulate(&entry.key, &entry.value, u64::wrapping_add);
                }
                Ok(())
            }
            Err(error) => reporter.expression_error(&self.object, &table.describe_row(row), error),
        }
    }

    pub fn subtract_entry(&mut self, entry: &StoredRow) {
        if !self.is_background_entry(entry) {
            self.accumulate(&entry.key, &entry.value, u64::wrapping_sub);
        }
    }

    /// Whether the entry belongs to a vector index and was written by the background job that
    /// assigns entries to centroids. Such an entry may be out of date without being corrupt.
    fn is_background_entry(&self, entry: &StoredRow) -> bool {
        self.is_vector && is_background_key(&entry.key)
    }

    /// Forces every index entry to be looked up individually. An entry is looked up only if the
    /// checksum of its hash bucket is not zero, so this sets all checksums to 1.
    pub fn suspect_all(&mut self) {
        self.sums.fill(1);
    }

    pub fn is_suspect(&self) -> bool {
        self.sums.iter().any(|sum| *sum != 0)
    }

    /// Looks up the index entries that a row should have. Reports missing entries, and other rows
    /// with the same unique key.
    pub fn look_up_entries(
        &self,
        table: &Table<'_>,
        stored: &StoredRow,
        reporter: &mut Reporter,
    ) -> SqlResult<()> {
        let Some((row, entries)) = self.decode(table, &stored.key, &stored.value)? else {
            return Ok(());
        };
        for entry in entries.iter().filter(|entry| self.sums[self.bucket(&entry.key)] != 0) {
            if let Some(value) = table.environment.get(&entry.key)? {
                // The entry points to this row, so it is neither missing nor a duplicate. If its
                // INCLUDE columns are wrong, `look_up_row` reports that.
                if row_key(table, &value).is_some_and(|key| key == stored.key) {
                    continue;
                }
                if let EntryStatus::Matches(other) = self.classify(table, &entry.key, &value)? {
                    let repair = format!("delete or update the duplicates, then {}", self.reindex);
                    let example = format!("{} and {other}", table.describe_row(&row));
                    reporter.violation(
                        &self.object,
                        ProblemKind::UniqueViolation,
                        &repair,
                        &example,
                    );
                    continue;
                }
            }
            let (kind, example) = (ProblemKind::MissingIndexEntry, table.describe_row(&row));
            reporter.violation(&self.object, kind, &self.reindex, &example);
        }
        Ok(())
    }

    /// Looks up the row that an index entry points to, and reports the entry if it is stale or has
    /// no row. Index keys are hashed into buckets. An entry is skipped if its bucket's checksum in
    /// `sums` is zero, because all entries in that bucket then match the table.
    pub fn look_up_row(
        &self,
        table: &Table<'_>,
        entry: &StoredRow,
        reporter: &mut Reporter,
    ) -> SqlResult<()> {
        if self.sums[self.bucket(&entry.key)] == 0 || self.is_background_entry(entry) {
            return Ok(());
        }
        let (kind, example) = match self.classify(table, &entry.key, &entry.value)? {
            EntryStatus::Matches(_) | EntryStatus::Unknown => return Ok(()),
            EntryStatus::Stale(row) => (ProblemKind::StaleIndexEntry, row),
            EntryStatus::Orphan(row) => (ProblemKind::OrphanIndexEntry, row),
        };
        reporter.violation(&self.object, kind, &self.reindex, &example);
        Ok(())
    }

    fn classify(&self, table: &Table<'_>, key: &Bytes, value: &Bytes) -> SqlResult<EntryStatus> {
        let Some(row_key) = row_key(table, value) else {
            return Ok(EntryStatus::Orphan("unreadable entry".to_owned()));
        };
        let Some(stored) = table.environment.get_stored(&row_key, false)? else {
            return Ok(EntryStatus::Orphan(table.describe_key(&row_key)));
        };
        let Some((row, entries)) = self.decode(table, &row_key, &stored)? else {
            return Ok(EntryStatus::Unknown);
        };
        Ok(match entries.iter().any(|entry| entry.key == key && entry.value == value) {
            true => EntryStatus::Matches(table.describe_row(&row)),
            false => EntryStatus::Stale(table.describe_row(&row)),
        })
    }

    /// Decodes a stored row, and computes the entries that this index should have for it. `None` if
    /// either step fails.
    fn decode(
        &self,
        table: &Table<'_>,
        key: &[u8],
        value: &Bytes,
    ) -> SqlResult<Option<(Vec<Datum>, Vec<IndexEntry>)>> {
        let Some(row) = super::large_values::read_row(table, key, value)? else { return Ok(None) };
        match self.expected(table, key, &row) {
            Ok(entries) => Ok(Some((row, entries))),
            Err(error) if is_operational(&error) => Err(error),
            Err(_) => Ok(None),
        }
    }

    fn expected(&self, table: &Table<'_>, key: &[u8], row: &[Datum]) -> SqlResult<Vec<IndexEntry>> {
        let scope = Scope::detached(table.environment, &[], &[]);
        let bound = table.target.indexes.get(self.position);
        let Some(values) = index_values(table.codec, bound, self.position, row, &scope)? else {
            return Ok(Vec::new());
        };
        let lists = |position| table.environment.vector_lists(table.codec, position);
        let mut entries = table.codec.index_entries(self.position, &values, row, key, &lists)?;
        entries.dedup();
        if let Some((_, VectorLayout::Growing)) = table.codec.index(self.position)?.vector
            && let [entry] = &entries[..]
            && is_in_block(table, entry)?
        {
            entries.clear();
        }
        Ok(entries)
    }

    fn accumulate(&mut self, key: &[u8], value: &[u8], operation: fn(u64, u64) -> u64) {
        let bucket = self.bucket(key);
        self.sums[bucket] = operation(self.sums[bucket], self.hasher.hash_one((key, value)));
    }

    fn bucket(&self, key: &[u8]) -> usize {
        crc32c::crc32c(key) as usize % BUCKETS
    }
}

/// Whether the entry of a growing vector index has left the pending list, and is in the block that its
/// location names.
fn is_in_block(table: &Table<'_>, entry: &IndexEntry) -> SqlResult<bool> {
    let (environment, index) = (table.environment, &entry.key[..PREFIX_BYTES]);
    let suffix = split_entry(&entry.value)?.0;
    let keys = [entry.key.clone(), removal_key(index, suffix), location_key(index, suffix)];
    let [None, None, Some(location)] = &environment.multi_get_stored(&keys)?[..] else {
        return Ok(false);
    };
    let Ok(location) = Location::decode(location) else { return Ok(false) };
    let block = environment.get(&location.block_key(index))?.unwrap_or_default();
    Ok(Entry::all(&block).is_ok_and(|all| all.iter().any(|one| one.bytes == entry.value)))
}

/// The key of the row that an entry points to.
fn row_key(table: &Table<'_>, entry_value: &[u8]) -> Option<Bytes> {
    split_entry(entry_value).ok().map(|(suffix, _)| table.codec.row_key_from_suffix(suffix))
}
