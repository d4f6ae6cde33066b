//! Commits or rolls back the session's transaction.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use protocol::Timestamp;
use protocol::key::{OUTCOME_TABLE, STAGED_TABLE};
use protocol::transaction::Refusal;
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::current_of::CursorPosition;
use crate::execution::environment::describe_key;
use crate::services::commit::CommitFailure;
use crate::services::{advisory, interruptible, outcome, reclaim_key};
use crate::session::Session;
use crate::session::block::{Block, BlockKind};
use crate::statistics::database::Counter;
use crate::transaction::{Transaction, notify};

/// Registered once, to keep the metric lookup off the commit path.
static READ_ONLY_COMMITTED: LazyLock<metrics::Counter> = LazyLock::new(
    || metrics::counter!("quorate_txn_total", "type" => "ro", "outcome" => "committed"),
);
static READ_WRITE_COMMITTED: LazyLock<metrics::Counter> = LazyLock::new(
    || metrics::counter!("quorate_txn_total", "type" => "rw", "outcome" => "committed"),
);
static COMMIT_SECONDS: LazyLock<metrics::Histogram> =
    LazyLock::new(|| metrics::histogram!("quorate_txn_commit_seconds"));

impl Session {
    /// Ends an implicit block; explicit ones stay open.
    pub async fn finish_implicit(&mut self) -> SqlResult<()> {
        match &self.block {
            Some(block) if block.kind == BlockKind::Implicit => {
                if block.failed {
                    self.roll_back();
                    return Ok(());
                }
                self.commit().await
            }
            _ => Ok(()),
        }
    }

    /// Rolls back the open block, if any.
    pub fn roll_back(&mut self) {
        let Some(block) = self.block.take() else { return };
        self.end_portals(false);
        self.end_xid();
        if let Some(transaction) = &block.transaction {
            transaction.release_locks();
            let garbage = self.unnamed(transaction.flushed_prefixes());
            if !garbage.is_empty() {
                self.services.node.rows_dropped(garbage);
            }
        }
        self.cell.transaction_ended(false);
        self.live.counters().add(Counter::Rollbacks, 1);
        metrics::counter!("quorate_txn_total", "type" => "any", "outcome" => "rolled back")
            .increment(1);
    }

    /// Commits the open block. After an error it is rolled back, except that 08007 leaves the
    /// outcome unknown.
    pub async fn commit(&mut self) -> SqlResult<()> {
        let listening = self.begin_listening();
        let must_reach_all_nodes = self.must_reach_all_nodes();
        let mut notified = None;
        let result = self.try_commit(&mut notified).await;
        match (&notified, &result) {
            (None, _) => {}
            (Some(_), Ok(())) => Box::pin(self.deliver_notifications()).await,
            // The transaction may have committed, so its notifications may still arrive.
            (Some(_), Err(error))
                if error.sqlstate() == sqlstate::TRANSACTION_RESOLUTION_UNKNOWN => {}
            (Some(key), Err(_)) => self.services.shared.notifications.refused(key),
        }
        if let (Err(_), Some(channels)) = (&result, listening) {
            self.services.shared.notifications.restore(
                &self.services,
                self.cell.mailbox(),
                channels,
            );
        }
        match &result {
            Ok(()) => {
                self.definitions_committed();
                if let Some(transaction) = self.block.take().and_then(|block| block.transaction) {
                    transaction.release_locks();
                }
                self.end_portals(true);
                self.end_xid();
                self.cell.transaction_ended(true);
                self.live.counters().add(Counter::Commits, 1);
                if must_reach_all_nodes {
                    Box::pin(self.reach_all_nodes()).await;
                }
            }
            Err(_) => self.roll_back(),
        }
        result
    }

    /// The transaction's definitions are in force.
    fn definitions_committed(&mut self) {
        self.keep_temporary_objects();
        let Some(block) = &mut self.block else { return };
        // A sequence that still exists continues from its block.
        let is_dropped =
            |oid: &_| block.catalog.as_ref().is_none_or(|after| after.relation(*oid).is_none());
        for sequence in block.sequences_changed.drain(..).filter(is_dropped) {
            self.services.shared.sequences.forget(sequence);
        }
        let mut drops = std::mem::take(&mut block.drops);
        let abandoned = block.transaction.as_ref().map(|open| open.abandoned_prefixes());
        if let Some(abandoned) = abandoned.filter(|prefixes| !prefixes.is_empty()) {
            drops.extend(self.unnamed(abandoned));
        }
        if !drops.is_empty() {
            self.services.node.rows_dropped(drops);
        }
    }

    /// LISTEN and UNLISTEN of the transaction come into force; the channels before.
    fn begin_listening(&mut self) -> Option<BTreeMap<String, Timestamp>> {
        let changes = std::mem::take(&mut self.block.as_mut()?.listening);
        if changes.is_empty() {
            return None;
        }
        let notifications = Arc::clone(&self.services.shared.notifications);
        Some(notifications.change(&self.services, self.cell.mailbox(), &changes))
    }

    fn fold_notifications(&mut self, transaction: &Transaction) -> SqlResult<Option<bytes::Bytes>> {
        let (process_id, database) = (self.state.process_id, self.cell.database_oid());
        let key = notify::fold(&self.services, transaction, process_id, database)?;
        if let Some(key) = &key {
            self.services.shared.notifications.committing(key.clone());
        }
        Ok(key)
    }

    async fn deliver_notifications(&mut self) {
        let notifications = Arc::clone(&self.services.shared.notifications);
        if let Err(error) = notifications.deliver(Arc::clone(&self.services)).await {
            // The commit stands; the next pump delivers.
            tracing::warn!(%error, "could not read notifications");
        }
    }

    /// A transaction without writes still records its outcome if it has asked for an id.
    async fn commit_xid(&mut self) -> SqlResult<()> {
        match self.cell.xid() {
            Some(xid) => Box::pin(outcome::commit_read_only(&self.services, xid)).await,
            None => Ok(()),
        }
    }

    /// Validates and submits the transaction. Sets `notification_key` to the key of its
    /// notifications, if it has any.
    async fn try_commit(&mut self, notified: &mut Option<bytes::Bytes>) -> SqlResult<()> {
        let Some(block) = &self.block else { return Ok(()) };
        let Some(transaction) = block.transaction.clone() else {
            return self.commit_xid().await;
        };
        // A session lock outlives the transaction: reads with bounded staleness must not fall behind it.
        self.state.last_commit = self.state.last_commit.max(transaction.lock_horizon.wanted());
        if block.begun.elapsed() >= self.services.config.transaction_age {
            return Err(errors::transaction_too_old(self.services.config.transaction_age));
        }
        let has_temporary = block.catalog.as_ref().is_some_and(|all| all.has_temporary_objects());
        if transaction.has_only_read() && !has_temporary {
            READ_ONLY_COMMITTED.increment(1);
            return self.commit_xid().await;
        }
        transaction.finish_statement();
        let deferred = transaction.take_deferred(|_| true);
        if !deferred.is_empty() {
            let environment = Box::pin(self.environment()).await?;
            self.run_blocking(move || {
                deferred.iter().try_for_each(|check| executor::run_deferred(&*environment, check))
            })
            .await?;
        }
        transaction.finish_statement();
        if has_temporary {
            Box::pin(self.end_temporary_rows(&transaction)).await?;
        }
        if transaction.is_read_committed()
            && let Err(refusal) = Box::pin(self.validate_statements(&transaction)).await?
        {
            return Err(self.refused(&transaction, refusal)?);
        }
        let staged = match transaction.is_large(&self.services) {
            true => Some(Box::pin(self.stage(&transaction)).await?),
            false => None,
        };
        let staged =
            staged.transpose().or_else(|refusal| Err(self.refused(&transaction, refusal)?))?;
        *notified = self.fold_notifications(&transaction)?;
        if staged.is_none() && !transaction.has_effects() {
            READ_ONLY_COMMITTED.increment(1);
            return self.commit_xid().await;
        }
        if staged.is_none() && self.services.node.commits_are_paused() {
            Box::pin(self.wait_for_standby()).await?;
        }
        let mut id = transaction.id(self.services.clock.now().latest);
        let mut request = transaction.commit_request();
        match &staged {
            None => self.order_against_ddl(&transaction, &mut request).await?,
            Some(staged) => {
                staged.publish_with(&mut request);
                transaction.tables.add_checks(&*self.current_catalog()?, &mut request);
            }
        }
        if let Some(probe) = transaction.reclaim_probe(request.tau_start)
            && let Err(refusal) = Box::pin(self.check_not_reclaimed(&transaction, probe)).await
        {
            return Err(self.refused(&transaction, refusal)?);
        }
        let started = Instant::now();
        if let Some(xid) = self.cell.xid() {
            outcome::record_commit(&self.services, xid, &mut request)?;
            id = protocol::TransactionId(xid.to_uuid());
        }
        let scope = self.revalidation_scope(&transaction, &request)?;
        let acknowledgement = self.services.commit_for(self.state.process_id, request, scope);
        let governor = &self.governor;
        let result = match self.services.node.others_commit() {
            true => interruptible::commit(acknowledgement, || governor.check()).await,
            false => acknowledgement.await,
        };
        COMMIT_SECONDS.record(started.elapsed());
        self.note_commit(&transaction, &result);
        match result {
            Ok(tau) => {
                self.state.last_commit = self.state.last_commit.max(tau);
                READ_WRITE_COMMITTED.increment(1);
                if let Some(staged) = staged {
                    Box::pin(self.resolve(staged, tau)).await;
                }
                Ok(())
            }
            Err(CommitFailure::Refused(refusal)) => {
                if let Some(staged) = staged {
                    Box::pin(self.abort_staged(staged, &refusal)).await;
                }
                Err(self.refused(&transaction, refusal)?)
            }
            Err(CommitFailure::Unknown { reason, .. }) => {
                metrics::counter!("quorate_txn_total", "type" => "rw", "outcome" => "unknown")
                    .increment(1);
                Err(errors::outcome_unknown(id, &reason))
            }
        }
    }

    /// Counts a rejected commit, prepares its retry, and returns the client's error.
    fn refused(&mut self, transaction: &Transaction, refusal: Refusal) -> SqlResult<SqlError> {
        if let Refusal::Data { table, key, .. } = &refusal {
            match *table {
                OUTCOME_TABLE => return Ok(outcome::declared_aborted()),
                STAGED_TABLE => return Ok(errors::staged_commit_expired()),
                _ if advisory::is_fence(key) => return Ok(advisory::lost()),
                _ if key.starts_with(&reclaim_key(&[])) => return Ok(errors::rows_reclaimed()),
                _ => {}
            }
        }
        let kind = match refusal {
            Refusal::Schema { .. } => "schema",
            _ => "data",
        };
        metrics::counter!("quorate_txn_conflicts_total", "kind" => kind).increment(1);
        metrics::counter!("quorate_txn_total", "type" => "rw", "outcome" => "refused").increment(1);
        if let Refusal::Data { key, .. } | Refusal::Fenced { key, .. } = &refusal {
            self.services.hot_keys.note_contention(key);
            self.retry.note_conflict(key.clone());
        }
        self.apply_present_access()?;
        let (catalog, role) = (self.current_catalog()?, self.cell.current_user().0);
        let formats = self.cell.with_settings(|settings| Arc::clone(settings.formats()));
        let error = errors::from_refusal(refusal.clone(), |table, key| {
            describe_key(&catalog, role, table, key, &formats)
        });
        Ok(self.note_refusal(transaction, &refusal, error))
    }

    /// What a transaction's end does to portals: only cursors WITH HOLD outlive it, and if it is taken back, only those
    /// that an earlier one has declared.
    pub fn end_portals(&mut self, committed: bool) {
        let cell = &self.cell;
        self.portals.retain(|name, portal| match &mut portal.kept {
            Some(kept) if kept.hold && (committed || kept.committed) => {
                kept.committed = true;
                portal.savepoint_depth = 0;
                let cursor_position = cell.cursor_position(name).map(CursorPosition::outliving);
                cell.set_cursor_position(name, cursor_position);
                true
            }
            _ => {
                cell.set_cursor_position(name, None);
                false
            }
        });
    }

    /// The transaction of a procedure ends and the next begins.
    pub async fn end_inner(&mut self, commit: bool) -> SqlResult<()> {
        let modes = self.block.as_ref().map(|block| (block.serializable, block.read_only));
        if commit {
            self.commit().await?;
        } else {
            self.roll_back();
        }
        let (serializable, read_only) = modes.unwrap_or_default();
        let now = self.services.now();
        self.block = Some(Block::new(BlockKind::Implicit, serializable, read_only, now));
        Ok(())
    }

    /// Releases the transaction's id once it has committed or can no longer commit, so that it is
    /// not reported as in progress.
    pub fn end_xid(&self) {
        if self.cell.take_xid().is_some() {
            self.live.set_transaction_number(None);
        }
    }
}
