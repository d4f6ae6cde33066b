//! Submits a commit and retries transient refusals.
//!
//! A commit may be refused without any conflict, because a shard's vote has expired, its leader has
//! changed, or an undecided transaction has fenced a key. The refused attempt can never commit, so
//! the request is submitted again under a new id. It keeps its snapshot, or moves to a later one
//! after a check for conflicts in storage (revalidation). [`TransactionId::attempts`] derives the
//! ids of all attempts from any one of them.
//!
//! An attempt whose outcome is unknown may have committed, so it is the last one. The node's commit
//! service has already done what it can to find the outcome.
//!
//! Nor does an attempt begin after an interrupted session has reported the outcome as unknown. Its
//! client may have been told *not committed* since. A shard's next leader keeps that promise only by
//! refusing the old snapshot, which revalidation would replace.

use std::time::Duration;

use protocol::adjudication::Commit;
use protocol::run::Run;
use protocol::transaction::{CommitRequest, Outcome, Refusal};
use protocol::{Timestamp, TransactionId};
use tokio::time::Instant;

use crate::revalidation::Revalidation;
use crate::{CommitFailure, Mutation};

/// The maximum number of times that a commit is submitted. `LEADER_TRIES` applies instead if the
/// last submission was refused because a shard had no leader, or because of a fence.
pub(crate) const TRIES: usize = 6;
/// The maximum number of times that a commit is submitted in locking mode. Applications that use
/// this mode do not retry transactions, so this limit is high enough to keep retrying through
/// leader elections in several shards.
pub(crate) const LOCKING_TRIES: usize = 8;
/// The maximum number of times that a commit is submitted while a shard elects a leader. Until the
/// new leader has synced its first journal entry, the shard refuses each submission at once. The
/// pauses between the submissions add up to about six seconds.
const LEADER_TRIES: usize = 8;
/// The pause before a commit is submitted for the second time when its shard has no leader. The
/// pause doubles for each later submission.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause before a commit that met another transaction's fence is submitted for the second time.
/// Each later pause is four times as long, up to `FENCE_PAUSE_MAX`. Together they outlast a vote that
/// gets no decision, which fences its keys for over a second.
const FENCE_PAUSE: Duration = Duration::from_millis(1);
const FENCE_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The pause before resubmitting a commit that conflicted with its own earlier submission. That
/// happens while a shard's yes vote for the earlier submission still fences the keys. Such a vote
/// expires after a little over a second.
const OWN_VOTE_PAUSE: Duration = Duration::from_millis(500);
/// The total time for which a commit is retried while a shard has no leader. Within this time, the
/// commit is retried even if a refusal was slow to arrive. A slow refusal does not prove that the
/// shard has lost its quorum: a leader with a slow disk may have held the request and then
/// transferred its leadership.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

const _: () = assert!(TRIES <= LOCKING_TRIES && LOCKING_TRIES <= LEADER_TRIES);
const _: () = assert!(LEADER_TRIES <= TransactionId::ATTEMPTS);

/// Generates a commit id. It is a UUIDv7 that holds the cluster time, so a status query can tell
/// from the id whether the commit's outcome is still retained.
pub fn new_commit_id(time: Timestamp) -> TransactionId {
    let builder = uuid::Builder::from_unix_timestamp_millis(time.0 / 1_000_000, &rand::random());
    TransactionId(builder.into_uuid())
}

/// Builds a commit request that has only writes: no deltas and no further conflict checks.
pub fn request_at(
    id: TransactionId,
    tau_start: Timestamp,
    writes: impl Into<Run>,
) -> CommitRequest {
    let (row_deltas, checks, ranges, schema) = Default::default();
    CommitRequest { id, tau_start, writes: writes.into(), row_deltas, checks, ranges, schema }
}

/// Whether `refusal` was caused by an earlier attempt of the commit `id`.
///
/// This can happen after a shard's leader has refused the earlier attempt as too old. That leader
/// cannot know whether its predecessor committed the attempt, so it does not tell the other shards
/// to abort. Their yes votes keep the keys fenced until the votes expire.
fn meets_own_vote(refusal: &Refusal, id: TransactionId) -> bool {
    let (Refusal::Fenced { holder: other, .. } | Refusal::Data { winner: Some(other), .. }) =
        refusal
    else {
        return false;
    };
    id.attempts().any(|own| own == *other)
}

/// How long to wait before resubmitting a commit that got `refusal`; `None` if a retry cannot help.
fn pause(refusal: &Refusal, has_waited: bool, tries_made: u32) -> Option<Duration> {
    match refusal {
        Refusal::Expired => Some(Duration::ZERO),
        // A fence does not prove a conflict. Its holder may only read the key, may abort, or may have
        // committed before the snapshot. The retry keeps its snapshot and so its age, which lets it
        // wait for the fences of transactions that began later.
        Refusal::Fenced { .. } => Some(FENCE_PAUSE_MAX.min(FENCE_PAUSE * 4_u32.pow(tries_made))),
        Refusal::Unavailable { .. } if has_waited => None,
        Refusal::Unavailable { .. } => Some(PAUSE * (1 << tries_made)),
        _ => None,
    }
}

/// Submits a commit, retries temporary refusals, and returns the outcome. `session` is the process
/// id of the session that commits, if there is one. If `tries` is 1, this function does not retry
/// and leaves that to the caller.
pub(crate) async fn decide(
    commit: &dyn Commit,
    tries: usize,
    session: Option<i32>,
    mut request: CommitRequest,
    revalidation: Option<&Revalidation>,
    is_abandoned: impl Fn() -> bool,
) -> Result<Timestamp, CommitFailure> {
    let mut attempt = None;
    let (mut tries_made, begun) = (0, Instant::now());
    let max_tries = if tries > 1 { LEADER_TRIES } else { tries };
    let mut retry_ids = request.id.attempts().take(max_tries).skip(1);
    let mut probes = revalidation.map_or_else(Vec::new, |known| known.scope.probes.clone());
    loop {
        let (id, tau_start) = (request.id, request.tau_start);
        let retry_id = retry_ids.next();
        let again = retry_id.map(|id| CommitRequest { id, ..request.clone() });
        let deciding = match session {
            Some(session) => commit.commit_for(session, request),
            None => commit.commit(request),
        };
        let refusal = match deciding.await {
            Outcome::Committed { tau_commit } => {
                debug_assert!(tau_commit >= tau_start, "no commit precedes its snapshot");
                return Ok(tau_commit);
            }
            Outcome::Unknown { .. } if Mutation::ResubmitUnknown.is_active() => Refusal::Expired,
            Outcome::Unknown { reason } => return Err(CommitFailure::Unknown { attempt, reason }),
            Outcome::Refused(refusal) => refusal,
        };
        tracing::debug!(%id, tries_made, ?refusal, "commit refused");
        let is_own_vote = probes.iter().chain([&id]).any(|own| meets_own_vote(&refusal, *own));
        let revalidation =
            revalidation.filter(|known| is_own_vote || known.may_be_spurious(&refusal));
        let has_waited = begun.elapsed() >= LEADER_TIMEOUT;
        let pause = match revalidation {
            Some(_) if is_own_vote => Some(OWN_VOTE_PAUSE),
            // Wait before the retry. A new leader refuses snapshots below its floor as too old, and
            // its floor may be up to a second in the future.
            Some(_) => Some(PAUSE * (1 << tries_made >> 1)),
            None => pause(&refusal, has_waited, tries_made),
        };
        let has_tries = matches!(refusal, Refusal::Unavailable { .. } | Refusal::Fenced { .. })
            || (tries_made as usize + 1) < tries;
        let Some((mut again, pause)) = again.zip(pause).filter(|_| has_tries) else {
            return Err(CommitFailure::Refused(refusal));
        };
        // Revalidation and the next submission read storage, which may block.
        runtime::inline::opt_out().await;
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        if let Some(revalidation) = revalidation {
            again = Box::pin(revalidation.advance(again, &refusal, &mut probes))
                .await
                .map_err(CommitFailure::Refused)?;
        }
        if is_abandoned() {
            return Err(CommitFailure::Refused(refusal));
        }
        attempt = Some(again.id);
        request = again;
        tries_made += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use parking_lot::Mutex;
    use protocol::journal::BoxFuture;
    use protocol::transaction::TransactionStatus;
    use uuid::Uuid;

    use super::*;

    /// Rejects the first `refused` requests, then returns the outcome `then`.
    struct RefusingCommit {
        refused: usize,
        with: Refusal,
        then: Outcome,
        /// The latency of each response.
        delay: Duration,
        attempts: Mutex<Vec<TransactionId>>,
        calls: AtomicUsize,
    }

    impl Commit for RefusingCommit {
        fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
            self.attempts.lock().push(request.id);
            let outcome = match self.calls.fetch_add(1, Ordering::Relaxed) < self.refused {
                true => Outcome::Refused(self.with.clone()),
                false => self.then.clone(),
            };
            let delay = tokio::time::sleep(self.delay);
            Box::pin(async move {
                delay.await;
                outcome
            })
        }

        fn status(&self, _: TransactionId) -> BoxFuture<TransactionStatus> {
            Box::pin(std::future::ready(TransactionStatus::Forgotten))
        }

        fn commit_for(&self, _session: i32, request: CommitRequest) -> BoxFuture<Outcome> {
            self.commit(request)
        }
    }

    async fn run(
        refused: usize,
        with: Refusal,
        then: Outcome,
    ) -> (Result<Timestamp, CommitFailure>, Vec<TransactionId>) {
        run_delayed(refused, with, then, Duration::ZERO).await
    }

    async fn run_delayed(
        refused: usize,
        with: Refusal,
        then: Outcome,
        delay: Duration,
    ) -> (Result<Timestamp, CommitFailure>, Vec<TransactionId>) {
        let attempts = Mutex::default();
        let commit =
            RefusingCommit { refused, with, then, delay, attempts, calls: AtomicUsize::new(0) };
        let request = CommitRequest {
            id: TransactionId(Uuid::now_v7()),
            tau_start: Timestamp(1),
            writes: Default::default(),
            row_deltas: Vec::new(),
            checks: Vec::new(),
            ranges: Vec::new(),
            schema: Vec::new(),
        };
        let result = decide(&commit, TRIES, None, request, None, || false).await;
        (result, commit.attempts.into_inner())
    }

    #[tokio::test]
    async fn commit_with_expired_shard_votes_is_retried_under_a_new_id() {
        let (result, attempts) =
            run(2, Refusal::Expired, Outcome::Committed { tau_commit: Timestamp(7) }).await;
        assert_matches!(result, Ok(Timestamp(7)));
        assert!(attempts.len() == 3 && attempts[0] != attempts[1] && attempts[1] != attempts[2]);
    }

    #[tokio::test]
    async fn commit_is_retried_a_limited_number_of_times_and_never_after_a_permanent_refusal() {
        let (result, attempts) =
            run(usize::MAX, Refusal::Expired, Outcome::Refused(Refusal::Expired)).await;
        assert_matches!(result, Err(CommitFailure::Refused(Refusal::Expired)));
        assert_eq!(attempts.len(), TRIES);
        for known in &attempts {
            assert!(attempts.iter().all(|other| known.attempts().any(|id| id == *other)));
        }
        let refusal = Refusal::TooOld { floor: Timestamp(9) };
        let (_, attempts) = run(0, Refusal::Expired, Outcome::Refused(refusal)).await;
        assert_eq!(attempts.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn commit_is_not_retried_after_its_session_has_reported_an_unknown_outcome() {
        let commit = RefusingCommit {
            refused: 1,
            with: Refusal::Expired,
            then: Outcome::Committed { tau_commit: Timestamp(7) },
            delay: Duration::from_secs(5),
            attempts: Mutex::default(),
            calls: AtomicUsize::new(0),
        };
        let request = request_at(TransactionId(Uuid::now_v7()), Timestamp(1), Run::default());
        let (decision, acknowledgement) = crate::acknowledgement::channel();
        let (reported, decided) = tokio::join!(
            crate::interruptible::commit(acknowledgement, || Err(crate::errors::rows_reclaimed())),
            decide(&commit, TRIES, None, request, None, || decision.is_abandoned()),
        );
        assert_matches!(reported, Err(CommitFailure::Unknown { .. }));
        assert_matches!(decided, Err(CommitFailure::Refused(Refusal::Expired)));
        assert_eq!(commit.attempts.lock().len(), 1);
    }

    /// For example, DDL on one table briefly fences the whole catalog for reading.
    #[tokio::test(start_paused = true)]
    async fn fenced_commit_fails_only_if_a_retry_finds_a_conflict_or_the_fence_stays() {
        let (table, key) = (protocol::key::DESCRIPTOR_TABLE, bytes::Bytes::from_static(b"key"));
        let holder = TransactionId(Uuid::from_u128(0x20));
        let fenced = Refusal::Fenced { table, key: key.clone(), holder };
        let committed = Outcome::Committed { tau_commit: Timestamp(7) };
        let begun = Instant::now();
        let (result, attempts) = run(LEADER_TRIES - 1, fenced.clone(), committed.clone()).await;
        assert!(matches!(result, Ok(Timestamp(7))) && attempts.len() == LEADER_TRIES);
        assert!((2_000..2_500).contains(&begun.elapsed().as_millis()), "the clock is simulated");
        let (result, attempts) = run(LEADER_TRIES, fenced.clone(), committed).await;
        assert_matches!(result, Err(CommitFailure::Refused(last)) if last == fenced);
        assert_eq!(attempts.len(), LEADER_TRIES);
        let conflict = Refusal::Data { table, key, winner: Some(holder) };
        let (result, attempts) = run(1, fenced, Outcome::Refused(conflict.clone())).await;
        assert_matches!(result, Err(CommitFailure::Refused(last)) if last == conflict);
        assert_eq!(attempts.len(), 2);
    }

    #[test]
    fn commit_retry_recognizes_conflicts_with_its_own_earlier_submissions() {
        let [id, unrelated] = [0x10, 0x20].map(|number| TransactionId(Uuid::from_u128(number)));
        let retry = id.attempts().nth(1).expect("several attempts");
        let (table, key) = (protocol::TableId(2_000), bytes::Bytes::new());
        for (other, is_own) in [(id, true), (unrelated, false)] {
            let fenced = Refusal::Fenced { table, key: key.clone(), holder: other };
            let written = Refusal::Data { table, key: key.clone(), winner: Some(other) };
            assert_eq!([fenced, written].map(|one| meets_own_vote(&one, retry)), [is_own; 2]);
        }
    }

    #[tokio::test]
    async fn unknown_commit_outcome_reports_the_id_of_the_last_submission() {
        let (result, attempts) =
            run(1, Refusal::Expired, Outcome::Unknown { reason: "lost".to_owned() }).await;
        let Err(CommitFailure::Unknown { attempt, .. }) = result else { panic!("{result:?}") };
        assert_eq!(attempt, attempts.last().copied());
    }

    #[tokio::test(start_paused = true)]
    async fn refused_commit_is_retried_only_within_the_leader_timeout() {
        let refusal = || Refusal::unavailable("leadership lost");
        let committed = || Outcome::Committed { tau_commit: Timestamp(7) };
        let (result, attempts) =
            run_delayed(2, refusal(), committed(), Duration::from_secs(3)).await;
        assert!(matches!(result, Ok(Timestamp(7))) && attempts.len() == 3);
        let (result, attempts) = run_delayed(1, refusal(), committed(), LEADER_TIMEOUT).await;
        assert!(result.is_err() && attempts.len() == 1);
    }

    #[tokio::test(start_paused = true)]
    async fn commit_is_retried_if_its_shard_has_no_leader_but_not_if_the_disk_is_full() {
        let refusal = |reason: &str| Refusal::unavailable(reason);
        let committed = Outcome::Committed { tau_commit: Timestamp(7) };
        let (result, attempts) =
            run(LEADER_TRIES - 1, refusal("no leader"), committed.clone()).await;
        assert!(matches!(result, Ok(Timestamp(7))) && attempts.len() == LEADER_TRIES);
        let (result, attempts) = run(LEADER_TRIES, refusal("no leader"), committed.clone()).await;
        assert!(result.is_err() && attempts.len() == LEADER_TRIES);
        let (result, attempts) = run(1, Refusal::DiskFull, committed).await;
        assert!(result.is_err() && attempts.len() == 1);
    }

    #[test]
    fn disk_full_refusal_encoding_is_backward_compatible() {
        let encode = |refusal: &Refusal| postcard::to_vec(refusal).expect("plain data");
        let old = Refusal::unavailable("the disk is full (53100)");
        assert_eq!(encode(&Refusal::DiskFull), encode(&old));
        assert_eq!(postcard::from_bytes(&encode(&old)), Ok(Refusal::DiskFull));
    }
}
