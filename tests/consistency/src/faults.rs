//! Faults inside a node's process: a wall clock offset, and slow or failing fsync.
//!
//! A small C library (`faults.c`) is preloaded into the node and intercepts `clock_gettime`,
//! `fsync` and `fdatasync`. It reads its settings from a memory-mapped file, so the binary under
//! test is unmodified.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tests::Options;

const SOURCE: &str = include_str!("faults.c");
const LIBRARY: &str = "faults.so";
/// Linux's EIO.
const INPUT_OUTPUT_ERROR: i64 = 5;

const CLOCK_AT: u64 = 0;
const SYNC_DELAY_AT: u64 = 8;
const SYNC_ERROR_AT: u64 = 16;
const SETTINGS_BYTES: usize = 24;

/// Compiles the library into the folder, where [`Faults::new`] finds it.
pub fn compile(folder: &Path) {
    let (source, library) = (folder.join("faults.c"), folder.join(LIBRARY));
    std::fs::write(&source, SOURCE).expect("the temporary folder is writable");
    let compiler = std::env::var_os("CC").unwrap_or_else(|| "cc".into());
    let status = Command::new(compiler)
        .args(["-shared", "-fPIC", "-O2", "-Wall", "-Werror", "-o"])
        .args([&library, &source])
        .arg("-ldl")
        .status()
        .expect("a C compiler is there: the program needs one as well");
    assert!(status.success(), "faults.c compiles");
}

/// Converts a duration to a clock offset.
pub fn nanos(length: Duration) -> i64 {
    i64::try_from(length.as_nanos()).unwrap_or(i64::MAX)
}

/// The fault settings of one node.
#[derive(Debug)]
pub struct Faults {
    file: File,
    path: PathBuf,
    library: PathBuf,
}

impl Faults {
    /// Creates the settings file, with no fault set.
    pub fn new(folder: &Path, node: usize) -> Faults {
        let path = folder.join(format!("faults-{node}"));
        std::fs::write(&path, [0; SETTINGS_BYTES]).expect("the temporary folder is writable");
        let file = File::options().write(true).open(&path).expect("just written");
        Faults { file, path, library: folder.join(LIBRARY) }
    }

    /// Adds the environment variables that preload the fault injection library into the node.
    pub fn with(&self, mut options: Options) -> Options {
        options.environment.push(("LD_PRELOAD".into(), self.library.clone().into()));
        options.environment.push(("QUORATE_TEST_FAULTS".into(), self.path.clone().into()));
        options
    }

    /// Sets the offset of the node's wall clock from the machine's clock.
    pub fn clock(&self, offset_nanos: i64) {
        self.set(CLOCK_AT, offset_nanos);
    }

    /// Delays each fsync.
    pub fn slow_disk(&self, delay: Duration) {
        self.set(SYNC_DELAY_AT, i64::try_from(delay.as_micros()).unwrap_or(i64::MAX));
    }

    /// Makes each fsync fail with EIO.
    pub fn failing_disk(&self, fails: bool) {
        self.set(SYNC_ERROR_AT, if fails { INPUT_OUTPUT_ERROR } else { 0 });
    }

    pub fn heal(&self) {
        self.clock(0);
        self.slow_disk(Duration::ZERO);
        self.failing_disk(false);
    }

    fn set(&self, at: u64, value: i64) {
        self.file.write_all_at(&value.to_ne_bytes(), at).expect("the file is open");
    }
}
