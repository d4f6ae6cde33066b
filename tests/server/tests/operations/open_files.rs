//! Idle clients under a low open-file limit.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use tests::connect::{connect, rows, sqlstate, try_connect};
use tests::server::program;
use tests::{Options, Server};

const FILES: usize = 200;

fn start(ulimit: &str, flags: &[&str]) -> (Server, usize) {
    // A node needs a few descriptors for each core.
    let files = FILES + 4 * std::thread::available_parallelism().map_or(1, usize::from);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let script = folder.path().join("limited");
    let text = format!("#!/bin/sh\nulimit {ulimit} {files} && exec \"$NODE_BINARY\" \"$@\"");
    // Let a child process write the script. If this process had the file open for writing while
    // another thread forks, executing the script would fail with ETXTBSY.
    let write = ["-c", "echo \"$1\" >\"$2\" && chmod +x \"$2\"", "sh", &text];
    assert!(Command::new("sh").args(write).arg(&script).status().expect("a shell").success());
    let environment = vec![("NODE_BINARY".into(), program().into())];
    (
        Server::start(
            Options { program: Some(script), environment, ..Options::default() }.with(flags),
        ),
        files,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn soft_open_file_limit_is_raised() {
    let (node, files) = start("-Sn", &[]);
    let mut clients = Vec::new();
    for _ in 0..files {
        clients.push(connect(&node).await);
    }
    assert_eq!(rows(&clients[0], "CREATE TABLE t AS SELECT 1; TABLE t").await, ["1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_clients_cannot_use_up_the_file_descriptors_that_commits_need() {
    for isolation in ["thread", "process"] {
        let (node, files) = start("-n", &["--qp-isolation", isolation]);
        let mut clients = Vec::new();
        let refusal = loop {
            match tokio::time::timeout(crate::LIMIT, try_connect(&node)).await.expect("an answer") {
                Ok(client) => clients.push(client),
                Err(error) => break error,
            }
        };
        assert_eq!(sqlstate(&refusal), "53300");
        assert!(node.log().contains("open-file limit"), "{}", node.log());
        let silent = |address| {
            (0..FILES / 2).filter_map(move |_| {
                TcpStream::connect_timeout(&address, Duration::from_secs(1)).ok()
            })
        };
        let _silent: Vec<_> =
            silent(node.sql_address()).chain(silent(node.http_address())).collect();
        let write = "CREATE TABLE t AS SELECT repeat(md5(i::text), 4096) FROM generate_series(1, 80) i; SELECT count(*) FROM t";
        assert_eq!(rows(&clients[0], write).await, ["80"]);
        let open =
            std::fs::read_dir(format!("/proc/{}/fd", node.process_id())).expect("it runs").count();
        assert!(open + 30 < files, "{open} of {files} are open with {isolation} isolation");
    }
}
