//! Runs a DDL statement: evaluates it, locks its tables, then applies it or starts a job.

use std::sync::Arc;

use ddl::locks::weaken_concurrent_detach;
use ddl::{DdlEffects, RowWork};
use protocol::transaction::SchemaUse;
use syntax::ast::Statement;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::audit::audited;
use crate::execution::ddl::conflicts::table_locks;
use crate::execution::ddl::job_record::Job;
use crate::execution::ddl::{events, truncate};
use crate::execution::environment::StatementEnvironment;
use crate::jobs::automatic_analyze::has_rows;
use crate::session::Session;
use crate::session::execute::run_blocking;
use crate::session::retry::may_retry_after;
use crate::session::snapshot::statement_environment;
use crate::session::table_locks::{Locked, Wait, lease_tables, locking_ddl_needs_lease};
use crate::statements::UtilityResult;
use crate::statements::ddl_locks::lock_for_ddl;
use crate::statements::detach::detach_concurrently;
use crate::statements::online_ddl::{
    SMALL_ROWS, check_index_build, is_async, is_sole_statement, job_id, job_result, jobs_for,
    run_ddl_online, scans_rows, yield_to_running_jobs,
};

/// A DDL statement whose effects have been computed, and whose tables have been locked if
/// necessary.
struct PlannedDdl {
    environment: Arc<StatementEnvironment>,
    effects: DdlEffects,
    jobs: Vec<Job>,
    /// The partition that the statement detaches concurrently.
    detached: Option<Oid>,
}

pub(super) async fn run_ddl(
    session: &mut Session,
    statement: &Statement,
) -> SqlResult<UtilityResult> {
    let result = run_once(session, statement).await;
    if result.as_ref().is_err_and(|error| may_retry_after(&session.cell, &session.client, error)) {
        session.retry.note_failed_ddl();
    }
    result
}

async fn run_once(session: &mut Session, statement: &Statement) -> SqlResult<UtilityResult> {
    session.ensure_block();
    if session.block.get().is_some_and(|block| block.is_read_only()) {
        return Err(read_only_ddl_error(session, statement).await);
    }
    if let Statement::CreateIndex(create) = statement {
        check_index_build(session, create)?;
    }
    check_database_ddl(session, statement)?;
    let shared_statement = Arc::new(statement.clone());
    let PlannedDdl { environment, effects, jobs, detached } =
        plan_ddl(session, &shared_statement).await?;
    audited(&environment, |auditor| auditor.ddl(&environment.catalog, statement, &effects))?;
    finish_exclusion_checks(session, &environment, &effects).await?;
    super::ddl_checks::check_changed_relations(session, statement, &environment, &effects).await?;
    require_no_pending_checks(&environment, &effects)?;
    events::record(&environment, statement, &effects, jobs.first())?;
    let with_triggers = match statement {
        Statement::Truncate(_) => truncate::tables_with_triggers(&effects),
        _ => Vec::new(),
    };
    if let Some(partition) = detached {
        return detach_concurrently(session, environment, effects, partition).await;
    }
    if with_triggers.is_empty() {
        let id = is_async(statement).then(|| job_id(&environment.catalog, &effects, &jobs));
        let tag = match jobs.is_empty() {
            true => crate::session::ddl::apply(session, environment, effects).await?,
            false => run_ddl_online(session, statement, environment, effects, jobs).await?,
        };
        return Ok(match id {
            Some(id) => job_result(tag, id),
            None => UtilityResult::Tag(tag),
        });
    }
    // TRUNCATE has passed its checks, so fire its BEFORE triggers now. The triggers may run DDL, so
    // evaluate the TRUNCATE again afterwards.
    effects.notices.into_iter().for_each(|notice| session.cell.notice(notice));
    let tables = with_triggers.clone();
    run_blocking(session, move || truncate::before(&environment, &tables)).await?;
    let environment = statement_environment(session).await?;
    let context = Arc::clone(&environment);
    let mut effects =
        run_blocking(session, move || ddl::execute(&shared_statement, &*context)).await?;
    effects.notices.clear();
    let answer =
        crate::session::ddl::apply(session, environment, effects).await.map(UtilityResult::Tag)?;
    let environment = statement_environment(session).await?;
    run_blocking(session, move || truncate::after(&environment, &with_triggers)).await?;
    Ok(answer)
}

/// The error for DDL in a read-only transaction. The message contains the statement's command tag,
/// so the statement's effects are computed here just to learn that tag.
async fn read_only_ddl_error(session: &mut Session, statement: &Statement) -> SqlError {
    let has_effects = matches!(statement, Statement::DropDatabase(_));
    let tag = match statement_environment(session).await {
        Ok(environment) if !has_effects => {
            let statement = statement.clone();
            let effects =
                run_blocking(session, move || ddl::execute(&statement, &*environment)).await;
            effects.map_or_else(|_| "DDL".to_owned(), |effects| effects.tag)
        }
        _ => "DDL".to_owned(),
    };
    crate::transaction::read_only_error(&tag)
}

/// Computes the effects of a DDL statement. Also takes a DDL lease on the affected tables if one is
/// needed. It takes no lease if background jobs will process the tables' rows.
async fn plan_ddl(session: &mut Session, statement: &Arc<Statement>) -> SqlResult<PlannedDdl> {
    let mut rounds = 0;
    loop {
        let environment = statement_environment(session).await?;
        let (shared, context) = (Arc::clone(statement), Arc::clone(&environment));
        let mut effects = run_blocking(session, move || ddl::execute(&shared, &*context)).await?;
        let detached = match is_sole_statement(session) {
            true => weaken_concurrent_detach(statement, &environment.catalog, &mut effects),
            false => None,
        };
        if environment.transaction.is_locking()
            && !lock_for_ddl(session, statement, &environment, &effects, &mut rounds).await?
        {
            continue;
        }
        let jobs = match detached {
            Some(_) => Vec::new(),
            None => jobs_for(session, statement, &environment, &effects)?,
        };
        if session.cell.may_retry() && !session.functions.is_active() {
            yield_to_running_jobs(&environment, &effects, &jobs).await?;
        }
        // If the DDL is the only statement of its transaction and scans few rows, first try it
        // without a DDL lease (an expiring lock that makes writers wait). If the commit then fails,
        // the retry takes the lease.
        let must_lease = !is_sole_statement(session)
            || locking_ddl_needs_lease(&mut session.retry, &environment.transaction);
        if jobs.is_empty() && (must_lease || scans_many_rows(&environment, &effects)?) {
            let locks = table_locks(&environment.catalog, &effects);
            let locked = lease_tables(session, &environment, &locks, Wait::UntilFree).await?;
            if locked == Locked::NewCatalog {
                continue;
            }
        }
        return Ok(PlannedDdl { environment, effects, jobs, detached });
    }
}

/// Rejects CREATE DATABASE and DROP DATABASE inside a transaction block.
fn check_database_ddl(session: &Session, statement: &Statement) -> SqlResult<()> {
    let name = match statement {
        Statement::CreateDatabase(_) => "CREATE DATABASE",
        Statement::DropDatabase(_) => "DROP DATABASE",
        _ => return Ok(()),
    };
    if is_sole_statement(session) {
        return Ok(());
    }
    let message = match session.functions.role() {
        Some(_) => format!("{name} cannot be executed from a function"),
        None => format!("{name} cannot run inside a transaction block"),
    };
    Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message))
}

/// Runs the second check of the rows that passed an exclusion constraint of a table that the DDL
/// changes. At COMMIT, the rows might no longer be found under their keys.
async fn finish_exclusion_checks(
    session: &mut Session,
    environment: &Arc<StatementEnvironment>,
    effects: &DdlEffects,
) -> SqlResult<()> {
    if environment.transaction.deferred_count() == 0 {
        return Ok(());
    }
    let is_changed = |table: Oid| {
        effects.changes.iter().any(|change| match change {
            catalog::DescriptorChange::Remove(oid) => *oid == table,
            catalog::DescriptorChange::Put(descriptor) => descriptor.oid() == table,
        })
    };
    let due = environment
        .transaction
        .take_immediate(|check| check.group.is_some() && is_changed(check.child));
    let environment = Arc::clone(environment);
    run_blocking(session, move || executor::run_all_deferred(&*environment, &due)).await
}

/// Rejects DDL that rewrites or drops a table with pending deferred checks. A deferred check
/// identifies its row by key, so it would no longer find the row.
fn require_no_pending_checks(
    environment: &StatementEnvironment,
    effects: &DdlEffects,
) -> SqlResult<()> {
    let rewritten = effects.work.iter().filter_map(|work| match work {
        RowWork::Rewrite { table, .. } => Some(*table),
        RowWork::RewriteComposites { old, .. } => Some(old.oid),
        _ => None,
    });
    let dropped = effects.changes.iter().filter_map(|change| match change {
        catalog::DescriptorChange::Remove(oid) => Some(*oid),
        catalog::DescriptorChange::Put(_) => None,
    });
    let mut tables = rewritten.chain(dropped).filter_map(|oid| environment.catalog.relation(oid));
    tables.find(|table| environment.transaction.has_deferred_on(table.oid)).map_or(
        Ok(()),
        |table| {
            let message = format!(
                "cannot {} \"{}\" because it has pending trigger events",
                effects.tag, table.name
            );
            Err(SqlError::new(sqlstate::OBJECT_IN_USE, message))
        },
    )
}

fn scans_many_rows(environment: &StatementEnvironment, effects: &DdlEffects) -> SqlResult<bool> {
    if !scans_rows(effects) {
        return Ok(false);
    }
    for used in &effects.schema {
        if let SchemaUse::DefinitionAndRows(table) = used
            && let Some(relation) = environment.catalog.relation(table.0)
            && has_rows(&environment.services, relation, SMALL_ROWS.get() as u64)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}
