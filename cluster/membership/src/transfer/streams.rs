//! Journal streams: a node that does not vote in a journal receives it from a member, with only its
//! own user rows, and keeps no log of it.
//!
//! ```text
//!  member ──announcements: leader, voters──▶ follower      twice a second, and on a change
//!  member ◀──open: position, row filter───── follower      at the nearest one that keeps up
//!  member ──committed entries, filtered────▶ follower ──▶ crossbar
//!  member ◀──read: whole entries──────────── follower      for backups, standbys and replication slots
//! ```
//!
//! # Rules
//!
//! 1. A stream carries every position, every commit's id and timestamps, and all system writes.
//! 2. Entries are delivered only if their filter passes all rows that storage needs at that moment. A
//!    gain or a watch begins after the last commit that passed a narrower filter.
//! 3. A member [trims](crate::transfer::trimming) only what every follower has stored and its readers have read.
//! 4. A member that lacks an entry which the follower has received is behind, not at the end.
//!
//! # A worked example, with a crash
//!
//! Node 7 has received position 90 and stored position 80 when it loses power. The voters keep the
//! entries after 80. It restarts, learns the leader from an announcement, and opens a stream after 80
//! with the slots that its storage had at that position. Had the log exceeded its size limit meanwhile,
//! the node would install a snapshot, notice the gap and [resync](crate::transfer::resync).
//!
//! # Alternatives
//!
//! | alternative | problem |
//! | --- | --- |
//! | filtering Raft's appends to a learner | it would write a log that could never vote |
//! | leaving out commits that have no rows for a node | an adjudicator takes a commit that is missing from a delivery as abandoned |
//! | discarding buffered entries when a filter widens | the crossbar would have to go back |
//! | the leader and voters in a system table | a node needs them to read that table |
//! | backups and standbys only on voters | once journals are divided, there may be no node that votes in all |
//!
//! Upholds: P1, P3

mod announcer;
mod follower;
mod nearby;
mod reader;
pub mod regions;
mod service;
mod sources;

use std::collections::BTreeSet;
use std::sync::Arc;

use adjudicator::push::ClosedTimestampPusher;
use journal::Entries;
use journal::following::Announcement;
use protocol::journal::Position;
use protocol::row_filter::RowFilter;
use protocol::slots::SlotSet;
use protocol::{JournalId, ServiceId};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use transport::{Class, Route};

use self::follower::Follower;
use self::reader::RemoteReader;
use self::service::StreamService;
use crate::Membership;
use crate::member::{Context, MemberConfig};

/// Whether `node` is to follow by stream the journals in which it does not vote. Otherwise it is a
/// Raft learner. A node that stores all rows has nothing to filter, and its log lets the cluster
/// recover from the loss of all voters. A region that may have no voter also keeps one log.
pub fn follows_by_stream(membership: &Membership, node: u32) -> bool {
    membership.get(node).is_some_and(|record| record.wanted_slots() != SlotSet::ALL)
        && membership.nodes().len() > membership.settings().journal_replicas as usize
        && !regions::keeps_log_for_region(membership, node)
}

/// A member's notice to a node that is outside some of its groups.
#[derive(Serialize, Deserialize)]
struct Announcements {
    /// The sender's address, which the receiver cannot learn from a journal that it has yet to read.
    address: String,
    journals: Vec<Announcement>,
}

/// Opens a stream of the entries after `after`.
#[derive(Serialize, Deserialize)]
struct Open {
    journal: JournalId,
    after: Position,
    filter: RowFilter,
}

#[derive(Serialize, Deserialize)]
enum Streamed {
    Entries(Entries),
    Trimmed,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Request {
    Read {
        journal: JournalId,
        after: Position,
    },
    TrimPoint {
        journal: JournalId,
        position: Position,
    },
    /// Asks for a Raft snapshot. `term` is that of the caller's own Raft group.
    Snapshot {
        journal: JournalId,
        near: Position,
        term: u64,
    },
}

fn route(node: u64, class: Class) -> Route {
    Route { node, class, service: ServiceId::JournalStream }
}

/// Starts to announce, serve and follow the journals. `reading_nodes` are the peers with open
/// transactions. `prompt_nodes` is set to the peers that must learn of each commit at once.
pub(crate) fn start(
    context: &Arc<Context>,
    config: &MemberConfig,
    pusher: &Arc<ClosedTimestampPusher>,
    (reading_nodes, prompt_nodes): (watch::Receiver<BTreeSet<u64>>, watch::Sender<BTreeSet<u64>>),
) {
    runtime::spawn(nearby::publish(context.clone(), reading_nodes.clone(), prompt_nodes));
    let network = &config.network;
    context.journals.connect_remote(Arc::new(RemoteReader::new(context)));
    let follower =
        |journal| Follower::start(context.clone(), network.clone(), pusher.clone(), journal);
    let service = StreamService {
        context: context.clone(),
        network: network.clone(),
        followers: context.journal_ids().map(follower).collect(),
        reading_nodes,
    };
    config.services.register(ServiceId::JournalStream, Arc::new(service));
    runtime::spawn(announcer::run(context.clone(), network.clone(), config.node_addr.clone()));
}

#[cfg(test)]
mod golden_tests;
