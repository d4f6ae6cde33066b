//! Reads a file that a connection string names.
//!
//! The string may come from any client of a server, and the path may lead to a pipe, a device, a
//! huge file or a mount that hangs. None of these may occupy a thread that others need.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use tokio::sync::{Semaphore, oneshot};

/// A system's whole bundle of certificates has about 200 KiB.
const MAXIMUM_BYTES: u64 = 4 << 20;
/// A read from a mount that hangs cannot be stopped, so the threads that read are counted.
const MAXIMUM_THREADS: usize = 16;

static THREADS: Semaphore = Semaphore::const_new(MAXIMUM_THREADS);

/// Runs `work` on a new thread. If the future is dropped, the thread finishes alone.
pub(crate) async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let permit = THREADS.acquire().await.map_err(io::Error::other)?;
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new().name("named-file".to_owned()).spawn(move || {
        // The caller may have stopped waiting.
        let _ = sender.send(work());
        drop(permit);
    })?;
    receiver.await.map_err(io::Error::other)
}

/// The contents of a regular file of limited size. Links are followed.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a device can have an effect, so look first. The path may change before it is opened,
    // so open it without waiting, and look again.
    require_regular(&std::fs::metadata(path)?)?;
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    require_regular(&file.metadata()?)?;
    // The size in the metadata is wrong for a file that grows, and for those in `/proc`.
    let mut contents = Vec::new();
    if file.take(MAXIMUM_BYTES + 1).read_to_end(&mut contents)? as u64 > MAXIMUM_BYTES {
        return Err(io::Error::other(format!("the file is larger than {MAXIMUM_BYTES} bytes")));
    }
    Ok(contents)
}

fn require_regular(metadata: &Metadata) -> io::Result<()> {
    if metadata.is_file() { Ok(()) } else { Err(io::Error::other("not a regular file")) }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, FileType, mknodat};

    use super::*;

    #[test]
    fn only_a_regular_file_of_limited_size_is_read() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = |name| folder.path().join(name);
        let failure = |name| read(&path(name)).expect_err("refused").to_string();
        mknodat(CWD, path("pipe"), FileType::Fifo, Mode::RUSR, 0).expect("a pipe");
        assert_eq!(failure("pipe"), "not a regular file");
        assert_eq!(failure("."), "not a regular file");
        let file = File::create(path("file")).expect("a file");
        std::os::unix::fs::symlink("file", path("link")).expect("a link");
        file.set_len(MAXIMUM_BYTES).expect("resized");
        assert_eq!(read(&path("link")).expect("read").len() as u64, MAXIMUM_BYTES);
        file.set_len(MAXIMUM_BYTES + 1).expect("resized");
        assert!(failure("file").contains("larger"));
    }
}
