//! `UPDATE pg_constraint SET convalidated = false`, the only supported write to a system catalog.
//! PostgreSQL has no DDL for it, and Rails uses it to check foreign keys after loading fixtures.

use catalog::ConstraintKind;
use syntax::ast::{Assignment, Expr, Literal, LiteralValue, Update};
use types::{Datum, SqlResult, sqlstate};

use crate::context::{DdlContext, Rows};
use crate::errors::{error, unsupported};
use crate::privileges;

pub(crate) fn marks_not_valid(update: &Update) -> bool {
    let name = &update.table.name;
    name.name() == "pg_constraint"
        && name.schema().is_none_or(|schema| schema == "pg_catalog")
        && update.with.is_none()
        && update.from.is_empty()
        && update.returning.is_none()
        && matches!(update.assignments.as_slice(), [Assignment::Column { target, value }]
            if target.name == "convalidated"
                && matches!(value, Expr::Literal(Literal { value: LiteralValue::Boolean(false), .. })))
}

pub(crate) fn mark_not_valid(ddl: &mut DdlContext<'_>, update: &Update) -> SqlResult<()> {
    let is_catalog = "SELECT WHERE 'pg_constraint'::pg_catalog.regclass OPERATOR(pg_catalog.=) \
                      'pg_catalog.pg_constraint'::pg_catalog.regclass";
    if update.table.name.schema().is_none() && ddl.environment().query(is_catalog)?.is_empty() {
        return Err(unsupported("this UPDATE needs the schema of table pg_constraint"));
    }
    if !privileges::is_superuser(ddl.scope()) {
        let message = "permission denied for table pg_constraint";
        return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    let alias = catalog::quote_identifier(update.alias.as_deref().unwrap_or("pg_constraint"));
    let filter = update.filter.as_ref().map_or("true".to_owned(), ToString::to_string);
    let query =
        format!("SELECT conrelid, oid FROM pg_catalog.pg_constraint {alias} WHERE {filter}");
    let rows = ddl.environment().query(&query)?;
    ddl.effects_mut().set_tag(&format!("UPDATE {}", rows.len()));
    for row in rows {
        let [Datum::Oid(table), Datum::Oid(oid)] = row[..] else { continue };
        let mut relation = ddl.catalog().relation(table).map(|found| (**found).clone());
        let constraints = relation.iter_mut().flat_map(|table| &mut table.constraints);
        let found = constraints.filter(|known| known.oid == oid).find(|known| {
            matches!(known.kind, ConstraintKind::Check { .. } | ConstraintKind::ForeignKey(_))
        });
        let Some(constraint) = found else {
            return Err(unsupported(
                "only the foreign keys and CHECK constraints of tables can be marked as not valid",
            ));
        };
        constraint.validated = false;
        relation.into_iter().for_each(|relation| ddl.put_relation(relation));
        ddl.effects_mut().record_schema_change(table, Rows::Unaffected);
    }
    Ok(())
}
