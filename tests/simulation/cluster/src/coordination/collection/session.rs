//! A session of the collection workload. Each of its transactions runs one statement, as the query
//! processor's restart loop does, and may be cancelled at any request or dropped between two steps.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commit::claim::{Claim, classes_conflict};
use commit::lock_log::Lock;
use commit::revalidation::{Invalid, Validator};
use commit::{CommitFailure, new_commit_id, request_at};
use coordination::collection::held_locks::{Collecting, Collection, HeldLocks};
use coordination::collection::{self, Statement, class_of};
use locks::{Acquire, Handle, Mode, Owner, Status, Wait};
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, prefix, spread_table};
use protocol::transaction::{Check, ConflictClass, Refusal, Write};
use types::{SqlError, SqlResult, sqlstate};

use super::{Holder, Kind, Record};
use crate::coordination::lock_service;
use crate::fibers::block_on;
use crate::large::Stage;
use crate::node::{Node, Setup};
use crate::random::Random;

const ROOM_TABLE: u32 = 91_000;
const BOOKING_TABLE: u32 = 91_001;
/// Optimistic transactions use only the last room.
const ROOMS: u8 = 4;
const PROCESS_ID: i32 = 91_000;
const RANDOM_STREAM: u64 = 91;
/// The first leader transfers are over after this time.
pub const SETTLING: Duration = Duration::from_secs(2);

fn key_in(table: u32, rest: &[u8]) -> Bytes {
    [&prefix(spread_table(table), PRIMARY_INDEX)[..], rest].concat().into()
}

fn cancelled() -> SqlError {
    SqlError::new(sqlstate::QUERY_CANCELED, "cancelled")
}

pub struct Session {
    node: Arc<Node>,
    setup: Setup,
    record: Arc<Record>,
    handle: Arc<Handle>,
    random: RefCell<Random>,
    keeps_locks: bool,
    /// Whether a scenario drives the session, so that nothing happens by chance.
    is_scripted: bool,
}

/// A transaction under READ COMMITTED, and its statement.
pub struct Open<'a> {
    session: &'a Session,
    held: HeldLocks<(), ()>,
    /// The statement's snapshot.
    snapshot: Timestamp,
    latest: Cell<Timestamp>,
}

impl Session {
    pub fn new(node: &Arc<Node>, setup: &Setup, record: Arc<Record>) -> Session {
        let process_id = PROCESS_ID + node.number as i32;
        let owner = Owner { process_id, nonce: setup.incarnation, database: 0 };
        Session {
            node: node.clone(),
            setup: setup.clone(),
            record,
            handle: lock_service::connect(node, setup).handle(owner),
            random: RefCell::new(setup.random(RANDOM_STREAM)),
            keeps_locks: node.plan.mix == "calm",
            is_scripted: node.plan.scenario.is_some(),
        }
    }

    /// Another session of the same node.
    pub fn sibling(&self) -> Session {
        let owner = Owner { process_id: PROCESS_ID, ..self.handle.owner() };
        let handle = lock_service::connect(&self.node, &self.setup).handle(owner);
        Session { handle, ..Session::new(&self.node, &self.setup, self.record.clone()) }
    }

    pub fn begin(&self) -> Option<Open<'_>> {
        let snapshot = self.snapshot(Timestamp::ZERO)?;
        Some(Open { session: self, held: HeldLocks::default(), snapshot, latest: snapshot.into() })
    }

    pub fn run(&self) {
        let _running = self.record.sessions.clone();
        while self.setup.stage() == Stage::Forming {
            self.pause(200);
        }
        block_on(tokio::time::sleep(SETTLING));
        while self.setup.stage() == Stage::Running {
            self.pause(if self.keeps_locks { 100 } else { 500 });
            let _ = if self.happens(200) { self.book_optimistically() } else { self.book() };
        }
    }

    fn happens(&self, per_mille: u64) -> bool {
        !self.is_scripted && self.random.borrow_mut().per_mille(per_mille)
    }

    fn pause(&self, most_ms: u64) {
        let millis = self.random.borrow_mut().between(1, most_ms);
        block_on(tokio::time::sleep(Duration::from_millis(millis)));
    }

    /// Returns `None` if the client disconnects.
    fn work(&self) -> Option<()> {
        self.pause(150);
        (!self.happens(20)).then_some(())
    }

    fn snapshot(&self, least: Timestamp) -> Option<Timestamp> {
        block_on(self.node.committer.fresh_snapshot(least)).ok()
    }

    fn book_optimistically(&self) -> Option<()> {
        let read_at = self.snapshot(Timestamp::ZERO)?;
        self.work()?;
        let rooms = vec![ROOMS - 1];
        let holder = Holder { kind: Kind::Optimistic, rooms, read_at, is_in_doubt: true };
        if let Err(CommitFailure::Refused(Refusal::Data { .. })) = self.commit(holder, read_at) {
            self.node.trace.mark("collection: optimistic holder refused");
        }
        Some(())
    }

    fn book(&self) -> Option<()> {
        let open = self.begin()?;
        let snapshot = open.snapshot;
        let _pin = self.node.rows.pin_snapshot(snapshot);
        let first = self.random.borrow_mut().below(ROOMS.into()) as u8;
        let mut rooms: Vec<u8> = (first..ROOMS).take(1 + usize::from(self.happens(300))).collect();
        // Without a nested statement, a statement relies on the claims of the earlier holders. So only
        // the first room has holders without claims, and all its holders run a nested statement.
        let has_claims = !self.keeps_locks || rooms != [0] || self.happens(300);
        let is_nested = first == 0 || self.happens(500);
        let (mut since, mut read_at) = (snapshot, snapshot);
        open.held.set_collecting(Collecting::Yes);
        assert!(collection::collect(&open, &keys_of(&rooms), Mode::Update).ok()?);
        if is_nested {
            read_at = open.nested_snapshot()?;
        }
        self.work()?;
        let is_confirmed = collection::try_confirm(&open).ok()?;
        open.held.set_collecting(Collecting::No);
        if is_confirmed {
            self.node.trace.mark("collection: confirmed");
        } else {
            self.node.trace.mark("collection: not confirmed");
            open.wait_for(&keys_of(&rooms))?;
            rooms.retain(|room| open.held.holds(&key_in(ROOM_TABLE, &[*room]), Mode::Update));
            since = open.latest.get();
            read_at = open.nested_snapshot()?;
        }
        self.work()?;
        open.nested_snapshot()?;
        match open.validate(&keys_of(&rooms), since) {
            Ok(()) => {}
            Err(Invalid::Refused(Refusal::Data { winner, .. })) if self.keeps_locks => {
                self.record.winners.lock().extend(winner);
                return None;
            }
            Err(_) => return None,
        }
        let kind = if has_claims { Kind::Locking } else { Kind::WithoutClaims };
        match self.commit(Holder { kind, rooms, read_at, is_in_doubt: true }, open.latest.get()) {
            Ok(tau) => open.held.raise_horizon(tau),
            Err(CommitFailure::Unknown { .. }) => {
                open.held.raise_horizon(self.node.member.clock().now().latest)
            }
            Err(CommitFailure::Refused(_)) => {}
        }
        Some(())
    }

    /// Commits a booking, which conflicts with nothing. Some holders also create or delete their room.
    pub fn commit(&self, holder: Holder, tau_start: Timestamp) -> Result<Timestamp, CommitFailure> {
        let id = new_commit_id(self.node.member.clock().now().latest);
        let (keys, mut writes) = (keys_of(&holder.rooms), Vec::new());
        if let Some(key) =
            keys.first().filter(|_| holder.kind == Kind::Locking && self.happens(700))
        {
            let value = self.happens(500).then(|| Bytes::copy_from_slice(id.0.as_bytes()));
            writes.push(Write { key: key.clone(), value, class: Some(ConflictClass::Exclusive) });
        }
        let key = key_in(BOOKING_TABLE, id.0.as_bytes());
        writes.push(Write { key, value: Some(Bytes::from_static(b"booked")), class: None });
        writes.sort_by(|one, other| one.key.cmp(&other.key));
        let mut request = request_at(id, tau_start, writes);
        if let Some(class) = class_of(Mode::Update).filter(|_| holder.kind != Kind::WithoutClaims) {
            request.checks.extend(keys.into_iter().map(|key| Check { key, class }));
        }
        self.record.holders.lock().insert(id, holder);
        let result = block_on(self.node.committer.commit_visibly(request));
        let is_in_doubt = matches!(result, Err(CommitFailure::Unknown { .. }));
        self.record.holders.lock().entry(id).and_modify(|holder| holder.is_in_doubt = is_in_doubt);
        result
    }
}

pub fn keys_of(rooms: &[u8]) -> Vec<Bytes> {
    let mut keys: Vec<Bytes> = rooms.iter().map(|room| key_in(ROOM_TABLE, &[*room])).collect();
    keys.sort();
    keys
}

impl Open<'_> {
    /// A function's statement takes a new snapshot, or shares the last one.
    pub fn nested_snapshot(&self) -> Option<Timestamp> {
        if self.session.happens(500) {
            self.latest.set(self.session.snapshot(self.latest.get())?);
        }
        self.held.note_nested_snapshot(self.latest.get());
        Some(self.latest.get())
    }

    /// Takes the locks in order, and releases those of deleted rooms.
    pub fn wait_for(&self, keys: &[Bytes]) -> Option<()> {
        let (handle, mode) = (self.handle(), Mode::Update);
        let missing: Vec<Bytes> =
            keys.iter().filter(|key| !self.held.holds(key, mode)).cloned().collect();
        let (mark, owner, sequence) = (self.held.mark(), handle.owner(), handle.new_sequence());
        let (keys, wait) = (missing.clone(), Wait::Queue);
        let mut request = Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 };
        while !request.keys.is_empty() {
            let mut grant = self.answer(handle.acquire(request.clone())).ok()?;
            if grant.is_waiting() {
                grant = self.answer(handle.woken()).ok()?.unwrap_or(grant);
            }
            if !matches!(grant.status, Status::Granted | Status::Queued(..)) {
                return None;
            }
            self.held.raise_horizon(grant.horizon);
            request.keys.drain(..grant.granted);
        }
        self.held.add(&missing, mode);
        self.catch_up().ok()?;
        collection::release_deleted(self, mark, mode).ok()?;
        if self.held.keys_since(mark).len() < missing.len() {
            self.session.node.trace.mark("collection: deleted row released");
        }
        Some(())
    }

    /// Checks the locks of `keys` against the commits between `since` and the latest snapshot.
    fn validate(&self, keys: &[Bytes], since: Timestamp) -> Result<(), Invalid> {
        let Some(class) = class_of(Mode::Update).filter(|_| since < self.latest.get()) else {
            return Ok(());
        };
        let mut validator =
            Validator::new(&self.session.node.rows, (since, self.latest.get()), &[]);
        validator.check_locks(|_, lock| {
            Ok(matches!(lock, Lock::Key(other) if keys.contains(&other.key)
                && other.class.is_some_and(|other| classes_conflict(class, other))))
        })?;
        let claims: Vec<Claim> = keys.iter().map(|key| Claim::lock(key.clone(), class)).collect();
        validator.check_claims(&claims)
    }
}

impl Statement for Open<'_> {
    type Mark = ();
    type Search = ();

    fn held(&self) -> &HeldLocks<(), ()> {
        &self.held
    }

    fn handle(&self) -> &Arc<Handle> {
        self.held.attach(&self.session.handle, false);
        &self.session.handle
    }

    fn position(&self) -> (Timestamp, ()) {
        (self.latest.get(), ())
    }

    fn answer<T>(&self, request: impl Future<Output = T>) -> SqlResult<T> {
        let most_ms = if self.session.happens(50) { 10 } else { 4_000 };
        let limit = self.session.random.borrow_mut().between(most_ms / 10, most_ms);
        block_on(tokio::time::timeout(Duration::from_millis(limit), request)).map_err(|_| {
            self.session.node.trace.mark("collection: cancelled");
            cancelled()
        })
    }

    fn catch_up(&self) -> SqlResult<()> {
        let (horizon, committer) = (self.held.horizon(), &self.session.node.committer);
        if horizon > self.latest.get() {
            block_on(committer.wait_for_storage(horizon))?;
            block_on(committer.wait_until_past(horizon));
            self.latest.set(horizon);
        }
        Ok(())
    }

    fn is_unchanged(&self, collection: &Collection<(), ()>, _: &[Bytes]) -> SqlResult<bool> {
        let mut locks = collection.locks.iter();
        Ok(locks.all(|one| self.validate(std::slice::from_ref(&one.lock.key), one.read_at).is_ok()))
    }

    fn deleted_rows(&self, keys: &[Bytes]) -> SqlResult<Vec<Bytes>> {
        if self.latest.get() <= self.snapshot {
            return Ok(Vec::new());
        }
        let changed = self.session.node.rows.changed_keys(keys, self.snapshot, self.latest.get());
        let deleted = changed.map_err(|_| cancelled())?.into_iter().filter(|one| one.is_deleted);
        Ok(deleted.map(|one| keys[one.position].clone()).collect())
    }
}
