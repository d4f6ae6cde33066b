//! The prepared statements of a session.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use session::PreparedStatement;
use session::state::Executions;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::prepared::Prepared;
use crate::execution::session_cell::SessionCell;
use crate::session::portal::Portals;

/// The prepared statements of a session, by name.
#[derive(Default)]
pub struct PreparedStatements {
    by_name: BTreeMap<String, Arc<Prepared>>,
    /// The names of the statements that have changed since the session state was last reported to
    /// the node. Tracked only in a query processor child process.
    changed: Option<BTreeSet<String>>,
    /// The names of those that have been executed since then.
    executed: BTreeSet<String>,
}

impl Deref for PreparedStatements {
    type Target = BTreeMap<String, Arc<Prepared>>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl PreparedStatements {
    pub fn new(tracks_changes: bool) -> PreparedStatements {
        PreparedStatements { changed: tracks_changes.then(BTreeSet::new), ..Default::default() }
    }

    /// Finds a statement, or fails with 26000.
    pub fn require(&self, name: &str) -> SqlResult<Arc<Prepared>> {
        let missing = |message: &str| SqlError::new(sqlstate::INVALID_SQL_STATEMENT_NAME, message);
        self.by_name.get(name).cloned().ok_or_else(|| match name {
            "" => missing("unnamed prepared statement does not exist"),
            name => missing(&format!("prepared statement \"{name}\" does not exist"))
                .routine("FetchPreparedStatement"),
        })
    }

    /// As [`PreparedStatements::require`], for a statement that is about to be executed.
    pub fn for_execution(&mut self, name: &str) -> SqlResult<Arc<Prepared>> {
        let prepared = self.require(name)?;
        if self.changed.is_some() && !name.is_empty() && !self.executed.contains(name) {
            self.executed.insert(name.to_owned());
        }
        Ok(prepared)
    }

    fn mark_changed(&mut self, name: &str) {
        if let Some(changed) = &mut self.changed
            && !changed.contains(name)
        {
            changed.insert(name.to_owned());
        }
    }

    pub fn insert(&mut self, name: String, prepared: Arc<Prepared>) {
        self.mark_changed(&name);
        self.by_name.insert(name, prepared);
    }

    pub fn remove(&mut self, name: &str) -> Option<Arc<Prepared>> {
        let removed = self.by_name.remove(name);
        if removed.is_some() {
            self.mark_changed(name);
        }
        removed
    }

    /// Removes the named statements.
    pub fn clear(&mut self) {
        let unnamed = self.by_name.remove_entry("");
        for (name, _) in std::mem::replace(&mut self.by_name, unnamed.into_iter().collect()) {
            self.mark_changed(&name);
        }
    }

    /// Clears the set of changed statements. This is called after a child process has restored the
    /// session from state that the node sent. The node already has those statements, so they need
    /// not be reported to it.
    pub(super) fn mark_reported(&mut self) {
        if let Some(changed) = &mut self.changed {
            changed.clear();
        }
    }

    /// Takes the prepared statements that have changed since they were last reported to the node,
    /// in serialized form. `None` marks a removed statement.
    pub(super) fn take_changed(&mut self) -> Vec<(String, Option<PreparedStatement>)> {
        let mut changed = self.changed.as_mut().map(std::mem::take).unwrap_or_default();
        let has_new_literals = |name: &&String| {
            let prepared = self.by_name.get(*name);
            prepared.is_some_and(|one| std::mem::take(&mut one.literals.lock().is_unreported))
        };
        changed.extend(self.executed.iter().filter(has_new_literals).cloned());
        let entry = |name: String| {
            let saved = self.by_name.get(&name).map(|prepared| prepared.saved());
            (name, saved)
        };
        changed.into_iter().map(entry).collect()
    }

    /// Takes the counts of the statements that have been executed since the last report.
    pub(super) fn take_executed(&mut self) -> Vec<(String, Executions)> {
        let executed = std::mem::take(&mut self.executed).into_iter();
        let entry = |name: String| self.by_name.get(&name).map(|one| (name, one.executions()));
        executed.filter_map(entry).collect()
    }
}

/// Copies the rows of `pg_prepared_statements` and `pg_cursors` to the `SessionCell`, where a
/// running statement can read them.
pub fn publish_system_views(cell: &SessionCell, prepared: &PreparedStatements, portals: &Portals) {
    let prepared = prepared.iter().filter(|(name, _)| !name.is_empty());
    let rows = prepared.map(|(name, prepared)| catalog::PreparedRow {
        name: name.clone(),
        statement: prepared.text.to_string(),
        prepared_at: prepared.prepared_at,
        parameter_types: prepared.parameters.iter().map(|ty| ty.oid).collect(),
        from_sql: prepared.from_sql,
        result_types: prepared
            .columns
            .as_ref()
            .map(|columns| columns.iter().map(|column| column.ty.oid).collect()),
        generic_plans: prepared.executions().generic,
        custom_plans: prepared.executions().custom,
    });
    cell.set_prepared_rows(rows.collect());
    let cursors = portals.iter().map(|(name, portal)| catalog::CursorRow {
        name: name.to_owned(),
        statement: portal.prepared.text.to_string(),
        is_holdable: portal.buffer.as_ref().is_some_and(|buffer| buffer.hold),
        is_binary: portal.formats == [1],
        is_scrollable: portal.buffer.as_ref().is_some_and(|buffer| buffer.scrolls),
        created_at: portal.created_at,
    });
    cell.set_cursor_rows(cursors.collect());
}
