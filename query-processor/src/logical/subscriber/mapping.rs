//! Maps the columns of a published table to those of a local table by name, and converts rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::privileges::{can_set_role, has_relation_privilege};
use catalog::scope::role_name;
use catalog::subscriptions::Subscription;
use catalog::{Catalog, Column, IndexKey, Relation, ReplicaIdentity};
use executor::Environment;
use executor::modify::replicated::{Change, Values};
use functions::EvalContext;
use pgoutput::Value;
use planner::expression::Expr;
use planner::plan::Target;
use types::charset::Charset;
use types::{Datum, Oid, SqlError, SqlResult, SqlType, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions;
use crate::logical::publisher::protocol_error;
use crate::wire::Format;

/// The number of bytes of each value that an error shows.
const SHOWN_VALUE_BYTES: usize = 64;

struct MappedColumn {
    /// The column's position in the local row.
    position: usize,
    ty: SqlType,
    is_domain: bool,
    is_key: bool,
}

pub struct Mapping {
    catalog: Arc<Catalog>,
    pub target: Arc<Target>,
    /// One for each remote column.
    columns: Vec<MappedColumn>,
    /// The defaults of the local columns that the publisher does not send.
    defaults: Vec<(usize, Expr)>,
    /// Whether inserts, updates and deletes can be applied.
    may_insert: SqlResult<()>,
    may_update: SqlResult<()>,
    may_delete: SqlResult<()>,
}

/// The role whose privileges and row security limit the subscription's writes to `table`. A
/// superuser's subscription has no such limits, even if the changes run as the table's owner.
pub fn checked_role(
    catalog: &Catalog,
    subscription: &Subscription,
    table: &Relation,
) -> SqlResult<Oid> {
    if subscription.run_as_owner || catalog::privileges::is_superuser(catalog, subscription.owner) {
        return Ok(subscription.owner);
    }
    if can_set_role(catalog, subscription.owner, table.owner) {
        return Ok(table.owner);
    }
    let [from, to] = [subscription.owner, table.owner].map(|role| role_name(catalog, role));
    let message = format!("role \"{from}\" cannot SET ROLE to \"{to}\"");
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message))
}

pub fn check_privilege(
    catalog: &Catalog,
    role: Oid,
    table: &Relation,
    privilege: char,
) -> SqlResult<()> {
    if !has_relation_privilege(catalog, role, table, privilege, false) {
        let message = format!("permission denied for table {}", table.name);
        return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    if catalog::row_security::enforced(catalog, table, role).is_some() {
        let message = format!(
            "user \"{}\" cannot replicate into relation with row-level security enabled: \"{}\"",
            role_name(catalog, role),
            table.name
        );
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(())
}

fn unfit(catalog: &Catalog, table: &Relation, problem: &str) -> SqlError {
    let schema = catalog.schema(table.schema).map_or("", |schema| &schema.name);
    let message =
        format!("logical replication target relation \"{schema}.{}\" {problem}", table.name);
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// A row filter turns an update into an insert, which then lacks the unchanged TOAST values.
fn incomplete_row() -> SqlError {
    let message = "the publisher did not send all values of an inserted row";
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(
        "With a row filter, the table needs REPLICA IDENTITY FULL on the publisher. Apply this \
         transaction by hand, and SKIP it.",
    )
}

/// The local column that receives the remote column `name`.
pub fn local_column<'t>(
    catalog: &Catalog,
    table: &'t Relation,
    name: &str,
) -> SqlResult<&'t Column> {
    let column = table.column(name).filter(|column| !column.is_generated());
    column
        .ok_or_else(|| unfit(catalog, table, &format!("is missing replicated column: \"{name}\"")))
}

/// Fails unless the remote replica identity identifies a local row, and its partition.
fn check_identity(
    catalog: &Catalog,
    table: &Relation,
    remote: &pgoutput::Relation,
) -> SqlResult<()> {
    let sent = remote.columns.iter().filter(|column| column.is_key);
    let sent: BTreeSet<&str> = sent.map(|column| column.name.as_str()).collect();
    let is_full = remote.identity == pgoutput::ReplicaIdentity::Full;
    let parts =
        if table.is_partitioned() { catalog.with_descendants(table.oid) } else { vec![table.oid] };
    for part in parts.iter().filter_map(|part| catalog.relation(*part)) {
        let index = match part.marks.replica_identity {
            ReplicaIdentity::Index(index) => part.index_by_oid(index),
            ReplicaIdentity::Default | ReplicaIdentity::Nothing | ReplicaIdentity::Full => None,
        };
        let keys: Vec<&IndexKey> = match (&part.partitioning, index.or(part.declared_primary_key()))
        {
            (Some(partitioning), _) => partitioning.keys.iter().map(|one| &one.key).collect(),
            (None, Some(index)) => index.columns.iter().map(|one| &one.key).collect(),
            (None, None) if is_full => Vec::new(),
            (None, None) => {
                let problem = "has neither REPLICA IDENTITY index nor PRIMARY KEY and published \
                               relation does not have REPLICA IDENTITY FULL";
                return Err(unfit(catalog, part, problem));
            }
        };
        let is_sent = |key: &IndexKey| match key {
            IndexKey::Column(number) => {
                part.column_by_number(*number).is_some_and(|one| sent.contains(one.name.as_str()))
            }
            IndexKey::Expression { .. } => is_full,
        };
        if !keys.into_iter().all(is_sent) {
            let problem = "has a key column that is not in the publisher's replica identity";
            return Err(unfit(catalog, part, problem));
        }
    }
    Ok(())
}

impl Mapping {
    pub fn new(
        environment: &StatementEnvironment,
        subscription: &Subscription,
        remote: &pgoutput::Relation,
        table: &Arc<Relation>,
    ) -> SqlResult<Mapping> {
        let catalog = &environment.catalog;
        let role = checked_role(catalog, subscription, table)?;
        let mut columns = Vec::new();
        for column in &remote.columns {
            let local = local_column(catalog, table, &column.name)?;
            columns.push(MappedColumn {
                position: local.number as usize - 1,
                ty: SqlType::with_modifier(local.type_oid, local.modifier),
                is_domain: Environment::base_type(environment, local.type_oid) != local.type_oid,
                is_key: column.is_key,
            });
        }
        let mut defaults = Vec::new();
        for column in table.live_columns() {
            let position = column.number as usize - 1;
            if columns.iter().all(|sent| sent.position != position) {
                let default = expressions::default(table, column, environment)?;
                defaults.extend(default.map(|default| (position, default)));
            }
        }
        let identity = check_identity(catalog, table, remote);
        Ok(Mapping {
            catalog: Arc::clone(catalog),
            target: environment.target(table.oid)?,
            columns,
            defaults,
            may_insert: check_privilege(catalog, role, table, 'a'),
            may_update: check_privilege(catalog, role, table, 'w').and(identity.clone()),
            may_delete: check_privilege(catalog, role, table, 'd').and(identity),
        })
    }

    pub fn is_for(&self, environment: &StatementEnvironment) -> bool {
        Arc::ptr_eq(&self.catalog, &environment.catalog)
    }

    pub fn table(&self) -> &Arc<Relation> {
        &self.target.relation
    }

    /// Converts an insert, which has no `old`, an update, or a delete, which has no `new`.
    pub fn change(
        &self,
        environment: &StatementEnvironment,
        old: Option<&[Value<'_>]>,
        new: Option<&[Value<'_>]>,
    ) -> SqlResult<Change> {
        let identity = old.map(|old| self.values(environment, old, true)).transpose()?;
        let assigned = new.map(|new| self.values(environment, new, false)).transpose()?;
        if identity.as_ref().is_some_and(Vec::is_empty) && !self.columns.is_empty() {
            return Err(protocol_error("a changed row has no replica identity"));
        }
        match (identity, assigned) {
            (Some(identity), Some(assigned)) => {
                self.may_update.clone().map(|()| Change::Update { identity, assigned })
            }
            (Some(identity), None) => self.may_delete.clone().map(|()| Change::Delete { identity }),
            (None, assigned) => {
                self.may_insert.clone()?;
                let assigned = assigned.filter(|values| values.len() == self.columns.len());
                let assigned = assigned.ok_or_else(incomplete_row)?;
                let mut row = vec![Datum::Null; self.table().columns.len()];
                for (position, default) in &self.defaults {
                    row[*position] = expressions::value(default, &[], environment)?;
                }
                assigned.into_iter().for_each(|(position, value)| row[position] = value);
                Ok(Change::Insert(row))
            }
        }
    }

    /// The values that the tuple has, or only those of the replica identity.
    fn values(
        &self,
        environment: &StatementEnvironment,
        tuple: &[Value<'_>],
        only_identity: bool,
    ) -> SqlResult<Values> {
        if tuple.len() != self.columns.len() {
            return Err(protocol_error("a row does not have its relation's columns"));
        }
        let (codec, mut values) = (environment.codec(Charset::default()), Values::new());
        for (column, value) in self.columns.iter().zip(tuple) {
            let value = match value {
                _ if only_identity && !column.is_key => continue,
                Value::Unchanged if only_identity => {
                    return Err(protocol_error("a replica identity lacks a value"));
                }
                Value::Unchanged => continue,
                Value::Null if column.is_domain && !only_identity => {
                    environment.check_domain(column.ty.oid, &Datum::Null).map(|_| Datum::Null)?
                }
                Value::Null => Datum::Null,
                Value::Text(bytes) => codec.read(column.ty, Format::Text, bytes)?,
                Value::Binary(bytes) => codec.read(column.ty, Format::Binary, bytes)?,
            };
            values.push((column.position, value));
        }
        Ok(values)
    }
}

/// Describes a change for an error, such as `UPDATE of "public.t" where (id = 1) to (id = 2)`.
pub fn describe_row(
    remote: &pgoutput::Relation,
    old: Option<&[Value<'_>]>,
    new: Option<&[Value<'_>]>,
) -> String {
    let list = |tuple: &[Value<'_>], only_identity: bool| {
        let columns = remote.columns.iter().zip(tuple);
        let shown = columns.filter(|(column, _)| column.is_key || !only_identity);
        let shown = shown.map(|(column, value)| format!("{} = {}", column.name, describe(value)));
        shown.collect::<Vec<_>>().join(", ")
    };
    let table = format!("\"{}.{}\"", remote.schema, remote.name);
    match (old.map(|old| list(old, true)), new.map(|new| list(new, false))) {
        (Some(old), Some(new)) => format!("UPDATE of {table} where ({old}) to ({new})"),
        (Some(old), None) => format!("DELETE from {table} where ({old})"),
        (None, new) => format!("INSERT into {table} of ({})", new.unwrap_or_default()),
    }
}

fn describe(value: &Value<'_>) -> String {
    let (bytes, is_text) = match value {
        Value::Null => return "null".to_owned(),
        Value::Unchanged => return "unchanged".to_owned(),
        Value::Text(bytes) => (bytes, true),
        Value::Binary(bytes) => (bytes, false),
    };
    let shown = &bytes[..bytes.len().min(SHOWN_VALUE_BYTES)];
    let more = if shown.len() < bytes.len() { "..." } else { "" };
    match is_text {
        true => format!("{}{more}", String::from_utf8_lossy(shown)),
        false => {
            let digits: Vec<String> = shown.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("\\x{}{more}", digits.concat())
        }
    }
}
