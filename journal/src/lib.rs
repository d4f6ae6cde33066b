//! The replicated log of committed transactions.
//!
//! A journal is an ordered list of entries that are never undone. Each journal is a Raft group. All
//! groups of a node share one write-ahead log (WAL), so one fsync serves them all.
//!
//! ```text
//!   adjudicator --append--> handle --> Raft group --> WAL --> disk
//!                                         |  ^
//!                                         |  +-- RPCs --> the same group on other nodes
//!                                         v committed
//!                                    state machine --> feed --deliver--> crossbar
//! ```
//!
//! - [`node`] opens the WAL and starts the groups. [`Node::journal`] returns the
//!   [`protocol::journal::Journal`] of one group, which `handle` implements.
//! - [`log`] is the WAL: its format, group commit and crash recovery.
//! - [`group`] runs openraft on the WAL: log storage, state machine and RPCs.
//! - [`following`] serves a node that is outside a group and receives its entries by stream.
//! - [`membership`] changes voters and learners, and [`recovery`] rewrites the log after a quorum
//!   is lost.
//! - `damage` is what the caller must do so that a damaged entry stays a mere hole.
//! - `old_copy` compares the logs with what the peers say of theirs.
//! - `agreement` checks the log against storage, and [`reset`] replaces a WAL that no peer can repair.
//!
//! Upholds: D1 (an append is acknowledged after fsync on a quorum), D2 (an entry is one checksummed
//! record, so it is atomic), F1 (only the leader of the current term appends). `README.md` lists
//! the effect of each failure.

mod agreement;
mod damage;
#[cfg(test)]
mod damage_tests;
pub mod error;
pub mod following;
pub mod group;
mod handle;
pub mod log;
pub mod membership;
mod mutation;
pub mod node;
#[cfg(test)]
mod node_tests;
mod old_copy;
mod reader;
pub mod recovery;
pub mod reset;
pub mod timing;
mod transfer;
#[cfg(test)]
mod wire_tests;

pub use agreement::StoredCommits;
pub use error::{LogFailure, Mismatch, OpenError};
pub use group::fast_failover::Candidacy;
pub use group::network::{
    GroupRequest, GroupResponse, InProcessTransport, Receiver, Transport, TransportError,
};
pub use group::wire::{JournalService, WireTransport};
pub use log::{DiskLatency, EntryLimits, LogProgress, PeerEntry};
pub use membership::{GroupStatus, Member, MembershipError, Remainder};
pub use mutation::Mutation;
pub use node::{JournalConfig, Node, Regions, WalBudget};
pub use reader::{Entries, ReadError, RemoteJournals};
pub use transfer::{LeaderState, TransferGuard};
