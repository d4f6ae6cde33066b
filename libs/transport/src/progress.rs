//! Tells a slow connection from one that has stopped, so that deadlines can ignore time in transit.
//!
//! A socket's buffers hide how far a long frame has come, so only its receiver knows. While part of a
//! frame is missing, the receiver sends a *progress report* once per probe interval. The connection is
//! *moving* while such reports, or the parts of a frame, keep arriving. It is *saturated* while one part
//! follows another without a break, which also delays the other connections of its link.

use std::time::Duration;

use tokio::time::Instant;

/// A progress report is a pong with this id, which no ping has.
pub(crate) const REPORT_ID: u64 = 0;
/// A connection without progress for this long is not moving. That outlasts a lost packet between regions.
const STALL: Duration = Duration::from_secs(1);
/// Input that has ended within a frame for this long shows a lack of bandwidth.
const SATURATION: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(crate) struct Progress {
    /// The last input that left a frame incomplete.
    received_at: Option<Instant>,
    /// Since when every input has done so.
    receiving_since: Option<Instant>,
    saturated_at: Option<Instant>,
    reported_at: Option<Instant>,
}

impl Progress {
    /// Records an input, and whether a frame is incomplete after it.
    pub fn note_input(&mut self, is_incomplete: bool) {
        if !is_incomplete {
            self.receiving_since = None;
            return;
        }
        let now = Instant::now();
        self.received_at = Some(now);
        if now - *self.receiving_since.get_or_insert(now) >= SATURATION {
            self.saturated_at = Some(now);
        }
    }

    pub fn note_report(&mut self) {
        self.reported_at = Some(Instant::now());
    }

    /// When a frame last made progress, in either direction.
    pub fn moved_at(&self) -> Option<Instant> {
        self.received_at.max(self.reported_at)
    }

    pub fn is_saturated(&self) -> bool {
        self.saturated_at.is_some_and(|last| last.elapsed() < STALL)
    }

    pub fn is_moving(&self) -> bool {
        let last = self.receiving_since.and(self.received_at).max(self.reported_at);
        last.is_some_and(|last| last.elapsed() < STALL)
    }
}
