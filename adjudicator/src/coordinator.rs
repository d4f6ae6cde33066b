//! The commit coordinator: a state machine without I/O that runs one transaction's commit.
//!
//! It finds the participating shards, chooses the deciding shard, sends each shard its part, and
//! turns the replies into one outcome. It has no durable state: if it crashes, the deciding shard
//! finishes without it.
//!
//! # Rules
//!
//! Only the deciding shard's reply counts, and every attempt uses the same deciding shard.
//!
//! | reply | outcome |
//! | --- | --- |
//! | committed, or refused for a conflict | the same |
//! | *unavailable*, *too old* or *disk full*, to the only request sent | the same: the request had no effect |
//! | one of those three, after more than one request | decided by a status query |
//! | unknown, or no reply to any attempt | decided by a status query |
//!
//! A status query carries `tau_start`. That lets the shard answer *not committed* for a transaction
//! that it has never received, and refuse it from then on. If no query gets a definite answer, the
//! outcome is *unknown*.
//!
//! The coordinator's node may deliver the transaction's journal entry before the reply arrives.
//! That also ends the commit, but only once the node's clock has certainly passed `tau_commit`.
//!
//! # A crash, step by step
//!
//! The deciding shard's leader commits T and crashes before it replies. The coordinator times out
//! and sends T again. The successor's floor is above T's snapshot, so it replies *too old*.
//! Reporting that as an abort would be wrong, so the coordinator asks for the status. The successor
//! does not know T, and the outcome is *unknown*. The caller then resolves it from storage.
//!
//! Upholds: A1, D2, L1

mod machine;
mod route;

pub use machine::{Action, Coordinator, Event};
pub use route::Route;
