//! Prevents current privileges from giving access to *superseded* definitions: those that a
//! snapshot sees, but that have since been replaced.
//!
//! A grant on a view or a function covers its current definition. An older definition of it, of
//! anything that it uses, or of a policy may reveal more.
//!
//! | transaction | may use a superseded definition if |
//! | --- | --- |
//! | a historical read (`AS OF SYSTEM TIME`) | the session's own role has the privilege, even if the object is reached with its owner's rights |
//! | any other | no role involved has gained a privilege since the snapshot, so the use was allowed then; otherwise 40001 |

use catalog::privileges::{has_privileges_of, is_superuser};
use catalog::{Catalog, Generated, Relation, Routine};
use planner::plan::Statement;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::check_relation;

pub(super) fn changed_since_snapshot(name: &str) -> SqlError {
    let message = "schema has been updated by another transaction (OC001)";
    SqlError::new(sqlstate::SERIALIZATION_FAILURE, message)
        .detail(format!(
            "The present access rules do not fit \"{name}\" as the transaction's snapshot has it."
        ))
        .hint("Retry the transaction.")
}

pub(super) fn check_superseded(
    environment: &StatementEnvironment,
    statement: &Statement,
) -> SqlResult<()> {
    let catalog = &*environment.catalog;
    let view_owners = || statement.relations.iter().filter_map(|used| used.check_as);
    for used in statement.relations.iter().filter(|one| catalog.is_superseded(one.relation.oid)) {
        match catalog.is_past() {
            true => check_relation(used, catalog, environment.session.current_user().0)?,
            false => require_no_gain(environment, &used.relation.name, view_owners())?,
        }
    }
    let superseded = statement.routines.iter().filter(|oid| catalog.is_superseded(**oid));
    for routine in superseded.filter_map(|oid| catalog.routine(*oid)) {
        // A function that is called indirectly, for example by a view, needs a stricter check than
        // one that the client calls directly. The plan does not record how a function is called. So
        // treat the call as indirect if the statement uses any relation that evaluates stored
        // expressions when it is read.
        if statement.relations.iter().any(|used| calls_when_read(catalog, &used.relation)) {
            check_superseded_routine(environment, routine, view_owners())?;
        }
    }
    Ok(())
}

/// Checks that the session may run the old definition of a function that was replaced after the
/// snapshot.
///
/// The check is skipped if the client directly calls a SECURITY INVOKER function, because the
/// client could run the function's body itself. In an `AS OF SYSTEM TIME` read, the check is
/// skipped for every direct call, even of a SECURITY DEFINER function.
pub fn check_superseded_call(
    environment: &StatementEnvironment,
    routine: &Routine,
) -> SqlResult<()> {
    let may_show_more = environment.calls.routine_depth() > 0
        || routine.security_definer && !environment.catalog.is_past();
    match may_show_more && environment.catalog.is_superseded(routine.oid) {
        true => check_superseded_routine(environment, routine, std::iter::empty()),
        false => Ok(()),
    }
}

fn check_superseded_routine(
    environment: &StatementEnvironment,
    routine: &Routine,
    view_owners: impl Iterator<Item = Oid>,
) -> SqlResult<()> {
    if !environment.catalog.is_past() {
        let definer = routine.security_definer.then_some(routine.owner);
        return require_no_gain(environment, &routine.name, view_owners.chain(definer));
    }
    if has_privileges_of(&environment.catalog, environment.session.current_user().0, routine.owner)
    {
        return Ok(());
    }
    let message = format!("permission denied for {} {}", routine.kind_word(), routine.name);
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
        .detail("Its definition has changed since that time."))
}

/// Fails if one of the session's roles, or one of `owners`, has gained a privilege since the
/// transaction's snapshot. `owners` are the roles whose privileges the statement uses through views
/// and SECURITY DEFINER functions.
fn require_no_gain(
    environment: &StatementEnvironment,
    name: &str,
    owners: impl Iterator<Item = Oid>,
) -> SqlResult<()> {
    let user = environment.session.current_user().0;
    let mut roles = owners.chain([environment.session.login(), user, environment.role.oid()]);
    // Skip the check for a superuser, who could read everything even without the new privileges.
    match !is_superuser(&environment.catalog, user)
        && roles.any(|role| environment.catalog.has_gained_access(role))
    {
        true => Err(changed_since_snapshot(name)),
        false => Ok(()),
    }
}

/// Whether reading the relation evaluates stored expressions.
fn calls_when_read(catalog: &Catalog, relation: &Relation) -> bool {
    relation.kind == catalog::RelationKind::View
        || catalog.row_security(relation.oid).is_some_and(|security| security.enabled)
        || relation.live_columns().any(|column| column.generated == Generated::Virtual)
}
