//! One journal as a Raft group: openraft on the node's shared WAL.
//!
//! | module | job |
//! | --- | --- |
//! | [`types`] | openraft's type configuration; the encoding of entries |
//! | `tasks` | openraft's async runtime |
//! | `storage` | openraft's log storage, on the WAL |
//! | `state_machine` | assigns positions to committed entries; builds snapshots |
//! | `feed` | delivers committed entries to the sink, with back-pressure |
//! | [`network`], [`wire`] | Raft RPCs, and their encoding between machines |
//! | `pacing` | times the heartbeats of all groups together; stops openraft's timer |
//! | `heartbeats` | tolerates round trips longer than the heartbeat interval |
//! | `commit_updates` | avoids separate commit index messages to followers that have no readers |
//! | [`early_commit`] | lets a follower commit before the leader tells it to |
//! | [`forwarding`] | lets a learner fetch its entries within its region |
//! | `elections` | keeps a node that has lost entries from electing a shorter log |
//! | `only_voter` | keeps the only voter from following or electing another node |
//! | `reversion` | lets a leader notice that its own log or a follower's has gone back |
//! | [`repair`] | fetches damaged entries from any node |
//! | `fast_failover` | starts an election as soon as the leader's process exits |
//! | `lost_voters` | restores a quorum after half of the voters are lost |

mod commit_updates;
pub mod early_commit;
pub(crate) mod elections;
pub(crate) mod fast_failover;
pub(crate) mod feed;
pub mod forwarding;
mod heartbeats;
pub(crate) mod lost_voters;
pub mod network;
pub(crate) mod only_voter;
pub(crate) mod pacing;
pub mod repair;
pub(crate) mod reversion;
pub(crate) mod state_machine;
pub(crate) mod storage;
mod tasks;
pub mod types;
pub mod wire;

#[cfg(test)]
mod suite_tests;
