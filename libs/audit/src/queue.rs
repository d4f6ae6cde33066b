//! The bounded queue of lines that wait for the log's writer thread.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use runtime::clock::machine_time;

use crate::Line;

/// The memory that waiting lines may use.
pub(crate) const MAXIMUM_QUEUED_BYTES: usize = 16 << 20;
/// What an entry and its receipt use apart from the line.
const ENTRY_BYTES: usize = 512;

pub(crate) enum Entry {
    /// A line, when it was queued by [`machine_time`], and where to say whether it was written.
    Line(Line, u64, SyncSender<bool>),
    /// This many lines did not fit into the queue. It also makes the writer try to end a gap.
    Dropped(u64),
}

#[derive(Default)]
pub(crate) struct Queue {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The sum of the `Dropped` entries.
    pub dropped: u64,
    pub is_closed: bool,
}

fn size_of_entry(line: &Line) -> usize {
    line.fields().len() + ENTRY_BYTES
}

impl Queue {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the line's receipt, or `None` if the line is dropped.
    pub fn push(&mut self, line: &Line) -> Option<Receiver<bool>> {
        if self.bytes >= MAXIMUM_QUEUED_BYTES {
            self.push_dropped(1);
            return None;
        }
        let (sender, receipt) = sync_channel(1);
        self.bytes += size_of_entry(line);
        self.entries.push_back(Entry::Line(line.clone(), machine_time().0, sender));
        Some(receipt)
    }

    pub fn push_dropped(&mut self, lines: u64) {
        self.dropped += lines;
        match self.entries.back_mut() {
            Some(Entry::Dropped(earlier)) => *earlier += lines,
            Some(Entry::Line(..)) | None => self.entries.push_back(Entry::Dropped(lines)),
        }
    }

    pub fn pop(&mut self) -> Option<Entry> {
        let entry = self.entries.pop_front()?;
        match &entry {
            Entry::Line(line, ..) => self.bytes -= size_of_entry(line),
            Entry::Dropped(lines) => self.dropped -= lines,
        }
        Some(entry)
    }
}
