//! Inlines the scalar functions of a bound statement, and updates its list of called functions.

use std::collections::BTreeSet;

use functions::{FunctionBody, FunctionDef, FunctionRef};
use types::Oid;

use super::scalar::Inliner;
use crate::bind::old_collations::{IGNORED, ignore_collations};
use crate::expression::{Expr, SubPlanKind};
use crate::logical::{Bound, BoundMergeAction, Columns, Logical};
use crate::plan::{Check, ConflictAction, PolicyCheck, Target};
use crate::{CatalogView, walk};

struct Pass<'a> {
    inliner: Inliner<'a>,
    catalog: &'a dyn CatalogView,
    /// See [`crate::PlanOptions::ignores_collations`].
    ignores_collations: bool,
    slots: usize,
    /// The user-defined functions that the statement calls after inlining.
    called: BTreeSet<Oid>,
}

/// `table_functions` are the functions that were inlined in FROM.
pub fn inline_scalar_functions(
    catalog: &dyn CatalogView,
    root: &mut Bound,
    columns: &mut Columns,
    table_functions: &[Oid],
    ignores_collations: bool,
) {
    let (inliner, slots) = (Inliner::new(catalog), columns.exec_parameters);
    let mut pass = Pass { inliner, catalog, ignores_collations, slots, called: BTreeSet::new() };
    for bound in columns.ctes.iter_mut().map(|cte| &mut cte.bound).chain([root]) {
        pass.statement(bound);
    }
    for subquery in columns.subqueries.iter_mut().flatten() {
        pass.node(&mut subquery.input);
    }
    columns.exec_parameters = pass.slots;
    let inlined: BTreeSet<Oid> = pass.inliner.inlined().chain(table_functions.to_vec()).collect();
    columns.routines.retain(|routine| pass.called.remove(routine) || !inlined.contains(routine));
    columns.routines.extend(pass.called);
}

impl Pass<'_> {
    fn statement(&mut self, bound: &mut Bound) {
        self.node(bound.input_mut());
        let (target, returning) = match bound {
            Bound::Query { .. } => return,
            Bound::Insert(insert) => {
                if let ConflictAction::Update { assignments, condition } = &mut insert.action {
                    self.assignments(assignments);
                    condition.iter_mut().for_each(|condition| self.expression(condition));
                }
                self.checks(&mut insert.view_checks, &mut insert.policy_checks);
                (&mut insert.target, &mut insert.returning)
            }
            Bound::Update(update) => {
                self.assignments(&mut update.assignments);
                self.checks(&mut update.view_checks, &mut update.policy_checks);
                (&mut update.target, &mut update.returning)
            }
            Bound::Delete(delete) => (&mut delete.target, &mut delete.returning),
            Bound::Merge(merge) => {
                for (_, condition, action) in &mut merge.actions {
                    condition.iter_mut().for_each(|condition| self.expression(condition));
                    match action {
                        BoundMergeAction::Insert(values) => {
                            values.iter_mut().for_each(|value| self.expression(value));
                        }
                        BoundMergeAction::Update(assignments) => self.assignments(assignments),
                        BoundMergeAction::Delete | BoundMergeAction::Nothing => {}
                    }
                }
                self.checks(&mut [], &mut merge.policy_checks);
                (&mut merge.target, &mut merge.returning)
            }
        };
        self.target(target);
        for expr in returning.iter_mut().flat_map(|list| &mut list.expressions) {
            self.expression(expr);
        }
    }

    fn assignments(&mut self, assignments: &mut [(usize, Expr)]) {
        assignments.iter_mut().for_each(|(_, value)| self.expression(value));
    }

    fn checks(&mut self, views: &mut [Check], policies: &mut [PolicyCheck]) {
        views.iter_mut().for_each(|check| self.expression(&mut check.condition));
        policies.iter_mut().for_each(|check| self.expression(&mut check.condition));
    }

    /// The functions in a table's definitions are not listed as called: a write evaluates only some
    /// of them, and EXECUTE is checked at each call.
    fn target(&mut self, target: &mut Target) {
        let checks = target.checks.iter_mut().map(|check| &mut check.condition);
        let generated = target.generated.iter_mut().map(|column| &mut column.1);
        let indexes = target.indexes.iter_mut();
        let keys = indexes.flat_map(|index| index.keys.iter_mut().chain(&mut index.predicate));
        for expr in checks.chain(generated).chain(keys) {
            self.inliner.expand(expr, &mut self.slots);
        }
    }

    fn node(&mut self, node: &mut Logical) {
        node.expressions_mut(&mut |expr| self.expression(expr));
        if let Logical::Function { calls, .. } = node {
            calls.iter_mut().for_each(|call| self.set_function(&mut call.function));
        } else if let Logical::ProjectSet { calls, .. } = node {
            calls.iter_mut().for_each(|(_, call)| self.set_function(&mut call.function));
        } else if let Logical::Aggregate(aggregation) = node {
            let calls = &mut aggregation.aggregates;
            calls.iter_mut().for_each(|(_, call)| self.set_function(&mut call.function));
        } else if let Logical::Window { calls, .. } = node {
            calls.iter_mut().for_each(|(_, call)| self.set_function(&mut call.function));
        } else if let Logical::SetOperation(operation) = node {
            // Partitions are pruned by matching conditions with these keys.
            let levels = operation.partitions.iter_mut().flat_map(|table| &mut table.levels);
            for key in levels.flat_map(|level| &mut level.key) {
                self.inliner.expand(key, &mut self.slots);
            }
        }
        for input in node.inputs_mut() {
            self.node(input);
        }
    }

    fn set_function(&mut self, function: &mut FunctionRef) {
        if self.ignores_collations {
            *function = function.collated(IGNORED);
        }
        self.note(function);
    }

    fn expression(&mut self, expr: &mut Expr) {
        if self.ignores_collations {
            ignore_collations(self.catalog, expr);
        }
        self.inliner.expand(expr, &mut self.slots);
        self.note_calls(expr);
    }

    fn note_calls(&mut self, expr: &Expr) {
        if let Expr::Call(call) = expr {
            self.note(&call.function);
        } else if let Expr::Cast(cast) = expr
            && let Some(function) = cast.path.user_defined_function()
        {
            self.note(function);
        } else if let Expr::Distinct { equal: function, .. }
        | Expr::NullIf { equal: function, .. }
        | Expr::InList { equal: function, .. }
        | Expr::AnyAll { function, .. } = expr
        {
            self.note(function);
        } else if let Expr::SubPlan(plan) = expr
            && let SubPlanKind::Quantified { tests, .. } = &plan.kind
        {
            tests.iter().for_each(|test| self.note(test));
        }
        walk::children(expr, &mut |child| self.note_calls(child));
    }

    fn note(&mut self, function: &FunctionDef) {
        if matches!(function.body, FunctionBody::Routine { .. }) {
            self.called.insert(function.oid);
        }
    }
}
