//! One journal as a Raft group: openraft over the node's shared log.
//!
//! [`types`] says what openraft works with, [`storage`] gives it the log, [`machine`] turns committed entries into
//! deliveries, which `feed` paces, [`network`] carries its messages, [`wire`] over the transport between machines. [`early`] delivers entries to readers far away
//! before the leader can say that they are decided. `succession` shortens the wait for a leader that has died, `loss` brings a
//! group back that has lost half of its voters. `commit_updates` saves messages to followers that have no readers.

mod commit_updates;
pub mod early;
mod feed;
mod heartbeats;
pub(crate) mod loss;
pub(crate) mod machine;
pub mod network;
pub(crate) mod storage;
pub(crate) mod succession;
pub mod types;
pub mod wire;

#[cfg(test)]
mod suite_tests;
