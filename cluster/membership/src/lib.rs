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
//! | concern | modules |
//! | --- | --- |
//! | starting and stopping a node's roles | [`member`], [`identity`], [`platform`] |
//! | the membership table | [`record`], [`view`], [`changes`], [`commands`] |
//! | adding a node | [`join`], `snapshot` |
//! | gaining and dropping slots | `moves` |
//! | replacing a node that has lost its data | [`replacement`] |
//! | choosing voters and leaders | `placement`, `witness` |
//! | following a journal without a log | [`streams`] |
//! | choosing the nodes that store each slot | [`placer`] |
//! | failure detection | [`heartbeat`], [`quorum`], [`fault_tolerance`], `stale_data_check`, [`disk`] |
//! | log compaction | [`trimming`], [`resync`] |
//! | bad blocks and differing replicas | [`repair`], [`comparison`] |
//! | loss of quorum | [`recovery`] |
//! | requests that cross nodes | [`commit`], [`remote_reads`], `short_lead` |
//! | agreement on time and formats | [`clocks`], [`cluster_version`] |
//!
//! Example with a crash: an operator decommissions node 3, which commits its state as *leaving*.
//! Node 1 leads a journal, enters joint consensus to move the vote to node 4, and loses power. Node
//! 2 is elected, sees the joint configuration and the same table, and finishes the change. No
//! progress is recorded anywhere else, so there is nothing to clean up.
//!
//! Disks and threads are behind [`Platform`], sockets behind `transport`, and timers are tokio's,
//! so the cluster simulator runs this code unchanged. The exception is [`clocks`], which reads the
//! machine's clocks and has its own simulation.

pub mod changes;
pub mod clocks;
pub mod cluster_version;
pub mod commands;
pub mod commit;
pub mod comparison;
pub mod disk;
mod error;
pub mod events;
mod exit_code;
pub mod fault_tolerance;
#[cfg(test)]
mod golden_tests;
mod handover;
pub mod heartbeat;
pub mod hooks;
pub mod identity;
pub mod join;
pub mod member;
mod moves;
mod placement;
pub mod placer;
pub mod platform;
pub mod quorum;
pub mod record;
pub mod recovery;
pub mod remote_reads;
pub mod repair;
pub mod replacement;
pub mod resync;
mod short_lead;
mod snapshot;
mod stale_data_check;
pub mod streams;
pub mod trimming;
pub mod view;
pub mod wire;
mod witness;

pub use commands::Command;
pub use error::{ChangeError, FailureSignal, NodeError};
pub use identity::Identity;
pub use member::Member;
pub use placement::wanted_voters;
pub use placer::Divide;
pub use platform::Platform;
pub use record::{ClusterSettings, Locality, NodeRecord, NodeState, PlacementMode, Role};
pub use view::Membership;
