//! VACUUM, ANALYZE, CLUSTER and CHECKPOINT.
//!
//! Storage removes old row versions and keeps rows in key order without being asked. So only ANALYZE
//! and CHECKPOINT have work to do, and VACUUM FULL for a table with dropped columns. The other
//! statements only validate their arguments.

use std::sync::Arc;

use catalog::privileges::has_privileges_of;
use catalog::{Relation, RelationKind};
use executor::Environment;
use executor::environment::ReadRequest;
use protocol::storage::Direction;
use syntax::ast;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::explain;
use crate::execution::expression_statistics::with_expressions;
use crate::session::Session;
use crate::session::commit::restart_block;
use crate::session::execute::run_blocking;
use crate::session::failures::record;
use crate::session::snapshot::statement_environment;
use crate::statements::ddl::run_ddl;
use crate::statements::online_ddl::is_sole_statement;
use crate::statements::{UtilityResult, find_relation, tag};
use crate::statistics::analyzed::{Analyzed, Cause};
use crate::statistics::sample::{Sample, Sampler, pages_of, rows_of};

/// How often VACUUM FULL tries a rewrite that conflicts with other transactions.
const REWRITE_TRIES: usize = 5;

/// Runs VACUUM or ANALYZE, and returns the command tag.
pub async fn run(session: &mut Session, vacuum: &ast::Vacuum) -> SqlResult<String> {
    let tag = if vacuum.vacuum { "VACUUM" } else { "ANALYZE" };
    if vacuum.vacuum {
        session.require_no_block("VACUUM")?;
    }
    check_options(tag, &vacuum.options)?;
    let option =
        vacuum.options.iter().rfind(|option| matches!(option.name.as_str(), "analyze" | "analyse"));
    let analyze = option.map_or(Ok(!vacuum.vacuum), explain::boolean)?;
    let full = vacuum.options.iter().rfind(|option| option.name == "full");
    let mut environment = statement_environment(session).await?;
    let mut tables: Vec<Arc<Relation>> = Vec::new();
    for (table, columns) in &vacuum.targets {
        if !analyze && !columns.is_empty() {
            let message = "ANALYZE option must be specified when a column list is provided";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        let relation = find_relation(&environment, &table.name)?;
        check_columns(&relation, columns)?;
        if matches!(relation.kind, RelationKind::View | RelationKind::Sequence) {
            let (name, verb) = (&relation.name, tag.to_lowercase());
            let message = format!(
                "skipping \"{name}\" --- cannot {verb} non-tables or special system tables"
            );
            session.cell.notice(errors::warning(sqlstate::WARNING, &message));
        }
        let tree = environment.catalog.with_descendants(relation.oid);
        tables.extend(tree.iter().filter_map(|oid| environment.catalog.relation(*oid)).cloned());
    }
    if vacuum.targets.is_empty() {
        tables = environment.catalog.relations().cloned().collect();
    }
    tables.retain(|relation| {
        matches!(relation.kind, RelationKind::Table | RelationKind::MaterializedView)
    });
    tables.retain(|relation| may_maintain(&environment, relation, tag));
    if full.map_or(Ok(false), explain::boolean)? {
        // The statement's first snapshot would keep the old rows of all rewritten tables.
        drop(environment);
        for table in tables.iter().filter(|table| ddl::may_store_dropped_columns(table)) {
            Box::pin(rewrite(session, table.oid)).await?;
        }
        environment = statement_environment(session).await?;
        tables = tables
            .iter()
            .filter_map(|old| environment.catalog.relation(old.oid))
            .cloned()
            .collect();
    }
    if analyze {
        for relation in tables {
            let context = Arc::clone(&environment);
            let (oid, table) = (relation.oid, relation.table_id);
            let services = Arc::clone(&session.services);
            let changes = services.shared.monitor.changed_rows(table);
            let before = environment.analyzed(oid);
            let (earlier, is_temporary) = (before.clone(), relation.is_temporary());
            let statistics = run_blocking(session, move || {
                let before = before.as_ref().map(|before| &*before.statistics);
                let sample = sample(&context, &relation)?;
                let of_columns = sample.statistics(&relation, &context.catalog, before);
                with_expressions(&context, &relation, &sample, of_columns)
            })
            .await?;
            if is_temporary {
                let analyzed = Analyzed::of_session(statistics, earlier.as_deref(), services.now());
                session.cell.temporary.set_statistics(oid, analyzed);
                session.cell.temporary_growth.forget(oid);
                continue;
            }
            services.statistics.keep(&services, (oid, table), statistics, Cause::Command).await?;
            services.shared.monitor.forget_changed_rows(table, changes);
        }
    }
    Ok(tag.to_owned())
}

/// Rewrites a table without its dropped columns, in a transaction of its own.
async fn rewrite(session: &mut Session, table: Oid) -> SqlResult<()> {
    let mut tries = 1;
    loop {
        let catalog = Arc::clone(&statement_environment(session).await?.catalog);
        let Some(relation) = catalog.relation(table) else { return Ok(()) };
        let Some(schema) = catalog.schema(relation.schema) else { return Ok(()) };
        if session.block.get().is_some_and(|block| block.is_read_only())
            || !is_sole_statement(session)
        {
            let reason = "a rewrite needs a read-write transaction of its own";
            let message = format!("skipping \"{}\" --- {reason}", relation.name);
            session.cell.notice(errors::warning(sqlstate::WARNING, &message));
            return Ok(());
        }
        let name = ast::ObjectName {
            parts: vec![schema.name.clone(), relation.name.clone()],
            location: 0,
        };
        let targets = vec![(ast::RelationName { name, only: true }, Vec::new())];
        let statement =
            ast::Statement::Vacuum(ast::Vacuum { vacuum: true, options: Vec::new(), targets });
        let result = match run_ddl(session, &statement).await {
            Ok(_) => restart_block(session, true).await,
            Err(error) => Err(error),
        };
        match result {
            Err(error)
                if error.sqlstate() == sqlstate::SERIALIZATION_FAILURE && tries < REWRITE_TRIES =>
            {
                record(session, &error, true);
                restart_block(session, false).await?;
                tries += 1;
            }
            result => return result,
        }
    }
}

fn check_options(command: &str, options: &[ast::OptionItem]) -> SqlResult<()> {
    const VACUUM_SWITCHES: [&str; 10] = [
        "analyze",
        "analyse",
        "freeze",
        "full",
        "truncate",
        "process_main",
        "process_toast",
        "disable_page_skipping",
        "skip_database_stats",
        "only_database_stats",
    ];
    for option in options {
        match (command, option.name.as_str()) {
            (_, "verbose") | ("VACUUM" | "ANALYZE", "skip_locked") => {
                explain::boolean(option)?;
            }
            ("VACUUM", name) if VACUUM_SWITCHES.contains(&name) => {
                explain::boolean(option)?;
            }
            ("VACUUM", "parallel" | "index_cleanup")
            | ("VACUUM" | "ANALYZE", "buffer_usage_limit") => {}
            (_, name) => {
                let message = format!("unrecognized {command} option \"{name}\"");
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(option.location));
            }
        }
    }
    Ok(())
}

fn check_columns(relation: &Relation, columns: &[String]) -> SqlResult<()> {
    for (index, name) in columns.iter().enumerate() {
        let (code, problem) = match relation.column(name) {
            None => (sqlstate::UNDEFINED_COLUMN, "does not exist"),
            Some(_) if columns[..index].contains(name) => {
                (sqlstate::DUPLICATE_COLUMN, "appears more than once")
            }
            Some(_) => continue,
        };
        return Err(SqlError::new(
            code,
            format!("column \"{name}\" of relation \"{}\" {problem}", relation.name),
        ));
    }
    Ok(())
}

pub async fn cluster(session: &mut Session, cluster: &ast::Cluster) -> SqlResult<UtilityResult> {
    check_options("CLUSTER", &cluster.options)?;
    let Some(table) = &cluster.table else {
        session.require_no_block("CLUSTER")?;
        return tag("CLUSTER");
    };
    let environment = statement_environment(session).await?;
    let relation = find_relation(&environment, table)?;
    let (catalog, name) = (&environment.catalog, &relation.name);
    let (code, message) = match &cluster.index {
        _ if !catalog::is_stored(relation.kind) => {
            (sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a table or materialized view"))
        }
        _ if !catalog::privileges::may_maintain(catalog, environment.role.oid(), &relation) => {
            (sqlstate::INSUFFICIENT_PRIVILEGE, format!("must be owner of table {name}"))
        }
        Some(index) if relation.indexes.iter().all(|known| known.name != *index) => (
            sqlstate::UNDEFINED_OBJECT,
            format!("index \"{index}\" for table \"{name}\" does not exist"),
        ),
        None if relation.indexes.is_empty() => (
            sqlstate::UNDEFINED_OBJECT,
            format!("there is no previously clustered index for table \"{name}\""),
        ),
        _ => return tag("CLUSTER"),
    };
    Err(SqlError::new(code, message))
}

/// Runs a checkpoint on this node. A role without the privilege gets a warning instead of
/// PostgreSQL's error.
pub async fn checkpoint(session: &mut Session) -> SqlResult<UtilityResult> {
    let environment = statement_environment(session).await?;
    let (catalog, role) = (&environment.catalog, environment.role.oid());
    let group = catalog.role_by_name("pg_checkpoint");
    if !environment.is_superuser()
        && group.is_none_or(|group| !has_privileges_of(catalog, role, group.oid))
    {
        let message = "permission denied to execute CHECKPOINT command, skipping it";
        environment.session.notice(errors::warning(sqlstate::WARNING, message));
    } else {
        let node = Arc::clone(&session.services.node);
        run_blocking(session, move || node.checkpoint()).await?;
    }
    tag("CHECKPOINT")
}

/// Whether the role may maintain the table or owns the database. If not, sends a warning.
fn may_maintain(environment: &StatementEnvironment, relation: &Relation, command: &str) -> bool {
    let (catalog, role) = (&environment.catalog, environment.role.oid());
    let may = catalog::privileges::may_maintain(catalog, role, relation)
        || has_privileges_of(catalog, role, catalog::databases::DATABASE_OWNER);
    if !may {
        let (verb, name) = (command.to_lowercase(), &relation.name);
        let message = format!("permission denied to {verb} \"{name}\", skipping it");
        environment.session.notice(crate::errors::warning(sqlstate::WARNING, &message));
    }
    may
}

fn sample(environment: &Arc<StatementEnvironment>, relation: &Arc<Relation>) -> SqlResult<Sample> {
    let target = environment.session.with_settings(|all| all.integer("default_statistics_target"));
    // The stored pages do not show where the transaction's own rows are.
    let pages = match environment.transaction.has_written_in(&rows_of(relation.table_id)) {
        true => None,
        false => pages_of(relation.table_id, target as usize, |range, wanted| {
            environment.services.node.sample_pages(range, wanted)
        }),
    };
    let reader = Arc::clone(environment);
    let open = Box::new(move |(start, end)| {
        let direction = Direction::Ascending;
        reader.scan_stored(ReadRequest { start, end, direction, filter: None, limit: None }, false)
    });
    let values = environment.large_values(false);
    let mut sampler = Sampler::new(relation, &environment.catalog, values, open, pages)?;
    while sampler.read()? {
        environment.check_interrupts_now()?;
    }
    Ok(sampler.sample)
}
