//! How a statement takes row and table locks. `docs/using/locking.md` describes the behaviour.
//!
//! | module | job |
//! | --- | --- |
//! | [`waits`] | one request, with the statement's settings, interrupts and snapshot |
//! | [`rows`] | row locks, and the check that a locked row is the one that was read |
//! | [`collection`] | one request for all row locks of a statement |
//! | [`announcements`] | the rows of exclusion constraints in that request |
//! | [`choice`] | one request for the rows of SKIP LOCKED or NOWAIT |
//! | [`tables`] | table locks, and the check that a locked table has the planned definition |
//! | [`objects`] | one round trip for all locks of a DDL statement |
//! | [`attempt`] | the statement's snapshot, and its restart after a row has changed |
//! | [`key_changes`] | which rows a restarted statement must follow to their new keys |
//! | [`views`] | `pg_locks` and `pg_blocking_pids` |

pub(crate) mod advisory_counts;
mod announcements;
pub(crate) mod attempt;
mod candidates;
mod choice;
pub(crate) mod collection;
pub(crate) mod key_changes;
pub(crate) mod objects;
mod rows;
pub(crate) mod tables;
pub(super) mod views;
pub(crate) mod waits;
