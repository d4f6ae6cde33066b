//! Applies evaluated DDL to the session's transaction, and the ON COMMIT actions of temporary tables.

use std::sync::Arc;

use catalog::{Catalog, Descriptor, DescriptorChange, OnCommit, Relation};
use ddl::{DdlEffects, RowWork};
use planner::plan::StatementKind;
use protocol::{ClusterVersion, TableId};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::ddl::conflicts;
use crate::execution::ddl::row_work::{perform, write_descriptors_as};
use crate::execution::environment::StatementEnvironment;
use crate::execution::temporary::prefix_of;
use crate::services::commit::export_markers;
use crate::session::Session;
use crate::session::block::dropped_prefixes;
use crate::transaction::Transaction;

/// The tag of a command that fills a table but reports no row count.
const REFRESHED: &str = "REFRESH MATERIALIZED VIEW";
const TRUNCATED: &str = "TRUNCATE TABLE";

/// Writes the descriptors of an evaluated DDL statement and performs its work on rows. Returns the
/// command tag.
pub async fn apply(
    session: &mut Session,
    environment: Arc<StatementEnvironment>,
    mut made: DdlEffects,
) -> SqlResult<String> {
    for notice in made.notices.drain(..) {
        session.cell.notice(notice);
    }
    let transaction = Arc::clone(&environment.transaction);
    let class_of = |object| conflicts::descriptor_class(&made, object);
    write_descriptors_as(&environment, &made.changes, class_of)?;
    mark_truncations(&transaction, &made)?;
    conflicts::record(&environment, &made);
    conflicts::record_timestamps(&environment, &made);
    let catalog = Arc::new(environment.catalog.with_own_changes(&made.changes));
    environment.check_tables_in_use(&catalog, &made.tag)?;
    let is_own = |table: TableId| {
        let known = environment.catalog.relation(table.0).or_else(|| catalog.relation(table.0));
        known.is_some_and(|relation| relation.is_temporary())
    };
    for schema in made.schema.iter().filter(|schema| !is_own(schema.table())) {
        transaction.schema_use(*schema);
    }
    let changed: Vec<Oid> = made
        .changes
        .iter()
        .map(|change| match change {
            DescriptorChange::Put(descriptor) => descriptor.oid(),
            DescriptorChange::Remove(oid) => *oid,
        })
        .collect();
    let defines_temporary = changed.iter().any(|oid| {
        let known = environment.catalog.descriptor(*oid).or_else(|| catalog.descriptor(*oid));
        known.is_some_and(|descriptor| descriptor.is_temporary())
    });
    let block = session.block.as_mut().expect("a definition runs in a block");
    block.catalog = Some(Arc::clone(&catalog));
    block.drops.extend(dropped_prefixes(&made.work));
    block.sequences_changed.extend(changed);
    block.defines_temporary |= defines_temporary;
    // From here on the transaction sees the new definitions.
    transaction.finish_statement();
    let environment = session.environment().await?;
    let mut tag = made.tag.clone();
    for item in made.work {
        let context = Arc::clone(&environment);
        if let RowWork::FreshTable { table } = item {
            transaction.add_fresh_table(table);
        }
        let inserted = session.run_blocking(move || perform(&item, &context)).await?;
        // CREATE TABLE AS and CREATE MATERIALIZED VIEW report the tag of their query.
        if let (Some(rows), true) = (inserted, made.tag != REFRESHED) {
            tag = crate::execution::prepared::tag(StatementKind::Select, rows);
        }
        transaction.finish_statement();
    }
    Ok(tag)
}

fn mark_truncations(transaction: &Transaction, made: &DdlEffects) -> SqlResult<()> {
    if made.tag != TRUNCATED || transaction.first_cluster_version < ClusterVersion::V3 {
        return Ok(());
    }
    for change in &made.changes {
        if let DescriptorChange::Put(Descriptor::Relation(table)) = change
            && !table.is_temporary()
            && made.work.contains(&RowWork::FreshTable { table: table.table_id })
        {
            transaction.write(export_markers::truncated(table.oid))?;
        }
    }
    Ok(())
}

impl Session {
    /// Applies `ON COMMIT DROP` and `ON COMMIT DELETE ROWS`. The buffered rows of such tables are
    /// discarded.
    pub async fn end_temporary_rows(&mut self, transaction: &Transaction) -> SqlResult<()> {
        let catalog = self.block.as_ref().and_then(|block| block.catalog.clone());
        let Some(catalog) = catalog.filter(|catalog| catalog.has_temporary_objects()) else {
            return Ok(());
        };
        let dropped = tables_with(&catalog, OnCommit::Drop);
        for table in &dropped {
            transaction.take_written(&prefix_of(table.table_id));
        }
        if !dropped.is_empty() {
            self.drop_quietly(&dropped).await?;
        }
        let ahead = transaction.flushed_prefixes();
        for mut table in tables_with(&catalog, OnCommit::DeleteRows) {
            require_same_end(&catalog, &table)?;
            transaction.take_written(&prefix_of(table.table_id));
            if ahead.contains(&prefix_of(table.table_id)) {
                // Some rows were already committed ahead, so the table gets new storage.
                let environment = self.environment().await?;
                let services = Arc::clone(&environment.services);
                let old = table.table_id;
                table.table_id = self
                    .run_blocking(move || services.shared.ids.temporary_table(&services))
                    .await?;
                let put = DescriptorChange::Put(Descriptor::Relation(Box::new(table)));
                let work = vec![RowWork::DropRows { table: old }];
                let made = DdlEffects { changes: vec![put], work, ..DdlEffects::default() };
                crate::session::ddl::apply(self, environment, made).await?;
            }
        }
        Ok(())
    }

    async fn drop_quietly(&mut self, tables: &[Relation]) -> SqlResult<()> {
        let names: Vec<String> =
            tables.iter().map(|table| catalog::qualified("pg_temp", &table.name)).collect();
        let text = format!("DROP TABLE {} CASCADE", names.join(", "));
        let parsed =
            syntax::parse(&text).map_err(|error| crate::errors::from_syntax(error, &text))?;
        for one in parsed {
            let environment = self.environment().await?;
            let context = Arc::clone(&environment);
            let made = self.run_blocking(move || ddl::execute(&one.statement, &*context)).await?;
            let made = DdlEffects { notices: Vec::new(), ..made };
            crate::session::ddl::apply(self, environment, made).await?;
        }
        Ok(())
    }

    /// `DISCARD TEMP`.
    pub async fn drop_temporary_objects(&mut self) -> SqlResult<()> {
        let environment = self.environment().await?;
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
        let made = DdlEffects {
            work: work.collect(),
            changes: objects.iter().map(|object| DescriptorChange::Remove(object.oid())).collect(),
            ..DdlEffects::default()
        };
        crate::session::ddl::apply(self, environment, made).await.map(drop)
    }

    /// What the transaction that has just committed defined comes into force.
    pub fn keep_temporary_objects(&self) {
        if let Some(block) = &self.block
            && block.defines_temporary
            && let Some(catalog) = &block.catalog
        {
            self.cell.temporary.keep(catalog);
        }
    }

    /// Keeps the key prefixes that may be garbage collected, by removing those inside the session's
    /// temporary tables.
    pub fn unnamed(&self, mut prefixes: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        // Garbage collection consults the shared catalog, which does not list temporary tables.
        let kept = self.cell.temporary.prefixes();
        prefixes.retain(|prefix| !kept.iter().any(|table| prefix.starts_with(table)));
        prefixes
    }
}

/// The temporary tables with this ON COMMIT action.
fn tables_with(catalog: &Catalog, wanted: OnCommit) -> Vec<Relation> {
    let tables = catalog.temporary_objects().filter_map(|descriptor| match descriptor {
        Descriptor::Relation(relation) if relation.on_commit == wanted => Some(*relation),
        _ => None,
    });
    tables.collect()
}

fn require_same_end(catalog: &Catalog, table: &Relation) -> SqlResult<()> {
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
