//! Tests that after elections have spread the journal leaders over several nodes, one node comes to
//! lead all journals again.

use rustix::process::Signal;
use tests::{Options, forming};

use super::until;

#[test]
fn journal_leaders_move_to_one_node_after_separate_elections() {
    // Use a long election timeout. With the default, every stall of an overloaded machine would
    // cause elections that spread the leaders over the nodes again.
    let options = Options::adjudicators(8).with(&["--min-election-timeout=3s"]);
    let servers = forming::nodes(3, &options);
    // Freeze the node that leads the journals. Its followers campaign after random timeouts, so
    // different journals elect different nodes.
    servers[0].signal(Signal::STOP);
    until("one node leads all journals", || {
        let leaders = forming::leaders(&servers[1]);
        leaders == [2; 8] || leaders == [3; 8]
    });
    servers[0].signal(Signal::CONT);
}
