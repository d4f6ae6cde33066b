//! Running cargo and other commands from the workspace root, and building the `quorate` binary.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Instant;

/// The number of lines of output that [`quoted_step`] repeats.
const QUOTED_LINES: usize = 25;
/// The length at which a command is cut off in messages.
const SHOWN_CHARACTERS: usize = 400;

/// The folder that holds the workspace's `Cargo.toml`.
pub fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).expect("this crate is in tests/launch").to_owned()
}

/// Returns a `cargo` command that runs in the workspace root. It uses the cargo that started this
/// program, or else the one on `PATH`.
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root());
    // Remove the variables that cargo set for this program. Build scripts watch some of them, and
    // would run again whenever builds from a shell and from here alternate.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
        }) {
            command.env_remove(name);
        }
    }
    command
}

/// Builds the server as the README does, and returns its path.
pub fn release_program() -> Result<PathBuf, String> {
    build_program(&["build", "--release"], "release")
}

/// Builds the server binary that is shipped in release packages, with link-time optimization.
pub fn dist_program() -> Result<PathBuf, String> {
    build_program(&["build", "--profile", "dist"], "dist")
}

/// Builds the server as the tests use it.
pub fn debug_program() -> Result<PathBuf, String> {
    build_program(&["build-server"], "debug")
}

fn build_program(arguments: &[&str], folder: &str) -> Result<PathBuf, String> {
    step(cargo().args(arguments))?;
    Ok(target_folder().join(folder).join("quorate"))
}

/// Builds the binary of the test package `package`. It enables the same Cargo features as a test
/// build, so that no dependency is compiled twice. `options` are further arguments for cargo.
pub fn test_program(package: &str, options: &[&str]) -> Result<PathBuf, String> {
    let mut build = cargo();
    build.args(["build", "--package", package, "--package", "workspace-hack"]).args(options);
    step(&mut build)?;
    Ok(target_folder().join("debug").join(package))
}

/// The folder of a program that `tests/setup` provides. The script installs it on first use, and
/// shows its progress.
pub fn installed(item: &str) -> Result<PathBuf, String> {
    let mut setup = Command::new(root().join("tests/setup"));
    setup.args(["--path", item]).stderr(Stdio::inherit());
    crate::process::output(&mut setup, "tests/setup").map(PathBuf::from)
}

/// Cargo's target directory.
pub fn target_folder() -> PathBuf {
    // A relative `CARGO_TARGET_DIR` is relative to the root, where [`cargo`] runs.
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Runs one command with its output shown, and fails when it fails.
pub fn step(command: &mut Command) -> Result<(), String> {
    timed(command, |command| Ok((command.status()?, String::new())))
}

/// Like [`step`], but the error repeats the end of the output, so that the end of a long log tells
/// why the command failed.
pub fn quoted_step(command: &mut Command) -> Result<(), String> {
    timed(command, |command| {
        let (output, input) = io::pipe()?;
        let mut child = command.stdout(input.try_clone()?).stderr(input).spawn()?;
        // The command keeps its ends of the pipe open until they are replaced.
        command.stdout(io::stdout()).stderr(io::stderr());
        let mut last = VecDeque::new();
        for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            eprintln!("{line}");
            last.drain(..(last.len() + 1).saturating_sub(QUOTED_LINES));
            last.push_back(format!("\n    {line:.300}"));
        }
        Ok((child.wait()?, last.into_iter().collect()))
    })
}

/// Announces `command` and runs it with `run`, which returns its status and a detail for the error.
fn timed(
    command: &mut Command,
    run: impl FnOnce(&mut Command) -> io::Result<(ExitStatus, String)>,
) -> Result<(), String> {
    let settings = command.get_envs().filter_map(|(name, value)| Some((name, value?)));
    let words = settings
        .map(|(name, value)| format!("{}={}", name.display(), value.display()))
        .chain([command.get_program().display().to_string()])
        .chain(command.get_args().map(|argument| argument.display().to_string()));
    let mut shown = words.collect::<Vec<_>>().join(" ");
    if let Some((end, _)) = shown.char_indices().nth(SHOWN_CHARACTERS) {
        shown.replace_range(end.., "…");
    }
    eprintln!("\n── {shown}");
    let begun = Instant::now();
    let (status, detail) = run(command).map_err(|error| format!("{shown}: {error}"))?;
    if !status.success() {
        return Err(format!("{shown}: {status}{detail}"));
    }
    eprintln!("── {:.1} s: {shown}", begun.elapsed().as_secs_f64());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_step_quotes_the_end_of_its_output() {
        let mut command = Command::new("sh");
        let error = quoted_step(command.args(["-c", "seq 100; echo why >&2; exit 3"])).unwrap_err();
        assert!(
            error.contains("status: 3\n    77\n") && error.ends_with("100\n    why"),
            "{error}"
        );
    }
}
