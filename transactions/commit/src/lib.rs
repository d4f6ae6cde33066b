//! The commit protocol above the adjudicators: what a transaction does to read and to commit, apart
//! from SQL.
//!
//! The adjudicators decide one small request with a recent snapshot. This crate builds the rest from
//! such requests: transactions of any size and age, retries, and outcomes that a client can ask for.
//!
//! ```text
//!  query processor ──▶ Committer ──▶ StagedConflictCheck ──▶ the node's other layers ──▶ adjudicators
//!         │                │           │
//!         └────────────────┴───────────┴──▶ StagedStorage ──▶ the tables, on this node or others
//! ```
//!
//! Each process that runs sessions has a [`Committer`]. Each node has one [`StagedConflictCheck`] and one
//! [`StagedStorage`]. The crate reaches its surroundings only through traits: `ReadStorage`, `Commit`,
//! `Clock`, [`Node`] and [`Host`]. It measures durations on tokio's clock. So the cluster simulator
//! runs this code unchanged, and detects each [`Mutation`].
//!
//! | module | job |
//! | --- | --- |
//! | [`snapshots`] | chooses snapshots, and waits for storage |
//! | [`uncertain_reads`] | delays a reply until the commits that it shows are past on every clock |
//! | [`pending_reads`] | reads above the watermark, which wait only for the pending commits that write their keys |
//! | `committer` | starts a commit's task; small internal transactions |
//! | [`amend`] | what is added to a request after its transaction has built it |
//! | [`submit`] | submits a request, and again after a temporary refusal |
//! | [`acknowledgement`] | waits until a commit is visible |
//! | [`probe`] | commits without writes, which check part of a transaction for conflicts |
//! | [`revalidation`], [`gaps`] | finds conflicts in storage when a snapshot is too old for the adjudicators |
//! | [`lock_log`] | records what each commit locked, for revalidation |
//! | [`staged`] | large transactions |
//! | [`ahead`], [`reclaim`] | rows of new tables that are committed early; their deletion |
//! | [`outcome`] | transaction ids, and the outcome of a COMMIT whose reply was lost |
//! | [`export_markers`], [`previous_definitions`] | what the failover export and the change feed need from a commit |
//! | [`claim`], [`overlay`] | a write or lock on one key; a scan merged with such writes |
//! | `first_thread` | chooses the thread of a commit's task |
//! | [`interruptible`], [`errors`] | waits that a cancel ends; PostgreSQL errors |
//!
//! A failed assertion ends the statement or the commit's task. The client gets an internal error or
//! an unknown outcome, and the background job aborts or completes a large transaction.

pub mod acknowledgement;
pub mod ahead;
pub mod amend;
pub mod claim;
mod committer;
pub mod errors;
pub mod export_markers;
mod first_thread;
pub mod gaps;
pub mod interruptible;
pub mod lock_log;
mod mutation;
pub mod outcome;
pub mod overlay;
pub mod pending_reads;
pub mod previous_definitions;
pub mod probe;
pub mod reclaim;
pub mod revalidation;
mod seams;
pub mod snapshots;
pub mod staged;
pub mod submit;
pub mod uncertain_reads;

pub use committer::{CommitFailure, Committer, SessionCommit, micros_of, timestamp_of};
pub use mutation::Mutation;
pub use pending_reads::PendingReads;
pub use seams::{Host, Node};
pub use staged::conflict_check::StagedConflictCheck;
pub use staged::storage::StagedStorage;
pub use submit::{new_commit_id, request_at};
