//! What a reusable custom plan assumes about its parameters, and whether other values fit.
//!
//! A parameter whose value can change the form of a plan, such as a boolean, a LIMIT or a prefix,
//! is *fixed*: it becomes a constant. One that is only compared with rows stays a parameter, and its
//! value is used for estimates and to prune partitions.
//!
//! The plan is correct if the fixed parameters have the same values, the compared ones are not NULL,
//! and no other partition is needed. It is also suitable if the conditions keep about as many rows,
//! and each LIKE pattern that stayed a parameter again searches for a substring.

use std::slice::from_ref;

use catalog::IndexKey;
use functions::Volatility;
use types::{Datum, SqlResult, SqlType, oid};

use super::fold::fold;
use super::frequencies::Frequencies;
use super::index_shape::index_shape;
use super::patterns::is_substring_search;
use super::physical::Planner;
use super::sample_rows::Samples;
use super::selectivity::{Comparison, Estimator, comparison, ordinal};
use super::stable_values::present_value;
use crate::catalog_view::CatalogView;
use crate::explain::deparse::operator_name;
use crate::expression::{Call, Expr};
use crate::logical::{Bound, ColumnFacts, ColumnId, Columns, Logical, SetOperation, Table};
use crate::parameters::has_parameter;
use crate::partitions::Pruning;
use crate::plan::RelationUse;
use crate::{tree, walk};

/// Two selectivities are similar if they differ by at most this factor. All conditions together
/// may differ by its square.
const SIMILAR_FACTOR: f64 = 3.0;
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
    /// The value is fixed, but only gives a number of rows, as a LIMIT or the array of `unnest` does.
    Counted,
    Fixed,
}

/// How parameter values relate to those for which a plan was made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fit {
    /// The plan is correct and suitable for them.
    Reusable,
    /// A plan of the same shape suits them, but this one has other constants.
    SameShape,
    Different,
}

/// Conditions that each execution estimates again.
struct Estimate {
    test: Test,
    table_rows: f64,
    /// The selectivity for which the plan was made.
    planned: f64,
}

enum Test {
    /// An equality with one of these values.
    OneOf(Frequencies, Vec<Expr>),
    /// An equality with an element of this array.
    AnyOf(Frequencies, Expr),
    /// Any other conditions. If they depend only on parameters, also the planned values of those.
    Terms(Vec<Expr>, Option<Vec<(usize, Datum)>>),
}

/// The parameter values for which a plan may be reused.
pub struct Assumptions {
    uses: Vec<Use>,
    /// The encoded values of the fixed parameters.
    fixed: Vec<u8>,
    /// For each partitioned table, which partitions the plan reads.
    partitions: Vec<(Pruning, Vec<bool>)>,
    /// The numbers of the counted parameters, with their values.
    counted: Vec<(usize, Datum)>,
    estimates: Vec<Estimate>,
    /// The LIKE patterns whose parameters are compared.
    patterns: Vec<Expr>,
    /// The columns to which `estimates` refer.
    facts: Vec<ColumnFacts>,
}

impl Assumptions {
    /// Replaces the fixed parameters of a bound statement with their `values`.
    pub(crate) fn apply(
        root: &mut Bound,
        columns: &mut Columns,
        values: &[Datum],
        catalog: &dyn CatalogView,
    ) -> Assumptions {
        let Columns { ctes, subqueries, relations, .. } = columns;
        let found = vec![Use::Ignored; values.len()];
        let mut uses = Uses { found, patterns: Vec::new(), values, relations, catalog };
        let mut trees: Vec<_> = ctes.iter_mut().map(|cte| &mut cte.bound).chain([root]).collect();
        for bound in &mut trees {
            tree::each_statement_node(bound, subqueries, &mut |node| uses.add_node(node));
        }
        for bound in trees {
            tree::each_statement_node(bound, subqueries, &mut |node| {
                node.expressions_mut(&mut |expr| uses.substitute(expr));
            });
        }
        let (fixed, counted, partitions, estimates, facts) = Default::default();
        let Uses { found: uses, patterns, .. } = uses;
        Assumptions { uses, fixed, counted, partitions, estimates, patterns, facts }
    }

    /// Records the conditions of a tree that has been rewritten, and prunes its partitions.
    pub(super) fn add_tree(&mut self, planner: &Planner<'_>, node: &mut Logical) -> SqlResult<()> {
        if let Logical::Table(table) = node {
            self.fix_for_partial_indexes(planner, table);
        } else if let Logical::SetOperation(operation) = node {
            self.prune(planner, operation)?;
        }
        self.add_estimates(planner, conditions(node).unwrap_or_default());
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
        let mut uses = Uses {
            found: std::mem::take(&mut self.uses),
            values: planner.parameters,
            patterns: Vec::new(),
            relations: &[],
            catalog: planner.catalog,
        };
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
    fn add_estimates(&mut self, planner: &Planner<'_>, terms: &[Expr]) {
        let mut groups: Vec<(Option<ColumnId>, Vec<&Expr>)> = Vec::new();
        for term in terms {
            let column = first_column(term).filter(|id| walk::all_columns(term, &|one| one == *id));
            match groups.iter_mut().find(|group| column.is_some() && group.0 == column) {
                Some(group) => group.1.push(term),
                None => groups.push((column, vec![term])),
            }
        }
        let varies = |term: &&Expr| {
            has_parameter(term)
                || walk::volatility(term) == Volatility::Stable && !walk::has_subplan(term)
        };
        for (_, terms) in groups {
            if self.estimates.len() < MAXIMUM_ESTIMATES && terms.iter().any(varies) {
                self.estimates.extend(Estimate::new(planner, &terms));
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
        let counted = (0..values.len()).filter(|number| self.uses[*number] == Use::Counted);
        self.counted = counted.map(|number| (number, values[number].clone())).collect();
        for estimate in &mut self.estimates {
            estimate.planned = estimate.selectivity(&facts, values, catalog);
        }
        if self.estimates.iter().any(|estimate| matches!(estimate.test, Test::Terms(..))) {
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

    pub fn fit(&self, values: &[Datum], catalog: &dyn CatalogView) -> SqlResult<Fit> {
        let is_allowed = |(used, value): (&Use, &Datum)| {
            !matches!(used, Use::Compared | Use::Counted) || !value.is_null()
        };
        let has_partitions = |(pruning, read): &(Pruning, Vec<bool>)| {
            kept_partitions(pruning, values)
                .is_ok_and(|needed| needed.iter().zip(read).all(|(needed, read)| *read || !needed))
        };
        let of_counts =
            self.counted.iter().map(|(number, planned)| count(&values[*number]) / count(planned));
        let of_conditions = self.estimates.iter().map(|estimate| match &estimate.test {
            Test::Terms(_, Some(planned)) if are_unchanged(planned, values) => 1.0,
            Test::Terms(..) | Test::OneOf(..) | Test::AnyOf(..) => {
                estimate.selectivity(&self.facts, values, catalog) / estimate.planned
            }
        });
        let add_ratio = |all: f64, ratio: f64| {
            let factor = ratio.max(ratio.recip());
            Some(all * factor).filter(|all| factor.max(all.sqrt()) <= SIMILAR_FACTOR)
        };
        limits::catch(|| {
            let is_similar = values.len() == self.uses.len()
                && self.uses.iter().zip(values).all(is_allowed)
                && self.encode_fixed(values) == self.fixed
                && self.partitions.iter().all(has_partitions)
                && self.patterns.iter().all(|one| searches_substring(one, values, catalog))
                && of_counts.chain(of_conditions).try_fold(1.0, add_ratio).is_some();
            Ok(match is_similar {
                true if are_unchanged(&self.counted, values) => Fit::Reusable,
                true => Fit::SameShape,
                false => Fit::Different,
            })
        })
    }
}

/// Compares the encoded values, because equal ones such as 1.0 and 1.00 can give different results.
fn are_unchanged(planned: &[(usize, Datum)], values: &[Datum]) -> bool {
    planned.iter().all(|(number, planned)| match (planned, &values[*number]) {
        (Datum::Int8(planned), Datum::Int8(value)) => planned == value,
        (planned, value) => {
            let mut bytes = [Vec::new(), Vec::new()];
            encoding::write_datum(planned, &mut bytes[0]);
            encoding::write_datum(value, &mut bytes[1]);
            bytes[0] == bytes[1]
        }
    })
}

fn searches_substring(pattern: &Expr, values: &[Datum], catalog: &dyn CatalogView) -> bool {
    let value = present_value(pattern, values, catalog.evaluation());
    matches!(value.as_deref(), Some(Datum::Text(text)) if is_substring_search(text))
}

/// The number of rows that a counted parameter gives.
fn count(value: &Datum) -> f64 {
    match value {
        Datum::Array(array) => array.elements.len().max(1) as f64,
        other => ordinal(other).unwrap_or(1.0).max(1.0),
    }
}

impl Estimate {
    /// Returns `None` if all values have the same estimate.
    fn new(planner: &Planner<'_>, terms: &[&Expr]) -> Option<Estimate> {
        let mut estimator = planner.estimator(UNKNOWN_ROWS);
        let known_rows = first_column(terms[0]).and_then(|id| estimator.table_rows(id));
        let table_rows = known_rows.unwrap_or(UNKNOWN_ROWS);
        estimator.rows = table_rows;
        let frequencies = |operand| Frequencies::of(&estimator, operand, least_share(table_rows));
        let test = match (terms, equality(terms[0])) {
            ([Expr::AnyAll { array, .. }], Some((operand, _))) => {
                Test::AnyOf(frequencies(operand), (**array).clone())
            }
            ([_], Some((operand, values))) => {
                let skewed = Some(frequencies(operand)).filter(|all| !all.common.is_empty());
                Test::OneOf(skewed?, values.to_vec())
            }
            _ => {
                let mut planned = Vec::new();
                terms.iter().for_each(|term| add_values(term, planner.parameters, &mut planned));
                let reads_session = |part: &Expr| {
                    !reads_rows(part) && walk::volatility(part) != Volatility::Immutable
                };
                let is_pure = !terms.iter().any(|term| walk::any(term, &reads_session));
                Test::Terms(terms.iter().copied().cloned().collect(), is_pure.then_some(planned))
            }
        };
        Some(Estimate { test, table_rows, planned: 0.0 })
    }

    fn selectivity(
        &self,
        facts: &[ColumnFacts],
        parameters: &[Datum],
        catalog: &dyn CatalogView,
    ) -> f64 {
        let (samples, rows) = (&Samples::default(), self.table_rows);
        let estimator = Estimator { facts, catalog, parameters, samples, rows };
        let value = |expr| estimator.value(expr).unwrap_or_default();
        let share = match &self.test {
            Test::OneOf(all, values) => values.iter().map(|one| all.share(&value(one))).sum(),
            Test::AnyOf(all, array) => match &*value(array) {
                Datum::Array(array) => array.elements.iter().map(|one| all.share(one)).sum(),
                unknown => all.share(unknown),
            },
            Test::Terms(terms, _) => estimator.independent(terms.iter()),
        };
        share.min(1.0).max(least_share(rows))
    }
}

fn least_share(table_rows: f64) -> f64 {
    (table_rows * FEW_SHARE).clamp(1.0, FEW_ROWS) / table_rows
}

/// Matches `=`, IN and `= ANY` between an operand without parameters and values that read no row.
fn equality(term: &Expr) -> Option<(&Expr, &[Expr])> {
    let (operand, values): (&Expr, &[Expr]) = match (term, comparison(term)) {
        (_, Some((left, Comparison::Equal, right))) if reads_rows(left) => (left, from_ref(right)),
        (_, Some((left, Comparison::Equal, right))) => (right, from_ref(left)),
        (Expr::InList { operand, list, negated: false, .. }, _) => (operand, list),
        (Expr::AnyAll { operand, array, function, all: false }, _)
            if operator_name(function.oid) == Some("=") =>
        {
            (operand, from_ref(&**array))
        }
        // The estimator handles all other conditions.
        _ => return None,
    };
    (!has_parameter(operand) && !values.iter().any(reads_rows)).then_some((operand, values))
}

/// Adds the number and the value of each parameter in `expr`.
fn add_values(expr: &Expr, values: &[Datum], found: &mut Vec<(usize, Datum)>) {
    if let Expr::Parameter { number, .. } = expr {
        found.extend(values.get(*number).map(|value| (*number, value.clone())));
    }
    walk::children(expr, &mut |child| add_values(child, values, found));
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
    patterns: Vec<Expr>,
    relations: &'v [RelationUse],
    catalog: &'v dyn CatalogView,
}

impl Uses<'_> {
    fn add(&mut self, expr: &Expr, used: Use) {
        let Expr::Parameter { number, .. } = expr else {
            return walk::children(expr, &mut |child| self.add(child, used));
        };
        if let (Some(found), Some(value)) = (self.found.get_mut(*number), self.values.get(*number))
        {
            // IS NULL of a row tests its fields.
            let is_fixed = matches!(value, Datum::Null | Datum::Bool(_) | Datum::Record(_))
                || (used.min(*found), used.max(*found)) == (Use::Compared, Use::Counted);
            *found = if is_fixed { Use::Fixed } else { used.max(*found) };
        }
    }

    fn add_node(&mut self, node: &mut Logical) {
        if let Some(terms) = conditions(node) {
            return terms.iter().for_each(|term| self.add_condition(term));
        }
        if let Logical::Function { calls, .. } = node {
            for call in calls {
                // The estimates for other functions do not depend on their arguments.
                let used = match &*call.function.name {
                    "generate_series" => Use::Fixed,
                    "unnest" => Use::Counted,
                    _ => Use::Ignored,
                };
                call.arguments.iter().for_each(|argument| self.add(argument, used));
            }
        } else if matches!(node, Logical::Limit(_)) {
            node.expressions_mut(&mut |expr| self.add(expr, Use::Counted));
        } else {
            node.expressions_mut(&mut |expr| {
                if reads_rows(expr) {
                    self.add_operand(expr, Use::Ignored);
                }
            });
        }
    }

    /// Gives the parameters of a computed value the use `used`, unless a constant could simplify it.
    fn add_operand(&mut self, value: &Expr, used: Use) {
        match value {
            _ if !reads_rows(value) => self.add(value, used),
            Expr::Call(call) if self.needs_constants(call) => self.add(value, Use::Fixed),
            Expr::Call(_)
            | Expr::Cast(_)
            | Expr::Distinct { .. }
            | Expr::AnyAll { .. }
            | Expr::SubPlan(_) => {
                walk::children(value, &mut |child| self.add_operand(child, used));
            }
            Expr::Case { branches, otherwise, .. } => {
                branches.iter().for_each(|branch| self.add_condition(&branch.0));
                let results = branches.iter().map(|branch| &branch.1).chain(otherwise.as_deref());
                results.for_each(|result| self.add_operand(result, used));
            }
            Expr::And(_) | Expr::Or(_) | Expr::InList { .. } => self.add_condition(value),
            other => self.add(other, Use::Fixed),
        }
    }

    /// Whether the call matches a pattern or a network, or may be the key of an index.
    fn needs_constants(&self, call: &Call) -> bool {
        let name = operator_name(call.function.oid).unwrap_or(&call.function.name);
        let is_user_defined = call.function.oid >= oid::FIRST_USER_OID;
        let indexes = self.relations.iter().flat_map(|used| &used.relation.indexes);
        name.contains('~')
            || matches!(name, "^@" | "<<" | "<<=" | ">>" | ">>=")
            || indexes.flat_map(|index| &index.columns).any(|column| {
                matches!(&column.key, IndexKey::Expression { sql, .. }
                    if is_user_defined || catalog::bound::sql(sql).contains(name))
            })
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
            Expr::Call(call)
                if let [operand, pattern] = call.arguments.as_slice()
                    && matches!(operator_name(call.function.oid), Some("~~" | "~~*"))
                    && has_parameter(pattern)
                    && searches_substring(pattern, self.values, self.catalog) =>
            {
                self.patterns.push(pattern.clone());
                self.add_pair(operand, pattern);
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
            other if reads_rows(other) => self.add_operand(other, Use::Compared),
            other => self.add(other, Use::Fixed),
        }
    }

    fn add_pair(&mut self, left: &Expr, right: &Expr) {
        let used = if reads_rows(left) || reads_rows(right) { Use::Compared } else { Use::Fixed };
        self.add_operand(left, used);
        self.add_operand(right, used);
    }

    /// Replaces the fixed parameters, and the NULL tests of the compared ones.
    fn substitute(&self, expr: &mut Expr) {
        let is = |number: &usize, used| self.found.get(*number) == Some(&used);
        walk::replace(expr, &mut |part| match part {
            Expr::Parameter { number, ty }
                if (is(number, Use::Fixed) || is(number, Use::Counted)) && is_typed(*ty) =>
            {
                Some(Expr::Constant { value: self.values.get(*number)?.clone(), ty: *ty })
            }
            Expr::IsNull { operand, negated } if matches!(&**operand, Expr::Parameter { number, .. } if is(number, Use::Compared)) => {
                Some(Expr::Constant { value: Datum::Bool(*negated), ty: SqlType::new(oid::BOOL) })
            }
            _ => None,
        });
    }
}
