//! A session being served: its transaction, its prepared statements and portals, and how statements run.
//!
//! The connection's task owns this. Statements that may take long run on a thread of their own, while the task keeps
//! reading the socket, so that a client that goes away cancels its statement.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::{Catalog, SessionActivity};
use parking_lot::Mutex;
use session::{ClientConnection, SessionHandle, SessionState};
use syntax::ast::Statement;
use types::{Datum, Severity, SqlError, SqlResult, sqlstate};

use crate::activity::LiveSession;
use crate::block::{Block, BlockKind};
use crate::environment::{StatementEnvironment, StatementScope};
use crate::errors;
use crate::governor::{Governor, interruptible};
use crate::past_reads::Age;
use crate::portal::{PortalState, Portals, Running, Source, Step};
use crate::process::rest::{PreparedStatements, Teller};
use crate::repeated::Repeated;
use crate::repetition::SinceSync;
use crate::services::Services;
use crate::session_cell::SessionCell;
use crate::statement::{self, Prepared};
use crate::table_locks::{LockRetry, Wait};
use crate::transaction::Transaction;
use crate::usage::Counters;
use crate::wire::{self, TransactionStatus};

/// Input read ahead while a statement runs; more waits in the socket.
pub const READ_AHEAD_BYTES: usize = 1 << 20;
/// A transaction begun this soon after one that lost a conflict is taken for its repetition.
const REPEATED_WITHIN: Duration = Duration::from_millis(500);
/// How long a repeated transaction waits for its turn before it begins.
const REPEATED_PATIENCE: Duration = Duration::from_secs(2);
/// Prepared statements and portals of one session.
const MAXIMUM_PREPARED: usize = 10_000;

/// A session and its client.
pub struct Session {
    pub services: Arc<Services>,
    pub state: Box<SessionState>,
    pub cell: Arc<SessionCell>,
    pub handle: SessionHandle,
    pub governor: Governor,
    pub connection: Box<ClientConnection>,
    pub block: Option<Block>,
    pub prepared: PreparedStatements,
    pub repeated: Repeated,
    pub portals: Portals,
    /// What a Parse or Bind message was read in, for the messages that follow it at once.
    at_hand: Option<Arc<StatementEnvironment>>,
    /// Cursors of functions that were given a name so far.
    pub unnamed_cursors: u64,
    pub live: Arc<LiveSession>,
    /// The client closed its side.
    pub client_gone: bool,
    /// The running statement is the last of a query string: the transaction may have to end before it is complete.
    pub holds_completion: bool,
    /// The statement is one of several in a query string, which are one transaction.
    pub among_others: bool,
    /// The statement that the client waits for.
    pub measured: Option<Measured>,
    /// The command tag that waits for that.
    pub completion: Option<String>,
    /// An error that ends the session was sent.
    pub ended: bool,
    /// The client knows that the session ends with its transaction.
    pub told_of_drain: bool,
    /// The statement that the error being reported points into.
    pub error_text: Option<Arc<str>>,
    /// The key that the last transaction lost a conflict on: the next one, likely the same again, takes its turn before
    /// it begins.
    pub lost: Option<(bytes::Bytes, Instant)>,
    pub lock_retry: LockRetry,
    /// What ran since the last Sync.
    pub since_sync: SinceSync,
    /// What functions ask of the session while it waits for them.
    requests: crate::inner::Requests,
    /// A request of a function is being served.
    pub in_function: bool,
    /// The role of the function whose statement is run.
    pub acting_role: Option<(types::Oid, Arc<str>)>,
    /// Another query processor goes on with the session: what it holds on this node stays.
    pub detached: bool,
    /// Tells the node what the session is whenever it rests, from a process of its own.
    pub teller: Option<Teller>,
}

/// A statement whose time is taken for `pg_stat_statements`.
pub struct Measured {
    pub began: Instant,
    /// Where it is in the text that came.
    pub range: Option<std::ops::Range<usize>>,
    /// Known once it is known what it is.
    pub counters: Option<Arc<Counters>>,
}

/// A planned statement with all that running it needs.
#[derive(Clone)]
pub struct Ready {
    plan: Arc<planner::plan::Statement>,
    parameters: Vec<Datum>,
    columns: Arc<[planner::plan::OutputColumn]>,
    formats: Vec<wire::Format>,
    pub environment: Arc<StatementEnvironment>,
}

impl Session {
    pub fn new(
        services: Arc<Services>,
        state: Box<SessionState>,
        handle: SessionHandle,
        connection: Box<ClientConnection>,
        superuser: bool,
        teller: Option<Teller>,
    ) -> Session {
        let mailbox = services.notifications.mailbox(state.process_id, state.database_oid);
        let cell = Arc::new(SessionCell::new(&state, superuser, mailbox));
        let (requester, requests) = crate::inner::channel();
        cell.set_requester(requester);
        let application = cell.with_settings(|settings| {
            settings.get("application_name").unwrap_or_default().to_owned()
        });
        let live = Arc::new(LiveSession::new(SessionActivity {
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
        }));
        services.activity.insert(state.process_id, Arc::clone(&live));
        Session {
            services,
            state,
            cell,
            governor: Governor::new(handle.clone()),
            handle,
            connection,
            block: None,
            prepared: PreparedStatements::new(teller.is_some()),
            repeated: Repeated::default(),
            portals: Portals::default(),
            at_hand: None,
            unnamed_cursors: 0,
            live,
            client_gone: false,
            ended: false,
            told_of_drain: false,
            error_text: None,
            holds_completion: false,
            among_others: false,
            measured: None,
            completion: None,
            lost: None,
            lock_retry: LockRetry::default(),
            since_sync: SinceSync::Nothing,
            requests,
            in_function: false,
            acting_role: None,
            detached: false,
            teller,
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

    /// Takes the snapshot if the transaction has none yet, and makes the statement's environment.
    pub async fn environment(&mut self) -> SqlResult<Arc<StatementEnvironment>> {
        let open = self.block.as_ref().and_then(|block| block.transaction.as_ref());
        if open.is_some_and(|open| open.lock_horizon.is_pending()) && !self.in_function {
            Box::pin(self.catch_up_with_locks()).await?;
        }
        let (services, cell) = (Arc::clone(&self.services), Arc::clone(&self.cell));
        let last_commit = self.state.last_commit;
        let age = services.config.transaction_age;
        let lost = self.lost.take();
        let reads_on =
            self.portals.iter().any(|(_, portal)| matches!(portal.state, PortalState::Running(_)));
        let begins = self.block.is_none();
        self.ensure_block();
        let block = self.block.as_mut().expect("opened above");
        if block.begun.elapsed() >= age {
            return Err(errors::transaction_too_old(age));
        }
        if block.transaction.is_none() {
            let mut id = None;
            let turn = match lost {
                Some((key, when)) if when.elapsed() < REPEATED_WITHIN => {
                    let id =
                        *id.insert(crate::deciding::new_commit_id(services.clock.now().latest));
                    let taking = Box::pin(services.turns.take(&key, id, &[]));
                    tokio::time::timeout(REPEATED_PATIENCE, taking).await.ok().flatten()
                }
                _ => None,
            };
            if block.read_only && block.age == Age::Now {
                let staleness = cell.with_settings(|settings| settings.max_staleness_millis());
                if staleness > 0 {
                    block.age = Age::AtMost(Duration::from_millis(staleness));
                }
            }
            let snapshot = std::pin::pin!(services.snapshot(block.age, last_commit));
            let tau_start =
                interruptible::check_on_wake(snapshot, || self.governor.check()).await?;
            let transaction = Arc::new(Transaction::new(
                id,
                tau_start,
                block.serializable,
                block.kind == BlockKind::Explicit,
                Arc::clone(&services.storage),
                services.config.limits,
            ));
            if block.age != Age::Now {
                services.still_kept(tau_start)?;
                transaction.lock_horizon.set_age(block.age);
            }
            block.catalog =
                Some(cell.temporary.over(services.catalog_of(cell.database_oid(), tau_start)?));
            turn.into_iter().for_each(|turn| transaction.add_turn(turn));
            block.transaction = Some(transaction);
        }
        let locked = block.transaction.as_ref().filter(|transaction| transaction.take_refreshes());
        if let Some(transaction) = locked
            && !reads_on
        {
            // The snapshot is older than the lock. It stays if something was read that has changed since.
            transaction.refresh()?;
            Box::pin(services.until_certain(transaction.tau_start())).await;
        }
        if let Some(catalog) = block.catalog.as_mut().filter(|_| block.age != Age::Now) {
            services.apply_present_access(catalog)?;
        }
        block.statements += 1;
        let transaction_timeout = block.timeout(&cell);
        let scope = StatementScope {
            transaction: Arc::clone(block.transaction.as_ref().expect("set above")),
            catalog: Arc::clone(block.catalog.as_ref().expect("set above")),
            transaction_time: block.started_at,
            statement_time: if begins { block.started_at } else { services.now() },
            read_only: block.read_only,
            may_flush: block.savepoints.is_empty(),
            transaction_deadline: block.begun + age,
            constraint_timing: block.constraint_timing.clone(),
            may_commit: block.kind == BlockKind::Implicit && !self.among_others,
        };
        let mut environment = StatementEnvironment::new(services, cell, self.handle.clone(), scope);
        environment.transaction_timeout = transaction_timeout;
        self.governor.set_transaction_deadline(transaction_timeout);
        if let Some((role, name)) = &self.acting_role {
            environment.current_role = *role;
            environment.current_role_name = Arc::clone(name);
        }
        let environment = Arc::new(environment);
        if let Some(ids) = self.lock_retry.take_ids().filter(|_| !environment.read_only) {
            Box::pin(self.lease_ids(&environment, ids, Wait::UntilFree)).await?;
            return Box::pin(self.environment()).await;
        }
        Ok(environment)
    }

    /// As [`Session::environment`], for a message that belongs to the same statement as the one before: it takes over what that
    /// one left.
    pub async fn environment_at_hand(&mut self) -> SqlResult<Arc<StatementEnvironment>> {
        let transaction = self.block.as_ref().and_then(|block| block.transaction.as_ref());
        let fits = |found: &Arc<StatementEnvironment>| {
            transaction.is_some_and(|transaction| Arc::ptr_eq(transaction, &found.transaction))
        };
        match self.at_hand.take().filter(fits) {
            Some(found) => Ok(found),
            None => self.environment().await,
        }
    }

    /// When the statement began that the next message belongs to: now, unless an earlier message was of it.
    pub fn statement_time(&self) -> i64 {
        self.at_hand.as_ref().map_or_else(|| self.services.now(), |found| found.statement_time)
    }

    /// Leaves the environment to the next message; `None` if that is of another statement.
    pub fn leave_at_hand(&mut self, environment: Option<Arc<StatementEnvironment>>) {
        self.at_hand = environment;
    }

    /// The catalog as the open transaction sees it, or as of now.
    pub fn current_catalog(&self) -> SqlResult<Arc<Catalog>> {
        match self.block.as_ref().and_then(|block| block.catalog.clone()) {
            Some(catalog) => Ok(catalog),
            None => {
                let (services, database) = (&self.services, self.cell.database_oid());
                let shared = services.catalog_of(database, services.storage.watermark())?;
                Ok(self.cell.temporary.over(shared))
            }
        }
    }

    /// Runs something that may take long on a thread of its own. Meanwhile the socket is read: a client that goes
    /// away cancels what runs.
    pub async fn run_blocking<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> SqlResult<T> + Send + 'static,
    ) -> SqlResult<T> {
        let _thread = self.governor.reserve_thread()?;
        let mut task = tokio::task::spawn_blocking(limits::inherit(move || guarded(work)));
        loop {
            let may_read = !self.client_gone && self.connection.buffered_bytes() < READ_AHEAD_BYTES;
            tokio::select! {
                biased;
                result = &mut task => {
                    return result.unwrap_or_else(|_| Err(panicked()));
                }
                request = self.requests.recv() => {
                    if let Some(request) = request {
                        self.serve(request).await;
                    }
                }
                read = self.connection.read_more(), if may_read => {
                    if !matches!(read, Ok(true)) {
                        self.client_gone = true;
                        self.handle.cancel_statement();
                    }
                }
            }
        }
    }

    /// One step of a portal's statement.
    pub async fn step(
        &mut self,
        mut running: Box<Running>,
        limit: usize,
        sent: u64,
    ) -> SqlResult<(Box<Running>, Step)> {
        if running.source.is_trivial() {
            let step = guarded(|| running.source.step(limit, sent))?;
            return Ok((running, step));
        }
        #[cfg(debug_assertions)]
        let text = self.live.text();
        Box::pin(self.run_blocking(move || {
            #[cfg(debug_assertions)]
            crate::panic_sites::reach(&text, "step");
            let step = running.source.step(limit, sent)?;
            Ok((running, step))
        }))
        .await
    }

    /// Starts a planned statement. Statements that change rows run to their end before their first row is shown.
    pub async fn start_planned(
        &mut self,
        prepared: &Arc<Prepared>,
        parameters: Vec<Datum>,
        formats: &[i16],
    ) -> SqlResult<Box<Running>> {
        let environment = self.environment().await?;
        self.start_planned_in(environment, prepared, parameters, formats).await
    }

    /// As [`Session::start_planned`], in an environment that was not used yet.
    pub async fn start_planned_in(
        &mut self,
        environment: Arc<StatementEnvironment>,
        prepared: &Arc<Prepared>,
        parameters: Vec<Datum>,
        formats: &[i16],
    ) -> SqlResult<Box<Running>> {
        let plan = guarded(|| {
            crate::panic_sites::reach(&prepared.text, "plan");
            prepared.plan(&environment)
        })?;
        crate::panic_sites::reach(&prepared.text, "session");
        self.start_plan(prepared, environment, plan, parameters, formats).await
    }

    /// As [`Session::start_planned`], in the environment that the plan was made or found in.
    pub async fn start_plan(
        &mut self,
        prepared: &Prepared,
        environment: Arc<StatementEnvironment>,
        plan: Arc<planner::plan::Statement>,
        parameters: Vec<Datum>,
        formats: &[i16],
    ) -> SqlResult<Box<Running>> {
        let columns = wire::client_columns(&plan.root.columns, &environment.catalog);
        let formats = wire::expand_formats(formats, columns.len(), "result")?;
        if let Some(told) = &prepared.columns {
            let same = told.len() == columns.len()
                && told.iter().zip(&*columns).all(|(a, b)| {
                    (a.ty.oid, a.ty.modifier, &a.name) == (b.ty.oid, b.ty.modifier, &b.name)
                });
            if !same {
                return Err(SqlError::new(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    "cached plan must not change result type",
                ));
            }
        }
        if environment.read_only {
            check_read_only(&plan)?;
        }
        if let Some(Measured { counters: counters @ None, range, .. }) = &mut self.measured {
            let whose = (environment.current_role, self.cell.database_oid());
            *counters = Some(prepared.counters(&self.services.usage, whose, range.take()));
        }
        let names = ["pg_prepared_statements", "pg_cursors"];
        if plan.relations.iter().any(|used| names.contains(&used.relation.name.as_str())) {
            self.publish_names();
        }
        environment.transaction.tables.note_plan(&plan);
        // A trivial statement on its own takes no lock, so it need not pay for recording its reads.
        if !plan.is_trivial || self.among_others {
            environment.transaction.track_reads();
        }
        if plan.relations.is_empty() {
            self.unpin_catalog(&environment);
        }
        let ready = Ready { plan, parameters, columns, formats, environment };
        if ready.plan.kind != planner::plan::StatementKind::Select && self.services.turns.any() {
            return Box::pin(self.run_in_turn(ready)).await;
        }
        self.run_ready(ready).await
    }

    pub async fn run_ready(&mut self, ready: Ready) -> SqlResult<Box<Running>> {
        let Ready { plan, parameters, columns, formats, environment } = ready;
        let kind = plan.kind;
        let context: Arc<dyn executor::Environment> = Arc::clone(&environment) as Arc<_>;
        if plan.is_trivial {
            let outcome = guarded(|| executor::execute_trivial(&plan, &parameters, &context))?;
            let count = match kind {
                planner::plan::StatementKind::Select => outcome.rows.len() as u64,
                _ => outcome.affected,
            };
            let (rows, tag) = (outcome.rows.into(), statement::tag(kind, count));
            let source = Source::Rows { rows, tag, counts: false };
            return Ok(Box::new(Running { columns, formats, environment, source }));
        }
        let execution = guarded(move || executor::Execution::start(plan, parameters, context))?;
        let mut running = Box::new(Running {
            columns,
            formats,
            environment,
            source: Source::Plan { execution: Box::new(Mutex::new(execution)), kind },
        });
        if kind == planner::plan::StatementKind::Select {
            return Ok(running);
        }
        let mut rows = std::collections::VecDeque::new();
        loop {
            let step;
            (running, step) = self.step(running, crate::portal::BATCH_ROWS, 0).await?;
            // A procedure without output arguments answers nothing.
            if !running.columns.is_empty() || kind != planner::plan::StatementKind::Call {
                rows.extend(step.rows);
            }
            if let Some(tag) = step.tag {
                running.source = Source::Rows { rows, tag, counts: false };
                return Ok(running);
            }
        }
    }

    /// Says what a statement without a plan is counted as. EXECUTE counts as what was prepared, PREPARE and DEALLOCATE do not.
    pub fn measure_utility(&mut self, statement: &Statement, text: &str) {
        if let Some(Measured { counters: counters @ None, range, .. }) = &mut self.measured
            && !matches!(
                statement,
                Statement::Execute(_) | Statement::Prepare(_) | Statement::Deallocate(_)
            )
        {
            let text = range.take().and_then(|range| text.get(range)).unwrap_or(text);
            let (user, database) = (self.cell.current_user().0, self.cell.database_oid());
            *counters = Some(self.services.usage.counters(user, database, text));
        }
    }

    /// The statement, or a part of a portal's rows, has come to its end.
    pub fn measure(&mut self, tag: &str) {
        let Some(Measured { began, counters: Some(counters), .. }) = self.measured.take() else {
            return;
        };
        let rows = tag.rsplit(' ').next().and_then(|rows| rows.parse().ok());
        counters.add(began.elapsed(), rows.unwrap_or(0));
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
                if let (true, Some(transaction)) = (block.savepoints.is_empty(), &block.transaction)
                {
                    transaction.end_turns();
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

    /// Sends what came for the channels that the session listens on. Only between transactions.
    pub fn send_notifications(&mut self) {
        if self.block.is_some() {
            return;
        }
        match self.cell.mailbox().take() {
            Ok(waiting) => {
                for one in waiting {
                    wire::notification(&mut self.connection.output, one);
                }
            }
            Err(error) => self.send_error(&error, ""),
        }
    }

    /// Parses and analyzes a statement for later use.
    pub async fn prepare(
        &mut self,
        text: Arc<str>,
        statement: Option<Arc<Statement>>,
        given_types: Vec<types::Oid>,
        from_sql: bool,
    ) -> SqlResult<Prepared> {
        if self.prepared.len() >= MAXIMUM_PREPARED {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("a session may hold at most {MAXIMUM_PREPARED} prepared statements"),
            ));
        }
        let now = self.services.now();
        let mut prepared = Prepared::new(text, statement, given_types, from_sql, now);
        let Some(statement) = prepared.statement.clone() else { return Ok(prepared) };
        self.choose_age(&statement).await?;
        if statement::is_planned(&statement) {
            let environment = self.environment().await?;
            let plan = guarded(|| prepared.plan(&environment))?;
            prepared.parameters = plan.parameters.clone();
            if plan.kind == planner::plan::StatementKind::Select || !plan.root.columns.is_empty() {
                let columns = wire::client_columns(&plan.root.columns, &environment.catalog);
                prepared.columns = Some(columns);
            }
        } else {
            prepared.columns = Box::pin(self.utility_columns(&statement)).await?;
        }
        Ok(prepared)
    }

    /// A prepared statement of the session, made again from its text after a hand-over if need be.
    pub async fn prepared(&mut self, name: &str) -> SqlResult<Arc<Prepared>> {
        if let Some(found) = self.prepared.get(name) {
            return Ok(Arc::clone(found));
        }
        Err(SqlError::new(
            sqlstate::INVALID_SQL_STATEMENT_NAME,
            match name {
                "" => "unnamed prepared statement does not exist".to_owned(),
                name => format!("prepared statement \"{name}\" does not exist"),
            },
        ))
    }

    /// Puts what `pg_prepared_statements` and `pg_cursors` show where statements can read it.
    pub fn publish_names(&self) {
        let prepared = self.prepared.iter().filter(|(name, _)| !name.is_empty());
        let rows = prepared.map(|(name, prepared)| catalog::PreparedRow {
            name: name.clone(),
            statement: prepared.text.to_string(),
            prepared_at: prepared.prepared_at,
            parameter_types: prepared.parameters.iter().map(|ty| ty.oid).collect(),
            from_sql: prepared.from_sql,
        });
        self.cell.set_prepared_rows(rows.collect());
        let cursors = self.portals.iter().map(|(name, portal)| catalog::CursorRow {
            name: name.to_owned(),
            statement: portal.prepared.text.to_string(),
            is_holdable: portal.kept.as_ref().is_some_and(|kept| kept.hold),
            is_binary: portal.formats == [1],
            is_scrollable: portal.kept.as_ref().is_some_and(|kept| kept.scrolls),
            created_at: portal.created_at,
        });
        self.cell.set_cursor_rows(cursors.collect());
    }

    /// Sends an error; fatal ones end the session.
    pub fn send_error(&mut self, error: &SqlError, text: &str) {
        wire::error(&mut self.connection.output, error, text);
        if matches!(error.fields().severity, Severity::Fatal | Severity::Panic) {
            self.ended = true;
        }
    }

    /// Sends notices and changed settings that have come up.
    pub fn send_asides(&mut self) {
        let notices = self.cell.take_notices();
        if !notices.is_empty() {
            let least = self.cell.with_settings(|settings| {
                settings.get("client_min_messages").unwrap_or("notice").to_owned()
            });
            for notice in &notices {
                wire::notice(&mut self.connection.output, notice, &least);
            }
        }
    }

    /// Tells the client of settings that changed.
    pub fn send_reports(&mut self) {
        for (name, value) in self.cell.take_reports() {
            if name == "application_name" {
                self.live.set_application_name(&value);
            }
            wire::put(
                &mut self.connection.output,
                &pgwire::messages::startup::ParameterStatus::new(name.to_owned(), value),
            );
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Garbage of a transaction that nobody will finish.
        self.roll_back();
        if !self.detached {
            if !self.node_tracks_temporary_tables() {
                self.cell.temporary.discard_rows(&self.services);
            }
            self.services.session_ended(self.state.process_id);
        }
    }
}

/// What a read-only transaction may not run, whether or not it would find a row.
pub fn check_read_only(plan: &planner::plan::Statement) -> SqlResult<()> {
    use planner::plan::{Access, StatementKind};
    let writes =
        |used: &planner::plan::RelationUse| !matches!(used.access, Access::Select | Access::Lock);
    let mut written = plan.relations.iter().filter(|used| writes(used)).peekable();
    if written.peek().is_some() && written.all(|used| used.relation.is_temporary()) {
        return Ok(());
    }
    let written = plan.relations.iter().any(writes);
    let word = match plan.kind {
        StatementKind::Insert => "INSERT",
        StatementKind::Update => "UPDATE",
        StatementKind::Delete => "DELETE",
        StatementKind::Merge => "MERGE",
        StatementKind::Select if written => "SELECT",
        // What a procedure may not do is refused where it does it.
        StatementKind::Select | StatementKind::Call => return Ok(()),
    };
    Err(crate::transaction::read_only_error(word))
}

/// What the client of a session learns that ends by a panic. Each is counted.
pub fn panicked() -> SqlError {
    metrics::counter!("quorate_session_panics_total").increment(1);
    SqlError::new(sqlstate::INTERNAL_ERROR, "the statement failed by a defect of the server")
        .detail("Only this session ends; other sessions and all data are unaffected.")
        .severity(Severity::Fatal)
}

/// Turns an exceeded limit into its error, and a panic into an error that ends this session only.
pub fn guarded<T>(work: impl FnOnce() -> SqlResult<T>) -> SqlResult<T> {
    std::panic::catch_unwind(AssertUnwindSafe(|| limits::catch(work)))
        .unwrap_or_else(|_| Err(panicked()))
}
