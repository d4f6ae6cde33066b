//! A client session: its transaction block, prepared statements and portals.
//!
//! [`Session`] only groups the components. An operation on one component is a method of that
//! component. An operation that spans several, such as [`commit::commit`], is a free function.
//!
//! The connection task owns the session. A statement that may be slow runs on a worker thread while
//! that task keeps reading the socket, so a disconnect cancels it.

pub(crate) mod admission;
pub(crate) mod block;
pub(crate) mod block_state;
pub(crate) mod client;
pub(crate) mod commit;
mod commit_stages;
pub(crate) mod cursor_rows;
pub(crate) mod ddl;
mod ddl_merge;
pub(crate) mod execute;
pub(crate) mod extended_query;
pub(crate) mod failures;
mod function_state;
pub(crate) mod handover;
mod hot_keys;
mod large_commit;
mod local_commit;
pub(crate) mod locking;
pub(crate) mod output;
pub(crate) mod overload;
mod plan_log;
pub(crate) mod portal;
pub(crate) mod prepared;
pub(crate) mod replies;
mod restart;
pub(crate) mod retry;
mod simple_query;
pub(crate) mod snapshot;
pub(crate) mod stale_reads;
mod standby;
pub(crate) mod state_sync;
mod statement_log;
pub(crate) mod table_locks;
mod table_probes;
pub(crate) mod thread_choice;

use std::sync::Arc;
use std::time::Instant;

use catalog::{Catalog, SessionActivity};
use session::{ClientConnection, SessionHandle, SessionState};
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::audit::Auditor;
use crate::execution::session_cell::SessionCell;
use crate::governor::Governor;
use crate::services::Services;
use crate::session::admission::AdmissionState;
use crate::session::block::{Block, BlockKind};
use crate::session::block_state::BlockState;
use crate::session::client::Client;
use crate::session::extended_query::ExtendedQueryState;
use crate::session::function_state::{FunctionHandler, FunctionState};
use crate::session::overload::OverloadState;
use crate::session::portal::Portals;
use crate::session::prepared::PreparedStatements;
use crate::session::retry::RetryState;
use crate::session::simple_query::SimpleQueryState;
use crate::session::state_sync::StateReporter;
use crate::session::statement_log::StatementLog;
use crate::statistics::activity::LiveSession;

/// The components of a client session. Only its connection task accesses them; a running statement
/// shares [`SessionCell`].
///
/// The fields are public so that a function can borrow just the components that it needs. Each
/// component keeps its own state private.
pub struct Session {
    pub services: Arc<Services>,
    pub cell: Arc<SessionCell>,
    pub governor: Governor,
    pub admission: AdmissionState,
    pub overload: OverloadState,
    /// The session's row in `pg_stat_activity`.
    pub live: Arc<LiveSession>,
    pub client: Client,
    pub block: BlockState,
    pub prepared: PreparedStatements,
    pub portals: Portals,
    pub simple_query: SimpleQueryState,
    pub extended_query: ExtendedQueryState,
    pub retry: RetryState,
    pub functions: FunctionState,
    pub log: StatementLog,
    /// Dropping this releases the snapshot that CREATE_REPLICATION_SLOT has exported.
    pub exported_snapshot: Option<tokio::sync::oneshot::Sender<()>>,
    /// The state that the session had when it arrived at this query processor. This copy is not
    /// updated. Other fields of `Session` hold the current values of the parts that can change.
    initial_state: Box<SessionState>,
    /// Reports changes of the session state to the node, which keeps a copy. Set only in a query
    /// processor child process.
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
        let resources = services.admission.register(state.session_user_oid, superuser);
        let memory = Arc::clone(&resources.memory);
        let cell = Arc::new(SessionCell::new(&state, superuser, mailbox, resources));
        let (requester, requests) = crate::execution::routines::session_requests::channel();
        cell.set_requester(requester);
        let application = cell.with_settings(|settings| {
            settings.get("application_name").unwrap_or_default().to_owned()
        });
        cell.trace.set_application(&application);
        let tls_part = |place| Some(state.tls.as_ref()?.split(' ').nth(place)?.to_owned());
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
            tls_version: tls_part(0),
            tls_cipher: tls_part(1),
            ..SessionActivity::default()
        };
        let counters = services.usage.database(state.database_oid);
        let live = Arc::new(LiveSession::new(activity, counters, services.now()));
        services.activity.insert(state.process_id, Arc::clone(&live));
        let committer = Arc::clone(&services.committer);
        let client = Client::new(connection, handle.clone(), Arc::clone(&cell), committer);
        Session {
            services,
            cell,
            governor: Governor::new(handle),
            admission: AdmissionState::new(&memory, &state),
            overload: OverloadState::default(),
            live,
            client,
            block: BlockState::new(state.last_commit),
            prepared: PreparedStatements::new(reporter.is_some()),
            portals: Portals::new(memory),
            simple_query: SimpleQueryState::default(),
            extended_query: ExtendedQueryState::default(),
            retry: RetryState::default(),
            functions: FunctionState::new(requests, serve_function),
            log: StatementLog::new(&state),
            exported_snapshot: None,
            initial_state: state,
            reporter,
        }
    }

    pub fn process_id(&self) -> i32 {
        self.initial_state.process_id
    }

    pub fn is_replication(&self) -> bool {
        self.initial_state.is_replication
    }

    /// Runs `log` if the session audits anything.
    pub fn audited(&self, log: impl FnOnce(&Auditor<'_>) -> SqlResult<()>) -> SqlResult<()> {
        let auditor = Auditor::of_session(&self.services, &self.cell, self.functions.role());
        auditor.map_or(Ok(()), |auditor| log(&auditor))
    }

    /// Updates `in_hot_standby`, and with it the default access mode, from the cluster's current
    /// role. Does nothing inside a transaction.
    pub fn follow_cluster_role(&self) {
        if !self.block.is_open() {
            self.cell.set_standby(self.services.node.is_standby());
        }
    }

    /// Opens an implicit block if none is open.
    pub fn ensure_block(&mut self) -> &mut Block {
        self.follow_cluster_role();
        self.block.get_or_begin(|| {
            let (modes, now) =
                (self.cell.with_settings(|settings| settings.modes()), self.services.now());
            Block::new(BlockKind::Implicit, (modes.serializable, modes.read_only), now, &self.cell)
        })
    }

    /// The open transaction's catalog, or the latest one outside a transaction.
    pub fn current_catalog(&self) -> SqlResult<Arc<Catalog>> {
        if let Some(catalog) = self.block.catalog() {
            return Ok(Arc::clone(catalog));
        }
        let shared = self.services.latest_catalog(self.cell.database_oid())?;
        Ok(self.cell.temporary.over(shared))
    }

    /// The start time of the extended-protocol statement in progress, or the current time if there
    /// is none.
    pub fn statement_time(&self) -> i64 {
        self.extended_query.statement_time().unwrap_or_else(|| self.services.now())
    }

    /// Starts timing a wait for a snapshot. A single node has none, and saves reading the clock.
    pub fn begin_snapshot_wait(&self) -> Option<Instant> {
        self.services.node.others_commit().then(Instant::now)
    }

    pub fn end_snapshot_wait(&self, began: Option<Instant>) {
        let Some(waited) = began.map(|began| began.elapsed()) else { return };
        self.cell.trace.count(|costs| {
            costs.snapshot_wait += waited;
            self.services.diagnosis.count_if_distant(costs, waited);
        });
    }

    /// Adds the effects of a successful statement to its transaction.
    pub fn statement_succeeded(&mut self) {
        if let Some(transaction) = self.block.transaction() {
            transaction.finish_statement();
        }
    }

    /// After an error, marks an explicit block as failed, or rolls back an implicit one.
    pub fn statement_failed(&mut self) {
        let Some(block) = self.block.get_mut() else { return };
        block.fail();
        if !block.is_explicit() {
            commit::roll_back(self);
        } else if block.savepoint_depth() == 0 {
            commit::end_xid(block.state(), &self.live);
        }
    }

    /// Resets the memory accounting and restarts `statement_timeout` for a new statement. Also
    /// refreshes the copy of the session settings that `self.client` holds.
    pub fn restart_limits(&mut self) {
        let (timeout, settings) = self
            .cell
            .with_settings(|settings| (settings.statement_timeout_millis(), settings.connection()));
        self.client.set_settings(settings);
        self.block.set_snapshot_current(false);
        self.admission.statement_begins();
        self.governor.restart(timeout);
    }

    /// Whether other statements can share the running statement's transaction. They can after
    /// BEGIN, in a query string with several statements, and inside a function.
    pub fn in_transaction_block(&self) -> bool {
        self.block.is_explicit()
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
}

impl Drop for Session {
    fn drop(&mut self) {
        commit::roll_back(self);
        self.cell.audit.end_message(&self.services, false);
        if !self.client.is_detached() {
            if !state_sync::node_tracks_temporary_tables(self) {
                self.cell.temporary.discard_rows(&self.services);
            }
            self.services.session_ended(self.process_id());
        }
    }
}
