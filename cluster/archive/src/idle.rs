//! How often the archive of an idle database is extended, on a store that charges for requests.
//!
//! Even an idle period needs a manifest edit: without one, a restore cannot tell whether the period
//! had no commits or its commits were lost. The archiver, and a restore that waits for the next
//! edit, both compute the interval from the manifest.

use std::time::Duration;

use protocol::Timestamp;

use crate::archive::Archive;

/// After the last commit, the archiver keeps writing manifest edits at the normal rate for this
/// long. Only then does it slow down for an idle database. Each edit contains a copy of the
/// previous one, so the extra edits store a second copy of the edit that archived the last commit.
const SETTLING: Duration = Duration::from_secs(2);
const SHORT_INTERVAL: Duration = Duration::from_secs(60);
/// After this long without commits, the archive is extended only once per `LONG_INTERVAL`.
const LONG_IDLE: Duration = Duration::from_secs(600);
pub(crate) const LONG_INTERVAL: Duration = Duration::from_secs(300);

impl Archive {
    /// The interval between manifest edits while nothing is committed. `None` means that the normal
    /// interval of a few seconds applies.
    pub fn idle_interval(&self) -> Option<Duration> {
        let manifest = self.manifest();
        let ((start, end), snapshot) =
            (manifest.last_span()?, manifest.snapshots().next_back()?.to);
        // `None` means that the archive is extended at the normal rate although the database is
        // idle. That is necessary if a snapshot is due, because a snapshot can be taken only while
        // the archive's end is recent. It is also necessary before cluster version 3
        // (`keeps_copies` is false), because nodes would then report the backup as lagging if the
        // archive's end were old.
        let needs_snapshot = snapshot < start || manifest.is_end_damaged();
        if !self.objects().store().is_metered() || needs_snapshot || !manifest.keeps_copies() {
            return None;
        }
        let changed =
            manifest.log_from(snapshot).map(|layer| layer.to).fold(snapshot, Timestamp::max);
        let idle = Duration::from_nanos(end.nanos_since(changed));
        (idle >= SETTLING).then_some(if idle < LONG_IDLE { SHORT_INTERVAL } else { LONG_INTERVAL })
    }
}
