//! Plans of INSERT, UPDATE, DELETE and MERGE, and of whole statements.

use types::{Datum, SqlResult};

use super::assumptions::Assumptions;
use super::effort::{self, Effort};
use super::fold;
use super::inline_ctes::inline_ctes;
use super::invariants::write_runs_volatile_code;
use super::physical::{Need, Physical, Planner};
use super::row_goal::cursor_goal;
use super::unread;
use super::{Rule, Rules};
use crate::CatalogView;
use crate::bind::BoundStatement;
use crate::expression::Expr;
use crate::logical::{
    Bound, BoundDelete, BoundInsert, BoundMerge, BoundMergeAction, BoundUpdate, ColumnId, Columns,
    Logical, system_columns,
};
use crate::plan::{
    Access, ConflictAction, Cte, Delete, Estimate, Insert, Merge, MergeAction, MergeKind,
    OnConflict, Operator, OutputColumn, Plan, PolicyCheck, Statement, StatementKind, Update,
};

/// Plans a bound statement. With `reusable_for`, the result is a reusable custom plan for these
/// parameter values.
pub fn plan_statement(
    statement: BoundStatement,
    catalog: &dyn CatalogView,
    options: &crate::PlanOptions<'_>,
    reusable_for: Option<&[Datum]>,
) -> SqlResult<Statement> {
    let BoundStatement { root: mut bound, mut columns, parameter_types: parameters } = statement;
    let assumptions =
        reusable_for.map(|values| Assumptions::apply(&mut bound, &mut columns, values, catalog));
    let is_interleaved = options.is_cursor || options.is_interleaved;
    columns.effects = crate::tree::effects(&mut bound, &mut columns, is_interleaved);
    let mut planner = Planner::new(catalog, columns);
    planner.settings.rules = planner.settings.rules.without(options.without_rules);
    if planner.columns.effects.locks_at_fetch {
        // A recheck must compute such a subquery for the new version of the row.
        let mut joins = Rules::NONE;
        joins.add(Rule::DecorrelateAggregates);
        planner.settings.rules = planner.settings.rules.without(joins);
    }
    (planner.parameters, planner.assumptions) = (reusable_for.unwrap_or_default(), assumptions);
    planner.settings_may_change = planner.columns.effects.is_interleaved
        || planner.columns.effects.is_volatile
        || write_runs_volatile_code(&bound)
        || planner.columns.ctes.iter().any(|cte| write_runs_volatile_code(&cte.bound));
    if planner.uses(Rule::InlineCtes) {
        inline_ctes(&mut bound, &mut planner.columns);
    }
    drop_unused_markers(&mut bound, &mut planner.columns);
    let mut ctes = Vec::new();
    let read_first = super::old_rows::joined_with_writes(&mut bound, &mut planner.columns);
    for cte in std::mem::take(&mut planner.columns.ctes) {
        let plan = plan_bound(&mut planner, cte.bound, false)?;
        planner.record_cte(&plan);
        let chunks_read_first = read_first.get(&ctes.len()).copied().unwrap_or(0);
        ctes.push(Cte { name: cte.name, plan, modifies: cte.modifies, chunks_read_first });
    }
    let kind = match &bound {
        Bound::Query { .. } => StatementKind::Select,
        Bound::Insert(_) => StatementKind::Insert,
        Bound::Update(_) => StatementKind::Update,
        Bound::Delete(_) => StatementKind::Delete,
        Bound::Merge(_) => StatementKind::Merge,
    };
    if let Bound::Query { input, .. } = &mut bound
        && options.is_cursor
        && !options.is_loop
    {
        super::postpone::past_cursor_sort(input);
    }
    let root = plan_bound(&mut planner, bound, options.is_cursor)?;
    planner.columns.effects.assumes_fixed_settings = planner.assumes_fixed_settings.get();
    // Drop the SELECT privilege checks that name no column. The target of a write needs no SELECT
    // privilege if the statement reads none of its columns.
    let mut relations = planner.columns.relations;
    relations.retain(|used| used.access != Access::Select || !used.columns.is_empty());
    let effort = if ctes.is_empty() { effort::of_plan(&root) } else { Effort::General };
    let (facts, values) = (planner.columns.facts, planner.parameters);
    let assumptions = planner.assumptions.map(|made| Box::new(made.finish(facts, values, catalog)));
    let mut statement = Statement {
        // A trivial statement computes all its rows when it starts.
        is_trivial: effort == Effort::Trivial && !options.is_interleaved,
        is_self_contained: effort <= Effort::SelfContained,
        root,
        ctes,
        exec_parameters: planner.columns.exec_parameters,
        parameters,
        kind,
        relations,
        routines: planner.columns.routines,
        needs_values: planner.columns.needs_values,
        effects: planner.columns.effects,
        assumptions,
    };
    if !statement.is_trivial && planner.settings.rules.has(Rule::ComputeInvariantsOnce) {
        // The planner shares the plans of uncorrelated subqueries, which prevents changes to them.
        drop(planner.init_plans);
        fold::invariants::mark(&mut statement);
    }
    Ok(statement)
}

/// Removes each projection that only adds unused marker columns. A marker column records whether an
/// outer join found a match, and only a whole-row reference needs one. Such a projection would
/// prevent an index join with the table that it reads.
fn drop_unused_markers(root: &mut Bound, columns: &mut Columns) {
    let Columns { ctes, subqueries, unused_markers, .. } = columns;
    if unused_markers.is_empty() {
        return;
    }
    for bound in ctes.iter_mut().map(|cte| &mut cte.bound).chain([root]) {
        crate::tree::each_statement_node(bound, subqueries, &mut |node| {
            if let Logical::Project { input, items } = node
                && items.iter().all(|item| unused_markers.contains(&item.0))
            {
                *node = std::mem::replace(&mut **input, Logical::one_row());
            }
        });
    }
}

fn plan_bound(planner: &mut Planner<'_>, bound: Bound, is_cursor: bool) -> SqlResult<Plan> {
    match bound {
        Bound::Query { input, outputs } => {
            let columns: Vec<ColumnId> = outputs.iter().map(|output| output.id).collect();
            let mut need = Need::of(&columns);
            need.limit = if is_cursor { cursor_goal(planner, &input) } else { None };
            let planned = planner.plan_tree(input, &need)?;
            let planned = planner.project_to(planned, &columns)?;
            let mut plan = planned.plan;
            let named: Vec<OutputColumn> = plan
                .columns
                .iter()
                .zip(&outputs)
                .map(|(column, output)| OutputColumn {
                    name: output.name.clone(),
                    ..column.clone()
                })
                .collect();
            plan.columns = named.into();
            Ok(plan)
        }
        Bound::Insert(insert) => plan_insert(planner, *insert),
        Bound::Update(update) => plan_update(planner, *update),
        Bound::Delete(delete) => plan_delete(planner, *delete),
        Bound::Merge(merge) => plan_merge(planner, *merge),
    }
}

fn plan_update(planner: &mut Planner<'_>, mut update: BoundUpdate) -> SqlResult<Plan> {
    planner.unread = unread::of_update(planner, &mut update);
    let count = update.target.relation.columns.len();
    let mut extra: Vec<Expr> =
        update.assignments.iter().map(|assignment| assignment.1.clone()).collect();
    if let Some(returning) = &update.returning {
        extra.extend(returning.expressions.iter().cloned());
    }
    let input = row_input(planner, update.input, update.old, count, &extra)?;
    let mut assignments = update.assignments;
    for assignment in &mut assignments {
        planner.finish(&mut assignment.1, &input.layout)?;
    }
    let mut layout: Vec<ColumnId> = (update.new..update.new + count).collect();
    layout.extend(&input.layout);
    layout.extend(system_columns(update.new, count));
    let (returning, columns) = finish_returning(planner, update.returning, &layout)?;
    let mut view_checks = update.view_checks;
    for check in &mut view_checks {
        planner.finish(&mut check.condition, &layout)?;
    }
    let policy_checks = finish_policy_checks(planner, update.policy_checks, &layout)?;
    let estimate = input.plan.estimate;
    let node = Update {
        target: update.target,
        input: input.plan,
        assignments,
        returning,
        view_checks,
        policy_checks,
        delta_columns: update.delta_columns,
    };
    Ok(finished(Operator::Update(Box::new(node)), columns, estimate))
}

fn plan_delete(planner: &mut Planner<'_>, mut delete: BoundDelete) -> SqlResult<Plan> {
    planner.unread = unread::of_delete(planner, &mut delete);
    let count = delete.target.relation.columns.len();
    let extra: Vec<Expr> =
        delete.returning.as_ref().map_or_else(Vec::new, |returning| returning.expressions.clone());
    let input = row_input(planner, delete.input, delete.old, count, &extra)?;
    // RETURNING is evaluated over the old row followed by the input row. The input row itself
    // begins with another copy of the old row.
    let mut layout: Vec<ColumnId> = (delete.old..delete.old + count).collect();
    layout.extend(&input.layout);
    let (returning, columns) = finish_returning(planner, delete.returning, &layout)?;
    let estimate = input.plan.estimate;
    let node = Delete { target: delete.target, input: input.plan, returning };
    Ok(finished(Operator::Delete(Box::new(node)), columns, estimate))
}

fn plan_merge(planner: &mut Planner<'_>, mut merge: BoundMerge) -> SqlResult<Plan> {
    planner.unread = unread::of_merge(planner, &mut merge);
    let count = merge.target.relation.columns.len();
    let mut extra = Vec::new();
    for (_, condition, action) in &merge.actions {
        extra.extend(condition.iter().cloned());
        match action {
            BoundMergeAction::Insert(values) => extra.extend(values.iter().cloned()),
            BoundMergeAction::Update(assignments) => {
                extra.extend(assignments.iter().map(|pair| pair.1.clone()));
            }
            BoundMergeAction::Delete | BoundMergeAction::Nothing => {}
        }
    }
    if let Some(returning) = &merge.returning {
        extra.extend(returning.expressions.iter().cloned());
    }
    let input = row_input(planner, merge.input, merge.old, count, &extra)?;
    let mut actions = Vec::with_capacity(merge.actions.len());
    for (matched, mut condition, action) in merge.actions {
        if let Some(condition) = &mut condition {
            planner.finish(condition, &input.layout)?;
        }
        let action = match action {
            BoundMergeAction::Nothing => MergeKind::Nothing,
            BoundMergeAction::Delete => MergeKind::Delete,
            BoundMergeAction::Insert(mut values) => {
                for value in &mut values {
                    planner.finish(value, &input.layout)?;
                }
                MergeKind::Insert(values)
            }
            BoundMergeAction::Update(mut assignments) => {
                for assignment in &mut assignments {
                    planner.finish(&mut assignment.1, &input.layout)?;
                }
                MergeKind::Update(assignments)
            }
        };
        actions.push(MergeAction { matched, condition, action });
    }
    let mut layout: Vec<ColumnId> = (merge.new..merge.new + count).collect();
    layout.extend(&input.layout);
    layout.push(merge.action);
    layout.extend(system_columns(merge.new, count));
    let (returning, columns) = finish_returning(planner, merge.returning, &layout)?;
    let estimate = input.plan.estimate;
    let policy_checks = finish_policy_checks(planner, merge.policy_checks, &layout)?;
    let node = Merge { target: merge.target, input: input.plan, actions, policy_checks, returning };
    Ok(finished(Operator::Merge(Box::new(node)), columns, estimate))
}

/// Plans the input of UPDATE, DELETE or MERGE. Each input row has all columns of the existing
/// target row, then the target row's storage key, then the columns that the expressions in `extra`
/// use.
fn row_input(
    planner: &mut Planner<'_>,
    input: Logical,
    old: ColumnId,
    count: usize,
    extra: &[Expr],
) -> SqlResult<Physical> {
    let mut columns: Vec<ColumnId> = (old..=old + count).collect();
    let wanted = Need::of(&columns).with(extra);
    columns.extend(
        wanted
            .columns
            .iter()
            .copied()
            .filter(|id| (*id < old || *id > old + count) && input.makes(*id)),
    );
    let planned = planner.plan_tree(input, &Need::of(&columns))?;
    planner.project_to(planned, &columns)
}

fn plan_insert(planner: &mut Planner<'_>, insert: BoundInsert) -> SqlResult<Plan> {
    let count = insert.target.relation.columns.len();
    let planned = planner.plan_tree(insert.input, &Need::of(&insert.columns))?;
    let input = planner.project_to(planned, &insert.columns)?;
    let mut both: Vec<ColumnId> = (insert.stored..insert.stored + count).collect();
    both.extend(insert.proposed..insert.proposed + count);
    both.extend(system_columns(insert.stored, count));
    let action = match insert.action {
        ConflictAction::Nothing => ConflictAction::Nothing,
        ConflictAction::Update { mut assignments, mut condition } => {
            for assignment in &mut assignments {
                planner.finish(&mut assignment.1, &both)?;
            }
            if let Some(condition) = &mut condition {
                planner.finish(condition, &both)?;
            }
            ConflictAction::Update { assignments, condition }
        }
    };
    let rows = [insert.stored].into_iter().chain(insert.replaced);
    let layout: Vec<ColumnId> =
        rows.flat_map(|first| first..system_columns(first, count).end).collect();
    let (returning, columns) = finish_returning(planner, insert.returning, &layout)?;
    let mut view_checks = insert.view_checks;
    for check in &mut view_checks {
        planner.finish(&mut check.condition, &layout)?;
    }
    let policy_checks = finish_policy_checks(planner, insert.policy_checks, &layout)?;
    let estimate = input.plan.estimate;
    let node = Insert {
        target: insert.target,
        input: input.plan,
        on_conflict: insert.arbiters.map(|arbiters| OnConflict { arbiters, action }),
        returning,
        view_checks,
        policy_checks,
    };
    Ok(finished(Operator::Insert(Box::new(node)), columns, estimate))
}

fn finish_policy_checks(
    planner: &mut Planner<'_>,
    mut checks: Vec<PolicyCheck>,
    layout: &[ColumnId],
) -> SqlResult<Vec<PolicyCheck>> {
    for check in &mut checks {
        fold::fold(&mut check.condition, planner.catalog.evaluation());
        planner.finish(&mut check.condition, layout)?;
    }
    Ok(checks)
}

fn finish_returning(
    planner: &mut Planner<'_>,
    returning: Option<crate::logical::BoundReturning>,
    layout: &[ColumnId],
) -> SqlResult<(Option<Vec<Expr>>, Vec<OutputColumn>)> {
    let Some(returning) = returning else {
        return Ok((None, Vec::new()));
    };
    let columns = returning
        .outputs
        .iter()
        .map(|output| OutputColumn {
            name: output.name.clone(),
            ..planner.columns.output(output.id)
        })
        .collect();
    let mut expressions = returning.expressions;
    for expr in &mut expressions {
        planner.finish(expr, layout)?;
    }
    Ok((Some(expressions), columns))
}

fn finished(operator: Operator, columns: Vec<OutputColumn>, input: Estimate) -> Plan {
    let rows = if columns.is_empty() { 0.0 } else { input.rows };
    Plan { operator, columns: columns.into(), estimate: Estimate { rows, ..input } }
}
