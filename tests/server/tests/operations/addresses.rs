//! Tests of a node that is waiting to join a cluster, or that other nodes cannot reach. The tests
//! cover signals, host names that do not resolve, and wrong advertised addresses.

use rustix::process::Signal;
use tests::command::run;
use tests::forming::status;
use tests::wait::poll;
use tests::{Options, Server};

use crate::LIMIT;

#[test]
fn sighup_does_not_stop_a_node_waiting_to_join() {
    let first = Server::prepare(Options::adjudicators(1));
    let join = first.node_address().to_string();
    let mut waiting = Server::prepare(Options::default().with(&["--join", &join]));
    waiting.spawn();
    let is_waiting = || waiting.log().contains("not joined yet").then_some(());
    assert!(poll(LIMIT, is_waiting).is_some(), "{}", waiting.log());
    waiting.signal(Signal::HUP);
    let status = waiting.stop();
    assert!(status.success(), "{status}: {}", waiting.log());
}

#[test]
fn unresolvable_listen_address_is_not_a_usage_error() {
    // A DNS label of 70 characters is too long, so the resolver rejects it without querying a
    // server.
    let name = format!("{}:7432", "a".repeat(70));
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("quorate.toml");
    std::fs::write(&file, format!("node-addr = \"{name}\"\n")).expect("written");
    for option in [["--node-addr", &name], ["--config", file.to_str().expect("UTF-8")]] {
        let finished = run(&folder.path().join("data"), &[&["start"][..], &option].concat());
        assert_eq!(finished.code, Some(4), "{finished:?}");
        assert!(finished.stderr.contains("could not resolve host name"), "{finished:?}");
    }
}

#[test]
fn join_with_a_wrong_advertised_address_is_rejected_and_adds_no_member() {
    let first = Server::start(Options::adjudicators(1));
    let join = first.node_address().to_string();
    // This node advertises 127.0.0.9, but listens only on 127.0.0.1.
    let unreachable = Options::default().with(&["--advertise-host", "127.0.0.9"]);
    // This node listens on 127.0.0.9 with the first node's port number, but advertises 127.0.0.1.
    // Its advertised address is therefore the first node's.
    let node = Some(([127, 0, 0, 9], first.node_address().port()).into());
    let mistaken = Options { node, ..Options::default() }.with(&["--advertise-host", "127.0.0.1"]);
    let cases =
        [(unreachable, "nothing listens there"), (mistaken, "already belongs to a cluster")];
    let started = cases.map(|(options, cause)| {
        let mut server = Server::prepare(options.with(&["--join", &join]));
        server.spawn();
        (server, cause)
    });
    for (mut server, cause) in started {
        assert_eq!(server.wait_exit().code(), Some(6), "{}", server.log());
        assert!(server.log().contains(cause), "{}", server.log());
    }
    assert_eq!(status(&first)["nodes"].as_array().map(Vec::len), Some(1));
}
