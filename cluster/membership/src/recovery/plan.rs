//! Plans how the survivors continue after the loss of a majority, as a pure function of their logs
//! and storage.
//!
//! Each journal continues from its most advanced log, which has every entry that any survivor has
//! applied. The logs end at different times, and a commit at the end of one may have read a commit
//! that is missing from another. So all journals are cut at one timestamp, up to which all of them
//! are known to be complete. That timestamp is the later of:
//!
//! - the highest watermark of any survivor, since that node has applied all commits up to it;
//! - the earliest of the journals' last commits, since a journal is ordered by commit timestamp.
//!
//! A commit over several shards is in one entry of one journal, so it is kept or dropped as a
//! whole. No survivor's storage is past the cut, so none has to be rolled back.

use std::collections::{BTreeMap, BTreeSet};

use journal::recovery::{LogSummary, Takeover};
use protocol::Timestamp;
use protocol::journal::Position;
use protocol::slots::SlotSet;
use serde::{Deserialize, Serialize};

use crate::Role;

/// One survivor's role, watermark and logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    pub role: Role,
    pub watermark: Timestamp,
    /// A summary of each journal's log, indexed by journal.
    pub logs: Vec<LogSummary>,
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
        Plan {
            cut: logged.max(applied).unwrap_or_default(),
            term: terms.max().unwrap_or(0),
            survivors: surveys.keys().copied().collect(),
            sources,
        }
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
        Survey { role, watermark: Timestamp(watermark), logs: logs.iter().map(log).collect() }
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
