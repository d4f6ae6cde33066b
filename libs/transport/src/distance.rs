//! Measures a connection's round trip, which tells whether it leaves the region.
//!
//! Each side sends a ping with a new id at most once a second, when its read loop wakes. A queue or a
//! pause only lengthens a round trip, so the shortest of the last few counts. Only large transfers need
//! the result, so a connection without them is measured rarely.
//!
//! If that took 5 ms or more, the peer counts as being in another region. This needs no
//! configuration, and also covers standbys and relayed connections.

use std::time::Duration;

use tokio::time::Instant;

/// The zones of one region are closer than this, and regions are further apart.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(5);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const UNUSED_PROBE_INTERVAL: Duration = Duration::from_secs(30);
const SAMPLES: usize = 3;
/// The pings that only keep a connection alive have lower ids.
const FIRST_PROBE_ID: u64 = 1 << 32;

#[derive(Default)]
pub(crate) struct Distance {
    /// The latest round trips, newest first.
    samples: [Option<Duration>; SAMPLES],
    probes: u64,
    /// When the last ping was sent.
    sent_at: Option<Instant>,
    is_awaited: bool,
    /// Whether the result has been asked for since the last ping.
    is_used: bool,
}

impl Distance {
    /// The id of a ping that must be sent now, if one is due.
    pub fn next_probe(&mut self, now: Instant) -> Option<u64> {
        let is_needed = self.is_used || self.samples.contains(&None);
        let interval = if is_needed { PROBE_INTERVAL } else { UNUSED_PROBE_INTERVAL };
        if self.is_awaited || self.sent_at.is_some_and(|sent| now < sent + interval) {
            return None;
        }
        self.is_used = false;
        (self.probes, self.sent_at, self.is_awaited) = (self.probes + 1, Some(now), true);
        Some(FIRST_PROBE_ID + self.probes)
    }

    pub fn note_pong(&mut self, id: u64, now: Instant) {
        if id == FIRST_PROBE_ID + self.probes && std::mem::take(&mut self.is_awaited) {
            self.samples.rotate_right(1);
            self.samples[0] = self.sent_at.map(|sent| now - sent);
        }
    }

    /// The round trip, if the peer is in another region.
    pub fn if_distant(&mut self) -> Option<Duration> {
        self.is_used = true;
        let shortest = self.samples.iter().flatten().min().copied();
        shortest.filter(|round_trip| *round_trip >= DISTANT_ROUND_TRIP)
    }
}
