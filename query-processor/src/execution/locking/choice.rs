//! Lets the leaders choose the rows of SKIP LOCKED.
//!
//! By the time a request from another region arrives, nearer workers have taken the first rows of its
//! snapshot. So the statement offers many rows, and the leader grants the first ones that are free and
//! that it does not suspect of having changed. The leader knows no rows, only when their locks were
//! released, by a hash of the key. The statement therefore checks in storage, and asks again for the
//! suspected rows that have not changed.

use std::collections::HashSet;

use bytes::Bytes;
use executor::locking::{ChosenRows, Locks};
use locks::{Choice, Mode, RowLock, Verdict};
use protocol::{Feature, Timestamp};
use types::SqlResult;

use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::rows::{changed_keys, conflict_on, note_locked};
use crate::execution::locking::waits::{
    await_answer, block_on_lock, catch_up_with_holders, has_regions, lock_handle,
};

/// How many rows SKIP LOCKED first offers beyond those that it needs, in a cluster with one region and
/// with several.
const SPARE_ROWS: usize = 3;
const SPARE_ROWS_BETWEEN_REGIONS: usize = 64;

#[derive(Clone, Copy)]
struct Answer {
    sequence: u64,
    verdict: Verdict,
}

/// See [`Locks::spare_rows`].
pub(super) fn spare_rows(environment: &StatementEnvironment) -> Option<usize> {
    let services = &environment.services;
    (services.node.others_commit() && services.has(Feature::StatementLocks))
        .then(|| if has_regions(services) { SPARE_ROWS_BETWEEN_REGIONS } else { SPARE_ROWS })
}

/// See [`Locks::choose_rows`].
pub(super) fn choose_rows(
    environment: &StatementEnvironment,
    keys: &[Bytes],
    mode: Mode,
    count: usize,
) -> SqlResult<Option<ChosenRows>> {
    let skips_changed = environment.locks_writes() == environment.reads_latest();
    let since = if skips_changed { environment.snapshot() } else { Timestamp::MAX };
    let mut answers = ask(environment, keys, mode, count, since)?;
    let mut changed = changed_rows(environment, keys, mode, &answers)?;
    let is_unchanged =
        |at: &usize| answers[*at].verdict == Verdict::MayHaveChanged && !changed.contains(at);
    let unchanged: Vec<usize> = (0..keys.len()).filter(is_unchanged).collect();
    if !unchanged.is_empty() {
        let again: Vec<Bytes> = unchanged.iter().map(|at| keys[*at].clone()).collect();
        let second = ask(environment, &again, mode, count, Timestamp::MAX)?;
        unchanged.into_iter().zip(second).for_each(|(at, answer)| answers[at] = answer);
        // The snapshot may have moved, and COMMIT validates the rows only from there on.
        changed = changed_rows(environment, keys, mode, &answers)?;
    }
    let mut chosen = ChosenRows { locked: Vec::new(), examined: 0 };
    for (position, answer) in answers.iter().enumerate() {
        match answer.verdict {
            _ if chosen.locked.len() == count => break,
            Verdict::NotExamined => break,
            Verdict::Granted if !changed.contains(&position) => chosen.locked.push(position),
            Verdict::Granted if !skips_changed => {
                return Err(conflict_on(environment, &keys[position]));
            }
            Verdict::Granted | Verdict::Busy | Verdict::MayHaveChanged => {}
        }
        chosen.examined += 1;
    }
    release_surplus(environment, &answers, &chosen.locked);
    let locked: Vec<Bytes> = chosen.locked.iter().map(|at| keys[*at].clone()).collect();
    environment.transaction.locks.add(&locked, mode);
    note_locked(environment, locked.into(), mode);
    Ok(Some(chosen).filter(|chosen| chosen.examined > 0))
}

/// Locks a row for NOWAIT in a cluster with several regions, where a lock can outlast the reply to its
/// holder's COMMIT. Returns whether the lock was free, or `None` if the caller must request it.
pub(super) fn lock_unless_busy(
    environment: &StatementEnvironment,
    keys: &[Bytes],
    mode: Mode,
) -> SqlResult<Option<bool>> {
    let (services, held) = (&environment.services, &environment.transaction.locks);
    let [key] = keys else { return Ok(None) };
    if !has_regions(services)
        || !services.has(Feature::StatementLocks)
        || !held.has_room()
        || held.holds(key, mode)
    {
        return Ok(None);
    }
    Ok(match ask(environment, keys, mode, 1, Timestamp::MAX)?[0].verdict {
        Verdict::Granted => {
            held.add(keys, mode);
            Some(true)
        }
        Verdict::Busy => Some(false),
        Verdict::MayHaveChanged | Verdict::NotExamined => None,
    })
}

/// Sends one request, and returns an answer for each key. On return, storage has applied the commits
/// of the earlier holders of the keys that were free.
fn ask(
    environment: &StatementEnvironment,
    keys: &[Bytes],
    mode: Mode,
    count: usize,
    since: Timestamp,
) -> SqlResult<Vec<Answer>> {
    let (handle, transaction) = (lock_handle(environment), &environment.transaction);
    let first = handle.next_sequence();
    let candidate = |key: &Bytes| RowLock {
        key: key.clone(),
        mode,
        sequence: handle.new_sequence(),
        is_kept: true,
    };
    let (owner, candidates) = (handle.owner(), keys.iter().map(candidate).collect());
    let choice = Choice { owner, candidates, count, since, awaits_commits: true };
    let verdicts = block_on_lock(&environment.services, async {
        let Some(chosen) = await_answer(environment, handle.choose(choice), None).await? else {
            transaction.locks.withdraw(first..handle.next_sequence());
            return Ok(vec![Verdict::NotExamined; keys.len()]);
        };
        transaction.locks.raise_horizon(chosen.horizon);
        catch_up_with_holders(&environment.services, transaction).await.map(|()| chosen.verdicts)
    })?;
    Ok((first..).zip(verdicts).map(|(sequence, verdict)| Answer { sequence, verdict }).collect())
}

/// The positions of the free rows that have changed since the statement's snapshot.
fn changed_rows(
    environment: &StatementEnvironment,
    keys: &[Bytes],
    mode: Mode,
    answers: &[Answer],
) -> SqlResult<HashSet<usize>> {
    let is_free =
        |at: &usize| matches!(answers[*at].verdict, Verdict::Granted | Verdict::MayHaveChanged);
    let positions: Vec<usize> = (0..keys.len()).filter(is_free).collect();
    let free: Vec<Bytes> = positions.iter().map(|at| keys[*at].clone()).collect();
    Ok(changed_keys(environment, &free, mode)?.iter().map(|one| positions[one.position]).collect())
}

/// Releases the granted locks that are not at the positions `kept`.
fn release_surplus(environment: &StatementEnvironment, answers: &[Answer], kept: &[usize]) {
    let is_kept = |position: usize| kept.binary_search(&position).is_ok();
    let granted = answers.iter().enumerate().filter(|(_, one)| one.verdict == Verdict::Granted);
    let mut granted: Vec<_> = granted.map(|(at, one)| (one.sequence, is_kept(at))).collect();
    granted.sort_unstable();
    for run in granted.chunk_by(|one, next| one.1 == next.1).filter(|run| !run[0].1) {
        environment.transaction.locks.withdraw(run[0].0..run[run.len() - 1].0 + 1);
    }
}
