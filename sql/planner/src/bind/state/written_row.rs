//! Tracks whether a data-modifying statement reads its target table. If it does, the table's SELECT
//! privileges and SELECT policies apply.

use std::ops::Range;

use catalog::Relation;

use crate::expression::Expr;
use crate::logical::{ColumnId, system_columns};
use crate::walk;

#[derive(Default)]
pub struct WrittenRow {
    /// The column ids of the row that the statement writes. There is one range for each version of
    /// the row, old and new.
    versions: Vec<Range<ColumnId>>,
    is_read: bool,
}

impl WrittenRow {
    /// Registers one version (old or new) of the row that the statement writes. Its plan columns
    /// begin at `first`.
    pub fn add_version(&mut self, first: ColumnId, relation: &Relation) {
        self.versions.push(first..system_columns(first, relation.columns.len()).end);
    }

    /// Records that the statement reads the row that it writes, if the expression uses a column of
    /// that row.
    pub fn note_reference(&mut self, expr: &Expr) {
        if !self.is_read && !self.versions.is_empty() {
            let is_own = |id: ColumnId| self.versions.iter().any(|row| row.contains(&id));
            self.is_read = !walk::all_columns(expr, &|id| !is_own(id));
        }
    }

    pub fn mark_read(&mut self) {
        self.is_read = true;
    }

    /// Stops tracking reads of the row that the statement writes, and returns whether any
    /// expression read it.
    pub fn finish(&mut self) -> bool {
        std::mem::take(self).is_read
    }
}
