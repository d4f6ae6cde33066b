//! Delivers notifications to the sessions that listen on their channels.
//!
//! A transaction's notifications are [writes](stored) of its commit. So they exist exactly if it
//! committed, and every node receives them in commit order. Delivery reads nothing from storage.
//!
//! ```text
//! NOTIFY ──COMMIT──▶ journals ──▶ crossbar of each node ──▶ pending ──▶ mailboxes ──▶ clients, between transactions
//!                                            └──▶ storage
//! ```
//!
//! # Rules
//!
//! 1. A channel starts at a timestamp that is past when LISTEN returns. Every later snapshot includes the
//!    commits up to it, and all others are notified.
//! 2. A commit stays *pending* until storage has applied it and its timestamp is past. So a query that
//!    follows a notification sees the commit, on any node.
//! 3. LISTEN takes effect before its transaction commits, and UNLISTEN afterwards. A commit that fails
//!    leaves no gap.
//! 4. A notification is dropped only together with its session, which gets an error.
//!
//! # A partition, step by step
//!
//! Node 3 is cut off for an hour. When it returns, its crossbar resumes after the last commit that it has
//! delivered, and its listeners get the hour's notifications. If the journals have been trimmed meanwhile, the
//! node restarts to copy another's rows, which ends its sessions.
//!
//! Upholds: N1

mod delivery;
mod mailbox;
pub mod stored;

use std::cell::Cell;
use std::sync::Arc;

use commit::Committer;
use protocol::storage::ReadStorage;
use runtime::Clock;
use serde::{Deserialize, Serialize};

pub use delivery::{Listening, Notifications};
pub use mailbox::Mailbox;

/// What a listener receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// The sender's process id.
    pub process_id: i32,
    pub channel: String,
    pub payload: String,
}

/// A LISTEN or UNLISTEN statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListenAction {
    Begin(String),
    End(String),
    EndAll,
}

/// The node on which the listeners are.
pub trait Host: Send + Sync {
    fn storage(&self) -> &dyn ReadStorage;

    fn committer(&self) -> &Arc<Committer>;

    fn clock(&self) -> &dyn Clock;

    /// See [`commit::Node::others_commit`].
    fn others_commit(&self) -> bool;
}

/// Deliberate bugs, each of which leaves out one rule of this module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    ListenFromWatermark,
    DeliverBeforePast,
    UnlistenBeforeCommit,
    SkipOldCommits,
}

thread_local! {
    static MUTATION: Cell<Option<Mutation>> = const { Cell::new(None) };
}

impl Mutation {
    /// Sets the bug of the calling thread. Has no effect in a build without debug assertions.
    pub fn inject(self) {
        MUTATION.set(Some(self));
    }

    #[inline]
    fn is_active(self) -> bool {
        cfg!(debug_assertions) && MUTATION.get() == Some(self)
    }
}
