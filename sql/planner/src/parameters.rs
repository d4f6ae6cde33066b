//! Supports custom plans. Substitutes parameter values into a statement, and estimates whether
//! those values could lead to a better plan than the generic one.

use std::hash::{DefaultHasher, Hash, Hasher};

use catalog::IndexKey;
use protocol::storage::Direction;
use types::{Datum, oid};

use crate::catalog_view::{CatalogView, ColumnStatistics};
use crate::expression::{Expr, SortKey};
use crate::logical::{Bound, Columns};
use crate::optimize::effort::is_unique_lookup;
use crate::optimize::selectivity;
use crate::plan::{ConflictAction, EqualTo, Operator, Plan, Scan, Statement};
use crate::{tree, walk};

/// A value counts as unusually common if it occurs in at least `COMMON_ROWS` rows, and in at least
/// `COMMON_FACTOR` times as many rows as the average value.
const COMMON_FACTOR: f64 = 4.0;
const COMMON_ROWS: f64 = 100.0;

/// Replaces the statement's parameters with constants that have the given values. Parameters
/// outside the statement's query trees are not replaced, since they cannot affect the plan.
pub(crate) fn substitute(root: &mut Bound, columns: &mut Columns, values: &[Datum]) {
    let mut constant = |part: &Expr| match part {
        Expr::Parameter { number, ty } if !matches!(ty.oid, 0 | oid::UNKNOWN) => {
            Some(Expr::Constant { value: values.get(*number)?.clone(), ty: *ty })
        }
        _ => None,
    };
    let Columns { ctes, subqueries, .. } = columns;
    for bound in ctes.iter_mut().map(|cte| &mut cte.bound).chain([root]) {
        tree::each_statement_node(bound, subqueries, &mut |node| {
            node.expressions_mut(&mut |expr| walk::replace(expr, &mut constant));
        });
    }
}

/// For which parameter values a generic plan may be much worse than a custom plan.
#[derive(Default)]
pub struct Dependence {
    /// Any values may need another plan: a parameter bounds a range, filters or limits rows, or
    /// determines their order.
    is_general: bool,
    /// The parameters that the plan uses as index search values. Each is paired with a value that
    /// is unusually common in the searched column.
    common_values: Vec<(usize, Datum)>,
}

impl Dependence {
    pub fn on_all_values() -> Dependence {
        Dependence { is_general: true, common_values: Vec::new() }
    }

    pub fn is_none(&self) -> bool {
        !self.is_general && self.common_values.is_empty()
    }

    pub fn includes(&self, values: &[Datum]) -> bool {
        let is_given = |(number, common): &(usize, Datum)| {
            values.get(*number).is_some_and(|value| selectivity::is_alike(value, common))
        };
        self.is_general || self.common_values.iter().any(is_given)
    }
}

pub fn dependence(generic: &Statement, catalog: &dyn CatalogView) -> Dependence {
    let mut found = Dependence::default();
    if generic.is_trivial || generic.parameters.is_empty() || generic.relations.is_empty() {
        return found;
    }
    // These flags detect a plan that parameter values cannot improve. Such a plan reads tables only
    // by unique key, and has no set-returning function that could repeat those lookups.
    let (mut has_choice, mut has_scan, mut has_function) = (false, false, false);
    each_node(generic, &mut |plan, Parts { deciding, .. }| {
        found.is_general |= deciding.iter().any(|expr| has_parameter(expr));
        has_function |=
            matches!(plan.operator, Operator::FunctionScan { .. } | Operator::ProjectSet { .. });
        if let Some(scan) = scan_of(plan) {
            has_scan = true;
            if !is_unique_lookup(scan) {
                has_choice = true;
                add_equalities(scan, catalog, &mut found);
            }
        }
    });
    if has_choice || has_scan && has_function { found } else { Dependence::default() }
}

/// The built-in casts that a plan applies directly to its parameters.
pub fn casts(statement: &Statement) -> Vec<Expr> {
    fn converts_parameter(expr: &Expr) -> bool {
        let Expr::Cast(cast) = expr else { return false };
        cast.ty.oid < oid::FIRST_USER_OID
            && cast.path.user_defined_function().is_none()
            && (matches!(cast.operand, Expr::Parameter { .. }) || converts_parameter(&cast.operand))
    }
    fn collect(expr: &Expr, found: &mut Vec<Expr>) {
        match converts_parameter(expr) {
            true => found.push(expr.clone()),
            false => walk::children(expr, &mut |child| collect(child, found)),
        }
    }
    let mut found = Vec::new();
    each_node(statement, &mut |_, parts| {
        parts.deciding.iter().chain(&parts.others).for_each(|expr| collect(expr, &mut found));
    });
    found
}

/// Whether two plans of one statement have the same operators, and search the same indexes by the
/// same columns.
pub fn is_alike(one: &Statement, other: &Statement) -> bool {
    shape(one) == shape(other)
}

fn shape(statement: &Statement) -> u64 {
    let mut hasher = DefaultHasher::new();
    each_node(statement, &mut |plan, _| {
        std::mem::discriminant(&plan.operator).hash(&mut hasher);
        if let Some(scan) = scan_of(plan) {
            let is_ascending = scan.direction == Direction::Ascending;
            let bitmap = scan.bitmap.as_ref().map(|bitmap| bitmap.source.first_index());
            let range = scan.ranges.first();
            let range = range.map(|one| (one.equal.len(), one.low.is_some(), one.high.is_some()));
            (scan.relation.oid, scan.index, is_ascending, bitmap, range).hash(&mut hasher);
        }
    });
    hasher.finish()
}

pub(crate) fn has_parameter(expr: &Expr) -> bool {
    walk::any(expr, &|part| matches!(part, Expr::Parameter { .. }))
}

fn scan_of(plan: &Plan) -> Option<&Scan> {
    match &plan.operator {
        Operator::Scan(scan) => Some(scan),
        Operator::IndexJoin(join) => Some(&join.scan),
        _ => None,
    }
}

/// Notes for which values the equalities of an index search find far more or fewer rows than on average.
fn add_equalities(scan: &Scan, catalog: &dyn CatalogView, found: &mut Dependence) {
    let Some(index) = scan.index.map(|position| &scan.relation.indexes[position]) else { return };
    let Some(statistics) = catalog.statistics(scan.relation.oid) else { return };
    let column_of = |key: &IndexKey| match key {
        IndexKey::Column(attribute) => statistics.column(*attribute),
        IndexKey::Expression { .. } => None,
    };
    let distinct = |column: &ColumnStatistics| match column.distinct < 0.0 {
        true => (-column.distinct * statistics.rows).max(1.0),
        false => column.distinct.max(1.0),
    };
    for range in &scan.ranges {
        let keys = range.equal.iter().zip(&index.columns).filter_map(|(to, key)| match to {
            EqualTo::Value(value) => Some((value, key, column_of(&key.key))),
            EqualTo::AnyOf(_) | EqualTo::IsNull | EqualTo::Each => None,
        });
        let combinations: f64 = keys.clone().filter_map(|key| key.2).map(distinct).product();
        let average_rows = statistics.rows.max(1.0) / combinations;
        for (value, key, column) in keys.filter(|key| has_parameter(key.0)) {
            // A rare value matters only if the average is high. A partition is exempt, because each
            // partition would need its own custom plan.
            let may_be_rare = average_rows >= COMMON_ROWS && scan.relation.partition.is_none();
            let Some(column) = column.filter(|_| !may_be_rare) else {
                found.is_general = true;
                return;
            };
            let least = COMMON_FACTOR.max(COMMON_ROWS / average_rows) / distinct(column);
            for (common, _) in column.most_common.iter().filter(|(_, share)| *share >= least) {
                match value {
                    Expr::Parameter { number, .. } if key.sort_key.is_none() => {
                        found.common_values.push((*number, common.clone()));
                    }
                    _ => found.is_general = true,
                }
            }
        }
    }
}

/// Visits the plan nodes of a statement and its subqueries. `visit` receives each node, together
/// with its expressions.
fn each_node(statement: &Statement, visit: &mut dyn FnMut(&Plan, &Parts<'_>)) {
    for plan in statement.ctes.iter().map(|cte| &cte.plan).chain([&statement.root]) {
        visit_node(plan, visit);
    }
}

fn visit_node(plan: &Plan, visit: &mut dyn FnMut(&Plan, &Parts<'_>)) {
    limits::check();
    let parts = parts(plan);
    visit(plan, &parts);
    let Parts { inputs, deciding, others } = parts;
    for input in inputs {
        visit_node(input, visit);
    }
    for expr in deciding.into_iter().chain(others) {
        visit_subqueries(expr, visit);
    }
}

fn visit_subqueries(expr: &Expr, visit: &mut dyn FnMut(&Plan, &Parts<'_>)) {
    if let Expr::SubPlan(subquery) = expr {
        visit_node(&subquery.plan, visit);
    }
    walk::children(expr, &mut |child| visit_subqueries(child, visit));
}

#[derive(Default)]
struct Parts<'p> {
    inputs: Vec<&'p Plan>,
    /// The node's expressions whose values could change the planner's choices.
    deciding: Vec<&'p Expr>,
    /// The node's expressions whose values do not affect the choice of plan. They are collected
    /// because they may contain subqueries that must be visited.
    others: Vec<&'p Expr>,
}

impl<'p> Parts<'p> {
    fn add_scan(&mut self, scan: &'p Scan) {
        self.deciding.extend(&scan.filter);
        self.others.extend(scan.nearest.as_ref().map(|nearest| &nearest.distance));
        self.deciding.extend(scan.bitmap.as_ref().map(|bitmap| &bitmap.recheck));
        for range in &scan.ranges {
            self.deciding.extend(range.low.iter().chain(&range.high).map(|end| &end.value));
            for to in &range.equal {
                match to {
                    EqualTo::AnyOf(values) => self.deciding.push(values),
                    EqualTo::Value(value) => self.others.push(value),
                    EqualTo::IsNull | EqualTo::Each => {}
                }
            }
        }
    }

    fn add_sort(&mut self, input: &'p Plan, keys: &'p [SortKey]) {
        self.inputs.push(input);
        self.deciding.extend(keys.iter().map(|key| &key.expression));
    }

    fn add_join(&mut self, sides: [&'p Plan; 2], condition: Option<&'p Expr>) {
        self.inputs.extend(sides);
        self.deciding.extend(condition);
    }
}

fn parts(plan: &Plan) -> Parts<'_> {
    let mut parts = Parts::default();
    match &plan.operator {
        Operator::Values { rows } => parts.others.extend(rows.iter().flatten()),
        Operator::Scan(scan) => parts.add_scan(scan),
        Operator::IndexJoin(join) => {
            parts.inputs.push(&join.left);
            parts.deciding.extend(&join.condition);
            parts.add_scan(&join.scan);
        }
        Operator::Filter { input, condition, .. } => {
            parts.inputs.push(input);
            parts.deciding.push(condition);
        }
        Operator::Project { input, expressions } => {
            parts.inputs.push(input);
            for expr in expressions {
                match expr {
                    // The parameter values in a CASE can affect the plan: they may choose the sort
                    // key, or which subquery runs.
                    Expr::Case { .. } => parts.deciding.push(expr),
                    _ => parts.others.push(expr),
                }
            }
        }
        Operator::FunctionScan { functions, .. } => {
            parts.deciding.extend(functions.iter().flat_map(|call| &call.arguments));
        }
        Operator::Sort { input, keys, .. } => parts.add_sort(input, keys),
        Operator::TopN { input, keys, limit, offset, .. } => {
            parts.add_sort(input, keys);
            parts.deciding.extend(offset.iter().chain([limit]));
        }
        Operator::Limit { input, limit, offset, .. } => {
            parts.inputs.push(input);
            parts.deciding.extend(limit.iter().chain(offset));
        }
        Operator::ProjectSet { input, .. }
        | Operator::Distinct { input }
        | Operator::DistinctOn { input, .. }
        | Operator::Window { input, .. }
        | Operator::Materialize { input }
        | Operator::LockRows { input, .. } => parts.inputs.push(input),
        Operator::Aggregate(node) => parts.inputs.push(&node.input),
        Operator::NestedLoop(join) => {
            parts.add_join([&join.left, &join.right], join.condition.as_ref());
            parts.others.extend(join.parameters.iter().map(|(_, value)| value));
        }
        Operator::HashJoin(join) => {
            parts.add_join([&join.left, &join.right], join.condition.as_ref());
            parts.others.extend(join.left_keys.iter().chain(&join.right_keys));
        }
        Operator::MergeJoin(join) => {
            parts.add_join([&join.left, &join.right], join.condition.as_ref());
            parts.others.extend(join.left_keys.iter().chain(&join.right_keys));
        }
        Operator::SetOperation { left, right, .. }
        | Operator::Recursive { start: left, step: right, .. } => {
            parts.inputs.extend([&**left, &**right]);
        }
        Operator::Append { inputs, .. } => parts.inputs.extend(inputs),
        Operator::Insert(insert) => {
            parts.inputs.push(&insert.input);
            if let Some(ConflictAction::Update { assignments, .. }) =
                insert.on_conflict.as_ref().map(|conflict| &conflict.action)
            {
                parts.others.extend(assignments.iter().map(|(_, value)| value));
            }
        }
        Operator::Update(update) => {
            parts.inputs.push(&update.input);
            parts.others.extend(update.assignments.iter().map(|(_, value)| value));
        }
        Operator::Delete(delete) => parts.inputs.push(&delete.input),
        Operator::Merge(merge) => parts.inputs.push(&merge.input),
        Operator::VirtualScan { .. } | Operator::WorkingTable { .. } | Operator::CteScan { .. } => {
        }
    }
    parts
}
