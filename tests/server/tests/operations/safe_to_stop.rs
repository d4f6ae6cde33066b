//! `quorate node safe-to-stop`, the status and decommissions agree on which voters work.

use rustix::process::Signal;
use tests::command::{Finished, run, run_with};
use tests::connect::connect;
use tests::wait::poll;
use tests::{Options, Server, forming};

use crate::LIMIT;

fn ask(server: &Server) -> Finished {
    run(&server.data_directory(), &["node", "safe-to-stop"])
}

fn wait_for_status(server: &Server, is_expected: impl Fn(&serde_json::Value) -> bool) {
    let found = poll(LIMIT, || is_expected(&forming::status(server)).then_some(()));
    assert!(found.is_some(), "{}", forming::status(server));
}

fn tolerates(status: &serde_json::Value, failures: u64) -> bool {
    status["fault_tolerance"]["max_node_failures_without_losing_availability"] == failures
}

/// Runs the command on all `servers` at once, and returns the exit codes.
fn ask_together(servers: &[Server], wait: &str, environment: &[(&str, &str)]) -> Vec<Option<i32>> {
    let arguments = ["node", "safe-to-stop", "--wait", wait];
    std::thread::scope(|scope| {
        let ask = |server: &Server| {
            let directory = server.data_directory();
            scope.spawn(move || run_with(&directory, &arguments, environment).code)
        };
        let asked: Vec<_> = servers.iter().map(ask).collect();
        asked.into_iter().map(|one| one.join().expect("the command runs")).collect()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_or_stopping_voter_does_not_count() {
    let mut nodes = forming::nodes(3, &Options::adjudicators(1));
    // In a zone that already has a voter, it takes no vote.
    let spare = Options::default().with(&["--locality", "region=here,zone=z0"]);
    let spare = forming::join(&nodes[0], vec![spare]);
    let voters = forming::voters(&nodes[0]);
    assert_eq!(voters, [1, 2, 3]);
    nodes[2].signal(Signal::STOP);
    let refused = ask(&nodes[1]);
    nodes[2].signal(Signal::CONT);
    assert!(refused.stderr.contains("node 3 does not answer"), "{refused:?}");

    let held = connect(&nodes[2]).await;
    held.batch_execute("begin; select 1").await.expect("a transaction begins");
    nodes[2].signal(Signal::TERM);
    wait_for_status(&nodes[1], |status| status["nodes"][2]["not_working"] == "is stopping");
    wait_for_status(&nodes[1], |status| tolerates(status, 0));
    let refused = ask(&nodes[1]);
    assert_eq!(refused.code, Some(4), "{refused:?}");
    let refused = run(&spare[0].data_directory(), &["node", "decommission", "2"]);
    assert!(refused.stderr.contains("would remain in service"), "{refused:?}");
    assert!(nodes[2].is_running());
}

#[test]
fn one_of_three_concurrent_askers_may_stop_and_the_others_only_in_a_shutdown() {
    let mut nodes = forming::nodes(3, &Options::adjudicators(1));
    wait_for_status(&nodes[0], |status| tolerates(status, 1));
    let codes = ask_together(&nodes, "3s", &[]);
    let cleared = codes.iter().position(|code| *code == Some(0)).expect("one may stop");
    assert_eq!(codes.iter().filter(|code| **code == Some(4)).count(), 2, "{codes:?}");
    nodes.remove(cleared).kill();
    let allowed = [("QUORATE_ALLOW_SHUTDOWN", "true")];
    assert_eq!(ask_together(&nodes[..1], "1s", &allowed), [Some(4)]);
    assert_eq!(ask_together(&nodes, "1min", &allowed), [Some(0); 2]);
}
