//! Runs `--password-command`, which prints the password or token for one new connection.
//!
//! Its standard error is the shell's, so that it can prompt. It gets no standard input, which may
//! hold the shell's SQL. No error shows the command or its output.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::Command;

use crate::connection::ConnectError;

/// Long enough for a person to approve a login in a browser.
pub const TIMEOUT: Duration = Duration::from_mins(2);
const MAXIMUM_BYTES: usize = 64 << 10;

pub async fn run(command: &str, limit: Duration) -> Result<String, ConnectError> {
    let printed = tokio::time::timeout(limit, output(command)).await;
    let printed = printed.unwrap_or_else(|_| Err(format!("it did not end within {limit:?}")));
    printed.and_then(|printed| only_line(&printed)).map_err(ConnectError::PasswordCommand)
}

async fn output(command: &str) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| error.to_string();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = shell.spawn().map_err(failed)?;
    let (pipe, mut printed) = (child.stdout.take().expect("it is piped"), Vec::new());
    pipe.take(MAXIMUM_BYTES as u64 + 1).read_to_end(&mut printed).await.map_err(failed)?;
    if printed.len() > MAXIMUM_BYTES {
        return Err(format!("it printed more than {} KiB", MAXIMUM_BYTES >> 10));
    }
    let status = child.wait().await.map_err(failed)?;
    if status.success() { Ok(printed) } else { Err(status.to_string()) }
}

fn only_line(printed: &[u8]) -> Result<String, String> {
    let lines = str::from_utf8(printed).unwrap_or_default().lines();
    let mut lines = lines.filter(|line| !line.trim().is_empty());
    match (lines.next(), lines.next()) {
        (Some(line), None) if !line.contains('\0') => Ok(line.trim_end_matches('\r').to_owned()),
        _ => Err("it must print one line of text".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn password_command_is_bounded_and_its_errors_hide_its_output() {
        assert_eq!(run(r"printf ' a b \r\n'", TIMEOUT).await.expect("a line"), " a b ");
        assert_eq!(run(r"printf '\na\n \n'", TIMEOUT).await.expect("a line"), "a");
        for (command, limit, reason) in [
            ("echo secret; exit 3", TIMEOUT, "exit status: 3"),
            ("cat", TIMEOUT, "it must print one line of text"),
            ("echo secret; echo more", TIMEOUT, "it must print one line of text"),
            (r"printf 'secret\000'", TIMEOUT, "it must print one line of text"),
            (r"printf 'secret\377'", TIMEOUT, "it must print one line of text"),
            ("exec yes secret 2>/dev/null", TIMEOUT, "it printed more than 64 KiB"),
            ("echo secret; exec sleep 60", Duration::from_millis(50), "it did not end within 50ms"),
        ] {
            let error = run(command, limit).await.expect_err(command);
            assert_eq!(error.to_string(), format!("the password command failed: {reason}"));
        }
    }
}
