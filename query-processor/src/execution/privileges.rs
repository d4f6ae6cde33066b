//! Checks the privileges that a plan needs.

mod superseded;
mod table_owner;

use catalog::Catalog;
use planner::plan::{Access, RelationUse, Statement};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;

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

/// In a read of the past, policies that have changed since cannot say which rows may be shown.
fn check_policies(used: &RelationUse, catalog: &Catalog, role: Oid) -> SqlResult<()> {
    let role = used.check_as.unwrap_or(role);
    if !catalog.has_changed_policies(used.relation.oid)
        || catalog::row_security::enforced(catalog, &used.relation, role).is_none()
    {
        return Ok(());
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
