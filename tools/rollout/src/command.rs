//! Runs a command given as an argument list, without a shell, with limits on its time and output.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::process::ExitStatus;
use std::time::Duration;

use tokio::time::Instant;

const MAXIMUM_OUTPUT_BYTES: u64 = 16 << 20;
const OUTPUT_POLL: Duration = Duration::from_millis(50);
const TAIL_BYTES: u64 = 2 << 10;
const TAIL_LINES: usize = 3;

pub struct Output {
    pub status: ExitStatus,
    pub stdout: Vec<u8>,
    /// The exit status and the last lines of standard error.
    pub summary: String,
}

/// Runs a command with `input` as its standard input. Fails if the command cannot be started, or
/// exceeds the limit on its time or output.
pub async fn run(arguments: &[String], input: &[u8], timeout: Duration) -> Result<Output, String> {
    let (program, arguments) = arguments.split_first().ok_or("the command is empty")?;
    let failed = |error: std::io::Error| format!("could not run {program}: {error}");
    // Use temporary files instead of pipes for the standard streams. A restart command may leave
    // behind a daemon that inherits the streams and would keep a pipe open.
    let file = || tempfile::tempfile().map_err(failed);
    let (mut stdin, mut stdout, stderr) = (file()?, file()?, file()?);
    stdin.write_all(input).and_then(|()| stdin.rewind()).map_err(failed)?;
    let mut child = tokio::process::Command::new(program)
        .args(arguments)
        .stdin(stdin)
        .stdout(stdout.try_clone().map_err(failed)?)
        .stderr(stderr.try_clone().map_err(failed)?)
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let begun = Instant::now();
    let status = loop {
        if let Ok(status) = tokio::time::timeout(OUTPUT_POLL, child.wait()).await {
            break status.map_err(failed)?;
        }
        if begun.elapsed() > timeout {
            return Err(format!("{program} did not finish in {}", crate::time::format(timeout)));
        }
        if length(&stdout) + length(&stderr) > MAXIMUM_OUTPUT_BYTES {
            return Err(format!("{program} printed more than {} MiB", MAXIMUM_OUTPUT_BYTES >> 20));
        }
    };
    let mut bytes = Vec::new();
    stdout.rewind().map_err(failed)?;
    stdout.take(MAXIMUM_OUTPUT_BYTES).read_to_end(&mut bytes).map_err(failed)?;
    let summary = match tail(&stderr, 0) {
        lines if lines.is_empty() => format!("{program} ended with {status}"),
        lines => format!("{program} ended with {status}: {lines}"),
    };
    Ok(Output { status, stdout: bytes, summary })
}

/// Like [`run`], but also fails on a nonzero exit status. Returns the standard output.
pub async fn succeed(
    arguments: &[String],
    input: &[u8],
    timeout: Duration,
) -> Result<Vec<u8>, String> {
    let output = run(arguments, input, timeout).await?;
    if output.status.success() { Ok(output.stdout) } else { Err(output.summary) }
}

/// Replaces placeholders such as `{binary}` in each argument. Inserted values are not searched
/// again.
pub fn substitute(arguments: &[String], values: &[(&str, &str)]) -> Vec<String> {
    let substitute = |argument: &String| {
        let (mut result, mut rest) = (String::new(), argument.as_str());
        while let Some(character) = rest.chars().next() {
            let found = values.iter().find(|(name, _)| rest.starts_with(name));
            let own = &rest[..character.len_utf8()];
            let (taken, value) = found.copied().unwrap_or((own, own));
            result.push_str(value);
            rest = &rest[taken.len()..];
        }
        result
    };
    arguments.iter().map(substitute).collect()
}

pub fn length(file: &File) -> u64 {
    file.metadata().map_or(0, |metadata| metadata.len())
}

/// The last lines of the log file after offset `from`, joined into a single line.
pub fn tail(file: &File, from: u64) -> String {
    let mut bytes = vec![0; TAIL_BYTES as usize];
    let start = length(file).saturating_sub(TAIL_BYTES).max(from);
    let read = file.read_at(&mut bytes, start).unwrap_or(0);
    let text = String::from_utf8_lossy(&bytes[..read]);
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].join(" ").replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    #[test]
    fn command_placeholder_value_stays_one_argument_and_is_not_expanded_again() {
        let values = [("{a}", "x {b}; $(y)"), ("{b}", "é")];
        let result = substitute(&words(&["{a}", "ü={b}{b}", "{c}"]), &values);
        assert_eq!(result, ["x {b}; $(y)", "ü=éé", "{c}"]);
    }

    #[tokio::test]
    async fn failed_command_reports_its_cause() {
        let long = Duration::from_secs(60);
        assert_eq!(succeed(&words(&["cat"]), b"in", long).await, Ok(b"in".to_vec()));
        for (command, timeout, cause) in [
            (&["sh", "-c", "echo why >&2; exit 3"][..], long, "exit status: 3: why"),
            (&["sleep", "60"], Duration::from_millis(1), "did not finish in 1ms"),
            (&["/no/such/program"], long, "could not run /no/such/program"),
        ] {
            let error = succeed(&words(command), b"", timeout).await.expect_err("fails");
            assert!(error.contains(cause), "{error}");
        }
    }
}
