//! Delays computing the columns of views and FROM subqueries, so that joins and filters can drop
//! rows first.
//!
//! For example, the view `SELECT value::int AS n FROM answer` must not raise an error for a row
//! that a join above it drops. As in PostgreSQL, this applies only to simple subqueries. A subquery
//! that groups, sorts or limits its rows computes its columns in place.

use functions::Volatility;

use super::failures::Failure;
use super::push::substituted;
use crate::expression::{Expr, SortKey};
use crate::logical::{ColumnId, Join, Logical};
use crate::plan::JoinKind;
use crate::{tree, walk};

/// The items of one projection.
pub type Items = Vec<(ColumnId, Expr)>;

/// Moves projections that may raise an error above joins and filters, so that they are not
/// evaluated for rows that are dropped. Works from the bottom of the tree up.
///
/// If other statements may run between two rows (`is_interleaved`), they may change settings. A stable
/// expression then moves up even if it reads no column.
pub fn projections(node: &mut Logical, is_interleaved: bool) {
    for input in node.inputs_mut() {
        projections(input, is_interleaved);
    }
    let mut lift = Lift { lifted: Vec::new(), is_interleaved };
    if let Logical::Filter { input, conditions } = node {
        if has_late_projection(input, is_interleaved) {
            lift.take(input, conditions, Vec::new(), false);
        }
    } else if let Logical::Join(join) = node {
        let Join { kind, left, right, on, .. } = &mut **join;
        if has_late_projection(left, is_interleaved) {
            let mut lateral = Vec::new();
            tree::used_columns(right, &mut lateral);
            lift.take(left, on, lateral, matches!(kind, JoinKind::Right | JoinKind::Full));
        }
        let yields_right =
            !matches!(kind, JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti);
        if yields_right && has_late_projection(right, is_interleaved) {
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
        && let Some(late) =
            take_unsorted(&mut limit.input, limit.with_ties.as_deref().unwrap_or(&[]), is_costly)
    {
        *node = std::mem::replace(node, Logical::one_row()).projected(late);
    }
}

/// Moves the calls of user-defined functions in a cursor's select list above its ORDER BY. As in
/// PostgreSQL, they are then made only for the rows that are fetched.
pub fn past_cursor_sort(mut node: &mut Logical) {
    while let Logical::Project { input, .. } | Logical::Lock { input, .. } = node {
        node = input;
    }
    let is_user_call = |part: &Expr| matches!(part, Expr::Call(call) if call.function.oid >= types::oid::FIRST_USER_OID);
    if let Some(late) = take_unsorted(node, &[], |value| walk::any(value, &is_user_call)) {
        *node = std::mem::replace(node, Logical::one_row()).projected(late);
    }
}

/// If `node` sorts a select list, removes and returns its items that `is_wanted` accepts and that
/// neither the sort nor `other_keys` need.
fn take_unsorted(
    node: &mut Logical,
    other_keys: &[SortKey],
    is_wanted: impl Fn(&Expr) -> bool,
) -> Option<Items> {
    let Logical::Sort { input, keys: sorted } = node else { return None };
    let Logical::Project { input: below, items } = &mut **input else { return None };
    let keys = || sorted.iter().chain(other_keys);
    let is_late = |(id, value): &mut (ColumnId, Expr)| {
        is_wanted(value)
            && !walk::has_effects(value)
            && keys().all(|key| walk::all_columns(&key.expression, &|used| used != *id))
    };
    let late = items.extract_if(.., is_late).collect();
    if items.is_empty() {
        **input = std::mem::replace(&mut **below, Logical::one_row());
    }
    Some(late)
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
    projections(node, false);
    let mut detached = Vec::new();
    if has_late_projection(node, false) {
        while let Logical::Project { input, items } = node {
            detached.push(std::mem::take(items));
            *node = std::mem::replace(&mut **input, Logical::one_row());
        }
    }
    detached
}

/// Removes from the right side of a join the expressions that [`projections`] would move above it.
pub fn remove_postponed(right: &mut Logical, is_null_extended: bool) {
    projections(right, false);
    if has_late_projection(right, false) {
        let mut lift = Lift { lifted: Vec::new(), is_interleaved: false };
        lift.take(right, &mut [], Vec::new(), is_null_extended);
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
/// able to raise an error, or with `is_interleaved` be stable. The node below them must satisfy
/// `is_plain`.
fn has_late_projection(mut node: &Logical, is_interleaved: bool) -> bool {
    let is_late = |(_, value): &(ColumnId, Expr)| {
        Failure::of(value) > Failure::Never
            || is_interleaved && walk::volatility(value) == Volatility::Stable
    };
    let mut found = false;
    while let Logical::Project { input, items } = node {
        found = found || items.iter().any(is_late);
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
    is_interleaved: bool,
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
            let follows_settings = || {
                self.is_interleaved
                    && !is_null_extended
                    && walk::volatility(&value) == Volatility::Stable
                    && !walk::has_subplan(&value)
                    && !is_tested()
            };
            let stays = pinned.contains(&id)
                || walk::all_columns(&value, &|_| false) && !follows_settings()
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
