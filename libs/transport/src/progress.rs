//! Tells a slow connection from one that has stopped, so that deadlines can ignore time in transit.
//!
//! A socket's buffers hide how far a long frame has come, so only its receiver knows. While part of a
//! frame is missing, the receiver sends a *progress report* once per probe interval. The connection is
//! *moving* while such reports, or the parts of a frame, keep arriving.

use std::time::Duration;

use tokio::time::Instant;

/// A progress report is a pong with this id, which no ping has.
pub(crate) const REPORT_ID: u64 = 0;
/// A connection without progress for this long is not moving. That outlasts a lost packet between regions.
const STALL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Progress {
    /// The last input that left a frame incomplete.
    received_at: Option<Instant>,
    is_receiving: bool,
    reported_at: Option<Instant>,
}

impl Progress {
    /// Records an input, and whether a frame is incomplete after it.
    pub fn note_input(&mut self, is_incomplete: bool) {
        self.is_receiving = is_incomplete;
        if is_incomplete {
            self.received_at = Some(Instant::now());
        }
    }

    pub fn note_report(&mut self) {
        self.reported_at = Some(Instant::now());
    }

    /// When a frame last made progress, in either direction.
    pub fn moved_at(&self) -> Option<Instant> {
        self.received_at.max(self.reported_at)
    }

    pub fn is_moving(&self) -> bool {
        let last = self.received_at.filter(|_| self.is_receiving).max(self.reported_at);
        last.is_some_and(|last| last.elapsed() < STALL)
    }
}
