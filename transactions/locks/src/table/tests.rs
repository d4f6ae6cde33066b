//! Tests of the lock table in isolation: queues, releases, leases and random requests.

use std::assert_matches;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::message::{Choice, RowLock, Verdict};
use crate::mode::Mode;

const ALL: Range<u64> = 0..u64::MAX;

fn owner(process_id: i32) -> Owner {
    Owner { process_id, nonce: 0, database: 5 }
}

fn request(process_id: i32, sequence: u64, mode: Mode, keys: &str, wait: Wait) -> Acquire {
    let keys = keys.bytes().map(|key| Bytes::from(vec![key])).collect();
    Acquire { owner: owner(process_id), sequence, mode, keys, wait, since: 0, check_at: 0 }
}

fn ask(table: &mut LockTable, process_id: i32, mode: Mode, keys: &str, wait: Wait) -> Status {
    table.acquire(&request(process_id, 1, mode, keys, wait)).status
}

/// The grant tells the waiter the previous holder's commit timestamp.
#[test]
fn released_lock_goes_to_the_first_waiter() {
    let mut table = LockTable::new(1 << 20);
    assert_eq!(ask(&mut table, 1, Mode::Update, "b", Wait::No), Status::Granted);
    let batch = request(2, 1, Mode::Update, "abc", Wait::Queue);
    let queued = table.acquire(&batch);
    assert_eq!((queued.granted, queued.status), (1, Status::Queued(owner(1), 1)));
    ask(&mut table, 3, Mode::Update, "b", Wait::Queue);
    assert_eq!(table.acquire(&batch), queued, "a repeat keeps its place");
    table.release(owner(1), ALL, Timestamp(7));
    assert_eq!(table.take_woken(), [owner(2)]);
    let grant = Grant { granted: 3, horizon: Timestamp(7), status: Status::Granted };
    assert_eq!(table.acquire(&batch), grant);
}

/// A release frees only the requests whose sequence numbers are in the given range.
#[test]
fn partial_lock_release_keeps_the_owners_other_locks() {
    let mut table = LockTable::new(1 << 20);
    for (sequence, mode) in [(1, Mode::KeyShare), (2, Mode::Update), (3, Mode::NoKeyUpdate)] {
        table.acquire(&request(1, sequence, mode, "a", Wait::No));
    }
    table.release(owner(1), 2..3, Timestamp::ZERO);
    assert_eq!(ask(&mut table, 2, Mode::KeyShare, "a", Wait::No), Status::Granted);
    assert_eq!(ask(&mut table, 3, Mode::Share, "a", Wait::No), Status::Busy);
}

/// Only a current holder or a request with `Wait::Overtake` may bypass the queue.
#[test]
fn table_lock_requests_queue_behind_a_conflicting_waiter() {
    let mut table = LockTable::new(0);
    ask(&mut table, 1, Mode::AccessShare, "t", Wait::Queue);
    ask(&mut table, 2, Mode::AccessExclusive, "t", Wait::Queue);
    assert_eq!(ask(&mut table, 3, Mode::RowShare, "t", Wait::Queue), Status::Queued(owner(2), 1));
    assert_eq!(table.acquire(&request(1, 2, Mode::RowExclusive, "t", Wait::No)).granted, 1);
    assert_eq!(table.list(false)[1].waiting.as_ref().map(|wait| &wait.ahead[..]), Some(&[2][..]));
    assert_eq!(ask(&mut table, 3, Mode::RowShare, "t", Wait::Overtake), Status::Granted);
    assert_eq!(table.list(false).len(), 1);
    assert_eq!(ask(&mut table, 4, Mode::Update, "a", Wait::Queue), Status::Full);
}

#[test]
fn optional_lock_request_fails_as_busy_if_waiting_would_deadlock() {
    let mut table = LockTable::new(1 << 20);
    ask(&mut table, 1, Mode::Update, "a", Wait::No);
    ask(&mut table, 2, Mode::Update, "b", Wait::No);
    assert_matches!(ask(&mut table, 1, Mode::Update, "b", Wait::Optional), Status::Queued(..));
    assert_eq!(ask(&mut table, 2, Mode::Update, "a", Wait::Optional), Status::Busy);
}

#[test]
fn lock_expires_after_the_configured_lease_duration() {
    for ticks in [LEASE_TICKS - 2, LEASE_TICKS + 2] {
        let mut table = LockTable::new(1 << 20).with_lease_ticks(ticks);
        ask(&mut table, 1, Mode::KeyWrite, "a", Wait::No);
        assert_eq!((1..=ticks).find(|_| !table.tick(Timestamp(9)).is_empty()), Some(ticks));
    }
}

#[test]
fn lease_expires_unless_renewed() {
    let mut table = LockTable::new(1 << 20);
    ask(&mut table, 1, Mode::KeyWrite, "a", Wait::No);
    ask(&mut table, 2, Mode::Probe, "a", Wait::Queue);
    for tick in 1..=LEASE_TICKS {
        table.renew(owner(2));
        assert_eq!(table.tick(Timestamp(9)).len(), usize::from(tick == LEASE_TICKS));
    }
    assert_eq!(table.take_woken(), [owner(2)]);
    assert_eq!(table.acquire(&request(2, 1, Mode::Probe, "a", Wait::Queue)).horizon, Timestamp(9));
    assert!(table.locks.is_empty() && table.leases.is_empty());
}

/// Checks the rule for granting a lock directly, without the groups that make it fast.
fn assert_is_settled(lock: &Lock, seed: u64) {
    let conflicts = |one: &Claim, other: &Claim| {
        one.owner != other.owner && one.mode.conflicts_with(other.mode)
    };
    let is_held_against = |claim: &Claim| lock.holders().iter().any(|held| conflicts(held, claim));
    assert!(!lock.holders().iter().any(is_held_against), "seed {seed}");
    let waiters = lock.waiters_in_order();
    for (position, (_, Waiter { claim, wait, .. })) in waiters.iter().enumerate() {
        let passes = !claim.mode.is_for_table()
            || *wait == Wait::Overtake
            || lock.holders().iter().any(|held| held.owner == claim.owner);
        let is_behind = waiters[..position].iter().any(|(_, ahead)| conflicts(&ahead.claim, claim));
        assert!(is_held_against(claim) || !passes && is_behind, "seed {seed}");
    }
}

/// Sends random lock requests, and repeats and reorders them at random.
#[test]
fn random_lock_requests_keep_holders_compatible_and_leak_nothing() {
    const MODES: [[Mode; 4]; 2] = [
        [Mode::Probe, Mode::KeyShare, Mode::Share, Mode::KeyWrite],
        [Mode::AccessShare, Mode::RowExclusive, Mode::TableShare, Mode::AccessExclusive],
    ];
    const WAITS: [Wait; 5] = [Wait::No, Wait::Skip, Wait::Queue, Wait::Overtake, Wait::Optional];
    for seed in 0..50 {
        let (mut random, mut table) = (StdRng::seed_from_u64(seed), LockTable::new(2_000));
        for _ in 0..400 {
            let (process_id, sequence) = (random.random_range(0..5), random.random_range(0..8));
            let kind = sequence as usize % 2;
            let keys =
                [["a", "b", "ab", "ba"], ["s", "t", "st", "t"]][kind][random.random_range(0..4)];
            let (mode, wait) =
                (MODES[kind][sequence as usize / 2], WAITS[random.random_range(0..5)]);
            match random.random_range(0..10) {
                0 => drop(table.tick(Timestamp(1))),
                1..4 => table.release(
                    owner(process_id),
                    sequence..random.random_range(0..9),
                    Timestamp(1),
                ),
                _ => drop(table.acquire(&request(process_id, sequence, mode, keys, wait))),
            }
            table.locks.values().for_each(|lock| assert_is_settled(lock, seed));
        }
        (0..LEASE_TICKS).for_each(|_| drop(table.tick(Timestamp(1))));
        assert!(table.locks.is_empty() && table.leases.is_empty(), "seed {seed}");
        assert_eq!(table.held_bytes, 0, "seed {seed}");
    }
}

fn row_locks(keys: &str) -> Vec<RowLock> {
    let lock = |(sequence, key)| RowLock {
        key: Bytes::from(vec![key]),
        mode: Mode::Update,
        sequence,
        is_kept: true,
    };
    (1..).zip(keys.bytes()).map(lock).collect()
}

#[test]
fn request_for_all_locks_takes_none_if_one_is_busy() {
    let mut table = LockTable::new(1 << 20);
    ask(&mut table, 1, Mode::KeyShare, "b", Wait::No);
    let (held, mut locks) = (table.held_bytes(), row_locks("abc"));
    locks[1].is_kept = false;
    let refused = table.acquire_all(owner(2), &locks);
    assert_eq!((refused.status, refused.granted, table.held_bytes()), (Status::Busy, 1, held));
    table.release(owner(1), ALL, Timestamp(7));
    let grant = Grant { granted: 3, horizon: Timestamp(7), status: Status::Granted };
    assert_eq!(table.acquire_all(owner(2), &locks), grant);
    let statuses = ["a", "b", "c"].map(|key| ask(&mut table, 3, Mode::Update, key, Wait::No));
    assert_eq!(statuses, [Status::Busy, Status::Granted, Status::Busy]);
}

#[test]
fn choice_grants_the_first_candidates_that_are_free_and_unchanged() {
    use Verdict::{Busy, Granted, MayHaveChanged, NotExamined};
    let mut table = LockTable::new(64 << 20);
    for (key, tau) in [("b", 9), ("c", 5)] {
        ask(&mut table, 1, Mode::Update, key, Wait::No);
        table.release(owner(1), ALL, Timestamp(tau));
    }
    ask(&mut table, 1, Mode::Update, "a", Wait::No);
    let (candidates, since) = (row_locks("abcde"), Timestamp(5));
    let choice = Choice { owner: owner(2), candidates, count: 2, since, awaits_commits: false };
    let chosen = table.choose(&choice);
    assert_eq!(chosen.verdicts, [Busy, MayHaveChanged, Granted, Granted, NotExamined]);
    assert_eq!(chosen.horizon, Timestamp(9));
    assert_eq!(ask(&mut table, 3, Mode::Update, "be", Wait::No), Status::Granted);
    assert_eq!(ask(&mut table, 3, Mode::Update, "d", Wait::No), Status::Busy);
}

/// What a request that arrives at the time `latest` must wait for.
fn pass(table: &mut LockTable, key: &'static str, latest: u64) -> Option<Owner> {
    let arrival = Arrival { latest: Timestamp(latest), commits_announced: u64::MAX };
    table.pass_commits(owner(2), (&Bytes::from(key), Mode::Update), arrival)
}

/// Checks: K2
#[test]
fn request_releases_a_decided_commit_only_if_it_may_have_been_acknowledged() {
    let (mut table, id) = (LockTable::new(1 << 20), TransactionId(Default::default()));
    table.acquire_all(owner(1), &row_locks("a"));
    table.release_with_commit(owner(1), 2, id);
    table.decided(id, Timestamp(7));
    assert_eq!(pass(&mut table, "a", 6), None);
    assert_eq!(ask(&mut table, 2, Mode::Update, "a", Wait::No), Status::Busy);
    assert_eq!(pass(&mut table, "a", 7), None);
    let grant = table.acquire(&request(2, 1, Mode::Update, "a", Wait::No));
    assert_eq!((grant.status, grant.horizon), (Status::Granted, Timestamp(7)));
}

/// Checks: K4
#[test]
fn long_queue_is_listed_once_and_granted_in_order() {
    for mode in [Mode::Update, Mode::AccessExclusive] {
        let mut table = LockTable::new(1 << 20);
        for process_id in 0..=20_000 {
            ask(&mut table, process_id, mode, "a", Wait::Queue);
        }
        let queues = table.queues();
        assert_eq!(
            (queues.len(), queues[0].holders.len(), queues[0].waiters.len()),
            (1, 1, 20_000)
        );
        assert_eq!(crate::deadlock::search(&queues, |_| Vec::new()), []);
        for process_id in 0..20_000 {
            table.release(owner(process_id), ALL, Timestamp::ZERO);
            assert_eq!(table.take_woken(), [owner(process_id + 1)]);
        }
    }
}

#[test]
fn commit_releases_only_the_locks_of_its_own_transaction() {
    let mut table = LockTable::new(1 << 20);
    let mut ids = TransactionId(Default::default()).attempts();
    let (id, other) = (ids.next().unwrap(), ids.next().unwrap());
    table.acquire_all(owner(1), &row_locks("ab"));
    table.release_with_commit(owner(1), 2, id);
    assert_eq!([pass(&mut table, "a", 9), pass(&mut table, "b", 9)], [Some(owner(1)), None]);
    let waiter = request(2, 1, Mode::Update, "a", Wait::Queue);
    table.acquire(&waiter);
    table.committed(other, Timestamp(6));
    assert_eq!(table.take_woken(), []);
    table.committed(id, Timestamp(7));
    assert_eq!(table.take_woken(), [owner(2)]);
    assert_eq!(table.acquire(&waiter).horizon, Timestamp(7));
    assert_eq!(ask(&mut table, 3, Mode::Update, "b", Wait::No), Status::Busy);

    // A commit that never arrives is forgotten.
    table.release_with_commit(owner(1), 3, other);
    table.release(owner(1), ALL, Timestamp::ZERO);
    table.tick(Timestamp(8));
    assert!(!table.awaits_commits());
}

#[test]
fn decided_commit_releases_its_locks_only_if_a_session_waits() {
    let (mut table, id) = (LockTable::new(1 << 20), TransactionId(Default::default()));
    table.acquire_all(owner(1), &row_locks("a"));
    table.release_with_commit(owner(1), 2, id);
    table.decided(id, Timestamp(7));
    assert_eq!(ask(&mut table, 3, Mode::Update, "a", Wait::No), Status::Busy);
    let waiter = request(2, 1, Mode::Update, "a", Wait::Queue);
    table.acquire(&waiter);
    table.decided(id, Timestamp(7));
    assert_eq!(table.take_woken(), [owner(2)]);
    assert_eq!(table.acquire(&waiter).horizon, Timestamp(7));
}
