//! Predicate pushdown.

use super::failures::Failure;
use super::fold::{boolean, is_null};
use super::index_conditions::is_known;
use super::join_order::free_columns;
use super::selectivity::{Comparison, as_column, comparison};
use super::sublinks::uses_any_of;
use super::{
    Rule, Rules, booleans, decorrelate, disjunctions, equal_values, outer_joins, using_columns,
};
use crate::expression::{Expr, SubPlanKind};
use crate::families::Family;
use crate::logical::{Aggregation, ColumnId, Join, Logical, SetOperation, Table};
use crate::plan::{JoinKind, SetKind};
use crate::sort_keys;
use crate::walk::{self, all_columns};

pub(super) fn push_all(tree: &mut Logical, rules: Rules) {
    *tree = push(std::mem::replace(tree, Logical::one_row()), Vec::new(), rules);
}

/// Applies `conditions` to the output of `node`, and moves them and the tree's own conditions as
/// far down as is possible without changing the result.
pub fn push(node: Logical, conditions: Vec<Expr>, rules: Rules) -> Logical {
    limits::check();
    match node {
        Logical::Filter { input, conditions: own } => {
            let mut all = own;
            all.extend(conditions);
            push(*input, all, rules)
        }
        Logical::Table(table) => push_into_table(table, conditions, rules),
        Logical::Barrier { input } => {
            let (through, above) =
                split(conditions, |term| !walk::has_subplan(term) && !walk::leaks(term));
            Logical::Barrier { input: Box::new(push(*input, through, rules)) }.filtered(above)
        }
        Logical::Project { input, items } => {
            push_through_projection(*input, items, conditions, rules)
        }
        Logical::ProjectSet { input, calls } => {
            let (through, above) = split(conditions, |term| {
                all_columns(term, &|id| calls.iter().all(|call| call.0 != id))
            });
            Logical::ProjectSet { input: Box::new(push(*input, through, rules)), calls }
                .filtered(above)
        }
        Logical::Window { input, partition, order, calls } => {
            let (through, above) = split(conditions, |term| uses_only_keys(term, &partition));
            let input = Box::new(push(*input, through, rules));
            Logical::Window { input, partition, order, calls }.filtered(above)
        }
        Logical::Aggregate(groups) => {
            let (above, through) =
                split_at_grouping(&groups, by_grouping_keys(&groups, conditions));
            push_through_aggregation(groups, through, rules).filtered(above)
        }
        Logical::Distinct { input, columns } => {
            let (through, above) = split(conditions, |_| true);
            Logical::Distinct { input: Box::new(push(*input, through, rules)), columns }
                .filtered(above)
        }
        Logical::SetOperation(operation) => push_into_set_operation(operation, conditions, rules),
        Logical::Join(join) => push_join(*join, conditions, rules),
        Logical::Sort { input, keys } => {
            let (through, above) = split(conditions, |_| true);
            Logical::Sort { input: Box::new(push(*input, through, rules)), keys }.filtered(above)
        }
        Logical::DistinctOn { input, keys, order } => {
            let (through, above) = split(conditions, |term| uses_only_keys(term, &keys));
            let input = Box::new(push(*input, through, rules));
            Logical::DistinctOn { input, keys, order }.filtered(above)
        }
        Logical::Limit(mut limit) => {
            limit.input = push(limit.input, Vec::new(), rules);
            Logical::Limit(limit).filtered(conditions)
        }
        // Push conditions below the locking node, so that, as in PostgreSQL, the rows that an outer
        // condition rejects are not locked.
        Logical::Lock { input, tables } => {
            let (through, above) = split(conditions, |term| !has_subplan_over_rows(term));
            Logical::Lock { input: Box::new(push(*input, through, rules)), tables }.filtered(above)
        }
        Logical::Recursive(mut recursive) => {
            recursive.start = push(recursive.start, Vec::new(), rules);
            recursive.step = push(recursive.step, Vec::new(), rules);
            Logical::Recursive(recursive).filtered(conditions)
        }
        leaf @ (Logical::Values { .. }
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }) => leaf.filtered(conditions),
    }
}

/// Splits the conditions into those that can be pushed below a node and those that must stay above
/// it. A condition can be pushed if it is not volatile and `may_pass` accepts it.
fn split(conditions: Vec<Expr>, may_pass: impl Fn(&Expr) -> bool) -> (Vec<Expr>, Vec<Expr>) {
    conditions.into_iter().partition(|term| !walk::is_volatile(term) && may_pass(term))
}

/// Whether the condition reads columns, but only those among `keys`. Under a nondeterministic
/// collation, a key is the sort key of a column, and the condition may read only that.
fn uses_only_keys(term: &Expr, keys: &[Expr]) -> bool {
    let mut rest = term.clone();
    walk::replace(&mut rest, &mut |part| {
        let may_be_key = matches!(part, Expr::Column { .. }) || sort_keys::operand(part).is_some();
        (may_be_key && keys.iter().any(|key| walk::same(key, part))).then(|| boolean(None))
    });
    uses_any(term) && !uses_any(&rest)
}

/// A grouping by a nondeterministic collation has the sort key of `x` as its key, and returns
/// `any_value(x)` for `x`. Lists such results, each with its `x`.
pub(super) fn collated_keys(groups: &Aggregation) -> Vec<(ColumnId, Expr)> {
    let is_key = |value: &Expr| {
        let mut keys = groups.keys.iter().filter(|key| sort_keys::operand(&key.1).is_some());
        keys.any(|(_, key)| walk::same(key, &sort_keys::keyed_like(key, value.clone())))
    };
    let calls = groups.aggregates.iter().filter(|(_, call)| {
        call.function.oid < types::oid::FIRST_USER_OID
            && call.function.name == "any_value"
            && call.filter.is_none()
            && groups.sets.len() == 1
    });
    calls.map(|(id, call)| (*id, call.arguments[0].clone())).filter(|one| is_key(&one.1)).collect()
}

/// Makes the conditions above a grouping read its keys instead of the sort keys of [`collated_keys`].
fn by_grouping_keys(groups: &Aggregation, mut conditions: Vec<Expr>) -> Vec<Expr> {
    let shown = collated_keys(groups);
    let mut as_key = |part: &Expr| {
        sort_keys::operand(part).filter(|_| !shown.is_empty())?;
        let below = substituted(part.clone(), &shown);
        let (index, key) = groups.keys.iter().find(|key| walk::same(&key.1, &below))?;
        Some(Expr::Column { index: *index, ty: walk::type_of(key) })
    };
    conditions.iter_mut().for_each(|term| walk::replace(term, &mut as_key));
    conditions
}

/// Moves conditions into the filter of a table scan. A condition with a subquery stays above the
/// scan, unless an index search might use it. A condition that may raise an error also stays above
/// the scan if it follows one that uses a column and an uncorrelated subquery. It is then not
/// evaluated for rows that the earlier condition rejects. This rule does not apply if the table has
/// a partial, inverted or expression index (see `may_fail_without_index`).
fn push_into_table(mut table: Box<Table>, mut conditions: Vec<Expr>, rules: Rules) -> Logical {
    // Conditions from different clauses may contradict each other.
    if rules.has(Rule::PropagateEqualities) {
        equal_values::by_constants(&mut conditions);
    }
    super::conditions::simplify(&mut conditions);
    let mut follows_subquery = !table.guarded && table.filter.iter().any(walk::has_subplan);
    let (own, above): (Vec<Expr>, Vec<Expr>) = conditions.into_iter().partition(|term| {
        let is_protected = follows_subquery && may_fail_without_index(term, &table);
        if walk::has_subplan(term) {
            follows_subquery |= uses_any(term) && !walk::has_correlated_subplan(term);
            if !may_be_index_key(term, &table) {
                return false;
            }
        }
        // A condition on outer values alone is tested once, above the scan.
        let is_outer = |id| !(table.first..table.end()).contains(&id);
        !is_protected
            && !walk::is_volatile(term)
            && (!all_columns(term, &is_outer) || Failure::of(term) > Failure::Negligible)
            && (!table.guarded || !walk::leaks(term))
    });
    table.filter.extend(own);
    Logical::Table(table).filtered(above)
}

/// Whether a copy of the value would repeat much work. A copy of an uncorrelated test runs only once more.
fn has_costly_subquery(value: &Expr) -> bool {
    walk::any(value, &|part| {
        let Expr::SubPlan(plan) = part else { return false };
        let is_test = matches!(plan.kind, SubPlanKind::Exists | SubPlanKind::Quantified { .. });
        let is_hashed = matches!(plan.kind, SubPlanKind::Quantified { hashable: true, .. });
        !is_test || !plan.parameters.is_empty() || plan.may_fail || uses_any(part) && !is_hashed
    })
}

/// Whether the value has one reference to a column. Substituting such values into each other does not
/// multiply their size.
fn reads_one_column(value: &Expr) -> bool {
    let mut references = 0;
    walk::columns(value, &mut |_| references += 1);
    references == 1
}

/// Whether the value may be computed in each place that reads it, as far as its subqueries are concerned.
pub(super) fn may_copy_subqueries(value: &Expr) -> bool {
    !walk::has_subplan(value)
        || !has_costly_subquery(value) && (reads_one_column(value) || !uses_any(value))
}

fn push_through_projection(
    mut input: Logical,
    items: Vec<(ColumnId, Expr)>,
    mut conditions: Vec<Expr>,
    rules: Rules,
) -> Logical {
    let may_inline = |id| {
        let item = items.iter().find(|item| item.0 == id);
        item.is_none_or(|item| !walk::has_effects(&item.1) && !has_costly_subquery(&item.1))
    };
    let is_not_null = |id| !items.iter().any(|item| item.0 == id && is_null(&item.1));
    for term in conditions.iter_mut().filter(|term| !all_columns(term, &is_not_null)) {
        if !walk::has_effects(term) && outer_joins::rejects_nulls(term, &|id| !is_not_null(id)) {
            *term = boolean(Some(false));
        }
    }
    // An omitted outer join leaves NULLs. Without these columns, a condition could be tested before the
    // joins that exclude the rows for which it fails.
    let is_above_join =
        items.iter().any(|item| is_null(&item.1)) && super::duplicates::has_join(&mut input);
    let is_guarded = |term: &Expr| {
        is_above_join
            && !all_columns(term, &is_not_null)
            && Failure::by_columns(term, &is_not_null) > Failure::Negligible
    };
    let (through, above) =
        split(conditions, |term| all_columns(term, &may_inline) && !is_guarded(term));
    let mut through = through.into_iter().map(|term| substituted(term, &items)).collect();
    // Normalize again after substituting the projection's expressions: `flag = true` may have
    // become `(a = 1) = true`.
    booleans::normalize_terms(&mut through);
    if rules.has(Rule::PropagateEqualities) {
        equal_values::by_constants(&mut through);
    }
    super::conditions::simplify(&mut through);
    Logical::Project { input: Box::new(push(input, through, rules)), items }.filtered(above)
}

/// Returns the conditions that stay above a grouping, and the others. One that reads an outer value, and
/// by which no index or hash table can search, stays. The grouping is then computed once for all runs.
/// So does one whose subquery reads a key, which then runs for each group instead of each row, unless
/// it could remove rows before a join, and no condition on an aggregate removes groups.
fn split_at_grouping(groups: &Aggregation, conditions: Vec<Expr>) -> (Vec<Expr>, Vec<Expr>) {
    let reads_outer_value = |term: &Expr| {
        uses_any(term) && walk::any(term, &|part| matches!(part, Expr::ExecParameter { .. }))
    };
    let is_key = |id| groups.keys.iter().any(|key| key.0 == id);
    let runs_for_key = |term: &Expr| {
        walk::any(term, &|part| {
            matches!(part, Expr::SubPlan(plan)
                if plan.parameters.iter().any(|(_, value)| uses_any_of(value, &is_key)))
        })
    };
    if !conditions.iter().any(|term| reads_outer_value(term) || runs_for_key(term)) {
        return (Vec::new(), conditions);
    }
    let mut filtered = Logical::Aggregate(Box::new(groups.clone())).filtered(conditions.clone());
    if Failure::of_tree(&mut filtered) > Failure::Negligible {
        return (Vec::new(), conditions);
    }
    let filters_join = conditions.iter().all(|term| all_columns(term, &is_key))
        && super::duplicates::has_join(&mut filtered);
    let is_unindexed_key = |operand: &Expr| {
        let key = groups.keys.iter().find(|key| Some(key.0) == as_column(operand));
        let column = key.and_then(|key| as_column(&key.1));
        column.is_some_and(|column| !decorrelate::has_index(&groups.input, column))
    };
    let is_unsearchable = |term: &Expr| {
        !uses_any(term)
            || matches!(term, Expr::Not(_) | Expr::Distinct { .. })
            || matches!(term, Expr::InList { operand, negated, .. } if *negated || !uses_any(operand))
            || comparison(term).is_some_and(|(left, kind, right)| {
                kind == Comparison::NotEqual
                    || kind != Comparison::Equal && [left, right].into_iter().any(is_unindexed_key)
            })
    };
    conditions.into_iter().partition(|term| {
        let sides = if let Expr::Or(sides) = term { sides } else { std::slice::from_ref(term) };
        runs_for_key(term) && !filters_join
            || reads_outer_value(term) && sides.iter().any(is_unsearchable)
    })
}

fn push_through_aggregation(
    mut aggregation: Box<Aggregation>,
    conditions: Vec<Expr>,
    rules: Rules,
) -> Logical {
    // A condition on a LATERAL value moves only into an input that already depends on one. Any other
    // input is computed once for all runs.
    let mut lateral = Vec::new();
    if !conditions.is_empty() {
        free_columns(&mut aggregation.input, &mut lateral);
    }
    let Aggregation { keys, sets, aggregates, mask, failed, .. } = &*aggregation;
    let is_key = |id| keys.iter().any(|key| key.0 == id);
    let is_result =
        |id| aggregates.iter().any(|call| call.0 == id) || [*mask, *failed].contains(&Some(id));
    let (through, above) = split(conditions, |term| {
        sets.len() == 1
            && uses_any_of(term, &is_key)
            && all_columns(term, &|id| is_key(id) || !lateral.is_empty() && !is_result(id))
    });
    let through = through.into_iter().map(|term| substituted(term, keys)).collect();
    aggregation.input = push(aggregation.input, through, rules);
    Logical::Aggregate(aggregation).filtered(above)
}

fn push_into_set_operation(
    mut operation: Box<SetOperation>,
    conditions: Vec<Expr>,
    rules: Rules,
) -> Logical {
    let kind = operation.kind;
    let (through, above) = split(conditions, |term| {
        (!walk::has_subplan(term) || kind == SetKind::Union && !has_subplan_over_rows(term))
            && uses_any(term)
            && (kind != SetKind::Except || only_compares(term))
    });
    if let Some(partitions) = &mut operation.partitions {
        partitions.conditions.extend(through.iter().cloned());
    }
    for (input, columns) in std::mem::take(&mut operation.inputs) {
        let own = through.iter().map(|term| renamed(term.clone(), &operation.columns, &columns));
        operation.inputs.push((push(input, own.collect(), rules), columns));
    }
    Logical::SetOperation(operation).filtered(above)
}

/// Whether an index search of the table might use the condition. This requires that the table has
/// an index, and that every subquery in the condition can be computed before the table is read.
fn may_be_index_key(term: &Expr, table: &Table) -> bool {
    let is_late = |part: &Expr| matches!(part, Expr::SubPlan(_)) && !is_known(part, table);
    (super::system_catalogs::has_keys(table)
        || !table.relation.is_virtual() && !table.relation.indexes.is_empty())
        && !walk::any(term, &is_late)
}

fn has_subplan_over_rows(term: &Expr) -> bool {
    walk::has_correlated_subplan(term)
        || walk::any(term, &|part| matches!(part, Expr::SubPlan(_)) && uses_any(part))
}

/// Whether the condition may raise an error for some row, and the table has no partial, inverted or
/// expression index. A table with one of those indexes is excluded because the planner might be
/// able to use the index only if the condition is in the scan's filter.
fn may_fail_without_index(term: &Expr, table: &Table) -> bool {
    let is_plain = |index: &catalog::Index| {
        index.predicate.is_none()
            && !index.is_inverted()
            && index.columns.iter().all(|own| matches!(own.key, catalog::IndexKey::Column(_)))
    };
    Failure::by_columns(term, &|id| (table.first..table.end()).contains(&id)) > Failure::Never
        && table.relation.indexes.iter().all(is_plain)
}

fn uses_any(term: &Expr) -> bool {
    let mut uses = false;
    walk::columns(term, &mut |_| uses = true);
    uses
}

/// Whether a condition consists only of plain comparisons of columns. Such a condition never raises
/// an error, and does not distinguish equal values such as 1.0 and 1.00. No other condition can be
/// pushed below EXCEPT, because a pushed condition is also evaluated for the rows that EXCEPT
/// removes.
fn only_compares(term: &Expr) -> bool {
    limits::check();
    let is_plain = |operand: &Expr| as_column(operand).is_some() || !uses_any(operand);
    match term {
        Expr::And(parts) | Expr::Or(parts) => parts.iter().all(only_compares),
        Expr::Not(inner) => only_compares(inner),
        Expr::IsNull { operand, .. } => is_plain(operand),
        Expr::InList { operand, list, equal, .. } => {
            Family::of_operator(equal).is_some() && is_plain(operand) && list.iter().all(is_plain)
        }
        other => {
            comparison(other).is_some_and(|(left, _, right)| is_plain(left) && is_plain(right))
        }
    }
}

pub fn substituted(mut term: Expr, items: &[(ColumnId, Expr)]) -> Expr {
    walk::replace(&mut term, &mut |part| match part {
        Expr::Column { index, .. } => {
            items.iter().find(|item| item.0 == *index).map(|item| item.1.clone())
        }
        _ => None,
    });
    term
}

pub(super) fn renamed(mut term: Expr, from: &[ColumnId], to: &[ColumnId]) -> Expr {
    walk::replace(&mut term, &mut |part| match part {
        Expr::Column { index, ty } => from
            .iter()
            .position(|id| id == index)
            .map(|place| Expr::Column { index: to[place], ty: *ty }),
        _ => None,
    });
    term
}

/// Whether the condition uses a column of `side` and no column of `other`. It may also use columns of
/// neither side: these belong to an outer query, and both sides can read them.
fn only(term: &Expr, side: &Logical, other: &Logical) -> bool {
    let (mut mine, mut foreign) = (false, false);
    walk::columns(term, &mut |id| {
        mine |= side.makes(id);
        foreign |= other.makes(id);
    });
    mine && !foreign && !walk::is_volatile(term)
}

/// The additional filters of the left and the right side that follow from the join's own conditions and
/// from the `conditions` above it.
fn implied_filters(join: &Join, conditions: &[Expr], rules: Rules) -> (Vec<Expr>, Vec<Expr>) {
    let Join { kind, left, right, on, .. } = join;
    let (mut to_left, mut to_right) = (Vec::new(), Vec::new());
    if *kind == JoinKind::Inner && rules.has(Rule::FilterByDisjunctions) {
        for term in on.iter().chain(conditions) {
            to_left.extend(disjunctions::implied(term, left));
            to_right.extend(disjunctions::implied(term, right));
        }
    }
    if matches!(kind, JoinKind::Inner | JoinKind::Left | JoinKind::Right | JoinKind::Full)
        && rules.has(Rule::FilterByUsingColumns)
    {
        let derived = |term| using_columns::side_filters(term, on, [left, right]);
        for [of_left, of_right] in conditions.iter().filter_map(derived) {
            to_left.push(of_left);
            to_right.push(of_right);
        }
    }
    (to_left, to_right)
}

fn push_join(mut join: Join, conditions: Vec<Expr>, rules: Rules) -> Logical {
    let reduces = rules.has(Rule::ReduceOuterJoins);
    if reduces {
        outer_joins::reduce_by_filter(&mut join, &conditions);
    }
    let (mut to_left, mut to_right) = implied_filters(&join, &conditions, rules);
    let Join { kind, mut left, mut right, on, keeps_order } = join;
    let (mut stay, mut above) = (Vec::new(), Vec::new());
    let propagates = rules.has(Rule::PropagateEqualities);
    // A gate above a table would prevent an index join by an equality.
    let has_equality = on
        .iter()
        .any(|term| uses_any(term) && matches!(comparison(term), Some((_, Comparison::Equal, _))));
    let empties_side = |term: &Expr| is_gate(term) && (walk::is_constant(term) || !has_equality);
    for term in on {
        match kind {
            JoinKind::Inner if only(&term, &left, &right) => to_left.push(term),
            JoinKind::Inner | JoinKind::Left | JoinKind::Semi if only(&term, &right, &left) => {
                to_right.push(term);
            }
            JoinKind::Right | JoinKind::Semi if only(&term, &left, &right) => to_left.push(term),
            JoinKind::Anti if only(&term, &right, &left) => to_right.push(term),
            JoinKind::Left | JoinKind::Anti if empties_side(&term) => to_right.push(term),
            JoinKind::Right if empties_side(&term) => to_left.push(term),
            _ => stay.push(term),
        }
    }
    for term in conditions {
        match kind {
            JoinKind::Inner if only(&term, &left, &right) => to_left.push(term),
            JoinKind::Inner if only(&term, &right, &left) => to_right.push(term),
            JoinKind::Inner if !walk::is_volatile(&term) => stay.push(term),
            // Keep a condition with a correlated subquery above the join. The subquery costs more
            // per row than the join does, so the join should remove rows first.
            JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti
                if walk::has_correlated_subplan(&term) =>
            {
                above.push(term);
            }
            JoinKind::Left | JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti
                if only(&term, &left, &right) =>
            {
                to_left.push(term);
            }
            JoinKind::Right if only(&term, &right, &left) => to_right.push(term),
            _ => above.push(term),
        }
    }
    if kind == JoinKind::Inner && stay.len() > 1 {
        if propagates {
            equal_values::within_sides(&mut stay, &|term| {
                only(term, &left, &right) || only(term, &right, &left)
            });
        }
        to_left.extend(stay.extract_if(.., |term| only(term, &left, &right)));
        to_right.extend(stay.extract_if(.., |term| only(term, &right, &left)));
    }
    if matches!(kind, JoinKind::Inner | JoinKind::Semi) {
        above.extend(stay.extract_if(.., |term| is_gate(term)));
        if reduces && (kind == JoinKind::Inner || !outer_joins::any_may_fail(&stay)) {
            outer_joins::reduce_by_join(&mut left, &stay);
            outer_joins::reduce_by_join(&mut right, &stay);
        }
        if propagates {
            let known = |id| right.makes(id).then(|| equal_values::among(&to_right, id))?;
            equal_values::transfer(&mut stay, &known, (&left, &mut to_left));
        }
    }
    if reduces && matches!(kind, JoinKind::Left | JoinKind::Right) {
        let (preserved, nullable) =
            if kind == JoinKind::Left { (&mut left, &mut right) } else { (&mut right, &mut left) };
        outer_joins::reduce_by_join(preserved, &above);
        outer_joins::reduce_by_join(nullable, &stay);
    }
    let left = push(left, to_left, rules);
    if propagates
        && matches!(kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti)
    {
        let known = |id| equal_values::within(&left, id);
        equal_values::transfer(&mut stay, &known, (&right, &mut to_right));
    }
    let right = push(right, to_right, rules);
    with_gates_above(Join { kind, left, right, on: stay, keeps_order }, above, rules)
}

/// Filters a join by the conditions `above`, and by the gates of the sides that it cannot do without.
fn with_gates_above(mut join: Join, mut above: Vec<Expr>, rules: Rules) -> Logical {
    if join.kind == JoinKind::Inner {
        join.left = with_lateral_gates(join.left, &mut join.right, rules);
    }
    if !matches!(join.kind, JoinKind::Right | JoinKind::Full) {
        take_gates(&mut join.left, &is_gate, &mut above);
    }
    if matches!(join.kind, JoinKind::Inner | JoinKind::Semi | JoinKind::Right) {
        take_gates(&mut join.right, &is_gate, &mut above);
    }
    Logical::Join(Box::new(join)).filtered(above)
}

/// Whether the condition is a *gate*: it has one value for all rows, and so is tested only once.
fn is_gate(term: &Expr) -> bool {
    !uses_any(term) && !walk::has_effects(term)
}

/// Moves the conditions of a LATERAL subquery that read only the left row to the `left` side of its
/// inner join.
fn with_lateral_gates(left: Logical, right: &mut Logical, rules: Rules) -> Logical {
    let is_left_test = |term: &Expr| {
        uses_any(term)
            && all_columns(term, &|id| left.makes(id))
            && !walk::has_effects(term)
            && Failure::of(term) <= Failure::Negligible
    };
    let mut tests = Vec::new();
    // Without its gates, the subquery may run even if no left row passes them.
    if Failure::of_tree(right) <= Failure::Negligible {
        take_gates(right, &is_left_test, &mut tests);
    }
    if tests.is_empty() { left } else { push(left, tests, rules) }
}

/// Removes the conditions without which the node has no rows, and which `is_gate` finds to have one
/// value for all of its rows. Above a join, they save reading both sides.
pub(super) fn take_gates(
    node: &mut Logical,
    is_gate: &dyn Fn(&Expr) -> bool,
    gates: &mut Vec<Expr>,
) {
    limits::check();
    match node {
        Logical::Filter { input, conditions } => {
            gates.extend(conditions.extract_if(.., |term| is_gate(term)));
            take_gates(input, is_gate, gates);
            if conditions.is_empty() {
                *node = std::mem::replace(&mut **input, Logical::one_row());
            }
        }
        Logical::Project { input, .. }
        | Logical::Window { input, .. }
        | Logical::Distinct { input, .. }
        | Logical::DistinctOn { input, .. }
        | Logical::Sort { input, .. } => take_gates(input, is_gate, gates),
        Logical::Limit(limit) => take_gates(&mut limit.input, is_gate, gates),
        Logical::Aggregate(aggregation) if aggregation.sets.iter().all(|set| !set.is_empty()) => {
            take_gates(&mut aggregation.input, is_gate, gates);
        }
        // Leaving a gate in place is always safe.
        _ => {}
    }
}
