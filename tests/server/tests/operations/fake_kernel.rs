//! Fakes the wall clock and the time synchronization daemon, for the nodes of one test only.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;

use tempfile::TempDir;
use tests::Options;

/// The time daemon whose `adjtimex` results are imitated. The order matches `fake_kernel.c`.
#[derive(Clone, Copy, Debug)]
pub enum Daemon {
    /// Imitates systemd-timesyncd: the kernel reports an error bound of zero, whatever the clock's
    /// real offset is.
    Timesyncd,
    /// Imitates chrony without its `rtcsync` setting: the kernel reports the clock as
    /// unsynchronized.
    ChronyWithoutRtcsync,
    /// Imitates a container, in which the `adjtimex` call is not permitted.
    Container,
    /// The time daemon has had no time source for an hour, and reports an error bound that has
    /// grown accordingly.
    Outage,
}

pub struct FakeKernel {
    folder: TempDir,
    state: File,
}

impl FakeKernel {
    pub fn new(daemon: Daemon, offset_ms: i64) -> FakeKernel {
        let folder = TempDir::new().expect("a temporary directory");
        let [state, source, library] =
            ["state", "kernel.c", "kernel.so"].map(|name| folder.path().join(name));
        std::fs::write(&source, include_str!("fake_kernel.c")).expect("writable");
        let compiled = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()))
            .args([
                "-shared",
                "-fPIC",
                "-Wall",
                "-Werror",
                &format!("-DSTATE_FILE={state:?}"),
                "-o",
            ])
            .args([&library, &source])
            .arg("-ldl")
            .status();
        assert!(compiled.expect("a C compiler").success());
        let kernel = FakeKernel { folder, state: File::create(state).expect("writable") };
        kernel.set(daemon, offset_ms);
        kernel
    }

    pub fn set(&self, daemon: Daemon, offset_ms: i64) {
        let state = [offset_ms * 1_000_000, daemon as i64].map(i64::to_ne_bytes);
        self.state.write_all_at(state.as_flattened(), 0).expect("writable");
    }

    pub fn options(&self) -> Options {
        let library = self.folder.path().join("kernel.so");
        Options {
            environment: vec![("LD_PRELOAD".into(), library.into())],
            ..Options::adjudicators(2)
        }
    }
}
