//! Runs the transcripts of `docs/start.md`, and compares their output.
//!
//! A transcript is a fenced block whose info string is `console` and the name of a terminal.
//!
//! | line | meaning |
//! | --- | --- |
//! | `$ COMMAND` | runs in a shell, after the terminal's previous command has succeeded |
//! | `postgres=> TEXT` | input for the running command |
//! | `^C` | interrupts the running command |
//! | any other | expected output, in which `…` matches any text; further output is ignored |

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use rustix::process::{Pid, Signal, kill_process_group};
use tests::server::{free_address, program};
use tests::wait::poll;

use crate::LIMIT;

const TUTORIAL: &str = include_str!("../../../../docs/start.md");

/// A command in its own process group, with its standard output and error merged.
struct Running {
    command: String,
    process: Child,
    output: Receiver<String>,
}

impl Running {
    fn start(command: &str, folder: &Path) -> Running {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        let mut shell = Command::new("bash");
        shell.args(["-o", "pipefail", "-c", command]).current_dir(folder).process_group(0);
        shell.env_clear().env("PATH", format!("{}/bin:/usr/bin:/bin", folder.display()));
        if command.starts_with("quorate start") {
            for variable in ["QUORATE_SQL_ADDR", "QUORATE_HTTP_ADDR", "QUORATE_NODE_ADDR"] {
                shell.env(variable, free_address().to_string());
            }
        }
        shell.stdin(Stdio::piped()).stderr(writer.try_clone().expect("a pipe")).stdout(writer);
        let process = shell.spawn().expect("bash starts");
        let (sender, output) = channel();
        std::thread::spawn(move || {
            let mut lines = BufReader::new(reader).lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line))
        });
        Running { command: command.to_owned(), process, output }
    }

    fn send(&mut self, line: &str) {
        writeln!(self.process.stdin.as_mut().expect("piped"), "{line}").expect("the command reads");
    }

    fn signal(&self, signal: Signal) {
        // Ignore the error, which occurs if the command has already ended and its process group is
        // empty.
        let _ = kill_process_group(Pid::from_child(&self.process), signal);
    }

    fn expect_output(&self, pattern: &str) {
        let mut seen = Vec::new();
        while let Ok(line) = self.output.recv_timeout(LIMIT) {
            if matches(pattern.trim(), line.trim()) {
                return;
            }
            seen.push(line);
        }
        panic!("`{}` did not print {pattern:?}, but {seen:#?}", self.command);
    }

    fn finish(mut self) {
        let status = poll(LIMIT, || self.process.try_wait().expect("a child process"));
        let succeeded = status.is_some_and(|status| status.success());
        let output: Vec<String> = self.output.try_iter().collect();
        assert!(succeeded, "`{}` ended with {status:?}: {output:#?}", self.command);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if matches!(self.process.try_wait(), Ok(None)) {
            self.signal(Signal::KILL);
            let _ = self.process.wait();
        }
    }
}

fn matches(pattern: &str, line: &str) -> bool {
    let Some((head, tail)) = pattern.split_once('…') else { return pattern == line };
    line.strip_prefix(head).is_some_and(|rest| {
        (0..=rest.len()).filter_map(|start| rest.get(start..)).any(|rest| matches(tail, rest))
    })
}

/// Each line of the transcripts, with the name of its terminal.
fn transcript_lines() -> Vec<(&'static str, &'static str)> {
    let (mut terminal, mut lines) = (None, Vec::new());
    for line in TUTORIAL.lines() {
        match line.strip_prefix("```") {
            Some(info) => terminal = info.strip_prefix("console "),
            None => lines.extend(terminal.map(|terminal| (terminal, line))),
        }
    }
    lines
}

#[test]
fn tutorial_commands_print_the_documented_output() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let bin = folder.path().join("bin");
    std::fs::create_dir(&bin).expect("created");
    std::os::unix::fs::symlink(program(), bin.join("quorate")).expect("linked");
    let lines = transcript_lines();
    assert!(lines.len() > 50, "the transcripts were not found: {lines:#?}");

    let mut terminals: BTreeMap<&str, Running> = BTreeMap::new();
    for (terminal, line) in lines {
        if let Some(command) = line.strip_prefix("$ ") {
            if let Some(previous) = terminals.remove(terminal) {
                previous.finish();
            }
            terminals.insert(terminal, Running::start(command, folder.path()));
            continue;
        }
        let running = terminals.get_mut(terminal).expect("a command precedes its input and output");
        match line.strip_prefix("postgres=").and_then(|rest| rest.split_once("> ")) {
            Some((_, input)) => running.send(input),
            None if line == "^C" => running.signal(Signal::INT),
            None if line.starts_with("ERROR:") => {
                running.expect_output(line);
                // Restart the SQL shell, which has exited after the error because it reads from a
                // pipe. For someone who follows the tutorial in a terminal, the shell stays open.
                *running = Running::start(&running.command, folder.path());
            }
            None => running.expect_output(line),
        }
    }
    terminals.into_values().for_each(Running::finish);
}
