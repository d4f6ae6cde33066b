//! Commands and nodes whose output cannot be written.

use std::fs::File;
use std::process::{Command, Stdio};

use launch::node::Addresses;
use tests::server::{http_get, program, start_command};
use tests::wait::poll;
use tests::{Options, Server};

use crate::LIMIT;

fn closed_pipe() -> Stdio {
    let (_, writer) = std::io::pipe().expect("a pipe");
    writer.into()
}

#[test]
fn command_ends_quietly_if_its_output_is_closed_and_fails_if_the_disk_is_full() {
    let server = Server::start(Options::adjudicators(1));
    let run = |words: &str, stdout: Stdio| {
        let mut command = Command::new(program());
        command.args(words.split(' ')).env_clear().env("QUORATE_DATA_DIR", server.data_directory());
        let output = command.stdout(stdout).output().expect("the program can be started");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for words in [
        "status",
        "url",
        "node ls",
        "node status",
        "check --quiet",
        "start --print-config",
        "completions bash",
        "sql -c select(1)",
    ] {
        assert_eq!(run(words, closed_pipe()), (Some(0), String::new()), "{words}");
    }
    for words in ["url", "start --print-config"] {
        let full = File::options().write(true).open("/dev/full").expect("Linux has it");
        let (code, error) = run(words, full.into());
        assert!(code == Some(1) && error.contains("could not write output"), "{code:?} {error}");
    }
}

#[test]
fn node_serves_although_its_output_and_its_log_are_closed() {
    let folder = tempfile::tempdir().expect("a directory");
    let data = folder.path().join("data");
    let addresses = Addresses::free();
    let mut command = start_command(&data);
    command.args(addresses.options()).args(["--insecure", "--adjudicators=1", "--log-level=info"]);
    let mut node = command.stdout(closed_pipe()).stderr(closed_pipe()).spawn().expect("started");
    let is_ready = || matches!(http_get(addresses.http, "/readyz"), Ok((200, _))).then_some(());
    let was_ready = poll(LIMIT, is_ready).is_some();
    let answered = tests::command::run(&data, &["sql", "-c", "select 1"]);
    let pid = rustix::process::Pid::from_child(&node);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("our own child");
    let status = node.wait().expect("it ends");
    assert!(was_ready && answered.code == Some(0), "{answered:?}");
    assert!(status.success(), "{status}");
}
