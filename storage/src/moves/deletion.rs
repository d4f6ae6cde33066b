//! Deletes the rows of dropped slots in steps.
//!
//! Their records in `Undo` are left to garbage collection. If a slot is gained again meanwhile, those
//! records are still true, because each is found only through the version that superseded it. A
//! version in `History` is found by its key alone, so it is deleted.

use std::ops::Bound;

use bytes::Bytes;
use protocol::key::FIRST_USER_TABLE;
use protocol::slots::{SlotSet, slot_of};
use protocol::storage::Direction;

use crate::engine::{EngineError, KvView, Space, WriteBatch};
use crate::layout::key_of_history;

/// A step scans at most this many times the bytes that it may remove.
const SCANNED_PER_STEP: usize = 8;

/// The position of one pass over storage. It is not stored: after a restart, the pass begins again.
#[derive(Clone)]
pub struct Deletion {
    pub slots: SlotSet,
    space: Space,
    from: Bytes,
}

/// The result of [`Deletion::step`].
pub struct Removals {
    pub batch: WriteBatch,
    pub bytes: usize,
    /// `None` at the end of the pass.
    pub rest: Option<Deletion>,
}

impl Deletion {
    pub fn new(slots: SlotSet) -> Deletion {
        let from = Bytes::copy_from_slice(&FIRST_USER_TABLE.to_be_bytes());
        Deletion { slots, space: Space::Latest, from }
    }

    /// Finds about `limit` bytes to remove. `view` must have been opened after the slots were dropped.
    pub fn step(&self, view: &dyn KvView, limit: usize) -> Result<Removals, EngineError> {
        let (start, space) = (Bound::Included(&self.from[..]), self.space);
        let mut pairs = view.range(space, start, Bound::Unbounded, Direction::Ascending);
        let (mut batch, mut bytes, mut scanned) = (WriteBatch::new(), 0, 0);
        while let Some((key, stored)) = pairs.next()? {
            if scanned > 0 && (bytes >= limit || scanned >= limit * SCANNED_PER_STEP) {
                let rest = Deletion { from: Bytes::copy_from_slice(key), ..*self };
                return Ok(Removals { batch, bytes, rest: Some(rest) });
            }
            scanned += key.len() + stored.len();
            let slot =
                if space == Space::History { slot_of(&key_of_history(key)) } else { slot_of(key) };
            if slot.is_some_and(|slot| self.slots.contains(slot)) {
                batch.remove(space, key);
                bytes += key.len() + stored.len();
            }
        }
        let history = Deletion { space: Space::History, from: Bytes::new(), ..*self };
        Ok(Removals { batch, bytes, rest: (space == Space::Latest).then_some(history) })
    }
}
