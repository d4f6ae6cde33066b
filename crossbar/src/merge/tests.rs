//! Tests of the merge. Checks: I2.

use std::assert_matches;

use super::*;
use protocol::TransactionId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

fn transaction(tau: u64) -> DecidedTransaction {
    DecidedTransaction {
        id: TransactionId(Uuid::from_u128(u128::from(tau))),
        tau_start: Timestamp(tau - 1),
        tau_commit: Timestamp(tau),
        writes: Default::default(),
        row_deltas: Vec::new(),
    }
}

fn entry(taus: &[u64]) -> Arc<JournalEntry> {
    Arc::new(JournalEntry::Transactions(taus.iter().map(|tau| transaction(*tau)).collect()))
}

fn journals(count: u32) -> BTreeMap<JournalId, Position> {
    (0..count).map(|journal| (JournalId(journal), Position(0))).collect()
}

fn closed(journal: u32, up_to: u64, after: u64) -> ClosedTimestamp {
    ClosedTimestamp { journal: JournalId(journal), up_to: Timestamp(up_to), after: Position(after) }
}

fn taus(delivery: &Delivery) -> Vec<u64> {
    delivery.transactions.iter().map(|one| one.tau_commit.0).collect()
}

#[test]
fn watermark_waits_for_the_slowest_journal() {
    let mut merge = Merge::new(&journals(2), Timestamp(100));
    merge.deliver(JournalId(0), Position(1), entry(&[110, 120])).expect("valid");
    assert!(merge.release().is_none());
    assert_eq!(merge.behind(Timestamp(120)).collect::<Vec<_>>(), vec![JournalId(1)]);
    merge.close(closed(1, 115, 0)).expect("valid");
    let delivery = merge.release().expect("the watermark moves");
    assert_eq!((taus(&delivery), delivery.watermark), (vec![110], Timestamp(115)));
    // The first entry of journal 0 also holds a commit above the watermark, so that journal's
    // delivered position does not advance yet.
    assert_eq!(delivery.positions[0], (JournalId(0), Position(0)));
    merge.close(closed(1, 130, 0)).expect("valid");
    let delivery = merge.release().expect("the watermark moves");
    assert_eq!((taus(&delivery), delivery.watermark), (vec![120], Timestamp(120)));
    assert_eq!(delivery.positions[0], (JournalId(0), Position(1)));
}

/// The watermark advances to a closed timestamp only after the preceding entries have arrived.
#[test]
fn closed_timestamp_waits_for_earlier_journal_entries() {
    let mut merge = Merge::new(&journals(1), Timestamp(100));
    merge.close(closed(0, 200, 2)).expect("valid");
    assert!(merge.release().is_none());
    assert!(merge.has_closed(JournalId(0), Timestamp(200)), "no further request is needed");
    merge.deliver(JournalId(0), Position(1), entry(&[150])).expect("valid");
    assert_eq!(merge.release().expect("moves").watermark, Timestamp(150));
    let ceiling = Arc::new(JournalEntry::Ceiling(Timestamp(300)));
    merge.deliver(JournalId(0), Position(2), ceiling).expect("valid");
    let delivery = merge.release().expect("moves");
    assert_eq!(delivery.watermark, Timestamp(200));
    assert_eq!(delivery.positions, vec![(JournalId(0), Position(2))]);
}

/// A shard's leader can push a closed timestamp to the crossbar while earlier commits are still in
/// flight. The watermark must advance to that timestamp only after those commits have arrived.
#[test]
fn pushed_closed_timestamp_waits_for_in_flight_commits() {
    let mut merge = Merge::new(&journals(1), Timestamp(100));
    let pushed = |up_to, after, in_flight_up_to| PushedClosedTimestamp {
        closed: closed(0, up_to, after),
        in_flight_up_to: Timestamp(in_flight_up_to),
    };
    merge.close_pushed(pushed(140, 0, 0)).expect("valid");
    assert_eq!(merge.release().expect("nothing is in flight").watermark, Timestamp(140));
    merge.close_pushed(pushed(200, 0, 160)).expect("valid");
    merge.close_pushed(pushed(220, 0, 210)).expect("valid");
    assert!(merge.release().is_none(), "the commit at 160 has not arrived");
    merge.deliver(JournalId(0), Position(1), entry(&[150, 160])).expect("valid");
    let delivery = merge.release().expect("moves");
    assert_eq!((taus(&delivery), delivery.watermark), (vec![150, 160], Timestamp(200)));
    // The commit that was in flight at timestamp 210 never arrives, because its leader failed. The
    // next leader commits at 300, above every timestamp that was closed.
    merge.deliver(JournalId(0), Position(2), entry(&[300])).expect("valid");
    assert_eq!(merge.release().expect("moves").watermark, Timestamp(300));
}

#[test]
fn merge_skips_already_applied_transactions_of_an_entry_after_restart() {
    let start = BTreeMap::from([(JournalId(0), Position(6)), (JournalId(1), Position(0))]);
    let mut merge = Merge::new(&start, Timestamp(100));
    merge.deliver(JournalId(0), Position(7), entry(&[90, 110])).expect("valid");
    merge.close(closed(1, 500, 0)).expect("valid");
    let delivery = merge.release().expect("moves");
    assert_eq!(taus(&delivery), vec![110]);
    assert_eq!(delivery.positions[0], (JournalId(0), Position(7)));
    let again = merge.deliver(JournalId(0), Position(8), entry(&[105]));
    assert_matches!(again, Err(MergeError::CommitBelowComplete { .. }));
}

#[test]
fn merge_rejects_invalid_journal_input() {
    let mut merge = Merge::new(&journals(1), Timestamp(100));
    merge.close(closed(0, 200, 0)).expect("valid");
    // Deliver a commit between the initial watermark (100) and the closed timestamp (200), which is
    // an error. A commit at or below the initial watermark would only be skipped as already
    // applied.
    assert_matches!(
        merge.deliver(JournalId(0), Position(1), entry(&[150])),
        Err(MergeError::CommitBelowComplete { .. })
    );
    merge.deliver(JournalId(0), Position(2), entry(&[201])).expect("valid");
    assert_matches!(
        merge.deliver(JournalId(0), Position(2), entry(&[300])),
        Err(MergeError::OutOfOrder { .. })
    );
    assert_matches!(
        merge.deliver(JournalId(9), Position(1), entry(&[300])),
        Err(MergeError::UnknownJournal { .. })
    );
}

/// One message from a journal.
enum Step {
    Entry(Position, Arc<JournalEntry>),
    ClosedTimestamp(ClosedTimestamp),
}

fn random_journals(random: &mut StdRng, count: u32) -> Vec<VecDeque<Step>> {
    (0..count)
        .map(|journal| {
            let mut steps = VecDeque::new();
            let (mut tau, mut position) = (100, 0);
            for _ in 0..random.random_range(5..60) {
                if random.random_bool(0.3) {
                    tau += random.random_range(1..50);
                    steps.push_back(Step::ClosedTimestamp(closed(journal, tau, position)));
                } else {
                    let taus: Vec<u64> = (0..random.random_range(1..4))
                        .map(|_| {
                            tau += random.random_range(1..20);
                            tau
                        })
                        .collect();
                    position += 1;
                    steps.push_back(Step::Entry(Position(position), entry(&taus)));
                }
            }
            steps.push_back(Step::ClosedTimestamp(closed(journal, 100_000, position)));
            steps
        })
        .collect()
}

fn merged(queues: &[VecDeque<Step>], random: &mut StdRng) -> Vec<(u64, JournalId)> {
    let mut merge = Merge::new(&journals(queues.len() as u32), Timestamp(100));
    let mut entries: Vec<usize> = vec![0; queues.len()];
    let mut closes: Vec<usize> = vec![0; queues.len()];
    let mut history = Vec::new();
    let mut last = Timestamp(100);
    loop {
        // Entries arrive in order, and so do closed timestamps, but the two interleave arbitrarily.
        let mut open = Vec::new();
        for (queue, steps) in queues.iter().enumerate() {
            for (next, is_entry) in [(entries[queue], true), (closes[queue], false)] {
                let found = steps
                    .iter()
                    .enumerate()
                    .skip(next)
                    .find(|(_, step)| matches!(step, Step::Entry(..)) == is_entry);
                if let Some((index, _)) = found {
                    open.push((queue, index, is_entry));
                }
            }
        }
        if open.is_empty() {
            break;
        }
        let (queue, index, is_entry) = open[random.random_range(0..open.len())];
        if is_entry {
            entries[queue] = index + 1;
        } else {
            closes[queue] = index + 1;
        }
        match &queues[queue][index] {
            Step::Entry(position, entry) => {
                merge.deliver(JournalId(queue as u32), *position, entry.clone()).expect("valid");
            }
            Step::ClosedTimestamp(closed) => merge.close(*closed).expect("valid"),
        }
        if let Some(delivery) = merge.release() {
            assert!(delivery.watermark > last);
            for one in &delivery.transactions {
                assert!(one.tau_commit > last && one.tau_commit <= delivery.watermark);
                history.push((one.tau_commit.0, one.journal));
            }
            last = delivery.watermark;
        }
    }
    assert_eq!((merge.buffered(), last), (0, Timestamp(100_000)));
    history
}

/// Checks: I2 — the merged order depends on the journals' contents, not on arrival order.
#[test]
fn merged_history_is_independent_of_arrival_order() {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().expect("SEED is a number"));
    eprintln!("SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    for _ in 0..100 {
        let count = random.random_range(1..6);
        let queues = random_journals(&mut random, count);
        let history = merged(&queues, &mut random);
        assert!(history.is_sorted());
        let all: usize = queues
            .iter()
            .flatten()
            .map(|step| match step {
                Step::Entry(_, entry) => transactions(entry).len(),
                Step::ClosedTimestamp(_) => 0,
            })
            .sum();
        assert_eq!(history.len(), all, "nothing is lost or doubled");
        for _ in 0..5 {
            assert_eq!(merged(&queues, &mut random), history);
        }
    }
}

#[test]
fn newest_commit_timestamp_ignores_ceiling_entries() {
    let mut merge = Merge::new(&journals(2), Timestamp(100));
    merge.deliver(JournalId(0), Position(1), entry(&[110])).expect("valid");
    let ceiling = Arc::new(JournalEntry::Ceiling(Timestamp(300)));
    merge.deliver(JournalId(0), Position(2), ceiling).expect("valid");
    assert_eq!(merge.newest(), Timestamp(110));
}
