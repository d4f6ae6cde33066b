//! Decides whether an expression is immutable, as indexes, partition keys and generated columns
//! require.
//!
//! PostgreSQL decides this after it has inlined simple SQL functions. For such a function, the
//! result therefore depends on its body and not on its declared volatility.

use std::collections::BTreeMap;

use catalog::Routine;
use catalog::bound::tree::{Body, Root};
use catalog::bound::{Owner, Usage};
use catalog::built_in_functions::change_of;
use functions::{FunctionKind, Volatility};
use planner::bind::stored::BoundDefinition;
use types::{Oid, oid};

use crate::context::Scope;
use crate::stored;

pub(crate) fn is_immutable(scope: &Scope<'_>, bound: &BoundDefinition) -> bool {
    is_immutable_inlined(scope, bound, &mut BTreeMap::new())
}

fn is_immutable_inlined(
    scope: &Scope<'_>,
    bound: &BoundDefinition,
    cache: &mut BTreeMap<Oid, bool>,
) -> bool {
    limits::check();
    let mut mutable = bound.properties.functions.iter().filter(|one| {
        one.volatility != Volatility::Immutable
            && !change_of(scope.catalog(), one).is_some_and(|change| change.is_immutable)
    });
    !bound.properties.reads_session
        && mutable.all(|function| {
            if let Some(known) = cache.get(&function.oid) {
                return *known;
            }
            // Cache `false` before descending, so that a recursive function terminates the search
            // and counts as not immutable.
            cache.insert(function.oid, false);
            let body =
                scope.catalog().routine(function.oid).and_then(|one| inlinable_body(scope, one));
            let is_immutable = body.is_some_and(|body| is_immutable_inlined(scope, &body, cache));
            cache.insert(function.oid, is_immutable);
            is_immutable
        })
}

/// The bound body of an SQL function that can be inlined because it is a plain `SELECT expression`;
/// `None` for any other function.
fn inlinable_body(scope: &Scope<'_>, routine: &Routine) -> Option<BoundDefinition> {
    if routine.language != "sql"
        || routine.security_definer
        || routine.returns_set
        || routine.result == oid::RECORD
        || !routine.settings.is_empty()
    {
        return None;
    }
    let mut bound =
        stored::analyze(scope, Owner::Routine(routine), Usage::Query, &routine.body).ok()?;
    // A body given as a string is parsed again under each caller's settings. So a constant whose
    // meaning depends on settings, or a mutable cast to the result type, makes the function depend
    // on the session.
    bound.properties.reads_session |= bound.properties.has_ambiguous_constant
        || planner::bind::stored::is_mutable_cast(scope.catalog(), bound.ty().oid, routine.result);
    let Root::Queries(queries) = &bound.tree.root else { return None };
    let [query] = queries.as_slice() else { return None };
    let Body::Select(select) = &query.body else { return None };
    let properties = &bound.properties;
    let is_expression = !query.has_clauses()
        && select.targets.len() == 1
        && select.from.is_empty()
        && select.group_by.is_empty()
        && select.distinct.is_none()
        && select.filter.is_none()
        && select.having.is_none()
        && !properties.has_subqueries
        && properties.functions.iter().all(|one| one.kind == FunctionKind::Scalar);
    let is_strict = !properties.is_lax
        && properties.parameters.len() == routine.inputs().count()
        && properties.functions.iter().all(|one| one.strict);
    (is_expression && (is_strict || !routine.strict)).then_some(bound)
}
