//! Probes: commits without writes, which ask the adjudicators whether something has conflicted since a
//! timestamp.
//!
//! A commit request has one snapshot. A transaction needs a probe to check an earlier interval, or to
//! learn that it may move its snapshot forward. Like any commit, a probe that succeeds also makes
//! concurrent transactions conflict with its checks.
//!
//! Upholds: I1

use std::sync::Arc;

use protocol::journal::BoxFuture;
use protocol::transaction::{Check, CommitRequest, Outcome, RangeCheck, Refusal, SchemaUse};
use protocol::{Timestamp, TransactionId};

use crate::revalidation::Scope;
use crate::{CommitFailure, Committer, SessionCommit, request_at};

/// What must be free of conflicts after `since`.
pub struct Probe {
    pub id: TransactionId,
    pub since: Timestamp,
    pub checks: Vec<Check>,
    pub ranges: Vec<RangeCheck>,
    pub schema: Vec<SchemaUse>,
}

impl Probe {
    pub fn new(id: TransactionId, since: Timestamp) -> Probe {
        Probe { id, since, checks: Vec::new(), ranges: Vec::new(), schema: Vec::new() }
    }

    /// The request, for a caller that adds writes of its own.
    pub fn into_request(self) -> CommitRequest {
        let Probe { id, since, checks, ranges, schema } = self;
        CommitRequest { checks, ranges, schema, ..request_at(id, since, Vec::new()) }
    }
}

/// What happens after a refusal that is no conflict.
pub enum Persistence {
    /// Nothing. The probe does not wait for this node's storage either.
    Once,
    /// The probe is submitted again.
    Retry,
    /// As `Retry`, and if `since` is too old for the adjudicators, storage is checked instead.
    Revalidate(Scope),
}

#[must_use]
pub enum Probed {
    /// Nothing has conflicted up to this timestamp.
    FreeUntil(Timestamp),
    Refused(Refusal),
    /// Proves nothing, so no snapshot may move. The probe may still have committed.
    Unknown,
}

impl Probed {
    /// For a transaction that cannot commit without the proof. A probe writes nothing, so its unknown
    /// outcome is an ordinary refusal of that transaction.
    pub fn required(self) -> Result<Timestamp, Refusal> {
        match self {
            Probed::FreeUntil(tau) => Ok(tau),
            Probed::Refused(refusal) => Err(refusal),
            Probed::Unknown => Err(Refusal::Expired),
        }
    }
}

impl Committer {
    pub fn new_probe(&self, since: Timestamp) -> Probe {
        Probe::new(self.new_id(), since)
    }

    /// Submits a probe. Unless it is submitted once, it runs without being awaited, so that several can
    /// overlap.
    pub fn probe(self: &Arc<Self>, probe: Probe, persistence: Persistence) -> BoxFuture<Probed> {
        let request = probe.into_request();
        let scope = match persistence {
            Persistence::Once => {
                let outcome = self.commit.commit(request);
                return Box::pin(async {
                    match outcome.await {
                        Outcome::Committed { tau_commit } => Probed::FreeUntil(tau_commit),
                        Outcome::Refused(refusal) => Probed::Refused(refusal),
                        Outcome::Unknown { .. } => Probed::Unknown,
                    }
                });
            }
            Persistence::Retry => None,
            Persistence::Revalidate(scope) => Some(scope),
        };
        let commit = SessionCommit { session: None, request, scope, retries: true };
        let acknowledgement = self.submit(commit, |_| {});
        Box::pin(async {
            match acknowledgement.await {
                Ok(tau) => Probed::FreeUntil(tau),
                Err(CommitFailure::Refused(refusal)) => Probed::Refused(refusal),
                Err(CommitFailure::Unknown { .. }) => Probed::Unknown,
            }
        })
    }
}
