//! Reads the state of the database at one timestamp from the archive: from a snapshot layer and the
//! log layers after it.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use protocol::key::{PREFIX_BYTES, deleted_range, prefix_end, range_deletion_key};
use protocol::storage::Direction;
use protocol::{TableId, Timestamp};
use storage::engine::Pair;

use crate::change::{Change, is_delta};
use crate::envelope::Objects;
use crate::error::Result;
use crate::layer::{self, Cache, Cursor, KeyRange, Layer, LayerReader, Merge};
use crate::store::map_concurrently;

/// The range tombstones in the archived changes: for each deleted key prefix, the timestamp of its
/// deletion.
#[derive(Default)]
struct RangeDeletions(HashMap<Vec<u8>, Timestamp>);

impl RangeDeletions {
    /// The timestamp of the latest range tombstone that covers `key`. Readers must ignore earlier
    /// changes of the key.
    fn before(&self, key: &[u8]) -> Option<Timestamp> {
        if self.0.is_empty() {
            return None;
        }
        let prefixes = [size_of::<TableId>(), PREFIX_BYTES].map(|length| key.get(..length));
        prefixes.into_iter().filter_map(|prefix| self.0.get(prefix?).copied()).max()
    }
}

/// A read-only view of the archived database as of one timestamp. Unless a pin in the manifest
/// protects that timestamp, reads can fail with [`Error::Missing`] once the files that they need
/// are compacted or expire.
#[derive(Clone)]
pub struct Image {
    objects: Arc<Objects>,
    /// One reader for each layer, oldest first.
    readers: Arc<[LayerReader]>,
    at: Timestamp,
    is_cached: bool,
    deletions: OnceLock<Arc<RangeDeletions>>,
}

impl Image {
    pub(crate) fn new(
        objects: Arc<Objects>,
        layers: Vec<Arc<Layer>>,
        at: Timestamp,
        cache: Option<Arc<Cache>>,
    ) -> Image {
        let reader = |layer| LayerReader::history(objects.clone(), layer).at(at, cache.clone());
        Image {
            readers: layers.into_iter().map(reader).collect(),
            objects,
            at,
            is_cached: cache.is_some(),
            deletions: OnceLock::new(),
        }
    }

    pub fn at(&self) -> Timestamp {
        self.at
    }

    pub fn layer_count(&self) -> usize {
        self.readers.len()
    }

    pub fn stored_bytes(&self) -> u64 {
        self.readers.iter().map(|reader| reader.layer().stored_bytes()).sum()
    }

    pub fn row(&self, key: &[u8]) -> Result<Option<Bytes>> {
        if self.deletions()?.before(key).is_some() {
            let range = KeyRange { start: key.to_vec(), end: Some([key, &[0]].concat()) };
            let mut rows = self.rows(&range, Direction::Ascending)?;
            return Ok(rows.next_row()?.map(|(_, row)| Bytes::copy_from_slice(row)));
        }
        let mut newest_first = Vec::new();
        for reader in self.readers.iter().rev() {
            newest_first.extend(reader.get(key)?);
            if newest_first.last().is_some_and(|change| !is_delta(change)) {
                break;
            }
        }
        let mut change = Change::default();
        newest_first.iter().rev().try_for_each(|later| change.then(later))?;
        Ok(change.row()?.map(Bytes::copy_from_slice))
    }

    /// The timestamp of the last change of `key` that the layers record.
    pub(crate) fn changed_at(&self, key: &[u8]) -> Result<Timestamp> {
        let range = KeyRange { start: key.to_vec(), end: Some([key, &[0]].concat()) };
        let (mut merge, mut last) = (self.merge(&range, Direction::Ascending)?, Timestamp::ZERO);
        while let Some((_, record)) = merge.peek() {
            last = last.max(record.tau);
            merge.advance()?;
        }
        Ok(last)
    }

    pub fn rows(&self, range: &KeyRange, direction: Direction) -> Result<Rows> {
        let (deletions, merge) = (Arc::clone(self.deletions()?), self.merge(range, direction)?);
        Ok(Rows { merge, deletions, key: Vec::new(), change: Change::default() })
    }

    fn deletions(&self) -> Result<&Arc<RangeDeletions>> {
        if let Some(known) = self.deletions.get() {
            return Ok(known);
        }
        let start = range_deletion_key(&[]);
        let range = KeyRange { end: prefix_end(&start), start };
        let (mut merge, mut found) = (self.merge(&range, Direction::Ascending)?, HashMap::new());
        while let Some((_, record)) = merge.peek() {
            found.extend(deleted_range(record.key).map(|prefix| (prefix.to_vec(), record.tau)));
            merge.advance()?;
        }
        Ok(self.deletions.get_or_init(|| Arc::new(RangeDeletions(found))))
    }

    fn merge(&self, range: &KeyRange, direction: Direction) -> Result<Merge> {
        let open =
            |reader: &LayerReader| Cursor::open(reader, range, direction, self.readers.len());
        // A clone reads the archive through a cache. It opens the layers' cursors one at a time,
        // because its scans are short: starting threads would cost more than waiting for the cache
        // misses.
        let cursors = match self.is_cached {
            true => self.readers.iter().map(open).collect(),
            false => map_concurrently(self.objects.store(), &self.readers, open),
        };
        Ok(Merge::new(cursors?, direction))
    }

    /// Checks that every layer file exists and has the expected size, and verifies the checksums of
    /// files totalling up to `budget_bytes`.
    pub(crate) fn check(&self, mut budget_bytes: u64) -> Result<()> {
        let store = self.objects.store();
        let sizes: HashMap<String, u64> = store.list(layer::FOLDER)?.into_iter().collect();
        let mut sample = Vec::new();
        for reader in self.readers.iter().rev() {
            reader.layer().check_sizes(&sizes)?;
            for (file, extent) in reader.layer().files.iter().enumerate() {
                if let Some(left) = budget_bytes.checked_sub(extent.end) {
                    budget_bytes = left;
                    sample.push((reader, file));
                }
            }
        }
        map_concurrently(store, &sample, |(reader, file)| reader.check_file(*file)).map(drop)
    }
}

/// An iterator over the rows of an [`Image`], which is the archived database as of one timestamp.
pub struct Rows {
    merge: Merge,
    deletions: Arc<RangeDeletions>,
    key: Vec<u8>,
    change: Change,
}

impl Rows {
    pub fn next_row(&mut self) -> Result<Option<Pair<'_>>> {
        while self.next_key().is_some() {
            if self.take_key()?.is_some() {
                return self.current();
            }
        }
        Ok(None)
    }

    /// The next key that appears in any layer. Its row may turn out to be deleted.
    pub(crate) fn next_key(&self) -> Option<&[u8]> {
        self.merge.peek().map(|(_, record)| record.key)
    }

    /// Advances past the key that [`Rows::next_key`] reports, and returns that key's row unless the
    /// row is deleted.
    pub(crate) fn take_key(&mut self) -> Result<Option<Pair<'_>>> {
        let Some((_, first)) = self.merge.peek() else { return Ok(None) };
        first.key.clone_into(&mut self.key);
        self.change.clear();
        let mut changed_at = Timestamp::ZERO;
        while let Some((_, record)) = self.merge.peek().filter(|(_, next)| next.key == self.key) {
            self.change.then(record.change)?;
            changed_at = record.tau;
            self.merge.advance()?;
        }
        if deleted_range(&self.key).is_some() || Some(changed_at) < self.deletions.before(&self.key)
        {
            return Ok(None);
        }
        self.current()
    }

    fn current(&self) -> Result<Option<Pair<'_>>> {
        Ok(self.change.row()?.map(|row| (&self.key[..], row)))
    }

    pub(crate) fn bytes_left(&self) -> u64 {
        self.merge.bytes_left()
    }
}
