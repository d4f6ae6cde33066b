//! CREATE, ALTER and DROP SUBSCRIPTION: the work on the publisher, and the stored state.
//!
//! A slot is outside the transaction. CREATE therefore commits by itself, and drops the slot if
//! that fails. DROP first commits the subscription as disabled, so that its worker releases the
//! slot, and removes the subscription only after the slot is gone.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::subscriptions::{State, Subscription, TableState};
use catalog::{Catalog, Descriptor, DescriptorChange};
use ddl::DdlEffects;
use ddl::subscription::PublisherWork;
use pgoutput::Lsn;
use syntax::ast::{AlterSubscription, CreateSubscription, Statement, SubscriptionAction};
use types::{Oid, Severity, SqlError, SqlResult, sqlstate};

use crate::execution::audit::audited;
use crate::execution::ddl::events;
use crate::execution::environment::StatementEnvironment;
use crate::logical::publisher::{Address, Publisher, TableName};
use crate::logical::subscription_rows::{self as rows, StoredConnection};
use crate::logical::subscription_state;
use crate::services::interruptible;
use crate::session::Session;
use crate::session::commit::restart_block;
use crate::session::execute::run_blocking;
use crate::session::snapshot::statement_environment;
use crate::statements::{UtilityResult, tag};

const DROP_HINT: &str = "Use ALTER SUBSCRIPTION ... DISABLE to disable the subscription, and then \
    use ALTER SUBSCRIPTION ... SET (slot_name = NONE) to disassociate it from the slot.";

/// A statement whose changes to the catalog are computed, but not applied yet.
struct Evaluated {
    environment: Arc<StatementEnvironment>,
    effects: DdlEffects,
    /// The subscription after the statement, or before it if it is dropped.
    subscription: Subscription,
    state: State,
}

pub async fn run(
    session: &mut Session,
    statement: &Statement,
    work: PublisherWork,
) -> SqlResult<UtilityResult> {
    let command = match statement {
        Statement::CreateSubscription(_) => "CREATE SUBSCRIPTION",
        Statement::AlterSubscription(_) => "ALTER SUBSCRIPTION",
        _ => "DROP SUBSCRIPTION",
    };
    if session.ensure_block().is_read_only() {
        return Err(crate::transaction::read_only_error(command));
    }
    if work.creates_slot {
        session.require_no_block("CREATE SUBSCRIPTION ... WITH (create_slot = true)")?;
    }
    if let Some(evaluated) = evaluate(session, statement).await? {
        match statement {
            Statement::CreateSubscription(one) => {
                create(session, statement, one, evaluated, work).await?;
            }
            Statement::AlterSubscription(one) => {
                alter(session, statement, one, evaluated, work).await?;
            }
            _ => remove(session, statement, evaluated).await?,
        }
    }
    tag(command)
}

/// Returns `None` if IF EXISTS skips the statement.
async fn evaluate(session: &mut Session, statement: &Statement) -> SqlResult<Option<Evaluated>> {
    let environment = statement_environment(session).await?;
    let (owned, context) = (statement.clone(), Arc::clone(&environment));
    let effects = run_blocking(session, move || ddl::execute(&owned, &*context)).await?;
    audited(&environment, |auditor| auditor.ddl(&environment.catalog, statement, &effects))?;
    let descriptor = effects.changes.first().and_then(|change| match change {
        DescriptorChange::Put(descriptor) => Some(descriptor.clone()),
        DescriptorChange::Remove(oid) => environment.catalog.descriptor(*oid),
    });
    let Some(Descriptor::Subscription(subscription)) = descriptor else {
        effects.notices.into_iter().for_each(|notice| session.cell.notice(notice));
        return Ok(None);
    };
    let state = subscription_state::read(&environment.transaction, subscription.oid)?;
    Ok(Some(Evaluated { environment, effects, subscription, state }))
}

impl Evaluated {
    fn address(&self) -> SqlResult<Address> {
        let text = self.state.connection.as_deref().ok_or_else(|| {
            let message =
                format!("subscription \"{}\" has no connection string", self.subscription.name);
            SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .detail("Backups do not contain connection strings.")
                .hint("Set it with ALTER SUBSCRIPTION ... CONNECTION.")
        })?;
        Address::new(text, &self.subscription, &self.environment.catalog)
    }

    fn set_connection(&mut self, text: &str) -> SqlResult<Address> {
        Address::check_new(text)?;
        self.state.connection = Some(text.to_owned());
        let address = self.address()?;
        let database = self.environment.catalog.database;
        let stored = StoredConnection { database, text: text.to_owned() };
        let write = rows::put(rows::connection_key(self.subscription.oid), &stored);
        self.environment.transaction.write(write).map(|()| address)
    }

    fn disable(&mut self) {
        self.subscription.enabled = false;
        let descriptor = Descriptor::Subscription(self.subscription.clone());
        self.effects.changes = vec![DescriptorChange::Put(descriptor)];
    }

    async fn apply(self, session: &mut Session, statement: &Statement) -> SqlResult<()> {
        events::record(&self.environment, statement, &self.effects, None)?;
        crate::session::ddl::apply(session, self.environment, self.effects).await.map(drop)
    }
}

/// Waits for the publisher until the statement is cancelled or its client is gone.
async fn remotely<T>(
    session: &mut Session,
    work: impl Future<Output = SqlResult<T>>,
) -> SqlResult<T> {
    let governor = session.governor.clone();
    let waiting = async { interruptible::wait(Box::pin(work), || governor.check()).await? };
    session.client.wait_for_lock(waiting).await
}

async fn connect(session: &mut Session, address: &Address) -> SqlResult<Publisher> {
    let mut publisher = remotely(session, address.connect()).await?;
    if let Some(warning) = publisher.warning.take() {
        session.cell.notice(warning);
    }
    Ok(publisher)
}

fn report(session: &Session, severity: Severity, message: String) {
    let is_notice = severity == Severity::Notice;
    let state =
        if is_notice { sqlstate::SUCCESSFUL_COMPLETION } else { sqlstate::UNDEFINED_OBJECT };
    session.cell.notice(SqlError::new(state, message).severity(severity));
}

async fn create(
    session: &mut Session,
    statement: &Statement,
    create: &CreateSubscription,
    mut evaluated: Evaluated,
    work: PublisherWork,
) -> SqlResult<()> {
    let address = evaluated.set_connection(&create.connection)?;
    if !work.reads_tables {
        return evaluated.apply(session, statement).await;
    }
    let mut publisher = connect(session, &address).await?;
    refresh_tables(session, &mut publisher, &evaluated, work.copies).await?;
    let slot = evaluated.subscription.slot_name.clone().filter(|_| work.creates_slot);
    evaluated.apply(session, statement).await?;
    let Some(slot) = slot else { return Ok(()) };
    if let Err(error) = remotely(session, publisher.create_slot(&slot)).await {
        publisher.cancel().await;
        return Err(error);
    }
    if let Err(error) = restart_block(session, true).await {
        let is_refused = error.sqlstate() != sqlstate::TRANSACTION_RESOLUTION_UNKNOWN;
        if is_refused && publisher.drop_slot(&slot).await.is_ok() {
            return Err(error);
        }
        session.cell.set_may_retry(false);
        return Err(error.hint(format!(
            "If the subscription does not exist, drop replication slot \"{slot}\" on the publisher."
        )));
    }
    report(session, Severity::Notice, format!("created replication slot \"{slot}\" on publisher"));
    Ok(())
}

async fn alter(
    session: &mut Session,
    statement: &Statement,
    alter: &AlterSubscription,
    mut evaluated: Evaluated,
    work: PublisherWork,
) -> SqlResult<()> {
    let (skip, applied) = (evaluated.subscription.skip_lsn, evaluated.state.position.applied);
    match &alter.action {
        SubscriptionAction::Connection(text) => {
            // A restored subscription has counted as disabled, and stays so.
            if evaluated.state.connection.is_none() {
                evaluated.disable();
            }
            evaluated.set_connection(text)?;
        }
        SubscriptionAction::Enable => drop(evaluated.address()?),
        SubscriptionAction::Skip if skip != 0 && skip < applied => {
            let (skip, applied) = (Lsn(skip), Lsn(applied));
            let message =
                format!("skip WAL location (LSN {skip}) must be greater than origin LSN {applied}");
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        _ => {}
    }
    if work.reads_tables {
        session.require_no_block(match alter.action {
            SubscriptionAction::Refresh => "ALTER SUBSCRIPTION ... REFRESH",
            _ => "ALTER SUBSCRIPTION with refresh",
        })?;
        let address = evaluated.address()?;
        let mut publisher = connect(session, &address).await?;
        refresh_tables(session, &mut publisher, &evaluated, work.copies).await?;
    }
    evaluated.apply(session, statement).await
}

/// Makes the subscription's tables those that its publications have now.
async fn refresh_tables(
    session: &mut Session,
    publisher: &mut Publisher,
    evaluated: &Evaluated,
    copies: bool,
) -> SqlResult<()> {
    let Evaluated { environment, subscription, state, .. } = evaluated;
    let names = &subscription.publications;
    for name in remotely(session, publisher.missing_publications(names)).await? {
        let message = format!("publication \"{name}\" does not exist on the publisher");
        report(session, Severity::Warning, message);
    }
    let published = remotely(session, publisher.published_tables(names)).await?;
    let tables = published.iter().map(|name| Ok(target_table(&environment.catalog, name)?.oid));
    let tables = tables.collect::<SqlResult<BTreeSet<Oid>>>()?;
    let key = |table: &Oid| rows::table_key(subscription.oid, *table);
    let new = TableState { copied_at: (!copies).then_some(0), ..TableState::default() };
    for table in tables.iter().filter(|table| !state.tables.contains_key(table)) {
        environment.transaction.write(rows::put(key(table), &new))?;
    }
    for table in state.tables.keys().filter(|table| !tables.contains(table)) {
        environment.transaction.write(rows::delete(key(table)))?;
    }
    Ok(())
}

/// The local table that receives the changes of a published one.
pub fn target_table<'c>(
    catalog: &'c Catalog,
    TableName { schema, name }: &TableName,
) -> SqlResult<&'c Arc<catalog::Relation>> {
    let found = catalog.schema_by_name(schema);
    match found.and_then(|schema| catalog.relation_by_name(schema.oid, name)) {
        Some(table) if table.kind == catalog::RelationKind::Table && !table.is_temporary() => {
            Ok(table)
        }
        Some(_) => Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("cannot use relation \"{schema}.{name}\" as logical replication target"),
        )),
        None => Err(SqlError::new(
            sqlstate::UNDEFINED_TABLE,
            format!("logical replication target relation \"{schema}.{name}\" does not exist"),
        )),
    }
}

async fn remove(
    session: &mut Session,
    statement: &Statement,
    mut evaluated: Evaluated,
) -> SqlResult<()> {
    let oid = evaluated.subscription.oid;
    let slot = evaluated.subscription.slot_name.clone();
    // A restored subscription has no connection string, and its slot belongs to the original.
    if let Some(slot) = slot.filter(|_| evaluated.state.connection.is_some()) {
        session.require_no_block("DROP SUBSCRIPTION")?;
        let address = evaluated.address().map_err(|error| error.hint(DROP_HINT))?;
        let connected = connect(session, &address).await;
        let mut publisher = connected.map_err(|error| error.hint(DROP_HINT))?;
        evaluated.disable();
        crate::session::ddl::apply(session, evaluated.environment, evaluated.effects).await?;
        restart_block(session, true).await?;
        let outcome = match remotely(session, publisher.drop_slot(&slot)).await {
            Ok(true) => format!("dropped replication slot \"{slot}\" on publisher"),
            Ok(false) => format!("replication slot \"{slot}\" does not exist on publisher"),
            Err(error) => {
                publisher.cancel().await;
                return Err(error);
            }
        };
        report(session, Severity::Notice, outcome);
        match evaluate(session, statement).await? {
            Some(again) if again.subscription.oid == oid => evaluated = again,
            Some(again) => {
                let name = &again.subscription.name;
                let detail = format!("Another transaction replaced subscription \"{name}\".");
                return Err(crate::errors::conflict().detail(detail));
            }
            None => return Ok(()),
        }
    }
    let tables = evaluated.state.tables.keys().map(|table| rows::table_key(oid, *table));
    let own = [rows::connection_key(oid), rows::position_key(oid), rows::status_key(oid)];
    for key in tables.chain(own) {
        evaluated.environment.transaction.write(rows::delete(key))?;
    }
    evaluated.apply(session, statement).await
}
