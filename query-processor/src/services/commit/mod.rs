//! Connects the `commit` crate to this process: its threads, advisory locks and statistics.

pub(crate) mod history;
pub(crate) mod reservations;

use std::pin::Pin;
use std::sync::Arc;

use commit::acknowledgement::Acknowledgement;
use commit::amend::{self, Additions};
use commit::pending_reads::BlockOn;
use commit::{CommitFailure, Host, Node, PendingReads, SessionCommit, micros_of};
use protocol::TableId;
use protocol::journal::BoxFuture;
use protocol::storage::ReadStorage;
use protocol::transaction::{CommitRequest, Refusal};
use tokio::runtime::Handle;
use types::{Oid, SqlResult};

use crate::errors;
use crate::services::Services;
use crate::services::advisory::CommitTerms;
use crate::services::commit::reservations::Admitted;
use crate::services::distance::blocking;
use crate::services::monitor::Monitor;
use crate::services::node::CommitLimit;
use crate::shortcuts::Shortcut;
use crate::statistics::trace::Origin;

/// Table-level conflict checks use two ids for each relation. The OID stands for writes to the
/// relation, and the OID with this bit set stands for reads. No OID has this bit set.
const READ_BIT: u32 = 1 << 31;

/// The pseudo table id that stands for reads of `relation` in table-level conflict checks. A
/// transaction that has read the relation lists this id in its commit request. DDL in ACCESS
/// EXCLUSIVE mode lists the id as changed, and so conflicts with that transaction.
pub fn read_id(relation: Oid) -> TableId {
    TableId(relation | READ_BIT)
}

/// The relation that `id` stands for in table-level conflict checks. Each relation has two such
/// ids: its OID for writes, and its OID with `READ_BIT` set for reads.
pub fn relation_of(id: TableId) -> Oid {
    id.0 & !READ_BIT
}

/// Refuses `bytes` that must pass through a journal in one piece, if some node could not apply them. The
/// node's commit path cannot do that, because a large transaction commits its values after its decision.
#[inline]
pub(crate) fn check_size(services: &Services, bytes: usize) -> SqlResult<()> {
    let bytes = bytes as u64;
    if bytes <= CommitLimit::LEAST_BYTES {
        return Ok(());
    }
    match services.node.commit_limit()? {
        Some(limit) if bytes > limit.bytes => {
            Err(errors::commit_exceeds_memory(bytes, limit.bytes, limit.node))
        }
        Some(_) | None => Ok(()),
    }
}

impl Services {
    /// Waits until no reservation holds back a commit from a child process. Meanwhile the session may
    /// give up on the commit and release its advisory locks, which must then make the commit fail.
    pub(crate) async fn admit_from_child(
        &self,
        session: i32,
        request: &mut CommitRequest,
    ) -> Result<Option<Admitted>, Refusal> {
        if let Some(admitted) = self.reservations.try_admit() {
            return Ok(Some(admitted));
        }
        let terms = self.shared.locks.commit_terms(self, session, request)?;
        let admitted = self.reservations.admit(session, request, || Ok(())).await.ok();
        if let Some(terms) = terms {
            request.checks.extend(terms.checks);
            self.shared.locks.commit_decided(session, request.id);
        }
        Ok(admitted)
    }

    /// Submits a commit that releases the transaction's advisory locks, and fails if its session has
    /// lost any. Its id counts as [running](super::running_ids) until the outcome is final. Records
    /// the outcome for `sys.transactions`.
    pub(crate) fn commit_for(
        &self,
        mut commit: SessionCommit,
        additions: Additions<'_>,
        origin: Origin,
    ) -> Acknowledgement {
        let id = commit.request.id;
        let terms_of = |session| self.shared.locks.commit_terms(self, session, &commit.request);
        let terms = commit.session.map(terms_of);
        let (lock_checks, releases) = match terms.transpose().map(Option::flatten) {
            Ok(Some(CommitTerms { checks, releases })) => (Some(checks), releases),
            Ok(None) => (None, Vec::new()),
            Err(refusal) => return Acknowledgement::failed(CommitFailure::Refused(refusal)),
        };
        releases.iter().for_each(|release| commit.request.writes.insert(release));
        amend::for_transaction(&mut commit.request, Additions { lock_checks, ..additions });
        let Some(session) = commit.session else { return self.committer.submit(commit, |_| {}) };
        let admitted = self.shared.ids.running().map(|ids| ids.admit(self, &mut commit.request));
        let running = match admitted.transpose() {
            Ok(running) => running.flatten(),
            Err(refusal) => {
                self.shared.locks.commit_decided(session, id);
                return Acknowledgement::failed(CommitFailure::Refused(refusal));
            }
        };
        let (locks, monitor) = (Arc::clone(&self.shared.locks), Arc::clone(&self.shared.monitor));
        let tracked =
            monitor.commit_submitted(self, session, &commit.request, origin).map(|submitted| {
                (submitted, Arc::clone(&self.diagnosis.commits), Arc::clone(&self.clock))
            });
        self.committer.submit(commit, move |result| {
            if !matches!(result, Err(CommitFailure::Unknown { .. })) {
                locks.commit_decided(session, id);
            }
            if let Some(running) = running {
                running.decided(result);
            }
            monitor.commit_decided(id);
            if let Some((submitted, history, clock)) = tracked {
                history.decided(submitted, micros_of(clock.now().latest), result);
            }
        })
    }
}

/// Lets sessions read above the watermark of `applied`. While a read waits on a connection's thread,
/// another thread serves the other connections.
pub(super) fn with_pending_reads(
    applied: Arc<dyn ReadStorage>,
    node: Arc<dyn Node>,
) -> Arc<dyn ReadStorage> {
    let runtime = Handle::current();
    let block_on: BlockOn = Box::new(move |future| {
        blocking(|| tokio::task::block_in_place(|| runtime.block_on(future)));
    });
    Arc::new(PendingReads { applied, node, block_on: Some(block_on) })
}

/// Runs the tasks of commits on the process's tokio runtime.
pub(super) struct Threads {
    pub runtime: Handle,
    pub monitor: Arc<dyn Monitor>,
}

impl Host for Threads {
    fn spawn(&self, task: BoxFuture<()>) {
        self.runtime.spawn(task);
    }

    fn start_inline(&self, task: BoxFuture<()>) {
        match Shortcut::InlineCommits.is_on() {
            true => limits::unrelated(|| runtime::inline::start(&self.runtime, task)),
            false => self.spawn(task),
        }
    }

    fn run_inline(&self, work: &mut dyn FnMut()) {
        match Shortcut::InlineCommits.is_on() {
            true => limits::unrelated(|| runtime::inline::run(work)),
            false => work(),
        }
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.runtime.spawn_blocking(work);
    }

    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        blocking(|| tokio::task::block_in_place(|| self.runtime.block_on(future)));
    }

    fn commit_begins(&self, request: &CommitRequest) {
        self.monitor.count_changed_rows(request);
        crate::governor::release_commit(request);
    }
}
