//! Records the entries that journals deliver on every node, and checks that all nodes get the same
//! sequence. A node that follows by stream may lack user rows, but no commit and no system row.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::journal::{JournalEntry, Position};
use protocol::row_filter::RowFilter;
use protocol::slots::{SlotSet, slot_of};
use protocol::transaction::DecidedTransaction;
use protocol::{JournalId, Timestamp};

use crate::trace::Trace;

pub type Positions = BTreeMap<JournalId, Position>;

/// A shared handle to the record of the entries that the journals have delivered on all nodes.
#[derive(Clone)]
pub struct Delivered(Arc<Mutex<State>>);

struct State {
    trace: Trace,
    entries: BTreeMap<(JournalId, Position), Arc<JournalEntry>>,
    /// The last journal position delivered, keyed by node, incarnation (one start of the node's
    /// process) and journal.
    last: BTreeMap<(u64, u64, JournalId), Position>,
    /// Which node led a journal in a term.
    leaders: BTreeMap<(JournalId, u64), u64>,
    /// The term of each node's stored vote, and the incarnation that reported it.
    terms: BTreeMap<(u64, JournalId), (u64, u64)>,
    /// The nodes that have been replaced by an old copy, and so may have forgotten terms.
    old_copies: BTreeSet<u64>,
}

fn transactions(entry: &JournalEntry) -> &[DecidedTransaction] {
    match entry {
        JournalEntry::Transactions(all) => all,
        JournalEntry::Ceiling(_) => &[],
    }
}

fn slots_of(transaction: &DecidedTransaction) -> SlotSet {
    let added = transaction.row_deltas.iter().map(|row| &row.key[..]);
    transaction.writes.iter().map(|write| write.key).chain(added).filter_map(slot_of).collect()
}

impl Delivered {
    pub fn new(trace: Trace) -> Delivered {
        let (entries, last, leaders, terms, old_copies) = Default::default();
        Delivered(Arc::new(Mutex::new(State { trace, entries, last, leaders, terms, old_copies })))
    }

    pub fn note_old_copy(&self, node: u64) {
        self.0.lock().old_copies.insert(node);
    }

    /// Records delivered entries. Positions must be consecutive, and every node must get the same
    /// entry at a position. Returns the commits that lack rows, with the slots of those rows.
    pub fn take(
        &self,
        node: u64,
        incarnation: u64,
        journal: JournalId,
        entries: &[(Position, Arc<JournalEntry>)],
    ) -> Vec<(Timestamp, SlotSet)> {
        let (state, mut omitted) = (&mut *self.0.lock(), Vec::new());
        for (position, entry) in entries {
            let count = transactions(entry).len();
            let at = position.0;
            state
                .trace
                .line(format_args!("node {node} delivers {journal}@{at}, {count} transactions"));
            let last = state.last.insert((node, incarnation, journal), *position);
            if last.is_some_and(|last| last.0 + 1 != at) {
                let last = last.map_or(0, |last| last.0);
                state.trace.fault(format!(
                    "Logs: node {node} was given entry {at} of journal {journal} after entry {last}"
                ));
            }
            let first = state.entries.entry((journal, *position)).or_insert_with(|| entry.clone());
            if first == entry {
                continue;
            }
            let slots =
                transactions(entry).iter().fold(SlotSet::NONE, |all, one| all | slots_of(one));
            if (RowFilter { slots, ranges: Vec::new() }).apply(first) != *entry {
                state.trace.fault(format!(
                    "Logs: node {node} has another entry {at} of journal {journal} than others"
                ));
            }
            let whole = transactions(first).iter();
            omitted.extend(whole.map(|one| (one.tau_commit, slots_of(one) - slots)));
        }
        omitted
    }

    /// Records the whole entries that a member streams, which it may not have delivered itself yet.
    pub fn streamed(&self, journal: JournalId, entries: &[(Position, Arc<JournalEntry>)]) {
        let state = &mut *self.0.lock();
        for (position, entry) in entries {
            if state.entries.entry((journal, *position)).or_insert_with(|| entry.clone()) != entry {
                let at = position.0;
                state
                    .trace
                    .fault(format!("Logs: entry {at} of journal {journal} has two versions"));
            }
        }
    }

    /// The commits after `positions` with timestamps in `range`, in the order of the crossbar.
    pub fn commits(
        &self,
        positions: &Positions,
        range: std::ops::RangeInclusive<Timestamp>,
    ) -> Vec<DecidedTransaction> {
        let (state, mut commits) = (self.0.lock(), Vec::new());
        for (&journal, &after) in positions {
            for (_, entry) in state.entries.range((journal, after)..=(journal, Position(u64::MAX)))
            {
                let within =
                    transactions(entry).iter().filter(|one| range.contains(&one.tau_commit));
                commits.extend(within.cloned());
            }
        }
        commits.sort_by_key(|one| one.tau_commit);
        commits
    }

    /// Records that a node leads a journal. A term must have only one leader.
    pub fn lead(&self, node: u64, journal: JournalId, term: u64) {
        let state = &mut *self.0.lock();
        let known = state.leaders.insert((journal, term), node);
        match known {
            None => {
                state.trace.line(format_args!("node {node} leads {journal} in term {term}"));
                if term > 1 {
                    state.trace.mark("leader changed");
                }
            }
            Some(known) if known != node => {
                state.trace.fault(format!(
                    "Election: nodes {known} and {node} both lead journal {journal} in term {term}"
                ));
            }
            Some(_) => {}
        }
    }

    /// Records the term of a node's stored vote. A node that forgets it could vote twice in a term. A
    /// power loss may take a vote that was not synced yet, but none with which the node has led.
    pub fn store_term(&self, node: u64, incarnation: u64, journal: JournalId, term: u64) {
        let state = &mut *self.0.lock();
        let least = match state.terms.insert((node, journal), (term, incarnation)) {
            Some((before, reported_by)) if reported_by == incarnation => before,
            Some(_) | None if state.old_copies.contains(&node) => 0,
            Some(_) | None => {
                let mut terms = state.leaders.range((journal, 0)..=(journal, u64::MAX));
                terms.rfind(|(_, leader)| **leader == node).map_or(0, |((_, led), _)| *led)
            }
        };
        if term < least {
            state.trace.fault(format!(
                "Election: node {node} went back from term {least} to {term} in journal {journal}"
            ));
        }
    }

    /// All delivered entries, in order of journal and position, with only the transactions that
    /// satisfy `is_wanted`.
    pub fn entries(&self, is_wanted: impl Fn(&DecidedTransaction) -> bool) -> Vec<JournalEntry> {
        let mut entries: Vec<_> =
            self.0.lock().entries.values().map(|entry| (**entry).clone()).collect();
        for entry in &mut entries {
            if let JournalEntry::Transactions(all) = entry {
                all.retain(&is_wanted);
            }
        }
        entries
    }

    /// All delivered transactions, in order of journal and position.
    pub fn transactions(&self) -> Vec<DecidedTransaction> {
        self.0.lock().entries.values().flat_map(|entry| transactions(entry)).cloned().collect()
    }

    /// For each journal, the position of its last entry that holds transactions.
    pub fn last_transactions(&self) -> Positions {
        let state = self.0.lock();
        let entries = state
            .entries
            .iter()
            .filter(|(_, entry)| matches!(***entry, JournalEntry::Transactions(_)));
        entries.map(|(key, _)| *key).collect()
    }
}
