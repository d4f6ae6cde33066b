//! Gives system views and functions access to sessions, sequences, locks and jobs.

mod relation_sizes;

use std::sync::Arc;

use catalog::bound::{Owner, Tree, Usage};
use catalog::large_objects::LargeObject;
use catalog::system::{Measurement, Server};
use catalog::{
    AdvisoryKey, AdvisoryLock, AdvisoryRequest, Catalog, CursorRow, PreparedRow, SessionActivity,
    SettingRow, SystemContext,
};
use commit::outcome::Xid;
use coordination::advisory::ClusterLocks;
use planner::bind::stored::{Context, Input};
use protocol::TableId;
use session::state::ServerInfo;
use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use crate::execution::ddl::job_view;
use crate::execution::environment::StatementEnvironment;
use crate::execution::large_objects::store::Store;
use crate::execution::lock_wait::LockWait;
use crate::execution::locking::views::{listed_locks, lock_blockers, lock_of_reader};
use crate::execution::peers::{list_sessions, signal_session};
use crate::execution::sequences::{
    find_sequence, next_sequence_value, read_sequences, set_sequence_value,
};
use crate::execution::statistics_views;
use crate::execution::xact_status::{current_xid, status_of_uuid, status_of_xid};
use crate::services::advisory::{Blockers, HeldLock, LockRequest, Mode, Quota, Waiter};
use crate::services::interruptible;
use crate::services::peers::{SessionFilter, Signal};
use crate::transaction::notify;

/// Lets the views of locks show every advisory lock of the statement's snapshot. If the node is cut off
/// meanwhile, they show what it knows, as they do for row locks.
fn wait_for_advisory_locks(environment: &StatementEnvironment) {
    let (services, snapshot) = (&*environment.services, environment.transaction.tau_start());
    if snapshot > services.storage.watermark() {
        let _ = interruptible::block_on(services, ClusterLocks::wait_for_rows(services, snapshot));
    }
}

fn advisory_request(
    environment: &StatementEnvironment,
    key: AdvisoryKey,
    is_shared: bool,
) -> LockRequest {
    lock_request(environment, key, if is_shared { Mode::Shared } else { Mode::Exclusive })
}

/// Builds an advisory lock request for this session.
fn lock_request(environment: &StatementEnvironment, key: AdvisoryKey, mode: Mode) -> LockRequest {
    let (process_id, database) =
        (environment.interrupts.process_id(), environment.session.database_oid());
    let limit = environment.session.with_settings(|settings| settings.role_limits().advisory_locks);
    let quota = Quota { role: environment.session.login(), limit };
    LockRequest { process_id, database, key, mode, quota }
}

fn currval_undefined(name: &str) -> SqlError {
    SqlError::new(
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("currval of sequence \"{name}\" is not yet defined in this session"),
    )
}

impl SystemContext for StatementEnvironment {
    fn current_role(&self) -> Oid {
        self.role.oid()
    }

    fn sessions(&self) -> Vec<SessionActivity> {
        let mut sessions = self.services.shared.monitor.sessions(&self.services);
        sessions.sort_by_key(|session| session.process_id);
        sessions
    }

    fn cluster_sessions(&self, process_id: Option<i32>) -> SqlResult<Vec<SessionActivity>> {
        list_sessions(self, process_id.map_or(SessionFilter::All, SessionFilter::Process))
    }

    fn settings(&self) -> Vec<SettingRow> {
        self.session.with_settings(crate::settings::rows)
    }

    fn prepared_statements(&self) -> Vec<PreparedRow> {
        self.session.prepared_rows()
    }

    fn cursors(&self) -> Vec<CursorRow> {
        self.session.cursor_rows()
    }

    fn stored_bytes(&self, table: TableId, index: Option<u16>) -> u64 {
        relation_sizes::estimate(self, table, index).map_or(0, |estimate| estimate.bytes)
    }

    fn recent_bytes(&self, table: TableId, index: Option<u16>) -> SqlResult<u64> {
        relation_sizes::estimate_or_measure(self, table, index)
    }

    fn measure(&self, table: TableId, index: Option<u16>) -> SqlResult<Measurement> {
        relation_sizes::measure(self, table, index)
    }

    fn database_catalog(&self, database: Oid) -> SqlResult<Option<Arc<Catalog>>> {
        self.services.catalog_of(database, self.transaction.tau_start()).map(Some)
    }

    fn server(&self) -> Option<Server> {
        let ServerInfo { address, started_at, configured_at, .. } = self.session.server()?;
        Some(Server { address, started_at, configured_at })
    }

    fn estimated_rows(&self, relation: Oid) -> f64 {
        self.analyzed(relation).map_or(-1.0, |analyzed| analyzed.statistics.rows)
    }

    fn relation_statistics(&self, relation: Oid) -> Option<catalog::system::RelationStatistics> {
        self.analyzed(relation).map(|analyzed| analyzed.shown())
    }

    fn changed_rows(&self, table: TableId) -> i64 {
        i64::try_from(self.services.shared.monitor.changed_rows(table)).unwrap_or(i64::MAX)
    }

    fn next_value(&self, sequence: Oid) -> SqlResult<i64> {
        let value = next_sequence_value(self, sequence)?;
        self.session.forced_draws.note(sequence, value);
        self.session.sequence_used(sequence, value);
        Ok(value)
    }

    fn current_value(&self, sequence: Option<Oid>) -> SqlResult<i64> {
        match sequence {
            Some(oid) => {
                let (relation, _) = find_sequence(&self.catalog, oid)?;
                self.session.sequence_value(oid).ok_or_else(|| currval_undefined(&relation.name))
            }
            None => {
                let last = self.session.last_sequence().and_then(|oid| self.catalog.relation(oid));
                let last = last.ok_or_else(|| {
                    let message = "lastval is not yet defined in this session";
                    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                })?;
                // Call `currval` only for its privilege check; the result is ignored.
                catalog::call_function(
                    &self.catalog,
                    self,
                    "currval",
                    &[types::Datum::Oid(last.oid)],
                )?;
                self.current_value(Some(last.oid))
            }
        }
    }

    fn set_value(&self, sequence: Oid, value: i64, is_called: bool) -> SqlResult<()> {
        set_sequence_value(self, sequence, value, is_called)?;
        if is_called {
            self.session.sequence_used(sequence, value);
        }
        Ok(())
    }

    fn sequence_state(&self, sequence: Oid) -> SqlResult<(i64, bool)> {
        Ok(read_sequences(self, &[sequence])?[0])
    }

    fn sequence_states(&self, sequences: &[Oid]) -> SqlResult<Vec<(i64, bool)>> {
        read_sequences(self, sequences)
    }

    fn cancel_session(&self, process_id: i32) -> SqlResult<bool> {
        signal_session(self, process_id, Signal::Cancel)
    }

    fn terminate_session(&self, process_id: i32) -> SqlResult<bool> {
        signal_session(self, process_id, Signal::Terminate)
    }

    fn advisory_lock(&self, request: AdvisoryRequest) -> SqlResult<bool> {
        let wanted = advisory_request(self, request.key, request.is_shared);
        let locks = &self.services.shared.locks;
        if request.waits {
            // Writers of a frequently written (hot) key wait in a queue, and the first one holds a
            // lock called a permit. Release this transaction's permits before waiting for the
            // advisory lock. Otherwise the holder of the advisory lock could be waiting for one of
            // those permits, which would be a deadlock.
            self.transaction.locks.release_permits();
        }
        let (taken, held) = {
            let _timer = request.waits.then(|| self.session.trace.time_lock_wait());
            let requester = &LockWait::new(self);
            let waiter = Waiter { since: request.waits.then(|| self.services.now()), requester };
            match request.for_transaction {
                true => HeldLock::acquire(Arc::clone(locks), &wanted, waiter)
                    .map(|held| (held.is_some(), held))?,
                false => (locks.acquire(&wanted, waiter)?, None),
            }
        };
        if taken {
            if !request.for_transaction {
                self.session.advisory_counts.add((request.key, request.is_shared), 1);
            }
            self.transaction.advisory_locked(held);
            self.session.resources.advisory_locked(request.for_transaction);
        }
        Ok(taken)
    }

    fn advisory_unlock(&self, key: AdvisoryKey, is_shared: bool) -> SqlResult<bool> {
        let was_held =
            self.services.shared.locks.release_one(&advisory_request(self, key, is_shared));
        self.session.resources.advisory_unlocked(was_held.into());
        self.session.advisory_counts.add((key, is_shared), -i64::from(was_held));
        Ok(was_held)
    }

    fn advisory_unlock_all(&self) {
        self.services.shared.locks.release_session(self.interrupts.process_id());
        self.session.resources.advisory_unlocked(usize::MAX);
        self.session.advisory_counts.note_unlock_all();
    }

    fn advisory_locks(&self) -> Vec<AdvisoryLock> {
        wait_for_advisory_locks(self);
        let own = lock_of_reader(self.interrupts.process_id(), self.catalog.database);
        [self.services.shared.locks.shown(), listed_locks(&self.services, &self.catalog), vec![own]]
            .concat()
    }

    fn blocking_sessions(&self, process_id: i32) -> Vec<i32> {
        wait_for_advisory_locks(self);
        [
            self.services.shared.locks.blockers(process_id, Blockers::Direct),
            lock_blockers(&self.services, process_id),
        ]
        .concat()
    }

    fn notify(&self, channel: &str, payload: &str) -> SqlResult<()> {
        self.services.require_primary("NOTIFY")?;
        notify::gather(&self.services, &self.transaction, channel, payload)
    }

    fn listening_channels(&self) -> Vec<String> {
        self.services.shared.notifications.channels(self.session.mailbox())
    }

    fn notification_queue_usage(&self) -> f64 {
        self.services.shared.notifications.usage()
    }

    fn transaction_status(&self, transaction: uuid::Uuid) -> SqlResult<String> {
        Ok(status_of_uuid(self, transaction)?.sys_name().to_owned())
    }

    fn status_by_number(&self, number: i64) -> SqlResult<Option<&'static str>> {
        Ok(status_of_xid(self, Xid(number))?.postgres_name())
    }

    fn extension_host(&self) -> Option<&dyn catalog::extensions::ExtensionHost> {
        Some(self)
    }

    fn wait_for_job(&self, job: i64, raises: bool) -> SqlResult<bool> {
        job_view::wait_for_job(self, Oid::try_from(job).unwrap_or_default(), raises)
    }

    fn current_row(&self, cursor: &str, table: Oid) -> SqlResult<Option<Vec<u8>>> {
        crate::execution::current_of::current_row(self, cursor, table)
    }

    fn transaction_number(&self) -> SqlResult<i64> {
        Ok(current_xid(self)?.0)
    }

    fn current_snapshot(&self) -> SqlResult<Datum> {
        crate::execution::current_snapshot::current_snapshot(self)
    }

    fn has_transaction_number(&self) -> bool {
        self.transaction.state.xid().is_some() || !self.transaction.has_only_read()
    }

    fn transaction_id(&self) -> SqlResult<uuid::Uuid> {
        Ok(current_xid(self)?.to_uuid())
    }

    fn reset_statistics(&self, statements: Option<(Oid, Oid, i64)>) {
        self.services.shared.monitor.reset_usage(&self.services, statements);
    }

    fn reload_configuration(&self) -> bool {
        self.services.node.reload_configuration()
    }

    fn bind_stored(&self, owner: Owner<'_>, usage: Usage, text: &str) -> Option<Tree> {
        let context =
            Context { view: self, catalog: &self.catalog, owner, usage, input: Input::Stored };
        Some(context.text(text).ok()?.tree)
    }

    fn subscription_state(&self, oid: Oid) -> SqlResult<(catalog::subscriptions::State, i64)> {
        Ok((crate::logical::subscription_state::read(&self.transaction, oid)?, self.services.now()))
    }

    fn events(&self) -> SqlResult<Vec<Vec<Datum>>> {
        super::ddl::events::visible_rows(self)
    }

    fn replication_slots(&self) -> SqlResult<Vec<Vec<Datum>>> {
        crate::logical::feed::views::slots(self)
    }

    fn replication_senders(&self) -> SqlResult<Vec<Vec<Datum>>> {
        crate::logical::feed::views::senders(self)
    }

    fn large_object_list(&self, only: Option<Oid>) -> SqlResult<Vec<LargeObject>> {
        Store::new(self).objects(only)
    }

    fn large_object_comments(&self, only: Option<Oid>) -> SqlResult<Vec<(Oid, String)>> {
        Store::new(self).comments(only)
    }

    fn large_object_pages(&self, only: Option<Oid>) -> SqlResult<Vec<Vec<Datum>>> {
        Store::new(self).pages(only)
    }

    fn system_rows(&self, relation: &str) -> Option<Vec<Vec<Datum>>> {
        match relation {
            "jobs" => Some(job_view::rows(self)),
            "placement_advice" => Some(super::placement_advice::rows(self)),
            "role_usage" => Some(super::role_usage::rows(self)),
            "stale_indexes" => Some(super::ddl::context::stale_index_rows(self)),
            "transactions"
            | "pg_stat_statements"
            | "pg_stat_statements_info"
            | "relation_use"
            | "database_use" => {
                let rows = self.services.shared.monitor.view_rows(&self.services, relation);
                rows.map(|rows| match relation {
                    "pg_stat_statements" => statistics_views::visible_statements(self, rows),
                    "transactions" => statistics_views::visible_transactions(self, rows),
                    _ => rows,
                })
            }
            _ => self.services.node.system_rows(relation),
        }
    }
}
