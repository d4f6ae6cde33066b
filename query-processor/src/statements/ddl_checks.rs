//! Checks of DDL against state that the catalog does not hold: pending deferred checks, and the
//! counters of sequences.

use std::sync::Arc;

use catalog::{Descriptor, DescriptorChange, Relation};
use ddl::{DdlEffects, RowWork};
use executor::environment::CheckedRows;
use syntax::ast::Statement;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::sequences::read_sequences;
use crate::session::Session;
use crate::session::execute::run_blocking;

/// `environment` must have the catalog from before the statement.
pub(super) async fn check_changed_relations(
    session: &mut Session,
    statement: &Statement,
    environment: &Arc<StatementEnvironment>,
    effects: &DdlEffects,
) -> SqlResult<()> {
    for change in &effects.changes {
        let DescriptorChange::Put(Descriptor::Relation(new)) = change else { continue };
        let Some(old) = environment.catalog.relation(new.oid) else { continue };
        let is_restart = |work: &RowWork| matches!(work, RowWork::SetSequence { sequence, .. } if *sequence == new.oid);
        if let Some((before, after)) = old.sequence.as_ref().zip(new.sequence.as_ref())
            && (after.minimum > before.minimum || after.maximum < before.maximum)
            && !effects.work.iter().any(is_restart)
        {
            let (environment, oid) = (Arc::clone(environment), old.oid);
            let states =
                run_blocking(session, move || read_sequences(&environment, &[oid])).await?;
            for (value, _) in states {
                ddl::check_sequence_value(after, value)?;
            }
        }
        if matches!(statement, Statement::Truncate(_)) {
            finish_checks_of_written_rows(session, environment, old).await?;
        }
    }
    Ok(())
}

/// Runs the deferred checks of the rows that TRUNCATE is about to remove. PostgreSQL refuses TRUNCATE
/// whenever such a check is pending; this refuses it only if one fails.
async fn finish_checks_of_written_rows(
    session: &mut Session,
    environment: &Arc<StatementEnvironment>,
    table: &Relation,
) -> SqlResult<()> {
    if !environment.transaction.has_deferred_on(table.oid) {
        return Ok(());
    }
    let due = environment.transaction.take_immediate(|check| {
        check.child == table.oid && check.trigger.is_none() && check.rows != CheckedRows::All
    });
    let environment = Arc::clone(environment);
    match run_blocking(session, move || executor::run_all_deferred(&*environment, &due)).await {
        Err(error) if error.sqlstate().starts_with("23") => Err(SqlError::new(
            sqlstate::OBJECT_IN_USE,
            format!("cannot TRUNCATE \"{}\" because it has pending trigger events", table.name),
        )),
        other => other,
    }
}
