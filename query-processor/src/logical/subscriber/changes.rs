//! Applies the messages of `pgoutput` to the open transaction. Runs on a worker thread.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use catalog::subscriptions::{Position, Subscription};
use catalog::{Catalog, Relation};
use executor::modify::replicated::{self, SearchStart};
use pgoutput::{Lsn, Message, OldRow, Value};
use types::{Oid, SqlError, SqlResult};

use super::mapping::{Mapping, check_privilege, describe_row};
use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::table_owner::as_owner;
use crate::logical::publisher::{TableName, protocol_error};
use crate::logical::subscriptions::target_table;

pub struct Truncation {
    pub tables: Vec<Arc<Relation>>,
    pub restarts_identity: bool,
    /// Whether triggers run as their table's owner.
    pub switches_role: bool,
}

/// Why a run of messages ends.
enum Pause {
    Done,
    /// TRUNCATE is DDL, which only the session can apply.
    Truncate(Truncation),
    /// The next change must be applied as the owner of this table.
    SwitchRole(Arc<Relation>),
}

#[derive(Clone, Copy)]
struct RemoteTransaction {
    xid: u32,
    commit_lsn: Lsn,
    is_skipped: bool,
}

struct RemoteTable {
    definition: Arc<pgoutput::Relation>,
    mapping: Option<Arc<Mapping>>,
}

pub struct Applier {
    subscription: Arc<Subscription>,
    /// The position after the last complete transaction.
    pub position: Position,
    /// The subscribed tables, each with the position at which it was copied.
    tables: BTreeMap<Oid, u64>,
    remote_tables: HashMap<u32, RemoteTable>,
    search_starts: HashMap<Oid, SearchStart>,
    transaction: Option<RemoteTransaction>,
}

impl Applier {
    pub fn new(
        subscription: Arc<Subscription>,
        position: Position,
        tables: BTreeMap<Oid, u64>,
    ) -> Applier {
        let (remote_tables, search_starts) = (HashMap::new(), HashMap::new());
        Applier { subscription, position, tables, remote_tables, search_starts, transaction: None }
    }

    /// Applies and removes messages, up to the first TRUNCATE, which the caller must apply.
    pub fn apply(
        &mut self,
        environment: &Arc<StatementEnvironment>,
        messages: &mut VecDeque<Bytes>,
    ) -> SqlResult<Option<Truncation>> {
        let mut pause = self.run(environment, messages)?;
        loop {
            pause = match pause {
                Pause::Done => return Ok(None),
                Pause::Truncate(truncation) => return Ok(Some(truncation)),
                Pause::SwitchRole(table) => {
                    as_owner(environment, &table, |owner| self.run(owner, messages))?
                }
            };
        }
    }

    /// Adds the remote transaction to an error's context.
    pub fn in_transaction(&self, mut error: SqlError, action: &str) -> SqlError {
        let Some(RemoteTransaction { xid, commit_lsn, .. }) = self.transaction else {
            return error;
        };
        let inner = error.fields_mut().context.take().map(|inner| inner + "\n").unwrap_or_default();
        error.context(format!(
            "{inner}processing remote transaction {xid}, finished at {commit_lsn}: {action}"
        ))
    }

    fn run(
        &mut self,
        environment: &StatementEnvironment,
        messages: &mut VecDeque<Bytes>,
    ) -> SqlResult<Pause> {
        while let Some(bytes) = messages.pop_front() {
            let message = Message::decode(&bytes).map_err(protocol_error)?;
            let (relation, old, new) = match &message {
                Message::Insert { relation, new } => (*relation, None, Some(&new[..])),
                Message::Update { relation, old, new } => {
                    (*relation, Some(old.as_ref().map_or(&new[..], OldRow::values)), Some(&new[..]))
                }
                Message::Delete { relation, old } => (*relation, Some(old.values()), None),
                Message::Truncate { relations, restart_identity, .. } => {
                    let truncation = self.truncation(environment, relations, *restart_identity);
                    match truncation.map_err(|error| self.in_transaction(error, "TRUNCATE"))? {
                        Some(truncation) => return Ok(Pause::Truncate(truncation)),
                        None => continue,
                    }
                }
                Message::Begin { .. } | Message::Commit { .. } | Message::Relation(_) => {
                    self.note(message)?;
                    continue;
                }
                // Values are converted to the types of the local columns.
                Message::Origin { .. } | Message::Type { .. } | Message::Logical { .. } => continue,
            };
            let changed = self.change_row(environment, relation, old, new);
            let other_owner = changed.map_err(|error| {
                let remote = self.remote_tables.get(&relation);
                let action = remote.map(|remote| describe_row(&remote.definition, old, new));
                self.in_transaction(error, &action.unwrap_or_default())
            })?;
            if let Some(table) = other_owner {
                messages.push_front(bytes.clone());
                return Ok(Pause::SwitchRole(table));
            }
        }
        Ok(Pause::Done)
    }

    /// Handles a message that changes no row.
    fn note(&mut self, message: Message<'_>) -> SqlResult<()> {
        match (message, self.transaction) {
            (Message::Relation(definition), _) => {
                let (oid, definition) = (definition.oid, Arc::new(definition));
                self.remote_tables.insert(oid, RemoteTable { definition, mapping: None });
            }
            (Message::Begin { commit_lsn, xid, .. }, None) => {
                let mut is_skipped = commit_lsn.0 < self.position.applied;
                if self.subscription.pending_skip(&self.position) == Some(commit_lsn.0) {
                    let subscription = &self.subscription.name;
                    tracing::info!(subscription, lsn = %commit_lsn, "skipping a remote transaction");
                    (is_skipped, self.position.skipped) = (true, commit_lsn.0);
                }
                self.transaction = Some(RemoteTransaction { xid, commit_lsn, is_skipped });
            }
            (Message::Commit { commit_lsn, end_lsn, .. }, Some(open))
                if open.commit_lsn == commit_lsn =>
            {
                self.position.applied = self.position.applied.max(end_lsn.0);
                self.transaction = None;
            }
            _ => return Err(protocol_error("BEGIN and COMMIT do not match")),
        }
        Ok(())
    }

    /// The mapping of a remote table, or `None` if this transaction's changes to it are not applied.
    fn mapping(
        &mut self,
        environment: &StatementEnvironment,
        relation: u32,
    ) -> SqlResult<Option<Arc<Mapping>>> {
        let open = self.transaction.ok_or_else(|| protocol_error("a change has no transaction"))?;
        let remote = self.remote_tables.get_mut(&relation);
        let remote = remote.ok_or_else(|| protocol_error("a change has an unknown relation"))?;
        if open.is_skipped {
            return Ok(None);
        }
        let is_due = |table: &Relation| {
            self.tables.get(&table.oid).is_some_and(|copied_at| *copied_at <= open.commit_lsn.0)
        };
        if let Some(known) = remote.mapping.as_ref().filter(|known| known.is_for(environment)) {
            return Ok(is_due(known.table()).then(|| Arc::clone(known)));
        }
        let (schema, name) = (remote.definition.schema.clone(), remote.definition.name.clone());
        let table = target_table(&environment.catalog, &TableName { schema, name })?;
        if !is_due(table) {
            return Ok(None);
        }
        let mapping = Mapping::new(environment, &self.subscription, &remote.definition, table)?;
        Ok(Some(Arc::clone(remote.mapping.insert(Arc::new(mapping)))))
    }

    /// Applies an insert, which has no `old`, an update, or a delete, which has no `new`. Returns
    /// the table instead if the change needs the environment of its owner.
    fn change_row(
        &mut self,
        environment: &StatementEnvironment,
        relation: u32,
        old: Option<&[Value<'_>]>,
        new: Option<&[Value<'_>]>,
    ) -> SqlResult<Option<Arc<Relation>>> {
        let Some(mapping) = self.mapping(environment, relation)? else { return Ok(None) };
        let table = mapping.table();
        if !self.subscription.run_as_owner && environment.role.oid() != table.owner {
            return Ok(Some(Arc::clone(table)));
        }
        let change = mapping.change(environment, old, new)?;
        let start = self.search_starts.entry(table.oid).or_default();
        if !replicated::apply(environment, &mapping.target, change, start)? {
            metrics::counter!("quorate_subscription_missing_rows_total").increment(1);
        }
        environment.transaction.finish_statement();
        Ok(None)
    }

    fn truncation(
        &mut self,
        environment: &StatementEnvironment,
        relations: &[u32],
        restarts_identity: bool,
    ) -> SqlResult<Option<Truncation>> {
        let mut tables = Vec::new();
        for relation in relations {
            let Some(mapping) = self.mapping(environment, *relation)? else { continue };
            check_privilege(&environment.catalog, self.subscription.owner, mapping.table(), 'D')?;
            tables.push(Arc::clone(mapping.table()));
        }
        tables.extend(referencing_parents(&environment.catalog, &tables));
        let switches_role = !self.subscription.run_as_owner;
        Ok((!tables.is_empty()).then_some(Truncation { tables, restarts_identity, switches_role }))
    }
}

/// The partitioned tables that reference one of `tables`, and whose partitions are all among them.
/// The publisher names only the partitions, but TRUNCATE needs every referencing table.
fn referencing_parents(catalog: &Catalog, tables: &[Arc<Relation>]) -> Vec<Arc<Relation>> {
    let named: BTreeSet<Oid> = tables.iter().map(|table| table.oid).collect();
    let keys = named.iter().flat_map(|table| catalog.foreign_keys_into(*table));
    let referencing: BTreeMap<Oid, _> = keys.map(|(table, _)| (table.oid, table)).collect();
    let is_emptied = |part: &Oid| {
        named.contains(part) || catalog.relation(*part).is_some_and(|part| part.is_partitioned())
    };
    let is_wanted = |table: &Arc<Relation>| {
        !named.contains(&table.oid) && catalog.with_descendants(table.oid).iter().all(is_emptied)
    };
    referencing.into_values().filter(is_wanted).collect()
}
