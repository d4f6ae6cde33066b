//! The PL/pgSQL cursors over statements that write, between OPEN and the first FETCH.
//!
//! Such a statement runs at OPEN, but in PostgreSQL at the first FETCH. A statement in between must
//! therefore not use a table that the cursor has written, or write one that it has used.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use planner::plan::{Access, RelationUse, Statement};
use types::{SqlError, SqlResult, sqlstate};

#[derive(Default)]
pub struct WritingCursors(Mutex<Vec<Weak<WritingCursor>>>);

/// A cursor's plan. It stays in [`WritingCursors`] until it is dropped.
pub struct WritingCursor(Arc<Statement>);

impl WritingCursors {
    pub fn add(&self, plan: Arc<Statement>) -> Arc<WritingCursor> {
        let cursor = Arc::new(WritingCursor(plan));
        self.0.lock().push(Arc::downgrade(&cursor));
        cursor
    }

    /// Fails if the order of `plan` and one of the cursors can matter.
    pub fn check(&self, plan: &Statement) -> SqlResult<()> {
        let mut cursors = self.0.lock();
        cursors.retain(|cursor| cursor.strong_count() > 0);
        for cursor in cursors.iter().filter_map(Weak::upgrade) {
            let is_shared =
                |used: &&RelationUse| cursor.0.relations.iter().any(|own| conflicts(own, used));
            if let Some(used) = plan.relations.iter().find(is_shared) {
                let name = &used.relation.name;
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

fn conflicts(one: &RelationUse, other: &RelationUse) -> bool {
    let writes = |used: &RelationUse| match used.access {
        Access::Insert | Access::Update | Access::Delete => true,
        Access::Select | Access::Lock => false,
    };
    one.relation.oid == other.relation.oid && (writes(one) || writes(other))
}
