//! The features that need a cluster version, and the version that brings each.
//!
//! Code asks for a feature by name, as in `version.has(Feature::IdLeases)`. Only the current release
//! has features: each release deletes those of its predecessor, which are then always on.

use crate::ClusterVersion;

macro_rules! features {
    ($($version:ident { $($name:ident: $description:literal,)* })*) => {
        /// A stored format, a message or a behaviour that nodes of the previous release do not support.
        /// A feature is never stored or sent; only the cluster version is.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[doc = $description] $name,)*)*
        }

        impl Feature {
            /// Every feature, in the order of the versions.
            pub const ALL: &[Feature] = &[$($(Feature::$name,)*)*];

            /// The first cluster version that has this feature.
            pub const fn version(self) -> ClusterVersion {
                match self {
                    $($(Feature::$name => ClusterVersion::$version,)*)*
                }
            }
        }
    };
}

features! {
    V2 {
        LockingMode: "Row and table locks across nodes, and `quorate.concurrency = locking`.",
        LockLog: "Commits record their locks, so that a long transaction can be revalidated.",
        LargeTransactions: "A transaction can spill its writes to disk and commit them in stages.",
        RangeTombstones: "One write deletes all rows of a dropped table or index.",
        LongKeys: "Keys can be longer than the storage of release 0.1.0 accepts.",
        WholeKeyPlacement: "New tables are divided among the shards by their whole primary key.",
        SequenceFences: "DDL on a sequence conflicts with reservations through a separate key.",
        TransactionStatus: "`pg_xact_status` knows the transactions of other nodes.",
        PeerSessions: "Nodes ask each other about their sessions.",
        ConsoleReports: "The console collects reports from the other nodes.",
        Relays: "A node can reach another node through a third one.",
        Readers: "A node can join as a reader.",
        Standbys: "A standby cluster can follow this cluster.",
        ResumableSnapshots: "An interrupted download of a storage snapshot continues.",
        JournalSizeLimit: "Journals are trimmed at their size limit, even if a node lags.",
        RemoteFilters: "A scan sends column comparisons to the nodes that hold the rows.",
        BoundDefinitions: "Views, defaults and other definitions are stored as bound trees.",
        Collations: "CREATE COLLATION, and databases with a locale.",
        TextSearchObjects: "User-defined text search configurations and dictionaries.",
        Inheritance: "Table inheritance.",
        TypedTables: "CREATE TABLE OF a composite type.",
        ExpressionStatistics: "CREATE STATISTICS on an expression, and ALTER INDEX SET STATISTICS.",
        OperatorClasses: "The index operator classes that release 0.1.0 lacks.",
        GrowingVectorIndexes: "An `hnsw` index can begin with one list, and is retrained as it grows.",
        BuiltInTriggers: "Triggers that call a built-in function.",
        DisabledForeignKeys: "DISABLE TRIGGER ALL, which also turns off foreign key checks.",
        TypePartComments: "Comments on the parts of a type.",
        CreatedExtensions: "The extensions fuzzystrmatch, hstore, ltree, pgstattuple and unaccent.",
    }
    V3 {
        PreviousDefinitions: "A commit that changes a definition also records the previous one.",
        InPlaceInserts: "A large transaction inserts its rows directly into their tables.",
        StagedPatches: "A large transaction stages only the changed parts of updated rows.",
        ExportMarkers: "Commits mark the tables that they have loaded or rewritten, for exports.",
        TruncationMarkers: "Commits mark the tables that they have truncated.",
        KeyChangeLocks: "A transaction that changes primary keys locks a marker key of the table.",
        LeaderHandover: "A journal's leader hands its adjudicator state and locks to its successor.",
        Pages: "Storage keeps rows in pages, and old row versions in undo records.",
        SlotMoves: "Nodes gain and drop slots, and copy them from several nodes.",
        SlotReads: "Remote reads name slots, and can ask for changed keys or several ranges.",
        Pushdown: "The nodes that hold the rows evaluate filters and aggregates.",
        AutomaticPlacement: "The cluster places slots by itself, and nodes report their free space.",
        JournalStreams: "A node can follow a journal by a filtered stream, without its log.",
        JournalHeads: "Stream positions include the timestamp of each journal's last commit.",
        EphemeralNodes: "The membership table records which nodes are ephemeral.",
        CertificateSuccession: "A node that rejoins under a new id can keep its certificate.",
        ArchiveCopies: "An archive keeps redundant copies of its header, edits and pins.",
        StandbyRemoval: "A cluster tells a standby that it has been removed.",
        Events: "Cluster events and DDL are recorded in `sys.events`.",
        CurrentSnapshot: "`pg_current_snapshot()`.",
        LargeObjects: "Large objects.",
        LogicalReplication: "Publications, subscriptions and logical decoding.",
        MoreExtensions: "The extensions intarray, moddatetime and tablefunc.",
    }
    V4 {
        ExclusionRowLocks: "Writers can share the lock on a group of an exclusion constraint.",
        BuiltInFunctionChanges: "Privileges and ALTER FUNCTION on built-in functions.",
        CountingAggregates: "User-defined aggregates over `int8inc`, `int8dec` and their `_any` forms.",
        LargeValues: "Values above 8 KiB are stored apart from their rows.",
        PagedHistory: "A moved row keeps all its old versions, however many they are.",
        WholeCopies: "Each region keeps a whole copy, and rows are divided only for a reason.",
        TablePlacement: "The `placement` parameter of tables and indexes.",
        SlotWeights: "Nodes report the sizes of their slots, and the placer balances bytes.",
        LastCommitReads: "A remote read waits only for the last commit in its snapshot.",
        ColumnReads: "A holder returns only the needed columns of a row, and rows with their index entries.",
        ZoneStreams: "A follower streams a journal from a member in its own zone.",
        DividedBlocks: "The staged writes of a large transaction are stored by the holders of their keys.",
        RowFilters: "Row filters in publications.",
        LogicalMessages: "`pg_logical_emit_message`.",
        QuietSlots: "A replication slot can advance past what its consumer has confirmed, if nothing is pending.",
        SortKeys: "Language order in databases, indexes, partition keys and domains; nondeterministic collations.",
        NewerSql: "Stored definitions with SQL/JSON queries, MERGE, OLD and NEW, `point`, or functions of PostgreSQL 17 and 18.",
        MaintainPrivilege: "The MAINTAIN privilege.",
        NotNullNames: "The names of NOT NULL constraints.",
        HashDigests: "New `hash` indexes store a digest in place of a long value.",
        SmallExtensions: "The extensions bloom, cube, earthdistance, lo and tsm_system_rows.",
        MoreVectorTypes: "The types `halfvec` and `sparsevec`.",
        QuantizedVectorIndexes: "Vector indexes store quantized vectors, split their lists, and accept expressions and bit strings.",
        UnpaddedHashKeys: "New hash-partitioned tables ignore the padding of `char(n)` keys.",
        ArchiveKeyRing: "An encrypted archive has a key ring, and its key can be rotated.",
    }
    V5 {
        EarlyDeltaResults: "Storage applies the deltas of a large commit in parts.",
        JobAttempts: "A schema change job counts its attempts, and fails after too many.",
        SqlExtensions: "Extensions that are written in SQL.",
        TextClassesOnCitext: "Operator classes for `text`, such as those of pg_trgm, accept `citext`.",
        DsqlFunctions: "Stored definitions that call Aurora DSQL's `sys` functions.",
        ConcurrentDdl: "A rename leaves its dependents unchanged, and concurrent changes of one table are merged.",
        WalRepair: "A node with a damaged WAL keeps its id, and storage records the last commit of each journal.",
        InheritedCollations: "An index records that its functions ran with the collation of their arguments.",
        RangeRepair: "A node fetches the rows of a bad block from other nodes.",
        ReplicaComparison: "Nodes compare hashes of their rows.",
        Diagnosis: "Nodes ask each other for conflicts and statement statistics; stored definitions can use their views.",
        ReaderNotices: "Voters tell every node that reads a journal what they have synced, and learners fetch entries nearby.",
        MeasuredPlacement: "Nodes report their round trips, by which leaders and voters are placed.",
        StatementLocks: "One request takes a statement's locks, or chooses among the candidates of SKIP LOCKED.",
        ReleaseWithCommit: "A commit releases the locks of its transaction.",
        HomeSequences: "A sequence is served in the home region of its table.",
        AdvisoryHolders: "Each holder of a shared advisory lock has its own row.",
        CompactOutcomes: "Storage expires the outcomes of commits by the time in their ids, and stores their pages by columns.",
        ReadReservations: "A transaction that keeps failing can reserve the rows on which it failed.",
    }
    V6 {
        WokenWaiters: "A lock request waits at its server until it is granted or cancelled, and all nodes choose the same deadlock victim.",
        ExpiringNotifications: "A commit carries its notifications as deletions, which expire with the row versions of their time.",
        SlotsOnStandbys: "A standby keeps its primary's replication slots and their unread transactions, and LSNs rise across a change of primary.",
        OrderedSequences: "A sequence can be ordered across nodes in optimistic mode.",
        IndexRangeReads: "SERIALIZABLE checks the ranges that a transaction has read in an index.",
        LostRanges: "A range with a bad block and no intact copy keeps its writes aside.",
        WalHoles: "A node fetches a damaged WAL entry from any peer, and starts without one that storage has.",
        LogReports: "Nodes tell each other their last committed entries, and the cluster records the proof of a lost commit.",
        SlowNodes: "Nodes report how late their peers answer, and leadership leaves a slow node.",
        ReusedIds: "OIDs, storage ids and index ids are reused, and large and temporary objects have their own OIDs.",
        ForwardedPrepares: "The prepares of a commit travel with its rows, and the deciding shard's node passes them on.",
        ReferenceClock: "Between regions, the leader takes a lease under which every node's clock bounds include its clock.",
        LagReports: "Heartbeats carry the timestamp of a node's last commit, by which its peers measure their lag.",
        Inventories: "A primary records its files and settings for its standbys, which name what they lack.",
        CommitLimits: "The membership table has the size of the largest commit that each node can apply.",
        TableHorizons: "A replication slot holds the old row versions only of the tables that it may send.",
        UpdateLocks: "A row lock shows that its holder has updated the row, and ON CONFLICT DO NOTHING waits for it.",
    }
    V7 {
        ClusterAccess: "The cluster stores its access rules and revocations, and passes them to its standbys and archives.",
        IdLeases: "A node assigns transaction ids under a lease, and reports those that may still commit.",
        BoundBodies: "Bound bodies can assign to a part of a column, and have CURRENT OF, COLLATE in ON CONFLICT, or an upsert in WITH.",
        GuardedReplay: "A replay of lost transactions records what it has applied, and sets conflicting transactions aside.",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_is_available_from_its_version_on() {
        for &feature in Feature::ALL {
            let version = feature.version();
            assert!(version.has(feature) && ClusterVersion::LATEST.has(feature), "{feature:?}");
            assert!(!ClusterVersion(version.0 - 1).has(feature), "{feature:?}");
        }
    }
}
