//! Whether an expression is immutable, as indexes, partition keys and generated columns require.
//!
//! PostgreSQL judges this after inlining simple SQL functions, so such a function passes on the merits of its body, whatever
//! it is declared to be.

use catalog::Routine;
use catalog::bound::tree::{Body, Root};
use catalog::bound::{Owner, Usage};
use functions::{FunctionKind, Volatility};
use planner::bind::stored::BoundDefinition;
use std::collections::BTreeMap;
use types::{Oid, oid};

use crate::run::Run;

impl Run<'_> {
    pub(super) fn is_immutable(&self, bound: &BoundDefinition) -> bool {
        self.is_immutable_inlined(bound, &mut BTreeMap::new())
    }

    fn is_immutable_inlined(
        &self,
        bound: &BoundDefinition,
        judged: &mut BTreeMap<Oid, bool>,
    ) -> bool {
        limits::check();
        let mut mutable =
            bound.properties.functions.iter().filter(|one| one.volatility != Volatility::Immutable);
        !bound.properties.reads_session
            && mutable.all(|function| {
                if let Some(known) = judged.get(&function.oid) {
                    return *known;
                }
                // A recursive function is not inlined.
                judged.insert(function.oid, false);
                let body =
                    self.catalog.routine(function.oid).and_then(|one| self.inlinable_body(one));
                let is_immutable =
                    body.is_some_and(|body| self.is_immutable_inlined(&body, judged));
                judged.insert(function.oid, is_immutable);
                is_immutable
            })
    }

    /// The body of a function that is a plain `SELECT expression`.
    fn inlinable_body(&self, routine: &Routine) -> Option<BoundDefinition> {
        if routine.language != "sql"
            || routine.security_definer
            || routine.returns_set
            || routine.result == oid::RECORD
            || !routine.settings.is_empty()
        {
            return None;
        }
        let mut bound = self.analyze(Owner::Routine(routine), Usage::Query, &routine.body).ok()?;
        // A body in a string is read again under each caller's settings.
        bound.properties.reads_session |= bound.properties.has_ambiguous_constant
            || planner::bind::stored::is_mutable_cast(
                &self.catalog,
                bound.ty().oid,
                routine.result,
            );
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
}
