//! Back-pressure on the journals. The *backlog* is the number of bytes that journals have delivered
//! and subscribers have not yet applied.
//!
//! Each journal has its own backlog limit. With a shared limit, a journal that is ahead could use
//! all of it while the merge waits for a journal that is behind. With separate limits, the journal
//! that is furthest behind can always deliver, because it has nothing buffered.

use std::collections::BTreeMap;
use std::task::Waker;

use protocol::JournalId;

#[derive(Default)]
pub(crate) struct Backlog {
    bytes: BTreeMap<JournalId, usize>,
    /// It is divided equally among the journals. Each may exceed its share by one batch of entries.
    limit_bytes: usize,
    waiting: Vec<Waker>,
}

impl Backlog {
    pub fn new(journals: impl Iterator<Item = JournalId>, limit_bytes: usize) -> Backlog {
        let bytes = journals.map(|journal| (journal, 0)).collect();
        Backlog { bytes, limit_bytes, waiting: Vec::new() }
    }

    pub fn add(&mut self, journal: JournalId, bytes: usize) {
        *self.bytes.entry(journal).or_default() += bytes;
    }

    pub fn remove(&mut self, journal: JournalId, bytes: usize) {
        let backlog = self.bytes.entry(journal).or_default();
        *backlog = backlog.checked_sub(bytes).expect("an entry leaves the backlog once");
    }

    pub fn total_bytes(&self) -> usize {
        self.bytes.values().sum()
    }

    pub fn is_full(&self, journal: JournalId) -> bool {
        self.bytes.get(&journal).is_some_and(|bytes| *bytes > self.limit_bytes / self.bytes.len())
    }

    pub fn wait(&mut self, waker: Waker) {
        self.waiting.push(waker);
    }

    pub fn has_waiters(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn take_waiters(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.waiting)
    }
}
