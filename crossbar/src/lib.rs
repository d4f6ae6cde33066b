//! Merges all journals into one ordered stream, delivers it to storage, and maintains the
//! watermark.
//!
//! ```text
//!   journal 0 ──deliver──▶ ┌────────┐   Delivery { transactions in tau_commit order,   ┌─────────┐
//!   journal 1 ──deliver──▶ │ merge  │──▶           watermark, positions }  ──────────▶ │ storage │
//!   journal 2 ──deliver──▶ └────────┘                                                  └─────────┘
//!                              ▲  closed timestamps
//!   wait_for(τ) ── asks exactly the journals that have not closed τ
//! ```
//!
//! # Rules
//!
//! 1. Each journal is ordered by `tau_commit`.
//! 2. A journal is *complete* up to the `tau_commit` of its last delivered transaction, or up to a
//!    closed timestamp once all entries up to its `after` position are delivered.
//! 3. The *watermark* is the minimum of those timestamps over all journals.
//! 4. Transactions at or below the watermark go to the subscribers in `(tau_commit, journal)`
//!    order. So the order depends only on the journals' contents, never on when entries arrive.
//!
//! The crossbar stores nothing. When idle, it sets no timer and sends no request.
//!
//! # A crash, step by step
//!
//! There are two journals, and the watermark is 100. Transaction T commits at 120 in journal 0,
//! position 7, and is delivered. Journal 0 is now complete up to 120 and journal 1 up to 100, so
//! the watermark stays. T's session waits for 120, so the crossbar asks journal 1's adjudicator to
//! close 120. The answer is "up to 121, after position 4". Position 4 is already delivered, so the
//! watermark becomes min(120, 121) = 120. Storage applies T together with `(120, {0: 7, 1: 4})`,
//! and the session wakes.
//!
//! Now the process dies before storage has flushed. Storage reopens at `(100, {0: 6, 1: 4})`. The
//! crossbar starts there, the journals redeliver after positions 6 and 4, and T is applied again.
//! An entry that was only partly released, say with commits at 90 and 110, does not advance the
//! position. It is redelivered whole, and the merge skips the commits at or below 100.
//!
//! Upholds: I2 (a reader at τ sees all of every journal up to τ), L1 together with the wait for the
//! watermark.

mod backlog;
mod crossbar;
mod driver;
mod inbox;
mod merge;
mod metrics;
mod waiters;

pub use crate::crossbar::Crossbar;
pub use crate::driver::{Driver, InlinePolicy};
pub use crate::merge::{Merge, MergeError};
pub use crate::waiters::MAX_WAITERS;
