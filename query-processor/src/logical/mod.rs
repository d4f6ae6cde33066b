//! Logical replication: the change feed that this cluster publishes, and its subscriptions to other
//! servers.
//!
//! ```text
//!  journal ──▶ feed ──▶ sender ──▶ consumer          publisher ──▶ subscriber ──▶ local tables
//!               ▲ slots
//! ```
//!
//! Each module belongs to one of the [crate's layers](crate), and uses only that and lower ones.
//!
//! | module | layer | job |
//! | --- | --- | --- |
//! | `sender` | `protocol` | the commands and the stream of a replication connection |
//! | `subscriber` | `statements` | the workers of subscriptions |
//! | `subscriptions` | `statements` | the statements on subscriptions that call the publisher |
//! | `commit_description` | `jobs` | the commits that a failover lost, as JSON and as SQL |
//! | `slot_keeper` | `jobs` | renews the leases of slots, and drops or invalidates slots |
//! | `feed` | `execution` | logical decoding, the output plugins, and their SQL functions |
//! | `replay` | `execution` | keeps a replay of lost commits from replacing newer writes |
//! | `subscription_state` | `execution` | a subscription's state, as a transaction sees it |
//! | `slots` | `services` | creates replication slots, and lets one session at a time use each |
//! | `held_tables` | `services` | the tables whose old row versions a slot needs |
//! | `subscription_rows` | `services` | the system rows of subscriptions |
//! | `publisher` | `services` | the connection to a subscription's publisher |

pub mod commit_description;
pub(crate) mod feed;
pub mod held_tables;
pub(crate) mod publisher;
pub(crate) mod replay;
pub(crate) mod sender;
pub(crate) mod slot_keeper;
pub mod slots;
pub mod subscriber;
pub(crate) mod subscription_rows;
pub(crate) mod subscription_state;
pub(crate) mod subscriptions;
