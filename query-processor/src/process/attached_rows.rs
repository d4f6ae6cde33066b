//! Rows that travel with their index entries, so that a look-up through an index takes one call.
//!
//! The node adds them to its response. In the child they wait on the thread that asked, whose next
//! look-up takes them. What storage has at a timestamp never changes, so a waiting row is never stale.
//! Temporary tables do not promise that, and their rows are not attached.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};

use bytes::{Bytes, BytesMut};
use encoding::RowView;
use encoding::index_entry::split_entry;
use executor::large_values::is_row_key;
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, is_temporary, prefix, table_of};
use protocol::paging::{PAGE_BYTES, Page};
use protocol::pushdown::Columns;
use protocol::storage::{ReadStorage, StoredRow};
use serde::{Deserialize, Serialize};

/// How many rows the node reads at once. Storage reads a batch in key order, and so finds each page once.
/// A batch has as many rows as [`PAGE_BYTES`] holds of the largest row of the one before.
const BATCH_ROWS_MAX: usize = 64;
const FIRST_BATCH_ROWS: usize = 8;

/// A response, and at most [`PAGE_BYTES`] of the rows that its index entries point to.
#[derive(Serialize, Deserialize)]
pub struct WithRows<T> {
    response: T,
    /// The rows of a [`Page`].
    rows: Bytes,
}

struct Waiting {
    tau: Timestamp,
    columns: Columns,
    /// The rows in the order of their entries, which is the order in which they are usually taken.
    next: VecDeque<StoredRow>,
    /// The rows that remained when one was taken out of order.
    others: HashMap<Bytes, Bytes>,
}

impl Waiting {
    fn take(&mut self, key: &Bytes) -> Option<Bytes> {
        let value = match self.next.pop_front_if(|row| row.key == *key) {
            Some(row) => row.value,
            None => {
                self.others.extend(self.next.drain(..).map(|row| (row.key, row.value)));
                self.others.remove(key)?
            }
        };
        // The copy does not keep the whole response alive.
        Some(Bytes::copy_from_slice(&value))
    }
}

thread_local! {
    /// The rows of the last response that had any.
    static WAITING: RefCell<Option<Waiting>> = const { RefCell::new(None) };
}

impl<T> WithRows<T> {
    pub fn without_rows(response: T) -> WithRows<T> {
        WithRows { response, rows: Bytes::new() }
    }

    /// Runs in the node. Attaches nothing if rows may be on other nodes, whose holders do that.
    pub fn new(
        response: T,
        storage: &dyn ReadStorage,
        keys: Vec<Bytes>,
        (columns, tau): (&Columns, Timestamp),
    ) -> WithRows<T> {
        if storage.is_remote() || keys.iter().any(|key| is_temporary(key)) {
            return WithRows::without_rows(response);
        }
        let (mut rows, mut unread, mut count) = (BytesMut::new(), &keys[..], FIRST_BATCH_ROWS);
        'batches: while !unread.is_empty() {
            let batch;
            (batch, unread) = unread.split_at(count.min(unread.len()));
            // The look-up of a row that cannot be read reports the error.
            let Ok(values) = storage.multi_get(batch, tau) else { break };
            let largest = values.iter().flatten().map(Bytes::len).max().unwrap_or(0);
            count = (PAGE_BYTES.get() / largest.max(1)).clamp(1, BATCH_ROWS_MAX);
            for (key, row) in batch.iter().zip(values) {
                let Some(row) = row.map(|row| projected(key, row, columns)) else { continue };
                if rows.len() + key.len() + row.len() > PAGE_BYTES.get() {
                    break 'batches;
                }
                Page::encode_row(key, &row, &mut rows);
            }
        }
        WithRows { response, rows: rows.freeze() }
    }

    /// Runs in the child. Keeps the rows for [`take`].
    pub fn detach(self, columns: Option<&Columns>, tau: Timestamp) -> T {
        if let Some(columns) = columns.filter(|_| !self.rows.is_empty())
            && let Ok(page) = (Page { more: false, rows: self.rows }).unpack()
        {
            let columns = columns.clone();
            WAITING.set(Some(Waiting { tau, columns, next: page.rows, others: HashMap::new() }));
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
        let rows = keys.iter().map(|key| fitting.as_mut()?.take(key)).collect();
        waiting.take_if(|waiting| waiting.next.is_empty() && waiting.others.is_empty());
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
