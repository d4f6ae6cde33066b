//! Continuous backup, point-in-time restore and clones on an object store.
//!
//! ```text
//!  journals ──commit stream──▶ archiver ──▶ layers + manifest ──image at T──▶ restore: bulk load
//!  storage ───first snapshot──────┘          (object store)                └▶ clone: read on demand
//! ```
//!
//! An archive is an LSM tree that keeps its history. A *snapshot layer* holds every row at one
//! timestamp, a *log layer* every change in a time range, and both are sorted by key. The database
//! at time T is the merge of the last snapshot before T with the log layers up to T, so nothing is
//! ever replayed.
//!
//! # Rules
//!
//! 1. Objects are created once and never changed, unless they are damaged. A layer is part of the
//!    archive only once the *manifest*, the archive's list of layers, names it.
//! 2. The manifest changes by numbered, create-only edits. That orders all writers without a lock.
//! 3. An archiver first claims a new epoch, which fences its predecessor.
//! 4. One edit records both a log layer and the journal positions at which it ends, so each commit
//!    is archived exactly once.
//! 5. A layer is deleted only after an edit has dropped its last reference. A reader first adds a
//!    reference of its own, a *pin*.
//! 6. Damage never changes a result. A restore to a time that needs a lost object is refused; other
//!    times can still be restored.
//!
//! # A worked example, with a crash
//!
//! Node 1 archives in epoch 4, up to time 100. It uploads a layer for (100, 101] and stalls before
//! the edit. Node 2 gets no more reports from node 1, claims epoch 5, reads its own journals from
//! the manifest's positions and appends (100, 104]. It also deletes node 1's layer, which is of an
//! old epoch and not referenced. Node 1 wakes up, finds its edit's number taken, reads the claim
//! and stops.
//!
//! `manifest`, `compaction` and `service::election` decide without I/O. [`Archiver`] performs one
//! blocking step at a time and reads no clock, so the simulation in `tests/` runs it unchanged.
//! Only [`service`] has timers.

mod archive;
mod archiver;
mod change;
mod clone;
mod compaction;
mod envelope;
mod error;
mod exit_code;
mod expiry;
pub mod history;
mod idle;
mod image;
mod key;
mod key_ring;
mod layer;
mod manifest;
mod nearest;
pub mod restore;
pub mod rotation;
mod scrub;
pub mod service;
mod source;
pub mod store;
pub mod stream;
mod summary;
mod time;
pub mod verify;

pub use crate::archive::Archive;
pub use crate::archiver::{Archiver, OnGap};
pub use crate::clone::{open_clone, open_clone_at};
pub use crate::compaction::Tuning;
pub use crate::error::{Error, Result};
pub use crate::expiry::ExpiryClock;
pub use crate::image::{Image, Rows};
pub use crate::key::{Key, KeySource};
pub use crate::layer::KeyRange;
pub use crate::manifest::{ClusterShape, Manifest, Parent, PinKind};
pub use crate::scrub::Scrubber;
pub use crate::source::{Source, is_archived, seeding_key};
pub use crate::store::Location;
pub use crate::summary::{Backup, Summary, Window};
pub use crate::time::{Target, WallTime};
