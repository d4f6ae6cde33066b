//! Standby clusters: asynchronous replication between clusters, switchover and failover.
//!
//! ```text
//!   primary                                            standby
//!   sessions ─gate─▶ journals ─commit stream─▶ sender ═══▶ applier ─ordinary commits─▶ journals ─▶ storage
//!                    state row ◀──────────── announcements ────────────▶ state row, checkpoint
//! ```
//!
//! A standby is a cluster of its own, with its own journals and timestamps. A *timeline* is the
//! history that one primary writes in one *epoch*; each switchover or failover starts a new epoch.
//! A standby's *checkpoint* is its position in the primary's commit stream.
//!
//! # Rules
//!
//! 1. Every commit of replicated rows passes the [`WriteFence`], the write fence. The gate either orders
//!    it before the commit that makes the cluster read-only, or refuses it.
//! 2. A standby commits whole source transactions together with its checkpoint, so each is applied
//!    exactly once.
//! 3. A standby takes over in a switchover only after it has applied the *marker*: the commit that
//!    stopped the primary's writes for this switchover attempt.
//! 4. A primary that has stopped writes for a switchover resumes them only after the standby has
//!    durably given up the attempt.
//! 5. A cluster that learns of a later timeline follows it. A primary that has not handed over to
//!    that timeline is *fenced*: it refuses writes.
//! 6. A cluster relies on a checkpoint of its own timeline only after finding it in its journals;
//!    see [`archive::history`].
//! 7. The commit that moves a checkpoint also stores the primary's replication slots; see [`change_feed`].
//!
//! # A worked example, with a crash
//!
//! Standby B requests switchover attempt 7. Primary A commits the marker. B applies it, commits
//! epoch 2 and loses power before announcing that. A stays read-only, because it cannot know
//! whether B took over. B restarts and announces epoch 2; A finds in its own journals the position
//! at which B took over, with the marker, and streams from B. Had B crashed before its commit, it
//! would have completed or cancelled attempt 7 after the restart.
//!
//! `state`, `timeline`, `directory`, `inventory`, `peers`, `batch` and `pending` decide without I/O; `model` checks them.
//! Only [`service`] has timers.

mod batch;
mod command;
mod directory;
mod error;
pub mod inventory;
#[cfg(test)]
mod model;
mod outcomes;
mod peers;
mod pending;
pub mod service;
pub mod simulated;
mod state;
mod store;
mod timeline;
mod wire;
mod write_fence;

pub use crate::command::{Command, LossWindow, Operation, Outcome, Report};
pub use crate::error::{Error, Result};
pub use crate::service::{COPY_ADVICE, Replication, Status};
pub use crate::wire::Description;
pub use crate::write_fence::WriteFence;
