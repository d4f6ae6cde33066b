//! A snapshot shows a role only what it could read at the snapshot's time, and can read now.
//!
//! | since the snapshot | historical read | bounded-staleness read | other transaction |
//! | --- | --- | --- | --- |
//! | the role has gained a privilege that it needs | 42501 | 42501 | 40001 |
//! | the user has become a member of the current role | 42501 | 42501 | 40001 |
//! | the policies that filtered the rows have changed | 42501 | 40001 | 40001 |
//! | nothing, and policies or a security barrier filter the rows | 42501 | allowed | allowed |
//!
//! A filter can read any row, so its verdict then says nothing about now. That matters if the client
//! chooses the time. The other snapshots are the newest that the node had.
//!
//! The catalog of a read of the past makes the first row's check itself. The checks here depend on
//! the session and its snapshot, so no plan caches their result.

use catalog::large_objects::LargeObject;
use catalog::privileges::{
    THEN_AND_NOW, can_set_role, has_privileges_of, has_routine_privilege, has_schema_privilege,
    is_superuser, kind_word,
};
use catalog::row_security::{Policy, enforced};
use catalog::scope::role_name;
use catalog::{Catalog, Relation, RelationKind, Routine, TEMPORARY_SCHEMA};
use planner::plan::{Access, RelationUse, Statement};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::superseded::changed_since_snapshot;

/// The access rules at the statement's snapshot and now, without the transaction's own changes.
struct Rules<'e> {
    environment: &'e StatementEnvironment,
    then: &'e Catalog,
    now: &'e Catalog,
    /// The session's current role, to which the statement's results go.
    reader: Oid,
}

/// Checks a plan that is about to run.
pub fn check_plan(environment: &StatementEnvironment, plan: &Statement) -> SqlResult<()> {
    let Some(rules) = Rules::of(environment) else { return Ok(()) };
    let mut reads = plan.relations.iter().filter(|used| used.access == Access::Select).peekable();
    if reads.peek().is_some() {
        rules.check_assumed_role(rules.reader)?;
    }
    reads.try_for_each(|used| rules.check_read(used))
}

/// Checks a call by `role` of a function that may run with its owner's rights.
pub fn check_call(
    environment: &StatementEnvironment,
    role: Oid,
    routine: &Routine,
) -> SqlResult<()> {
    let Some(rules) = Rules::of(environment).filter(|_| routine.security_definer) else {
        return Ok(());
    };
    rules.check_assumed_role(rules.reader)?;
    if routine.schema == TEMPORARY_SCHEMA {
        return rules.check_assumed_role(routine.owner);
    }
    let may_call = |catalog: &Catalog| {
        let own = catalog.routine(routine.oid);
        own.is_some_and(|own| has_routine_privilege(catalog, role, own, false))
    };
    rules.require_no_gain(may_call, &routine.name)
}

/// Checks that a read of the past could read a large object then. `object` is as the snapshot has it.
pub fn check_large_object(
    environment: &StatementEnvironment,
    object: &LargeObject,
) -> SqlResult<()> {
    let (catalog, role) = (&*environment.catalog, environment.role.oid());
    if !environment.transaction.is_past() || is_superuser(catalog, role) {
        return Ok(());
    }
    if let Some(rules) = Rules::of(environment) {
        rules.check_assumed_role(rules.reader)?;
    }
    let then = catalog.at_snapshot().unwrap_or(catalog);
    object.check_privilege(then, role, 'r').map_err(|failure| failure.hint(THEN_AND_NOW))
}

/// The error for a historical read of a relation that shows the role only some rows.
pub(super) fn filtered_rows(relation: &Relation) -> SqlError {
    let (kind, name) = (kind_word(relation.kind), &relation.name);
    let filter = match relation.kind == RelationKind::View {
        true => "The view is a security barrier.",
        false => "Row-level security applies to the table, or did at that time.",
    };
    let message = format!("permission denied to read the past of {kind} {name}");
    SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).detail(filter).hint(
        "Read it as a role that sees all its rows. For a recent state, use quorate.max_staleness.",
    )
}

/// The policies that filter the table's rows for the role. `None` if it sees all rows.
fn policies(catalog: &Catalog, table: Oid, role: Oid) -> Option<Vec<&Policy>> {
    let security = enforced(catalog, catalog.relation(table)?, role)?;
    Some(security.policies.iter().filter(|policy| policy.concerns(catalog, role)).collect())
}

impl<'e> Rules<'e> {
    /// `None` if there is nothing to check.
    fn of(environment: &'e StatementEnvironment) -> Option<Rules<'e>> {
        let (catalog, transaction) = (&*environment.catalog, &environment.transaction);
        let then = match catalog.at_snapshot() {
            // Each statement has a new snapshot.
            Some(_) if transaction.is_read_committed() => return None,
            Some(then) => then,
            None if transaction.is_historical() => catalog,
            None => return None,
        };
        let now = if catalog.is_past() { catalog } else { catalog.committed() };
        let reader = environment.session.current_user().0;
        (!is_superuser(catalog, reader)).then_some(Rules { environment, then, now, reader })
    }

    /// Fails if `holds` has become true since the snapshot. In a read of the past it cannot, because
    /// the catalog grants only what it granted then.
    fn require_no_gain(&self, holds: impl Fn(&Catalog) -> bool, name: &str) -> SqlResult<()> {
        match !holds(self.then) && holds(self.now) {
            true => Err(changed_since_snapshot(name)),
            false => Ok(()),
        }
    }

    /// Fails if the session could not act as `role` at the snapshot.
    fn check_assumed_role(&self, role: Oid) -> SqlResult<()> {
        let user = self.environment.session.session_user();
        let may_assume = |catalog: &Catalog| {
            catalog.role(role).is_some()
                && (is_superuser(self.now, user) || can_set_role(catalog, user, role))
        };
        let is_past = self.environment.catalog.is_past();
        if is_past && !may_assume(self.then) {
            let name = role_name(self.now, role);
            let message = format!("permission denied to read the past as role \"{name}\"");
            return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).hint(THEN_AND_NOW));
        }
        self.require_no_gain(may_assume, &role_name(self.now, role))
    }

    fn check_read(&self, used: &RelationUse) -> SqlResult<()> {
        let (relation, role) =
            (&used.relation, used.check_as.unwrap_or(self.environment.role.oid()));
        if relation.is_temporary() {
            // A temporary view is in every snapshot of its session, whenever it was created.
            let is_view = relation.kind == RelationKind::View;
            return if is_view { self.check_assumed_role(relation.owner) } else { Ok(()) };
        }
        let then = policies(self.then, relation.oid, role);
        let now = policies(self.now, relation.oid, role);
        let is_filtered = then.is_some() || now.is_some() || self.is_barrier(relation);
        if is_filtered && self.environment.transaction.is_historical() {
            return Err(filtered_rows(relation));
        }
        if then.is_some() && then != now && self.now.relation(relation.oid).is_some() {
            return Err(changed_since_snapshot(&relation.name));
        }
        let may_select = |catalog: &Catalog| {
            catalog.relation(relation.oid).is_some_and(|own| {
                catalog::privileges::check_relation(catalog, role, own, 'r', &used.columns).is_ok()
            })
        };
        let may_name = |catalog: &Catalog| {
            let schema = catalog.schema(relation.schema);
            schema.is_some_and(|schema| has_schema_privilege(catalog, role, schema, 'U', false))
        };
        self.require_no_gain(may_select, &relation.name)?;
        self.require_no_gain(may_name, &relation.name)
    }

    /// Whether the relation is a view whose purpose is to hide rows from the reader.
    fn is_barrier(&self, relation: &Relation) -> bool {
        relation.kind == RelationKind::View
            && relation
                .view
                .as_ref()
                .is_some_and(|view| view.security_barrier && !view.security_invoker)
            && !has_privileges_of(self.now, self.reader, relation.owner)
    }
}
