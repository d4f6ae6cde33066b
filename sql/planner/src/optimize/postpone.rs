//! Delays computing the columns of views and FROM subqueries, so that joins and filters can drop
//! rows first.
//!
//! For example, the view `SELECT value::int AS n FROM answer` must not raise an error for a row
//! that a join above it drops. As in PostgreSQL, this applies only to simple subqueries. A subquery
//! that groups, sorts or limits its rows computes its columns in place.

use super::failures::Failure;
use super::push::substituted;
use crate::expression::Expr;
use crate::logical::{ColumnId, Join, Logical};
use crate::plan::JoinKind;
use crate::{tree, walk};

/// The items of one projection.
pub type Items = Vec<(ColumnId, Expr)>;

/// Moves projections that may raise an error above joins and filters, so that they are not
/// evaluated for rows that are dropped. Works from the bottom of the tree up.
pub fn projections(node: &mut Logical) {
    for input in node.inputs_mut() {
        projections(input);
    }
    let mut lift = Lift { lifted: Vec::new() };
    if let Logical::Filter { input, conditions } = node {
        if has_fallible_projection(input) {
            lift.take(input, conditions, Vec::new(), false);
        }
    } else if let Logical::Join(join) = node {
        let Join { kind, left, right, on, .. } = &mut **join;
        if has_fallible_projection(left) {
            let mut lateral = Vec::new();
            tree::used_columns(right, &mut lateral);
            lift.take(left, on, lateral, matches!(kind, JoinKind::Right | JoinKind::Full));
        }
        let yields_right =
            !matches!(kind, JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti);
        if yields_right && has_fallible_projection(right) {
            lift.take(right, on, Vec::new(), matches!(kind, JoinKind::Left | JoinKind::Full));
        }
    }
    for items in lift.lifted.into_iter().rev() {
        *node = std::mem::replace(node, Logical::one_row()).projected(items);
    }
}

/// Moves the costly items of a select list above its ORDER BY and LIMIT, unless a sort key needs
/// them. They are then computed only for the rows that are returned.
pub fn past_limits(node: &mut Logical) {
    for input in node.inputs_mut() {
        past_limits(input);
    }
    if let Logical::Limit(limit) = node
        && limit.limit.is_some()
        && let Logical::Sort { input, keys: sorted } = &mut limit.input
        && let Logical::Project { input: below, items } = &mut **input
    {
        let keys = || sorted.iter().chain(limit.with_ties.iter().flatten());
        let is_late = |(id, value): &mut (ColumnId, Expr)| {
            is_costly(value)
                && !walk::has_effects(value)
                && keys().all(|key| walk::all_columns(&key.expression, &|used| used != *id))
        };
        let late: Items = items.extract_if(.., is_late).collect();
        if items.is_empty() {
            **input = std::mem::replace(&mut **below, Logical::one_row());
        }
        *node = std::mem::replace(node, Logical::one_row()).projected(late);
    }
}

/// Whether the expression runs a subquery for each row, calls a user-defined function or parses a
/// document.
fn is_costly(value: &Expr) -> bool {
    let is_costly_call = |part: &Expr| {
        matches!(part, Expr::Call(call) if call.function.oid >= types::oid::FIRST_USER_OID
            || matches!(&*call.function.name, "ts_headline" | "to_tsvector"))
    };
    walk::has_correlated_subplan(value) || walk::any(value, &is_costly_call)
}

/// Detaches the projections at the top of the tree if one of them may raise an error, so that the
/// caller can evaluate them later. Returns the items of each detached projection, outermost first.
pub fn detach(node: &mut Logical) -> Vec<Items> {
    projections(node);
    let mut detached = Vec::new();
    if has_fallible_projection(node) {
        while let Logical::Project { input, items } = node {
            detached.push(std::mem::take(items));
            *node = std::mem::replace(&mut **input, Logical::one_row());
        }
    }
    detached
}

/// Removes from the right side of a join the expressions that [`projections`] would move above it.
pub fn remove_postponed(right: &mut Logical, is_null_extended: bool) {
    projections(right);
    if has_fallible_projection(right) {
        Lift { lifted: Vec::new() }.take(right, &mut [], Vec::new(), is_null_extended);
    }
}

/// In `expr`, replaces each reference to a column that one of the `projections` computes with the
/// expression that computes it.
pub fn inline(expr: &mut Expr, projections: &[Items]) {
    for items in projections {
        *expr = substituted(std::mem::replace(expr, Expr::And(Vec::new())), items);
    }
}

/// Whether the tree starts with projections that are worth moving up. At least one of them must be
/// able to raise an error, and the node below them must satisfy `is_plain`.
fn has_fallible_projection(mut node: &Logical) -> bool {
    let mut found = false;
    while let Logical::Project { input, items } = node {
        found = found || items.iter().any(|item| Failure::of(&item.1) > Failure::Never);
        node = input;
    }
    found && is_plain(node)
}

fn is_plain(node: &Logical) -> bool {
    limits::check();
    match node {
        Logical::Table(_)
        | Logical::Values { .. }
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::Barrier { .. }
        | Logical::Join(_) => true,
        Logical::Filter { input, .. } | Logical::Project { input, .. } => is_plain(input),
        Logical::SetOperation(operation) => operation.partitions.is_some(),
        Logical::ProjectSet { .. }
        | Logical::Aggregate(_)
        | Logical::Window { .. }
        | Logical::Distinct { .. }
        | Logical::DistinctOn { .. }
        | Logical::Sort { .. }
        | Logical::Limit(_)
        | Logical::Recursive(_)
        | Logical::Lock { .. } => false,
    }
}

/// Whether the top of the tree, below projections and filters, is a semi- or anti-join that was
/// made from EXISTS or IN.
fn is_filtered_by_subquery(mut node: &Logical) -> bool {
    while let Logical::Project { input, .. } | Logical::Filter { input, .. } = node {
        node = input;
    }
    matches!(node, Logical::Join(join)
        if matches!(join.kind, JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti))
}

struct Lift {
    /// The projections that were removed from the inputs of a join or filter, and that will be
    /// placed above it instead. The outermost comes first.
    lifted: Vec<Items>,
}

impl Lift {
    /// Removes expressions that can be computed later from the projections at the top of `side`,
    /// which is an input of a join or filter. Adds the removed expressions to `self.lifted`. If one
    /// of `conditions` uses the column that a removed expression computes, the expression is
    /// inlined into that condition. The columns in `pinned` are not moved.
    fn take(
        &mut self,
        side: &mut Logical,
        conditions: &mut [Expr],
        mut pinned: Vec<ColumnId>,
        is_null_extended: bool,
    ) {
        limits::check();
        let Logical::Project { input, items } = side else { return };
        let mut moved = Vec::new();
        for (id, value) in std::mem::take(items) {
            let is_tested =
                || conditions.iter().any(|term| !walk::all_columns(term, &|used| used != id));
            let stays = pinned.contains(&id)
                || walk::all_columns(&value, &|_| false)
                || !walk::all_columns(&value, &|used| input.makes(used))
                || walk::has_effects(&value)
                || is_null_extended && !is_strict(&value)
                // Keep an expression in place if it may raise an error, a condition uses it, and an
                // EXISTS or IN below it filters the rows. Moving the expression up would inline it
                // into the condition, where it could be evaluated for rows that the EXISTS or IN
                // removes.
                || is_filtered_by_subquery(input) && Failure::of(&value) > Failure::Never && is_tested()
                // Also do not move an expression up if it has a subquery and a condition uses it.
                // The subquery would run twice: in the condition, and in the moved projection.
                || walk::has_subplan(&value) && is_tested();
            if stays {
                walk::columns(&value, &mut |used| pinned.push(used));
                items.push((id, value));
            } else {
                moved.push((id, value));
            }
        }
        for term in conditions.iter_mut() {
            inline(term, std::slice::from_ref(&moved));
        }
        self.lifted.push(moved);
        self.take(input, conditions, pinned, is_null_extended);
        if items.is_empty() {
            *side = std::mem::replace(&mut **input, Logical::one_row());
        }
    }
}

/// Whether the expression and all its subexpressions are strict (NULL for a NULL input). Such an
/// expression gives the same result above an outer join as below it.
fn is_strict(value: &Expr) -> bool {
    !walk::any(value, &|part| match part {
        Expr::Call(call) => !call.function.strict,
        Expr::Cast(cast) => !cast.path.is_strict(),
        Expr::Column { .. } | Expr::Constant { .. } | Expr::Parameter { .. } => false,
        // Treat any other kind of expression as not strict, so that it is not moved above an outer
        // join. This closure returns `true` for a part that is not strict.
        _ => true,
    })
}
