//! ALTER TABLE: one action after the other, each on the catalog as the last left it. What is taken away goes first, whatever the
//! order in which the actions were written.

use catalog::{ConstraintKind, IndexKey, Relation, RelationKind};
use syntax::ast::{
    AlterColumnAction, AlterTable, AlterTableAction, ColumnSelector, DropBehavior, ObjectType,
};
use types::{Oid, SqlResult, sqlstate};

use crate::Work;
use crate::dependents::Object;
use crate::names::{Found, undefined_relation, written};
use crate::rename::{type_word, wrong_kind};
use crate::run::{Run, error, home_region, unsupported};
use crate::sequence::option_text;
use crate::storage_parameters;
use crate::table::columns::refuse_system_column;
use crate::table::constraints::undefined_column;
use crate::table::typed::require_untyped;

impl Run<'_> {
    pub fn alter_table(&mut self, alter: &AlterTable) -> SqlResult<()> {
        self.tag(&format!("ALTER {}", type_word(alter.object_type).to_uppercase()));
        if alter.object_type == ObjectType::Type {
            self.alter_attributes(alter)?;
            return self.alter_typed_tables(alter);
        }
        let name = &alter.relation.name;
        let relation = match self.find(name) {
            Ok(Some(Found::Relation(relation))) => relation,
            Ok(Some(Found::Index(table, index)))
                if matches!(alter.object_type, ObjectType::Index | ObjectType::Table) =>
            {
                let mut actions = alter.actions.iter();
                return actions.try_for_each(|action| self.alter_index(table.oid, index, action));
            }
            Ok(Some(Found::Index(..))) => {
                return Err(error(
                    sqlstate::WRONG_OBJECT_TYPE,
                    format!("\"{}\" is not a {}", name.name(), type_word(alter.object_type)),
                ));
            }
            Ok(None) | Err(_) if alter.if_exists => {
                self.notice(
                    sqlstate::SUCCESSFUL_COMPLETION,
                    format!("relation \"{}\" does not exist, skipping", written(name)),
                );
                return Ok(());
            }
            Ok(None) => return Err(undefined_relation(name)),
            Err(failure) => return Err(failure),
        };
        // ALTER TABLE is taken for any kind; the others only for their own.
        if alter.object_type != ObjectType::Table {
            wrong_kind(alter.object_type, &relation)?;
        }
        self.require_relation_owner(&relation)?;
        self.done.locks.named.push(relation.oid);
        let mut actions: Vec<&AlterTableAction> = alter.actions.iter().collect();
        let converted: Vec<String> = alter.actions.iter().flat_map(using_columns).collect();
        actions.sort_by_key(|action| match action {
            // USING reads the old row, so such a column is dropped after the type changes.
            AlterTableAction::DropColumn { name, .. } if converted.contains(name) => (1, 1),
            _ => (turn(action), 0),
        });
        for action in &actions {
            require_untyped(&relation, action)?;
            self.alter_hierarchy(relation.oid, action, alter.relation.only)?;
        }
        actions.iter().try_for_each(|action| self.recheck_foreign_keys(relation.oid, action))
    }

    pub fn alter_action(&mut self, oid: Oid, action: &AlterTableAction) -> SqlResult<()> {
        let mut table = (*self.known_relation(oid)?).clone();
        if let Some(what) = table_action(action).filter(|_| table.kind != RelationKind::Table) {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("ALTER action {what} cannot be performed on relation \"{}\"", table.name),
            )
            .detail(format!(
                "This operation is not supported for {}s.",
                crate::names::kind_word(table.kind)
            )));
        }
        match action {
            AlterTableAction::AddColumn { column, if_not_exists } => {
                self.add_column(table, column, *if_not_exists)
            }
            AlterTableAction::DropColumn { name, if_exists, behavior } => {
                self.drop_column(&table, name, *if_exists, *behavior)
            }
            AlterTableAction::AlterColumn { column, action } => {
                let ColumnSelector::Name(name) = column else {
                    return Err(unsupported("the column must be specified by name"));
                };
                self.alter_column(table, &name.name, action)
            }
            AlterTableAction::AddConstraint(constraint) => {
                self.changes_definition(oid, true);
                require_key_columns(&table, &constraint.kind)?;
                self.add_constraint(&mut table, constraint, false)?;
                // A key made of the table itself may already be in the catalog's version.
                self.put_relation(table);
                Ok(())
            }
            AlterTableAction::DropConstraint { name, if_exists, behavior } => {
                self.drop_constraint(&table, name, *if_exists, *behavior)
            }
            AlterTableAction::AlterConstraint { name, deferrable, initially_deferred } => {
                let relation = table.name.clone();
                let Some(constraint) =
                    table.constraints.iter_mut().find(|known| known.name == *name)
                else {
                    return Err(undefined_constraint(name, &relation));
                };
                if !matches!(constraint.kind, ConstraintKind::ForeignKey(_)) {
                    return Err(error(
                        sqlstate::WRONG_OBJECT_TYPE,
                        format!(
                            "constraint \"{name}\" of relation \"{relation}\" is not a foreign key \
                             constraint"
                        ),
                    ));
                }
                constraint.deferrable = *deferrable;
                constraint.initially_deferred = *initially_deferred;
                self.put_relation(table);
                Ok(())
            }
            AlterTableAction::ValidateConstraint(name) => self.validate_constraint(table, name),
            AlterTableAction::SetOptions(options) => {
                let is_view = table.view.is_some() && table.kind == RelationKind::View;
                for (name, value) in storage_parameters::checked(options, is_view)? {
                    table.options.retain(|(known, _)| *known != name);
                    table.options.push((name, value));
                }
                self.set_options(table)
            }
            AlterTableAction::ResetOptions(options) => {
                let names: Vec<String> =
                    option_text(options).into_iter().map(|(name, _)| name).collect();
                table.options.retain(|(known, _)| !names.contains(known));
                if let Some(view) = &mut table.view
                    && names.iter().any(|name| name == "check_option")
                {
                    view.check_option = None;
                }
                self.set_options(table)
            }
            AlterTableAction::OwnerTo(role) => {
                let owner = self.role_named(role)?;
                self.set_relation_owner(oid, owner)
            }
            AlterTableAction::ClusterOn(name) => {
                let Some(index) = table.indexes.iter().find(|index| index.name == *name) else {
                    return Err(error(
                        sqlstate::UNDEFINED_OBJECT,
                        format!("index \"{name}\" for table \"{}\" does not exist", table.name),
                    ));
                };
                let index = index.oid;
                self.alter(oid, |table| table.marks.clustered_on = index)
            }
            AlterTableAction::SetWithoutCluster => {
                self.alter(oid, |table| table.marks.clustered_on = 0)
            }
            AlterTableAction::SetLogged(logged) => {
                self.require_alike(&table, *logged)?;
                let mut all = self.owned_sequences(oid).into_iter().chain([oid]);
                all.try_for_each(|oid| self.alter(oid, |one| one.marks.unlogged = !logged))
            }
            AlterTableAction::SetWithoutOids => Ok(()),
            AlterTableAction::NotOfType => self.alter(oid, |table| table.of_type = 0),
            AlterTableAction::SetAccessMethod(method) => {
                crate::table::require_heap(method.as_deref())
            }
            AlterTableAction::RowSecurity(mode) => self.set_row_security(&table, *mode),
            AlterTableAction::ReplicaIdentity(identity) => {
                let identity = replica_identity(&table, identity)?;
                self.alter(oid, |table| table.marks.replica_identity = identity)
            }
            AlterTableAction::SetTablespace(name) if name == "pg_default" => Ok(()),
            AlterTableAction::SetTablespace(name) => Err(error(
                sqlstate::UNDEFINED_OBJECT,
                format!("tablespace \"{name}\" does not exist"),
            )),
            AlterTableAction::Trigger { mode, target } => self.set_firing(oid, *mode, target),
            AlterTableAction::Rule { name, .. } => Err(error(
                sqlstate::UNDEFINED_OBJECT,
                format!("rule \"{name}\" for relation \"{}\" does not exist", table.name),
            )),
            AlterTableAction::Inherit { parent, remove: false } => self.add_parent(table, parent),
            AlterTableAction::Inherit { parent, remove: true } => self.remove_parent(table, parent),
            AlterTableAction::OfType(name) => self.set_table_type(&table, name),
            AlterTableAction::AttachPartition { partition, bound } => {
                self.attach_partition(&table, partition, bound.as_ref())
            }
            AlterTableAction::DetachPartition { partition, finalize, .. } => {
                self.detach_partition(&table, partition, *finalize)
            }
            AlterTableAction::AddAttribute { .. }
            | AlterTableAction::DropAttribute { .. }
            | AlterTableAction::AlterAttribute { .. } => {
                Err(unsupported("only composite types have attributes"))
            }
        }
    }

    /// What is logged may refer to what is logged only.
    fn require_alike(&self, table: &Relation, logged: bool) -> SqlResult<()> {
        if table.is_temporary() {
            let message = format!(
                "cannot change logged status of table \"{}\" because it is temporary",
                table.name
            );
            return Err(error(sqlstate::INVALID_TABLE_DEFINITION, message));
        }
        let parents = table.constraints.iter().filter_map(|constraint| match &constraint.kind {
            ConstraintKind::ForeignKey(key) => Some(key.parent),
            _ => None,
        });
        let others: Vec<Oid> = if logged { parents.collect() } else { table.referenced_by.clone() };
        for other in others.into_iter().filter(|other| *other != table.oid) {
            let other = self.known_relation(other)?;
            if other.marks.unlogged == logged {
                let (to, from) =
                    if logged { ("logged", "unlogged") } else { ("unlogged", "logged") };
                let message = format!(
                    "could not change table \"{}\" to {to} because it references {from} table \"{}\"",
                    table.name, other.name
                );
                return Err(error(sqlstate::INVALID_TABLE_DEFINITION, message));
            }
        }
        Ok(())
    }

    fn set_options(&mut self, mut relation: Relation) -> SqlResult<()> {
        if let Some(view) = &mut relation.view {
            let is_on = |wanted: &str| {
                relation.options.iter().any(|(name, value)| {
                    name == wanted
                        && matches!(value.to_lowercase().as_str(), "true" | "on" | "1" | "yes")
                })
            };
            view.security_barrier = is_on("security_barrier");
            view.security_invoker = is_on("security_invoker");
            if let Some((_, value)) =
                relation.options.iter().find(|(name, _)| name == "check_option")
            {
                view.check_option = Some(value.to_lowercase());
            }
        }
        let old = self.known_relation(relation.oid)?;
        // All keys change: another shard looks after them from then on.
        if catalog::is_stored(relation.kind) && home_region(&old) != home_region(&relation) {
            let columns = vec![None; relation.columns.len()];
            self.rewrite(&mut relation, (*old).clone(), columns)?;
        }
        self.put_relation(relation);
        Ok(())
    }

    fn drop_column(
        &mut self,
        table: &Relation,
        name: &str,
        if_exists: bool,
        behavior: DropBehavior,
    ) -> SqlResult<()> {
        let Some(column) = table.column(name) else {
            refuse_system_column(name, "drop")?;
            let failure = undefined_column(name, &table.name);
            if !if_exists {
                return Err(failure);
            }
            let message = format!("{}, skipping", failure.message());
            self.notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            return Ok(());
        };
        self.drop_all(vec![Object::Column(table.oid, column.number)], behavior)
    }

    fn drop_constraint(
        &mut self,
        table: &Relation,
        name: &str,
        if_exists: bool,
        behavior: DropBehavior,
    ) -> SqlResult<()> {
        let Some(constraint) = table.constraints.iter().find(|known| known.name == name) else {
            let failure = undefined_constraint(name, &table.name);
            if !if_exists {
                return Err(failure);
            }
            let message = format!("{}, skipping", failure.message());
            self.notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            return Ok(());
        };
        self.drop_all(vec![Object::Constraint(table.oid, constraint.oid)], behavior)
    }

    fn validate_constraint(&mut self, mut table: Relation, name: &str) -> SqlResult<()> {
        let relation = table.name.clone();
        let Some(constraint) = table.constraints.iter_mut().find(|known| known.name == name) else {
            return Err(undefined_constraint(name, &relation));
        };
        let (table_oid, constraint_oid) = (table.oid, constraint.oid);
        let work = match &constraint.kind {
            ConstraintKind::Check { .. } => {
                Work::ValidateCheck { table: table_oid, constraint: constraint_oid }
            }
            ConstraintKind::ForeignKey(_) => {
                Work::ValidateForeignKey { table: table_oid, constraint: constraint_oid }
            }
            _ => {
                return Err(error(
                    sqlstate::WRONG_OBJECT_TYPE,
                    format!(
                        "constraint \"{name}\" of relation \"{relation}\" is not a foreign key or \
                         check constraint"
                    ),
                ));
            }
        };
        if constraint.validated {
            return Ok(());
        }
        constraint.validated = true;
        let parent = match &constraint.kind {
            ConstraintKind::ForeignKey(key) => Some(key.parent),
            _ => None,
        };
        // Writers obey a constraint once it is committed, so rows that are valid in one snapshot stay valid.
        let committed = self.context.catalog().committed().relation(table_oid);
        let is_enforced = committed
            .is_some_and(|table| table.constraints.iter().any(|one| one.oid == constraint_oid));
        for scanned in parent.into_iter().chain([table_oid]) {
            match is_enforced {
                true => self.uses_definition(scanned),
                false => self.changes_definition(scanned, true),
            }
        }
        self.work(work);
        self.put_relation(table);
        Ok(())
    }
}

/// The name of an action that only tables allow.
fn table_action(action: &AlterTableAction) -> Option<&'static str> {
    Some(match action {
        AlterTableAction::AddColumn { .. } => "ADD COLUMN",
        AlterTableAction::DropColumn { .. } => "DROP COLUMN",
        AlterTableAction::AddConstraint(_) => "ADD CONSTRAINT",
        AlterTableAction::DropConstraint { .. } => "DROP CONSTRAINT",
        AlterTableAction::AlterConstraint { .. } => "ALTER CONSTRAINT",
        AlterTableAction::ValidateConstraint(_) => "VALIDATE CONSTRAINT",
        AlterTableAction::Inherit { remove: false, .. } => "INHERIT",
        AlterTableAction::Inherit { remove: true, .. } => "NO INHERIT",
        AlterTableAction::OfType(_) => "OF",
        _ => return None,
    })
}

/// The columns that the USING clause of a type change reads.
fn using_columns(action: &AlterTableAction) -> Vec<String> {
    match action {
        AlterTableAction::AlterColumn {
            action: AlterColumnAction::SetType { using: Some(using), .. },
            ..
        } => crate::walk::columns_of(using).into_iter().collect(),
        _ => Vec::new(),
    }
}

/// PostgreSQL's order: what goes, new types, new columns, what is said of columns, keys, the rest.
fn turn(action: &AlterTableAction) -> u8 {
    match action {
        AlterTableAction::DropColumn { .. } | AlterTableAction::DropConstraint { .. } => 0,
        AlterTableAction::AlterColumn { action, .. } => match action {
            AlterColumnAction::DropDefault
            | AlterColumnAction::DropNotNull
            | AlterColumnAction::DropExpression { .. }
            | AlterColumnAction::DropIdentity { .. } => 0,
            AlterColumnAction::SetType { .. } => 1,
            AlterColumnAction::SetDefault(_) | AlterColumnAction::AddIdentity { .. } => 5,
            AlterColumnAction::SetIdentity { .. } => 6,
            _ => 3,
        },
        AlterTableAction::AddColumn { .. } => 2,
        AlterTableAction::AddConstraint(constraint) => match constraint.kind {
            syntax::ast::ConstraintKind::PrimaryKey(_)
            | syntax::ast::ConstraintKind::Unique { .. } => 4,
            _ => 5,
        },
        _ => 6,
    }
}

/// A primary key makes its columns NOT NULL first, and complains in those words.
fn require_key_columns(table: &Relation, kind: &syntax::ast::ConstraintKind) -> SqlResult<()> {
    let (key, is_primary) = match kind {
        syntax::ast::ConstraintKind::PrimaryKey(key) => (key, true),
        syntax::ast::ConstraintKind::Unique { key, .. } => (key, false),
        _ => return Ok(()),
    };
    match key.columns.iter().find(|name| table.column(name).is_none()) {
        Some(name) if is_primary => Err(undefined_column(name, &table.name)),
        Some(name) => {
            let message = format!("column \"{name}\" named in key does not exist");
            Err(error(sqlstate::UNDEFINED_COLUMN, message))
        }
        None => Ok(()),
    }
}

pub(crate) fn undefined_constraint(name: &str, table: &str) -> types::SqlError {
    error(
        sqlstate::UNDEFINED_OBJECT,
        format!("constraint \"{name}\" of relation \"{table}\" does not exist"),
    )
}

/// An index identifies rows if it is unique, over columns that are never NULL, and has all rows.
fn replica_identity(
    table: &Relation,
    wanted: &syntax::ast::ReplicaIdentity,
) -> SqlResult<catalog::ReplicaIdentity> {
    let name = match wanted {
        syntax::ast::ReplicaIdentity::Default => return Ok(catalog::ReplicaIdentity::Default),
        syntax::ast::ReplicaIdentity::Nothing => return Ok(catalog::ReplicaIdentity::Nothing),
        syntax::ast::ReplicaIdentity::Full => return Ok(catalog::ReplicaIdentity::Full),
        syntax::ast::ReplicaIdentity::Index(name) => name,
    };
    let Some(index) = table.indexes.iter().find(|index| index.name == *name) else {
        return Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!("index \"{name}\" for table \"{}\" does not exist", table.name),
        ));
    };
    let unfit = |why: &str| {
        let message = format!("cannot use {why} index \"{name}\" as replica identity");
        Err(error(sqlstate::WRONG_OBJECT_TYPE, message))
    };
    if !table.is_key(index) {
        return unfit("non-unique");
    }
    if table.deferrable_key(index).is_some() {
        let message = format!("cannot use non-immediate index \"{name}\" as replica identity");
        return Err(unsupported(message));
    }
    if index.predicate.is_some() {
        return unfit("partial");
    }
    for key in &index.columns {
        let IndexKey::Column(number) = key.key else { return unfit("expression") };
        if let Some(column) = table.column_by_number(number).filter(|column| !column.not_null) {
            let message = format!(
                "index \"{name}\" cannot be used as replica identity because column \"{}\" is \
                 nullable",
                column.name
            );
            return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
        }
    }
    Ok(catalog::ReplicaIdentity::Index(index.oid))
}
