//! Checks the privileges that a plan needs.

pub(crate) mod run_as_owner;
pub(crate) mod superseded;
pub(crate) mod table_owner;
pub(crate) mod then_and_now;

use catalog::privileges::has_column_privilege;
use catalog::{Catalog, IndexColumn, IndexKey, Relation};
use planner::plan::{Access, RelationUse, Statement};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions::index_of_key;
use crate::execution::privileges::superseded::check_superseded;
use crate::execution::routines::session_requests::{self, Operation};
use crate::governor::is_in_session_task;

/// Asks the session to reload privileges if another transaction has changed them. This is called
/// before each statement of a volatile function. The reload is skipped while a running statement
/// depends on the catalog version that the session has now.
pub fn follow_access_in_function(environment: &StatementEnvironment) -> SqlResult<()> {
    if environment.catalog_pin.is_free()
        && environment.services.has_newer_access(&environment.catalog)
        && !is_in_session_task()
    {
        session_requests::send(environment, Operation::FollowAccess)?;
    }
    Ok(())
}

/// Fails with 42501 for the first relation or function that the role lacks a privilege on, and with
/// 55000 for an unpopulated materialized view.
pub fn check(statement: &Statement, environment: &StatementEnvironment) -> SqlResult<()> {
    let (catalog, role) = (&environment.catalog, environment.role.oid());
    for used in &statement.relations {
        check_relation(used, catalog, used.check_as.unwrap_or(role))?;
        check_policies(used, environment)?;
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
    check_superseded(environment, statement)
}

/// Whether `role` may see the column values in `key`, a row key or index key of `table`. The role
/// must be allowed to select those columns without row-level security, either from the table or
/// from one of its ancestors.
pub fn may_read_key(catalog: &Catalog, role: Oid, table: &Relation, key: &[u8]) -> bool {
    let Some(index) = index_of_key(table, key) else { return false };
    let ancestors = catalog.with_ancestors(table.oid);
    ancestors.iter().filter_map(|oid| catalog.relation(*oid)).any(|named| {
        let may_select = |part: &IndexColumn| {
            let IndexKey::Column(number) = part.key else { return false };
            // `named` is `table` or one of its ancestors. Look the column up by name, because an
            // ancestor can have different column numbers.
            let column = table.column_by_number(number).and_then(|own| named.column(&own.name));
            column.is_some_and(|one| {
                has_column_privilege(catalog, role, named, one.number, 'r', false)
            })
        };
        catalog::row_security::enforced(catalog, named, role).is_none()
            && index.columns.iter().all(may_select)
    })
}

/// Fails if row-level security applies and the table's policies changed after the snapshot. The
/// statement uses the table's definition as of the snapshot, and the newer policies might not match
/// that definition.
fn check_policies(used: &RelationUse, environment: &StatementEnvironment) -> SqlResult<()> {
    let catalog = &environment.catalog;
    let role = used.check_as.unwrap_or(environment.role.oid());
    if !catalog.has_changed_policies(used.relation.oid)
        || catalog::row_security::enforced(catalog, &used.relation, role).is_none()
    {
        return Ok(());
    }
    Err(match environment.transaction.is_historical() {
        true => then_and_now::filtered_rows(&used.relation),
        false => superseded::changed_since_snapshot(&used.relation.name),
    })
}

/// Checks that `role` has the privilege for this use of a relation. The caller chooses `role`,
/// which is not the current role if the relation is reached through another role's view.
fn check_relation(used: &RelationUse, catalog: &Catalog, role: Oid) -> SqlResult<()> {
    let privilege = match used.access {
        Access::Select => 'r',
        Access::Insert => 'a',
        Access::Update | Access::Lock => 'w',
        Access::Delete => 'd',
    };
    catalog::privileges::check_relation(catalog, role, &used.relation, privilege, &used.columns)
}
