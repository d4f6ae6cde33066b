//! A debug build says that it is not for benchmarks, and a release build does not.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use tests::connect::connect;
use tests::server::{free_address, program};
use tests::{Options, Server, command};

use crate::LIMIT;

/// What `quorate start` prints on a terminal.
fn banner(directory: &Path) -> String {
    // A new pseudo-terminal echoes what is written to it, so its other end is not needed.
    let terminal = File::options().read(true).write(true).open("/dev/ptmx").expect("a terminal");
    let mut start = Command::new(program());
    start.args(["start", "--insecure", "--data-dir"]).arg(directory).env_clear();
    for option in ["--sql-addr", "--http-addr", "--node-addr"] {
        start.arg(option).arg(free_address().to_string());
    }
    start.stdin(Stdio::null()).stdout(terminal.try_clone().expect("a second descriptor"));
    let mut node = start.spawn().expect("the program starts");
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let lines = BufReader::new(terminal).lines().map_while(Result::ok);
        sender.send(lines.take_while(|line| !line.starts_with("Ctrl-C")).collect::<Vec<_>>())
    });
    let lines = receiver.recv_timeout(LIMIT);
    node.kill().expect("the node is killed");
    node.wait().expect("the node ends");
    lines.expect("a banner").join("\n")
}

fn warnings(output: &str) -> usize {
    let about_benchmarks = output.lines().filter(|line| line.contains("not for benchmarks"));
    about_benchmarks.filter(|line| line.contains("cargo run --release")).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn start_demo_and_bench_warn_only_in_a_debug_build() {
    let server = Server::start(Options::default());
    let bench = command::run(&server.data_directory(), &["bench", "kv", "cleanup", "--json"]);
    // Only a debug build has panic sites.
    let client = connect(&server).await;
    client.batch_execute("create table t (a int primary key)").await.expect("created");
    let probe = client.batch_execute("/* panic site: session */ select count(*) from t").await;
    let expected = usize::from(probe.is_err());
    assert_eq!(bench.code, Some(0), "{bench:?}");
    assert_eq!((warnings(&bench.stdout), warnings(&bench.stderr)), (0, expected), "{bench:?}");

    let folder = tempfile::tempdir().expect("a temporary directory");
    let banner = banner(&folder.path().join("node"));
    assert!(banner.contains(" is ready "), "{banner}");
    assert_eq!(warnings(&banner), expected, "{banner}");

    let arguments = ["demo", "--regions", "1", "--empty", "-e", "select 1"];
    let demo = command::run(&folder.path().join("demo"), &arguments);
    assert_eq!((demo.code, warnings(&demo.stdout)), (Some(0), expected), "{demo:?}");
}
