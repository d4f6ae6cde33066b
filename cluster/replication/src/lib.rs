//! Standby clusters: asynchronous replication between clusters, switchover and failover.
//!
//! ```text
//!   primary                                            standby
//!   sessions ─gate─▶ journals ─commit stream─▶ sender ═══▶ applier ─ordinary commits─▶ journals ─▶ storage
//!                    state row ◀──────────── announcements ────────────▶ state row, checkpoint
//! ```
//!
//! A standby is a cluster of its own, with its own journals and timestamps. A *timeline* is the history that one primary
//! writes in one epoch.
//!
//! # Rules
//!
//! 1. Every commit of replicated rows passes the [`Gate`], which orders it before the commit that ends writing, or refuses it.
//! 2. A standby commits whole source transactions together with its checkpoint, so each is applied exactly once.
//! 3. A standby takes over in a switchover only after it has applied the *marker*: the commit that stopped writes for this attempt.
//! 4. A switching primary resumes only after the standby has durably given up the attempt.
//! 5. A cluster that hears of a later timeline follows it. A primary that has not handed over to it is fenced.
//!
//! # A worked example, with a crash
//!
//! B requests attempt 7. A commits the marker, and B applies it and commits epoch 2, then loses power before it tells anyone.
//! A stays read-only, because it cannot know whether B took over. B restarts and announces epoch 2; A finds its own marker at
//! the fork and streams from B. Had B died before its commit, it would have finished or given up attempt 7 after the restart.
//!
//! `state`, `timeline`, `directory`, `peers` and `batch` decide without I/O; `model` checks them. Only [`service`] has timers.

mod batch;
mod command;
mod directory;
mod error;
mod gate;
#[cfg(test)]
mod model;
mod outcomes;
mod peers;
pub mod service;
pub mod simulated;
mod state;
mod store;
mod timeline;
mod wire;

pub use crate::command::{Command, LossWindow, Operation, Outcome, Report};
pub use crate::error::{Error, Result};
pub use crate::gate::Gate;
pub use crate::service::{COPY_ADVICE, Replication, Status};
pub use crate::wire::Description;
