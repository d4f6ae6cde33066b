//! MVCC storage: applies committed transactions and serves reads as of a timestamp.
//!
//! ```text
//!  crossbar ──Delivery──▶ buffer ──merge──▶ engine: Latest   key → τ, value
//!                                                   Undo     τ, key → the version that τ superseded
//!                                                   Garbage  τ → the tombstones to remove
//!                                                   Meta     watermark, journal positions
//!  readers ──get(key, τ)──▶ buffer, then Latest, and only if that is too new: Undo
//! ```
//!
//! A commit only enters the write buffer in memory; see `buffer.rs`. The rules below describe the engine
//! after a merge. It keeps its pairs in [packed pages](engine::paged).
//!
//! # Rules
//!
//! 1. The newest version of a key is in `Latest`, and the older ones that a read may still need are
//!    in `Undo`. The common read, of the newest version, is one point lookup.
//! 2. Rows, watermark and journal positions are written in one batch. After a crash, storage is
//!    exactly at one watermark, and the journals redeliver from there. Applying is idempotent:
//!    transactions at or below the watermark are skipped. What a large commit writes before its
//!    batch is invisible without that batch; see `apply/early.rs`.
//! 3. Storage does not fsync on the commit path. The journals keep every transaction until storage
//!    reports it durable. A background thread runs a checkpoint when enough has been written, or when
//!    writes stop.
//! 4. A read below the *horizon* is rejected. The horizon trails the watermark by the retention
//!    period and never passes a snapshot pin or a replication slot. It advances before any version
//!    is removed. The tables that a stalled slot does not need have later horizons; see `table_horizons.rs`.
//! 5. A scan is unaffected by concurrent applies. While it waits for its caller, it keeps only its
//!    position and a pin of its timestamp.
//! 6. Superseded versions may also be in `History`, which is read and collected, but gets no more.
//!
//! # A worked example, with a crash
//!
//! `a` was written at 10. `Latest: a → (10, "x")`. At 20 it is written again, at 30 deleted:
//!
//! | space | after 20 | after 30 |
//! | --- | --- | --- |
//! | Latest | `a → (20, "y")` | `a → (30, deleted)` |
//! | Undo | `20, a → (10, "x")` | `20, a → (10, "x")`; `30, a → (20, "y")` |
//! | Garbage | | `30 → tombstone (a, 30)` |
//! | Meta | watermark 20, journal 0 at 2 | watermark 30, journal 0 at 3 |
//!
//! A read at 25 finds 30 in `Latest`, which is too new, and then looks up `30, a` in `Undo`: "y".
//! Now the power fails, with the batch of 20 durable and that of 30 not. Storage reopens in the
//! state "after 20" and reports "watermark 20, journal 0 at 2". The journal redelivers position 3,
//! which restores the state "after 30". Had the batch of 30 survived, position 3 would not be
//! redelivered, and a duplicate would be skipped because 30 is not above the watermark.
//!
//! Five and a half minutes later the horizon reaches 30. The tombstone is still the newest version
//! of `a`, so garbage collection removes it from `Latest`. It also drops the front of `Undo`, up to
//! timestamp 30. If a long read pins snapshot 15, the horizon stays there and nothing is removed
//! until that read ends.
//!
//! # Scope
//!
//! Storage never votes or rolls back: every delivered transaction is committed. It knows only the
//! system tables, which every replica stores, and records when they last changed for the catalog
//! caches. Of the user rows, a replica may hold only some slots: see [`scattered`] and [`moves`].
//!
//! Upholds: I2.

mod apply;
mod buffer;
mod collect;
mod config;
pub mod copy;
mod cursor;
pub mod digest;
pub mod engine;
mod heads;
mod horizon;
mod key_order;
mod layout;
pub mod load;
mod maintenance;
pub mod moves;
mod outcomes;
mod progress;
mod range_deletions;
pub mod repair;
mod scan_snapshot;
pub mod scattered;
mod slots;
mod sorted_reads;
mod storage;
mod storage_metrics;
mod table_horizons;
mod threads;
mod undo;
mod watches;

pub use crate::config::StorageOptions;
pub use crate::engine::corruption::recorded_corruption;
pub use crate::engine::disk::{
    DiskEngine, DiskOptions, MisplacedBlocks, UnreadLog, is_damage, rebuild_table_files,
};
pub use crate::engine::memory::MemoryEngine;
pub use crate::engine::paged::read_counts::take_page_reads;
pub use crate::engine::paged::{PageOptions, PageSample, PagedEngine};
pub use crate::engine::{EngineError, KvEngine};
pub use crate::layout::Applied;
pub use crate::maintenance::{Maintenance, MaintenanceEvents};
pub use crate::progress::StorageProgress;
pub use crate::slots::Slots;
pub use crate::storage::{Condition, Storage};
pub use crate::table_horizons::{SlotNeeds, TableHorizons};
