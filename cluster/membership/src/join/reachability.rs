//! Refuses a joining node that this member cannot reach, before anything about it is committed.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use transport::Network;
use transport::network::CallBackError;

use crate::ChangeError;

/// How long a refused connection is retried. A port forward may open a moment after the node behind
/// it.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(250);

/// Checks that this node can connect to a joining node at its advertised `address`. Rejects the
/// join if nothing listens there or another node answers. If the connection only times out, the
/// error makes the joining node retry.
pub(super) async fn check(network: &Network, own: u32, address: &str) -> Result<(), ChangeError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let Err(error) = network.call_back(address).await else { return Ok(()) };
        let reason = format!(
            "node {own} cannot reach the joining node at its advertised address {address}: {error}; \
             set --node-addr and --advertise-host to an address that the other nodes can reach"
        );
        match error {
            CallBackError::NoAnswer(_) => return Err(ChangeError::Unavailable(reason)),
            CallBackError::NothingListens | CallBackError::OtherNode => {
                if Instant::now() >= deadline {
                    return Err(ChangeError::Refused(reason));
                }
                sleep(PAUSE).await;
            }
        }
    }
}
