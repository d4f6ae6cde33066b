//! The scenarios of the `commit` crate. One [`Script`] on one node interleaves several
//! transactions, step by step, and the [checker](super::verdict) of the random workload judges
//! them.

pub mod index_ranges;
pub mod outcomes;
pub mod revalidation;
pub mod staged;

use std::time::Duration;

use commit::CommitFailure;
use commit::claim::Claim;
use commit::outcome::Xid;
use commit::staged::staging::StagedCommit;
use protocol::key::REPLICATION_TABLE;
use protocol::transaction::{ConflictClass, SchemaUse};
use protocol::{JournalId, TableId};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::session::{Open, Session};
use super::{Told, work};
use crate::clock::SECOND;
use crate::fibers::{self, block_on};
use crate::plan::Plan;
use crate::trap::Held;
use crate::world::World;
use crate::world::scenarios::{A, Step, ensure};

const TABLE: TableId = work::SHARED[0];
/// A transaction that has not gone on within this time is waiting for another.
const PROGRESS: Duration = Duration::from_secs(2);

/// Nothing is forgotten during a script, unless its scenario says so.
fn large(plan: &mut Plan) {
    plan.has_large = true;
    plan.retention = 330 * SECOND;
    plan.config.history_age_nanos = 360 * SECOND;
}

fn run(world: &mut World, script: fn(&mut Script) -> Step) -> Step {
    world.make_leader(A, JournalId(0))?;
    world.insert_rows(A, 1)?;
    world.block(A, move |node| {
        let (record, random) = (node.setup.large.clone(), node.setup.random(3));
        script(&mut Script(Session { node, record, random }))
    })?
}

/// What a transaction does to a row of [`TABLE`].
#[derive(Clone, Copy)]
enum Change {
    Insert(u32),
    Update(u32),
    Delete(u32),
    Lock(u32, ConflictClass),
}

struct Script(Session);

impl Script {
    /// Begins a small transaction. Its `changes` are in the order of their rows.
    fn small(&self, changes: &[Change]) -> Step<Open> {
        let mut open = self.0.begin().ok_or("a transaction gets no snapshot")?;
        let key = |row| work::key(TABLE, row);
        let number = open.number;
        open.intent.claims.extend(changes.iter().map(|change| match *change {
            Change::Insert(row) => work::insertion(key(row), work::value(number, row)),
            Change::Update(row) => work::update(key(row), work::value(number, row)),
            Change::Delete(row) => work::deletion(key(row)),
            Change::Lock(row, class) => Claim::lock(key(row), class),
        }));
        open.intent.schema.extend([TABLE, REPLICATION_TABLE].map(SchemaUse::Rows));
        Ok(open)
    }

    fn large(&self, changes: &[Change]) -> Step<Open> {
        let mut open = self.small(changes)?;
        open.intent.is_large = true;
        Ok(open)
    }

    /// Prepares and validates a large transaction, which must succeed.
    fn stage(&mut self, open: &Open) -> Step<StagedCommit> {
        self.0.stage(open).ok_or_else(|| "a large transaction is not prepared".to_owned())
    }

    fn submit(&self, open: &Open, xid: Option<Xid>, staged: Option<&StagedCommit>) -> Told {
        let id = self.0.new_id();
        let place = self.0.register(open, id, xid);
        let told = match self.0.submit(open, id, xid, staged) {
            Some(Ok(tau)) => Told::CommittedAt(tau),
            Some(Err(CommitFailure::Refused(_))) | None => Told::NotCommitted,
            Some(Err(CommitFailure::Unknown { .. })) => Told::Unknown,
        };
        self.0.tell(place, told);
        told
    }

    /// Commits a large transaction, whose blocks stay until the result is dropped.
    fn publish(&mut self, open: &Open) -> Step<StagedCommit> {
        let staged = self.stage(open)?;
        let told = self.submit(open, None, Some(&staged));
        ensure(matches!(told, Told::CommittedAt(_)), "a large transaction is not published")?;
        Ok(staged)
    }

    /// Tries to commit. The checker decides whether that may succeed.
    fn attempt(&mut self, open: &Open) -> Told {
        if !open.intent.is_large {
            return self.submit(open, None, None);
        }
        let Some(staged) = self.0.stage(open) else { return Told::NotCommitted };
        self.submit(open, None, Some(&staged))
    }

    fn commit(&mut self, open: &Open) -> Step {
        ensure(matches!(self.attempt(open), Told::CommittedAt(_)), "a transaction does not commit")
    }

    /// Commits a small transaction of its own.
    fn write(&mut self, changes: &[Change]) -> Step {
        self.commit(&self.small(changes)?)
    }

    /// Shows all rows of `table` to the checker.
    fn read(&mut self, table: TableId) -> Step {
        let rows = self.0.snapshot().and_then(|tau| self.0.read(work::all_rows(table), tau));
        ensure(rows.is_some(), "a table cannot be read")
    }

    /// Starts `work` in another session of this node.
    fn fork<T, F>(&self, work: F) -> impl Future<Output = T> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce(&mut Script) -> T + Send + 'static,
    {
        let Session { node, record, random } = &self.0;
        let session =
            Session { node: node.clone(), record: record.clone(), random: random.clone() };
        fibers::run(move || work(&mut Script(session)))
    }
}

/// The request that a trap holds, unless its transaction is waiting.
fn caught(trap: oneshot::Receiver<Held>) -> Step<Held> {
    let held = block_on(timeout(PROGRESS, trap)).ok().and_then(Result::ok);
    held.ok_or_else(|| "no request arrives".to_owned())
}
