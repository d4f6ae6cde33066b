//! Runs a DDL statement: evaluates it, locks its tables, then applies it or starts a job.

use std::sync::Arc;

use ddl::locks::weaken_concurrent_detach;
use ddl::{DdlEffects, RowWork};
use protocol::transaction::SchemaUse;
use syntax::ast::Statement;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::ddl::conflicts::table_locks;
use crate::execution::ddl::job_record::Job;
use crate::execution::ddl::{events, truncate};
use crate::execution::environment::StatementEnvironment;
use crate::jobs::automatic_analyze::has_rows;
use crate::session::Session;
use crate::session::table_locks::{Locked, Wait};
use crate::statements::Answer;
use crate::statements::online_ddl::SMALL_ROWS;

/// An evaluated DDL statement whose tables are locked.
struct PlannedDdl {
    environment: Arc<StatementEnvironment>,
    made: DdlEffects,
    jobs: Vec<Job>,
    /// The partition that the statement detaches concurrently.
    detached: Option<Oid>,
}

impl Session {
    pub(super) async fn define(&mut self, statement: &Statement) -> SqlResult<Answer> {
        self.ensure_block();
        if self.block.as_ref().is_some_and(|block| block.read_only) {
            return Err(self.refused_definition(statement).await);
        }
        if let Statement::CreateIndex(create) = statement {
            self.check_index_build(create)?;
        }
        self.check_alone(statement)?;
        let again = Arc::new(statement.clone());
        let PlannedDdl { environment, made, jobs, detached } = self.plan_ddl(&again).await?;
        require_no_pending_checks(&environment, &made)?;
        events::record(&environment, statement, &made, jobs.first())?;
        let emptied = match statement {
            Statement::Truncate(_) => truncate::fires(&made),
            _ => Vec::new(),
        };
        if let Some(partition) = detached {
            return self.detach_concurrently(environment, made, partition).await;
        }
        if !jobs.is_empty() {
            return self.define_online(statement, environment, made, jobs).await;
        }
        if emptied.is_empty() {
            return crate::session::ddl::apply(self, environment, made).await.map(Answer::Tag);
        }
        // TRUNCATE has passed its checks. BEFORE triggers run first and may run DDL, so it is
        // evaluated again after them.
        made.notices.into_iter().for_each(|notice| self.cell.notice(notice));
        let tables = emptied.clone();
        self.run_blocking(move || truncate::before(&environment, &tables)).await?;
        let environment = self.environment().await?;
        let context = Arc::clone(&environment);
        let mut made = self.run_blocking(move || ddl::execute(&again, &*context)).await?;
        made.notices.clear();
        let answer = crate::session::ddl::apply(self, environment, made).await.map(Answer::Tag)?;
        let environment = self.environment().await?;
        self.run_blocking(move || truncate::after(&environment, &emptied)).await?;
        Ok(answer)
    }

    /// The error for DDL in a read-only transaction. It names the command tag, which is known only
    /// after evaluating the statement.
    async fn refused_definition(&mut self, statement: &Statement) -> SqlError {
        let has_effects = matches!(statement, Statement::DropDatabase(_));
        let tag = match self.environment().await {
            Ok(environment) if !has_effects => {
                let statement = statement.clone();
                let made = self.run_blocking(move || ddl::execute(&statement, &*environment)).await;
                made.map_or_else(|_| "DDL".to_owned(), |made| made.tag)
            }
            _ => "DDL".to_owned(),
        };
        crate::transaction::read_only_error(&tag)
    }

    /// Evaluates a DDL statement, and leases its tables unless background jobs will do its work on rows.
    async fn plan_ddl(&mut self, statement: &Arc<Statement>) -> SqlResult<PlannedDdl> {
        loop {
            let environment = self.environment().await?;
            let (shared, context) = (Arc::clone(statement), Arc::clone(&environment));
            let mut made = self.run_blocking(move || ddl::execute(&shared, &*context)).await?;
            let detached = match self.is_alone() {
                true => weaken_concurrent_detach(statement, &environment.catalog, &mut made),
                false => None,
            };
            if environment.transaction.is_locking()
                && !self.lock_for_ddl(&environment, &made).await?
            {
                continue;
            }
            let jobs = match detached {
                Some(_) => Vec::new(),
                None => self.jobs_for(statement, &environment, &made)?,
            };
            // A short autocommit statement tries without a lease. Its retry takes one.
            let must_lease =
                !self.is_alone() || self.locking_ddl_needs_lease(&environment.transaction);
            if jobs.is_empty() && (must_lease || scans_many_rows(&environment, &made)?) {
                let locks = table_locks(&environment.catalog, &made);
                let locked = self.lease_tables(&environment, &locks, Wait::UntilFree).await?;
                if locked == Locked::NewCatalog {
                    continue;
                }
            }
            return Ok(PlannedDdl { environment, made, jobs, detached });
        }
    }

    /// Rejects CREATE DATABASE and DROP DATABASE inside a transaction block.
    pub fn check_alone(&self, statement: &Statement) -> SqlResult<()> {
        let name = match statement {
            Statement::CreateDatabase(_) => "CREATE DATABASE",
            Statement::DropDatabase(_) => "DROP DATABASE",
            _ => return Ok(()),
        };
        if self.is_alone() {
            return Ok(());
        }
        let message = match self.functions.role() {
            Some(_) => format!("{name} cannot be executed from a function"),
            None => format!("{name} cannot run inside a transaction block"),
        };
        Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message))
    }
}

/// A deferred check names its row by key, so it would not find the row in a rewritten or dropped table.
fn require_no_pending_checks(
    environment: &StatementEnvironment,
    made: &DdlEffects,
) -> SqlResult<()> {
    let rewritten = made.work.iter().filter_map(|work| match work {
        RowWork::Rewrite { table, .. } => Some(*table),
        RowWork::RewriteComposites { old, .. } => Some(old.oid),
        _ => None,
    });
    let dropped = made.changes.iter().filter_map(|change| match change {
        catalog::DescriptorChange::Remove(oid) => Some(*oid),
        catalog::DescriptorChange::Put(_) => None,
    });
    let mut tables = rewritten.chain(dropped).filter_map(|oid| environment.catalog.relation(oid));
    tables.find(|table| environment.transaction.has_deferred_on(table.oid)).map_or(
        Ok(()),
        |table| {
            let message = format!(
                "cannot {} \"{}\" because it has pending trigger events",
                made.tag, table.name
            );
            Err(SqlError::new(sqlstate::OBJECT_IN_USE, message))
        },
    )
}

fn scans_many_rows(environment: &StatementEnvironment, made: &DdlEffects) -> SqlResult<bool> {
    let reads_no_table = |work: &RowWork| {
        matches!(
            work,
            RowWork::DropRows { .. } | RowWork::FreshTable { .. } | RowWork::Populate { .. }
        )
    };
    if made.work.iter().all(reads_no_table) {
        return Ok(false);
    }
    for used in &made.schema {
        if let SchemaUse::DefinitionAndRows(table) = used
            && let Some(relation) = environment.catalog.relation(table.0)
            && has_rows(&environment.services, relation, SMALL_ROWS.get() as u64)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}
