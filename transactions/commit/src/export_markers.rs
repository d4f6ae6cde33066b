//! Markers are extra writes in a commit. They give information to the tool that exports the commits
//! lost in a failover and to logical decoding.
//!
//! A marker is the deletion of a key that never has a row, so only the journal keeps it. It is
//! neither replicated nor archived.

use protocol::Timestamp;
use protocol::key::SystemIndex;
use protocol::transaction::{DecidedTransaction, Write};
use types::Oid;

fn marker(index: SystemIndex, argument: &[u8]) -> Write {
    let key = [&index.prefix()[..], argument].concat().into();
    Write { key, value: None, class: None }
}

fn arguments(commit: &DecidedTransaction, index: SystemIndex) -> impl Iterator<Item = &[u8]> {
    let start = index.prefix();
    commit.writes.system_writes().filter_map(move |write| write.key.strip_prefix(&start[..]))
}

/// A write that marks the commit as a TRUNCATE of `table`. The descriptors alone cannot distinguish
/// TRUNCATE from a table rewrite, because both give the table a new storage id.
pub fn truncated(table: Oid) -> Write {
    marker(SystemIndex::TruncatedMarkers, &table.to_be_bytes())
}

fn tables(commit: &DecidedTransaction, index: SystemIndex) -> Vec<Oid> {
    let tables = arguments(commit, index).filter_map(<[u8]>::first_chunk);
    tables.map(|oid| Oid::from_be_bytes(*oid)).collect()
}

pub fn truncated_tables(commit: &DecidedTransaction) -> Vec<Oid> {
    tables(commit, SystemIndex::TruncatedMarkers)
}

/// A write that says that the transaction, which rewrites `table`, also changes its rows.
pub fn written(table: Oid) -> Write {
    marker(SystemIndex::WrittenMarkers, &table.to_be_bytes())
}

pub fn written_tables(commit: &DecidedTransaction) -> Vec<Oid> {
    tables(commit, SystemIndex::WrittenMarkers)
}

/// Returns a marker that records `tau` as the time at which the transaction began to commit rows
/// ahead of its COMMIT. The tool that exports the commits lost in a failover needs this time,
/// because under READ COMMITTED it can be earlier than the transaction's final snapshot.
pub fn loaded_since(tau: Timestamp) -> Write {
    marker(SystemIndex::LoadedSinceMarkers, &tau.0.to_be_bytes())
}

/// The earliest timestamp at which the transaction may have committed rows, including rows that it
/// committed ahead.
pub fn began(commit: &DecidedTransaction) -> Timestamp {
    let times = arguments(commit, SystemIndex::LoadedSinceMarkers).filter_map(<[u8]>::first_chunk);
    times.map(|tau| Timestamp(u64::from_be_bytes(*tau))).fold(commit.tau_start, Timestamp::min)
}
