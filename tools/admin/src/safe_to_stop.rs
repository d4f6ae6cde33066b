//! `quorate node safe-to-stop`: whether the cluster keeps its quorum and its rows without this node.

use std::time::Duration;

use clap::Args;
use exit::{Code, Exit};
use tokio::time::{Instant, sleep};
use units::parse_duration;

use crate::api::status::{Redundancy, StatusDocument};
use crate::node_options::NodeOptions;
use crate::status;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct SafeToStopOptions {
    #[command(flatten)]
    node: NodeOptions,
    /// Wait up to this long for the other voters to have a quorum without this node.
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    wait: Option<Duration>,
}

/// Checks whether this node can be stopped. Fails with [`Code::NotReady`] if a journal would lose
/// its quorum or some rows their last reachable copy without the node, or if the node does not answer.
pub async fn run(options: SafeToStopOptions) -> Result<(), Exit> {
    let begun = Instant::now();
    loop {
        let document = status::fetch(options.node.client()?).await?;
        let Some(message) = objection(&document) else { return Ok(()) };
        if options.wait.is_none_or(|wait| begun.elapsed() >= wait) {
            return Err(Exit::new(Code::NotReady, message));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Why the node should not stop now.
fn objection(document: &StatusDocument) -> Option<String> {
    let reachable = document.nodes.iter().filter(|node| node.state != "unreachable");
    let reachable: Vec<u64> = reachable.map(|node| node.node_id.into()).collect();
    let own = u64::from(document.node_id);
    let needing = document.journals.iter().find(|one| is_needed(own, &one.voters, &reachable));
    if let Some(journal) = needing {
        let down = journal.voters.iter().filter(|voter| !reachable.contains(voter));
        let down: Vec<String> = down.map(u64::to_string).collect();
        return Some(format!(
            "journal {} would lose its quorum without node {own}; unreachable voters: {}",
            journal.journal,
            down.join(", ")
        ));
    }
    // As for the quorum, waiting helps only if a node is down and the cluster still works.
    let Redundancy { voters_available, voters_wanted, copies_wanted, .. } = document.redundancy;
    let slots = document.sole_slots;
    (slots > 0 && copies_wanted > 1 && voters_available > voters_wanted / 2)
        .then(|| format!("node {own} has the only reachable copy of {slots} slots"))
}

/// Whether node `own` should wait before it stops. That is the case if stopping now would cost the
/// journal its quorum, and waiting could help. Waiting does not help if the quorum is already lost,
/// or if all voters are up.
fn is_needed(own: u64, voters: &[u64], reachable: &[u64]) -> bool {
    let up = voters.iter().filter(|voter| reachable.contains(voter)).count();
    voters.contains(&own) && up == voters.len() / 2 + 1 && up < voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_is_unsafe_to_stop_if_other_voters_are_down_and_the_quorum_needs_it() {
        assert!(is_needed(1, &[1, 2, 3], &[1, 2, 4]));
        assert!(is_needed(1, &[1, 2, 3, 4, 5, 6], &[1, 2, 3, 4]));
        assert!(!is_needed(1, &[1, 2, 3], &[1, 2, 3]));
        assert!(!is_needed(1, &[1, 2, 3, 4, 5], &[1, 2, 3, 4]));
        assert!(!is_needed(4, &[1, 2, 3], &[1, 2, 4]), "a learner");
        assert!(!is_needed(1, &[1, 2, 3], &[1]), "the quorum is already lost");
        assert!(!is_needed(1, &[1], &[1]), "a lone voter");
    }
}
