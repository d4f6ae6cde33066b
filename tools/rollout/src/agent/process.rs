//! Finds, stops and starts node processes on this host, through `/proc`.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::command;
use crate::files::failed;
use crate::observation::ProcessId;

/// How long to wait for a node to exit after SIGTERM. The node may spend up to 60 s draining.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(90);
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
const EXIT_POLL: Duration = Duration::from_millis(10);

fn proc(pid: u32, name: &str) -> PathBuf {
    PathBuf::from(format!("/proc/{pid}/{name}"))
}

pub fn executable(process: ProcessId) -> PathBuf {
    proc(process.pid, "exe")
}

/// Reads `/proc/PID/stat`. Returns the process's state letter, its number of threads and its
/// `ProcessId`.
fn stat(pid: u32) -> Option<(String, u32, ProcessId)> {
    let text = std::fs::read_to_string(proc(pid, "stat")).ok()?;
    // Count the fields of `/proc/PID/stat` from the end of the process name, because the name may
    // contain spaces.
    let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
    let id = ProcessId { pid, start_ticks: fields.get(19)?.parse().ok()? };
    Some((fields[0].to_owned(), fields[17].parse().ok()?, id))
}

/// Whether the process still exists. A zombie that has other threads left counts as alive, because
/// those threads may still hold its files and ports.
pub fn is_alive(process: ProcessId) -> bool {
    stat(process.pid)
        .is_some_and(|(state, threads, id)| id == process && (state != "Z" || threads > 1))
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().map(|file| (file.dev(), file.ino())).ok();
    id(one).is_some_and(|one| Some(one) == id(other))
}

/// Finds the node process that runs on a data directory.
///
/// The process id in the directory's lock file is trusted only if that process has the file open,
/// because the id may be stale or belong to another pid namespace.
pub fn lock_holder(data_dir: &Path) -> Option<ProcessId> {
    let lock = data_dir.join("lock");
    let pid = std::fs::read_to_string(&lock).ok()?.trim().parse().ok()?;
    let (.., process) = stat(pid)?;
    let mut files = std::fs::read_dir(proc(pid, "fd")).ok()?.flatten();
    files.any(|file| is_same_file(&file.path(), &lock)).then_some(process)
}

/// Sends SIGTERM, and SIGKILL if that does not end the process in time.
pub async fn stop(process: ProcessId) -> Result<(), String> {
    let pid =
        i32::try_from(process.pid).ok().and_then(Pid::from_raw).ok_or("invalid process id")?;
    for (signal, timeout) in [(Signal::TERM, STOP_TIMEOUT), (Signal::KILL, KILL_TIMEOUT)] {
        if is_alive(process)
            && let Err(error) = kill_process(pid, signal)
            && error != rustix::io::Errno::SRCH
        {
            return Err(format!("could not signal process {}: {error}", process.pid));
        }
        let begun = Instant::now();
        while is_alive(process) && begun.elapsed() < timeout {
            tokio::time::sleep(EXIT_POLL).await;
        }
    }
    if is_alive(process) { Err(format!("process {} does not stop", process.pid)) } else { Ok(()) }
}

/// A node's command line, environment and working directory, without its binary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Launch {
    pub arguments: Vec<OsString>,
    pub environment: Vec<(OsString, OsString)>,
    pub directory: PathBuf,
    /// The file that receives the node's standard output and standard error.
    pub log: PathBuf,
}

/// A process that [`Launch::spawn`] started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Spawned {
    pub process: ProcessId,
    log: PathBuf,
    log_offset: u64,
}

impl Spawned {
    /// Returns the last part of the process's log if the process has exited, and `None` if it is
    /// still running.
    pub fn exit(&self) -> Option<String> {
        let tail = || File::open(&self.log).map(|log| command::tail(&log, self.log_offset));
        (!is_alive(self.process)).then(|| tail().unwrap_or_default())
    }
}

impl Launch {
    /// Reads the command line, environment and working directory of a running process. If the
    /// process's standard error is not a file, its replacement will log to `default_log`.
    pub fn of(process: ProcessId, default_log: PathBuf) -> Result<Launch, String> {
        let list = |name| {
            let path = proc(process.pid, name);
            let bytes = std::fs::read(&path).map_err(|error| failed("read", &path, &error))?;
            let items = bytes.strip_suffix(&[0]).unwrap_or(&bytes).split(|byte| *byte == 0);
            Ok::<Vec<Vec<u8>>, String>(items.map(<[u8]>::to_vec).collect())
        };
        let variable = |mut entry: Vec<u8>| {
            let value = entry.split_off(entry.iter().position(|byte| *byte == b'=')? + 1);
            entry.pop();
            Some((OsString::from_vec(entry), OsString::from_vec(value)))
        };
        let cwd = proc(process.pid, "cwd");
        let log = proc(process.pid, "fd/2").canonicalize().ok().filter(|path| path.is_file());
        Ok(Launch {
            arguments: list("cmdline")?.into_iter().skip(1).map(OsString::from_vec).collect(),
            environment: list("environ")?.into_iter().filter_map(variable).collect(),
            directory: cwd.canonicalize().map_err(|error| failed("find", &cwd, &error))?,
            log: log.unwrap_or(default_log),
        })
    }

    pub fn variable(&self, name: &str) -> Option<&OsString> {
        self.environment.iter().find(|(own, _)| own == name).map(|(_, value)| value)
    }

    /// The reason why the agent cannot stop this process and start a replacement itself, or `None`
    /// if it can.
    pub fn obstacle(&self, process: ProcessId) -> Option<&'static str> {
        let pid = process.pid;
        let owner = proc(pid, "").metadata().map(|folder| folder.uid()).ok();
        let is_shared = |name| is_same_file(&proc(pid, name), &Path::new("/proc/self").join(name));
        if self.variable("SYSTEMD_EXEC_PID").is_some_and(|own| *own == *pid.to_string()) {
            Some("is managed by systemd")
        } else if self.arguments.iter().any(|argument| argument == "--end-with-parent") {
            Some("ends with its parent process")
        } else if self.arguments.iter().any(|argument| argument == "--ephemeral") {
            Some("leaves its cluster when it is stopped")
        } else if owner != Some(rustix::process::geteuid().as_raw()) {
            Some("runs as another user")
        } else if pid == 1 || !is_shared("ns/net") || !is_shared("root") {
            Some("runs in a container")
        } else {
            None
        }
    }

    /// Starts a process that outlives this one.
    pub fn spawn(&self, binary: &Path) -> Result<Spawned, String> {
        let log = File::options().append(true).create(true).mode(0o600).open(&self.log);
        let log = log.map_err(|error| failed("open", &self.log, &error))?;
        let log_offset = command::length(&log);
        let spawn = || {
            tokio::process::Command::new(binary)
                .args(&self.arguments)
                .env_clear()
                .envs(self.environment.iter().cloned())
                .current_dir(&self.directory)
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log)
                // Use a separate process group, so that Ctrl-C on this command does not reach the
                // node.
                .process_group(0)
                .spawn()
        };
        let child = spawn().map_err(|error| failed("start", binary, &error))?;
        // Nothing reaps the process until `child` is dropped. So the process has a `/proc` entry
        // even if it has already exited.
        let (.., process) = child.id().and_then(stat).ok_or("could not read /proc")?;
        Ok(Spawned { process, log: self.log.clone(), log_offset })
    }
}
