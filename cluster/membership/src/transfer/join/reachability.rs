//! Refuses a joining node if this member cannot reach it. The check runs before anything about the
//! new node is committed.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use transport::Network;
use transport::network::CallBackError;

use crate::ChangeError;

/// For how long a refused connection to the joining node is retried. If that node is behind a port
/// forward, the forwarded port may open a moment after the node starts.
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
