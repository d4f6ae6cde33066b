//! Helpers for the rollout and blue/green tests: alternative binaries, nodes that the `quorate`
//! command starts rather than the test, and a client workload that reconnects.
//!
//! The environment variable `TESTS_OLD_BIN` names an earlier build to upgrade from. If it is not
//! set, the tests upgrade from the program under test.

use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::task::JoinHandle;
use tokio_postgres::{Config, NoTls};

use crate::bank::{self, Tally};
use crate::server::program;
use crate::wait::{poll, poll_async};

/// The newest cluster version of the program under test.
pub const LATEST_VERSION: u32 = 7;
/// The `format` in `quorate.json` at that version.
pub const LATEST_FORMAT: u32 = 10;
/// The oldest cluster version at which the program runs, and its format.
pub const OLDEST_VERSION: u32 = 6;
pub const OLDEST_FORMAT: u32 = 9;

const LIMIT: Duration = Duration::from_mins(2);
/// The pause between connection attempts and between transfers. Without it, the client would take a
/// core away from the nodes that are restarting.
const PAUSE: Duration = Duration::from_millis(50);
const TRANSFERS_OF_PROGRESS: u64 = 10;

pub fn old_binary() -> PathBuf {
    std::env::var_os("TESTS_OLD_BIN").map_or_else(|| program().to_owned(), PathBuf::from)
}

/// A copy of the program under test with a few bytes appended, so that its hash differs and it
/// counts as a new build.
pub fn new_binary(folder: &Path) -> PathBuf {
    let path = folder.join("new quorate");
    write_executable(&path, "cp \"$2\" \"$1\" && echo another build >> \"$1\"", program());
    path
}

/// Writes an executable shell script and returns its path.
pub fn script(path: PathBuf, text: &str) -> PathBuf {
    write_executable(&path, "printf '#!/bin/sh\\n%s\\n' \"$2\" > \"$1\"", text);
    path
}

/// Writes an executable file by running the shell `command`, with `path` as `$1` and `source` as
/// `$2`. The test process must not open the file for writing itself. A child forked by another test
/// could inherit the descriptor, and executing the file would then fail with ETXTBSY.
fn write_executable(path: &Path, command: &str, source: impl AsRef<std::ffi::OsStr>) {
    let status = Command::new("sh").args(["-c", command, "sh"]).arg(path).arg(source).status();
    assert!(status.expect("sh runs").success());
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("our file");
}

/// Writes a wrapper script around the program under test. For `quorate start`, it first runs the
/// shell command `on_start`.
pub fn broken_binary(path: PathBuf, on_start: &str) -> PathBuf {
    let program = program().display();
    script(path, &format!("if [ \"$1\" = start ]; then {on_start}; fi\nexec '{program}' \"$@\""))
}

/// The process that has the data directory locked.
pub fn process_of(data_dir: &Path) -> Option<i32> {
    let lock = std::fs::File::open(data_dir.join("lock")).ok()?;
    lock.try_lock_shared().err()?;
    std::io::read_to_string(lock).ok()?.trim().parse().ok()
}

/// Whether the node that runs on `data_dir` is executing the file `binary`. Files are compared by
/// device and inode.
pub fn runs(data_dir: &Path, binary: &Path) -> bool {
    let file = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    process_of(data_dir)
        .is_some_and(|pid| file(format!("/proc/{pid}/exe").as_ref()) == file(binary))
}

/// Dropping this value kills the node that runs on the given data directory, even if the node's
/// process is not a child of the test.
pub struct Detached(pub PathBuf);

impl Detached {
    pub fn kill(&self) {
        if let Some(pid) = process_of(&self.0).and_then(Pid::from_raw) {
            // Ignore errors, because the process may already have exited.
            let _ = kill_process(pid, Signal::KILL);
            poll(LIMIT, || process_of(&self.0).is_none().then_some(()));
        }
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = std::fs::read(self.0.with_added_extension("log")).unwrap_or_default();
            let _ = std::io::stderr().write_all(&log[log.len().saturating_sub(4_000)..]);
        }
    }
}

/// A client that makes [`bank`] transfers, and moves to the next address when it loses its
/// connection.
pub struct ReconnectingLoad {
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicU64>,
    task: JoinHandle<Tally>,
}

impl ReconnectingLoad {
    pub fn start(addresses: Vec<SocketAddr>) -> ReconnectingLoad {
        let (stop, answered) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let task = tokio::spawn(write(addresses, stop.clone(), answered.clone()));
        ReconnectingLoad { stop, answered, task }
    }

    /// Waits for some more transfers to be acknowledged.
    pub async fn progress(&self) {
        let wanted = self.answered.load(Ordering::Relaxed) + TRANSFERS_OF_PROGRESS;
        let is_reached =
            || async { (self.answered.load(Ordering::Relaxed) >= wanted).then_some(()) };
        poll_async(LIMIT, is_reached).await.expect("transfers are acknowledged");
    }

    pub async fn end(self) -> Tally {
        self.progress().await;
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("the client does not panic")
    }
}

async fn write(
    addresses: Vec<SocketAddr>,
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicU64>,
) -> Tally {
    let (next, mut total) = (Arc::<AtomicU64>::default(), Tally::default());
    for address in addresses.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
        let mut config = Config::new();
        config.hostaddr(address.ip()).port(address.port()).user("admin").dbname("postgres");
        let Ok((client, connection)) = config.connect(NoTls).await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        tokio::spawn(connection);
        let seed = next.load(Ordering::Relaxed);
        let (stop, next, answered) = (stop.clone(), next.clone(), answered.clone());
        let tally = bank::write_paced(client, seed, stop, next, answered, Some(PAUSE)).await;
        total.acknowledged.extend(tally.acknowledged);
        total.unexpected_errors.extend(tally.unexpected_errors);
    }
    total
}
