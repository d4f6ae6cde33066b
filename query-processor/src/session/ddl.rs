//! Applies the effects of a DDL statement to the session's transaction. Also runs the ON COMMIT
//! actions of temporary tables.

use std::sync::Arc;

use catalog::{Catalog, Descriptor, DescriptorChange, OnCommit, Relation};
use commit::export_markers;
use ddl::{DdlEffects, RowWork};
use planner::plan::StatementKind;
use protocol::TableId;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::ddl::conflicts;
use crate::execution::ddl::row_work::{perform, write_descriptors_as};
use crate::execution::environment::StatementEnvironment;
use crate::execution::session_cell::SessionCell;
use crate::execution::temporary::prefix_of;
use crate::session::Session;
use crate::session::execute::run_blocking;
use crate::session::snapshot::statement_environment;
use crate::transaction::Transaction;

/// The tag of REFRESH. The command fills a table, but its tag has no row count.
const REFRESHED: &str = "REFRESH MATERIALIZED VIEW";
const TRUNCATED: &str = "TRUNCATE TABLE";

/// Writes the descriptors of an evaluated DDL statement, and does the work on existing rows that
/// the statement requires. Returns the command tag.
pub async fn apply(
    session: &mut Session,
    environment: Arc<StatementEnvironment>,
    mut effects: DdlEffects,
) -> SqlResult<String> {
    for notice in effects.notices.drain(..) {
        session.cell.notice(notice);
    }
    let transaction = Arc::clone(&environment.transaction);
    // A function that the statement has called may have loaded a later catalog than `effects` is
    // based on.
    if let Some(mut timestamps) = transaction.timestamps() {
        timestamps.set_catalog(environment.attempt.catalog_at());
    }
    let class_of = |object| conflicts::descriptor_class(&effects, object);
    write_descriptors_as(&environment, &effects.changes, class_of)?;
    mark_truncations(&transaction, &effects)?;
    conflicts::record(&environment, &effects);
    conflicts::record_timestamps(&environment, &effects);
    let catalog = Arc::new(environment.catalog.with_own_changes(&effects.changes));
    check_tables_in_use(&environment, &catalog, &effects.tag)?;
    let is_temporary = |table: TableId| {
        let known = environment.catalog.relation(table.0).or_else(|| catalog.relation(table.0));
        known.is_some_and(|relation| relation.is_temporary())
    };
    for schema in effects.schema.iter().filter(|schema| !is_temporary(schema.table())) {
        transaction.schema_use(*schema);
    }
    let changed: Vec<Oid> = effects
        .changes
        .iter()
        .map(|change| match change {
            DescriptorChange::Put(descriptor) => descriptor.oid(),
            DescriptorChange::Remove(oid) => *oid,
        })
        .collect();
    let defines_temporary = changed
        .iter()
        .any(|oid| environment.catalog.is_temporary(*oid) || catalog.is_temporary(*oid));
    let block = session.block.get_mut().expect("DDL runs in a block");
    if defines_temporary {
        let bytes_in = |catalog: &Catalog| {
            let objects = changed.iter().filter_map(|oid| catalog.descriptor(*oid));
            objects.filter(Descriptor::is_temporary).map(|one| one.encode().len()).sum()
        };
        block.replace_temporary_bytes(bytes_in(&environment.catalog), bytes_in(&catalog));
    }
    block.record_ddl(Arc::clone(&catalog), &effects.work, changed, defines_temporary);
    // From here on the transaction sees the new definitions.
    transaction.finish_statement();
    let environment = statement_environment(session).await?;
    let mut tag = effects.tag.clone();
    for item in effects.work {
        let context = Arc::clone(&environment);
        if let RowWork::FreshTable { table } = item {
            transaction.add_fresh_table(table);
        }
        let inserted = run_blocking(session, move || perform(&item, &context)).await?;
        // CREATE TABLE AS and CREATE MATERIALIZED VIEW report the command tag `SELECT n`, where `n`
        // is the number of inserted rows.
        if let (Some(rows), true) = (inserted, effects.tag != REFRESHED) {
            tag = crate::execution::prepared::tag(StatementKind::Select, rows);
        }
        transaction.finish_statement();
    }
    Ok(tag)
}

fn mark_truncations(transaction: &Transaction, effects: &DdlEffects) -> SqlResult<()> {
    if effects.tag != TRUNCATED {
        return Ok(());
    }
    for change in &effects.changes {
        if let DescriptorChange::Put(Descriptor::Relation(table)) = change
            && !table.is_temporary()
            && effects.work.contains(&RowWork::FreshTable { table: table.table_id })
        {
            transaction.write(export_markers::truncated(table.oid))?;
        }
    }
    Ok(())
}

/// Applies `ON COMMIT DROP` and `ON COMMIT DELETE ROWS`. The buffered rows of such tables are
/// discarded.
pub async fn apply_on_commit_actions(
    session: &mut Session,
    transaction: &Transaction,
) -> SqlResult<()> {
    let catalog = session.block.catalog().cloned();
    let Some(catalog) = catalog.filter(|catalog| catalog.has_temporary_objects()) else {
        return Ok(());
    };
    let dropped = tables_with(&catalog, OnCommit::Drop);
    for table in &dropped {
        transaction.take_written(&prefix_of(table.table_id));
    }
    if !dropped.is_empty() {
        drop_without_notices(session, &dropped).await?;
    }
    let ahead = transaction.flushed_prefixes();
    for mut table in tables_with(&catalog, OnCommit::DeleteRows) {
        check_on_commit_of_children(&catalog, &table)?;
        transaction.take_written(&prefix_of(table.table_id));
        if ahead.contains(&prefix_of(table.table_id)) {
            // Some of the table's rows were already committed ahead and cannot be discarded, so
            // empty the table by giving it a new storage id.
            let environment = statement_environment(session).await?;
            let (context, old) = (Arc::clone(&environment), table.table_id);
            let allocate = move || ddl::DdlEnvironment::allocate_temporary_table(&*context);
            table.table_id = run_blocking(session, allocate).await?;
            let put = DescriptorChange::Put(Descriptor::Relation(Box::new(table)));
            let work = vec![RowWork::DropRows { table: old }];
            let effects = DdlEffects { changes: vec![put], work, ..DdlEffects::default() };
            apply(session, environment, effects).await?;
        }
    }
    Ok(())
}

async fn drop_without_notices(session: &mut Session, tables: &[Relation]) -> SqlResult<()> {
    let names: Vec<String> =
        tables.iter().map(|table| catalog::qualified("pg_temp", &table.name)).collect();
    let text = format!("DROP TABLE {} CASCADE", names.join(", "));
    let parsed = syntax::parse(&text).map_err(|error| crate::errors::from_syntax(error, &text))?;
    for one in parsed {
        let environment = statement_environment(session).await?;
        let context = Arc::clone(&environment);
        let effects =
            run_blocking(session, move || ddl::execute(&one.statement, &*context)).await?;
        let effects = DdlEffects { notices: Vec::new(), ..effects };
        apply(session, environment, effects).await?;
    }
    Ok(())
}

/// `DISCARD TEMP`.
pub async fn drop_temporary_objects(session: &mut Session) -> SqlResult<()> {
    let environment = statement_environment(session).await?;
    let objects: Vec<Descriptor> = environment.catalog.temporary_objects().collect();
    if objects.is_empty() {
        return Ok(());
    }
    let work = objects.iter().filter_map(|object| match object {
        Descriptor::Relation(relation) if catalog::is_stored(relation.kind) => {
            Some(RowWork::DropRows { table: relation.table_id })
        }
        _ => None,
    });
    let effects = DdlEffects {
        work: work.collect(),
        changes: objects.iter().map(|object| DescriptorChange::Remove(object.oid())).collect(),
        ..DdlEffects::default()
    };
    apply(session, environment, effects).await.map(drop)
}

/// Returns the key prefixes that may be given to the garbage collector, which are those outside the
/// session's temporary tables.
pub fn collectable_prefixes(cell: &SessionCell, mut prefixes: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    // The garbage collector consults the shared catalog, which does not list temporary tables, so
    // it must not be given their prefixes.
    let temporary = cell.temporary.prefixes();
    prefixes.retain(|prefix| !temporary.iter().any(|table| prefix.starts_with(table)));
    prefixes
}

/// The temporary tables with this ON COMMIT action.
fn tables_with(catalog: &Catalog, wanted: OnCommit) -> Vec<Relation> {
    let tables = catalog.temporary_objects().filter_map(|descriptor| match descriptor {
        Descriptor::Relation(relation) if relation.on_commit == wanted => Some(*relation),
        _ => None,
    });
    tables.collect()
}

fn check_on_commit_of_children(catalog: &Catalog, table: &Relation) -> SqlResult<()> {
    let children = table.referenced_by.iter().filter_map(|child| catalog.relation(*child));
    match children.into_iter().find(|child| child.on_commit == OnCommit::PreserveRows) {
        None => Ok(()),
        Some(child) => Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "unsupported ON COMMIT and foreign key combination",
        )
        .detail(format!(
            "Table \"{}\" references \"{}\", but they do not have the same ON COMMIT setting.",
            child.name, table.name
        ))),
    }
}

/// Rejects DDL in a function or trigger if it changes the layout of a table that the calling
/// statement is still writing.
fn check_tables_in_use(
    environment: &StatementEnvironment,
    changed: &Catalog,
    command: &str,
) -> SqlResult<()> {
    let layout = |table: &Arc<Relation>| {
        let columns = table.live_columns().map(|column| (column.number, column.not_null));
        let parts = table.indexes.iter().map(|index| (index.oid, index.number));
        let parts = parts.chain(table.constraints.iter().map(|constraint| (constraint.oid, 0)));
        (table.table_id, columns.collect::<Vec<_>>(), parts.collect::<Vec<_>>())
    };
    for oid in environment.transaction.suspended_targets() {
        if let Some(table) = environment.catalog.relation(oid)
            && changed.relation(oid).map(layout) != Some(layout(table))
        {
            let reason = "it is being used by active queries in this session";
            let message = format!("cannot {command} \"{}\" because {reason}", table.name);
            return Err(SqlError::new(sqlstate::OBJECT_IN_USE, message));
        }
    }
    Ok(())
}
