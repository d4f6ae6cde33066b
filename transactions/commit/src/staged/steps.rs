//! The small commits that change the state of a large transaction, and those that clean up after
//! it. All functions here block the calling thread.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use protocol::threshold::Threshold;
use protocol::transaction::{CommitRequest, Refusal, Write};
use protocol::{Timestamp, TransactionId};
use tokio::time::Instant;
use types::SqlResult;

use crate::CommitFailure;
use crate::errors;
use crate::staged::blocks::BlockReader;
use crate::staged::pace::{Pace, TYPICAL_CLAIM_BYTES};
use crate::staged::pipeline::Pipeline;
use crate::staged::state::{Phase, State, decision};
use crate::{Committer, request_at};

/// The blocks that are not needed after the decision are deleted by a series of commits. This
/// is the maximum total size of the blocks that one of these commits deletes. The limit is larger
/// than `STEP_BYTES`, because the blocks are only deleted and not copied to tables.
const DISCARD_BYTES: Threshold = Threshold::new(8 << 20, 64..=2_048);
/// A small commit may replace rows of this many times its size. Storage holds them all in memory
/// while it applies the commit.
pub const REPLACED_STEPS: usize = 8;
/// The most commits that remove blocks between two writes of the state row. Until that write, reads
/// step over the tombstones of their blocks.
const ROUND_STEPS_MAX: usize = 32;
/// How long one of the small commits of a large transaction is retried. It must outlast a Raft
/// election, which takes a few seconds.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(30);
pub const PAUSE: Duration = Duration::from_millis(10);

/// The time at which a large transaction's lease ends if it is renewed now.
pub fn lease_end(committer: &Committer) -> i64 {
    let lease = i64::try_from(committer.lease.as_micros());
    committer.now().saturating_add(lease.unwrap_or(i64::MAX))
}

/// How long after a renewal of its lease a large transaction renews it again.
pub fn renewal_period(committer: &Committer) -> Duration {
    committer.lease / 4
}

/// Runs one small commit of the large transaction `id`. `make` receives the transaction's stored
/// state, as of the commit's snapshot, and an empty request to fill. Returns `None` if `make` adds
/// no writes.
///
/// Each of these commits writes the row that stores the transaction's state, exclusively. So a
/// delayed duplicate of an earlier small commit conflicts on that row and is refused. A commit with
/// an unknown outcome can therefore be retried.
pub fn commit_step(
    committer: &Arc<Committer>,
    id: TransactionId,
    make: impl Fn(Option<State>, &mut CommitRequest) -> SqlResult<()>,
) -> SqlResult<Option<Timestamp>> {
    let (began, mut tau) = (Instant::now(), committer.storage.watermark());
    loop {
        let mut request = request_at(committer.new_id(), tau, Vec::new());
        make(State::read(&*committer.storage, id, tau).map_err(errors::from_read)?, &mut request)?;
        if request.writes.is_empty() {
            return Ok(None);
        }
        let refusal = match committer.block_on_interruptibly(committer.commit_visibly(request))? {
            Ok(tau) => return Ok(Some(tau)),
            Err(CommitFailure::Refused(refusal)) => refusal,
            Err(CommitFailure::Unknown { reason, .. }) => Refusal::unavailable(reason),
        };
        let is_stale = matches!(
            refusal,
            Refusal::Data { .. }
                | Refusal::Schema { .. }
                | Refusal::TooOld { .. }
                | Refusal::Unavailable { .. }
        );
        // After `Fenced` or `Expired`, retry the commit with the same snapshot, because neither
        // refusal means that the snapshot is stale. Keeping the snapshot also helps against a
        // fence: an adjudicator lets a transaction wait for a fenced key if it is older than the
        // fence's holder, but in general refuses a younger one.
        let is_early = matches!(refusal, Refusal::Fenced { .. } | Refusal::Expired);
        if !(is_stale || is_early) || began.elapsed() >= STEP_TIMEOUT {
            return Err(errors::from_refusal(refusal, |_, _| None));
        }
        committer.block_on(async { tokio::time::sleep(PAUSE).await });
        if is_stale {
            let present = committer.clock.now().latest;
            committer.block_on_interruptibly(committer.wait_for_storage(present))??;
            tau = committer.storage.watermark();
        }
    }
}

fn add_abort(state: State, request: &mut CommitRequest) {
    assert!(state.phase.is_open(), "a decided transaction is not aborted");
    request.checks.push(decision(state.id));
    let phase = if state.phase == Phase::Inserting { Phase::Undoing } else { Phase::Aborted };
    request.writes.insert(&State { phase, ..state }.write());
}

/// Aborts a large transaction unless it is already published or aborted. Its staged blocks are
/// deleted later, by [`finish`].
pub fn abort(committer: &Arc<Committer>, id: TransactionId) -> SqlResult<()> {
    let step = |state: Option<State>, request: &mut CommitRequest| {
        if let Some(state) = state.filter(|state| state.phase.is_open()) {
            add_abort(State { lease_until: lease_end(committer), ..state }, request);
        }
        Ok(())
    };
    commit_step(committer, id, step).map(drop)
}

/// Finishes a large transaction. If the transaction is published (has reached its commit point),
/// this function moves the staged writes to their tables. Otherwise it aborts the transaction and
/// deletes the rows that it has inserted in place. Either way it deletes the staged blocks. Any
/// number of callers may do this at once. The work takes several small commits, and `between` runs
/// before each of them.
pub fn finish(
    committer: &Arc<Committer>,
    id: TransactionId,
    pace: Pace,
    mut between: impl FnMut() -> SqlResult<()>,
) -> SqlResult<()> {
    let (done, mut pipeline) = (Cell::new(0), Pipeline::new(pace));
    loop {
        between()?;
        if pipeline.pace.in_flight_max() > 1 {
            remove_overlapping(committer, id, &mut pipeline, &done, &mut between)?;
        }
        let (began, pace) = (Instant::now(), pipeline.pace);
        let step = |state: Option<State>, request: &mut CommitRequest| {
            let Some(state) = state else { return Ok(()) };
            let mut state = State { lease_until: lease_end(committer), ..state };
            match state.phase {
                Phase::Staging | Phase::Prepared | Phase::Inserting => add_abort(state, request),
                Phase::Published | Phase::Aborted | Phase::Undoing => {
                    let (mut writes, has_more) =
                        remove_blocks(committer, &mut state, request.tau_start, pace, done.get())?;
                    writes.push(if has_more { state.write() } else { state.deletion() });
                    request.writes = sorted(writes).into();
                    done.set(done.get() + request.writes.len());
                }
            }
            Ok(())
        };
        if commit_step(committer, id, step)?.is_none() {
            return Ok(());
        }
        pipeline.pace = pace.after(pace, began.elapsed());
    }
}

/// Removes blocks of a decided transaction in overlapping commits, which leave its state row alone.
/// The last blocks, and those of a commit that fails, remain for the next write of that row.
fn remove_overlapping(
    committer: &Arc<Committer>,
    id: TransactionId,
    pipeline: &mut Pipeline,
    done: &Cell<usize>,
    between: &mut impl FnMut() -> SqlResult<()>,
) -> SqlResult<()> {
    let (began, storage) = (Instant::now(), &*committer.storage);
    let stored = State::read(storage, id, storage.watermark()).map_err(errors::from_read)?;
    let Some(mut state) = stored.filter(|state| !state.phase.is_open()) else { return Ok(()) };
    for _ in 0..ROUND_STEPS_MAX {
        let tau = storage.watermark();
        let (writes, has_more) =
            remove_blocks(committer, &mut state, tau, pipeline.pace, done.get())?;
        if !has_more {
            break;
        }
        done.set(done.get() + writes.len());
        pipeline.start(
            committer,
            request_at(committer.new_id(), tau, sorted(writes)),
            Vec::new(),
        )?;
        if pipeline.has_failed() || began.elapsed() >= renewal_period(committer) {
            break;
        }
        between()?;
    }
    pipeline.drain(committer).map(drop)
}

/// Adjudicators and storage handle a sorted run much faster.
pub fn sorted(mut writes: Vec<Write>) -> Vec<Write> {
    writes.sort_by(|left, right| left.key.cmp(&right.key));
    writes
}

/// Returns the writes that remove the next blocks of a large transaction, and apply those that reads
/// merge over the tables. Moves `state.first_key` past them, and also returns whether blocks remain.
fn remove_blocks(
    committer: &Committer,
    state: &mut State,
    tau: Timestamp,
    pace: Pace,
    done: usize,
) -> SqlResult<(Vec<Write>, bool)> {
    assert!(!state.phase.is_open(), "blocks are removed only after the decision");
    let mut reader = BlockReader::new(&committer.storage, state, tau);
    let (mut writes, mut applied, mut removed) = (Vec::new(), 0, 0);
    let (step_bytes, step_keys) = pace.size(committer, done);
    let removed_max = DISCARD_BYTES.after(done * TYPICAL_CLAIM_BYTES).max(step_bytes);
    while let Some(block) = reader.seek(&state.first_key).map_err(errors::from_read)? {
        if applied >= step_bytes || removed >= removed_max || writes.len() >= step_keys {
            return Ok((writes, true));
        }
        if Some(block.kind()) == reader.overlay {
            let resolution = reader.resolution(&block).map_err(errors::from_read)?;
            let size =
                |write: &Write| write.key.len() + write.value.as_ref().map_or(0, |row| row.len());
            applied += resolution
                .iter()
                .map(size)
                .sum::<usize>()
                .max(block.replaced_bytes() / REPLACED_STEPS);
            writes.extend(resolution);
        } else {
            writes.extend(block.deletions());
        }
        removed += block.size_bytes();
        state.first_key = block.end();
    }
    Ok((writes, false))
}
