//! Keeps a read of the past away from definitions that have been superseded since.
//!
//! Today's grant on a view or a function is for what it does today. An old text at any depth below it, or in a policy, may
//! show more. So the session's own role needs the right to such a definition, whoever's rights lead to it.

use catalog::privileges::has_privileges_of;
use catalog::{Catalog, Generated, Relation, Routine};
use planner::plan::Statement;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::check_relation;

impl StatementEnvironment {
    pub(super) fn check_superseded(&self, statement: &Statement) -> SqlResult<()> {
        let catalog = &*self.catalog;
        for used in statement.relations.iter().filter(|one| catalog.is_superseded(one.relation.oid))
        {
            check_relation(used, catalog, self.session.current_user().0)?;
        }
        let superseded = statement.routines.iter().filter(|oid| catalog.is_superseded(**oid));
        for routine in superseded.filter_map(|oid| catalog.routine(*oid)) {
            // A plan does not say whether the statement's text or a stored one calls the function.
            if statement.relations.iter().any(|used| calls_when_read(catalog, &used.relation)) {
                self.require_owner_of_superseded(routine)?;
            }
        }
        Ok(())
    }

    /// Checks a function that is about to run. A call by the client's statement was checked with its plan.
    pub fn check_superseded_call(&self, routine: &Routine) -> SqlResult<()> {
        match self.routine_depth > 0 && self.catalog.is_superseded(routine.oid) {
            true => self.require_owner_of_superseded(routine),
            false => Ok(()),
        }
    }

    fn require_owner_of_superseded(&self, routine: &Routine) -> SqlResult<()> {
        if has_privileges_of(&self.catalog, self.session.current_user().0, routine.owner) {
            return Ok(());
        }
        let message = format!("permission denied for {} {}", routine.kind_word(), routine.name);
        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
            .detail("Its definition has changed since that time."))
    }
}

/// Whether reading the relation evaluates stored expressions.
fn calls_when_read(catalog: &Catalog, relation: &Relation) -> bool {
    relation.kind == catalog::RelationKind::View
        || catalog.row_security(relation.oid).is_some_and(|security| security.enabled)
        || relation.live_columns().any(|column| column.generated == Generated::Virtual)
}
