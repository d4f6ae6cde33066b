//! Moves left joins to their cheapest place among the inner joins around them.
//!
//! `(a LEFT JOIN b) JOIN c` equals `(a JOIN c) LEFT JOIN b`, if the conditions that read `b` are tested
//! once `b` has been joined. `a LEFT JOIN (b LEFT JOIN c)` equals `(a LEFT JOIN b) LEFT JOIN c`, if the
//! first join does not read `c`, and the second finds no match for a missing `b`.
//!
//! The search for an order is made only if the joins as written cost far more
//! than reading their inputs.

use super::failures::{may_fail_in_practice, tree_may_fail};
use super::join_order::{self, MAXIMUM_BUSHY, free_columns, size};
use super::join_removal::has_one_match;
use super::joins::{Cluster, substitute_within};
use super::outer_joins::rejects_nulls;
use super::physical::{Need, Planner};
use super::push::{may_copy_subqueries, substituted};
use super::sublinks::uses_any_of;
use crate::expression::Expr;
use crate::logical::{Join, Logical};
use crate::plan::JoinKind;

/// Joins are reordered if they cost at least `COST_MIN`, and `COST_FACTOR` times as much as their inputs.
const COST_MIN: f64 = 200.0;
const COST_FACTOR: f64 = 2.0;
/// The joins in a nullable side stay there if they cost less than this share of reading all inputs. Made
/// later, they could have far more rows.
const CHEAP_SHARE: f64 = 0.1;

/// Reorders the joins of a tree without effects.
pub fn reorder(planner: &mut Planner<'_>, node: &mut Logical) {
    if !is_joined(node) {
        return node.inputs_mut().into_iter().for_each(|input| reorder(planner, input));
    }
    let mut shape = Shape::default();
    shape.describe(node);
    for input in &mut shape.inputs {
        reorder(planner, input);
    }
    if !shape.has_outer_join
        || !shape.may_multiply
        || !(3..=MAXIMUM_BUSHY).contains(&shape.inputs.len())
    {
        return;
    }
    let reading: f64 = shape.inputs.iter().map(|input| size(planner, input).1).sum();
    if size(planner, node).1 < COST_MIN.max(reading * COST_FACTOR) {
        return;
    }
    let mut cluster = Cluster::default();
    gather(&mut cluster, node.clone(), &|side| size(planner, side).1 < reading * CHEAP_SHARE);
    if !may_reveal_errors(&mut cluster) {
        let items = std::mem::take(&mut cluster.items);
        let (joined, remaining) = cluster.ordered(planner, &mut Need::default());
        *node = joined.filtered(remaining).projected(items);
    }
}

/// Whether the node is a join that can be moved, possibly below filters and projections.
fn is_joined(node: &Logical) -> bool {
    limits::check();
    match node {
        Logical::Join(join) => !matches!(join.kind, JoinKind::Full | JoinKind::NullAwareAnti),
        Logical::Filter { input, .. } => is_joined(input),
        Logical::Project { input, items } => {
            is_joined(input) && items.iter().all(|item| may_copy_subqueries(&item.1))
        }
        // Any other node is one input of the joins around it.
        _ => false,
    }
}

/// Whether the nullable side of a join with the conditions `on` is an outer join that may as well be
/// made afterwards.
fn may_follow(nullable: &Logical, on: &[Expr]) -> bool {
    let Logical::Join(join) = nullable else { return false };
    let (first, second) = match join.kind {
        JoinKind::Left => (&join.left, &join.right),
        JoinKind::Right => (&join.right, &join.left),
        _ => return false,
    };
    !on.iter().any(|term| uses_any_of(term, &|id| second.makes(id)))
        && join.on.iter().any(|term| rejects_nulls(term, &|id| first.makes(id)))
}

#[derive(Default)]
struct Shape<'n> {
    inputs: Vec<&'n mut Logical>,
    has_outer_join: bool,
    /// Whether some join is not known to be by a unique key.
    may_multiply: bool,
}

impl<'n> Shape<'n> {
    fn describe(&mut self, node: &'n mut Logical) {
        if !is_joined(node) {
            return self.inputs.push(node);
        }
        if let Logical::Filter { input, .. } | Logical::Project { input, .. } = node {
            return self.describe(input);
        }
        let Logical::Join(join) = node else { return };
        let Join { kind, left, right, on } = &mut **join;
        let (first, second) = if *kind == JoinKind::Right { (right, left) } else { (left, right) };
        self.has_outer_join |= matches!(kind, JoinKind::Left | JoinKind::Right);
        self.may_multiply = self.may_multiply
            || !has_one_match(second, on)
                && (*kind != JoinKind::Inner || !has_one_match(first, on));
        self.describe(first);
        if *kind == JoinKind::Inner
            || matches!(kind, JoinKind::Left | JoinKind::Right) && may_follow(second, on)
        {
            return self.describe(second);
        }
        self.inputs.push(second);
    }
}

/// Adds the inputs and conditions of a tree to the cluster. Its projections move above all joins.
fn gather(cluster: &mut Cluster, mut node: Logical, is_cheap: &dyn Fn(&Logical) -> bool) {
    let inlined = |cluster: &Cluster, terms: Vec<Expr>| -> Vec<Expr> {
        terms.into_iter().map(|term| substituted(term, &cluster.items)).collect()
    };
    if !is_joined(&node) {
        substitute_within(&mut node, &cluster.items);
        return cluster.leaves.push(node);
    }
    if let Logical::Filter { input, conditions } = node {
        gather(cluster, *input, is_cheap);
        let conditions = inlined(cluster, conditions);
        cluster.terms.extend(conditions);
    } else if let Logical::Project { input, items } = node {
        gather(cluster, *input, is_cheap);
        let (ids, values): (Vec<_>, Vec<Expr>) = items.into_iter().unzip();
        let values = inlined(cluster, values);
        cluster.items.extend(ids.into_iter().zip(values));
    } else if let Logical::Join(join) = node {
        let Join { mut kind, mut left, mut right, on } = *join;
        if kind == JoinKind::Right {
            (kind, left, right) = (JoinKind::Left, right, left);
        }
        if kind == JoinKind::Left
            && may_follow(&right, &on)
            && !is_cheap(&right)
            && let Logical::Join(mut later) = right
        {
            let first =
                if later.kind == JoinKind::Left { &mut later.left } else { &mut later.right };
            let right = std::mem::replace(first, Logical::one_row());
            *first = Logical::Join(Box::new(Join { kind, left, right, on }));
            return gather(cluster, Logical::Join(later), is_cheap);
        }
        gather(cluster, left, is_cheap);
        if kind == JoinKind::Inner {
            gather(cluster, right, is_cheap);
            let on = inlined(cluster, on);
            return cluster.terms.extend(on);
        }
        substitute_within(&mut right, &cluster.items);
        let on = inlined(cluster, on);
        cluster.filters.push(join_order::Filter { kind, on });
        cluster.rights.push(right);
    }
}

/// Whether a condition or a LATERAL input could fail for a row that it does not see as written.
fn may_reveal_errors(cluster: &mut Cluster) -> bool {
    let mut terms =
        cluster.terms.iter().chain(cluster.filters.iter().flat_map(|filter| &filter.on));
    terms.any(|term| may_fail_in_practice(term, &|_| true))
        || cluster.leaves.iter_mut().chain(&mut cluster.rights).any(|input| {
            let mut free = Vec::new();
            free_columns(input, &mut free);
            !free.is_empty() && tree_may_fail(input)
        })
}
