//! Rows that travel with their index entries, so that a look-up through an index takes one call.
//!
//! The node adds them to its response. In the child they wait on the thread that asked, whose next
//! look-up takes them. What storage has at a timestamp never changes, so a waiting row is never stale.
//! Temporary tables do not promise that, and their rows are not attached.

use std::cell::RefCell;
use std::collections::HashMap;

use bytes::Bytes;
use encoding::RowView;
use encoding::index_entry::split_entry;
use executor::large_values::is_row_key;
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, is_temporary, prefix, table_of};
use protocol::paging::PAGE_BYTES;
use protocol::pushdown::Columns;
use protocol::storage::ReadStorage;
use serde::{Deserialize, Serialize};

/// A response, and at most [`PAGE_BYTES`] of the rows that its index entries point to.
#[derive(Serialize, Deserialize)]
pub struct WithRows<T> {
    response: T,
    rows: Vec<(Bytes, Bytes)>,
}

struct Waiting {
    tau: Timestamp,
    columns: Columns,
    rows: HashMap<Bytes, Bytes>,
}

thread_local! {
    /// The rows of the last response that had any.
    static WAITING: RefCell<Option<Waiting>> = const { RefCell::new(None) };
}

impl<T> WithRows<T> {
    pub fn without_rows(response: T) -> WithRows<T> {
        WithRows { response, rows: Vec::new() }
    }

    /// Runs in the node. Attaches nothing if rows may be on other nodes, whose holders do that.
    pub fn new(
        response: T,
        storage: &dyn ReadStorage,
        keys: Vec<Bytes>,
        (columns, tau): (&Columns, Timestamp),
    ) -> WithRows<T> {
        let (mut rows, mut room) = (Vec::new(), PAGE_BYTES.get());
        for key in keys.into_iter().take_while(|key| !storage.is_remote() && !is_temporary(key)) {
            // The look-up of a row that cannot be read reports the error.
            let Ok(Some(row)) = storage.get(&key, tau) else { continue };
            let row = projected(&key, row, columns);
            let Some(left) = room.checked_sub(key.len() + row.len()) else { break };
            room = left;
            rows.push((key, row));
        }
        WithRows { response, rows }
    }

    /// Runs in the child. Keeps the rows for [`take`].
    pub fn detach(self, columns: Option<&Columns>, tau: Timestamp) -> T {
        if let Some(columns) = columns.filter(|_| !self.rows.is_empty()) {
            let (columns, rows) = (columns.clone(), self.rows.into_iter().collect());
            WAITING.set(Some(Waiting { tau, columns, rows }));
        }
        self.response
    }
}

/// Removes and returns the row of each key, if it is waiting with the `wanted` columns.
pub fn take(keys: &[Bytes], wanted: &Columns, tau: Timestamp) -> Vec<Option<Bytes>> {
    WAITING.with_borrow_mut(|waiting| {
        let fits = |one: &&mut Waiting| {
            one.tau == tau && (one.columns == *wanted || one.columns == Columns::All)
        };
        let mut fitting = waiting.as_mut().filter(fits);
        let rows = keys.iter().map(|key| fitting.as_mut()?.rows.remove(key)).collect();
        waiting.take_if(|waiting| waiting.rows.is_empty());
        rows
    })
}

/// The key of the row that an index entry points to; `None` if `key` is that of a row.
pub fn row_key(key: &[u8], entry: &[u8]) -> Option<Bytes> {
    let rows = prefix(table_of(key)?, PRIMARY_INDEX);
    let (suffix, _) = (!key.starts_with(&rows)).then(|| split_entry(entry))?.ok()?;
    Some([&rows[..], suffix].concat().into())
}

/// A row that cannot be decoded stays whole, and its reader reports the error.
pub fn projected(key: &[u8], value: Bytes, columns: &Columns) -> Bytes {
    match columns {
        Columns::Only(kept) if is_row_key(key) => {
            RowView::new(&value).and_then(|row| row.with_only(kept)).map_or(value, Bytes::from)
        }
        Columns::Only(_) | Columns::All => value,
    }
}
