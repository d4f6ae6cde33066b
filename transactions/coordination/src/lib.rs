//! The protocols through which sessions coordinate, apart from SQL.
//!
//! They build on the `commit` and `locks` crates, and reach their surroundings only through traits.
//! They measure durations on tokio's clock. So the cluster simulator runs this code unchanged, and
//! detects the deliberate bugs that each module lists as its `Mutation`.
//!
//! | module | job |
//! | --- | --- |
//! | [`waits`] | waiting for row and table locks, cancellation and deadlocks |
//! | [`collection`] | taking all row locks of a statement after it has run |
//! | [`advisory`] | advisory locks |
//! | [`barriers`] | DDL leases and barriers |
//! | [`lock_rows`] | what those two need from their node |
//! | [`notifications`] | delivery of notifications |
//! | [`sequences`] | blocks of sequence values |
//! | [`lost_ids`] | skipping the ids that lost commits may have used |

pub mod advisory;
pub mod barriers;
pub mod collection;
pub mod lock_rows;
pub mod lost_ids;
pub mod notifications;
pub mod sequences;
pub mod waits;
