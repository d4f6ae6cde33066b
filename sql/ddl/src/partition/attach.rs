//! `ATTACH PARTITION` and `DETACH PARTITION`.

use catalog::{Relation, RelationKind};
use syntax::ast::{ObjectName, PartitionBound};
use types::{Oid, SqlResult, sqlstate};

use super::bounds::not_partition;
use crate::Work;
use crate::inheritance::{require_attachable, wrong_type};
use crate::run::{Run, error, unsupported};

impl Run<'_> {
    pub fn attach_partition(
        &mut self,
        parent: &Relation,
        name: &ObjectName,
        bound: Option<&PartitionBound>,
    ) -> SqlResult<()> {
        let Some(bound) = bound else {
            return Err(unsupported("this form of ATTACH PARTITION is not supported"));
        };
        if !parent.is_partitioned() {
            return Err(not_partitioned(parent));
        }
        self.partition_bound(parent, bound)?;
        let mut table = (*self.relation_elsewhere(name)?).clone();
        self.require_relation_owner(&table)?;
        if table.kind != RelationKind::Table {
            let message = format!(
                "ALTER action ATTACH PARTITION cannot be performed on relation \"{}\"",
                table.name
            );
            return Err(error(sqlstate::WRONG_OBJECT_TYPE, message).detail(format!(
                "This operation is not supported for {}s.",
                crate::names::kind_word(table.kind)
            )));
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
        self.require_no_cycle(parent, &table)?;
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
        require_attachable(self, parent, &table)?;
        let before = table.clone();
        self.changes_definition(table.oid, true);
        self.become_partition(parent, &mut table, bound, false)?;
        self.put_relation(table);
        self.pass_on(&before)?;
        self.work(Work::ValidatePartition { table: before.oid, is_default: false });
        Ok(())
    }

    pub fn detach_partition(
        &mut self,
        parent: &Relation,
        name: &ObjectName,
        finalize: bool,
    ) -> SqlResult<()> {
        if !parent.is_partitioned() {
            return Err(not_partitioned(parent));
        }
        let mut table = (*self.relation_elsewhere(name)?).clone();
        let is_part = table.partition.as_ref().is_some_and(|of| of.parent == parent.oid);
        if !is_part {
            return Err(not_partition(&table.name, &parent.name));
        }
        if finalize {
            // A partition leaves in one commit, even with CONCURRENTLY, so no detach is ever pending.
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
        self.changes_definition(oid, false);
        self.put_relation(table);
        self.drop_lent_triggers(oid, &triggers)?;
        self.changes_definition(parent.oid, false);
        self.alter(parent.oid, |parent| parent.partitions.retain(|known| *known != oid))?;
        // Nobody may refer to a row that leaves.
        for (child, key) in self.catalog.foreign_keys_into(parent.oid) {
            self.changes_definition(child.oid, true);
            if child.is_local_constraint(key.oid) {
                let (table, constraint) = (child.oid, key.oid);
                self.work(match key.validated {
                    true => Work::ValidateForeignKey { table, constraint },
                    false => Work::ValidateDetached { table, constraint, partition: oid },
                });
            }
        }
        Ok(())
    }

    /// A detached table keeps constraints and indexes, but not the parent's triggers, nor do its own partitions.
    fn drop_lent_triggers(&mut self, table: Oid, triggers: &[Oid]) -> SqlResult<()> {
        let triggers = triggers.iter().map(|oid| crate::dependents::Object::Trigger(table, *oid));
        self.drop_all(triggers.collect(), syntax::ast::DropBehavior::Restrict)
    }
}

fn not_partitioned(table: &Relation) -> types::SqlError {
    error(
        sqlstate::INVALID_OBJECT_DEFINITION,
        format!("table \"{}\" is not partitioned", table.name),
    )
}
