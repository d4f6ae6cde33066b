//! VACUUM and ANALYZE. Storage collects old row versions by itself, so only the statistics need work.

use std::sync::Arc;

use catalog::privileges::has_privileges_of;
use catalog::{Relation, RelationKind};
use executor::environment::ReadRequest;
use executor::{Environment, RowCodec};
use planner::CatalogView;
use protocol::storage::Direction;
use syntax::ast;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::session::Session;
use crate::statistics::analyzed::Analyzed;
use crate::statistics::sample::{Sample, rows_of};

/// Runs VACUUM or ANALYZE; returns the tag.
pub async fn run(session: &mut Session, vacuum: &ast::Vacuum) -> SqlResult<String> {
    let tag = if vacuum.vacuum { "VACUUM" } else { "ANALYZE" };
    if vacuum.vacuum && session.in_explicit_block() {
        return Err(SqlError::new(
            sqlstate::ACTIVE_SQL_TRANSACTION,
            "VACUUM cannot run inside a transaction block",
        ));
    }
    for option in &vacuum.options {
        // The others take a word or a number, or nothing that matters here.
        let switches = ["analyze", "verbose", "freeze", "full", "skip_locked", "process_toast"];
        if switches.contains(&option.name.as_str()) {
            crate::execution::explain::boolean(option)?;
        }
    }
    let analyze = !vacuum.vacuum
        || vacuum
            .options
            .iter()
            .any(|option| matches!(option.name.as_str(), "analyze" | "analyse"));
    let environment = session.environment().await?;
    let mut tables: Vec<Arc<Relation>> = Vec::new();
    for target in &vacuum.targets {
        let name = &target.0.name;
        environment.check_schema_usage(name.schema())?;
        let relation = CatalogView::relation(&*environment, name.schema(), name.name())?
            .ok_or_else(|| {
                SqlError::new(
                    sqlstate::UNDEFINED_TABLE,
                    format!("relation \"{}\" does not exist", name.name()),
                )
            })?;
        tables.push(relation);
    }
    if vacuum.targets.is_empty() {
        tables = environment.catalog.relations().cloned().collect();
    }
    tables.retain(|relation| {
        matches!(relation.kind, RelationKind::Table | RelationKind::MaterializedView)
    });
    tables.retain(|relation| may_maintain(&environment, relation, tag));
    if analyze {
        for relation in tables {
            let context = Arc::clone(&environment);
            let (oid, table) = (relation.oid, relation.table_id);
            let services = Arc::clone(&session.services);
            let changes = services.shared.monitor.changed_rows(table);
            let before = environment.analyzed(oid);
            let (earlier, is_temporary) = (before.clone(), relation.is_temporary());
            let statistics = session
                .run_blocking(move || {
                    let before = before.as_ref().map(|before| &*before.statistics);
                    let sample = sample(&context, &relation)?;
                    Ok(sample.statistics(&relation, &context.catalog, before))
                })
                .await?;
            if is_temporary {
                let analyzed = Analyzed::of_session(statistics, earlier.as_deref(), services.now());
                session.cell.temporary.set_statistics(oid, analyzed);
                continue;
            }
            services.statistics.keep(&services, oid, statistics, false).await?;
            services.shared.monitor.forget_changed_rows(table, changes);
        }
    }
    Ok(tag.to_owned())
}

/// Only the owner of the table or of the database may; others get a warning.
fn may_maintain(environment: &StatementEnvironment, relation: &Relation, command: &str) -> bool {
    let is = |owner| has_privileges_of(&environment.catalog, environment.current_role, owner);
    let may = is(relation.owner) || is(catalog::databases::DATABASE_OWNER);
    if !may {
        let (verb, name) = (command.to_lowercase(), &relation.name);
        let message = format!("permission denied to {verb} \"{name}\", skipping it");
        environment.session.notice(crate::errors::warning(sqlstate::WARNING, &message));
    }
    may
}

fn sample(environment: &Arc<StatementEnvironment>, relation: &Arc<Relation>) -> SqlResult<Sample> {
    let (start, end) = rows_of(relation.table_id);
    let direction = Direction::Ascending;
    let request = ReadRequest { start, end, direction, filter: None, limit: None };
    let mut cursor = environment.scan(request)?;
    let mut sample = Sample::new(RowCodec::new(relation)?);
    while sample.read(&mut *cursor)? {
        environment.check_interrupts_now()?;
    }
    Ok(sample)
}
