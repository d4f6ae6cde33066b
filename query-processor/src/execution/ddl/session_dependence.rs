//! Tells whether a background job could compute other values than the session that asks for it.
//!
//! A job runs with the default settings, since another node may take it over.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{ConstraintKind, Descriptor, DescriptorChange, IndexKey, Relation};
use ddl::Definition;
use functions::{FunctionBody, FunctionDef, Volatility};
use planner::CatalogView;
use planner::bind::stored::is_mutable_cast;
use planner::expression::Expr;
use planner::walk::{any, type_of, volatility};
use types::{Oid, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::settings::Settings;

/// Whether an expression may read or change something of the statement's session or transaction, such as its time, role or
/// custom settings. A job has a session of its own and many transactions, and may convert a row more than once.
pub fn needs_statement(expression: &Expr) -> bool {
    /// These are not immutable, but read only the settings that [`has_other_formats`] compares.
    const SELF_CONTAINED: [&str; 14] = [
        "anytextcat",
        "array_to_string",
        "concat",
        "concat_ws",
        "date_part",
        "date_trunc",
        "extract",
        "format",
        "gen_random_uuid",
        "textanycat",
        "to_char",
        "to_date",
        "to_jsonb",
        "to_timestamp",
    ];
    // Even an immutable routine looks up names in the session's `search_path`.
    let is_bound = |function: &FunctionDef| {
        matches!(function.body, FunctionBody::Routine { .. })
            || function.volatility != Volatility::Immutable
                && !SELF_CONTAINED.contains(&&*function.name)
    };
    any(expression, &|part| {
        if let Expr::Call(call) = part {
            is_bound(&call.function)
        } else if let Expr::Cast(cast) = part {
            cast.path.made_function().is_some()
        } else if let Expr::Distinct { equal: function, .. }
        | Expr::NullIf { equal: function, .. }
        | Expr::InList { equal: function, .. }
        | Expr::AnyAll { function, .. } = part
        {
            is_bound(function)
        } else {
            false
        }
    })
}

/// Whether the session reads or prints values differently from a job.
pub fn has_other_formats(environment: &StatementEnvironment) -> bool {
    const SETTINGS: [&str; 4] = ["TimeZone", "DateStyle", "IntervalStyle", "bytea_output"];
    environment.formats.extra_float_digits < 1 || has_changed(environment, &SETTINGS)
}

fn has_changed(environment: &StatementEnvironment, names: &[&str]) -> bool {
    let defaults = Settings::new(BTreeMap::new(), BTreeMap::new());
    let differs =
        |own: &Settings| names.iter().any(|name| own.show(name).ok() != defaults.show(name).ok());
    environment.session.with_settings(differs)
}

/// Whether the expressions of the index or CHECK constraint `object` may read a setting that the session has changed.
pub fn reads_changed_setting(
    environment: &StatementEnvironment,
    made: &Definition,
    table: &Arc<Relation>,
    object: Oid,
) -> SqlResult<bool> {
    let changed = made.changes.iter().find_map(|change| {
        let DescriptorChange::Put(Descriptor::Relation(relation)) = change else { return None };
        (relation.oid == table.oid).then(|| Arc::new((**relation).clone()))
    });
    let relation = changed.as_ref().unwrap_or(table);
    let other_formats = has_other_formats(environment);
    let other_settings = other_formats
        || has_changed(environment, &["search_path"])
        || environment.session.with_settings(Settings::has_custom);
    if !other_settings {
        return Ok(false);
    }
    for sql in expressions_of(relation, object) {
        let expression = planner::bind_expression_for_relation(relation, sql, None, environment)?;
        if needs_statement(&expression) || other_formats && is_mutable(environment, &expression) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_mutable(environment: &StatementEnvironment, expression: &Expr) -> bool {
    let is_mutable_step = |part: &Expr| {
        let Expr::Cast(cast) = part else { return false };
        is_mutable_cast(CatalogView::types(environment), type_of(&cast.operand).oid, cast.ty.oid)
    };
    volatility(expression) != Volatility::Immutable || any(expression, &is_mutable_step)
}

fn expressions_of(relation: &Relation, object: Oid) -> Vec<&str> {
    let mut texts = Vec::new();
    for index in relation.indexes.iter().filter(|index| index.oid == object) {
        texts.extend(index.columns.iter().filter_map(|column| match &column.key {
            IndexKey::Expression { sql, .. } => Some(sql.as_str()),
            IndexKey::Column(_) => None,
        }));
        texts.extend(index.predicate.as_deref());
    }
    for constraint in relation.constraints.iter().filter(|constraint| constraint.oid == object) {
        if let ConstraintKind::Check { sql, .. } = &constraint.kind {
            texts.push(sql);
        }
    }
    texts
}
