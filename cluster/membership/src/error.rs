//! Errors that stop a node, and errors of membership changes.

use tokio::sync::watch;

/// Why a node cannot start or continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// A component failed. Starting again may help.
    #[error("{0}")]
    Failed(String),
    /// The data directory is unusable, or cannot be used with this cluster.
    #[error("{0}")]
    DataDirectory(String),
    #[error("{0}")]
    DiskFull(String),
    #[error("{0}")]
    Corrupt(String),
    /// Storage and the log of a member have different commits, so neither can be trusted.
    #[error("{0}")]
    Mismatch(String),
    /// A comparison with the clocks of other nodes shows an offset above `--max-clock-offset`.
    #[error("{0}")]
    Clock(String),
    /// The process must restart to continue a [resync](crate::transfer::resync), which replaces this node's
    /// rows with a copy from another node.
    #[error("{0}")]
    Restart(String),
    /// Peers reject this node. It must never start again.
    #[error("this node was removed from the cluster")]
    Removed,
}

/// Why a membership change was not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The change is invalid in the current state.
    #[error("{0}")]
    Refused(String),
    /// The change may or may not have committed. Retry it.
    #[error("{0}")]
    Unavailable(String),
}

/// Lets any background task stop the node. Clones share one signal.
#[derive(Clone, Default)]
pub struct FailureSignal(watch::Sender<Option<NodeError>>);

impl FailureSignal {
    /// Stops the node with `error`. Only the first error is kept, because later ones usually follow
    /// from it.
    pub fn raise(&self, error: NodeError) {
        self.0.send_modify(|first| {
            first.get_or_insert(error);
        });
    }

    pub(crate) async fn wait(&self) -> NodeError {
        let mut receiver = self.0.subscribe();
        let raised = receiver.wait_for(Option::is_some).await.expect("self is a sender");
        raised.clone().expect("waited for")
    }
}
