//! The row and table locks that a transaction holds, with the query processor's claims and searches.

use coordination::collection::held_locks;
pub use coordination::collection::held_locks::{BATCH_KEYS, LockMark, MAXIMUM_LOCKS};
use executor::modify::exclusion::AnnouncedSearch;

use crate::transaction::read_timestamps::TimestampMark;

pub type HeldLocks = held_locks::HeldLocks<TimestampMark, AnnouncedSearch>;
pub type Collected = held_locks::Collected<TimestampMark>;
