//! The leaders of all journals come together again after an election.

use rustix::process::Signal;
use tests::{Options, forming};

use super::until;

#[test]
fn leaders_regroup_after_each_journal_has_held_its_own_election() {
    // With the default timeout, each stall of an overloaded machine would scatter the leaders again.
    let options = Options::adjudicators(8).with(&["--min-election-timeout=3s"]);
    let servers = forming::nodes(3, &options);
    // The voters of a silent leader stand after random timeouts, which scatters the journals.
    servers[0].signal(Signal::STOP);
    until("one node leads all journals", || {
        let leaders = forming::leaders(&servers[1]);
        leaders == [2; 8] || leaders == [3; 8]
    });
    servers[0].signal(Signal::CONT);
}
