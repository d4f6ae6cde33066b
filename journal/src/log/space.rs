//! Reserves WAL space for an entry before it is proposed to Raft.
//!
//! A log write that fails stops the Raft group, so a full disk must be detected earlier. A
//! reservation is granted if all reservations together fit in the rest of the current segment or in
//! the spare, with a margin for votes, purge positions and snapshots. Otherwise the housekeeper
//! prepares a segment. If that fails, the caller gets [`ReserveError::Full`] and nothing is
//! appended. The next caller retries, so the WAL resumes as soon as space is freed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use runtime::fault_injection::{Mark, Site, fires, reached};

use super::format::{DATA_START, record_bytes};
use super::{Log, Shared};
use crate::error::LogFailure;

/// The largest reservation.
const ROOM_BYTES_MAX: u64 = 512 << 20;

/// Reserved WAL space. It is released when the entry is written, or on drop.
pub struct Room {
    bytes: u64,
    returned: AtomicBool,
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Room {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Room({})", self.bytes)
    }
}

/// Why a reservation failed.
#[derive(Debug)]
pub enum NoRoom {
    /// No segment could be prepared.
    Full { reason: String },
    /// The WAL has stopped.
    Failed(LogFailure),
}

impl Room {
    /// Makes the writer responsible for releasing the reservation. Returns its bytes, or zero on a
    /// second call.
    pub(crate) fn take_back(&self) -> u64 {
        if self.returned.swap(true, Ordering::AcqRel) { 0 } else { self.bytes }
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        if !*self.returned.get_mut() {
            self.shared.state.lock().space.reserved -= self.bytes;
            self.shared.room.notify_waiters();
        }
    }
}

enum Answer {
    Granted,
    /// Other reservations hold the space. Retry when their entries are written.
    Wait,
    /// A new segment is needed. Holds the number of the allocation attempt to wait for.
    Prepare(u64),
}

impl Log {
    /// Reserves space for an entry with a payload of this size. May wait for earlier entries to be
    /// written.
    pub async fn reserve(&self, payload_bytes: usize) -> Result<Room, NoRoom> {
        self.reserve_together([payload_bytes]).await
    }

    /// Reserves space for several entries in one step, because holding one reservation while
    /// waiting for another can deadlock. The reservation is capped at `RESERVATION_BYTES_MAX`; the
    /// writer waits for any space beyond that.
    pub async fn reserve_together(
        &self,
        payloads: impl IntoIterator<Item = usize>,
    ) -> Result<Room, NoRoom> {
        let shared = &self.shared;
        let bytes: u64 = payloads.into_iter().map(record_bytes).sum();
        let bytes = bytes.min(ROOM_BYTES_MAX);
        let mut asked = None;
        loop {
            let notified = shared.room.notified();
            tokio::pin!(notified);
            // Register before checking, so that no notification is missed.
            notified.as_mut().enable();
            match shared.ask_for_room(bytes, asked)? {
                Answer::Granted => {
                    let shared = shared.clone();
                    return Ok(Room { bytes, returned: AtomicBool::new(false), shared });
                }
                Answer::Wait => asked = None,
                Answer::Prepare(attempt) => asked = Some(attempt),
            }
            notified.await;
        }
    }
}

fn full(reason: String) -> NoRoom {
    reached(Mark::LogFull);
    NoRoom::Full { reason }
}

impl Shared {
    fn ask_for_room(&self, bytes: u64, asked: Option<u64>) -> Result<Answer, NoRoom> {
        let state = &mut *self.state.lock();
        if let Some(failure) = &state.failure {
            return Err(NoRoom::Failed(failure.clone()));
        }
        if state.closing {
            return Err(NoRoom::Failed(LogFailure::Closed));
        }
        if fires(Site::LogNoRoom) {
            return Err(full("no room, on purpose".to_owned()));
        }
        let space = &mut state.space;
        let reserve = self.config.reserve_bytes();
        let needed = space.reserved + bytes + reserve;
        let spare_room = space.spare.as_ref().map(|spare| spare.bytes - DATA_START);
        if needed <= space.current_left || spare_room.is_some_and(|room| needed <= room) {
            space.reserved += bytes;
            return Ok(Answer::Granted);
        }
        if spare_room.is_some_and(|room| bytes + reserve <= room) {
            return Ok(Answer::Wait);
        }
        if let Some(attempt) = asked
            && space.attempts >= attempt
            && let Some(reason) = &space.problem
        {
            return Err(full(reason.to_string()));
        }
        let wanted = (bytes + 2 * reserve + DATA_START).max(self.config.segment_bytes);
        space.wanted = Some(space.wanted.unwrap_or(0).max(wanted));
        self.housekeeping.notify_all();
        // An attempt in progress may be for a smaller segment, so wait for one that starts later.
        let attempt = asked.unwrap_or(space.attempts + 1 + u64::from(space.preparing));
        Ok(Answer::Prepare(attempt))
    }
}
