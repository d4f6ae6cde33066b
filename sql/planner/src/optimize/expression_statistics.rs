//! Estimates for computed values: the selectivity of `expression = value` from CREATE STATISTICS, and
//! the number of values of a computed column.

use std::cell::Cell;

use catalog::statistics::GroupStatistics;

use super::join_order::{free_columns, size};
use super::physical::Planner;
use super::selectivity::{Comparison, Estimator, stripped};
use crate::expression::Expr;
use crate::logical::{ColumnFacts, ColumnId, Logical};
use crate::walk;

/// Sets [`ColumnFacts::computed_from`] for the columns that the tree computes.
pub(super) fn note_sources(node: &mut Logical, facts: &mut [ColumnFacts]) {
    node.inputs_mut().into_iter().for_each(|input| note_sources(input, facts));
    let items = match node {
        Logical::Project { items, .. } => items,
        Logical::Aggregate(groups) => &mut groups.keys,
        // Other columns keep the default estimate.
        _ => return,
    };
    for (id, value) in items.iter().filter(|item| !walk::has_effects(&item.1)) {
        let last = Cell::new(None);
        if walk::all_columns(value, &|id| last.replace(Some(id)).is_none_or(|other| other == id)) {
            facts[*id].computed_from = last.get().map(|id| facts[id].computed_from.unwrap_or(id));
        }
    }
}

/// Sets [`ColumnFacts::groups`]. `is_joined` says that a join is above the node, with no grouping between.
pub(super) fn note_groups(planner: &mut Planner<'_>, node: &mut Logical, is_joined: bool) {
    let is_grouping = matches!(node, Logical::Aggregate(_));
    let joins_inputs = is_joined && !is_grouping || matches!(node, Logical::Join(_));
    node.inputs_mut().into_iter().for_each(|input| note_groups(planner, input, joins_inputs));
    if !is_joined || !is_grouping {
        return;
    }
    // Each run of a LATERAL subquery has other groups.
    let mut outer = Vec::new();
    free_columns(node, &mut outer);
    if let Logical::Aggregate(aggregation) = &*node
        && outer.is_empty()
    {
        let groups = Some(size(planner, node).0);
        aggregation.keys.iter().for_each(|key| planner.columns.facts[key.0].groups = groups);
    }
}

impl Estimator<'_> {
    /// The distinct values of a column by which tables are joined.
    pub(super) fn distinct_in_join(&self, id: ColumnId) -> f64 {
        let groups = self.facts.get(id).and_then(|facts| facts.groups);
        self.distinct(id).min(groups.unwrap_or(f64::INFINITY))
    }

    /// An upper bound on the distinct values of a computed column, from the statistics of its source.
    pub(super) fn distinct_of_source(&self, id: ColumnId) -> f64 {
        let source = self.facts.get(id).and_then(|facts| facts.computed_from);
        let known = source.and_then(|id| {
            let distinct = self.column(id, |column| column.distinct)?;
            Some(if distinct < 0.0 { -distinct * self.table_rows(id)? } else { distinct })
        });
        known.filter(|distinct| *distinct >= 1.0).unwrap_or(f64::INFINITY)
    }

    pub(super) fn of_expression(&self, expr: &Expr, kind: Comparison, other: &Expr) -> Option<f64> {
        if !matches!(kind, Comparison::Equal | Comparison::NotEqual) {
            return None;
        }
        let group = self.expression_group(expr)?;
        let distinct = group.distinct.first()?.1.max(1.0);
        let common = |value: &types::Datum| {
            let mut known = group.most_common.iter();
            known.find(|one| super::extended::equal(&one.values[0], value)).map(|one| one.fraction)
        };
        let rest = 1.0 - group.most_common.iter().map(|one| one.fraction).sum::<f64>();
        let rare = rest / (distinct - group.most_common.len() as f64).max(1.0);
        let equal = match self.value(other) {
            Some(value) => common(&value).unwrap_or(rare),
            None => 1.0 / distinct,
        };
        let nulls = common(&types::Datum::Null).unwrap_or(0.0);
        Some(if kind == Comparison::Equal { equal } else { 1.0 - equal - nulls }.clamp(0.0, 1.0))
    }

    pub(super) fn expression_group(&self, expr: &Expr) -> Option<GroupStatistics> {
        let column = Cell::new(None);
        walk::all_columns(expr, &|id| column.replace(Some(id)).is_none());
        let (first, _) = self.instance(column.get()?)?;
        let table = self.facts[first].table;
        let is_about = |group: &GroupStatistics| {
            let position = group.expression()?;
            let object = self.catalog.extended_statistics(group.object)?;
            let (sql, table) =
                (object.expressions.get(position)?, self.catalog.relation_by_oid(table)?);
            let mut own = crate::bind_key_expression(&table, sql, self.catalog).ok()?;
            walk::replace(&mut own, &mut |part| match part {
                Expr::Column { index, ty } => Some(Expr::Column { index: first + index, ty: *ty }),
                _ => None,
            });
            Some(walk::same(stripped(&own), stripped(expr)))
        };
        self.catalog
            .statistics(table)?
            .groups
            .iter()
            .find(|group| is_about(group) == Some(true))
            .cloned()
    }
}
