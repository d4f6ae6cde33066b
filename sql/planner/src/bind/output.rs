//! Turns the select list into output columns, and decides where in the plan each is computed.
//!
//! As in PostgreSQL, volatile and set-returning functions run after the sort, unless a sort key
//! needs them. They are then evaluated in sort order, and only for the rows that LIMIT keeps.

use super::Binder;
use super::key_formats::{compared_type, compares_alike};
use super::record_names::{is_anonymous, names_only, shaped_type};
use super::select::Target;
use super::state::Scopes;
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, Output};
use crate::plan::SetCall;
use crate::walk::{self, type_of};

type Items = Vec<(ColumnId, Expr)>;

/// The select-list items and set-returning calls that are evaluated after the sort.
#[derive(Default)]
pub struct Postponed {
    sets: Vec<(ColumnId, SetCall)>,
    items: Items,
}

impl Postponed {
    /// Whether any set-returning call is evaluated after the sort. Such calls change the number of
    /// rows.
    pub fn has_sets(&self) -> bool {
        !self.sets.is_empty()
    }

    pub fn over(self, input: Logical) -> Logical {
        with_sets(input, self.sets).projected(self.items)
    }
}

/// Adds ProjectSet nodes for set-returning calls. If one call is an argument of another, its node
/// is placed below the other's.
pub fn with_sets(mut input: Logical, mut waiting: Vec<(ColumnId, SetCall)>) -> Logical {
    while !waiting.is_empty() {
        limits::check();
        let ids: Vec<ColumnId> = waiting.iter().map(|call| call.0).collect();
        let (calls, rest): (Vec<_>, Vec<_>) = waiting
            .into_iter()
            .partition(|(_, call)| !call.arguments.iter().any(|argument| uses(argument, &ids)));
        input = Logical::ProjectSet { input: Box::new(input), calls };
        waiting = rest;
    }
    input
}

fn uses(expr: &Expr, columns: &[ColumnId]) -> bool {
    !walk::all_columns(expr, &|id| !columns.contains(&id))
}

/// Returns the outputs of a select list, and the expressions that must be projected for them.
pub(super) fn output_columns(
    binder: &mut Binder<'_>,
    input: &Logical,
    targets: Vec<Target>,
) -> (Vec<Output>, Items) {
    let mut items = Vec::new();
    let mut outputs = Vec::with_capacity(targets.len());
    for Target { name, expr, .. } in targets {
        // If the select item is a column that this query produces, reuse that plan column. If it is
        // a column of an outer query, copy it to a new column. This query may be on the nullable
        // side of an outer join, which must set only the copy to NULL.
        let id = if let Expr::Column { index, ty } = &expr
            && (input.makes(*index)
                || binder.scopes.current().sets.iter().any(|set| set.0 == *index))
            && binder.columns.facts[*index].ty.collation == ty.collation.of_column()
            && (binder.columns.facts[*index].ty.modifier == ty.modifier || is_anonymous(ty.oid))
        {
            *index
        } else {
            let shaped = shaped_type(&expr);
            let is_nested = binder.nesting.depth() > 1 && shaped.oid == type_of(&expr).oid;
            let mut ty = if is_nested { shaped } else { compared_type(binder.catalog, &expr) };
            if binder.names_rows
                && ty.oid == types::oid::RECORD
                && ty.modifier < 0
                && matches!(expr, Expr::Row { .. })
            {
                ty.modifier = names_only(shaped.modifier);
            }
            let id = binder.columns.add(&name, ty);
            items.push((id, expr));
            id
        };
        outputs.push(Output { name, id });
    }
    (outputs, items)
}

/// Returns the column that holds the value of `key`, a sort key that is not among the output
/// columns. If the projection `items` does not compute the key yet, the key is added to it.
pub(super) fn key_column(binder: &mut Binder<'_>, key: &Expr, items: &mut Items) -> Expr {
    if matches!(key, Expr::Column { .. }) {
        return key.clone();
    }
    let ty = compared_type(binder.catalog, key);
    let known = items
        .iter()
        .find(|item| walk::same_text(&item.1, key) && compares_alike(binder.catalog, &item.1, key));
    let id = known.map(|item| item.0).unwrap_or_else(|| {
        let id = binder.columns.add("?column?", ty);
        items.push((id, key.clone()));
        id
    });
    binder.columns.column(id)
}

/// Extracts and returns the parts of a select list that are evaluated after the sort, removing them
/// from `items` and from the current scope. These parts are volatile items, set-returning calls,
/// and items that use such calls. Anything that the sort `keys` need is left in place.
pub(super) fn postpone_past_sort(
    scopes: &mut Scopes,
    items: &mut Items,
    keys: &[ColumnId],
) -> Postponed {
    let mut set_ids: Vec<ColumnId> = scopes.current().sets.iter().map(|set| set.0).collect();
    let sorts_by_set = keys.iter().any(|key| set_ids.contains(key))
        || items.iter().any(|item| keys.contains(&item.0) && uses(&item.1, &set_ids));
    let mut sets = Vec::new();
    if sorts_by_set {
        set_ids.clear();
    } else {
        sets = std::mem::take(&mut scopes.current().sets);
    }
    let (late, early) = std::mem::take(items).into_iter().partition(|(id, expr)| {
        !keys.contains(id) && (uses(expr, &set_ids) || walk::has_effects(expr))
    });
    *items = early;
    Postponed { sets, items: late }
}
