//! Computes the *confirmed time*: the wall-clock time that decides which archived data expires.
//! Expiry cannot be undone, so this time must not follow a jump of the wall clock.
//!
//! The confirmed time moves towards the wall-clock time of the archive's latest data. It moves at
//! most a few times as fast as the archiver's monotonic clock. So it keeps up with a correct wall
//! clock, catches up gradually after the cluster was stopped, and hardly moves while the wall clock
//! is briefly wrong. It is stored in the archive, so that it does not jump at a restart either.
//!
//! Waiting for a steady clock would not do. A short wait lets a wrong clock erase everything, and
//! with a long one a cluster that restarts often expires nothing.

use std::time::Duration;

use protocol::Timestamp;

use crate::archive::Archive;
use crate::envelope::FIRST_FORMAT;
use crate::error::Result;
use crate::manifest::Manifest;
use crate::time::WallTime;

const FOLDER: &str = "clock";
/// The wall-clock time that is used to expire old data may advance faster than the monotonic clock,
/// but by at most this factor. That is enough to keep up with the wall clock in a cluster that runs
/// only a quarter of the time.
const MAX_SPEED: u64 = 4;
/// The maximum elapsed time that is counted between two readings of the monotonic clock. In a
/// virtual machine, even the monotonic clock can jump.
const MAX_STEP: Duration = Duration::from_mins(10);
const STORE_STEP_NANOS: u64 = 600 * 1_000_000_000;
/// On an object store that charges for requests, `ExpiryClock` stores its time and advances the
/// expiry cutoff only in steps of this size. That saves requests.
const METERED_STEP_NANOS: u64 = 3_600 * 1_000_000_000;

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Tracks the *confirmed time*: the wall-clock time that is used to decide which backup data has
/// expired. It follows the wall clock at a limited speed, so that a clock jump cannot expire data
/// early. Wall-clock times are in nanoseconds.
#[derive(Default)]
pub struct ExpiryClock {
    /// The wall-clock time that is trusted for expiring old data. The second element is the reading
    /// of the monotonic clock at the moment when that time was set.
    confirmed: Option<(u64, Duration)>,
    stored: Option<u64>,
}

impl ExpiryClock {
    /// Advances the wall-clock time that is trusted for expiry, and returns the timestamp before
    /// which data may expire. `monotonic` is the current reading of a monotonic clock.
    pub fn cutoff(
        &mut self,
        archive: &Archive,
        retention: Duration,
        monotonic: Duration,
    ) -> Result<Timestamp> {
        let manifest = archive.manifest();
        let Some((_, end)) = manifest.last_span() else { return Ok(Timestamp::ZERO) };
        let (before, read_at) = match self.confirmed {
            Some(confirmed) => confirmed,
            None => {
                self.stored = stored_times(archive)?.into_iter().map(|(_, time)| time).min();
                (self.stored.unwrap_or_else(|| implied_time(&manifest, retention)), monotonic)
            }
        };
        let step = MAX_SPEED * nanos(monotonic.saturating_sub(read_at).min(MAX_STEP));
        let shown = manifest.wall_time(end).nanos();
        let confirmed = shown.clamp(before.saturating_sub(step), before.saturating_add(step));
        self.confirmed = Some((confirmed, monotonic));
        let is_metered = archive.objects().store().is_metered();
        let store_step = if is_metered { METERED_STEP_NANOS } else { STORE_STEP_NANOS };
        if self.stored.is_none_or(|stored| stored.abs_diff(confirmed) >= store_step) {
            self.stored = Some(confirmed);
            // If the write fails, log it and continue. The store may be full, and then expiry must
            // still run to free space.
            if let Err(error) = store_time(archive, confirmed) {
                tracing::warn!(%error, "could not store the time by which the archive expires");
            }
        }
        let cutoff = manifest.cutoff_at(WallTime::from_nanos(confirmed.min(shown)), retention);
        Ok(if is_metered { cutoff.minus_nanos(cutoff.0 % METERED_STEP_NANOS) } else { cutoff })
    }
}

/// The wall-clock time at which `ExpiryClock` starts if the archive has no stored time. The result
/// is early enough that none of the data now in the archive expires.
fn implied_time(manifest: &Manifest, retention: Duration) -> u64 {
    let first = manifest.windows().first().copied().or(manifest.last_span()).unwrap_or_default().0;
    let waited = if manifest.has_expired_data() { nanos(retention) } else { 0 };
    manifest.wall_time(first).nanos().saturating_add(waited)
}

/// Lists the objects that store the confirmed time (the wall-clock time that is used to expire old
/// data). Returns each object's name and time. The time is parsed from the name, so damaged
/// contents cannot change it.
fn stored_times(archive: &Archive) -> Result<Vec<(String, u64)>> {
    let parse = |(name, _): (String, u64)| {
        let time = name.split_once('/')?.1.get(..20)?.parse().ok()?;
        Some((name, time))
    };
    Ok(archive.objects().store().list(FOLDER)?.into_iter().filter_map(parse).collect())
}

fn store_time(archive: &Archive, time: u64) -> Result<()> {
    archive.objects().create(&format!("{FOLDER}/{time:020}"), FIRST_FORMAT, &())?;
    let others = stored_times(archive)?.into_iter().filter(|(_, other)| *other != time);
    archive.objects().store().delete(others.map(|(name, _)| name).collect())
}
