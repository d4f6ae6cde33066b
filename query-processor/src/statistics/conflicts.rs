//! A node's most recent serialization failures, for `sys.conflicts`.
//!
//! The serializable types here are sent between nodes, so a change needs a cluster version.
//!
//! Each node keeps its recent commits, with checksums of a few keys and the ids of their
//! statements. After a conflict, a background task asks all nodes for the winner, at most ten times
//! a second. Statements and roles in the commit request would cost every commit bytes and memory,
//! and a replicated table would add commits when the cluster is most contended.

use std::collections::VecDeque;
use std::sync::Arc;

use limits::shared::Mutex;
use protocol::{TableId, Timestamp, TransactionId};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError};

use super::trace::KeyDigest;
use super::usage::StatementId;

const CAPACITY: usize = 1_000;
/// A longer key is not kept.
const MAXIMUM_KEY_BYTES: usize = 1_024;
/// How long the winner of a conflict is searched for. Its commit may still be in progress at first.
const SEARCH_NANOS: u64 = 2_000_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Row,
    /// As `Row`, if it is certain that the loser did not write the key.
    Read,
    PendingCommit,
    Schema,
    OldSnapshot,
    CommitTimeout,
    #[default]
    Other,
}

impl Cause {
    /// The columns `kind` and `cause`.
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Cause::Row => ("data", "row conflict"),
            Cause::Read => ("data", "read conflict"),
            Cause::PendingCommit => ("data", "pending commit"),
            Cause::Schema => ("schema", "schema change"),
            Cause::OldSnapshot => ("other", "old snapshot"),
            Cause::CommitTimeout => ("other", "commit timeout"),
            Cause::Other => ("other", "other"),
        }
    }
}

/// What is known about a serialization failure at the place that raises it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Finding {
    pub cause: Cause,
    /// For a schema change, the relation's OID.
    pub table: Option<TableId>,
    pub key: Vec<u8>,
    pub loser: Option<TransactionId>,
    pub winner: Option<TransactionId>,
    /// The time after which the winner committed, if it is known.
    pub snapshot: Option<Timestamp>,
    pub is_at_commit: bool,
}

impl Finding {
    /// The running statement has found that `key` has changed since `snapshot`.
    pub fn of_key(key: &[u8], snapshot: Timestamp) -> Finding {
        let (table, snapshot) = (protocol::key::table_of(key), Some(snapshot));
        Finding { cause: Cause::Row, table, key: key.to_vec(), snapshot, ..Finding::default() }
    }

    /// The running statement has found that the definition of `relation` has changed since `snapshot`.
    pub fn of_relation(relation: Oid, snapshot: Timestamp) -> Finding {
        let (table, snapshot) = (Some(TableId(relation)), Some(snapshot));
        Finding { cause: Cause::Schema, table, snapshot, ..Finding::default() }
    }

    /// Only the error is known. OC001 is the documented code of a conflict with a schema change.
    pub fn of_error(error: &SqlError) -> Finding {
        let cause = if error.message().ends_with("(OC001)") { Cause::Schema } else { Cause::Other };
        Finding { cause, ..Finding::default() }
    }

    pub fn digest(&self) -> Option<KeyDigest> {
        Some(KeyDigest::new(self.table?, &self.key))
    }
}

/// One side of a conflict.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Party {
    pub process_id: i32,
    pub application: Arc<str>,
    pub statement: StatementId,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Location {
    pub node: u32,
    pub region: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Winner {
    pub id: TransactionId,
    pub committed_at: Option<Timestamp>,
    pub party: Party,
    pub database: Oid,
    pub location: Location,
}

/// Identifies the winner of a conflict: by its `id`, or else as the first commit that wrote `key` after
/// `snapshot` and up to `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Search {
    pub id: Option<TransactionId>,
    pub key: KeyDigest,
    pub snapshot: Timestamp,
    pub until: Timestamp,
}

pub type Winners = std::collections::BTreeMap<Search, Winner>;

/// Adds `winner`, unless an earlier commit has been found.
pub fn keep_first(winners: &mut Winners, search: Search, winner: Winner) {
    let order = |one: &Winner| (one.committed_at.is_none(), one.committed_at);
    if winners.get(&search).is_none_or(|known| order(&winner) < order(known)) {
        winners.insert(search, winner);
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Conflict {
    pub at: Timestamp,
    pub database: Oid,
    pub finding: Finding,
    pub detail: Option<String>,
    pub is_retried: bool,
    pub loser: Party,
    pub winner: Option<Winner>,
    /// Set while the winner may still be found.
    pub search: Option<Search>,
}

#[derive(Default)]
struct State {
    recent: VecDeque<Conflict>,
    dropped: u64,
    is_searching: bool,
}

#[derive(Default)]
pub struct ConflictLog(Mutex<State>);

impl ConflictLog {
    /// Returns whether the caller must start a task that serves [`ConflictLog::searches`].
    pub fn record(&self, mut conflict: Conflict) -> bool {
        if conflict.finding.key.len() > MAXIMUM_KEY_BYTES {
            conflict.finding.key = Vec::new();
        }
        let mut state = self.0.lock();
        if state.recent.len() == CAPACITY {
            state.recent.pop_front();
            state.dropped += 1;
        }
        state.recent.push_back(conflict);
        !std::mem::replace(&mut state.is_searching, true)
    }

    /// The open searches. After `None`, the task must end.
    pub fn searches(&self) -> Option<Vec<Search>> {
        let mut state = self.0.lock();
        let searches = Vec::from_iter(state.recent.iter().filter_map(|one| one.search));
        state.is_searching = !searches.is_empty();
        state.is_searching.then_some(searches)
    }

    /// Stores the results of the searches that were sent at `asked_at`, and gives up the old ones.
    pub fn resolve(&self, winners: &Winners, asked_at: Timestamp) {
        for conflict in &mut self.0.lock().recent {
            let Some(search) = conflict.search else { continue };
            conflict.winner = winners.get(&search).cloned();
            if conflict.winner.is_some() || asked_at >= conflict.at.plus_nanos(SEARCH_NANOS) {
                conflict.search = None;
            }
        }
    }

    pub fn recent(&self, database: Option<Oid>) -> Vec<Conflict> {
        let is_wanted = |one: &&Conflict| database.is_none_or(|wanted| wanted == one.database);
        self.0.lock().recent.iter().rev().filter(is_wanted).cloned().collect()
    }

    /// How many conflicts were recorded, and how many of them are no longer kept.
    pub fn counts(&self) -> (u64, u64) {
        let state = self.0.lock();
        (state.dropped + state.recent.len() as u64, state.dropped)
    }
}
