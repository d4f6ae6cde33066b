//! Tracks the row-level security policies that the binder is currently binding.

use std::ops::Range;

use catalog::Relation;
use types::Oid;

use crate::logical::{ColumnId, system_columns};

#[derive(Default)]
pub struct PolicyExpansion {
    is_bypassed: bool,
    /// One entry for each policy that is being bound, outermost first. An entry holds the policy's
    /// table and the plan columns of the row that the policy tests.
    stack: Vec<(Oid, Range<ColumnId>)>,
}

impl PolicyExpansion {
    /// If `is_bypassed` is set, no row-level security policy is applied. Internal statements use
    /// this.
    pub fn new(is_bypassed: bool) -> PolicyExpansion {
        PolicyExpansion { is_bypassed, stack: Vec::new() }
    }

    pub fn is_bypassed(&self) -> bool {
        self.is_bypassed
    }

    /// Records that the binder starts to bind a row-level security policy of `table`. The row that
    /// the policy tests begins at plan column `first`.
    pub fn enter(&mut self, table: &Relation, first: ColumnId) {
        self.stack.push((table.oid, first..system_columns(first, table.columns.len()).end));
    }

    pub fn leave(&mut self) {
        self.stack.pop();
    }

    pub fn is_expanding(&self, table: Oid) -> bool {
        self.stack.iter().any(|(expanding, _)| *expanding == table)
    }

    /// Whether the column belongs to the row that the current row-level security policy tests. If
    /// policies are nested, the innermost one counts. Reading such a column needs no SELECT
    /// privilege.
    pub fn is_tested_column(&self, column: ColumnId) -> bool {
        self.stack.last().is_some_and(|(_, row)| row.contains(&column))
    }
}
