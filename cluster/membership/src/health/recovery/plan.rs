//! Plans how the survivors continue after the loss of a majority, as a pure function of their logs
//! and storage.
//!
//! Each journal continues from its most advanced log, which must have every entry that any survivor
//! has applied. A node that follows by stream may be ahead of it; [`Plan::check`] then refuses the
//! recovery, because that node would keep commits that the others never get.
//!
//! The logs end at different times, and a commit at the end of one may have read a commit
//! that is missing from another. So all journals are cut at one timestamp, up to which all of them
//! are known to be complete. That timestamp is the later of:
//!
//! - the highest watermark of any survivor, since that node has applied all commits up to it;
//! - the earliest of the journals' last commits, since a journal is ordered by commit timestamp.
//!
//! A commit over several shards is in one entry of one journal, so it is kept or dropped as a
//! whole. No survivor's storage is past the cut, so none has to be rolled back.
//!
//! One survivor's logs cannot be forced on the others, because each journal may be longest on a
//! different node. The survivors stop before the plan is made, because they could still apply
//! commits. A follower that is ahead is not resynced instead: its slots may have no other copy.

use std::collections::{BTreeMap, BTreeSet};

use journal::recovery::{Extent, LogSummary, Takeover};
use protocol::journal::Position;
use protocol::slots::SlotSet;
use protocol::{JournalId, Timestamp};
use serde::{Deserialize, Serialize};
use storage::Storage;

use crate::Role;

/// One survivor's role, watermark and logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    pub role: Role,
    pub watermark: Timestamp,
    /// A summary of each journal's log, indexed by journal.
    pub logs: Vec<LogSummary>,
    /// Indexed by journal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub applied: Vec<AppliedEntries>,
    /// Where the logged commits after `watermark` have left the sequences.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sequences: SequencePositions,
}

/// By the OID of a sequence: the last known commit that moved it, and its position after that.
pub type SequencePositions = BTreeMap<u32, (Timestamp, i64)>;

/// What a survivor's storage has applied of one journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedEntries {
    /// The last entry that was applied whole.
    pub position: Position,
    /// `None` if storage has not recorded the journals' last commits.
    pub last_commit: Option<Timestamp>,
}

impl AppliedEntries {
    /// The watermark of `storage` and the matching value of [`Survey::applied`].
    pub fn of(storage: &Storage, journals: u32) -> (Timestamp, Vec<AppliedEntries>) {
        let (applied, heads) = storage.applied_with_heads();
        let entries = (0..journals).map(JournalId).map(|journal| AppliedEntries {
            position: applied.positions.get(&journal).copied().unwrap_or_default(),
            last_commit: heads.as_ref().map(|all| all.get(&journal).copied().unwrap_or_default()),
        });
        (applied.watermark, entries.collect())
    }

    /// Whether `survey`'s node has applied exactly a prefix of `log`.
    fn is_prefix_of(self, log: &Extent, survey: &Survey) -> bool {
        let Some(last_commit) = self.last_commit else { return self.position <= log.end };
        let has_last = last_commit <= log.last_committed
            || log.uncommitted.iter().any(|(_, tau)| *tau == last_commit);
        // The log of a deposed leader may end in commits that this node has passed without getting
        // them. A witness passes nearly all commits.
        let is_passed = |&(position, tau): &(Position, Timestamp)| {
            tau > last_commit && (position <= self.position || tau <= survey.watermark)
        };
        self.position <= log.end
            && has_last
            && (survey.role == Role::Witness || !log.uncommitted.iter().any(is_passed))
    }
}

/// Why the surviving logs cannot be continued. The text tells the operator what to do instead.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogsBehind {
    #[error(
        "no survivor has a current log of journal {journal}; start one of its voters, restore a \
         backup or fail over to a standby"
    )]
    NoLog { journal: usize },
    #[error(
        "nodes {nodes:?} have applied entries of journal {journal} that no surviving log has; stop \
         them and add them to --lost, or restore a backup"
    )]
    NodesAhead { journal: usize, nodes: Vec<u32> },
}

/// The rows that one surviving node stores, and how far its storage has applied each journal.
pub struct Replica {
    pub slots: SlotSet,
    /// The position that the survivor's storage has applied, indexed by journal.
    pub positions: Vec<Position>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The recovery drops all commits after this timestamp.
    pub cut: Timestamp,
    /// For each journal, the surviving node whose copy of the log is used after the recovery.
    pub sources: Vec<u32>,
    /// The highest term that a survivor has seen in any journal.
    pub term: u64,
    pub survivors: BTreeSet<u32>,
    /// Where the commits after `cut` have left the sequences, as far as any survivor has them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sequences: SequencePositions,
}

impl Plan {
    /// Computes the recovery plan from each surviving node's survey of its logs. `surveys` must not
    /// be empty, and all surveys must cover the same journals.
    pub fn new(surveys: &BTreeMap<u32, Survey>) -> Plan {
        let journals = surveys.values().next().map_or(0, |survey| survey.logs.len());
        let source = |journal: usize| {
            let rank = |(node, survey): &(&u32, &Survey)| {
                let (role, last) = (survey.role, survey.logs[journal].last);
                (last, role.votes(), role.keeps_rows(), std::cmp::Reverse(**node))
            };
            *surveys.iter().max_by_key(rank).expect("there is a survivor").0
        };
        let sources: Vec<u32> = (0..journals).map(source).collect();
        let logs = sources.iter().enumerate().map(|(journal, node)| &surveys[node].logs[journal]);
        let logged = logs.map(|log| log.last_commit).min();
        let applied = surveys.values().map(|survey| survey.watermark).max();
        let terms = surveys.values().flat_map(|survey| &survey.logs).map(|log| log.term);
        let cut = logged.max(applied).unwrap_or_default();
        let mut sequences = SequencePositions::new();
        let moves = surveys.values().flat_map(|survey| &survey.sequences);
        for (oid, moved) in moves.filter(|(_, (tau, _))| *tau > cut) {
            let latest = sequences.entry(*oid).or_insert(*moved);
            *latest = Ord::max(*latest, *moved);
        }
        Plan {
            cut,
            sequences,
            term: terms.max().unwrap_or(0),
            survivors: surveys.keys().copied().collect(),
            sources,
        }
    }

    /// Fails unless the chosen logs have everything that the survivors have applied.
    pub fn check(&self, surveys: &BTreeMap<u32, Survey>) -> Result<(), LogsBehind> {
        for (journal, source) in self.sources.iter().enumerate() {
            let log = &surveys[source].logs[journal];
            let is_ahead = |survey: &Survey| {
                let applied = survey.applied.get(journal);
                applied.is_some_and(|applied| !applied.is_prefix_of(&log.extent, survey))
            };
            let ahead = surveys.iter().filter(|(_, survey)| is_ahead(survey));
            let nodes: Vec<u32> = ahead.map(|(node, _)| *node).collect();
            if nodes.len() == surveys.len() || log.last.is_none() {
                return Err(LogsBehind::NoLog { journal });
            }
            if !nodes.is_empty() {
                return Err(LogsBehind::NodesAhead { journal, nodes });
            }
        }
        Ok(())
    }

    /// The Raft configuration entry that the surviving node `own` appends to its copy of `journal`
    /// during the recovery. Each survivor gets a different term.
    pub fn takeover(&self, journal: usize, own: u32) -> Takeover {
        let voter = self.sources[journal];
        let rank = match own == voter {
            true => self.survivors.len(),
            false => self.survivors.range(..own).count(),
        };
        Takeover {
            node: own.into(),
            voter: voter.into(),
            members: self.survivors.iter().copied().map(u64::from).collect(),
            term: self.term + 1 + rank as u64,
        }
    }

    /// Counts the hash slots (partitions of the rows) that the recovery would lose. A slot is kept
    /// only if a surviving node stores it and can catch up from the logs that the plan has chosen.
    pub fn missing_slots(&self, surveys: &BTreeMap<u32, Survey>, replicas: &[Replica]) -> usize {
        let can_catch_up = |replica: &&Replica| {
            let mut journals = self.sources.iter().zip(&replica.positions).enumerate();
            journals.all(|(journal, (source, at))| *at >= surveys[source].logs[journal].trimmed)
        };
        let usable = replicas.iter().filter(can_catch_up);
        usable.fold(SlotSet::ALL, |missing, replica| missing - replica.slots).len()
    }
}

#[cfg(test)]
mod tests {
    use protocol::storage_shard::{SLOTS, StorageShard};

    use super::*;

    /// Builds a node's `Survey` for a test. Each element of `logs` holds the term and index of a
    /// journal's last entry, and the timestamp of its last commit.
    fn survey(role: Role, watermark: u64, logs: &[(u64, u64, u64)]) -> Survey {
        let log = |&(term, index, commit): &(u64, u64, u64)| LogSummary {
            last: Some((term, index)),
            term,
            last_commit: Timestamp(commit),
            ..LogSummary::default()
        };
        let (watermark, logs) = (Timestamp(watermark), logs.iter().map(log).collect());
        Survey { role, watermark, logs, applied: Vec::new(), sequences: BTreeMap::new() }
    }

    #[test]
    fn plan_has_the_last_position_of_each_sequence_in_the_dropped_commits() {
        let with = |moves: &[(u32, u64, i64)]| {
            let moves = moves.iter().map(|(oid, tau, at)| (*oid, (Timestamp(*tau), *at)));
            let logs = [(1, 5, 10), (1, 9, 40)];
            Survey { sequences: moves.collect(), ..survey(Role::Full, 5, &logs) }
        };
        let first = with(&[(7, 30, -9), (8, 10, 4), (9, 11, 1)]);
        let plan = Plan::new(&BTreeMap::from([(1, first), (2, with(&[(7, 20, -3)]))]));
        assert_eq!(plan.cut, Timestamp(10));
        let expected = [(7, (Timestamp(30), -9)), (9, (Timestamp(11), 1))];
        assert_eq!(plan.sequences, BTreeMap::from(expected));
    }

    #[test]
    fn quorum_recovery_refuses_a_follower_that_has_applied_what_the_log_lacks() {
        let mut voter = survey(Role::Full, 30, &[(2, 12, 60)]);
        let uncommitted =
            [(9, 50), (9, 55), (10, 60)].map(|(at, tau)| (Position(at), Timestamp(tau)));
        let (end, last_committed) = (Position(10), Timestamp(40));
        voter.logs[0].extent = Extent { end, last_committed, uncommitted: uncommitted.into() };
        for (position, last_commit, watermark, is_accepted, case) in [
            (7, 35, 36, true, "behind"),
            (8, 50, 52, true, "in the middle of an entry"),
            (10, 60, 90, true, "at the end"),
            (11, 60, 90, false, "one more entry"),
            (10, 70, 70, false, "a part of one more entry"),
            (8, 45, 45, false, "a commit of a later leader"),
            (9, 40, 45, false, "an empty entry of a later leader"),
            (8, 40, 58, false, "a closed timestamp of a later leader"),
        ] {
            let (position, last_commit) = (Position(position), Some(Timestamp(last_commit)));
            let mut follower = survey(Role::Gateway, watermark, &[(0, 0, 0)]);
            follower.logs[0].last = None;
            follower.applied = vec![AppliedEntries { position, last_commit }];
            let mut surveys = BTreeMap::from([(1, voter.clone()), (7, follower)]);
            let checked = Plan::new(&surveys).check(&surveys);
            let refused = LogsBehind::NodesAhead { journal: 0, nodes: vec![7] };
            assert_eq!(checked.err(), (!is_accepted).then_some(refused), "{case}");
            surveys.remove(&1);
            assert_eq!(Plan::new(&surveys).check(&surveys), Err(LogsBehind::NoLog { journal: 0 }));
        }
    }

    /// The plan also chooses one cutoff timestamp for all journals.
    #[test]
    fn quorum_recovery_picks_the_most_advanced_replica_of_each_journal() {
        let mut surveys = BTreeMap::from([
            (2, survey(Role::Gateway, 10, &[(1, 90, 70), (2, 5, 30), (1, 7, 50)])),
            (4, survey(Role::Full, 20, &[(2, 80, 60), (2, 4, 25), (1, 7, 50)])),
        ]);
        let plan = Plan::new(&surveys);
        assert_eq!((&plan.sources[..], plan.cut, plan.term), (&[4, 2, 4][..], Timestamp(30), 2));
        // The recovery keeps all commits up to one timestamp, the cut. An idle journal's last
        // commit normally limits the cut. If a survivor's watermark is later than that commit, the
        // cut moves up to the watermark.
        surveys.get_mut(&2).expect("there").watermark = Timestamp(45);
        assert_eq!(Plan::new(&surveys).cut, Timestamp(45));
    }

    #[test]
    fn quorum_recovery_gives_each_survivor_a_different_raft_term() {
        let surveys = [(1, 3), (2, 9), (5, 4)]
            .map(|(node, index)| (node, survey(Role::Full, 0, &[(6, index, 0)])));
        let plan = Plan::new(&BTreeMap::from(surveys));
        assert_eq!([1, 2, 5].map(|own| plan.takeover(0, own).term), [7, 10, 9]);
    }

    #[test]
    fn quorum_recovery_counts_replicas_behind_the_trimmed_log_as_missing() {
        let mut only = survey(Role::Storage, 0, &[(1, 50, 0)]);
        only.logs[0].trimmed = Position(30);
        let surveys = BTreeMap::from([(1, only)]);
        let half = |start: u16, at| Replica {
            slots: StorageShard { start, end: start + SLOTS / 2 }.into(),
            positions: vec![Position(at)],
        };
        let missing = |replicas: &[Replica]| Plan::new(&surveys).missing_slots(&surveys, replicas);
        assert_eq!(missing(&[half(0, 40), half(SLOTS / 2, 30)]), 0);
        assert_eq!(missing(&[half(0, 40), half(SLOTS / 2, 29)]), usize::from(SLOTS / 2));
        assert_eq!(missing(&[]), usize::from(SLOTS));
    }
}
