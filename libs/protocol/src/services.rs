//! The registry of RPC services between nodes.

/// The number by which the transport dispatches a message to a service.
///
/// Numbers are part of the wire format: never change or reuse one. The compiler rejects duplicates.
/// Number 4 is retired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u16)]
pub enum ServiceId {
    /// Join requests. A node without a cluster id reaches no other service.
    Join = 0,
    /// Raft messages of the journals.
    Journal = 1,
    /// Commits, votes, status queries and closed timestamp requests.
    Shard = 2,
    /// Reports the journal positions that a node has flushed to storage, so that the Raft logs can
    /// be trimmed.
    Trim = 3,
    /// A starting node announces its address to the other nodes.
    Address = 5,
    /// Subscriptions to closed timestamps, and the closed timestamps that leaders push to
    /// subscribers.
    ClosedTimestampPush = 8,
    /// Detects a node that starts on an old copy of its data directory.
    StaleDataCheck = 9,
    /// Recovery after the loss of exactly half of the voters. The survivors keep running.
    QuorumRecovery = 10,
    /// Failure detection.
    Heartbeat = 11,
    /// Reads of rows that are stored on another node.
    RemoteRead = 12,
    /// Transfers a storage snapshot. The transfer can resume after a broken connection.
    ResumableSnapshot = 13,
    /// Sends a shard's conflict history to its next leader in a planned leader transfer.
    Handover = 17,
    /// Asks another node to commit a membership change that marks the sender as drained or no
    /// longer drained. A node uses this when it cannot commit the change itself.
    Drain = 19,
    /// Clock samples, for cluster time.
    Clock = 20,
    /// The requests by which nodes raise the cluster version at the end of an upgrade.
    ClusterVersion = 21,
    /// Backup status reports.
    Backup = 22,
    /// The reports on standby replication that the nodes of one cluster send to each other.
    ReplicationReport = 23,
    /// Requests between the query processors of different nodes.
    SqlPeer = 30,
    /// Row and table lock requests.
    Lock = 31,
    /// Replies once the node's storage has caught up. Other nodes call it to slow down bulk loads.
    FlowControl = 32,
    /// Reports for the web console.
    Console = 41,
    /// Releases the address of a node that has lost its data.
    Replacement = 50,
    /// Carries the operator's command to recover after the loss of a majority of the voters.
    RecoveryOrder = 51,
    /// A dry run of the recovery after the loss of a majority of the voters.
    RecoveryPreview = 52,
    /// Copies the rows of hash slots to a running node.
    SlotTransfer = 60,
    /// Sends a key range to a node that has lost it in a bad block.
    Repair = 61,
    /// Hashes of rows, and the results of comparing them.
    Comparison = 62,
    /// Announcements, journal streams and reads for the nodes that keep no log of a journal.
    JournalStream = 65,
    /// Replication between clusters. A node of another cluster reaches no other service.
    OtherClusters = 0xFFFE,
    /// Relays traffic between two nodes that cannot reach each other.
    Relay = 0xFFFF,
}

impl ServiceId {
    pub const fn number(self) -> u16 {
        self as u16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_numbers_are_pinned_and_unique() {
        let pinned = [
            (ServiceId::Join, 0),
            (ServiceId::Journal, 1),
            (ServiceId::Shard, 2),
            (ServiceId::Trim, 3),
            (ServiceId::Address, 5),
            (ServiceId::ClosedTimestampPush, 8),
            (ServiceId::StaleDataCheck, 9),
            (ServiceId::QuorumRecovery, 10),
            (ServiceId::Heartbeat, 11),
            (ServiceId::RemoteRead, 12),
            (ServiceId::ResumableSnapshot, 13),
            (ServiceId::Handover, 17),
            (ServiceId::Drain, 19),
            (ServiceId::Clock, 20),
            (ServiceId::ClusterVersion, 21),
            (ServiceId::Backup, 22),
            (ServiceId::ReplicationReport, 23),
            (ServiceId::SqlPeer, 30),
            (ServiceId::Lock, 31),
            (ServiceId::FlowControl, 32),
            (ServiceId::Console, 41),
            (ServiceId::Replacement, 50),
            (ServiceId::RecoveryOrder, 51),
            (ServiceId::RecoveryPreview, 52),
            (ServiceId::SlotTransfer, 60),
            (ServiceId::Repair, 61),
            (ServiceId::Comparison, 62),
            (ServiceId::OtherClusters, 0xFFFE),
            (ServiceId::Relay, 0xFFFF),
        ];
        for (service, number) in pinned {
            assert_eq!(service.number(), number, "{service:?}");
        }
        assert!(pinned.is_sorted_by(|one, next| one.1 < next.1));
    }
}
