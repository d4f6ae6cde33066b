//! Child processes: servers that stop when dropped, their ports, and the users that they run as.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::wait::poll;

/// How long a server may take to stop after its signal, before it is killed.
pub const STOP_LIMIT: Duration = Duration::from_secs(30);

/// A child process. Dropping this value sends it the signal `stop`.
pub struct Server {
    child: Child,
    log: PathBuf,
    stop: Signal,
}

impl Server {
    /// Starts `command`, whose output replaces the file `log`.
    pub fn spawn(command: &mut Command, log: &Path, stop: Signal) -> Result<Server, String> {
        File::create(log).map_err(|error| format!("{}: {error}", log.display()))?;
        Server::spawn_appending(command, log, stop)
    }

    /// Like [`Server::spawn`], but keeps the output of earlier starts.
    pub fn spawn_appending(
        command: &mut Command,
        log: &Path,
        stop: Signal,
    ) -> Result<Server, String> {
        let failed = |error: std::io::Error| format!("{}: {error}", log.display());
        let output = File::options().append(true).create(true).open(log).map_err(failed)?;
        let errors = output.try_clone().map_err(failed)?;
        command.stdin(Stdio::null()).stdout(output).stderr(errors);
        let child = command.spawn().map_err(|error| format!("{command:?}: {error}"))?;
        Ok(Server { child, log: log.to_owned(), stop })
    }

    /// Waits until `is_ready` returns true. Fails with the log if the process exits first, or if
    /// `limit` passes.
    pub fn wait_until(
        &mut self,
        limit: Duration,
        mut is_ready: impl FnMut() -> bool,
    ) -> Result<(), String> {
        let outcome = poll(limit, || match self.exit_status() {
            Some(status) => Some(Err(format!("the server ended while starting ({status})"))),
            None => is_ready().then_some(Ok(())),
        });
        let outcome =
            outcome.unwrap_or_else(|| Err(format!("the server is not ready after {limit:?}")));
        outcome.map_err(|error| {
            format!("{error}; its log:\n{}", fs::read_to_string(&self.log).unwrap_or_default())
        })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit status of the process, or `None` while it is still running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Waits until the process exits. Returns `None` if it still runs after [`STOP_LIMIT`].
    pub fn wait_exit(&mut self) -> Option<ExitStatus> {
        poll(STOP_LIMIT, || self.exit_status())
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The id of an exited process may have been reused, so it must not be signalled.
        if !matches!(self.child.try_wait(), Ok(None)) {
            return;
        }
        let _ = kill_process(Pid::from_child(&self.child), self.stop);
        if self.wait_exit().is_none() {
            self.kill();
        }
    }
}

/// Runs a command and returns its trimmed stdout. An error starts with `name` and includes stderr.
pub fn output(command: &mut Command, name: &str) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{name}: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() {
        return Ok(text);
    }
    // sysbench prints its errors to stdout.
    let message = if output.stderr.is_empty() { &output.stdout } else { &output.stderr };
    let message = String::from_utf8_lossy(message);
    Err(format!("{name}: {}: {}", output.status, message.trim()))
}

/// A port that nothing listens on, and that no other test is given.
pub fn free_port() -> u16 {
    crate::ports::free_address().port()
}

/// If this process runs as root, returns the uid and gid of the user `name`. Otherwise returns
/// `None`.
pub fn instead_of_root(name: &str) -> Result<Option<(u32, u32)>, String> {
    if !geteuid().is_root() {
        return Ok(None);
    }
    let users =
        fs::read_to_string("/etc/passwd").map_err(|error| format!("/etc/passwd: {error}"))?;
    find_user(&users, name)
        .map(Some)
        .ok_or_else(|| format!("the server does not run as root, and there is no user {name}"))
}

fn find_user(users: &str, name: &str) -> Option<(u32, u32)> {
    let line = users.lines().find(|line| line.split(':').next() == Some(name))?;
    let mut fields = line.split(':').skip(2);
    Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwd_lookup_matches_the_whole_user_name() {
        let users = "root:x:0:0::/root:/bin/sh\npostgres2:x:7:8::/:/bin/sh\npostgres:x:105:110::/:/bin/sh\n";
        assert_eq!(find_user(users, "postgres"), Some((105, 110)));
        assert_eq!(find_user(users, "nobody"), None);
    }
}
