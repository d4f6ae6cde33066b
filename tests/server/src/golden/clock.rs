//! Sets the wall clock of the nodes that open golden data.
//!
//! Replication slots, transaction outcomes and backups expire. A preloaded library therefore gives
//! the data the same age on whichever day a test runs.

use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use super::succeed;

/// Compiles `library`. A process that preloads it finds that the present moment is `time`.
pub fn compile(library: &Path, time: SystemTime) {
    let offset = match time.duration_since(SystemTime::now()) {
        Ok(ahead) => i128::from(ahead.as_secs()),
        Err(behind) => -i128::from(behind.duration().as_secs()),
    };
    let source = library.with_extension("c");
    std::fs::write(&source, include_str!("clock.c")).expect("the folder is writable");
    let mut compiler = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()));
    compiler.args(["-shared", "-fPIC", "-Wall", "-Werror", &format!("-DOFFSET_SECONDS={offset}")]);
    succeed(compiler.arg("-o").arg(library).arg(source).arg("-ldl"));
}
