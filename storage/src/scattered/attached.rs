//! Lets a holder send only the needed columns of a row, and send rows with their index entries.
//!
//! ```text
//!  scan of an index ──▶ holder ──entries, and those of their rows that it holds──▶ `AttachedRows`
//!  look-up of the rows ──▶ `AttachedRows`, and a request only for the others
//! ```
//!
//! The rows wait below the transaction and the overlay of large transactions, so both treat the look-up
//! like any other. What storage has at a timestamp never changes, so a waiting row is never stale.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use encoding::RowView;
use encoding::index_entry::split_entry;
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, prefix, table_of};
use protocol::paging::{PAGE_BYTES, Page};
use protocol::pushdown::Columns;
use protocol::slots::SlotSet;
use protocol::storage::{ReadError, ReadStorage};
use protocol::threshold::Threshold;

use super::{ReplicaRequest, ReplicaResponse};
use crate::storage::Storage;

/// A node keeps at most twice this many bytes of rows that nobody has looked up yet.
const GENERATION_BYTES: Threshold = Threshold::new(4 << 20, 256..=4_096);
/// The estimated memory for a waiting row, apart from its bytes.
const ROW_BYTES: usize = 128;

#[derive(Default)]
struct Generation {
    rows: BTreeMap<(Timestamp, Bytes), (Arc<Columns>, Bytes)>,
    bytes: usize,
}

/// The rows that came with index entries, until they are looked up. The newer generation is first.
#[derive(Default)]
pub(crate) struct AttachedRows(Mutex<[Generation; 2]>);

impl AttachedRows {
    pub(super) fn add(&self, tau: Timestamp, columns: &Columns, rows: Vec<(Bytes, Bytes)>) {
        let (columns, mut generations) = (Arc::new(columns.clone()), self.0.lock());
        let [newer, older] = &mut *generations;
        for (key, row) in rows {
            if newer.bytes >= GENERATION_BYTES.get() {
                *older = std::mem::take(newer);
            }
            newer.bytes += key.len() + row.len() + ROW_BYTES;
            newer.rows.insert((tau, key), (Arc::clone(&columns), row));
        }
    }

    /// Removes and returns the row of each key, if it is here with the `wanted` columns.
    pub(super) fn take(
        &self,
        keys: &[Bytes],
        wanted: &Columns,
        tau: Timestamp,
    ) -> Vec<Option<Bytes>> {
        let mut generations = self.0.lock();
        let take = |key: &Bytes| {
            let place = (tau, key.clone());
            generations.iter_mut().find_map(|known| {
                let (columns, row) = known.rows.remove(&place)?;
                known.bytes -= key.len() + row.len() + ROW_BYTES;
                (*columns == *wanted || *columns == Columns::All).then_some(row)
            })
        };
        keys.iter().map(take).collect()
    }
}

fn is_row(key: &[u8]) -> bool {
    table_of(key).is_some_and(|table| key.starts_with(&prefix(table, PRIMARY_INDEX)))
}

/// The key of the row that an index entry points to.
fn row_key(key: &[u8], entry: &[u8]) -> Option<Bytes> {
    let start = prefix(table_of(key).filter(|_| !is_row(key))?, PRIMARY_INDEX);
    Some([&start[..], split_entry(entry).ok()?.0].concat().into())
}

/// A row that cannot be decoded stays whole, and its reader reports the error.
pub(super) fn projected(key: &[u8], value: Bytes, columns: &Columns) -> Bytes {
    match columns {
        Columns::Only(kept) if is_row(key) => {
            RowView::new(&value).and_then(|row| row.with_only(kept)).map_or(value, Bytes::from)
        }
        Columns::Only(_) | Columns::All => value,
    }
}

fn add_row_keys(page: &Bytes, keys: &mut Vec<Bytes>) -> Result<(), ReadError> {
    let entries = Page { more: false, rows: page.clone() }.unpack()?.rows;
    keys.extend(entries.iter().filter_map(|entry| row_key(&entry.key, &entry.value)));
    Ok(())
}

/// Answers [`ReplicaRequest::ForColumns`].
pub(super) fn answer(
    storage: &Storage,
    tau: Timestamp,
    request: ReplicaRequest,
    (columns, local): (&Columns, SlotSet),
) -> Result<ReplicaResponse, ReadError> {
    let mut keys = Vec::new();
    let response = match &request {
        ReplicaRequest::Keys(asked) => {
            let values = storage.values(tau, asked, columns)?;
            let found = asked.iter().zip(&values);
            keys.extend(found.filter_map(|(key, value)| row_key(key, value.as_ref()?)));
            ReplicaResponse::Values(values)
        }
        _ => storage.find(tau, request)?,
    };
    match &response {
        ReplicaResponse::Scanned { rows, .. } => add_row_keys(rows, &mut keys)?,
        ReplicaResponse::Ranges(pages) => {
            pages.iter().flatten().try_for_each(|page| add_row_keys(page, &mut keys))?;
            // Ranges may overlap.
            let mut seen = HashSet::new();
            keys.retain(|key| seen.insert(key.clone()));
        }
        _ => {}
    }
    let wanted = storage.slots().held_at(tau) - local;
    let (mut rows, mut room) = (Vec::new(), PAGE_BYTES.get());
    for key in keys.into_iter().filter(|key| wanted.has(key)) {
        let row = match storage.get(&key, tau) {
            Ok(Some(row)) => projected(&key, row, columns),
            Ok(None) | Err(ReadError::NotHeld | ReadError::Corrupt(_)) => continue,
            Err(error) => return Err(error),
        };
        let Some(left) = room.checked_sub(key.len() + row.len()) else { break };
        room = left;
        rows.push((key, row));
    }
    Ok(match rows.is_empty() {
        true => response,
        false => ReplicaResponse::WithRows { response: Box::new(response), rows },
    })
}
