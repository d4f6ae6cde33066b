//! A worker's right to run a subscription, and the transactions that it commits with that right.

use std::sync::Arc;

use bytes::BytesMut;
use catalog::databases::rows_of;
use catalog::subscriptions::{Phase, Position, State, Status, Subscription};
use catalog::{Catalog, Descriptor};
use commit::CommitFailure;
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::transaction::{Check, ConflictClass, Write};
use session::{CancelKey, CancelRegistry, ClientConnection, SessionState, StopReason};
use types::{SqlError, SqlResult, sqlstate};

use super::SubscriptionId;
use crate::errors;
use crate::logical::subscription_rows as rows;
use crate::logical::subscription_state;
use crate::services::Services;
use crate::session::Session;
use crate::settings::Settings;
use crate::settings::role_limits::stored_defaults;
use crate::statements::function_requests::serve_function_request;
use crate::transaction::Transaction;
use crate::transaction::state::TransactionState;

/// The process ids of workers are above those of clients, and below those of jobs.
const PROCESS_IDS: std::ops::Range<i32> = i32::MAX - 400_000..i32::MAX - 1_000;

/// The settings under which changes are applied.
const SETTINGS: [(&str, &str); 2] = [("session_replication_role", "replica"), ("search_path", "")];

/// Whether a default of the node, the database or the role applies to a worker. Those that control
/// a client's transactions, identity or input do not.
fn is_inherited(name: &str) -> bool {
    const OF_CLIENTS: [&str; 4] = ["role", "client_encoding", "array_nulls", "xmloption"];
    let is_custom = name.contains('.') && !name.starts_with("quorate.");
    is_custom
        || !(name.starts_with("quorate.")
            || name.contains("transaction_")
            || name.ends_with("_timeout")
            || OF_CLIENTS.contains(&name))
}

pub struct Term {
    pub services: Arc<Services>,
    pub subscription: Arc<Subscription>,
    /// The catalog at the start of the term.
    pub catalog: Arc<Catalog>,
    /// What the next report will store.
    pub status: Mutex<Status>,
    id: u128,
}

/// The error that ends a term which is no longer current.
pub fn superseded() -> SqlError {
    let message = "the subscription was altered or has another worker";
    SqlError::new(sqlstate::SERIALIZATION_FAILURE, message)
}

async fn begin(services: &Services) -> SqlResult<Transaction> {
    let tau = services.committer.fresh_snapshot(Timestamp::ZERO).await?;
    let storage = Arc::clone(&services.storage);
    Ok(Transaction::new(
        TransactionState::internal(services.now()),
        tau,
        false,
        storage,
        services.config.limits,
    ))
}

async fn commit(services: &Services, transaction: Transaction) -> SqlResult<()> {
    transaction.finish_statement();
    let id = transaction.id(services.clock.now().latest);
    match services.committer.commit_visibly(transaction.commit_request()).await {
        Ok(_) => Ok(()),
        Err(CommitFailure::Refused(refusal)) => Err(errors::from_refusal(refusal, |_, _| None)),
        Err(CommitFailure::Unknown { reason, .. }) => Err(errors::outcome_unknown(id, &reason)),
    }
}

impl Term {
    /// Starts a term, if the subscription is enabled and its status is still `observed`.
    pub async fn claim(
        services: &Arc<Services>,
        id: SubscriptionId,
        observed: &Status,
    ) -> SqlResult<(Term, State)> {
        let transaction = begin(services).await?;
        let catalog = services.catalog_of(id.database, transaction.tau_start())?;
        let mut state = subscription_state::read(&transaction, id.oid)?;
        let subscription = catalog.subscription(id.oid).cloned();
        let subscription = subscription.filter(|one| one.enabled && state.status == *observed);
        let subscription = subscription.ok_or_else(superseded)?;
        let now = services.now();
        let stopped_at = if observed.reported_at == 0 { now } else { observed.reported_at };
        let status = Status {
            node: services.node.number(),
            process_id: rand::random_range(PROCESS_IDS),
            revision: subscription.revision,
            phase: Phase::Starting,
            reported_at: now,
            behind_since: observed.behind_since.or(Some(stopped_at)),
            failure: observed
                .failure
                .clone()
                .filter(|_| observed.revision == subscription.revision),
            apply_errors: observed.apply_errors,
            copy_errors: observed.copy_errors,
            ..Status::default()
        };
        state.position.term = rand::random();
        transaction.write(rows::put(rows::position_key(id.oid), &state.position))?;
        transaction.write(rows::put(rows::status_key(id.oid), &status))?;
        let (services, status) = (Arc::clone(services), Mutex::new(status));
        let term = Term { services, subscription, catalog, status, id: state.position.term };
        term.check_descriptor(&transaction);
        commit(&term.services, transaction).await.map(|()| (term, state))
    }

    /// Makes the commit fail if the subscription is altered before it. A later ALTER does not fail.
    fn check_descriptor(&self, transaction: &Transaction) {
        let key = catalog::descriptor_key(self.subscription.oid);
        let key = catalog::databases::key_in(self.catalog.database, key);
        transaction.check(Check { key, class: ConflictClass::Read });
    }

    fn is_unaltered_in(&self, catalog: &Catalog) -> bool {
        catalog.subscription(self.subscription.oid) == Some(&self.subscription)
    }

    /// Whether the term is still current, as far as this node has applied the commits.
    pub fn seems_current(&self) -> SqlResult<bool> {
        let (services, key) = (&self.services, rows::position_key(self.subscription.oid));
        let position: Position =
            rows::decode_or_default(services.read_row(&key, services.storage.watermark())?)?;
        Ok(position.term == self.id
            && !services.node.is_standby()
            && self.is_unaltered_in(&*services.latest_catalog(self.catalog.database)?))
    }

    /// Fails unless the term is current at the transaction's snapshot, and returns the position
    /// there. To conflict with a later claim, the transaction must also write the position or the
    /// status, or check one of them.
    pub fn verify(&self, transaction: &Transaction, catalog: &Catalog) -> SqlResult<Position> {
        let stored = transaction.get(&rows::position_key(self.subscription.oid))?;
        let position: Position = rows::decode_or_default(stored)?;
        if position.term != self.id || !self.is_unaltered_in(catalog) {
            return Err(superseded());
        }
        self.check_descriptor(transaction);
        Ok(position)
    }

    /// Commits writes of the subscription's own rows.
    async fn store(&self, writes: Vec<Write>) -> SqlResult<()> {
        let transaction = begin(&self.services).await?;
        let catalog = self.services.catalog_of(self.catalog.database, transaction.tau_start())?;
        self.verify(&transaction, &catalog)?;
        writes.into_iter().try_for_each(|write| transaction.write(write))?;
        commit(&self.services, transaction).await
    }

    pub async fn store_position(&self, position: &Position) -> SqlResult<()> {
        self.store(vec![rows::put(rows::position_key(self.subscription.oid), position)]).await
    }

    /// Stores the status. With `disables`, also disables the subscription.
    pub async fn report(&self, disables: bool) -> SqlResult<()> {
        let status = Status { reported_at: self.services.now(), ..self.status.lock().clone() };
        let mut writes = vec![rows::put(rows::status_key(self.subscription.oid), &status)];
        if disables {
            let disabled = Subscription { enabled: false, ..(*self.subscription).clone() };
            let stored = rows_of(&Descriptor::Subscription(disabled), self.catalog.database);
            let class = Some(ConflictClass::Exclusive);
            writes.extend(stored.into_iter().map(|(key, row)| Write {
                key,
                value: Some(row),
                class,
            }));
        }
        self.store(writes).await
    }

    /// A session of the subscription's owner. It is not one of the node's client sessions, so it
    /// does not delay a drain.
    pub fn session(&self) -> WorkerSession {
        let (owner, catalog) = (self.subscription.owner, &self.catalog);
        let process_id = rand::random_range(PROCESS_IDS);
        let handle = CancelRegistry::default().register(process_id, CancelKey(Vec::new()));
        let database = catalog.own_database().map(|database| database.name.clone());
        let role = catalog::scope::role_name(catalog, owner);
        let mut state = SessionState::new(process_id, database.unwrap_or_default(), role, owner);
        state.database_oid = catalog.database;
        let stored = stored_defaults(
            catalog.own_database().map(Arc::as_ref),
            catalog.role(owner).map(Arc::as_ref),
        );
        let defaults = self.services.config.settings.iter().chain(stored);
        let valid =
            defaults.filter_map(|(name, value)| Settings::check_initial(name, value, true).ok());
        state.reset_settings.extend(valid.filter(|(name, _)| is_inherited(name)));
        state.reset_settings.extend(SETTINGS.map(|(name, value)| (name.into(), value.into())));
        let role = (owner, Arc::from(state.session_user.as_str()));
        let (stream, peer) = tokio::io::duplex(1);
        let mut session = Session::new(
            Arc::clone(&self.services),
            Box::new(state),
            handle.expect("the registry is empty"),
            Box::new(ClientConnection::new(Box::new(stream), BytesMut::new())),
            catalog::privileges::is_superuser(catalog, owner),
            None,
            serve_function_request,
        );
        self.services.activity.remove(process_id);
        session.functions.replace_role(Some(role));
        // A subscription has a fixed number of workers, and its publisher does not wait long.
        session.admission.set_exempt(true);
        WorkerSession { session, _peer: peer }
    }
}

pub struct WorkerSession {
    pub session: Session,
    /// A session cancels its statement when its connection is closed.
    _peer: tokio::io::DuplexStream,
}

impl Drop for WorkerSession {
    fn drop(&mut self) {
        // Interrupt the work that is still running on another thread.
        self.session.client.handle().stop(StopReason::Terminate);
    }
}
