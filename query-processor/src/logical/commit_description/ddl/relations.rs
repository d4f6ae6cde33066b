//! DDL for tables, views and sequences, with their constraints, indexes and triggers.

use catalog::pg_catalog::partitions::{bound_text, key_definition};
use catalog::privileges::relation_grants;
use catalog::triggers::Trigger;
use catalog::{
    Constraint, ConstraintKind, Index, IndexState, Marks, Relation, RelationKind, definitions,
    quote_identifier,
};
use types::{Oid, SqlResult};

use super::super::printer::{list, literal};
use super::super::script::{END, trigger_switches};
use super::columns::{as_defined, is_identity, sequence_options};
use super::{Planner, Step};

pub fn keyword(relation: &Relation) -> &'static str {
    match relation.kind {
        RelationKind::Table | RelationKind::Virtual => "TABLE",
        RelationKind::View | RelationKind::VirtualView => "VIEW",
        RelationKind::MaterializedView => "MATERIALIZED VIEW",
        RelationKind::Sequence => "SEQUENCE",
    }
}

fn index_of(constraint: &Constraint) -> Option<Oid> {
    match &constraint.kind {
        ConstraintKind::PrimaryKey { index } | ConstraintKind::Unique { index } => Some(*index),
        ConstraintKind::Exclude(exclusion) => Some(exclusion.index),
        ConstraintKind::Check { .. } | ConstraintKind::ForeignKey(_) => None,
    }
}

/// The table's constraints that are in effect. A constraint whose index is built online takes
/// effect in the commit that makes the index valid.
fn constraints(table: &Relation) -> impl Iterator<Item = &Constraint> {
    table.constraints.iter().filter(|constraint| {
        let index = index_of(constraint).and_then(|index| table.index_by_oid(index));
        index.is_none_or(|index| index.state == IndexState::Valid)
    })
}

/// The valid indexes that no constraint owns.
fn plain_indexes(table: &Relation) -> impl Iterator<Item = &Index> {
    table.indexes.iter().filter(|index| {
        index.state == IndexState::Valid
            && table.constraints.iter().all(|constraint| index_of(constraint) != Some(index.oid))
    })
}

/// Whether the table has a parent, or has or once had children. In a table hierarchy, DDL on
/// columns and constraints affects other tables too, or is allowed only on the parent.
fn is_in_hierarchy(table: &Relation) -> bool {
    table.partition.is_some()
        || !table.partitions.is_empty()
        || !table.inheritance.parents.is_empty()
        || table.inheritance.had_children
}

/// A copy of the relation without the properties that the basic CREATE statement does not set, such
/// as grants, comment and triggers.
fn plain(relation: &Relation) -> Relation {
    Relation {
        grants: None,
        comment: None,
        options: Vec::new(),
        marks: Marks::default(),
        inheritance: Default::default(),
        of_type: 0,
        index_statistics: Vec::new(),
        foreign_keys_disabled: false,
        triggers: Vec::new(),
        ..relation.clone()
    }
}

impl<'a> Planner<'a> {
    pub(super) fn create_relation(&mut self, after: &Relation) -> SqlResult<()> {
        let (name, mut created) = (self.new.relation(after), plain(after));
        let (kind, word) =
            if after.sequence.is_some() { ('S', "SEQUENCE") } else { ('r', "TABLE") };
        self.revoke_defaults(kind, &format!("{word} {name}"), after.owner);
        let step = match (after.kind, &mut created.sequence) {
            (RelationKind::Table, _) => {
                self.create_table(after, &mut created)?;
                Step::CreateTable
            }
            (RelationKind::View, _) => {
                self.view(after, "CREATE");
                created
                    .columns
                    .iter_mut()
                    .for_each(|one| (one.grants, one.comment, one.default) = (None, None, None));
                Step::CreateView
            }
            (RelationKind::Sequence, Some(sequence)) => {
                let owner = sequence.owned_by.and_then(|(table, column)| {
                    self.new.catalog.relation(table)?.column_by_number(column)
                });
                if owner.is_some_and(is_identity) {
                    return self.differences(&created, after);
                }
                let (of, options) =
                    (self.new.type_name(sequence.type_oid, -1)?, sequence_options(sequence));
                self.add(Step::CreateSequence, format!("CREATE SEQUENCE {name} AS {of} {options}"));
                sequence.owned_by = None;
                Step::CreateSequence
            }
            _ => {
                self.require(false);
                return Ok(());
            }
        };
        self.owner(step, &format!("{} {name}", keyword(after)), None, after.owner);
        self.differences(&created, after)
    }

    /// Emits CREATE TABLE for `after`. That statement covers only part of the table's definition,
    /// so this also removes from `created` everything that the statement does not create.
    fn create_table(&mut self, after: &Relation, created: &mut Relation) -> SqlResult<()> {
        let (name, scope) = (self.new.relation(after), self.new.scope(after));
        let mut text = format!("CREATE TABLE {name} ");
        let parent = after.partition.as_ref().and_then(|one| self.new.catalog.relation(one.parent));
        if let Some((partition, parent)) = after.partition.as_ref().zip(parent) {
            let columns = |table: &Relation| {
                let facts = table
                    .live_columns()
                    .map(|one| (one.name.clone(), one.not_null, one.default.clone()));
                Vec::from_iter(facts)
            };
            self.require(columns(after) == columns(parent));
            let parts = |table: &Relation| (table.indexes.len(), table.constraints.len());
            self.require(parts(after) == parts(parent));
            created.triggers = after.triggers.clone();
            created
                .triggers
                .retain(|one| partition.inherited.iter().any(|(own, _)| *own == one.oid));
            created.columns.iter_mut().for_each(|one| (one.grants, one.comment) = (None, None));
            let bound = bound_text(&scope, after).unwrap_or_default();
            text += &format!("PARTITION OF {} {bound}", self.new.relation(parent));
        } else {
            let mut parts = Vec::new();
            for column in after.live_columns() {
                parts.push(self.column_definition(after, column)?);
            }
            // Include the primary key, and no other constraint, in CREATE TABLE. It determines how
            // rows are stored, so adding it later would rewrite the table.
            created.constraints.retain(|one| matches!(one.kind, ConstraintKind::PrimaryKey { .. }));
            created.constraints.iter_mut().for_each(|one| one.comment = None);
            created.indexes.retain(|index| after.is_primary_key(index));
            created.columns = after.columns.iter().map(as_defined).collect();
            created.partitions.clear();
            for key in &created.constraints {
                let definition = definitions::constraint(&scope, after, key, false);
                parts.push(format!("CONSTRAINT {} {definition}", quote_identifier(&key.name)));
            }
            text += &format!("({})", list(parts));
        }
        text.extend(key_definition(&scope, after).map(|key| format!(" PARTITION BY {key}")));
        self.add(Step::CreateTable, text);
        Ok(())
    }

    fn view(&mut self, view: &Relation, verb: &str) {
        let query = definitions::view(&self.new.scope(view), view, false).unwrap_or_default();
        let has_options = view.view.as_ref().is_none_or(|one| {
            one.check_option.is_some() || one.security_barrier || one.security_invoker
        });
        self.require(!has_options);
        let names = list(view.live_columns().map(|column| quote_identifier(&column.name)));
        let (name, query) = (self.new.relation(view), query.trim().trim_end_matches(';'));
        self.add(Step::CreateView, format!("{verb} VIEW {name} ({names}) AS {query}"));
    }

    pub(super) fn alter_relation(
        &mut self,
        before: &'a Relation,
        after: &Relation,
    ) -> SqlResult<()> {
        let kind = keyword(after);
        self.rename_relation(before, after);
        // Skip an owned sequence, because changing the owner of its table also changes the
        // sequence's owner.
        if after.sequence.as_ref().is_none_or(|sequence| sequence.owned_by.is_none()) {
            let object = format!("{kind} {}", self.new.relation(after));
            self.owner(Step::AlterColumn, &object, Some(before.owner), after.owner);
        }
        if before.table_id != after.table_id {
            self.require(after.kind != RelationKind::MaterializedView);
            if after.kind == RelationKind::Table && !after.is_partitioned() {
                match self.is_truncated {
                    true => self.truncated.push(before),
                    false => self.rewrite(before),
                }
            }
        }
        self.differences(before, after)
    }

    /// Adds a table rewrite to the replay script. Its expressions are unknown, so the script
    /// replaces the table's rows with those of the commit. That must not restore a deleted row.
    fn rewrite(&mut self, before: &Relation) {
        let old = self.old.relation(before);
        self.add(Step::Empty, format!("SELECT sys.replay_not_deleted({})", literal(&old)));
        let (off, on) = trigger_switches(&old, before);
        self.add_lines(Step::Empty, &format!("{off}DELETE FROM ONLY {old}{END}{on}"));
    }

    fn differences(&mut self, before: &Relation, after: &Relation) -> SqlResult<()> {
        let name = self.new.relation(after);
        let mut created = before.clone();
        if after.kind == RelationKind::Table && !is_in_hierarchy(before) {
            self.columns(before, after, before.table_id != after.table_id)?;
            self.constraints(before, after);
            self.indexes(before, after);
            self.triggers(before, after);
            // The script creates new partitions before this step, so they would miss the indexes,
            // constraints and triggers that this commit adds to their parent. Mark the replay as
            // inexact if the table has partitions and its number of indexes, constraints or
            // triggers has changed.
            let parts = |table: &Relation| {
                (table.indexes.len(), table.constraints.len(), table.triggers.len())
            };
            self.require(after.partitions.is_empty() || parts(before) == parts(after));
            created.columns.clone_from(&after.columns);
            created.constraints.clone_from(&after.constraints);
            created.indexes.clone_from(&after.indexes);
            created.triggers.clone_from(&after.triggers);
        } else if after.kind == RelationKind::View && before.view != after.view {
            self.check_exists(Step::CreateView, "to_regclass", &name);
            self.view(after, "CREATE OR REPLACE");
            created.view.clone_from(&after.view);
            created.columns.extend(after.columns.iter().skip(before.columns.len()).cloned());
        } else if let Some((old, new)) = before.sequence.as_ref().zip(after.sequence.as_ref()) {
            if (old.type_oid, sequence_options(old)) != (new.type_oid, sequence_options(new)) {
                let (of, options) = (self.new.type_name(new.type_oid, -1)?, sequence_options(new));
                self.add(Step::Finish, format!("ALTER SEQUENCE {name} AS {of} {options}"));
            }
            if before.is_ordered() != after.is_ordered() {
                let order = if after.is_ordered() { "ORDER" } else { "NO ORDER" };
                self.add(Step::Finish, format!("ALTER SEQUENCE {name} {order}"));
                created.set_ordered(after.is_ordered());
            }
            if old.owned_by != new.owned_by {
                let column = new.owned_by.and_then(|(table, column)| {
                    let table = self.new.catalog.relation(table)?;
                    let column = quote_identifier(&table.column_by_number(column)?.name);
                    Some(format!("{}.{column}", self.new.relation(table)))
                });
                let column = column.as_deref().unwrap_or("NONE");
                self.add(Step::Finish, format!("ALTER SEQUENCE {name} OWNED BY {column}"));
            }
            created.sequence.clone_from(&after.sequence);
        }
        let object =
            format!("{} {name}", if after.sequence.is_some() { "SEQUENCE" } else { "TABLE" });
        let owners = (before.owner, after.owner);
        self.grants((&object, ""), owners, &relation_grants(before), &relation_grants(after));
        let object = format!("{} {name}", keyword(after));
        self.comment(&object, before.comment.as_ref(), after.comment.as_ref());
        // The replay is marked as inexact below unless `created` equals `after`. Copy some fields
        // from `after`, so that the comparison ignores them. Each of these fields is either handled
        // above, set by the DDL of another object, or internal to the server.
        let mut inheritance = created.inheritance.clone();
        inheritance.had_children = after.inheritance.had_children;
        let created = Relation {
            name: after.name.clone(),
            schema: after.schema,
            owner: after.owner,
            grants: after.grants.clone(),
            comment: after.comment.clone(),
            table_id: after.table_id,
            next_index: after.next_index,
            referenced_by: after.referenced_by.clone(),
            partitions: after.partitions.clone(),
            writers_wait_until: after.writers_wait_until,
            index_builds: after.index_builds.clone(),
            not_null_names: after.not_null_names.clone(),
            inheritance,
            ..created
        };
        self.require(created == *after);
        Ok(())
    }

    fn constraints(&mut self, before: &Relation, after: &Relation) {
        let table = self.new.relation(after);
        let is_foreign = |one: &Constraint| matches!(one.kind, ConstraintKind::ForeignKey(_));
        for old in
            constraints(before).filter(|old| constraints(after).all(|new| new.oid != old.oid))
        {
            let (table, name) = (self.old.relation(before), quote_identifier(&old.name));
            let step = if is_foreign(old) { Step::DropForeignKey } else { Step::DropPart };
            self.add(step, format!("ALTER TABLE {table} DROP CONSTRAINT {name}"));
        }
        for new in constraints(after) {
            let name = quote_identifier(&new.name);
            let step = if is_foreign(new) { Step::ForeignKey } else { Step::Constrain };
            let old = constraints(before).find(|old| old.oid == new.oid);
            let object = format!("CONSTRAINT {name} ON {table}");
            self.comment(&object, old.and_then(|old| old.comment.as_ref()), new.comment.as_ref());
            let Some(old) = old else {
                let definition = definitions::constraint(&self.new.scope(after), after, new, false);
                self.add(step, format!("ALTER TABLE {table} ADD CONSTRAINT {name} {definition}"));
                continue;
            };
            let is_moved = before.schema != after.schema && index_of(new).is_some();
            if old.name != new.name || is_moved && self.reuses_names {
                let old = self.vacate_part(after.oid, ("CONSTRAINT", new.oid), &old.name);
                self.add(
                    Step::Rename,
                    format!("ALTER TABLE {table} RENAME CONSTRAINT {old} TO {name}"),
                );
            }
            if new.validated && !old.validated {
                self.add(step, format!("ALTER TABLE {table} VALIDATE CONSTRAINT {name}"));
            }
            self.require(
                (old.deferrable, old.initially_deferred)
                    == (new.deferrable, new.initially_deferred),
            );
            self.require(old.kind == new.kind || before.columns != after.columns);
        }
    }

    fn indexes(&mut self, before: &Relation, after: &Relation) {
        for old in
            plain_indexes(before).filter(|old| plain_indexes(after).all(|new| new.oid != old.oid))
        {
            self.add(
                Step::DropPart,
                format!("DROP INDEX {}", self.old.name(before.schema, &old.name)),
            );
        }
        for new in plain_indexes(after) {
            let old = plain_indexes(before).find(|old| old.oid == new.oid);
            let object = format!("INDEX {}", self.new.name(after.schema, &new.name));
            self.comment(&object, old.and_then(|old| old.comment.as_ref()), new.comment.as_ref());
            let Some(old) = old else {
                self.add(
                    Step::Constrain,
                    definitions::index(&self.new.scope(after), after, new, true),
                );
                continue;
            };
            if old.name != new.name || before.schema != after.schema && self.reuses_names {
                let first = self.old.name(before.schema, &old.name);
                let rename = |to: &str| format!("ALTER INDEX {first} RENAME TO {to}");
                let vacated = self.vacate(Step::VacatePart, new.oid, rename);
                let old = self.new.name(after.schema, vacated.as_ref().unwrap_or(&old.name));
                let new = quote_identifier(&new.name);
                self.add(Step::Rename, format!("ALTER INDEX {old} RENAME TO {new}"));
            }
            self.require(old.options == new.options);
        }
    }

    fn triggers(&mut self, before: &Relation, after: &Relation) {
        let definition = |one: &Trigger| Trigger { enabled: 'O', comment: None, ..one.clone() };
        let is_same = |old: &Trigger, new: &Trigger| definition(old) == definition(new);
        for old in
            before.triggers.iter().filter(|old| !after.triggers.iter().any(|new| is_same(old, new)))
        {
            let (table, name) = (self.old.relation(before), quote_identifier(&old.name));
            self.add(Step::DropPart, format!("DROP TRIGGER {name} ON {table}"));
        }
        for new in &after.triggers {
            let (table, name) = (self.new.relation(after), quote_identifier(&new.name));
            let old = before.triggers.iter().find(|old| is_same(old, new));
            // If the commit added this trigger, create it before the row changes are replayed. To
            // replay row changes, the script disables each of the table's triggers by name,
            // including the new ones. So the new triggers must already exist.
            if old.is_none() {
                let text = catalog::triggers::definition(&self.new.scope(after), new.oid, false);
                self.require(text.is_some());
                self.add(Step::AlterColumn, text.unwrap_or_default());
            }
            if old.map_or('O', |old| old.enabled) != new.enabled {
                let mode = match new.enabled {
                    'D' => "DISABLE",
                    'A' => "ENABLE ALWAYS",
                    'R' => "ENABLE REPLICA",
                    _ => "ENABLE",
                };
                self.add(Step::AlterColumn, format!("ALTER TABLE {table} {mode} TRIGGER {name}"));
            }
            let object = format!("TRIGGER {name} ON {table}");
            self.comment(&object, old.and_then(|old| old.comment.as_ref()), new.comment.as_ref());
        }
    }
}
