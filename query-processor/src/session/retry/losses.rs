//! Follows a session's consecutive conflicts, and decides when its next transaction makes a
//! [reservation](crate::services::commit::reservations).
//!
//! The transaction that follows a failed one is assumed to be its retry, whether the server or the
//! client repeats it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::Catalog;
use catalog::privileges::{has_any_column_privilege, has_relation_privilege};
use protocol::key::{FIRST_USER_TABLE, table_of};
use protocol::{TableId, Timestamp};
use types::{Oid, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::waits::take_permit;
use crate::services::commit::reservations::{LONGEST_LEASE, Reservation};
use crate::services::peers::Request;
use crate::services::{Services, interruptible};
use crate::session::Session;
use crate::shortcuts::Shortcut;

/// A reservation stops other writers for a few round trips. So a session makes one only after this many
/// losses, and this long after the first. Short transactions that merely compete win before that.
const LOSSES_BEFORE_RESERVATION: u32 = 3;
const TIME_BEFORE_RESERVATION: Duration = Duration::from_millis(500);
/// A transaction that begins later than this after a loss is not a retry.
const RETRY_WINDOW: Duration = Duration::from_secs(10);
/// A lease lasts this long, plus twice the time of the failed attempt.
const SHORTEST_LEASE: Duration = Duration::from_secs(1);
/// A longer transaction makes no reservation, because it would probably outlast the lease.
const LONGEST_ATTEMPT: Duration = Duration::from_secs(3);
/// After losses on more keys than this, the session reserves their whole tables.
const MAXIMUM_KEYS: usize = 2;
const MAXIMUM_TABLES: usize = 16;

/// Consecutive transactions that have lost conflicts on rows.
struct Streak {
    count: u32,
    since: Timestamp,
    first_at: Instant,
    last_at: Instant,
    last_duration: Duration,
    /// Whether they were transaction blocks. Single statements between blocks, such as a pool's
    /// checks, are not retries.
    is_explicit: bool,
    /// Whether no retry has begun since the last loss.
    awaits_retry: bool,
    prefixes: BTreeSet<Bytes>,
    has_tables: bool,
    /// The last key on which a statement failed before COMMIT.
    statement_key: Option<Bytes>,
}

impl Streak {
    fn add_key(&mut self, key: &[u8]) {
        self.prefixes.insert(Bytes::copy_from_slice(key));
        self.has_tables |= self.prefixes.len() > MAXIMUM_KEYS;
        if self.has_tables {
            let tables = self.prefixes.iter().map(|key| key.slice(..size_of::<TableId>()));
            self.prefixes = tables.take(MAXIMUM_TABLES).collect();
        }
    }
}

/// A reservation that the nodes release when this is dropped.
struct HeldReservation {
    services: Arc<Services>,
    id: u64,
}

impl Drop for HeldReservation {
    fn drop(&mut self) {
        let (services, id) = (Arc::clone(&self.services), self.id);
        self.services.spawn(async move {
            // A node that misses the release waits for the lease to end.
            drop(services.ask_cluster(Request::Release(id)).await);
        });
    }
}

#[derive(Default)]
pub struct Losses {
    /// When the open transaction began, and whether it is a block.
    running: Option<(Instant, bool)>,
    streak: Option<Box<Streak>>,
    held: Option<HeldReservation>,
}

impl Losses {
    /// Notes the start of a transaction. Returns whether it must make a reservation.
    pub fn begin(&mut self, is_explicit: bool, now: Instant) -> bool {
        self.running = Some((now, is_explicit));
        self.streak.take_if(|streak| now.duration_since(streak.last_at) > RETRY_WINDOW);
        self.streak.as_mut().is_some_and(|streak| {
            streak.is_explicit == is_explicit
                && std::mem::take(&mut streak.awaits_retry)
                && streak.count >= LOSSES_BEFORE_RESERVATION
                && now.duration_since(streak.first_at) >= TIME_BEFORE_RESERVATION
                && streak.last_duration <= LONGEST_ATTEMPT
        })
    }

    /// Notes that the transaction has failed because of a conflict on `key`. `at` is the cluster time.
    pub fn note_loss(&mut self, key: &[u8], is_at_commit: bool, at: Timestamp, now: Instant) {
        self.held = None;
        let is_row = table_of(key).is_some_and(|table| table.0 >= FIRST_USER_TABLE);
        let Some((began, is_explicit)) = self.running.take().filter(|_| is_row) else { return };
        let streak = self.streak.get_or_insert_with(|| {
            Box::new(Streak {
                count: 0,
                since: at,
                first_at: now,
                last_at: now,
                last_duration: Duration::ZERO,
                is_explicit,
                awaits_retry: true,
                prefixes: BTreeSet::new(),
                has_tables: false,
                statement_key: None,
            })
        });
        streak.count = streak.count.saturating_add(1);
        (streak.last_at, streak.last_duration) = (now, now.duration_since(began));
        (streak.is_explicit, streak.awaits_retry) = (is_explicit, true);
        streak.add_key(key);
        if !is_at_commit {
            streak.statement_key = Some(Bytes::copy_from_slice(key));
        }
    }

    pub fn note_commit(&mut self) {
        self.held = None;
        if let Some((_, is_explicit)) = self.running.take() {
            self.streak.take_if(|streak| streak.is_explicit == is_explicit);
        }
    }

    pub fn note_rollback(&mut self) {
        self.held = None;
    }

    pub fn has_reservation(&self) -> bool {
        self.held.is_some()
    }
}

/// Whether `role` could make the writers of `key` wait anyway, by locking or deleting rows. A role that
/// may only read a table must not stop its writers.
fn may_reserve(catalog: &Catalog, role: Oid, key: &[u8]) -> bool {
    let Some(table) = table_of(key).and_then(|table| catalog.relation_of_table(table)) else {
        return false;
    };
    let tables = catalog.with_ancestors(table.oid);
    tables.into_iter().filter_map(|oid| catalog.relation(oid)).any(|table| {
        has_any_column_privilege(catalog, role, table, 'w', false)
            || has_relation_privilege(catalog, role, table, 'd', false)
    })
}

/// Reserves what the session has lost on, and moves the snapshot past the commits that were running.
/// The transaction must not have read anything yet.
pub async fn reserve(session: &mut Session, environment: &StatementEnvironment) -> SqlResult<()> {
    let (services, transaction) = (&environment.services, &environment.transaction);
    let Some(streak) = session.retry.losses.streak.as_deref() else { return Ok(()) };
    if !Shortcut::Reservations.is_on()
        || environment.modes.is_read_only()
        || transaction.is_snapshot_fixed()
    {
        return Ok(());
    }
    let (role, _) = session.cell.current_user();
    let mut prefixes: Vec<Bytes> = streak.prefixes.iter().cloned().collect();
    prefixes.retain(|prefix| may_reserve(&environment.catalog, role, prefix));
    if prefixes.is_empty() {
        return Ok(());
    }
    let reservation = Reservation {
        id: rand::random(),
        session: session.process_id(),
        since: streak.since,
        prefixes,
        lease: (SHORTEST_LEASE + 2 * streak.last_duration).min(LONGEST_LEASE),
    };
    // A writer that waits at COMMIT keeps its row locks, so take the contended lock first.
    if let Some(key) = streak.statement_key.clone().filter(|_| transaction.is_locking()) {
        session.client.wait_for_lock(take_permit(environment, &key)).await?;
    }
    metrics::counter!("quorate_txn_reservations_total").increment(1);
    let held = HeldReservation { services: Arc::clone(services), id: reservation.id };
    session.retry.losses.held = Some(held);
    let reserving = Box::pin(async {
        services.ask_cluster(Request::Reserve(reservation)).await?;
        services.committer.fresh_snapshot(Timestamp::ZERO).await
    });
    interruptible::wait(reserving, || environment.check_interrupts_now()).await??;
    transaction.refresh()?;
    services.committer.wait_until_past(transaction.tau_start()).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(300);

    fn key(table: u32, row: u8) -> Vec<u8> {
        [&table.to_be_bytes()[..], &[0, 1, row]].concat()
    }

    /// Runs a block that loses on `key` after `duration`. Returns whether it had to reserve.
    fn lose(losses: &mut Losses, now: &mut Instant, key: &[u8], duration: Duration) -> bool {
        let reserves = losses.begin(true, *now);
        *now += duration;
        losses.note_loss(key, true, Timestamp(1), *now);
        reserves
    }

    #[test]
    fn session_reserves_only_after_losing_often_and_for_long() {
        let (mut losses, mut now, row) = (Losses::default(), Instant::now(), key(2_000, 1));
        let quick = Duration::from_millis(1);
        assert!((0..100).all(|_| !lose(&mut losses, &mut now, &row, quick)));
        losses.begin(true, now);
        losses.note_commit();
        let reserves = [(); 5].map(|()| lose(&mut losses, &mut now, &row, STEP));
        assert_eq!(reserves, [false, false, false, true, true]);

        assert!(!losses.begin(false, now), "a single statement is not the retry of a block");
        losses.note_commit();
        assert!(lose(&mut losses, &mut now, &row, 2 * LONGEST_ATTEMPT));
        assert!(!lose(&mut losses, &mut now, &row, STEP), "the last attempt outlasted any lease");
        assert!(losses.begin(true, now));
        losses.note_rollback();
        assert!(!lose(&mut losses, &mut now, &row, STEP), "one reservation for each loss");
        assert!(!losses.begin(true, now + 2 * RETRY_WINDOW));
    }

    #[test]
    fn session_reserves_whole_tables_after_losing_on_several_keys() {
        let (mut losses, mut now) = (Losses::default(), Instant::now());
        let mut reserved_after = |key: Vec<u8>| -> Vec<Vec<u8>> {
            lose(&mut losses, &mut now, &key, STEP);
            losses.streak.iter().flat_map(|all| &all.prefixes).map(|key| key.to_vec()).collect()
        };
        assert!(reserved_after(key(1, 1)).is_empty(), "system rows are not reserved");
        assert_eq!(reserved_after(key(2_000, 1)), [key(2_000, 1)]);
        assert_eq!(reserved_after(key(2_000, 2)), [key(2_000, 1), key(2_000, 2)]);
        assert_eq!(reserved_after(key(2_001, 1)), [2_000_u32, 2_001].map(u32::to_be_bytes));
    }
}
