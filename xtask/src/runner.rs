//! Runs the shell commands of `release-check` and `campaign` on one binary, and keeps their logs.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;

use launch::process::output;
use launch::workspace::{cargo, release_program, root, step, target_folder};

use crate::tiers::Tier;

/// A command is stopped as hanging after this multiple of its budget, plus [`GRACE_SECONDS`].
const BUDGETS_UNTIL_STOP: u64 = 3;
const GRACE_SECONDS: u64 = 600;
/// Runs script `$2` for at most `$1` seconds. `timeout` makes a process group, which Ctrl-C does not
/// reach by itself. What remains of the group is killed, so that it disturbs no later benchmark.
const SUPERVISE: &str = r#"
    env --default-signal=INT,QUIT timeout --kill-after=30 "$1" bash -e -c "$2" &
    trap 'kill $!; wait $!' INT TERM HUP
    wait $!
    status=$?
    kill -KILL -- -$! 2>/dev/null
    exit $status"#;
/// The exit code of `timeout` when it has stopped its command.
const TIMED_OUT: i32 = 124;
/// The lines of each of its two logs that are shown when a command fails.
const QUOTED_LINES: usize = 15;

pub fn failed(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

pub struct Runner {
    /// Holds the logs, and a copy of the binary, which a later build does not replace.
    pub folder: PathBuf,
}

impl Runner {
    /// Copies `program`, or a new release build, to a folder below `target/{task}` that is named
    /// after its hash.
    pub fn prepare(task: &str, program: Option<&Path>) -> Result<Runner, String> {
        let built = program.map_or_else(release_program, |path| Ok(path.to_owned()))?;
        let hash = output(Command::new("sha256sum").arg(&built), "sha256sum")?;
        let hash: String = hash.chars().filter(char::is_ascii_hexdigit).take(12).collect();
        let runner = Runner { folder: target_folder().join(task).join(hash) };
        fs::create_dir_all(&runner.folder).map_err(failed(&runner.folder))?;
        let copy = runner.program();
        if !copy.exists() {
            let partial = copy.with_extension("partial");
            fs::copy(&built, &partial).map_err(failed(&partial))?;
            fs::rename(&partial, &copy).map_err(failed(&copy))?;
        }
        Ok(runner)
    }

    pub fn program(&self) -> PathBuf {
        self.folder.join("quorate")
    }

    fn log_paths(&self, name: &str) -> [PathBuf; 2] {
        ["out", "err"].map(|extension| self.folder.join(format!("{name}.{extension}")))
    }

    /// Runs `script` with the binary in `QUORATE_BIN`, and returns whether it has passed.
    pub fn run(&self, name: &str, script: &str, budget: u64) -> Result<bool, String> {
        let [report, errors] =
            self.log_paths(name).map(|path| File::create(&path).map_err(failed(&path)));
        let mut errors = errors?;
        let limit = (BUDGETS_UNTIL_STOP * budget + GRACE_SECONDS).to_string();
        let mut shell = Command::new("bash");
        shell.args(["-c", SUPERVISE, "bash", &limit, script]);
        shell.current_dir(root()).env("QUORATE_BIN", self.program());
        // Remove the variables that `cargo()` removes, so that nothing is rebuilt.
        for (name, _) in cargo().get_envs() {
            shell.env_remove(name);
        }
        shell.env_remove("SEED").stdin(Stdio::null()).stdout(report?);
        shell.stderr(errors.try_clone().map_err(failed(&self.folder))?);
        let status = shell.status().map_err(|error| format!("bash: {error}"))?;
        if status.code() == Some(TIMED_OUT) {
            writeln!(errors, "stopped after {limit} s").map_err(failed(&self.folder))?;
        }
        Ok(status.success())
    }

    /// The stdout and stderr of the command that ran under `name`.
    pub fn logs(&self, name: &str) -> [String; 2] {
        self.log_paths(name)
            .map(|path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned())
    }

    /// The last lines of both logs, indented.
    pub fn quote(&self, name: &str) -> String {
        let last_lines = |log: String| -> String {
            let skipped = log.lines().count().saturating_sub(QUOTED_LINES);
            log.lines().skip(skipped).map(|line| format!("\n        {line:.300}")).collect()
        };
        self.logs(name).map(last_lines).concat()
    }
}

/// Builds the programs that drive the server, so that no command waits for another's build.
pub fn build_test_programs() -> Result<(), String> {
    let mut build = cargo();
    build.args(["build", "--workspace", "--examples"]);
    let programs = ["consistency", "differential", "shapes", "simulation-cluster"];
    build.args(programs.map(|program| format!("--bin={program}")));
    step(&mut build)?;
    crate::bench::build()?;
    step(cargo().arg("build").args(Tier::Variants.cargo_targets()))
}

/// Calls `work` for each item in order, on `workers` threads.
pub fn for_each<T: Sync>(items: &[T], workers: usize, work: impl Fn(&T) + Sync) {
    let queue = Mutex::new(items.iter());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| std::iter::from_fn(next).for_each(&work));
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runner_kills_the_processes_that_a_command_leaves_behind() {
        let folder = tempfile::tempdir().unwrap();
        let runner = Runner { folder: folder.path().to_owned() };
        let holder = "exec 9>$QUORATE_BIN; flock 9; sleep 120 & false";
        assert_eq!(runner.run("holder", holder, 1), Ok(false));
        assert_eq!(runner.run("waiter", "flock --wait 60 $QUORATE_BIN true", 1), Ok(true));
    }
}
