//! The PL/pgSQL cursors over statements that write, between OPEN and the first FETCH.
//!
//! Such a statement runs at OPEN, but in PostgreSQL at the first FETCH. A statement in between must
//! therefore not use a table that the cursor has written, or write one that it has used. That includes
//! the tables of its triggers and functions, partitions, and the tables that foreign keys cascade to.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use catalog::{Catalog, ConstraintKind, ReferentialAction};
use parking_lot::Mutex;
use planner::plan::{Access, Statement};
use types::{Oid, SqlError, SqlResult, sqlstate};

#[derive(Default)]
pub struct WritingCursors(Mutex<Vec<Weak<WritingCursor>>>);

/// The tables that a cursor has used. It stays in [`WritingCursors`] until it is dropped.
pub struct WritingCursor(Mutex<State>);

struct State {
    tables: Tables,
    /// Whether OPEN has ended. Until then, each statement that starts is a part of the cursor's.
    is_open: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    Read,
    Insert,
    Update,
    Delete,
}

#[derive(Default)]
struct Tables(BTreeSet<(Oid, Use)>);

impl Tables {
    fn add_plan(&mut self, plan: &Statement) {
        self.0.extend(plan.relations.iter().map(|used| {
            let how = match used.access {
                Access::Select | Access::Lock => Use::Read,
                Access::Insert => Use::Insert,
                Access::Update => Use::Update,
                Access::Delete => Use::Delete,
            };
            (used.relation.oid, how)
        }));
    }

    /// Adds the tables that these reach without a statement of their own.
    fn complete(&mut self, catalog: &Catalog) {
        let mut pending = Vec::from_iter(self.0.iter().copied());
        while let Some((table, how)) = pending.pop() {
            pending.extend(
                reached_from(catalog, table, how).into_iter().filter(|one| self.0.insert(*one)),
            );
        }
    }

    /// A table that both use, and at least one of them writes.
    fn conflict_with(&self, other: &Tables) -> Option<Oid> {
        let conflicts = |(table, how): &&(Oid, Use)| {
            let least = if *how == Use::Read { Use::Insert } else { Use::Read };
            other.0.range((*table, least)..=(*table, Use::Delete)).next().is_some()
        };
        self.0.iter().find(conflicts).map(|(table, _)| *table)
    }
}

/// The children of `table` that the use includes, and the tables that foreign keys change with it.
fn reached_from(catalog: &Catalog, table: Oid, how: Use) -> Vec<(Oid, Use)> {
    use ReferentialAction::{Cascade, NoAction, Restrict, SetDefault, SetNull};
    let Some(relation) = catalog.relation(table) else { return Vec::new() };
    let mut reached = match how {
        Use::Read => return relation.children().map(|child| (child, how)).collect(),
        Use::Insert => return relation.partitions.iter().map(|child| (*child, how)).collect(),
        Use::Update | Use::Delete => Vec::from_iter(relation.children().map(|child| (child, how))),
    };
    for (child, constraint) in catalog.foreign_keys_into(table) {
        let ConstraintKind::ForeignKey(key) = constraint.kind else { continue };
        match if how == Use::Delete { key.on_delete } else { key.on_update } {
            Cascade => reached.push((child.oid, how)),
            SetNull | SetDefault => reached.push((child.oid, Use::Update)),
            NoAction | Restrict => {}
        }
    }
    reached
}

impl WritingCursor {
    pub fn end_open(&self, catalog: &Catalog) {
        let mut state = self.0.lock();
        state.tables.complete(catalog);
        state.is_open = true;
    }
}

impl WritingCursors {
    /// Records the tables of the statements that start before [`WritingCursor::end_open`].
    pub fn begin_open(&self) -> Arc<WritingCursor> {
        let state = State { tables: Tables::default(), is_open: false };
        let cursor = Arc::new(WritingCursor(Mutex::new(state)));
        self.0.lock().push(Arc::downgrade(&cursor));
        cursor
    }

    /// Fails if the order of `plan` and one of the cursors can matter.
    pub fn check(&self, plan: &Statement, catalog: &Catalog) -> SqlResult<()> {
        let mut cursors = self.0.lock();
        cursors.retain(|cursor| cursor.strong_count() > 0);
        for cursor in cursors.iter().filter_map(Weak::upgrade) {
            let mut state = cursor.0.lock();
            if !state.is_open {
                state.tables.add_plan(plan);
                continue;
            }
            let mut used = Tables::default();
            used.add_plan(plan);
            used.complete(catalog);
            if let Some(table) = used.conflict_with(&state.tables) {
                let name = catalog.relation(table).map_or("", |table| &table.name);
                let message = format!(
                    "cannot use \"{name}\" before the first fetch from a cursor that writes"
                );
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                    .detail("The cursor's statement ran when it was opened.")
                    .hint("Fetch from the cursor first, or open it later."));
            }
        }
        Ok(())
    }
}
