//! Small tmpfs mounts that a test can fill. Mounting needs root, at least in a user namespace.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// How many times the test tries to fill the disk. An allocation can fail because a running node
/// takes some of the free space first.
const FILL_TRIES: usize = 100;
const LAST_STEP_BYTES: u64 = 1 << 20;

/// Whether file systems can be mounted here.
pub fn can_mount() -> bool {
    Disk::mount(1).is_some()
}

/// A small file system in memory, unmounted when dropped.
pub struct Disk {
    folder: TempDir,
}

impl Disk {
    /// Mounts a tmpfs of this size. Returns `None` if the process lacks the right to mount.
    pub fn mount(mebibytes: u32) -> Option<Disk> {
        let folder = TempDir::new().expect("a temporary directory");
        let size = format!("size={mebibytes}m");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "none"])
            .arg(folder.path())
            .stderr(Stdio::null())
            .status();
        mounted.is_ok_and(|status| status.success()).then(|| Disk { folder })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    pub fn make_read_only(&self) {
        let status = Command::new("mount").args(["-o", "remount,ro"]).arg(self.path()).status();
        assert!(status.is_ok_and(|status| status.success()), "remounted");
    }

    fn free(&self) -> u64 {
        let statistics = rustix::fs::statvfs(self.path()).expect("statvfs succeeds");
        statistics.f_bavail * statistics.f_frsize
    }

    /// Allocates a filler file until only `left` bytes are free, and returns its path.
    pub fn fill(&self, left: u64) -> PathBuf {
        let path = self.path().join("filler");
        let file = File::options().create(true).append(true).open(&path).expect("a file");
        let is_filled = (0..FILL_TRIES).any(|_| {
            let taken = file.metadata().expect("its length").len();
            let wanted = self.free().saturating_sub(left);
            // Allocate only half of the remaining space at a time, because a failed `fallocate`
            // releases all that it allocated.
            let step = if wanted > LAST_STEP_BYTES {
                (wanted / 2).next_multiple_of(LAST_STEP_BYTES)
            } else {
                wanted
            };
            let flags = rustix::fs::FallocateFlags::empty();
            wanted == 0
                || (rustix::fs::fallocate(&file, flags, taken, step).is_ok() && step == wanted)
        });
        assert!(is_filled, "could not fill the disk");
        path
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}
