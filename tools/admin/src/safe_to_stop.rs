//! `quorate node safe-to-stop`: whether the cluster keeps its quorum without this node.

use std::time::Duration;

use clap::Args;
use exit::{Code, Exit};
use tokio::time::{Instant, sleep};
use units::parse_duration;

use crate::local_node::LocalNode;
use crate::status;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct SafeToStopOptions {
    #[command(flatten)]
    node: LocalNode,
    /// Wait up to this long for the other voters to have a quorum without this node.
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    wait: Option<Duration>,
}

/// Checks whether this node can be stopped. Fails with [`Code::NotReady`] if a journal would lose
/// its quorum without the node, or if the node does not answer.
pub async fn run(options: SafeToStopOptions) -> Result<(), Exit> {
    let begun = Instant::now();
    loop {
        let document = status::fetch(&options.node.running()?.http_addr).await?;
        let reachable = document.nodes.iter().filter(|node| node.state != "unreachable");
        let reachable: Vec<u64> = reachable.map(|node| node.node_id.into()).collect();
        let own = u64::from(document.node_id);
        let needing = document.journals.iter().find(|one| is_needed(own, &one.voters, &reachable));
        let Some(journal) = needing else { return Ok(()) };
        if options.wait.is_none_or(|wait| begun.elapsed() >= wait) {
            let down = journal.voters.iter().filter(|voter| !reachable.contains(voter));
            let down: Vec<String> = down.map(u64::to_string).collect();
            let message = format!(
                "journal {} would lose its quorum without node {own}; unreachable voters: {}",
                journal.journal,
                down.join(", ")
            );
            return Err(Exit::new(Code::NotReady, message));
        }
        sleep(POLL_INTERVAL).await;
    }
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
