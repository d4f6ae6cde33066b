//! A session without a client, for background work.

use std::sync::Arc;

use catalog::Catalog;
use commit::CommitFailure;
use protocol::Timestamp;
use session::{CancelKey, SessionHandle, SessionState};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::errors::guarded;
use crate::execution::environment::{StatementEnvironment, StatementScope};
use crate::execution::session_cell::SessionCell;
use crate::services::Services;
use crate::settings::role_limits::stored_defaults;
use crate::transaction::Transaction;
use crate::transaction::state::TransactionState;

/// The session state that background work needs to run statements.
pub struct SystemSession {
    pub services: Arc<Services>,
    cell: Arc<SessionCell>,
    handle: SessionHandle,
    retained: limits::Retained,
    /// Whether this session's transactions fail if the cluster is a standby. It is set for the
    /// session of a schema change job. After a switchover the job must stop on the old primary, so
    /// that the new primary can resume it.
    needs_primary: bool,
}

impl Drop for SystemSession {
    fn drop(&mut self) {
        self.services.registry.remove(self.handle.process_id);
        self.services.session_ended(self.handle.process_id);
    }
}

impl SystemSession {
    /// A session for work on one relation. It runs as the relation's owner, in the relation's
    /// database.
    pub fn new(services: &Arc<Services>, relation: Oid) -> SqlResult<SystemSession> {
        // If the relation was dropped in the meantime, fall back to the first database.
        let database =
            services.with_relations(|all| all.by_oid(relation).map(|one| one.database))?;
        let catalog = &services.latest_catalog(database.unwrap_or(catalog::BOOTSTRAP_DATABASE))?;
        let mut session = match catalog.relation(relation) {
            Some(relation) => SystemSession::with_role(services, catalog, relation.owner)
                .inspect(|session| session.cell.audit.announce_rewrite(relation.oid)),
            None => SystemSession::in_database(services, catalog),
        }?;
        session.needs_primary = true;
        Ok(session)
    }

    /// A superuser session in the catalog's database. It must not evaluate user-defined
    /// expressions.
    pub fn in_database(services: &Arc<Services>, catalog: &Catalog) -> SqlResult<SystemSession> {
        SystemSession::with_role(services, catalog, catalog::BOOTSTRAP_ROLE)
    }

    /// A session of the role `oid` in the catalog's database.
    pub fn with_role(
        services: &Arc<Services>,
        catalog: &Catalog,
        oid: Oid,
    ) -> SqlResult<SystemSession> {
        let role = catalog.role(oid).map(|role| role.name.clone());
        let superuser = catalog::privileges::is_superuser(catalog, oid);
        let key = || CancelKey(rand::random::<[u8; 32]>().to_vec());
        // Pick a free process id, counting down from `i32::MAX`, because client sessions get low
        // ids.
        let handle = (0..1_000)
            .find_map(|taken| services.registry.register(i32::MAX - taken, key()))
            .ok_or_else(|| SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, "too many jobs"))?;
        let (database, name) = (catalog.database, catalog.own_database());
        let name = name.map(|database| database.name.clone()).unwrap_or_default();
        let role = role.unwrap_or_default();
        let mut state = SessionState::new(handle.process_id, name, role, oid);
        // A job can call users' functions, so it is audited like a session of its role.
        let (own, role) = (catalog.own_database(), catalog.role(oid));
        let defaults = stored_defaults(own.map(Arc::as_ref), role.map(Arc::as_ref)).into_iter();
        state.reset_settings.extend(defaults.filter(|one| one.0.starts_with("pgaudit.")).cloned());
        let mailbox = services.shared.notifications.mailbox(handle.process_id, database);
        let resources = services.admission.register(oid, superuser);
        let cell = Arc::new(SessionCell::new(&state, superuser, mailbox, resources));
        Ok(SystemSession {
            services: Arc::clone(services),
            cell,
            handle,
            retained: limits::Retained::default(),
            needs_primary: false,
        })
    }

    /// Empties the search path, so that the names of user objects are printed with their schemas.
    pub fn qualify_names(&self) {
        self.cell.put_setting("search_path", Some("pg_catalog".to_owned()));
    }

    /// Begins a transaction at a fresh snapshot.
    pub async fn begin(&self) -> SqlResult<Arc<StatementEnvironment>> {
        if self.needs_primary && self.services.node.is_standby() {
            let message = "jobs run only on the primary cluster";
            return Err(SqlError::new(sqlstate::CANNOT_CONNECT_NOW, message));
        }
        let tau = self.services.committer.fresh_snapshot(Timestamp::ZERO).await?;
        Ok(self.begin_over(tau, self.catalog_at(tau)?))
    }

    /// The catalog of the session's database at `tau`.
    pub fn catalog_at(&self, tau: Timestamp) -> SqlResult<Arc<Catalog>> {
        self.services.catalog_of(self.cell.database_oid(), tau)
    }

    /// Begins a transaction at `tau` that sees `catalog`. Storage must have applied all commits up
    /// to `tau`.
    pub fn begin_over(&self, tau: Timestamp, catalog: Arc<Catalog>) -> Arc<StatementEnvironment> {
        let services = &self.services;
        let (storage, limits) = (Arc::clone(&services.storage), services.config.limits);
        let now = services.now();
        let state = TransactionState::internal(now);
        let scope = StatementScope {
            transaction: Arc::new(Transaction::new(state, tau, false, storage, limits)),
            catalog,
            statement_time: now,
            may_flush: false,
            may_commit: false,
            block: Default::default(),
        };
        let (cell, handle) = (Arc::clone(&self.cell), self.handle.clone());
        Arc::new(StatementEnvironment::new(Arc::clone(services), cell, handle, scope))
    }

    pub async fn commit(
        &self,
        environment: &StatementEnvironment,
    ) -> Result<Timestamp, CommitFailure> {
        environment.transaction.finish_statement();
        let result =
            self.services.committer.commit_visibly(environment.transaction.commit_request()).await;
        environment.transaction.release_locks();
        result
    }

    /// Runs long or blocking work on a separate thread, and turns a panic into an error.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> SqlResult<T> + Send + 'static,
    ) -> SqlResult<T> {
        let retained = self.retained.clone();
        let work = move || retained.enter(work);
        runtime::spawn_blocking(move || guarded(work)).await.unwrap_or_else(|error| {
            Err(SqlError::new(sqlstate::INTERNAL_ERROR, format!("job task failed: {error}")))
        })
    }
}
