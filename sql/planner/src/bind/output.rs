//! The select list as columns, and where in the plan each of them is computed.
//!
//! As in PostgreSQL, volatile and set-returning functions that the sort does not need run after it. They then see the rows
//! in order, and LIMIT stops them.

use super::Binder;
use super::record_names::shaped_type;
use super::select::Target;
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, Output};
use crate::plan::SetCall;
use crate::tree;
use crate::walk::{self, type_of};

type Items = Vec<(ColumnId, Expr)>;

/// What is computed after the sort.
#[derive(Default)]
pub struct Postponed {
    sets: Vec<(ColumnId, SetCall)>,
    items: Items,
}

impl Postponed {
    /// Whether computing it changes the number of rows.
    pub fn has_sets(&self) -> bool {
        !self.sets.is_empty()
    }

    pub fn over(self, input: Logical) -> Logical {
        with_sets(input, self.sets).projected(self.items)
    }
}

/// Adds set-returning calls, those that feed others first.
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

impl Binder<'_> {
    /// The outputs of a select list, and those of them that have to be computed.
    pub(super) fn output_columns(
        &mut self,
        input: &Logical,
        targets: Vec<Target>,
    ) -> (Vec<Output>, Items) {
        let mut items = Vec::new();
        let mut outputs = Vec::with_capacity(targets.len());
        for Target { name, expr, .. } in targets {
            // A column of an outer query becomes one of this query's own: a join may make it NULL.
            let id = if let Expr::Column { index, ty } = &expr
                && (input.makes(*index) || self.level().sets.iter().any(|set| set.0 == *index))
                && self.columns.facts[*index].ty.collation == ty.collation.of_column()
            {
                *index
            } else {
                let shaped = shaped_type(&expr);
                let is_nested = self.depth > 1 && shaped.oid == type_of(&expr).oid;
                let id = self.columns.add(&name, if is_nested { shaped } else { type_of(&expr) });
                items.push((id, expr));
                id
            };
            outputs.push(Output { name, id });
        }
        (outputs, items)
    }

    /// The column that holds a sort key which does not name an output.
    pub(super) fn key_column(&mut self, key: &Expr, items: &mut Items) -> Expr {
        if matches!(key, Expr::Column { .. }) {
            return key.clone();
        }
        let known = items.iter().find(|item| {
            walk::same_text(&item.1, key) && type_of(&item.1).collation == type_of(key).collation
        });
        let id = known.map(|item| item.0).unwrap_or_else(|| {
            let id = self.columns.add("?column?", type_of(key));
            items.push((id, key.clone()));
            id
        });
        self.columns.column(id)
    }

    /// Takes out of `items` and the level's set-returning calls what can wait until the rows are sorted by `keys`.
    pub(super) fn postpone(&mut self, items: &mut Items, keys: &[ColumnId]) -> Postponed {
        let mut set_ids: Vec<ColumnId> = self.level().sets.iter().map(|set| set.0).collect();
        let sorts_by_set = keys.iter().any(|key| set_ids.contains(key))
            || items.iter().any(|item| keys.contains(&item.0) && uses(&item.1, &set_ids));
        let mut sets = Vec::new();
        if sorts_by_set {
            set_ids.clear();
        } else {
            sets = std::mem::take(&mut self.level().sets);
        }
        let (late, early) = std::mem::take(items).into_iter().partition(|(id, expr)| {
            !keys.contains(id)
                && (uses(expr, &set_ids)
                    || tree::is_volatile_expression(expr, &mut self.columns.subqueries))
        });
        *items = early;
        Postponed { sets, items: late }
    }
}
