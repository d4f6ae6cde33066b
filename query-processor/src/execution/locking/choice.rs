//! Lets the leaders choose the rows of SKIP LOCKED, and takes the locks of NOWAIT together.
//!
//! By the time a request from another region arrives, nearer workers have taken the first rows of its
//! snapshot. So the statement offers many rows, and the leader grants the first ones that are free and
//! that it does not suspect of having changed. The leader knows no rows, only when their locks were
//! released, by a hash of the key. The statement therefore checks in storage, and asks again for the
//! suspected rows that have not changed.
//!
//! The row of a join has a key in each locked table. Each further table is asked afterwards, for the rows
//! that the earlier ones have granted. Otherwise two sessions could each get a part of a row, and skip it.

use std::collections::HashSet;

use bytes::Bytes;
use executor::locking::{ChosenRows, Locks, OfferedKeys};
use locks::{Choice, Handle, Mode, RowLock, Status, Verdict};
use protocol::Timestamp;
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
    /// Whether the key is free, and its row has changed since the statement's snapshot.
    has_changed: bool,
}

impl Answer {
    const NONE: Answer = Answer { sequence: 0, verdict: Verdict::NotExamined, has_changed: false };

    fn is_locked(&self) -> bool {
        self.verdict == Verdict::Granted && !self.has_changed
    }

    fn is_free(&self) -> bool {
        matches!(self.verdict, Verdict::Granted | Verdict::MayHaveChanged)
    }

    fn is_skipped(&self) -> bool {
        self.verdict == Verdict::Busy || self.has_changed
    }
}

/// See [`Locks::spare_rows`].
pub(super) fn spare_rows(environment: &StatementEnvironment) -> Option<usize> {
    let services = &environment.services;
    services
        .node
        .others_commit()
        .then(|| if has_regions(services) { SPARE_ROWS_BETWEEN_REGIONS } else { SPARE_ROWS })
}

/// See [`Locks::choose_rows`].
pub(super) fn choose_rows(
    environment: &StatementEnvironment,
    tables: &[OfferedKeys],
    count: usize,
) -> SqlResult<Option<ChosenRows>> {
    let skips_changed = environment.locks_writes() == environment.reads_latest();
    let accepts_changes = tables.iter().all(|table| table.accepts_changes);
    let since =
        if skips_changed && !accepts_changes { environment.snapshot() } else { Timestamp::MAX };
    let rows = tables.first().map_or(0, |first| first.keys.len());
    let mut answers = vec![vec![Answer::NONE; rows]; tables.len()];
    let ask_for = |answers: &mut [Vec<Answer>],
                   table: usize,
                   rows: Vec<usize>,
                   since: Timestamp|
     -> SqlResult<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let OfferedKeys { keys, mode, .. } = keys_at(&tables[table], &rows);
        for (row, answer) in rows.into_iter().zip(ask(environment, &keys, mode, count, since)?) {
            answers[table][row] = answer;
        }
        share_busy_verdicts(&tables[table].keys, &mut answers[table]);
        // The snapshot may have moved, and COMMIT validates the rows only from there on.
        if accepts_changes { Ok(()) } else { find_changes(environment, tables, answers) }
    };
    ask_for(&mut answers, 0, (0..rows).collect(), since)?;
    let is_suspected = |row: &usize| {
        answers[0][*row].verdict == Verdict::MayHaveChanged && !answers[0][*row].has_changed
    };
    let suspected = (0..rows).filter(is_suspected).collect();
    ask_for(&mut answers, 0, suspected, Timestamp::MAX)?;
    for table in 1..tables.len() {
        let is_locked = |row: &usize| answers[..table].iter().all(|one| one[*row].is_locked());
        let locked = (0..rows).filter(is_locked).take(count).collect();
        ask_for(&mut answers, table, locked, Timestamp::MAX)?;
    }
    let mut chosen = ChosenRows { locked: Vec::new(), examined: 0 };
    while chosen.locked.len() < count && chosen.examined < rows {
        let row = chosen.examined;
        let parts = || answers.iter().map(|table| table[row]);
        if let Some(table) = parts().position(|part| part.is_skipped()) {
            if answers[table][row].has_changed && !skips_changed {
                return Err(conflict_on(environment, &tables[table].keys[row]));
            }
        } else if parts().all(|part| part.verdict == Verdict::Granted) {
            chosen.locked.push(row);
        } else {
            break;
        }
        chosen.examined += 1;
    }
    release_surplus(environment, &answers, &chosen.locked);
    for table in tables {
        let OfferedKeys { keys, mode, .. } = keys_at(table, &chosen.locked);
        environment.transaction.locks.add(&keys, mode);
        note_locked(environment, keys.into(), mode);
    }
    Ok(Some(chosen).filter(|chosen| chosen.examined > 0))
}

/// Skips all rows with a key that is busy in one of them, such as the jobs of a locked parent row.
fn share_busy_verdicts(keys: &[Bytes], answers: &mut [Answer]) {
    let busy = keys.iter().zip(answers.iter()).filter(|(_, one)| one.verdict == Verdict::Busy);
    let busy: HashSet<&Bytes> = busy.map(|(key, _)| key).collect();
    for (key, answer) in keys.iter().zip(answers.iter_mut()) {
        if answer.verdict == Verdict::NotExamined && busy.contains(key) {
            answer.verdict = Verdict::Busy;
        }
    }
}

fn keys_at(table: &OfferedKeys, rows: &[usize]) -> OfferedKeys {
    OfferedKeys { keys: rows.iter().map(|row| table.keys[*row].clone()).collect(), ..*table }
}

/// See [`Locks::lock_ahead`]. If a lock is busy, a second request takes those before it.
pub(super) fn lock_ahead(
    environment: &StatementEnvironment,
    mut wanted: Vec<(Bytes, Mode)>,
) -> SqlResult<()> {
    let (services, transaction) = (&environment.services, &environment.transaction);
    let held = &transaction.locks;
    wanted.retain(|(key, mode)| transaction.is_shared(key) && !held.holds(key, *mode));
    for _ in 0..2 {
        if wanted.len() < 2 || !held.has_room() {
            break;
        }
        let handle = lock_handle(environment);
        let first = handle.next_sequence();
        let locks = wanted.iter().map(|(key, mode)| new_lock(handle, key, *mode)).collect();
        let grant = block_on_lock(services, async {
            let (grant, _) = await_answer(environment, handle.acquire_all(locks), None).await?;
            held.raise_horizon(grant.horizon);
            catch_up_with_holders(services, transaction).await.map(|()| grant)
        })?;
        if grant.status == Status::Granted {
            wanted.iter().for_each(|(key, mode)| held.add(std::slice::from_ref(key), *mode));
            break;
        }
        held.withdraw(first..handle.next_sequence());
        wanted.truncate(grant.granted);
    }
    Ok(())
}

fn new_lock(handle: &Handle, key: &Bytes, mode: Mode) -> RowLock {
    RowLock { key: key.clone(), mode, sequence: handle.new_sequence(), is_kept: true }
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
    let candidates = keys.iter().map(|key| new_lock(handle, key, mode)).collect();
    let choice = Choice { owner: handle.owner(), candidates, count, since, awaits_commits: true };
    let verdicts = block_on_lock(&environment.services, async {
        let Some(chosen) = await_answer(environment, handle.choose(choice), None).await? else {
            transaction.locks.withdraw(first..handle.next_sequence());
            return Ok(vec![Verdict::NotExamined; keys.len()]);
        };
        transaction.locks.raise_horizon(chosen.horizon);
        catch_up_with_holders(&environment.services, transaction).await.map(|()| chosen.verdicts)
    })?;
    let answer = |(sequence, verdict)| Answer { sequence, verdict, has_changed: false };
    Ok((first..).zip(verdicts).map(answer).collect())
}

/// Sets [`Answer::has_changed`]. A join may offer a key several times.
fn find_changes(
    environment: &StatementEnvironment,
    tables: &[OfferedKeys],
    answers: &mut [Vec<Answer>],
) -> SqlResult<()> {
    for (OfferedKeys { keys, mode, .. }, answers) in tables.iter().zip(answers) {
        let free = keys.iter().zip(answers.iter()).filter(|(_, answer)| answer.is_free());
        let mut free = Vec::from_iter(free.map(|(key, _)| key.clone()));
        free.sort_unstable();
        free.dedup();
        let changed = changed_keys(environment, &free, *mode)?;
        let changed: HashSet<&Bytes> = changed.iter().map(|one| &free[one.position]).collect();
        for (key, answer) in keys.iter().zip(answers.iter_mut()) {
            answer.has_changed = answer.is_free() && changed.contains(key);
        }
    }
    Ok(())
}

/// Releases the granted locks of the rows that are not at the positions `kept`.
fn release_surplus(environment: &StatementEnvironment, answers: &[Vec<Answer>], kept: &[usize]) {
    let is_kept = |position: usize| kept.binary_search(&position).is_ok();
    let all = answers.iter().flat_map(|table| table.iter().enumerate());
    let granted = all.filter(|(_, one)| one.verdict == Verdict::Granted);
    let mut granted: Vec<_> = granted.map(|(at, one)| (one.sequence, is_kept(at))).collect();
    granted.sort_unstable();
    for run in granted.chunk_by(|one, next| one.1 == next.1).filter(|run| !run[0].1) {
        environment.transaction.locks.withdraw(run[0].0..run[run.len() - 1].0 + 1);
    }
}

#[cfg(test)]
mod tests {
    use locks::Verdict::{Busy, Granted, MayHaveChanged, NotExamined};

    use super::*;

    #[test]
    fn busy_key_skips_only_its_own_rows_that_were_not_examined() {
        let rows = [
            ("a", NotExamined, Busy),
            ("a", Busy, Busy),
            ("a", NotExamined, Busy),
            // An earlier request has locked this row, so the statement must keep or release it.
            ("a", Granted, Granted),
            ("b", Granted, Granted),
            ("b", NotExamined, NotExamined),
            ("c", MayHaveChanged, MayHaveChanged),
            ("c", NotExamined, NotExamined),
        ];
        let keys = rows.map(|(key, ..)| Bytes::from(key));
        let mut answers = rows.map(|(_, verdict, _)| Answer { verdict, ..Answer::NONE });
        share_busy_verdicts(&keys, &mut answers);
        assert_eq!(answers.map(|answer| answer.verdict), rows.map(|(.., shared)| shared));
    }
}
