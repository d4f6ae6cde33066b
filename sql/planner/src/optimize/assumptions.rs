//! What a reusable custom plan assumes about its parameters, and whether other values fit.
//!
//! A parameter whose value can change the form of a plan, such as a boolean, a LIMIT or a pattern,
//! is *fixed*: it becomes a constant. One that is only compared with rows stays a parameter, and its
//! value is used for estimates and to prune partitions.
//!
//! The plan is correct if the fixed parameters have the same values, the compared ones are not NULL,
//! and no other partition is needed. It is also suitable if the conditions keep about as many rows.

use functions::Volatility;
use types::{Datum, SqlResult, SqlType, oid};

use super::fold::fold;
use super::index_shape::index_shape;
use super::physical::Planner;
use super::sample_rows::Samples;
use super::selectivity::{Comparison, Estimator, comparison};
use crate::catalog_view::CatalogView;
use crate::explain::deparse::operator_name;
use crate::expression::Expr;
use crate::logical::{Bound, ColumnFacts, ColumnId, Columns, Logical, SetOperation, Table};
use crate::partitions::Pruning;
use crate::{tree, walk};

/// Two selectivities are similar if they differ by at most this factor.
const SIMILAR_FACTOR: f64 = 4.0;
/// Estimates are not told apart below `FEW_ROWS` rows, or `FEW_SHARE` of a small table.
const FEW_ROWS: f64 = 30.0;
const FEW_SHARE: f64 = 0.01;
/// The rows assumed for a column without statistics.
const UNKNOWN_ROWS: f64 = 1_000.0;
/// The most conditions that each execution estimates again.
const MAXIMUM_ESTIMATES: usize = 64;
/// The operators besides comparisons for which an index search needs no constant.
const SEARCH_OPERATORS: [&str; 7] = ["@>", "<@", "&&", "@@", "?", "?|", "?&"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    /// The value is only stored or returned.
    Ignored,
    Compared,
    Fixed,
}

/// The parameter values for which a plan may be reused.
pub struct Assumptions {
    uses: Vec<Use>,
    /// The encoded values of the fixed parameters.
    fixed: Vec<u8>,
    /// For each partitioned table, which partitions the plan reads.
    partitions: Vec<(Pruning, Vec<bool>)>,
    /// Conditions that are estimated together, with their selectivity.
    estimates: Vec<(Vec<Expr>, f64)>,
    /// The columns to which `estimates` refer.
    facts: Vec<ColumnFacts>,
    /// What the statement's speculative plan assumes.
    pub(super) speculative: Option<Box<Assumptions>>,
}

impl Assumptions {
    /// Replaces the fixed parameters of a bound statement with their `values`.
    pub(crate) fn apply(root: &mut Bound, columns: &mut Columns, values: &[Datum]) -> Assumptions {
        let mut uses = Uses { found: vec![Use::Ignored; values.len()], values };
        let Columns { ctes, subqueries, .. } = columns;
        let mut trees: Vec<_> = ctes.iter_mut().map(|cte| &mut cte.bound).chain([root]).collect();
        for bound in &mut trees {
            tree::each_statement_node(bound, subqueries, &mut |node| uses.add_node(node));
        }
        for bound in trees {
            tree::each_statement_node(bound, subqueries, &mut |node| {
                node.expressions_mut(&mut |expr| uses.substitute(expr));
            });
        }
        let (fixed, partitions, estimates, facts) = Default::default();
        Assumptions { uses: uses.found, fixed, partitions, estimates, facts, speculative: None }
    }

    /// Records the conditions of a tree that has been rewritten, and prunes its partitions.
    pub(super) fn add_tree(&mut self, planner: &Planner<'_>, node: &mut Logical) -> SqlResult<()> {
        if let Logical::Table(table) = node {
            self.fix_for_partial_indexes(planner, table);
        } else if let Logical::SetOperation(operation) = node {
            self.prune(planner, operation)?;
        }
        self.add_estimates(conditions(node).unwrap_or_default());
        node.inputs_mut().into_iter().try_for_each(|input| self.add_tree(planner, input))
    }

    /// Fixes the parameters that may decide whether a partial index has all matching rows.
    fn fix_for_partial_indexes(&mut self, planner: &Planner<'_>, table: &mut Table) {
        let mut restricted = Vec::new();
        let indexes = table.relation.indexes.iter().enumerate();
        for (position, _) in indexes.filter(|(_, index)| index.predicate.is_some()) {
            let Some(shape) = index_shape(planner, table, position) else { continue };
            for term in shape.predicate.iter().filter(|term| !matches!(term, Expr::IsNull { .. })) {
                walk::columns(term, &mut |id| restricted.push(id));
            }
        }
        let mut uses = Uses { found: std::mem::take(&mut self.uses), values: planner.parameters };
        for term in &mut table.filter {
            if !walk::all_columns(term, &|id| !restricted.contains(&id)) {
                uses.add(term, Use::Fixed);
                uses.substitute(term);
                fold(term, planner.catalog.evaluation());
            }
        }
        self.uses = uses.found;
    }

    fn prune(&mut self, planner: &Planner<'_>, operation: &mut SetOperation) -> SqlResult<()> {
        let Some(table) = &mut operation.partitions else { return Ok(()) };
        let types = planner.catalog.types();
        let pruning = Pruning::new(types, &table.levels, table.paths.clone(), &table.conditions);
        let kept = kept_partitions(&pruning, planner.parameters)?;
        let (mut inputs, mut paths) = (kept.iter(), kept.iter());
        operation.inputs.retain(|_| inputs.next() != Some(&false));
        table.paths.retain(|_| paths.next() != Some(&false));
        if pruning.has_unknowns() {
            self.partitions.push((pruning, kept));
        }
        Ok(())
    }

    /// The terms on one column are estimated together, because they may be the ends of a range.
    fn add_estimates(&mut self, terms: &[Expr]) {
        let mut groups: Vec<(Option<ColumnId>, Vec<&Expr>)> = Vec::new();
        for term in terms {
            let column = first_column(term).filter(|id| walk::all_columns(term, &|one| one == *id));
            match groups.iter_mut().find(|group| column.is_some() && group.0 == column) {
                Some(group) => group.1.push(term),
                None => groups.push((column, vec![term])),
            }
        }
        let varies = |term: &&Expr| {
            walk::any(term, &|part| matches!(part, Expr::Parameter { .. }))
                || walk::volatility(term) == Volatility::Stable && !walk::has_subplan(term)
        };
        for (_, terms) in groups {
            if self.estimates.len() < MAXIMUM_ESTIMATES && terms.iter().any(varies) {
                self.estimates.push((terms.into_iter().cloned().collect(), 0.0));
            }
        }
    }

    /// Completes the record of a plan that was made for `values`.
    pub(super) fn finish(
        mut self,
        facts: Vec<ColumnFacts>,
        values: &[Datum],
        catalog: &dyn CatalogView,
    ) -> Assumptions {
        self.fixed = self.encode_fixed(values);
        for (terms, recorded) in &mut self.estimates {
            *recorded = selectivity(terms, &facts, values, catalog);
        }
        if !self.estimates.is_empty() {
            self.facts = facts;
        }
        self
    }

    fn encode_fixed(&self, values: &[Datum]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.fixed.len());
        for (_, value) in self.uses.iter().zip(values).filter(|(used, _)| **used == Use::Fixed) {
            encoding::write_datum(value, &mut bytes);
        }
        bytes
    }

    /// Whether the plan is correct and suitable for `values`.
    pub fn hold(&self, values: &[Datum], catalog: &dyn CatalogView) -> SqlResult<bool> {
        let is_allowed = |(used, value): (&Use, &Datum)| *used != Use::Compared || !value.is_null();
        let has_partitions = |(pruning, read): &(Pruning, Vec<bool>)| {
            kept_partitions(pruning, values)
                .is_ok_and(|needed| needed.iter().zip(read).all(|(needed, read)| *read || !needed))
        };
        let is_similar = |(terms, recorded): &(Vec<Expr>, f64)| {
            let ratio = selectivity(terms, &self.facts, values, catalog) / recorded;
            (1.0 / SIMILAR_FACTOR..=SIMILAR_FACTOR).contains(&ratio)
        };
        limits::catch(|| {
            Ok(values.len() == self.uses.len()
                && self.uses.iter().zip(values).all(is_allowed)
                && self.encode_fixed(values) == self.fixed
                && self.partitions.iter().all(has_partitions)
                && self.estimates.iter().all(is_similar)
                && self.speculative.as_ref().map_or(Ok(true), |own| own.hold(values, catalog))?)
        })
    }
}

fn conditions(node: &Logical) -> Option<&[Expr]> {
    match node {
        Logical::Table(table) => Some(&table.filter),
        Logical::Filter { conditions, .. } => Some(conditions),
        Logical::Join(join) => Some(&join.on),
        _ => None,
    }
}

fn first_column(term: &Expr) -> Option<ColumnId> {
    let mut first = None;
    walk::columns(term, &mut |id| first = first.or(Some(id)));
    first
}

/// The partitions that a plan for `values` reads. That is the first one if none can have a matching
/// row, because the estimates for joins expect an input.
fn kept_partitions(pruning: &Pruning, values: &[Datum]) -> SqlResult<Vec<bool>> {
    let mut kept = pruning.kept(&|value| {
        Ok(match value {
            Expr::Constant { value, .. } => Some(value.clone()),
            Expr::Parameter { number, ty } if is_typed(*ty) => values.get(*number).cloned(),
            _ => None,
        })
    })?;
    if !kept.contains(&true) {
        kept.iter_mut().take(1).for_each(|first| *first = true);
    }
    Ok(kept)
}

fn selectivity(
    terms: &[Expr],
    facts: &[ColumnFacts],
    parameters: &[Datum],
    catalog: &dyn CatalogView,
) -> f64 {
    let samples = &Samples::default();
    let mut estimator = Estimator { facts, catalog, parameters, samples, rows: UNKNOWN_ROWS };
    let column = terms.first().and_then(first_column);
    estimator.rows = column.and_then(|id| estimator.table_rows(id)).unwrap_or(UNKNOWN_ROWS);
    let few_rows = (estimator.rows * FEW_SHARE).clamp(1.0, FEW_ROWS);
    estimator.independent(terms.iter()).max(few_rows / estimator.rows)
}

fn is_typed(ty: SqlType) -> bool {
    !matches!(ty.oid, 0 | oid::UNKNOWN)
}

fn reads_rows(expr: &Expr) -> bool {
    walk::any(expr, &|part| {
        matches!(part, Expr::Column { .. } | Expr::ExecParameter { .. } | Expr::SubPlan(_))
    })
}

/// Finds how a statement uses each parameter. A parameter in a construct that this does not know is
/// fixed, which is always safe.
struct Uses<'v> {
    found: Vec<Use>,
    values: &'v [Datum],
}

impl Uses<'_> {
    fn add(&mut self, expr: &Expr, used: Use) {
        let Expr::Parameter { number, .. } = expr else {
            return walk::children(expr, &mut |child| self.add(child, used));
        };
        if let (Some(found), Some(value)) = (self.found.get_mut(*number), self.values.get(*number))
        {
            // IS NULL of a row tests its fields.
            let is_fixed = matches!(value, Datum::Null | Datum::Bool(_) | Datum::Record(_));
            *found = if is_fixed { Use::Fixed } else { used.max(*found) };
        }
    }

    fn add_node(&mut self, node: &mut Logical) {
        if let Some(terms) = conditions(node) {
            return terms.iter().for_each(|term| self.add_condition(term));
        }
        let decides_rows = matches!(node, Logical::Limit(_) | Logical::Function { .. });
        node.expressions_mut(&mut |expr| {
            if decides_rows || reads_rows(expr) {
                self.add(expr, Use::Fixed);
            }
        });
    }

    fn add_condition(&mut self, condition: &Expr) {
        limits::check();
        let is_search =
            |function| operator_name(function).is_some_and(|name| SEARCH_OPERATORS.contains(&name));
        match condition {
            Expr::And(terms) | Expr::Or(terms) => {
                terms.iter().for_each(|term| self.add_condition(term));
            }
            Expr::Not(operand) => self.add_condition(operand),
            // BETWEEN
            Expr::Let { value, body, .. } => {
                self.add(value, Use::Fixed);
                self.add_condition(body);
            }
            Expr::IsNull { operand, .. } if matches!(**operand, Expr::Parameter { .. }) => {
                self.add(operand, Use::Compared);
            }
            Expr::Call(call)
                if call.arguments.len() == 2
                    && (comparison(condition).is_some() || is_search(call.function.oid)) =>
            {
                self.add_pair(&call.arguments[0], &call.arguments[1]);
            }
            Expr::InList { operand, list, .. } => {
                list.iter().for_each(|item| self.add_pair(operand, item));
            }
            Expr::AnyAll { operand, array, function, .. }
                if operator_name(function.oid).and_then(Comparison::of).is_some() =>
            {
                self.add_pair(operand, array);
            }
            Expr::RowCompare { pairs, .. } => {
                pairs.iter().for_each(|(left, right)| self.add_pair(left, right));
            }
            other => self.add(other, Use::Fixed),
        }
    }

    fn add_pair(&mut self, left: &Expr, right: &Expr) {
        let (of_left, of_right) = (reads_rows(left), reads_rows(right));
        self.add(left, if of_right && !of_left { Use::Compared } else { Use::Fixed });
        self.add(right, if of_left && !of_right { Use::Compared } else { Use::Fixed });
    }

    /// Replaces the fixed parameters, and the NULL tests of the compared ones.
    fn substitute(&self, expr: &mut Expr) {
        let is = |number: &usize, used| self.found.get(*number) == Some(&used);
        walk::replace(expr, &mut |part| match part {
            Expr::Parameter { number, ty } if is(number, Use::Fixed) && is_typed(*ty) => {
                Some(Expr::Constant { value: self.values.get(*number)?.clone(), ty: *ty })
            }
            Expr::IsNull { operand, negated } if matches!(&**operand, Expr::Parameter { number, .. } if is(number, Use::Compared)) => {
                Some(Expr::Constant { value: Datum::Bool(*negated), ty: SqlType::new(oid::BOOL) })
            }
            _ => None,
        });
    }
}
