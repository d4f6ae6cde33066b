//! Decides how often the archiver writes for an idle database, if the object store charges for
//! requests.
//!
//! The archiver must record even an idle period in the archive's manifest. Otherwise a restore
//! could not tell whether the period had no commits or its commits were lost. The interval between
//! these edits is computed from the manifest, so a restore that waits for the next edit computes
//! the same interval as the archiver.

use std::time::Duration;

use protocol::Timestamp;

use crate::archive::Archive;

/// After the last commit, the archiver keeps its normal interval between manifest edits for this
/// long, so that it writes another edit before it slows down. Each edit contains a copy of the
/// previous one, so the edit that archived the last commit is then stored twice.
const SETTLING: Duration = Duration::from_secs(2);
const SHORT_INTERVAL: Duration = Duration::from_secs(60);
/// After this long without commits, the archive is extended only once per `LONG_INTERVAL`.
const LONG_IDLE: Duration = Duration::from_mins(10);
pub(crate) const LONG_INTERVAL: Duration = Duration::from_mins(5);

impl Archive {
    /// The interval between edits of the archive's manifest while the database is idle. Returns
    /// `None` if the archiver must keep its normal interval of a few seconds.
    pub fn idle_interval(&self) -> Option<Duration> {
        let manifest = self.manifest();
        let ((start, end), snapshot) =
            (manifest.last_span()?, manifest.snapshots().next_back()?.to);
        // The archiver can take a snapshot only while the last archived timestamp is recent.
        let needs_snapshot = snapshot < start || manifest.is_end_damaged();
        if !self.objects().store().is_metered() || needs_snapshot {
            return None;
        }
        let changed =
            manifest.log_from(snapshot).map(|layer| layer.to).fold(snapshot, Timestamp::max);
        let idle = Duration::from_nanos(end.nanos_since(changed));
        (idle >= SETTLING).then_some(if idle < LONG_IDLE { SHORT_INTERVAL } else { LONG_INTERVAL })
    }
}
