//! Runs subcommands of the program under test against a data directory.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::server::{Server, program};

/// The exit code and output of a subcommand.
#[derive(Debug)]
pub struct Finished {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// Runs `quorate ARGUMENTS --data-dir DIRECTORY` without the caller's environment variables.
pub fn run(directory: &Path, arguments: &[&str]) -> Finished {
    run_with(directory, arguments, &[])
}

/// Like [`run`], with these environment variables.
pub fn run_with(directory: &Path, arguments: &[&str], environment: &[(&str, &str)]) -> Finished {
    let mut command = Command::new(program());
    command.args(arguments).arg("--data-dir").arg(directory).env_clear().stdin(Stdio::null());
    command.envs(environment.iter().copied());
    let output = command.output().expect("the program can be started");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Finished {
        code: output.status.code(),
        stdout: text(&output.stdout),
        stderr: text(&output.stderr),
    }
}

/// Runs `quorate check --json`, asserts that the check itself completed, and returns its report.
pub fn check(server: &Server, arguments: &[&str]) -> Value {
    let finished = run(&server.data_directory(), &[&["check", "--json"], arguments].concat());
    let report: Value = serde_json::from_str(&finished.stdout).unwrap_or_default();
    assert!(report["error"].is_null(), "{finished:?}");
    assert_eq!(finished.code, Some(if report["ok"] == true { 0 } else { 8 }), "{finished:?}");
    report
}

/// Panics unless `quorate check` finds nothing; returns its report.
pub fn assert_intact(server: &Server) -> Value {
    let report = check(server, &[]);
    assert_eq!(report["ok"], true, "{report:#}");
    report
}
