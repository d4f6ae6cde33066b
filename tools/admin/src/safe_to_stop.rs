//! `quorate node safe-to-stop`: asks a node whether the cluster keeps its quorum and its rows without it.
//! The node [decides](membership::health::stop_check).

use std::time::Duration;

use clap::Args;
use exit::{Code, Exit};
use tokio::time::{Instant, sleep};
use units::parse_duration;

use crate::api::{CLUSTER_PATH, StopCommand};
use crate::http_client::{self, Client};
use crate::node_options::NodeOptions;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct SafeToStopOptions {
    #[command(flatten)]
    node: NodeOptions,
    /// Wait up to this long for the other voters to have a quorum without this node.
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    wait: Option<Duration>,
    /// Also succeed if all voters that are left wait with this option, as when the whole cluster is
    /// shut down.
    #[arg(long, env = "QUORATE_ALLOW_SHUTDOWN")]
    allow_shutdown: bool,
}

/// Checks whether this node can be stopped. Fails with [`Code::NotReady`] if a journal would lose
/// its quorum or some rows their last reachable copy without the node, or if the node does not answer.
pub async fn run(options: SafeToStopOptions) -> Result<(), Exit> {
    let (begun, wait) = (Instant::now(), options.wait.unwrap_or_default());
    loop {
        let left = wait.saturating_sub(begun.elapsed());
        let command = StopCommand::SafeToStop {
            wait_ms: left.min(StopCommand::WAIT_MAX).as_millis() as u64,
            allow_shutdown: options.allow_shutdown,
        };
        let Some(message) = objection(&options.node.client()?, &command).await? else {
            return Ok(());
        };
        if begun.elapsed() >= wait {
            return Err(Exit::new(Code::NotReady, message));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Why the node should not stop now.
async fn objection(node: &Client, command: &StopCommand) -> Result<Option<String>, Exit> {
    let reply = http_client::post(node, CLUSTER_PATH, command).await?;
    match (reply.status().as_u16(), reply.text().await?) {
        (200, _) => Ok(None),
        (503, reason) => Ok(Some(reason)),
        (_, reason) => Err(Exit::failure(reason)),
    }
}
