//! Counts the system calls of a running server with `strace -c`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use launch::process::{Server, output};
use rustix::process::Signal;

use super::kernel::{field, processes, thread_statuses};

const ATTACH_LIMIT: Duration = Duration::from_secs(30);

pub fn check_installed() -> Result<(), String> {
    output(Command::new("strace").arg("-V"), "strace")
        .map(drop)
        .map_err(|error| format!("install strace and put it on the path ({error})"))
}

/// A strace process that follows a server, its threads and its children, including later ones.
pub struct Tracer {
    strace: Server,
    summary: PathBuf,
}

impl Tracer {
    /// Starts strace, and waits until it traces every thread. Its files are written to `folder`.
    pub fn attach(server: u32, folder: &Path) -> Result<Tracer, String> {
        let (summary, log) = (folder.join("strace.txt"), folder.join("strace.log"));
        let mut command = Command::new("strace");
        command.args(["-f", "-c", "-q", "-o"]).arg(&summary);
        for process in processes(server) {
            command.arg("-p").arg(process.to_string());
        }
        // On SIGINT, strace detaches and writes its summary.
        let mut strace = Server::spawn(&mut command, &log, Signal::INT)?;
        let (tracer, begun) = (strace.id().to_string(), Instant::now());
        let is_traced = |status: &str| field(status, "TracerPid") == Some(tracer.as_str());
        while !thread_statuses(server).iter().all(|(_, status)| is_traced(status)) {
            if strace.exit_status().is_some() || begun.elapsed() > ATTACH_LIMIT {
                let messages = fs::read_to_string(&log).unwrap_or_default();
                eprintln!("{}", messages.trim_end());
                return Err("strace could not attach to the server, which needs root or \
                    kernel.yama.ptrace_scope = 0"
                    .to_owned());
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(Tracer { strace, summary })
    }

    /// Stops strace, and returns the number of system calls since it attached.
    pub fn finish(self) -> Result<u64, String> {
        let Tracer { mut strace, summary } = self;
        if let Some(status) = strace.exit_status() {
            return Err(format!("strace ended early ({status})"));
        }
        drop(strace);
        let text = fs::read_to_string(summary).unwrap_or_default();
        total_calls(&text).ok_or_else(|| "strace wrote no summary".to_owned())
    }
}

/// Sums the `calls` column of a summary. The line with the totals is not parsed, because its
/// columns differ between versions of strace.
fn total_calls(summary: &str) -> Option<u64> {
    let rows = summary.lines().filter(|line| !line.ends_with("total"));
    let calls = rows.filter_map(|line| line.split_whitespace().nth(3)?.parse::<u64>().ok());
    calls.reduce(|sum, calls| sum + calls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strace_call_count_ignores_the_errors_column_and_the_total_row() {
        let summary = "\
% time     seconds  usecs/call     calls    errors syscall
------ ----------- ----------- --------- --------- ----------------
 90.00    0.009000           9      1000        40 futex
 10.00    0.001000           5       200           write
------ ----------- ----------- --------- --------- ----------------
100.00    0.010000           8      1200        40 total
";
        assert_eq!(total_calls(summary), Some(1_200));
        assert_eq!(total_calls(""), None);
    }
}
