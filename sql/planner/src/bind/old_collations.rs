//! Keeps the meaning of the stored expressions that ignore collations.
//!
//! Unless its tree has [`Reference::InheritedCollations`](bound::Reference::InheritedCollations),
//! an expression's stored results were computed without collations for the arguments and variables
//! of user-defined functions, and for the fields of compared records. These results are index
//! entries, generated values and the partition of each row. So it goes on ignoring them.
//!
//! Only the parts whose result may differ are rewritten. A rewritten part no longer equals the same
//! text in a query, so the planner neither searches the index by it nor prunes partitions.
//!
//! Only listing such objects would leave queries wrong until an operator acts. Recomputing their
//! results could fail on a unique key or a missing partition.

use std::collections::BTreeSet;

use catalog::{Routine, bound};
use functions::collations::{self, KeyFormat};
use functions::{CastMethod, CastPath, FunctionDef, FunctionRef};
use types::{Collation, Datum, Oid, SqlType, oid};

use super::expressions::constant;
use super::key_formats::{field_types, text_format};
use super::record_names::shaped_type;
use crate::expression::{Call, Expr, SubPlanKind};
use crate::{CatalogView, walk};

/// The input collation of a call whose arguments and variables have no collations of their own. No
/// collation has this OID.
pub const IGNORED: Oid = 1;

/// Gives `expr`, which was bound from the stored `text`, the meaning that it had when it was stored.
/// Returns whether that has changed it.
pub(crate) fn keep_meaning(catalog: &dyn CatalogView, text: &str, expr: &mut Expr) -> bool {
    super::text_casts::remove_address_casts(catalog, expr);
    !bound::inherits_collations(text) && ignore_collations(catalog, expr)
}

/// Rewrites the parts of `expr` that may have another result without collations. Returns whether
/// there are any.
pub(super) fn ignore_collations(catalog: &dyn CatalogView, expr: &mut Expr) -> bool {
    limits::check();
    let mut is_changed = false;
    walk::children_mut(expr, &mut |child| is_changed |= ignore_collations(catalog, child));
    let mut has_fields = false;
    walk::children(expr, &mut |child| {
        has_fields |= has_collated_field(catalog, shaped_type(child))
    });
    if let Expr::Call(call) = expr {
        is_changed |= ignore_in_call(catalog, &mut call.function, has_fields);
        is_changed |= ignore_in_sort_key(catalog, call);
    } else if let Expr::Distinct { equal: function, .. }
    | Expr::NullIf { equal: function, .. }
    | Expr::InList { equal: function, .. }
    | Expr::AnyAll { function, .. } = expr
    {
        is_changed |= ignore_in_call(catalog, function, has_fields);
    } else if let Expr::SubPlan(plan) = expr {
        if let SubPlanKind::Quantified { tests, .. } = &mut plan.kind {
            for test in tests {
                is_changed |= ignore_in_call(catalog, test, true);
            }
        }
    } else if let Expr::Cast(cast) = expr {
        is_changed |= ignore_in_cast(catalog, &mut cast.path, has_fields);
    }
    is_changed
}

fn ignore_in_cast(catalog: &dyn CatalogView, path: &mut CastPath, has_fields: bool) -> bool {
    match path {
        CastPath::Function { cast } => match &mut cast.method {
            CastMethod::UserDefined(function) => ignore_in_call(catalog, function, has_fields),
            CastMethod::Function(_) | CastMethod::Binary | CastMethod::InputOutput => false,
        },
        CastPath::Array { element: inner, .. } | CastPath::Domain { base: inner, .. } => {
            ignore_in_cast(catalog, inner, has_fields)
        }
        CastPath::Relabel { .. } | CastPath::InputOutput { .. } => false,
    }
}

fn ignore_in_call(catalog: &dyn CatalogView, function: &mut FunctionRef, has_fields: bool) -> bool {
    let differs = may_differ(catalog, function, has_fields);
    if differs {
        *function = function.collated(IGNORED);
    }
    differs
}

/// Gives all strings in the sort key of a record the database's collation.
fn ignore_in_sort_key(catalog: &dyn CatalogView, call: &mut Call) -> bool {
    use collations::{ARRAY_REMOVE, ARRAY_REPLACE, ELEMENT_KEYS, KEY, KEY_AND_VALUE};
    let keyed = [&KEY, &KEY_AND_VALUE, &ELEMENT_KEYS, &ARRAY_REMOVE, &ARRAY_REPLACE];
    if keyed.iter().any(|function| function.oid == call.function.oid)
        && let [.., locale, flags] = call.arguments.as_mut_slice()
        && matches!(locale, Expr::Constant { value: Datum::Text(list), .. } if list.starts_with('('))
    {
        let format = text_format(catalog, collations::DEFAULT);
        let format = format.unwrap_or_else(|| KeyFormat::new("", true));
        let [name, bits] = KeyFormat { is_compound: true, ..format }.arguments();
        (*locale, *flags) = (constant(name, oid::TEXT), constant(bits, oid::INT4));
        return true;
    }
    false
}

fn has_collated_field(catalog: &dyn CatalogView, ty: SqlType) -> bool {
    let mut fields = field_types(catalog, ty).into_iter();
    fields.any(|field| field.collation != Collation::Default || has_collated_field(catalog, field))
        || catalog
            .catalog_snapshot()
            .user_type(ty.oid)
            .is_some_and(|own| !own.collations.is_empty())
}

/// Whether a collation may reach a variable of `function`, or of a function that it calls.
/// `has_fields` says that an argument has a field with a collation.
fn may_differ(catalog: &dyn CatalogView, function: &FunctionDef, has_fields: bool) -> bool {
    if function.oid < oid::FIRST_USER_OID {
        return false;
    }
    catalog.catalog_snapshot().routine(function.oid).is_some_and(|routine| {
        has_fields || function.collation() != 0 || may_introduce_collation(catalog, routine)
    })
}

/// Whether the function, or a function or view that it may use, names a source of collations. Names are
/// resolved only when it runs, so a word stands for every object of that name.
fn may_introduce_collation(view: &dyn CatalogView, routine: &Routine) -> bool {
    let catalog = view.catalog_snapshot();
    let is_collated = |ty: Oid| has_collated_field(view, SqlType::new(ty));
    let (mut pending, mut seen) = (vec![routine.oid], BTreeSet::from([routine.oid]));
    while let Some(object) = pending.pop() {
        limits::check();
        let mut used: Vec<Oid> = Vec::new();
        let (text, is_sql) = if let Some(routine) = catalog.routine(object) {
            if is_collated(routine.result)
                || routine.arguments.iter().any(|one| is_collated(one.type_oid))
            {
                return true;
            }
            used.extend(routine.aggregate.iter().flat_map(|parts| parts.functions()));
            (&routine.body, routine.language == "sql")
        } else if let Some(named) = catalog.relation(object).and_then(|one| one.view.as_ref()) {
            (&named.query, true)
        } else {
            continue;
        };
        let body = bound::sql(text).to_lowercase();
        let is_separator = |next: char| !next.is_alphanumeric() && next != '_';
        let words: BTreeSet<&str> = body.split(is_separator).chain([""]).collect();
        let names =
            |name: &str| name.to_lowercase().split(is_separator).all(|word| words.contains(word));
        for table in catalog.relations().filter(|table| !table.is_virtual()) {
            let may_matter = table.view.is_some()
                || table
                    .live_columns()
                    .any(|one| one.collation.is_some() || one.type_oid >= oid::FIRST_USER_OID);
            if may_matter && names(&table.name) {
                if table
                    .live_columns()
                    .any(|one| one.collation.is_some() || is_collated(one.type_oid))
                {
                    return true;
                }
                used.push(table.oid);
            }
        }
        if catalog.user_types().any(|ty| names(&ty.name) && is_collated(ty.oid)) {
            return true;
        }
        let operators = catalog.operators().filter(|operator| body.contains(&operator.name));
        used.extend(operators.map(|operator| operator.function));
        used.extend(catalog.routines().filter(|other| names(&other.name)).map(|other| other.oid));
        // SQL has no variables, so there COLLATE matters only for further calls and for records.
        if words.contains("collate") && (!is_sql || !used.is_empty() || words.contains("row")) {
            return true;
        }
        pending.extend(used.into_iter().filter(|other| seen.insert(*other)));
    }
    false
}
