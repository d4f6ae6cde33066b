//! The types and traits that the roles share.
//!
//! Roles never import one another. They communicate through this crate's data (timestamps, ids,
//! transactions, journal entries) and traits, such as [`journal::Journal`] and
//! [`storage::ReadStorage`]. It also has the registries of RPC services ([`ServiceId`]) and of
//! system tables and indexes ([`key::SystemIndex`]). It performs no I/O and reads no clock.

pub mod adjudication;
pub mod delivery;
mod feature;
pub mod identity;
pub mod journal;
pub mod key;
pub mod key_placement;
pub mod long_timers;
pub mod node_id;
pub mod paging;
pub mod pushdown;
pub mod recent_writes;
mod refusal;
pub mod row_filter;
pub mod run;
mod services;
pub mod slots;
pub mod splitmix;
pub mod storage;
pub mod storage_shard;
pub mod threshold;
pub mod time;
pub mod transaction;
pub mod version;

pub use feature::Feature;
pub use identity::{JournalId, NodeId, ShardId, TableId, TransactionId};
pub use services::ServiceId;
pub use time::{ClockReading, Timestamp};
pub use version::{ActiveVersion, ClusterVersion};
