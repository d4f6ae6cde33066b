//! The registry of system tables and of their secondary indexes.
//!
//! These numbers are part of every stored key: never change or reuse one. Each table's own rows are
//! in its [`PRIMARY_INDEX`](super::PRIMARY_INDEX).

use super::{PREFIX_BYTES, prefix};
use crate::identity::TableId;

/// Defines a constant for each table, and a list of all tables for this module's tests.
macro_rules! system_tables {
    ($($(#[$doc:meta])* $name:ident = $number:literal;)*) => {
        $($(#[$doc])* pub const $name: TableId = TableId($number);)*

        #[cfg(test)]
        const ALL_TABLES: &[(&str, TableId)] = &[$((stringify!($name), $name)),*];
    };
}

system_tables! {
    /// The descriptors of catalog objects, one row each.
    DESCRIPTOR_TABLE = 1;
    /// Maps (parent, kind, name) to a descriptor.
    NAME_TABLE = 2;
    /// Maps a transaction id to its commit timestamp. Each entry is kept for
    /// [`outcome_retention_nanos`](crate::transaction::outcome_retention_nanos).
    OUTCOME_TABLE = 3;
    /// The next unallocated block of each sequence.
    SEQUENCE_TABLE = 4;
    /// Planner statistics of relations and columns.
    STATISTICS_TABLE = 5;
    /// Membership: the cluster's nodes and their addresses.
    NODE_TABLE = 6;
    /// The `NOTIFY` payloads of recent commits.
    NOTIFICATION_TABLE = 7;
    /// Background jobs: backfills, validations and table rewrites.
    JOB_TABLE = 8;
    /// Advisory locks, and the leases of the nodes that hold them.
    LOCK_TABLE = 9;
    /// Backup settings. `cluster/archive/src/source.rs` lists the tables that backups omit.
    BACKUP_TABLE = 10;
    /// Whether the cluster is a primary or a standby, and how far a standby has applied the
    /// primary's commits.
    REPLICATION_TABLE = 11;
    /// The log of DDL statements and role changes. It is archived and replicated.
    DEFINITION_EVENT_TABLE = 12;
    /// The log of events that concern this cluster's nodes and journals.
    CLUSTER_EVENT_TABLE = 13;
    /// Holds the writes of large transactions, from staging until they have been copied to their
    /// target tables.
    STAGED_TABLE = 20;
    /// The key space for range tombstones; see [`range_deletion_key`](super::range_deletion_key).
    /// No rows are ever stored in this table.
    RANGE_DELETION_TABLE = 21;
    /// Logical replication slots. A row starts with a big-endian timestamp, which storage keeps
    /// readable.
    SLOT_TABLE = 22;
    /// The position of each subscription.
    SUBSCRIPTION_TABLE = 24;
    /// The cluster's access rules and revocations. It is archived and replicated.
    ACCESS_TABLE = 25;
    /// The progress of replays of lost transactions.
    REPLAY_TABLE = 26;
}

/// A secondary index of a system table. The discriminant combines the table and the index number,
/// so the compiler rejects duplicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum SystemIndex {
    /// Stores the outcome of each transaction whose id `pg_current_xact_id()` has returned. These
    /// records are separate from the outcome table's primary index, in which storage itself lists
    /// the commits.
    OutcomeRecords = index_of(OUTCOME_TABLE, 2),
    /// Stores, for each table, the counter that allocates its index numbers.
    IndexIdCounters = index_of(SEQUENCE_TABLE, 100),
    /// The counters of the ids that are reused.
    IdCounters = index_of(SEQUENCE_TABLE, 101),
    /// A version stamp for each relation's statistics.
    StatisticsStamps = index_of(STATISTICS_TABLE, 2),
    /// The cluster-wide settings. Their row sorts after the node rows.
    ClusterSettings = index_of(NODE_TABLE, 2),
    /// The leases of table locks, per database.
    TableLockLeases = index_of(LOCK_TABLE, 100),
    /// The lock log, which records the locks that recently committed transactions held. A commit
    /// writes its record under the bare prefix of this index. Storage completes the key by
    /// appending the commit timestamp and the transaction id. The record is garbage collected
    /// together with the row versions of that timestamp.
    LockLog = index_of(LOCK_TABLE, 101),
    /// One conflict key for each key prefix under which rows were committed ahead. The transaction
    /// that wrote the rows locks the prefix's conflict key, and so does the garbage collector
    /// before it deletes them. So only one of the two can commit.
    Reclaim = index_of(LOCK_TABLE, 102),
    /// The ids of the primary's commits that a standby has applied.
    StandbyOutcomes = index_of(REPLICATION_TABLE, 2),
    /// The previous versions of the descriptors that a commit replaces. After a failover, the
    /// former primary needs them to export the commits that the new primary never received.
    PreviousDefinitions = index_of(REPLICATION_TABLE, 0x20),
    /// Marks the tables that a commit truncates. After a failover, the former primary reads these
    /// markers when it exports the commits that the new primary never received.
    TruncatedMarkers = index_of(REPLICATION_TABLE, 0x21),
    /// Records when a transaction first committed rows ahead (before its client sent COMMIT). After
    /// a failover, the former primary needs this time to export the commits that the new primary
    /// never received.
    LoadedSinceMarkers = index_of(REPLICATION_TABLE, 0x22),
    /// Marks the tables that a transaction both rewrites and writes to. Logical decoding finds those
    /// writes by comparing the table's two copies.
    WrittenMarkers = index_of(REPLICATION_TABLE, 0x23),
    /// The messages of `pg_logical_emit_message`, which only the journals keep.
    MessageMarkers = index_of(REPLICATION_TABLE, 0x24),
    /// The primary's transactions that one commit of a standby applies, which only the journals keep.
    AppliedMarkers = index_of(REPLICATION_TABLE, 0x25),
    /// The state of the cluster's nodes and journals at the time when the event log was last
    /// updated.
    ClusterEventState = index_of(CLUSTER_EVENT_TABLE, 2),
    /// The writes of a large transaction, staged in blocks. Sharding ignores the high byte of an
    /// index number, so index 0x101 and index 0x201 (`StagedDecisions`) are on the same shard as
    /// the primary index of `STAGED_TABLE`.
    StagedBlocks = index_of(STAGED_TABLE, 0x101),
    /// One conflict key for each large transaction. The commit that publishes the transaction and
    /// the commit that aborts it both lock this key, so only one of them can succeed.
    StagedDecisions = index_of(STAGED_TABLE, 0x201),
    /// One row that tells a standby where in its own journals the primary's recent LSNs are.
    SlotPositions = index_of(SLOT_TABLE, 2),
    /// The tables of each subscription, and whether they are copied.
    SubscriptionTables = index_of(SUBSCRIPTION_TABLE, 2),
    /// The connection string of each subscription. It is replicated, but not archived.
    SubscriptionConnections = index_of(SUBSCRIPTION_TABLE, 3),
    /// What the worker of each subscription last reported. It is neither replicated nor archived.
    SubscriptionStatus = index_of(SUBSCRIPTION_TABLE, 4),
}

const fn index_of(table: TableId, number: u16) -> u32 {
    (table.0 << u16::BITS) | number as u32
}

impl SystemIndex {
    /// The index number within its table.
    pub const fn number(self) -> u16 {
        (self as u32 & 0xFFFF) as u16
    }

    /// The prefix of all keys of the index.
    pub fn prefix(self) -> [u8; PREFIX_BYTES] {
        prefix(TableId(self as u32 >> u16::BITS), self.number())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::FIRST_USER_TABLE;

    #[test]
    fn system_table_numbers_are_pinned_and_unique() {
        let pinned = [
            ("DESCRIPTOR_TABLE", 1),
            ("NAME_TABLE", 2),
            ("OUTCOME_TABLE", 3),
            ("SEQUENCE_TABLE", 4),
            ("STATISTICS_TABLE", 5),
            ("NODE_TABLE", 6),
            ("NOTIFICATION_TABLE", 7),
            ("JOB_TABLE", 8),
            ("LOCK_TABLE", 9),
            ("BACKUP_TABLE", 10),
            ("REPLICATION_TABLE", 11),
            ("DEFINITION_EVENT_TABLE", 12),
            ("CLUSTER_EVENT_TABLE", 13),
            ("STAGED_TABLE", 20),
            ("RANGE_DELETION_TABLE", 21),
            ("SLOT_TABLE", 22),
            ("SUBSCRIPTION_TABLE", 24),
            ("ACCESS_TABLE", 25),
            ("REPLAY_TABLE", 26),
        ];
        assert_eq!(ALL_TABLES, pinned.map(|(name, number)| (name, TableId(number))));
        assert!(pinned.is_sorted_by(|one, next| one.1 < next.1));
        assert!(pinned.iter().all(|(_, number)| *number < FIRST_USER_TABLE));
    }

    #[test]
    fn system_index_prefixes_are_pinned_and_unique() {
        let pinned = [
            (SystemIndex::OutcomeRecords, [0, 0, 0, 3, 0, 2]),
            (SystemIndex::IndexIdCounters, [0, 0, 0, 4, 0, 100]),
            (SystemIndex::IdCounters, [0, 0, 0, 4, 0, 101]),
            (SystemIndex::StatisticsStamps, [0, 0, 0, 5, 0, 2]),
            (SystemIndex::ClusterSettings, [0, 0, 0, 6, 0, 2]),
            (SystemIndex::TableLockLeases, [0, 0, 0, 9, 0, 100]),
            (SystemIndex::LockLog, [0, 0, 0, 9, 0, 101]),
            (SystemIndex::Reclaim, [0, 0, 0, 9, 0, 102]),
            (SystemIndex::StandbyOutcomes, [0, 0, 0, 11, 0, 2]),
            (SystemIndex::PreviousDefinitions, [0, 0, 0, 11, 0, 32]),
            (SystemIndex::TruncatedMarkers, [0, 0, 0, 11, 0, 33]),
            (SystemIndex::LoadedSinceMarkers, [0, 0, 0, 11, 0, 34]),
            (SystemIndex::WrittenMarkers, [0, 0, 0, 11, 0, 35]),
            (SystemIndex::MessageMarkers, [0, 0, 0, 11, 0, 36]),
            (SystemIndex::AppliedMarkers, [0, 0, 0, 11, 0, 37]),
            (SystemIndex::ClusterEventState, [0, 0, 0, 13, 0, 2]),
            (SystemIndex::StagedBlocks, [0, 0, 0, 20, 1, 1]),
            (SystemIndex::StagedDecisions, [0, 0, 0, 20, 2, 1]),
            (SystemIndex::SlotPositions, [0, 0, 0, 22, 0, 2]),
            (SystemIndex::SubscriptionTables, [0, 0, 0, 24, 0, 2]),
            (SystemIndex::SubscriptionConnections, [0, 0, 0, 24, 0, 3]),
            (SystemIndex::SubscriptionStatus, [0, 0, 0, 24, 0, 4]),
        ];
        for (index, bytes) in pinned {
            assert_eq!(index.prefix(), bytes, "{index:?}");
        }
        assert!(pinned.is_sorted_by(|one, next| one.1 < next.1));
    }
}
