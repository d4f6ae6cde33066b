//! Reserves WAL space for an entry before it is proposed to Raft.
//!
//! A log write that fails stops the Raft group, so a full disk must be detected earlier. A
//! reservation is granted if all reservations together fit in the rest of the current segment, or
//! in the preallocated spare segment. The reservations must leave a margin for votes, purge
//! positions and snapshots.
//!
//! If an entry would fit in the spare segment without the other reservations, the caller waits for
//! those reservations to be released. Otherwise the WAL's background housekeeper allocates a
//! segment. If that fails, the caller gets [`ReserveError::Full`] and nothing is appended. The next
//! caller retries the allocation, so the WAL resumes as soon as space is freed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use runtime::fault_injection::{Mark, Site, fires, reached};

use super::format::{DATA_START, record_bytes};
use super::segment::Fill;
use super::{Log, Shared};
use crate::error::LogFailure;

/// The most WAL space that one reservation may cover.
const RESERVATION_BYTES_MAX: u64 = 512 << 20;

/// Reserved WAL space. It is released when the entry is written, or on drop.
pub struct Reservation {
    bytes: u64,
    is_released: AtomicBool,
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Reservation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Reservation({})", self.bytes)
    }
}

/// Why a reservation failed.
#[derive(Debug)]
pub enum ReserveError {
    /// No new WAL segment could be allocated, usually because the disk is full.
    Full { reason: String },
    /// The WAL has stopped.
    Failed(LogFailure),
}

impl Reservation {
    /// Makes the WAL's writer responsible for releasing this reserved space. Returns the number of
    /// reserved bytes, or zero on a second call.
    pub(crate) fn hand_to_writer(&self) -> u64 {
        if self.is_released.swap(true, Ordering::AcqRel) { 0 } else { self.bytes }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if !*self.is_released.get_mut() {
            self.shared.state.lock().space.reserved -= self.bytes;
            self.shared.space_changed.notify_waiters();
        }
    }
}

enum Decision {
    Granted,
    /// The space is taken by other reservations. Retry when their entries have been written.
    Wait,
    /// A new WAL segment must be allocated first. Holds the number of the allocation that the
    /// caller must wait for.
    Prepare(u64),
}

impl Log {
    /// Reserves space for an entry with a payload of this size. May wait for earlier entries to be
    /// written.
    pub async fn reserve(&self, payload_bytes: usize) -> Result<Reservation, ReserveError> {
        self.reserve_together([payload_bytes]).await
    }

    /// Reserves space for several entries in one step, because holding one reservation while
    /// waiting for another can deadlock. The reservation is capped at `RESERVATION_BYTES_MAX`. If
    /// the entries need more, the WAL's writer waits for the remaining space when it writes them.
    pub async fn reserve_together(
        &self,
        payloads: impl IntoIterator<Item = usize>,
    ) -> Result<Reservation, ReserveError> {
        let shared = &self.shared;
        let bytes: u64 = payloads.into_iter().map(record_bytes).sum();
        let bytes = bytes.min(RESERVATION_BYTES_MAX);
        let mut awaited_attempt = None;
        loop {
            let notified = shared.space_changed.notified();
            tokio::pin!(notified);
            // Register before checking, so that no notification is missed.
            notified.as_mut().enable();
            match shared.try_reserve(bytes, awaited_attempt)? {
                Decision::Granted => {
                    let shared = shared.clone();
                    return Ok(Reservation { bytes, is_released: AtomicBool::new(false), shared });
                }
                Decision::Wait => awaited_attempt = None,
                Decision::Prepare(attempt) => awaited_attempt = Some(attempt),
            }
            notified.await;
        }
    }
}

fn full(reason: String) -> ReserveError {
    reached(Mark::LogFull);
    ReserveError::Full { reason }
}

impl Shared {
    fn try_reserve(
        &self,
        bytes: u64,
        awaited_attempt: Option<u64>,
    ) -> Result<Decision, ReserveError> {
        let state = &mut *self.state.lock();
        if let Some(failure) = &state.failure {
            return Err(ReserveError::Failed(failure.clone()));
        }
        if state.closing {
            return Err(ReserveError::Failed(LogFailure::Closed));
        }
        if fires(Site::LogNoSpace) {
            return Err(full("injected fault: no WAL space".to_owned()));
        }
        let space = &mut state.space;
        let reserve = self.config.reserve_bytes();
        let needed = space.reserved + bytes + reserve;
        let spare_bytes = space.spare.as_ref().map(|spare| spare.bytes - DATA_START);
        if needed <= space.current_left || spare_bytes.is_some_and(|free| needed <= free) {
            space.reserved += bytes;
            return Ok(Decision::Granted);
        }
        if spare_bytes.is_some_and(|free| bytes + reserve <= free) {
            return Ok(Decision::Wait);
        }
        if let Some(attempt) = awaited_attempt
            && space.attempts >= attempt
            && let Some(reason) = &space.last_error
        {
            return Err(full(reason.to_string()));
        }
        let requested_bytes = (bytes + 2 * reserve + DATA_START).max(self.config.segment_bytes);
        space.requested_bytes = Some(space.requested_bytes.unwrap_or(0).max(requested_bytes));
        space.requested_fill = Fill::for_append(bytes);
        self.housekeeping.notify_all();
        if self.runs_as_task {
            // The writer's task does the housekeeper's work.
            self.wake_writer();
        }
        // Wait for an allocation attempt that has not started yet, because one that is in progress
        // may be creating a segment that is too small.
        let attempt = awaited_attempt.unwrap_or(space.attempts + 1 + u64::from(space.preparing));
        Ok(Decision::Prepare(attempt))
    }
}
