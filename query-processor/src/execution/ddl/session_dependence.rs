//! Decides whether a background job could evaluate an expression differently from the session that
//! starts the job.
//!
//! A job does not inherit the session's settings or role, because another node may take the job
//! over. It runs with the default settings and its own role.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{ConstraintKind, Descriptor, DescriptorChange, IndexKey, Relation};
use ddl::DdlEffects;
use functions::input_output::names_an_object;
use functions::type_catalog::{base_type, category, element_type};
use functions::{CastPath, FunctionBody, FunctionDef, TypeCatalog, Volatility};
use planner::CatalogView;
use planner::bind::stored::is_mutable_cast;
use planner::expression::Expr;
use planner::walk::{any, type_of, volatility};
use types::{Oid, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::settings::Settings;

/// Built-in functions that are not immutable, but read nothing from the session except formatting
/// settings such as `DateStyle`. [`has_other_formats`] checks those settings.
const FORMATTING_FUNCTIONS: [&str; 14] = [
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

/// What one node of an expression tree reads from the session. This ignores what the node's
/// operands read, and it ignores formatting settings such as `DateStyle`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dependence {
    None,
    /// The expression reads the transaction's time, or the time zone.
    Time,
    /// The expression calls an immutable user-defined function, which resolves names in the
    /// session's `search_path`.
    ImmutableRoutine,
    /// The expression may read any state of the session, such as its role or a setting.
    Session,
}

fn dependence(types: &dyn TypeCatalog, node: &Expr) -> Dependence {
    if let Expr::Call(call) = node {
        let prints_names = call.function.volatility != Volatility::Immutable
            && call.argument_types.iter().any(|ty| may_hold_names(types, *ty));
        if prints_names { Dependence::Session } else { of_function(types, &call.function) }
    } else if let Expr::Cast(cast) = node {
        let converts_names = !matches!(cast.path, CastPath::Relabel { .. })
            && [type_of(&cast.operand).oid, cast.ty.oid]
                .iter()
                .any(|ty| may_hold_names(types, *ty));
        match cast.path.user_defined_function() {
            Some(function) => of_function(types, function),
            None if converts_names => Dependence::Session,
            None => Dependence::None,
        }
    } else if let Expr::Distinct { equal: function, .. }
    | Expr::NullIf { equal: function, .. }
    | Expr::InList { equal: function, .. }
    | Expr::AnyAll { function, .. } = node
    {
        of_function(types, function)
    } else {
        Dependence::None
    }
}

fn of_function(types: &dyn TypeCatalog, function: &FunctionDef) -> Dependence {
    let is_routine = matches!(function.body, FunctionBody::Routine { .. });
    let is_time = |ty: &Oid| matches!(category(types, *ty), 'D' | 'T');
    let takes_only_times = match &*function.arguments {
        [] => is_time(&function.result),
        arguments => arguments.iter().all(is_time),
    };
    if function.volatility == Volatility::Immutable {
        if is_routine { Dependence::ImmutableRoutine } else { Dependence::None }
    } else if is_routine {
        Dependence::Session
    } else if FORMATTING_FUNCTIONS.contains(&&*function.name) {
        Dependence::None
    } else if takes_only_times {
        Dependence::Time
    } else {
        Dependence::Session
    }
}

/// Whether the text form of a value of type `ty` may contain object names, as a `regclass` does.
/// Such text depends on `search_path`. Every composite type is assumed to contain object names.
fn may_hold_names(types: &dyn TypeCatalog, ty: Oid) -> bool {
    let ty = base_type(types, ty);
    match element_type(types, ty) {
        0 => names_an_object(ty) || ty == types::oid::RECORD || category(types, ty) == 'C',
        element => may_hold_names(types, element),
    }
}

/// Whether `expression` reads or changes the state of the session or its transaction. If so, a
/// background job cannot use it to convert a column in a table rewrite: the job has its own session
/// and many transactions, and may convert a row more than once.
pub fn needs_statement(environment: &StatementEnvironment, expression: &Expr) -> bool {
    let types = CatalogView::types(environment);
    any(expression, &|node| dependence(types, node) != Dependence::None)
}

/// Whether the session's formatting settings, such as `TimeZone` and `DateStyle`, differ from the
/// defaults that a background job uses.
pub fn has_other_formats(environment: &StatementEnvironment) -> bool {
    const SETTINGS: [&str; 9] = [
        "TimeZone",
        "DateStyle",
        "IntervalStyle",
        "array_nulls",
        "xmloption",
        "bytea_output",
        "lc_monetary",
        "lc_numeric",
        "lc_time",
    ];
    environment.formats.extra_float_digits < 1 || has_changed(environment, &SETTINGS)
}

fn has_changed(environment: &StatementEnvironment, names: &[&str]) -> bool {
    let defaults = Settings::new(BTreeMap::new(), BTreeMap::new());
    let differs =
        |own: &Settings| names.iter().any(|name| own.show(name).ok() != defaults.show(name).ok());
    environment.session.with_settings(differs)
}

/// Whether a background job could evaluate the index or CHECK constraint `object` differently from
/// the session.
pub fn object_needs_session(
    environment: &StatementEnvironment,
    effects: &DdlEffects,
    table: &Arc<Relation>,
    object: Oid,
) -> SqlResult<bool> {
    let changed = effects.changes.iter().find_map(|change| {
        let DescriptorChange::Put(Descriptor::Relation(relation)) = change else { return None };
        (relation.oid == table.oid).then(|| Arc::new((**relation).clone()))
    });
    any_needs_session(environment, changed.as_ref().unwrap_or(table), |oid| oid == object)
}

/// Whether a background job could evaluate any index or CHECK constraint of `table` differently
/// from the session.
pub fn table_needs_session(
    environment: &StatementEnvironment,
    table: &Arc<Relation>,
) -> SqlResult<bool> {
    any_needs_session(environment, table, |_| true)
}

fn any_needs_session(
    environment: &StatementEnvironment,
    relation: &Arc<Relation>,
    is_selected: impl Fn(Oid) -> bool,
) -> SqlResult<bool> {
    let types = CatalogView::types(environment);
    let other_formats = has_other_formats(environment);
    let other_settings = other_formats
        || has_changed(environment, &["search_path"])
        || environment.session.with_settings(Settings::has_custom);
    let may_differ = |node: &Expr| match dependence(types, node) {
        // An expression that only reads the clock does not need the session. The background job
        // gets the same result as the DDL statement would get if it ran later.
        Dependence::None | Dependence::Time => false,
        Dependence::ImmutableRoutine => other_settings,
        Dependence::Session => true,
    };
    for sql in expressions_of(relation, is_selected) {
        let expression = planner::bind_expression_for_relation(relation, sql, None, environment)?;
        if any(&expression, &may_differ) || other_formats && is_mutable(environment, &expression) {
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

fn expressions_of(relation: &Relation, is_selected: impl Fn(Oid) -> bool) -> Vec<&str> {
    let mut texts = Vec::new();
    for index in relation.indexes.iter().filter(|index| is_selected(index.oid)) {
        texts.extend(index.columns.iter().filter_map(|column| match &column.key {
            IndexKey::Expression { sql, .. } => Some(sql.as_str()),
            IndexKey::Column(_) => None,
        }));
        texts.extend(index.predicate.as_deref());
    }
    for constraint in relation.constraints.iter().filter(|constraint| is_selected(constraint.oid)) {
        if let ConstraintKind::Check { sql, .. } = &constraint.kind {
            texts.push(sql);
        }
    }
    texts
}
