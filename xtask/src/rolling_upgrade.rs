//! `cargo xtask rolling-upgrade`: builds the previous release from the git history, and upgrades a
//! cluster from it.

use std::path::{Path, PathBuf};
use std::process::Command;

use launch::workspace::{cargo, release_program, root, step, target_folder};

/// The commit of release 0.6.0.
const PREVIOUS_RELEASE: &str = "fae03810a76eaa62c4fd252b169bfe7003a946ec";

#[derive(clap::Args)]
pub struct Options {
    /// The binary to upgrade from. Without this option, it is built once, into target/releases.
    #[arg(long, value_name = "PATH")]
    old_bin: Option<PathBuf>,
    /// The `quorate` binary to test. Without this option, it is built with optimizations.
    #[arg(long, env = "QUORATE_BIN")]
    program: Option<PathBuf>,
}

pub fn run(options: &Options) -> Result<(), String> {
    let old = options.old_bin.as_deref().map_or_else(build_last_release, existing)?;
    let new = options.program.as_deref().map_or_else(release_program, existing)?;
    let mut test = cargo();
    test.args(["run", "--package", "tests", "--example", "rolling_upgrade", "--"]);
    step(test.arg(old).env("QUORATE_BIN", new))
}

pub fn build_last_release() -> Result<PathBuf, String> {
    build(PREVIOUS_RELEASE)
}

/// Makes the path of an existing file absolute, because the test runs with the workspace's root as
/// its working directory.
fn existing(path: &Path) -> Result<PathBuf, String> {
    path.canonicalize().map_err(|error| failed(path, &error))
}

fn failed(path: &Path, error: &std::io::Error) -> String {
    format!("{}: {error}", path.display())
}

/// Builds the release at `commit` unless it is cached, and keeps only its binary. An interrupted
/// build resumes where it stopped. This works because the source files exported from git always get
/// the commit's timestamp, so cargo sees them as unchanged.
fn build(commit: &str) -> Result<PathBuf, String> {
    let folder = target_folder().join("releases").join(&commit[..7]);
    let (program, source) = (folder.join("quorate"), folder.join("source"));
    if program.exists() {
        return Ok(program);
    }
    export(commit, &source)?;
    let mut build = cargo();
    build.args(["build", "--locked", "--bin", "quorate", "--target-dir", "target"]);
    // The test measures no speed, so the `dev` profile suffices. Nothing is built here twice.
    step(build.current_dir(&source).env("CARGO_INCREMENTAL", "0"))?;
    let built = source.join("target/debug/quorate");
    std::fs::rename(&built, &program).map_err(|error| failed(&built, &error))?;
    std::fs::remove_dir_all(&source).map_err(|error| failed(&source, &error))?;
    Ok(program)
}

fn export(commit: &str, folder: &Path) -> Result<(), String> {
    std::fs::create_dir_all(folder).map_err(|error| failed(folder, &error))?;
    let tarball = folder.join("export.tar");
    let mut git = Command::new("git");
    git.current_dir(root()).args(["archive", "--output"]).arg(&tarball).arg(commit);
    step(&mut git).map_err(|error| {
        format!("{error}\nthe git history lacks that commit: fetch all of it, or use --old-bin")
    })?;
    step(Command::new("tar").arg("-xf").arg(&tarball).arg("-C").arg(folder))
}
