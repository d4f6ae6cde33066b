//! Reservations, which give a turn to a transaction that keeps losing conflicts.
//!
//! ```text
//!  1. reserve    the session sends every node the keys or tables on which it has lost
//!  2. drain      each node holds back new commits to those, and replies when its earlier commits have ended
//!  3. run        the session takes its snapshot, runs the transaction and commits
//!  4. release    the nodes let the other commits go
//! ```
//!
//! Of two sessions with reservations, the one that began to lose first does not wait for the other.
//!
//! Reservations are in memory, and only decide who waits: COMMIT validates as always. If the holder is
//! idle or its node dies, the reservation ends with its lease. If a node misses it, the holder may lose
//! once more.
//!
//! | choice | reason |
//! | --- | --- |
//! | it covers the keys on which the session lost; after three different ones, their tables | a read set can be large, and a retry may read other rows |
//! | it needs half a second of losses | among fast transactions, a request to all regions for each loser would stop the table |
//! | it needs the UPDATE or DELETE privilege | such a role could also lock the rows; any other must not be able to stop a table's writers |
//! | the lease is never renewed | an idle holder looks like a slow one |

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use limits::shared::Mutex;
use protocol::Timestamp;
use protocol::transaction::{CommitRequest, ConflictClass};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;
use types::SqlResult;

use crate::services::interruptible::POLL_INTERVAL;

/// The longest lease of a reservation, and the longest that a commit waits for all of them together.
pub const LONGEST_LEASE: Duration = Duration::from_secs(5);
/// The most reservations that a node keeps. Beyond that, it drops those of the latest losers.
const MAXIMUM_RESERVATIONS: usize = 64;
/// How long a new reservation waits for earlier commits, and how often it checks them.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const DRAIN_POLL: Duration = Duration::from_millis(2);

/// This type is sent between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reservation {
    pub id: u64,
    /// The process id of the holder.
    pub session: i32,
    /// The time of the first of the holder's consecutive losses.
    pub since: Timestamp,
    /// The reserved keys are those that begin with one of these.
    pub prefixes: Vec<Bytes>,
    pub lease: Duration,
}

impl Reservation {
    /// Whether the commit of `request` could abort the holder.
    fn is_touched_by(&self, request: &CommitRequest) -> bool {
        let is_reserved = |key: &[u8]| self.prefixes.iter().any(|prefix| key.starts_with(prefix));
        request.checked_keys().any(|(key, class)| class != ConflictClass::Read && is_reserved(key))
            // An index entry without a conflict class aborts the readers of its range.
            || request.writes.iter().any(|write| write.class.is_none() && is_reserved(write.key))
    }
}

/// Counts a commit as running until it is dropped.
pub struct Admitted {
    _generation: Arc<()>,
}

/// The reservations and the running commits of one node. A state machine without I/O.
#[derive(Default)]
struct State {
    /// Each reservation with its expiry, the earliest loser first.
    held: Vec<(Reservation, Instant)>,
    /// Shared by the running commits that were admitted since the last reservation arrived.
    generation: Arc<()>,
    /// The earlier generations that still had running commits at that time.
    draining: Vec<Weak<()>>,
}

impl State {
    /// Returns the generations of the commits that were admitted without regard to `reservation`.
    fn reserve(&mut self, reservation: Reservation, now: Instant) -> Vec<Weak<()>> {
        self.held.retain(|(held, until)| held.session != reservation.session && *until > now);
        let until = now + reservation.lease.min(LONGEST_LEASE);
        self.held.push((reservation, until));
        self.held.sort_by_key(|(held, _)| (held.since, held.session));
        self.held.truncate(MAXIMUM_RESERVATIONS);
        self.draining.push(Arc::downgrade(&std::mem::take(&mut self.generation)));
        self.draining.retain(|generation| generation.strong_count() > 0);
        self.draining.clone()
    }

    fn must_wait(&mut self, session: i32, request: &CommitRequest, now: Instant) -> bool {
        self.held.retain(|(_, until)| *until > now);
        let mut earlier = self.held.iter().take_while(|(held, _)| held.session != session);
        earlier.any(|(held, _)| held.is_touched_by(request))
    }

    fn admit(&self) -> Admitted {
        Admitted { _generation: Arc::clone(&self.generation) }
    }
}

/// The reservations that this node has received. In a child process there are none, because its
/// commits wait in the node.
#[derive(Default)]
pub struct Reservations {
    state: Mutex<State>,
    released: Notify,
}

impl Reservations {
    /// Holds back new commits, and waits for the running ones.
    pub async fn reserve(&self, reservation: Reservation) {
        let began = Instant::now();
        let draining = self.state.lock().reserve(reservation, began);
        while draining.iter().any(|generation| generation.strong_count() > 0)
            && began.elapsed() < DRAIN_TIMEOUT
        {
            tokio::time::sleep(DRAIN_POLL).await;
        }
    }

    pub fn release(&self, id: u64) {
        self.state.lock().held.retain(|(held, _)| held.id != id);
        self.released.notify_waiters();
    }

    /// Admits a commit if there is no reservation at all.
    pub fn try_admit(&self) -> Option<Admitted> {
        let state = self.state.lock();
        state.held.is_empty().then(|| state.admit())
    }

    /// Waits until no reservation holds back the commit, or until `check` fails. The caller must keep
    /// the result until the commit has ended.
    pub async fn admit(
        &self,
        session: i32,
        request: &CommitRequest,
        check: impl Fn() -> SqlResult<()>,
    ) -> SqlResult<Admitted> {
        match self.try_admit() {
            Some(admitted) => Ok(admitted),
            None => Box::pin(self.wait(session, request, check)).await,
        }
    }

    async fn wait(
        &self,
        session: i32,
        request: &CommitRequest,
        check: impl Fn() -> SqlResult<()>,
    ) -> SqlResult<Admitted> {
        let deadline = Instant::now() + LONGEST_LEASE;
        loop {
            let released = self.released.notified();
            {
                let (mut state, now) = (self.state.lock(), Instant::now());
                if now >= deadline || !state.must_wait(session, request, now) {
                    return Ok(state.admit());
                }
            }
            if tokio::time::timeout(POLL_INTERVAL, released).await.is_err() {
                check()?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use commit::{new_commit_id, request_at};
    use protocol::transaction::Write;

    use super::*;

    const LEASE: Duration = Duration::from_secs(2);

    fn reservation(session: i32, since: u64) -> Reservation {
        let prefixes = vec![Bytes::from_static(b"table")];
        Reservation { id: since, session, since: Timestamp(since), prefixes, lease: LEASE }
    }

    fn request(key: &'static [u8], class: ConflictClass) -> CommitRequest {
        let write = Write { key: Bytes::from_static(key), value: None, class: Some(class) };
        request_at(new_commit_id(Timestamp(1)), Timestamp(1), vec![write])
    }

    #[test]
    fn reservation_holds_back_writers_and_later_losers_until_it_expires() {
        let (mut state, now) = (State::default(), Instant::now());
        let write = request(b"table row", ConflictClass::NonKeyUpdate);
        state.reserve(reservation(1, 20), now);
        state.reserve(reservation(2, 10), now);
        let waits = [1, 2, 3].map(|session| state.must_wait(session, &write, now));
        assert_eq!(waits, [true, false, true]);
        assert!(!state.must_wait(3, &request(b"table row", ConflictClass::Read), now));
        assert!(!state.must_wait(3, &request(b"other row", ConflictClass::Exclusive), now));
        let entry = Write { key: Bytes::from_static(b"table entry"), value: None, class: None };
        let entry = request_at(new_commit_id(Timestamp(1)), Timestamp(1), vec![entry]);
        assert!(state.must_wait(3, &entry, now));
        assert!(!state.must_wait(3, &write, now + LEASE) && state.held.is_empty());
    }

    #[test]
    fn reservation_waits_for_all_commits_admitted_before_it_and_no_others() {
        let (mut state, now) = (State::default(), Instant::now());
        let running = |all: &[Weak<()>]| all.iter().map(Weak::strong_count).sum::<usize>();
        let first = state.admit();
        state.reserve(reservation(1, 10), now);
        let second = state.admit();
        let draining = state.reserve(reservation(2, 20), now);
        let _later = state.admit();
        assert_eq!(running(&draining), 2);
        drop((first, second));
        assert_eq!(running(&draining), 0);
    }

    #[test]
    fn node_keeps_the_reservations_of_the_earliest_losers() {
        let (mut state, now) = (State::default(), Instant::now());
        for session in (0..2 * MAXIMUM_RESERVATIONS as i32).rev() {
            state.reserve(reservation(session, session as u64), now);
        }
        let kept = state.held.iter().map(|(held, _)| held.session);
        assert!(kept.eq(0..MAXIMUM_RESERVATIONS as i32));
    }
}
