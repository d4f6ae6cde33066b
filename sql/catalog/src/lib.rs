//! Descriptors of schemas, relations and roles, and the system catalogs computed from them.
//!
//! A descriptor is one row of a system table, and holds the complete definition of one schema,
//! relation, role or type. [`Catalog`] is an immutable snapshot of all descriptors as of one
//! timestamp; query processors share it until a definition changes. `pg_catalog` and
//! `information_schema` are computed from it.

pub mod bound;
pub mod built_in_functions;
mod calls;
pub mod collations;
pub mod databases;
pub mod definitions;
pub mod descriptor;
pub mod extensions;
pub mod facts;
mod information_schema;
pub mod inheritance;
pub mod keys;
pub mod large_objects;
pub mod names;
pub mod objects;
pub mod operators;
pub mod partitions;
pub mod pg_catalog;
mod present_access;
pub mod privileges;
pub mod publications;
pub mod ranges;
pub mod renumber;
pub mod routines;
pub mod row_security;
pub mod scope;
pub mod snapshot;
mod sort_keys;
pub mod statistics;
pub mod subscriptions;
pub mod system;
pub mod triggers;
pub mod type_names;
pub mod user_values;
pub mod visibility;

pub use descriptor::*;
pub use information_schema::domains::information_schema_type;
pub use names::{qualified, quote_identifier, quote_literal};
pub use snapshot::*;
pub use system::{
    AdvisoryKey, AdvisoryLock, AdvisoryRequest, CursorRow, PreparedRow, SessionActivity,
    SettingRow, SystemContext,
};

use types::{Datum, Oid, Row, SqlError, SqlResult, sqlstate};

/// Returns the rows of one of the [`system_relations`] that `search` needs, and perhaps others.
pub fn virtual_rows(
    catalog: &Catalog,
    relation: &Relation,
    search: keys::Search<'_>,
    context: &dyn SystemContext,
) -> SqlResult<Vec<Row>> {
    let scope = scope::Scope::new(catalog, context, relation).searching(search);
    let mut rows = match relation.schema {
        PG_CATALOG => pg_catalog::rows(&scope)?,
        INFORMATION_SCHEMA => information_schema::rows(&scope),
        SYS if relation.name == "events" => context.events()?,
        SYS if relation.name.starts_with("subscription") => subscriptions::rows(&scope)?,
        SYS => sys_rows(&scope),
        _ => {
            let message = format!("relation \"{}\" does not exist", relation.name);
            return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
        }
    };
    // The executor judges the cost of a read by its rows, so a read of all descriptors keeps them.
    if scope.descriptors().is_some() {
        let equalities = keys::equalities(relation, search.conditions);
        rows.retain(|row| keys::may_match(row, &equalities));
    }
    Ok(rows)
}

/// The rows of a `sys` relation. The node supplies them, and they are padded to the relation's
/// width.
fn sys_rows(scope: &scope::Scope<'_>) -> Vec<Row> {
    let width = scope.relation.columns.len();
    let mut rows = scope.context.system_rows(&scope.relation.name).unwrap_or_default();
    if scope.relation.name == "transactions"
        && let Some(wanted @ Datum::Uuid(id)) = scope.equal("transaction_id")
    {
        rows.retain(|row| matches!(row.first(), Some(Datum::Uuid(known)) if known == id));
        // `rows` covers only the recent transactions of this node's sessions. If `id` is not among
        // them, look up its outcome in the cluster, which keeps outcomes for a day.
        if rows.is_empty()
            && let Ok(state) = scope.context.transaction_status(*id)
        {
            let unknown = || Datum::Null;
            rows.push(vec![wanted.clone(), unknown(), unknown(), unknown(), Datum::text(state)]);
        }
    }
    rows.iter_mut().for_each(|row| row.resize(width, Datum::Null));
    rows
}

/// Calls a built-in function that needs the catalog (`FunctionBody::Catalog`), such as
/// `pg_get_indexdef`, `obj_description` or `nextval`.
pub fn call_function(
    catalog: &Catalog,
    context: &dyn SystemContext,
    name: &str,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    calls::call(catalog, context, name, arguments)
}

pub use calls::notify;

/// Calls a set-returning built-in function that needs the catalog (`FunctionBody::CatalogSet`).
pub fn call_set_function(
    catalog: &Catalog,
    context: &dyn SystemContext,
    name: &str,
    arguments: &[Datum],
) -> SqlResult<Vec<Row>> {
    calls::call_set(catalog, context, name, arguments)
}

/// Resolves `'name'::regclass` and the other `reg*` types.
pub fn object_by_name(
    catalog: &Catalog,
    context: &dyn SystemContext,
    reg_type: Oid,
    text: &str,
) -> SqlResult<Oid> {
    objects::object_by_name(catalog, context, reg_type, text)
}

/// The text form of a `reg*` value; `None` if there is no such object.
pub fn object_name(
    catalog: &Catalog,
    context: &dyn SystemContext,
    reg_type: Oid,
    object: Oid,
) -> Option<String> {
    objects::object_name(catalog, context, reg_type, object)
}

/// The relations of `pg_catalog`, `information_schema` and `sys`.
pub fn system_relations() -> Vec<Relation> {
    facts::relations().to_vec()
}
