//! The transaction ids of this node that may still commit. `pg_current_snapshot()` counts them as
//! running, and no other id below its `xmax` commits afterwards.
//!
//! | the transaction | why a snapshot does not miss it |
//! | --- | --- |
//! | is open | its session holds the id |
//! | is committing, even if its session has ended | the node holds the id until the decision |
//! | has an unknown outcome | the node holds the id until it has found the commit, or aborted it |
//! | was left out of a report, as after a kill of its query processor | the node refuses its commit |
//! | is on a node that has restarted or does not answer | the reader revokes that node's [`lease`] |
//!
//! For example, node 2 sends the commit of id 7, and is killed. A reader on node 1 finds the lease
//! of node 2, gets no report for it, and revokes it. If the commit came first, the reader finds its
//! outcome record and counts 7 as running. Otherwise the adjudicator refuses the commit.

pub(crate) mod lease;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use commit::outcome::{self, Status, Xid, XidAllocator, records};
use commit::{CommitFailure, Committer};
use limits::shared::Mutex;
use protocol::key::OUTCOME_TABLE;
use protocol::transaction::{CommitRequest, Refusal, SchemaUse};
use protocol::{Feature, Timestamp};
use serde::{Deserialize, Serialize};
use types::SqlResult;

use self::lease::Lease;
use crate::services::Services;
use crate::services::interruptible;
use crate::services::peers::{SessionFilter, sessions};

/// The pause between two attempts to make an unknown outcome final.
const RESOLUTION_PAUSE: Duration = Duration::from_millis(500);

/// The ids that may still commit: those from `xmax` on, and the `running` ones below it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Unfinished {
    pub xmax: Xid,
    pub running: BTreeSet<Xid>,
}

impl Unfinished {
    pub fn starting_at(xmax: Xid) -> Unfinished {
        Unfinished { xmax, running: BTreeSet::new() }
    }

    /// Adds a session's `transaction_number`. A negative one is the lower bound of an id that is
    /// being assigned.
    pub fn add_held(&mut self, number: i64) {
        if number > 0 {
            self.running.insert(Xid(number));
        } else {
            self.xmax = self.xmax.min(Xid(-number));
        }
    }

    fn contains(&self, xid: Xid) -> bool {
        xid >= self.xmax || self.running.contains(&xid)
    }

    fn intersection(&self, other: &Unfinished) -> Unfinished {
        let listed = self.running.union(&other.running).copied();
        let running = listed.filter(|xid| self.contains(*xid) && other.contains(*xid)).collect();
        Unfinished { xmax: self.xmax.max(other.xmax), running }
    }
}

/// A node's answer to a reader.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// The lease for whose ids the report is complete.
    pub lease: Option<Lease>,
    pub unfinished: Unfinished,
    /// No finished id has committed later than this.
    pub last_commit: Timestamp,
}

struct State {
    /// The last lease that this process has tried to take. It is set before its commit, so that no
    /// reader revokes it.
    lease: Option<Lease>,
    /// When that lease was committed.
    leased_at: Option<Timestamp>,
    /// Smaller ids were assigned before the cluster had leases.
    first_lease: Option<Lease>,
    /// The ids whose commits were submitted, and have no final outcome yet.
    submitted: BTreeSet<Xid>,
    last_commit: Timestamp,
    /// The ids that no report has counted as finished.
    may_commit: Unfinished,
}

/// Assigns the node's transaction ids, and admits their commits.
pub struct RunningIds {
    allocator: XidAllocator,
    /// Held while the lease is taken.
    leasing: Arc<tokio::sync::Mutex<()>>,
    state: Mutex<State>,
}

impl Default for RunningIds {
    fn default() -> RunningIds {
        let state = State {
            lease: None,
            leased_at: None,
            first_lease: None,
            submitted: BTreeSet::new(),
            last_commit: Timestamp::ZERO,
            may_commit: Unfinished::starting_at(Xid(0)),
        };
        RunningIds {
            allocator: XidAllocator::default(),
            leasing: Arc::default(),
            state: Mutex::new(state),
        }
    }
}

impl RunningIds {
    /// Assigns an id. If the node has no lease, this waits for a commit.
    pub fn assign(self: &Arc<Self>, services: &Arc<Services>) -> SqlResult<Xid> {
        let leased_at = match services.has(Feature::IdLeases) {
            true => self.ensure_lease(services)?,
            false => Timestamp::ZERO,
        };
        Ok(self.next(services, leased_at))
    }

    fn next(&self, services: &Services, earliest: Timestamp) -> Xid {
        let now = outcome::now(&services.committer).max(earliest);
        self.allocator.next(now, services.node.number(), services.node.epoch())
    }

    /// Returns when the lease was committed. That commit outlives a cancelled statement, or a short
    /// `statement_timeout` could keep the node from ever getting a lease.
    fn ensure_lease(self: &Arc<Self>, services: &Arc<Services>) -> SqlResult<Timestamp> {
        if let Some(leased_at) = self.valid_lease(services)? {
            return Ok(leased_at);
        }
        let turn = async { Ok(Arc::clone(&self.leasing).lock_owned().await) };
        let leasing = interruptible::block_on(services, turn)?;
        if let Some(leased_at) = self.valid_lease(services)? {
            return Ok(leased_at);
        }
        let lease = Lease(self.next(services, Timestamp::ZERO));
        {
            let mut state = self.state.lock();
            state.first_lease.get_or_insert(lease);
            state.lease = Some(lease);
            state.leased_at = None;
        }
        let ids = Arc::clone(self);
        let shared = Arc::clone(services);
        let taking = services.tasks.runtime().spawn(async move {
            let _leasing = leasing;
            let leased_at = lease.take(&shared).await?;
            ids.state.lock().leased_at = Some(leased_at);
            Ok(leased_at)
        });
        let taken = async { taking.await.map_err(|error| lease::unchanged(error.to_string()))? };
        interruptible::block_on(services, taken)
    }

    /// When the lease was committed; `None` if there is none, or if it was revoked.
    fn valid_lease(&self, services: &Services) -> SqlResult<Option<Timestamp>> {
        let held = {
            let state = self.state.lock();
            state.lease.zip(state.leased_at)
        };
        let Some((lease, leased_at)) = held else { return Ok(None) };
        let is_revoked = lease.is_revoked(services, leased_at, services.storage.watermark())?;
        Ok((!is_revoked).then_some(leased_at))
    }

    /// Makes the commit of a transaction with an id depend on the lease, and holds the id until
    /// [`Submitted::decided`]. Refuses the commit if a snapshot may have counted the id as finished.
    pub fn admit(
        self: &Arc<Self>,
        services: &Services,
        request: &mut CommitRequest,
    ) -> Result<Option<Submitted>, Refusal> {
        let Some(xid) = committed_id(request) else { return Ok(None) };
        let aborted =
            || Refusal::Data { table: OUTCOME_TABLE, key: records::key(xid), winner: None };
        let (is_leased, held) = {
            let state = self.state.lock();
            (state.first_lease.is_some_and(|first| first.0 < xid), state.lease.zip(state.leased_at))
        };
        if is_leased {
            let (lease, leased_at) = held.filter(|(lease, _)| lease.0 < xid).ok_or_else(aborted)?;
            let is_revoked = lease.is_revoked(services, leased_at, request.tau_start);
            if is_revoked.map_err(|error| Refusal::unavailable(error.to_string()))? {
                return Err(aborted());
            }
            request.schema.push(SchemaUse::Rows(lease.fence()));
        }
        let mut state = self.state.lock();
        if !state.may_commit.contains(xid) {
            return Err(aborted());
        }
        state.submitted.insert(xid);
        let committer = Arc::clone(&services.committer);
        let runtime = services.tasks.runtime().clone();
        Ok(Some(Submitted { ids: Arc::clone(self), xid, committer, runtime }))
    }

    /// Reports the unfinished ids below `xmax`. No other id below it is admitted afterwards.
    ///
    /// An id passes from its session to `submitted`, so the sessions are listed first.
    pub async fn report(&self, services: &Services, xmax: Xid) -> Option<Report> {
        let mut listed = sessions::list(services, &SessionFilter::All).await?;
        // These include the sessions without a client, such as those of subscriptions.
        listed.extend(services.activity.shown());
        let mut unfinished = Unfinished::starting_at(xmax);
        for number in listed.iter().filter_map(|session| session.transaction_number) {
            unfinished.add_held(number);
        }
        let mut state = self.state.lock();
        unfinished.running.extend(&state.submitted);
        if let Some((first, current)) = state.first_lease.zip(state.lease) {
            // The earlier leases were revoked, although sessions may still hold their ids.
            unfinished.running.retain(|xid| !(first.0..current.0).contains(xid));
        }
        state.may_commit = state.may_commit.intersection(&unfinished);
        Some(Report { lease: state.lease, unfinished, last_commit: state.last_commit })
    }

    fn finish(&self, xid: Xid, committed_by: Timestamp) {
        let mut state = self.state.lock();
        state.submitted.remove(&xid);
        state.last_commit = state.last_commit.max(committed_by);
    }
}

/// The id whose outcome record `request` writes.
fn committed_id(request: &CommitRequest) -> Option<Xid> {
    let table = OUTCOME_TABLE.0.to_be_bytes();
    let mut writes = request.writes.system_writes().filter(|write| write.key.starts_with(&table));
    writes.find_map(|write| {
        let xid = Xid(i64::from_be_bytes(*write.key.last_chunk()?));
        (records::key(xid) == write.key).then_some(xid)
    })
}

/// An id whose commit has been admitted.
pub struct Submitted {
    ids: Arc<RunningIds>,
    xid: Xid,
    committer: Arc<Committer>,
    runtime: tokio::runtime::Handle,
}

impl Submitted {
    pub fn decided(self, result: &Result<Timestamp, CommitFailure>) {
        match result {
            Ok(tau) => self.ids.finish(self.xid, *tau),
            Err(CommitFailure::Refused(_)) => self.ids.finish(self.xid, Timestamp::ZERO),
            Err(CommitFailure::Unknown { .. }) => {
                self.runtime.clone().spawn(self.resolve());
            }
        }
    }

    /// Makes the outcome final, as a status query does. That needs a quorum, like any new snapshot.
    async fn resolve(self) {
        loop {
            match outcome::abort_unless_decided(&self.committer, self.xid).await {
                Ok(Status::Committed | Status::Aborted | Status::Unknown) => break,
                // The cluster has become a standby, whose write fence refuses the commit.
                Ok(Status::InProgress) => break,
                Err(_) => tokio::time::sleep(RESOLUTION_PAUSE).await,
            }
        }
        self.ids.finish(self.xid, Timestamp::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_that_one_report_has_left_out_stays_finished() {
        let report = |xmax, running: &[i64]| Unfinished {
            xmax: Xid(xmax),
            running: running.iter().copied().map(Xid).collect(),
        };
        let reports = [report(5, &[1, 2]), report(8, &[2, 3, 6])];
        for both in [reports[0].intersection(&reports[1]), reports[1].intersection(&reports[0])] {
            let unfinished = (1..10).filter(|number| both.contains(Xid(*number)));
            assert_eq!(Vec::from_iter(unfinished), [2, 6, 8, 9]);
        }
    }
}
