//! Profile-guided optimization: builds an instrumented server, [trains](super::training) it, and builds
//! the server again with that profile.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use launch::workspace::{cargo, root, step, target_folder};

use super::{Outcome, failed, output};

/// What the two builds need.
pub struct Tools {
    host: String,
    profdata: PathBuf,
}

impl Tools {
    /// Fails with the advice on what to install.
    pub fn find() -> Outcome<Tools> {
        let version = output(rustc().arg("-vV"))?;
        let field = |name: &str| {
            let value = version.lines().find_map(|line| line.strip_prefix(name));
            value.ok_or_else(|| format!("rustc -vV does not print {name:?}"))
        };
        let host = field("host: ")?;
        Ok(Tools {
            profdata: find_profdata(host, field("LLVM version: ")?)?,
            host: host.to_owned(),
        })
    }
}

/// Builds the optimized server, and returns its path, which is that of a plain `dist` build.
pub fn program(Tools { host, profdata }: &Tools) -> Outcome<PathBuf> {
    let folder = target_folder().join("pgo");
    let (raw, merged) = (folder.join("raw"), folder.join("merged.profdata"));
    let instrumented = build(&folder, host, &format!("-Cprofile-generate={}", raw.display()))?;
    if raw.exists() {
        fs::remove_dir_all(&raw).map_err(failed(&raw))?;
    }
    super::training::run(&instrumented, &folder)?;
    step(Command::new(profdata).args(["merge", "-o"]).arg(&merged).arg(&raw))?;
    let optimized = build(&folder, host, &format!("-Cprofile-use={}", merged.display()))?;
    let (out, program) = (target_folder().join("dist"), target_folder().join("dist/quorate"));
    // A plain build links this name to a file of its own, which must stay as it is.
    let _ = fs::remove_file(&program);
    fs::create_dir_all(out)
        .and_then(|()| fs::copy(optimized, &program))
        .map_err(failed(&program))?;
    Ok(program)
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
            "PGO needs the llvm-profdata of LLVM {major}; run `rustup component add llvm-tools`, \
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
