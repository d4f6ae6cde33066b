//! The parts of COMMIT that only long and large transactions need.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::key::FIRST_USER_TABLE;
use protocol::transaction::{CommitRequest, Refusal};
use protocol::{TableId, Timestamp};
use session::StopReason;
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::services::commit::revalidation::{Scope, depends_on_rows};
use crate::services::commit::submit::request_at;
use crate::services::commit::{CommitFailure, relation_of};
use crate::services::staged::temporary::{self, Claims};
use crate::session::Session;
use crate::transaction::Transaction;
use crate::transaction::staging::StagedCommit;

impl Session {
    /// Stages a large transaction. It waits for table leases first, because a staged transaction
    /// must not block on others.
    pub async fn stage(
        &mut self,
        transaction: &Arc<Transaction>,
    ) -> SqlResult<Result<StagedCommit, Refusal>> {
        if self.services.node.commits_are_paused() {
            self.wait_for_standby().await?;
        }
        let id = protocol::TransactionId(uuid::Uuid::nil());
        let mut uses = request_at(id, transaction.tau_start(), Vec::new());
        uses.schema = transaction.schema_uses();
        self.order_against_ddl(transaction, &mut uses).await?;
        let (services, transaction) = (Arc::clone(&self.services), Arc::clone(transaction));
        self.run_blocking(move || transaction.stage(&services)).await
    }

    /// Commits a [`Transaction::reclaim_probe`].
    pub async fn check_not_reclaimed(
        &mut self,
        transaction: &Transaction,
        probe: CommitRequest,
    ) -> Result<(), Refusal> {
        transaction.note_probe(probe.id);
        // A deletion can be found in storage only if all nodes log their locks.
        let probing = match transaction.may_spill() {
            true => self.services.commit_ahead(probe),
            false => self.services.commit_visibly(probe),
        };
        match probing.await {
            Ok(_) => Ok(()),
            Err(CommitFailure::Refused(refusal)) => Err(refusal),
            Err(CommitFailure::Unknown { .. }) => Err(Refusal::Expired),
        }
    }

    /// Applies a committed staged transaction. Errors here do not affect its outcome. Waiting for
    /// it keeps loads from running ahead of storage.
    pub async fn resolve(&mut self, mut staged: StagedCommit, tau: Timestamp) {
        if let Some(claims) = staged.take_temporary() {
            self.apply_temporary_writes(claims).await;
        }
        if let Err(error) = self.run_blocking(move || staged.resolve(tau)).await {
            tracing::debug!(%error, "a large transaction is resolved in the background");
        }
    }

    /// Ends the session if its temporary tables cannot be brought to the committed state.
    async fn apply_temporary_writes(&mut self, claims: Claims) {
        let services = Arc::clone(&self.services);
        let applied = runtime::spawn_blocking(move || temporary::apply(&services, claims));
        let reason = match applied.await {
            Ok(Ok(tau)) => {
                self.state.last_commit = self.state.last_commit.max(tau);
                return;
            }
            Ok(Err(error)) => error.message().to_owned(),
            Err(error) => error.to_string(),
        };
        let message = "the transaction committed, but its temporary tables could not be written";
        tracing::warn!(reason, "{message}; terminating the session");
        let warning = SqlError::new(sqlstate::WARNING, message).severity(Severity::Warning);
        self.cell.notice(warning.detail(reason));
        self.handle.stop(StopReason::Terminate);
    }

    /// Aborts a staged transaction after a conflict. After any other rejection the abort would fail
    /// too, and is left to the background job.
    pub async fn abort_staged(&mut self, staged: StagedCommit, refusal: &Refusal) {
        if !matches!(
            refusal,
            Refusal::Data { .. } | Refusal::Schema { .. } | Refusal::Fenced { .. }
        ) {
            return;
        }
        let abort = move || {
            staged.abort();
            Ok(())
        };
        if let Err(error) = self.run_blocking(abort).await {
            tracing::debug!(%error, "a large transaction is aborted in the background");
        }
    }

    /// The data needed to revalidate the request; `None` if some node may not log its locks.
    pub fn revalidation_scope(
        &self,
        transaction: &Transaction,
        request: &CommitRequest,
    ) -> SqlResult<Option<Scope>> {
        if !transaction.may_spill() {
            return Ok(None);
        }
        let mut tables = BTreeSet::<TableId>::new();
        if request.schema.iter().any(depends_on_rows) {
            let catalog = self.services.catalog_of(self.cell.database_oid(), request.tau_start)?;
            let claimed = request.schema.iter().filter(|used| depends_on_rows(used));
            let relations = claimed.filter_map(|used| catalog.relation(relation_of(used.table())));
            tables.extend(relations.map(|relation| relation.table_id));
            tables.extend(transaction.tables.tables_read());
            tables.retain(|table| table.0 >= FIRST_USER_TABLE);
        }
        Ok(Some(Scope {
            is_locking: transaction.is_locking(),
            private: transaction.private_prefixes(),
            tables: tables.into_iter().collect(),
            gap_floors: transaction.gap_floors(),
            probes: transaction.probes(),
        }))
    }
}
