//! After elections, one node leads all journals again.

use rustix::process::Signal;
use tests::{Options, forming};

use super::until;

#[test]
fn journal_leaders_move_to_one_node_after_separate_elections() {
    // With the default timeout, each stall of an overloaded machine would scatter the leaders
    // again.
    let options = Options::adjudicators(8).with(&["--min-election-timeout=3s"]);
    let servers = forming::nodes(3, &options);
    // Followers of an unresponsive leader campaign after random timeouts, so the journals elect
    // different nodes.
    servers[0].signal(Signal::STOP);
    until("one node leads all journals", || {
        let leaders = forming::leaders(&servers[1]);
        leaders == [2; 8] || leaders == [3; 8]
    });
    servers[0].signal(Signal::CONT);
}
