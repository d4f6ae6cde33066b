//! Tells whether a file has stopped changing, because the first half of a list of rules is valid
//! too. This cannot notice a writer that pauses for longer than [`QUIET_TIME`].

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::clock::machine_time;
use tokio::time::{sleep, timeout};

const QUIET_TIME: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const WAIT_LIMIT: Duration = Duration::from_secs(2);

/// When a file or the link to it was last written, in Unix nanoseconds. The inode's change time
/// would not do: a new owner, which many volumes get at each mount, would make an old edit new.
pub(super) fn changed_at(file: &Path) -> Option<u64> {
    let nanos = |metadata: Metadata| {
        // A modification time can be set to the future, but the change time cannot.
        let written = (metadata.mtime(), metadata.mtime_nsec());
        let (seconds, nanos) = written.min((metadata.ctime(), metadata.ctime_nsec()));
        seconds.saturating_mul(1_000_000_000).saturating_add(nanos)
    };
    let target = nanos(file.metadata().ok()?);
    let link = nanos(file.symlink_metadata().ok()?);
    u64::try_from(target.max(link)).ok()
}

/// If this holds after a read, the file did not change during the read or shortly before it.
pub(super) fn is_settled(file: &Path) -> bool {
    let age = |time: u64| Duration::from_nanos(machine_time().0.abs_diff(time));
    !file.is_file() || changed_at(file).is_none_or(|time| age(time) >= QUIET_TIME)
}

/// Waits for a limited time until all files are settled.
pub(super) async fn until_settled(files: &[PathBuf]) {
    let settled = async {
        while !files.iter().all(|file| is_settled(file)) {
            sleep(POLL_INTERVAL).await;
        }
    };
    // After a timeout, the load refuses the file.
    let _ = timeout(WAIT_LIMIT, settled).await;
}
