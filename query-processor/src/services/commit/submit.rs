//! Submits a commit and retries transient refusals.
//!
//! Expired votes and a change of leader are not conflicts. The refused attempt can never commit, so the same request is submitted
//! again under a new id, with the same snapshot or a revalidated one. The ids of all attempts can be derived from any one of them: [`attempt_ids`].

use std::time::Duration;

use protocol::adjudication::Commit;
use protocol::transaction::{CommitRequest, Outcome, Refusal, TransactionStatus, Write};
use protocol::{Timestamp, TransactionId};
use tokio::time::Instant;
use uuid::Uuid;

use crate::services::commit::CommitFailure;
use crate::services::commit::revalidation::Revalidation;

/// How often a commit is submitted, unless the last refusal was for want of a leader.
pub const TRIES: usize = 6;
/// Applications in locking mode have no retry loop, so their commits outlast the elections of several shards.
pub const LOCKING_TRIES: usize = 8;
/// A shard refuses its vote at once until its new leader has synced an entry. The pauses between these tries add up to six seconds.
const LEADER_TRIES: usize = 8;
/// Larger ones are not kept for another try, unless they may have to be revalidated.
const WRITES_MAX: usize = 10_000;
/// Before the second try without a leader; longer before each later one.
const PAUSE: Duration = Duration::from_millis(50);
/// Before a try that follows one which met an earlier try's vote. A vote lasts a little over a second.
const OWN_VOTE_PAUSE: Duration = Duration::from_millis(500);
/// A commit waits for leaders until it has taken this long in all. One slow refusal does not mean that the quorum is lost: a leader
/// with a slow disk may hand over while it holds the request.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// The ids of a commit's attempts differ in these bits only.
const ATTEMPT_MASK: u128 = 0b111;
const _: () = assert!(TRIES <= LOCKING_TRIES && LOCKING_TRIES <= LEADER_TRIES);
const _: () = assert!(LEADER_TRIES as u128 <= ATTEMPT_MASK + 1);

/// A new commit id. It is a UUIDv7 of cluster time, by which a status query knows whether its outcome is still retained.
pub fn new_commit_id(time: Timestamp) -> TransactionId {
    let builder = uuid::Builder::from_unix_timestamp_millis(time.0 / 1_000_000, &rand::random());
    TransactionId(builder.into_uuid())
}

/// A request with nothing but writes.
pub fn request_at(id: TransactionId, tau_start: Timestamp, writes: Vec<Write>) -> CommitRequest {
    let (additions, checks, ranges, schema) = Default::default();
    CommitRequest { id, tau_start, writes, additions, checks, ranges, schema }
}

/// `id`, then all other ids under which the same commit may be attempted.
pub fn attempt_ids(id: TransactionId) -> impl Iterator<Item = TransactionId> {
    (0..=ATTEMPT_MASK).map(move |attempt| TransactionId(Uuid::from_u128(id.0.as_u128() ^ attempt)))
}

/// Whether the refusal is due to an attempt of the commit `id`.
///
/// A leader that refuses a snapshot as too old cannot know whether a predecessor has committed it, so it does not release the
/// votes of the other shards. They hold the keys until they expire.
fn meets_own_vote(refusal: &Refusal, id: TransactionId) -> bool {
    let (Refusal::Fenced { holder: other, .. } | Refusal::Data { winner: Some(other), .. }) =
        refusal
    else {
        return false;
    };
    attempt_ids(id).any(|own| own == *other)
}

/// How long to wait before asking again; `None` if that is of no use.
fn pause(refusal: &Refusal, has_waited: bool, tries_made: u32) -> Option<Duration> {
    match refusal {
        Refusal::Expired => Some(Duration::ZERO),
        Refusal::Unavailable { .. } if has_waited => None,
        Refusal::Unavailable { .. } => Some(PAUSE * (1 << tries_made)),
        _ => None,
    }
}

/// For the client of a session, if there is one. If `tries` is one, the caller does all retries.
pub async fn decide(
    commit: &dyn Commit,
    tries: usize,
    session: Option<i32>,
    mut request: CommitRequest,
    revalidation: Option<&Revalidation>,
) -> Result<Timestamp, CommitFailure> {
    let mut attempt = None;
    let (mut tries_made, begun) = (0, Instant::now());
    let max_tries = if tries > 1 { LEADER_TRIES } else { tries };
    let mut retry_ids = attempt_ids(request.id).take(max_tries).skip(1);
    let mut probes = revalidation.map_or_else(Vec::new, |known| known.scope.probes.clone());
    loop {
        let id = request.id;
        let retry_id = retry_ids
            .next()
            .filter(|_| revalidation.is_some() || request.writes.len() <= WRITES_MAX);
        let again = retry_id.map(|id| CommitRequest { id, ..request.clone() });
        let deciding = match session {
            Some(session) => commit.commit_for(session, request),
            None => commit.commit(request),
        };
        let refusal = match deciding.await {
            Outcome::Committed { tau_commit } => return Ok(tau_commit),
            Outcome::Unknown { reason } => {
                return match commit.status(id).await {
                    TransactionStatus::Committed { tau_commit } => Ok(tau_commit),
                    _ => Err(CommitFailure::Unknown { attempt, reason }),
                };
            }
            Outcome::Refused(refusal) => refusal,
        };
        let is_own_vote = probes.iter().chain([&id]).any(|own| meets_own_vote(&refusal, *own));
        let revalidation = revalidation.filter(|known| is_own_vote || known.may_cure(&refusal));
        let has_waited = begun.elapsed() >= LEADER_TIMEOUT;
        let pause = match revalidation {
            Some(_) if is_own_vote => Some(OWN_VOTE_PAUSE),
            // Each new leader refuses snapshots below its own floor, which may be a second ahead.
            Some(_) => Some(PAUSE * (1 << tries_made >> 1)),
            None => pause(&refusal, has_waited, tries_made),
        };
        let has_tries =
            matches!(refusal, Refusal::Unavailable { .. }) || (tries_made as usize + 1) < tries;
        let Some((mut again, pause)) = again.zip(pause).filter(|_| has_tries) else {
            return Err(CommitFailure::Refused(refusal));
        };
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        if let Some(revalidation) = revalidation {
            again = Box::pin(revalidation.advance(commit, again, &refusal, &mut probes))
                .await
                .map_err(CommitFailure::Refused)?;
        }
        attempt = Some(again.id);
        request = again;
        tries_made += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use parking_lot::Mutex;
    use protocol::journal::BoxFuture;

    use super::*;

    /// Refuses the first transactions, then ends as told.
    struct Busy {
        refused: usize,
        with: Refusal,
        then: Outcome,
        /// How long each answer takes.
        delay: Duration,
        asked: Mutex<Vec<TransactionId>>,
        calls: AtomicUsize,
    }

    impl Commit for Busy {
        fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
            self.asked.lock().push(request.id);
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
        let asked = Mutex::default();
        let busy = Busy { refused, with, then, delay, asked, calls: AtomicUsize::new(0) };
        let request = CommitRequest {
            id: TransactionId(Uuid::now_v7()),
            tau_start: Timestamp(1),
            writes: Vec::new(),
            additions: Vec::new(),
            checks: Vec::new(),
            ranges: Vec::new(),
            schema: Vec::new(),
        };
        let result = decide(&busy, TRIES, None, request, None).await;
        (result, busy.asked.into_inner())
    }

    #[tokio::test]
    async fn a_transaction_whose_votes_ran_out_is_asked_again_under_another_name() {
        let (result, asked) =
            run(2, Refusal::Expired, Outcome::Committed { tau_commit: Timestamp(7) }).await;
        assert!(matches!(result, Ok(Timestamp(7))));
        assert!(asked.len() == 3 && asked[0] != asked[1] && asked[1] != asked[2]);
    }

    #[tokio::test]
    async fn tries_are_bounded_and_conflicts_are_not_tried_again() {
        let (result, asked) =
            run(usize::MAX, Refusal::Expired, Outcome::Refused(Refusal::Expired)).await;
        assert!(matches!(result, Err(CommitFailure::Refused(Refusal::Expired))));
        assert_eq!(asked.len(), TRIES);
        for known in &asked {
            assert!(asked.iter().all(|other| attempt_ids(*known).any(|id| id == *other)));
        }
        let refusal = Refusal::TooOld { floor: Timestamp(9) };
        let (_, asked) = run(0, Refusal::Expired, Outcome::Refused(refusal)).await;
        assert_eq!(asked.len(), 1);
    }

    #[test]
    fn only_the_vote_of_another_attempt_is_an_own_vote() {
        let [id, stranger] = [0x10, 0x20].map(|number| TransactionId(Uuid::from_u128(number)));
        let retry = attempt_ids(id).nth(1).expect("several attempts");
        let (table, key) = (protocol::TableId(2_000), bytes::Bytes::new());
        for (other, is_own) in [(id, true), (stranger, false)] {
            let fenced = Refusal::Fenced { table, key: key.clone(), holder: other };
            let written = Refusal::Data { table, key: key.clone(), winner: Some(other) };
            assert_eq!([fenced, written].map(|one| meets_own_vote(&one, retry)), [is_own; 2]);
        }
    }

    #[tokio::test]
    async fn an_unknown_outcome_names_the_attempt_that_may_have_happened() {
        let (result, asked) =
            run(1, Refusal::Expired, Outcome::Unknown { reason: "lost".to_owned() }).await;
        let Err(CommitFailure::Unknown { attempt, .. }) = result else { panic!("{result:?}") };
        assert_eq!(attempt, asked.last().copied());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_refusals_of_a_deposed_leader_are_retried_until_the_leader_timeout() {
        let refusal = || Refusal::Unavailable { reason: "leadership lost".to_owned() };
        let committed = || Outcome::Committed { tau_commit: Timestamp(7) };
        let (result, asked) = run_delayed(2, refusal(), committed(), Duration::from_secs(3)).await;
        assert!(matches!(result, Ok(Timestamp(7))) && asked.len() == 3);
        let (result, asked) = run_delayed(1, refusal(), committed(), LEADER_TIMEOUT).await;
        assert!(result.is_err() && asked.len() == 1);
    }

    #[tokio::test(start_paused = true)]
    async fn another_leader_is_waited_for_and_space_on_a_disk_is_not() {
        let refusal = |reason: &str| Refusal::Unavailable { reason: reason.to_owned() };
        let committed = Outcome::Committed { tau_commit: Timestamp(7) };
        let (result, asked) = run(LEADER_TRIES - 1, refusal("no leader"), committed.clone()).await;
        assert!(matches!(result, Ok(Timestamp(7))) && asked.len() == LEADER_TRIES);
        let (result, asked) = run(LEADER_TRIES, refusal("no leader"), committed.clone()).await;
        assert!(result.is_err() && asked.len() == LEADER_TRIES);
        let (result, asked) = run(1, Refusal::DiskFull, committed).await;
        assert!(result.is_err() && asked.len() == 1);
    }

    #[test]
    fn a_full_disk_is_sent_in_the_form_of_version_1() {
        let encode = |refusal: &Refusal| postcard::to_stdvec(refusal).expect("plain data");
        let old = Refusal::Unavailable { reason: "the disk is full (53100)".to_owned() };
        assert_eq!(encode(&Refusal::DiskFull), encode(&old));
        assert_eq!(postcard::from_bytes(&encode(&old)), Ok(Refusal::DiskFull));
    }
}
