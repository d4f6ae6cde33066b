//! Statements that a function or trigger runs in the middle of another statement.
//!
//! A nested statement sees what its caller has written so far, so those writes move to the `earlier` layer. When the caller
//! resumes it must still read the rows as they were at its start, and know which ones it has changed. A [`Frame`] keeps both.
//!
//! For example, `UPDATE t … FROM u` matches one row twice, and a trigger writes an audit row. Without its frame the UPDATE
//! would apply the second match to the outdated row, and leave the index entries of the first one behind.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use protocol::key::{FIRST_USER_TABLE, table_of};
use types::Oid;

use super::Transaction;

/// What the `earlier` layer has for a key: nothing, a deletion or a value.
type Buffered = Option<Option<Bytes>>;

/// A key that has changed in `earlier` since a statement began.
struct Change {
    original: Buffered,
    by_statement: bool,
    by_nested: bool,
}

#[derive(Default)]
struct Frame {
    changes: BTreeMap<Bytes, Change>,
    /// The tables that the statement writes to.
    targets: Vec<Oid>,
}

impl Frame {
    fn change(&mut self, key: Bytes, original: Buffered) -> &mut Change {
        self.changes.entry(key).or_insert(Change {
            original,
            by_statement: false,
            by_nested: false,
        })
    }
}

/// The running statement and its suspended callers.
#[derive(Default)]
pub(super) struct Frames {
    running: Frame,
    suspended: Vec<Frame>,
}

impl Frames {
    pub fn is_nested(&self) -> bool {
        !self.suspended.is_empty()
    }

    /// Records that the running statement's write moves to `earlier`. System rows, such as sequences, are visible at once.
    pub fn note_flushed(&mut self, key: &Bytes, original: Buffered) {
        if table_of(key).is_some_and(|table| table.0 >= FIRST_USER_TABLE) {
            self.running.change(key.clone(), original).by_statement = true;
        }
    }

    pub fn end_statement(&mut self) {
        self.running.targets.clear();
        let changes = std::mem::take(&mut self.running.changes);
        if let Some(caller) = self.suspended.last_mut() {
            for (key, change) in changes {
                caller.change(key, change.original).by_nested = true;
            }
        }
    }

    /// What `earlier` had for the key when the running statement began, if that has changed.
    pub fn original(&self, key: &[u8]) -> Option<Buffered> {
        self.running.changes.get(key).map(|change| change.original.clone())
    }

    /// The buffered writes of a key range as they were when the running statement began.
    pub fn visible<'a>(
        &'a self,
        earlier: &'a super::Layer,
        range: Range<Bytes>,
    ) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + 'a {
        earlier.range(range).filter_map(|(key, write)| {
            Some((key.clone(), self.original(key).unwrap_or_else(|| Some(write.value.clone()))?))
        })
    }

    pub fn was_flushed(&self, key: &[u8]) -> bool {
        self.running.changes.get(key).is_some_and(|change| change.by_statement)
    }
}

/// Resumes a suspended statement when it is dropped.
pub struct Suspension {
    transaction: Arc<Transaction>,
}

impl Suspension {
    pub fn is_in(&self, transaction: &Arc<Transaction>) -> bool {
        Arc::ptr_eq(&self.transaction, transaction)
    }
}

impl Drop for Suspension {
    fn drop(&mut self) {
        // After an error the caller rolls back, so there is no need to tell success from failure.
        self.transaction.finish_statement();
        let frames = &mut self.transaction.inner.lock().frames;
        frames.running = frames.suspended.pop().unwrap_or_default();
    }
}

impl Transaction {
    /// Suspends the running statement. It can no longer be restarted to wait for a hot key.
    pub fn suspend_statement(self: &Arc<Self>) -> Suspension {
        let mut inner = self.inner.lock();
        inner.queues = None;
        inner.flush_statement(true);
        let caller = std::mem::take(&mut inner.frames.running);
        inner.frames.suspended.push(caller);
        Suspension { transaction: Arc::clone(self) }
    }

    pub fn written_by_nested_statement(&self, key: &[u8]) -> bool {
        self.inner.lock().frames.running.changes.get(key).is_some_and(|change| change.by_nested)
    }

    pub fn note_target(&self, table: Oid) {
        let targets = &mut self.inner.lock().frames.running.targets;
        if !targets.contains(&table) {
            targets.push(table);
        }
    }

    /// The tables that suspended statements will go on writing to.
    pub fn suspended_targets(&self) -> Vec<Oid> {
        self.inner.lock().frames.suspended.iter().flat_map(|frame| frame.targets.clone()).collect()
    }
}
