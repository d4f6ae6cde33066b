//! Detects conflicts and assigns commit timestamps.
//!
//! One adjudicator serves one shard of the key space, on the node that leads the shard's journal.
//! It is a state machine without I/O, and has no durable state of its own. All its votes and closed
//! timestamps stay under a *ceiling* in the journal, which becomes its successor's *floor*.
//!
//! ```text
//!  commit ───▶ validate ──▶ issue tau_commit ──▶ append to the journal ──▶ reply
//!
//!  prepare ──▶ validate ──▶ fence the keys ──▶ vote ──▶ deciding shard: append ──▶ reply
//!                                                          └─ decision ─▶ participants release fences
//!
//!  close τ ──▶ wait until commits up to τ are durable, and τ is under the ceiling ──▶ closed timestamp
//! ```
//!
//! Start with [`machine`]. Each module imports only modules below it:
//!
//! | module | job |
//! | --- | --- |
//! | `rpc` | the RPC client and server for remote shards |
//! | `push` | pushes closed timestamps to nodes with readers |
//! | `cluster` | a node's handle to all shards |
//! | `routed_commit` | runs the coordinator of one commit |
//! | `coordinator` | the state machine that divides a commit among the shards, and determines its outcome |
//! | `submission` | brings a commit's request and prepares to their shards, so that no vote waits for rows in transit |
//! | `routing` | sends a request to a shard's current leader |
//! | `task` | runs one shard's state machine, and performs its outputs |
//! | `published` | the state that a shard's task shares, and the calls that bypass its inbox |
//! | `remote` | the interface to shards on other nodes |
//! | `group_commit` | lets the commits of all shards on a node share syncs and messages |
//! | `metrics` | the metrics of one shard |
//! | `timestamp_lead` | chooses how far commit timestamps run ahead of the clock, and how often to push closed timestamps |
//! | `short_lead` | decides when the lead is shortened for commits from other regions |
//! | `pending_writes` | the keys of a leader's appended commits, for reads above the watermark |
//! | `machine` | the state machine, with the rules of the commit protocol |
//! | `handover` | the state that moves in a planned leader transfer |
//! | `fences` | locks on the keys of undecided transactions |
//! | `outcomes` | recent outcomes, for repeated requests |
//! | `index_entries` | the recent writes to non-unique indexes, for the ranges that SERIALIZABLE has read |
//! | `schema_history` | the last schema and row change of each table |
//! | `conflict_history` | the last commits of each key |
//! | `sorted_keys` | the keys of a large transaction, which the fences and the conflict history keep as a whole |
//! | `classes` | the conflict matrix |
//! | `config` | limits, and the bugs that tests inject on purpose |
//!
//! Upholds: I1, I2, I3, D2, F1, F2, A1

pub mod classes;
pub mod cluster;
pub mod config;
mod conflict_history;
pub mod coordinator;
mod fences;
mod group_commit;
pub mod handover;
mod index_entries;
pub mod machine;
mod metrics;
mod outcomes;
mod pending_writes;
mod published;
pub mod push;
mod read_lead;
pub mod remote;
mod routed_commit;
mod routing;
pub mod rpc;
mod schema_history;
mod short_lead;
mod sorted_keys;
mod submission;
mod task;
mod timestamp_lead;

pub use cluster::Cluster;
pub use config::{Config, Mutation};
pub use machine::{Adjudicator, Input, Output};
pub use routed_commit::{InDoubtCommit, RoutedCommit};
