//! Checks the record of the `large` workload. Of the protocol it knows only that a transaction takes
//! effect when the journals have its final commit request.
//!
//! | checker | requires |
//! | --- | --- |
//! | `Outcomes` | at most one attempt commits, and every answer that a client got is true |
//! | `Rows` | a read returns the writes of exactly the transactions that had committed |
//! | `Conflicts` | no transaction commits after a conflicting one that its snapshot lacks |

use std::collections::BTreeMap;

use bytes::Bytes;
use commit::claim::Claim;
use commit::staged::state::{Phase, State};
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, STAGED_TABLE, prefix};
use protocol::storage::StoredRow;
use protocol::transaction::ConflictClass::{self, Delta, Exclusive, KeyShare, NonKeyUpdate, Read};
use protocol::transaction::{DecidedTransaction, RangeCheck, SchemaUse};

use super::{Record, Told, Transaction, work};
use crate::trace::Trace;

/// A transaction that has committed.
struct Committed<'a> {
    place: usize,
    at: Timestamp,
    transaction: &'a Transaction,
}

/// The versions of each key, oldest first.
#[derive(Default)]
struct Versions(BTreeMap<Bytes, Vec<(Timestamp, Option<Bytes>)>>);

impl Versions {
    fn of(committed: &[Committed<'_>]) -> Versions {
        let mut versions = Versions::default();
        for Committed { at, transaction: Transaction { intent, .. }, .. } in committed {
            let ahead = intent.ahead.iter().map(|row| (&row.key, Some(row.value.clone())));
            let writes =
                intent.claims.iter().filter_map(|one| Some((&one.key, one.write.clone()?)));
            for (key, value) in ahead.chain(writes) {
                versions.0.entry(key.clone()).or_default().push((*at, value));
            }
        }
        versions
    }

    fn rows(&self, range: &RangeCheck, tau: Timestamp) -> Vec<StoredRow> {
        let row = |(key, versions): (&Bytes, &Vec<(Timestamp, Option<Bytes>)>)| {
            let (_, value) = versions.iter().rfind(|(at, _)| *at <= tau)?;
            Some(StoredRow { key: key.clone(), value: value.clone()? })
        };
        self.0.range(range.start.clone()..range.end.clone()).filter_map(row).collect()
    }
}

/// Checks the whole record. `journals` has every transaction that the journals have committed.
pub fn judge(record: &Record, journals: &[DecidedTransaction], trace: &Trace) {
    mark_phases(journals, trace);
    check_outcomes(record, journals, trace);
    check_rows(record, journals, Timestamp::MAX, trace);
}

/// Checks a running simulation up to its latest read, below which the journals are complete.
pub fn judge_so_far(record: &Record, journals: &[DecidedTransaction], trace: &Trace) {
    let latest = record.reads.iter().map(|read| read.tau).max();
    check_rows(record, journals, latest.unwrap_or(Timestamp::ZERO), trace);
}

/// Each transaction of the record, with those of its attempts that the journals have.
fn attempts<'a, 'b>(
    record: &'a Record,
    journals: &'b [DecidedTransaction],
) -> impl Iterator<Item = (usize, &'a Transaction, Vec<&'b DecidedTransaction>)> {
    let by_id: BTreeMap<_, _> = journals.iter().map(|one| (one.id, one)).collect();
    record.transactions.iter().enumerate().map(move |(place, transaction)| {
        let found = transaction.id.attempts().filter_map(|id| by_id.get(&id).copied());
        (place, transaction, found.collect())
    })
}

fn check_rows(record: &Record, journals: &[DecidedTransaction], up_to: Timestamp, trace: &Trace) {
    let committed = attempts(record, journals).filter_map(|(place, transaction, found)| {
        Some(Committed { place, at: found.first()?.tau_commit, transaction })
    });
    let mut committed: Vec<_> = committed.filter(|one| one.at <= up_to).collect();
    committed.sort_by_key(|one| one.at);
    let versions = Versions::of(&committed);
    for read in &record.reads {
        let (expected, node, tau) = (versions.rows(&read.range, read.tau), read.node, read.tau);
        let absent = expected.iter().find(|row| !read.rows.contains(row));
        let extra = read.rows.iter().find(|row| !expected.contains(row));
        if read.rows != expected {
            trace.fault(format!("Rows: node {node} at {tau} lacks {absent:?} and has {extra:?}"));
        }
    }
    for (count, one) in committed.iter().enumerate() {
        let (place, snapshot) = (one.place, one.transaction.snapshot);
        let unseen = committed[..count].iter().filter(|other| other.at > snapshot);
        for other in unseen.filter(|other| conflicts(one.transaction, other.transaction)) {
            trace.fault(format!("Conflicts: L{place} commits after L{}", other.place));
        }
        if !reads_still_hold(one, &versions) {
            trace.fault(format!("Conflicts: L{place} commits although what it read has changed"));
        }
    }
}

fn check_outcomes(record: &Record, journals: &[DecidedTransaction], trace: &Trace) {
    for (place, transaction, found) in attempts(record, journals) {
        let at = found.first().map(|decided| decided.tau_commit);
        let is_true = |told: &Told| match told {
            Told::CommittedAt(tau) => at == Some(*tau),
            Told::Committed => at.is_some(),
            Told::NotCommitted => at.is_none(),
            Told::Unknown => true,
        };
        if found.len() > 1 || !transaction.told.iter().all(is_true) {
            let (count, told) = (found.len(), &transaction.told);
            trace.fault(format!(
                "Outcomes: L{place} has {count} commits, but was reported {told:?}"
            ));
        }
        let Some(decided) = found.first() else { continue };
        if decided.tau_start > transaction.snapshot {
            trace.mark("large: revalidated");
        }
        if !transaction.intent.ahead.is_empty() {
            trace.mark("large: committed ahead");
        }
    }
}

/// Whether `earlier` rules out a commit of `later`, whose snapshot does not have it.
fn conflicts(later: &Transaction, earlier: &Transaction) -> bool {
    let (later, earlier) = (&later.intent, &earlier.intent);
    let locked = later.claims.iter().filter_map(|claim| Some((&claim.key, claim.class?)));
    let mut used = locked.chain(later.read_keys.iter().map(|key| (key, Read)));
    let mut defined = earlier.schema.iter().filter(|used| used.concerns_all_shards());
    used.any(|(key, class)| earlier.claims.iter().any(|one| one.key == key && excludes(one, class)))
        || defined.any(|defined| later.schema.iter().any(|used| used.table() == defined.table()))
}

/// The table of conflict classes in `docs/internals/commit-protocol.md`. A key-share lock survives
/// the deletion of its row if the row is inserted again; [`reads_still_hold`] checks that case.
fn excludes(earlier: &Claim, later: ConflictClass) -> bool {
    match later {
        Exclusive => true,
        NonKeyUpdate | Read => earlier.class != Some(KeyShare),
        Delta => matches!(earlier.class, Some(Exclusive | NonKeyUpdate)),
        KeyShare => earlier.class == Some(Exclusive) && earlier.write.is_none(),
    }
}

fn reads_still_hold(committed: &Committed<'_>, versions: &Versions) -> bool {
    let Transaction { snapshot, intent, .. } = committed.transaction;
    let then = |range: &RangeCheck| versions.rows(range, *snapshot);
    let now = |range: &RangeCheck| versions.rows(range, committed.at.previous());
    let tables =
        intent.schema.iter().filter(|used| matches!(used, SchemaUse::DefinitionAndRows(_)));
    let tables = tables.map(|used| work::all_rows(used.table()));
    let exists = |claim: &Claim| {
        let end = [&claim.key[..], &[0]].concat().into();
        !now(&RangeCheck { start: claim.key.clone(), end }).is_empty()
    };
    let has_no_new_entry = |range: &RangeCheck| {
        let known: Vec<_> =
            then(range).iter().map(|entry| work::indexed_part(&entry.key)).collect();
        now(range).iter().all(|entry| known.contains(&work::indexed_part(&entry.key)))
    };
    intent.ranges.iter().cloned().chain(tables).all(|range| then(&range) == now(&range))
        && intent.claims.iter().filter(|claim| claim.class == Some(KeyShare)).all(exists)
        && intent.gaps.iter().all(|gap| has_no_new_entry(&gap.range))
}

/// Counts the large transactions that have passed through the rarer phases.
fn mark_phases(journals: &[DecidedTransaction], trace: &Trace) {
    let (start, mut phases) = (prefix(STAGED_TABLE, PRIMARY_INDEX), BTreeMap::new());
    for decided in journals {
        let rows = decided.writes.system_writes().filter(|write| write.key.starts_with(&start));
        for state in rows.filter_map(|write| State::decode(write.value?).ok()) {
            if phases.insert(state.id, state.phase) == Some(state.phase) {
                continue;
            }
            match state.phase {
                Phase::Inserting => trace.mark("large: inserted in place"),
                Phase::Undoing => trace.mark("large: inserted in place and undone"),
                Phase::Aborted => trace.mark("large: aborted"),
                Phase::Staging | Phase::Prepared | Phase::Published => {}
            }
        }
    }
}
