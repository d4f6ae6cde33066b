//! `cargo xtask dist --pgo`: builds an instrumented server, runs benchmarks on it, and builds the
//! server again with their profile.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use launch::workspace::{cargo, installed, root, step, target_folder};

use super::{Outcome, failed, output};

/// The arguments of `cargo xtask bench` whose work makes up the profile.
const TRAINING: [&str; 5] = [
    "app --rounds 2",
    "vs-postgres --rounds 1 --seconds 2",
    "vs-postgres --replicated --rounds 1 --seconds 1",
    "tpcc --rounds 1 --seconds 10",
    "tpch --runs 1",
];

/// Builds the optimized server, and returns its path.
pub fn program() -> Outcome<PathBuf> {
    let version = output(rustc().arg("-vV"))?;
    let field = |name: &str| {
        let value = version.lines().find_map(|line| line.strip_prefix(name));
        value.ok_or_else(|| format!("rustc -vV does not print {name:?}"))
    };
    let host = field("host: ")?;
    let profdata = find_profdata(host, field("LLVM version: ")?)?;
    let postgres = installed("postgres-16")?;
    let folder = target_folder().join("pgo");
    let (raw, merged) = (folder.join("raw"), folder.join("merged.profdata"));
    let instrumented = build(&folder, host, &format!("-Cprofile-generate={}", raw.display()))?;
    if raw.exists() {
        fs::remove_dir_all(&raw).map_err(failed(&raw))?;
    }
    for arguments in TRAINING {
        let mut benchmark = cargo();
        benchmark.args(["xtask", "bench"]).args(arguments.split(' ')).env("PG_BIN", &postgres);
        // Each server writes its counts below `raw` when it exits.
        step(benchmark.env("QUORATE_BIN", &instrumented).env_remove("LLVM_PROFILE_FILE"))?;
    }
    step(Command::new(profdata).args(["merge", "-o"]).arg(&merged).arg(&raw))?;
    build(&folder, host, &format!("-Cprofile-use={}", merged.display()))
}

fn rustc() -> Command {
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    rustc.current_dir(root());
    rustc
}

/// Finds the `llvm-profdata` of rustc's major version of LLVM. The format of raw profiles changes
/// between versions.
fn find_profdata(host: &str, llvm: &str) -> Outcome<PathBuf> {
    let major = llvm.split('.').next().unwrap_or_default();
    let sysroot = output(rustc().args(["--print", "sysroot"]))?;
    let candidates = [
        Path::new(sysroot.trim()).join(format!("lib/rustlib/{host}/bin/llvm-profdata")),
        format!("llvm-profdata-{major}").into(),
        "llvm-profdata".into(),
    ];
    let matches = |program: &PathBuf| {
        let printed = Command::new(program).arg("--version").output();
        printed.is_ok_and(|printed| {
            String::from_utf8_lossy(&printed.stdout).contains(&format!("version {major}."))
        })
    };
    candidates.into_iter().find(matches).ok_or_else(|| {
        format!(
            "--pgo needs the llvm-profdata of LLVM {major}; run `rustup component add llvm-tools`, \
             or install the package llvm-{major}"
        )
    })
}

/// Builds the `dist` profile in `folder`, with one more option for rustc.
fn build(folder: &Path, host: &str, option: &str) -> Outcome<PathBuf> {
    let inherited = std::env::var("RUSTFLAGS").unwrap_or_default();
    let options: Vec<&str> = inherited.split_whitespace().chain([option]).collect();
    let mut build = cargo();
    // With `--target`, the options do not apply to macros and build scripts.
    build.args(["build", "--profile", "dist", "--target", host, "--target-dir"]).arg(folder);
    // This form of RUSTFLAGS allows spaces in a path.
    step(build.env("CARGO_ENCODED_RUSTFLAGS", options.join("\x1f")))?;
    Ok(folder.join(host).join("dist/quorate"))
}
