//! The PL/pgSQL cursors over statements that write, between OPEN and the first FETCH.
//!
//! Such a statement runs at OPEN, but in PostgreSQL at the first FETCH. A statement in between must
//! therefore not use a table that the cursor has written, or write one that it has used. That includes
//! the tables of its triggers and functions, partitions, and the tables that foreign keys cascade to.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use catalog::inheritance::closure;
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
    /// An update or a deletion, which may cascade.
    Change,
}

/// The strongest use of each table.
#[derive(Default)]
struct Tables(BTreeMap<Oid, Use>);

impl Tables {
    fn add(&mut self, table: Oid, how: Use) {
        self.0.entry(table).and_modify(|known| *known = how.max(*known)).or_insert(how);
    }

    fn add_plan(&mut self, plan: &Statement) {
        for used in &plan.relations {
            let how = match used.access {
                Access::Select | Access::Lock => Use::Read,
                Access::Insert => Use::Insert,
                Access::Update | Access::Delete => Use::Change,
            };
            self.add(used.relation.oid, how);
        }
    }

    /// Adds the tables that these reach without a statement of their own.
    fn complete(&mut self, catalog: &Catalog) {
        for (table, how) in self.0.clone() {
            let reached = match how {
                Use::Read | Use::Insert => catalog.with_descendants(table),
                Use::Change => closure(table, |table| changed_with(catalog, table)),
            };
            reached.into_iter().for_each(|table| self.add(table, how));
        }
    }

    /// A table that both use, and at least one of them writes.
    fn conflict_with(&self, other: &Tables) -> Option<Oid> {
        let conflicts = |(table, how): &(&Oid, &Use)| {
            other.0.get(table).is_some_and(|theirs| theirs.max(how) != &Use::Read)
        };
        self.0.iter().find(conflicts).map(|(table, _)| *table)
    }
}

/// The children of `table`, and the tables whose foreign keys have an action on its changes.
fn changed_with(catalog: &Catalog, table: Oid) -> Vec<Oid> {
    use ReferentialAction::{Cascade, NoAction, Restrict, SetDefault, SetNull};
    let writes = |action| match action {
        Cascade | SetNull | SetDefault => true,
        NoAction | Restrict => false,
    };
    let referencing = catalog.foreign_keys_into(table).into_iter().filter(|(_, constraint)| {
        matches!(&constraint.kind, ConstraintKind::ForeignKey(key) if writes(key.on_delete) || writes(key.on_update))
    });
    let children = catalog.relation(table).into_iter().flat_map(|table| table.children());
    children.chain(referencing.map(|(table, _)| table.oid)).collect()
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
