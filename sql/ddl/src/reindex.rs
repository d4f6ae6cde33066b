//! REINDEX: builds secondary indexes again from the rows. A primary key is the table itself and needs no rebuild.

use catalog::{IndexState, RelationKind};
use syntax::ast::{ObjectType, Reindex};
use types::{Oid, SqlResult, sqlstate};

use crate::Work;
use crate::names::Found;
use crate::run::{Run, error};

impl Run<'_> {
    pub fn reindex(&mut self, reindex: &Reindex) -> SqlResult<()> {
        self.tag("REINDEX");
        match (reindex.object_type, &reindex.name) {
            (ObjectType::Index, Some(name)) => match self.find(name)? {
                Some(Found::Index(table, index)) => {
                    self.require_relation_owner(&table)?;
                    self.rebuild_tree(table.oid, Some(index))
                }
                Some(Found::Relation(_)) => Err(error(
                    sqlstate::WRONG_OBJECT_TYPE,
                    format!("\"{}\" is not an index", name.name()),
                )),
                None => Err(error(
                    sqlstate::UNDEFINED_TABLE,
                    format!("relation \"{}\" does not exist", name.name()),
                )),
            },
            (ObjectType::Table, Some(name)) => {
                let table = self.relation_elsewhere(name)?;
                if !matches!(table.kind, RelationKind::Table | RelationKind::MaterializedView) {
                    return Err(error(
                        sqlstate::WRONG_OBJECT_TYPE,
                        format!("\"{}\" is not a table or materialized view", table.name),
                    ));
                }
                self.require_relation_owner(&table)?;
                self.rebuild_tree(table.oid, None)
            }
            (ObjectType::Schema, Some(name)) => {
                let schema = self.schema_named(name.name())?;
                if !self.owns(schema.owner) {
                    return Err(crate::privileges::must_be_owner("schema", name.name()));
                }
                self.rebuild_all(Some(schema.oid))
            }
            (_, Some(name)) if name.name() != self.context.database_name() && !reindex.system => {
                Err(crate::run::unsupported("can only reindex the currently open database"))
            }
            // System catalogs are computed and have no indexes.
            _ if reindex.system => Ok(()),
            _ => self.rebuild_all(None),
        }
    }

    /// All that the role owns, in one schema or in every one.
    fn rebuild_all(&mut self, schema: Option<Oid>) -> SqlResult<()> {
        let tables: Vec<Oid> = self
            .catalog
            .relations()
            .filter(|table| schema.is_none_or(|schema| table.schema == schema))
            .filter(|table| catalog::is_stored(table.kind) && self.owns(table.owner))
            .map(|table| table.oid)
            .collect();
        tables.into_iter().try_for_each(|table| self.rebuild(table, None))
    }

    /// As [`Run::rebuild`], for the table and all of its partitions.
    fn rebuild_tree(&mut self, table: Oid, only: Option<Oid>) -> SqlResult<()> {
        let mut pending = vec![(table, only)];
        while let Some((table, only)) = pending.pop() {
            self.rebuild(table, only)?;
            for oid in &self.known_relation(table)?.partitions {
                let partition = self.known_relation(*oid)?;
                let mut attached = partition.partition.iter().flat_map(|link| &link.indexes);
                let own = attached.find(|(_, parent)| Some(*parent) == only).map(|(own, _)| *own);
                if own.is_some() || only.is_none() {
                    pending.push((*oid, own));
                }
            }
        }
        Ok(())
    }

    /// Rebuilds one index of the table, or all. The entries get a new index id, so older snapshots keep the old ones.
    fn rebuild(&mut self, table: Oid, only: Option<Oid>) -> SqlResult<()> {
        let mut table = (*self.known_relation(table)?).clone();
        if table.is_partitioned() {
            return Ok(());
        }
        let mut is_changed = false;
        for at in 0..table.indexes.len() {
            let index = &table.indexes[at];
            let has_job = index.state == IndexState::Building;
            if index.primary || has_job || only.is_some_and(|only| only != index.oid) {
                continue;
            }
            let (oid, old) = (index.oid, index.number);
            table.indexes[at].number = self.allocate_index_id(&mut table)?;
            self.work(Work::BuildIndex { table: table.oid, index: oid });
            self.work(Work::DropIndexRows { table: table.table_id, index: old });
            is_changed = true;
        }
        if is_changed {
            self.changes_definition(table.oid, true);
            self.put_relation(table);
        }
        Ok(())
    }
}
