//! Checks the privileges that a plan needs.

mod superseded;
mod table_owner;

use catalog::privileges::has_column_privilege;
use catalog::{Catalog, IndexColumn, IndexKey, Relation};
use planner::plan::{Access, RelationUse, Statement};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions::index_of_key;
use crate::execution::routines::session_requests::{self, Operation};
use crate::governor::is_in_session_task;

impl StatementEnvironment {
    /// Has the session bring privileges up to date before a statement of a volatile function, unless a running statement
    /// depends on the catalog.
    pub fn follow_access_in_function(&self) -> SqlResult<()> {
        if self.catalog_pin.is_free()
            && self.services.has_newer_access(&self.catalog)
            && !is_in_session_task()
        {
            session_requests::ask(self, Operation::FollowAccess)?;
        }
        Ok(())
    }
}

/// Fails with 42501 for the first relation or function that may not be used so, and with 55000 for one that holds nothing yet.
pub fn check(statement: &Statement, environment: &StatementEnvironment) -> SqlResult<()> {
    let (catalog, role) = (&environment.catalog, environment.current_role);
    for used in &statement.relations {
        check_relation(used, catalog, used.check_as.unwrap_or(role))?;
        check_policies(used, catalog, role)?;
        if used.relation.marks.unpopulated && used.access == Access::Select {
            return Err(SqlError::new(
                sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("materialized view \"{}\" has not been populated", used.relation.name),
            )
            .hint("Use the REFRESH MATERIALIZED VIEW command."));
        }
    }
    for routine in &statement.routines {
        if let Some(routine) = catalog.routine(*routine) {
            catalog::privileges::check_routine(catalog, role, routine)?;
        }
    }
    environment.check_superseded(statement)
}

/// Whether the role could select the columns of a stored key in every row, from the table or from one of its ancestors.
pub fn may_read_key(catalog: &Catalog, role: Oid, table: &Relation, key: &[u8]) -> bool {
    let Some(index) = index_of_key(table, key) else { return false };
    let ancestors = catalog.with_ancestors(table.oid);
    ancestors.iter().filter_map(|oid| catalog.relation(*oid)).any(|named| {
        let may_select = |part: &IndexColumn| {
            let IndexKey::Column(number) = part.key else { return false };
            // Column numbers differ between a table and its parents.
            let column = table.column_by_number(number).and_then(|own| named.column(&own.name));
            column.is_some_and(|one| {
                has_column_privilege(catalog, role, named, one.number, 'r', false)
            })
        };
        catalog::row_security::enforced(catalog, named, role).is_none()
            && index.columns.iter().all(may_select)
    })
}

/// Policies that do not fit the definitions of the snapshot cannot say which rows may be shown.
fn check_policies(used: &RelationUse, catalog: &Catalog, role: Oid) -> SqlResult<()> {
    let role = used.check_as.unwrap_or(role);
    if !catalog.has_changed_policies(used.relation.oid)
        || catalog::row_security::enforced(catalog, &used.relation, role).is_none()
    {
        return Ok(());
    }
    if !catalog.is_past() {
        return Err(superseded::changed_since_snapshot(&used.relation.name));
    }
    Err(SqlError::new(
        sqlstate::INSUFFICIENT_PRIVILEGE,
        format!("policies of table \"{}\" have changed since that time", used.relation.name),
    ))
}

/// `role` is the one whose privileges count, whoever owns the view that the relation is read through.
fn check_relation(used: &RelationUse, catalog: &Catalog, role: Oid) -> SqlResult<()> {
    let privilege = match used.access {
        Access::Select => 'r',
        Access::Insert => 'a',
        Access::Update | Access::Lock => 'w',
        Access::Delete => 'd',
    };
    catalog::privileges::check_relation(catalog, role, &used.relation, privilege, &used.columns)
}
