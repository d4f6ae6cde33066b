//! A client session: its transaction block, prepared statements and portals.
//!
//! The connection task owns the session. A statement that may be slow runs on a worker thread while that task keeps reading the
//! socket, so a disconnect cancels it.

pub(crate) mod block;
mod commit;
pub(crate) mod ddl;
mod execute;
pub(crate) mod handover;
mod hot_keys;
mod large_commit;
mod locking;
mod output;
mod placement;
mod plan_cache;
pub(crate) mod portal;
mod prepared;
pub(crate) mod retry;
mod snapshot;
mod stale_reads;
mod standby;
pub(crate) mod state;
pub(crate) mod state_sync;
mod statement_log;
pub(crate) mod table_locks;

use std::sync::Arc;

use catalog::SessionActivity;
use session::{ClientConnection, SessionHandle, SessionState};
use types::charset::Charset;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::session_cell::SessionCell;
use crate::governor::Governor;
use crate::services::Services;
use crate::session::block::{Block, BlockKind};
use crate::session::plan_cache::PlanCache;
use crate::session::portal::Portals;
use crate::session::prepared::PreparedStatements;
use crate::session::retry::RetryState;
use crate::session::state::{
    ExtendedQueryState, FunctionHandler, FunctionState, Lifecycle, SimpleQueryState, StatementTimer,
};
use crate::session::state_sync::StateReporter;
use crate::session::table_locks::LockRetry;
use crate::settings::ConnectionSettings;
use crate::statistics::activity::LiveSession;
use crate::wire::TransactionStatus;

/// Input read ahead while a statement runs; more waits in the socket.
pub const READ_AHEAD_BYTES: usize = 1 << 20;

/// A client session. Only its connection task touches it; running statements share [`SessionCell`].
pub struct Session {
    pub services: Arc<Services>,
    pub state: Box<SessionState>,
    pub cell: Arc<SessionCell>,
    pub handle: SessionHandle,
    pub governor: Governor,
    pub connection: Box<ClientConnection>,
    pub live: Arc<LiveSession>,
    pub block: Option<Block>,
    pub prepared: PreparedStatements,
    pub plan_cache: PlanCache,
    pub portals: Portals,
    pub lifecycle: Lifecycle,
    pub simple_query: SimpleQueryState,
    pub extended_query: ExtendedQueryState,
    pub retry: RetryState,
    pub functions: FunctionState,
    pub timer: StatementTimer,
    /// As of the start of the current message or statement.
    settings: ConnectionSettings,
    is_message_logged: bool,
    /// A READ COMMITTED snapshot was taken for the current message or statement.
    is_snapshot_current: bool,
    lock_retry: LockRetry,
    /// Set in a query processor process, whose node keeps a copy of the session state.
    reporter: Option<StateReporter>,
}

impl Session {
    pub fn new(
        services: Arc<Services>,
        state: Box<SessionState>,
        handle: SessionHandle,
        connection: Box<ClientConnection>,
        superuser: bool,
        reporter: Option<StateReporter>,
        serve_function: FunctionHandler,
    ) -> Session {
        let mailbox = services.shared.notifications.mailbox(state.process_id, state.database_oid);
        let cell = Arc::new(SessionCell::new(&state, superuser, mailbox));
        let (requester, requests) = crate::execution::routines::session_requests::channel();
        cell.set_requester(requester);
        let application = cell.with_settings(|settings| {
            settings.get("application_name").unwrap_or_default().to_owned()
        });
        let activity = SessionActivity {
            process_id: state.process_id,
            database: state.database.clone(),
            user: state.session_user.clone(),
            user_oid: state.session_user_oid,
            application_name: application,
            client_address: state.client.map(|address| address.ip().to_string()),
            client_port: state.client.map_or(-1, |address| i32::from(address.port())),
            started_at: state.started_at,
            state_changed_at: state.started_at,
            uses_tls: state.tls.is_some(),
            tls_version: state.tls.clone(),
            ..SessionActivity::default()
        };
        let counters = services.usage.database(state.database_oid);
        let live = Arc::new(LiveSession::new(activity, counters, services.now()));
        services.activity.insert(state.process_id, Arc::clone(&live));
        Session {
            settings: cell.with_settings(|settings| settings.connection()),
            is_message_logged: false,
            is_snapshot_current: false,
            services,
            state,
            cell,
            governor: Governor::new(handle.clone()),
            handle,
            connection,
            block: None,
            prepared: PreparedStatements::new(reporter.is_some()),
            plan_cache: PlanCache::default(),
            portals: Portals::default(),
            live,
            lifecycle: Lifecycle::default(),
            simple_query: SimpleQueryState::default(),
            extended_query: ExtendedQueryState::default(),
            retry: RetryState::default(),
            functions: FunctionState::new(requests, serve_function),
            timer: StatementTimer::default(),
            lock_retry: LockRetry::default(),
            reporter,
        }
    }

    /// What ReadyForQuery tells.
    pub fn status(&self) -> TransactionStatus {
        match &self.block {
            Some(block) if block.failed => TransactionStatus::Error,
            Some(block) if block.kind == BlockKind::Explicit => TransactionStatus::Transaction,
            _ => TransactionStatus::Idle,
        }
    }

    /// Opens an implicit block if none is open.
    pub fn ensure_block(&mut self) -> &mut Block {
        self.follow_cluster_role();
        let services = &self.services;
        let cell = &self.cell;
        self.block.get_or_insert_with(|| {
            let modes = cell.with_settings(|settings| settings.modes());
            Block::new(BlockKind::Implicit, modes.serializable, modes.read_only, services.now())
        })
    }

    /// Fails with 25P02 in a failed block.
    pub fn check_not_failed(&self) -> SqlResult<()> {
        match &self.block {
            Some(block) if block.failed => Err(SqlError::new(
                sqlstate::IN_FAILED_SQL_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            )),
            _ => Ok(()),
        }
    }

    /// The statement succeeded: its effects join the transaction's.
    pub fn statement_succeeded(&mut self) {
        if let Some(block) = &mut self.block {
            block.read_only |= self.cell.take_read_only_request();
        }
        if let Some(transaction) = self.block.as_ref().and_then(|block| block.transaction.as_ref())
        {
            transaction.finish_statement();
        }
    }

    /// The statement failed: the block is failed, or, if it was opened for the statement, gone.
    pub fn statement_failed(&mut self) {
        let implicit = match &mut self.block {
            None => return,
            Some(block) => {
                if let Some(transaction) = &block.transaction {
                    transaction.abandon_statement();
                }
                block.failed = true;
                match (&block.transaction, block.savepoints.last().and_then(|last| last.mark)) {
                    (Some(transaction), Some(mark)) => transaction.release_locks_since(mark),
                    (Some(transaction), None) => transaction.release_locks(),
                    (None, _) => {}
                }
                block.kind == BlockKind::Implicit
            }
        };
        if implicit {
            self.roll_back();
        } else if self.block.as_ref().is_some_and(|block| block.savepoints.is_empty()) {
            self.end_xid();
        }
    }

    /// Restarts the memory charge and `statement_timeout`, and reads the connection's settings again.
    pub fn restart_limits(&mut self) {
        let (timeout, settings) = self
            .cell
            .with_settings(|settings| (settings.statement_timeout_millis(), settings.connection()));
        (self.settings, self.is_snapshot_current) = (settings, false);
        self.governor.restart(timeout);
    }

    pub fn settings(&self) -> &ConnectionSettings {
        &self.settings
    }

    pub fn charset(&self) -> Charset {
        self.settings.charset
    }

    /// Whether other statements can share the transaction: after BEGIN, in a query string or in a function.
    pub fn in_transaction_block(&self) -> bool {
        self.in_explicit_block()
            || self.simple_query.is_multi_statement()
            || self.functions.is_active()
    }

    /// Fails with 25001 for a command that must be a transaction of its own.
    pub fn require_no_block(&self, command: &str) -> SqlResult<()> {
        if !self.in_transaction_block() {
            return Ok(());
        }
        let message = format!("{command} cannot run inside a transaction block");
        Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message))
    }

    pub fn savepoint_depth(&self) -> usize {
        self.block.as_ref().map_or(0, |block| block.savepoints.len())
    }

    /// Whether an explicit block is open.
    pub fn in_explicit_block(&self) -> bool {
        matches!(&self.block, Some(block) if block.kind == BlockKind::Explicit)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Garbage of a transaction that nobody will finish.
        self.roll_back();
        if !self.lifecycle.is_detached() {
            if !self.node_tracks_temporary_tables() {
                self.cell.temporary.discard_rows(&self.services);
            }
            self.services.session_ended(self.state.process_id);
        }
    }
}
