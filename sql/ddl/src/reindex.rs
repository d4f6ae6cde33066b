//! REINDEX: builds secondary indexes again from the rows. A primary key is the table itself and
//! needs no rebuild.

use catalog::{IndexState, RelationKind};
use syntax::ast::{ObjectType, Reindex};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Rows};
use crate::errors::{error, must_be_owner, unsupported};
use crate::lookup::{self, RelationOrIndex};
use crate::{RowWork, privileges, stored, table_ids};

pub(crate) fn reindex(ddl: &mut DdlContext<'_>, reindex: &Reindex) -> SqlResult<()> {
    ddl.effects_mut().set_tag("REINDEX");
    match (reindex.object_type, &reindex.name) {
        (ObjectType::Index, Some(name)) => match lookup::find_relation_or_index(ddl.scope(), name)?
        {
            Some(RelationOrIndex::Index(table, index)) => {
                privileges::require_maintainer(ddl.scope(), &table)?;
                rebuild_tree(ddl, table.oid, Some(index))
            }
            Some(RelationOrIndex::Relation(_)) => Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not an index", name.name()),
            )),
            None => Err(error(
                sqlstate::UNDEFINED_TABLE,
                format!("relation \"{}\" does not exist", name.name()),
            )),
        },
        (ObjectType::Table, Some(name)) => {
            let table = lookup::resolve_relation_unlocated(ddl.scope(), name)?;
            if !matches!(table.kind, RelationKind::Table | RelationKind::MaterializedView) {
                return Err(error(
                    sqlstate::WRONG_OBJECT_TYPE,
                    format!("\"{}\" is not a table or materialized view", table.name),
                ));
            }
            privileges::require_maintainer(ddl.scope(), &table)?;
            rebuild_tree(ddl, table.oid, None)
        }
        (ObjectType::Schema, Some(name)) => {
            let schema = lookup::resolve_schema(ddl.catalog(), name.name())?;
            if !privileges::has_rights_of(ddl.scope(), schema.owner) {
                return Err(must_be_owner("schema", name.name()));
            }
            rebuild_all(ddl, Some(schema.oid))
        }
        (_, Some(name)) if name.name() != ddl.environment().database_name() && !reindex.system => {
            Err(unsupported("can only reindex the currently open database"))
        }
        // REINDEX SYSTEM has nothing to do: system catalogs are computed on demand and have no
        // indexes.
        _ if reindex.system => Ok(()),
        _ => rebuild_all(ddl, None),
    }
}

/// Rebuilds the indexes of all tables that the current role may maintain, in one schema or in all.
fn rebuild_all(ddl: &mut DdlContext<'_>, schema: Option<Oid>) -> SqlResult<()> {
    let tables: Vec<Oid> = ddl
        .catalog()
        .relations()
        .filter(|table| schema.is_none_or(|schema| table.schema == schema))
        .filter(|table| {
            catalog::is_stored(table.kind) && privileges::may_maintain(ddl.scope(), table)
        })
        .map(|table| table.oid)
        .collect();
    tables.into_iter().try_for_each(|table| rebuild_indexes(ddl, table, None))
}

/// As [`rebuild_indexes`], for the table and all of its partitions.
fn rebuild_tree(ddl: &mut DdlContext<'_>, table: Oid, only: Option<Oid>) -> SqlResult<()> {
    let mut pending = vec![(table, only)];
    while let Some((table, only)) = pending.pop() {
        rebuild_indexes(ddl, table, only)?;
        for oid in &lookup::relation_by_oid(ddl.catalog(), table)?.partitions {
            let partition = lookup::relation_by_oid(ddl.catalog(), *oid)?;
            let mut attached = partition.partition.iter().flat_map(|link| &link.indexes);
            let own = attached.find(|(_, parent)| Some(*parent) == only).map(|(own, _)| *own);
            if own.is_some() || only.is_none() {
                pending.push((*oid, own));
            }
        }
    }
    Ok(())
}

/// Rebuilds the index `only`, or all secondary indexes of the table if it is `None`. The new
/// entries are stored under a new index id, so older snapshots can still read the old entries.
fn rebuild_indexes(ddl: &mut DdlContext<'_>, table: Oid, only: Option<Oid>) -> SqlResult<()> {
    let before = lookup::relation_by_oid(ddl.catalog(), table)?;
    let mut table = (*before).clone();
    let mut is_changed = false;
    for at in 0..table.indexes.len() {
        let index = &table.indexes[at];
        let has_job = index.state == IndexState::Building;
        if index.primary || has_job || only.is_some_and(|only| only != index.oid) {
            continue;
        }
        let (oid, old) = (index.oid, index.number);
        is_changed |= stored::adopt_collations(ddl.environment(), &before, &mut table.indexes[at]);
        // A partitioned index has no entries, but new partitions copy its expressions.
        if table.is_partitioned() {
            continue;
        }
        let mut rebuilt = table.indexes[at].clone();
        crate::sort_keys::choose_formats(ddl.scope(), &table, &mut rebuilt)?;
        table.indexes[at] = rebuilt;
        table.indexes[at].number = table_ids::allocate_index_id(ddl, &mut table)?;
        table.indexes[at].quantize();
        ddl.effects_mut().schedule(RowWork::BuildIndex { table: table.oid, index: oid });
        ddl.effects_mut().schedule(RowWork::DropIndexRows { table: table.table_id, index: old });
        is_changed = true;
    }
    if is_changed {
        ddl.effects_mut().record_schema_change(table.oid, Rows::Affected);
        ddl.put_relation(table);
    }
    Ok(())
}
