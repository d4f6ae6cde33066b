//! Runs the shell command that prints a key, with limits on its time and output.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns what `command` prints. A command that reaches `limit` bytes is stopped, and those bytes
/// are returned. Standard error is discarded, because a traced script would print the key there.
pub fn output(command: &str, limit: u64, timeout: Duration) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| format!("could not be run: {error}");
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).process_group(0);
    shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = shell.spawn().map_err(failed)?;
    let (pid, stdout) = (Pid::from_child(&child), child.stdout.take().expect("it is piped"));
    let (sender, receiver) = mpsc::sync_channel(1);
    let reader = std::thread::Builder::new().name("key-command".to_owned()).spawn(move || {
        let mut bytes = Vec::new();
        let read = stdout.take(limit).read_to_end(&mut bytes);
        if (bytes.len() as u64) < limit {
            // The process is not reaped here, so its id stays valid for the signal below.
            let exited = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            let _ = rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), exited));
        }
        let _ = sender.send(read.map(|_| bytes));
    });
    let printed = reader.map_err(failed).and_then(|_| match receiver.recv_timeout(timeout) {
        Ok(read) => read.map_err(failed),
        Err(_) => Err(format!("did not finish in {}", humantime::format_duration(timeout))),
    });
    let has_exited = printed.as_ref().is_ok_and(|bytes| (bytes.len() as u64) < limit);
    if !has_exited {
        let _ = kill_process_group(pid, Signal::KILL);
    }
    let status = child.wait().map_err(failed)?;
    if has_exited && !status.success() {
        return Err(format!("ended with {status}; run it by hand to see its messages"));
    }
    printed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_command_is_limited_in_time_and_output_and_must_succeed() {
        assert_eq!(output("printf key; echo more >&2", 9, TIMEOUT), Ok(b"key".to_vec()));
        assert_eq!(output("yes; sleep 600", 4, TIMEOUT), Ok(b"y\ny\n".to_vec()));
        let short = Duration::from_millis(50);
        for (command, timeout, cause) in [
            ("printf hush; echo hush >&2; exit 3", TIMEOUT, "exit status: 3"),
            ("printf hush; sleep 600", short, "did not finish"),
            ("exec >&-; sleep 600", short, "did not finish"),
        ] {
            let error = output(command, 9, timeout).expect_err("it fails");
            assert!(error.contains(cause) && !error.contains("hush"), "{error}");
        }
    }
}
