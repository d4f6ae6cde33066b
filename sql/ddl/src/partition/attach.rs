//! `ATTACH PARTITION` and `DETACH PARTITION`.

use catalog::{Relation, RelationKind};
use syntax::ast::{ObjectName, PartitionBound};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::context::{DdlContext, Rows};
use crate::dependents::Object;
use crate::errors::{error, unsupported, unsupported_action, wrong_type};
use crate::inheritance::{self, recursion};
use crate::partition::{self, bounds};
use crate::{RowWork, drop, lookup, privileges};

pub(crate) fn attach_partition(
    ddl: &mut DdlContext<'_>,
    parent: &Relation,
    name: &ObjectName,
    bound: Option<&PartitionBound>,
) -> SqlResult<()> {
    let Some(bound) = bound else {
        return Err(unsupported("this form of ATTACH PARTITION is not supported"));
    };
    if !parent.is_partitioned() {
        return Err(not_partitioned_error(parent));
    }
    bounds::resolve_bound(ddl.scope(), parent, bound)?;
    let mut table = (*lookup::resolve_relation_unlocated(ddl.scope(), name)?).clone();
    privileges::require_relation_owner(ddl.scope(), &table)?;
    if table.kind != RelationKind::Table {
        return Err(unsupported_action("ATTACH PARTITION", &table));
    }
    if table.partition.is_some() {
        let message = format!("\"{}\" is already a partition", table.name);
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
    }
    if table.of_type != 0 {
        return wrong_type("cannot attach a typed table as partition");
    }
    if !table.inheritance.parents.is_empty() {
        return wrong_type("cannot attach inheritance child as partition");
    }
    if !table.inheritance.children().is_empty() {
        return wrong_type("cannot attach inheritance parent as partition");
    }
    inheritance::require_no_cycle(ddl.scope(), parent, &table)?;
    if table.is_temporary() != parent.is_temporary() {
        let (kind, of) = match parent.is_temporary() {
            true => ("permanent", "temporary"),
            false => ("temporary", "permanent"),
        };
        let message = format!(
            "cannot attach a {kind} relation as partition of {of} relation \"{}\"",
            parent.name
        );
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
    }
    inheritance::require_attachable(ddl.scope(), parent, &table)?;
    let before = table.clone();
    ddl.effects_mut().record_schema_change(table.oid, Rows::Affected);
    partition::link_partition(ddl, parent, &mut table, bound, false)?;
    ddl.put_relation(table);
    recursion::propagate_new_objects(ddl, &before)?;
    ddl.effects_mut().schedule(RowWork::ValidatePartition { table: before.oid, is_default: false });
    Ok(())
}

pub(crate) fn detach_partition(
    ddl: &mut DdlContext<'_>,
    parent: &Relation,
    name: &ObjectName,
    finalize: bool,
) -> SqlResult<()> {
    if !parent.is_partitioned() {
        return Err(not_partitioned_error(parent));
    }
    let mut table = (*lookup::resolve_relation_unlocated(ddl.scope(), name)?).clone();
    let is_part = table.partition.as_ref().is_some_and(|of| of.parent == parent.oid);
    if !is_part {
        return Err(not_partition_error(&table.name, &parent.name));
    }
    if finalize {
        // FINALIZE always fails. DETACH PARTITION commits in a single step, even with CONCURRENTLY,
        // so a detach is never pending.
        return Err(error(
            sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("cannot complete detaching partition \"{}\"", table.name),
        )
        .detail("There's no pending concurrent detach."));
    }
    let inherited = table.partition.take().map(|of| of.inherited).unwrap_or_default();
    let is_inherited = |oid: Oid| inherited.iter().any(|(own, _)| *own == oid);
    let triggers = table.triggers.iter().map(|trigger| trigger.oid);
    let triggers: Vec<Oid> = triggers.filter(|oid| is_inherited(*oid)).collect();
    let oid = table.oid;
    ddl.effects_mut().record_schema_change(oid, Rows::Unaffected);
    ddl.put_relation(table);
    drop_inherited_triggers(ddl, oid, &triggers)?;
    ddl.effects_mut().record_schema_change(parent.oid, Rows::Unaffected);
    ddl.update_relation(parent.oid, |parent| parent.partitions.retain(|known| *known != oid))?;
    // Schedule checks that no foreign key into the parent table still references a row of the
    // detached partition.
    for (child, key) in ddl.catalog().foreign_keys_into(parent.oid) {
        ddl.effects_mut().record_schema_change(child.oid, Rows::Affected);
        if child.is_local_constraint(key.oid) {
            let (table, constraint) = (child.oid, key.oid);
            ddl.effects_mut().schedule(match key.validated {
                true => RowWork::ValidateForeignKey { table, constraint },
                false => RowWork::ValidateDetached { table, constraint, partition: oid },
            });
        }
    }
    Ok(())
}

/// Drops the parent's triggers from a detached table and its partitions. Constraints and indexes
/// remain.
fn drop_inherited_triggers(
    ddl: &mut DdlContext<'_>,
    table: Oid,
    triggers: &[Oid],
) -> SqlResult<()> {
    let triggers = triggers.iter().map(|oid| Object::Trigger(table, *oid));
    drop::drop_with_dependents(ddl, triggers.collect(), syntax::ast::DropBehavior::Restrict)
}

fn not_partitioned_error(table: &Relation) -> types::SqlError {
    error(
        sqlstate::INVALID_OBJECT_DEFINITION,
        format!("table \"{}\" is not partitioned", table.name),
    )
}

fn not_partition_error(name: &str, parent: &str) -> SqlError {
    error(
        sqlstate::UNDEFINED_TABLE,
        format!("relation \"{name}\" is not a partition of relation \"{parent}\""),
    )
}
