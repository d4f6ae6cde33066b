//! Cluster membership: joins nodes into a cluster, places voters and leaders, and detects and
//! repairs failures.
//!
//! The *desired* membership is a system table with one row per node, changed by ordinary
//! transactions. The *actual* membership is the Raft configuration of each journal. Every journal's
//! leader reconciles the two, one step at a time.
//!
//! ```text
//!  join request, operator command ──commit──▶ membership table ──▶ view on every node ──▶ placement reconciler
//!                                                                                              │
//!                                    add learner, change voters, transfer leadership, remove ◀─┘
//! ```
//!
//! | module | concern |
//! | --- | --- |
//! | [`member`] | starting and stopping a node's roles; its identity, clock and cluster version |
//! | [`table`] | the membership table |
//! | [`placement`] | choosing voters, leaders and the nodes that store each slot |
//! | [`health`] | failure detection; loss of quorum |
//! | [`transfer`] | copying rows and journal entries: joins, moves, repairs, streams; log compaction |
//! | [`requests`] | commits and reads that cross nodes |
//!
//! Example with a crash: an operator decommissions node 3, which commits its state as *leaving*.
//! Node 1 leads a journal, enters joint consensus to move the vote to node 4, and loses power. Node
//! 2 is elected, sees the joint configuration and the same table, and finishes the change. No
//! progress is recorded anywhere else, so there is nothing to clean up.
//!
//! Disks and threads are behind [`Platform`], sockets behind `transport`, and timers are tokio's,
//! so the cluster simulator runs this code unchanged. The exception is [`member::clocks`], which reads the
//! machine's clocks and has its own simulation.

mod error;
mod exit_code;
#[cfg(test)]
mod golden_tests;
pub mod health;
pub mod member;
pub mod placement;
pub mod requests;
pub mod table;
pub mod transfer;
pub mod wire;

pub use error::{ChangeError, FailureSignal, NodeError};
pub use member::Member;
pub use member::identity::Identity;
pub use member::platform::Platform;
pub use placement::placer::Divide;
pub use placement::replicas::wanted_voters;
pub use table::commands::Command;
pub use table::record::{ClusterSettings, Locality, NodeRecord, NodeState, PlacementMode, Role};
pub use table::view::Membership;
