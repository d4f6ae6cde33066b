//! Tests that a command with `--data-dir` connects only to the node that runs on that directory,
//! and never to another node.

use std::path::Path;
use std::time::{Duration, Instant};

use tests::{Options, Server, command};

fn assert_no_node(directory: &Path) {
    for (arguments, code) in [
        (&["sql", "-c", "select 1"][..], 2),
        (&["sql", "--host", "127.0.0.1", "-c", "select 1"], 2),
        (&["bench", "tpcc", "check"], 1),
        (&["status"], 4),
        (&["node", "ls"], 4),
        (&["url"], 4),
        (&["check"], 4),
    ] {
        let finished = command::run(directory, arguments);
        assert!(finished.stderr.contains("no node is running on"), "{arguments:?}: {finished:?}");
        assert_eq!(finished.code, Some(code), "{arguments:?}");
    }
}

#[test]
fn commands_find_no_node_in_a_missing_empty_or_stale_data_directory() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    assert_no_node(&folder.path().join("missing"));
    assert_no_node(folder.path());
    // Imitate the files that a crashed node leaves behind, after another node has taken over the
    // ports that they name.
    let other = Server::start(Options::default());
    for file in ["lock", "running.json"] {
        std::fs::copy(other.data_directory().join(file), folder.path().join(file)).expect("copied");
    }
    assert_no_node(folder.path());
    let own = command::run(&other.data_directory(), &["sql", "-c", "select 6 * 7"]);
    assert!(own.stdout.contains("42"), "{own:?}");
}

#[test]
fn commands_suggest_starting_a_node_only_on_a_data_directory() {
    let mut server = Server::start(Options::default());
    server.kill();
    let directory = server.data_directory();
    let advice = |path: &Path| command::run(path, &["status"]).stderr;
    assert!(advice(&directory).contains("start it with: quorate start"));
    let parent = directory.parent().expect("a parent folder");
    assert!(advice(parent).contains("give the --data-dir of a running node"));
}

#[test]
fn status_command_waits_for_a_missing_data_directory() {
    let mut server = Server::start(Options::default());
    server.kill();
    let directory = server.data_directory();
    std::fs::remove_dir_all(&directory).expect("removed");
    std::thread::scope(|scope| {
        let patient = scope.spawn(|| command::run(&directory, &["status", "--wait", "2min"]));
        let begun = Instant::now();
        assert_eq!(command::run(&directory, &["status", "--wait", "1s"]).code, Some(4));
        assert!(begun.elapsed() >= Duration::from_secs(1));
        server.restart();
        assert_eq!(patient.join().expect("no panic").code, Some(0));
    });
}
