//! DROP.

use std::collections::BTreeMap;

use catalog::{Column, ConstraintKind, DescriptorChange, Generated, UserTypeKind};
use syntax::ast::{DropBehavior, DropObjects, ObjectName, ObjectReference, ObjectType};
use types::{Oid, SqlResult, sqlstate};

use crate::Work;
use crate::comment::name_in;
use crate::dependents::Object;
use crate::names::{Found, is_system_schema, kind_word, written};
use crate::rename::{tag_word, type_word, wrong_kind};
use crate::run::{Run, error};
use crate::table::constraints::constraint_index;

/// How many dependents a message lists.
const MAXIMUM_LISTED: usize = 100;

fn joined_lines(lines: &[String], action: &str) -> String {
    let mut text = lines[..lines.len().min(MAXIMUM_LISTED)].join("\n");
    if lines.len() > MAXIMUM_LISTED {
        text.push_str(&format!(
            "\nand {} other objects{action} (see server log for list)",
            lines.len() - MAXIMUM_LISTED
        ));
    }
    text
}

impl Run<'_> {
    pub fn drop(&mut self, drop: &DropObjects) -> SqlResult<()> {
        self.tag(&format!("DROP {}", tag_word(drop.object_type)));
        let mut targets = Vec::new();
        for object in &drop.objects {
            let target = match drop.object_type {
                ObjectType::Function
                | ObjectType::Procedure
                | ObjectType::Routine
                | ObjectType::Aggregate => self.if_exists(drop, object, Self::routine_target)?,
                ObjectType::Operator => self.if_exists(drop, object, Self::operator_target)?,
                ObjectType::Collation => self.if_exists(drop, object, Self::collation_target)?,
                ObjectType::Cast => self.if_exists(drop, object, Self::cast_target)?,
                ObjectType::TextSearchConfiguration | ObjectType::TextSearchDictionary => {
                    self.if_exists(drop, object, Self::text_search_target)?
                }
                ObjectType::Trigger => self.trigger_target(drop, object)?,
                ObjectType::Policy => self.policy_target(drop, object)?,
                ObjectType::Statistics => self.statistics_target(drop, &name_in(object)?)?,
                ObjectType::Rule | ObjectType::OperatorClass | ObjectType::OperatorFamily => {
                    self.never_there(drop, object)?
                }
                _ => self.target(drop, &name_in(object)?)?,
            };
            if let Some(target) = target
                && !targets.contains(&target)
            {
                if let Object::Relation(relation) = target {
                    self.done.locks.named.push(relation);
                }
                targets.push(target);
            }
        }
        self.drop_all(targets, drop.behavior)
    }

    /// IF EXISTS also skips an object whose schema or argument type does not exist.
    fn if_exists(
        &mut self,
        drop: &DropObjects,
        object: &ObjectReference,
        find: impl Fn(&mut Self, &DropObjects, &ObjectReference) -> SqlResult<Option<Object>>,
    ) -> SqlResult<Option<Object>> {
        let absent = [sqlstate::UNDEFINED_OBJECT, sqlstate::INVALID_SCHEMA_NAME];
        match find(self, drop, object) {
            Err(failure) if drop.if_exists && absent.contains(&failure.sqlstate()) => {
                self.missing(drop, failure.message().to_owned(), absent[0]).map(|()| None)
            }
            found => found,
        }
    }

    fn missing(
        &mut self,
        drop: &DropObjects,
        message: String,
        state: &'static str,
    ) -> SqlResult<()> {
        if drop.if_exists {
            self.notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
            return Ok(());
        }
        Err(error(state, message))
    }

    /// Objects that cannot be made here, so that DROP finds none.
    fn never_there(
        &mut self,
        drop: &DropObjects,
        reference: &ObjectReference,
    ) -> SqlResult<Option<Object>> {
        let word = type_word(drop.object_type);
        let message = match reference {
            ObjectReference::OnTable { name, table } => {
                let found = match self.relation_elsewhere(table) {
                    Err(_) if drop.if_exists => None,
                    found => Some(found?),
                };
                match found {
                    Some(relation) => {
                        format!(
                            "{word} \"{name}\" for relation \"{}\" does not exist",
                            relation.name
                        )
                    }
                    None => format!("relation \"{}\" does not exist", written(table)),
                }
            }
            ObjectReference::UsingMethod { name, method } => format!(
                "{word} \"{}\" does not exist for access method \"{method}\"",
                written(name)
            ),
            other => format!("{word} \"{}\" does not exist", written(&name_in(other)?)),
        };
        self.missing(drop, message, sqlstate::UNDEFINED_OBJECT)?;
        Ok(None)
    }

    fn target(&mut self, drop: &DropObjects, name: &ObjectName) -> SqlResult<Option<Object>> {
        let word = type_word(drop.object_type);
        match drop.object_type {
            ObjectType::Table
            | ObjectType::View
            | ObjectType::MaterializedView
            | ObjectType::Sequence
            | ObjectType::Index => self.relation_target(drop, name),
            ObjectType::Schema => {
                let found = self.catalog.schema_by_name(name.name()).cloned();
                let Some(schema) = found.filter(|schema| schema.name == name.name()) else {
                    let message = format!("schema \"{}\" does not exist", name.name());
                    self.missing(drop, message, sqlstate::INVALID_SCHEMA_NAME)?;
                    return Ok(None);
                };
                self.require_schema_owner(&schema)?;
                if is_system_schema(schema.oid) {
                    return Err(error(
                        sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                        format!(
                            "cannot drop schema {} because it is required by the database system",
                            schema.name
                        ),
                    ));
                }
                Ok(Some(Object::Schema(schema.oid)))
            }
            ObjectType::Type | ObjectType::Domain => {
                if let (Some(schema), _) = self.split(name)?
                    && drop.if_exists
                    && self.catalog.schema_by_name(schema).is_none()
                {
                    let message = format!("schema \"{schema}\" does not exist");
                    self.missing(drop, message, sqlstate::INVALID_SCHEMA_NAME)?;
                    return Ok(None);
                }
                let (schema, last) = self.split(name)?;
                let Some(found) = self.user_type(schema, last)? else {
                    let message = format!("type \"{}\" does not exist", written(name));
                    self.missing(drop, message, sqlstate::UNDEFINED_OBJECT)?;
                    return Ok(None);
                };
                let is_domain = matches!(found.kind, UserTypeKind::Domain { .. });
                if drop.object_type == ObjectType::Domain && !is_domain {
                    return Err(error(
                        sqlstate::WRONG_OBJECT_TYPE,
                        format!("\"{}\" is not a domain", written(name)),
                    ));
                }
                self.require_type_owner(&found)?;
                if let UserTypeKind::Multirange { range } = found.kind {
                    let range = self.described(Object::Type(range));
                    let multirange = self.described(Object::Type(found.oid));
                    let message = format!("cannot drop {multirange} because {range} requires it");
                    return Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                        .hint(format!("You can drop {range} instead.")));
                }
                Ok(Some(Object::Type(found.oid)))
            }
            ObjectType::Extension => {
                let found = self.catalog.extensions().find(|known| known.name == name.name());
                let found = found.map(|extension| extension.oid);
                if found.is_none() {
                    let message = format!("extension \"{}\" does not exist", name.name());
                    self.missing(drop, message, sqlstate::UNDEFINED_OBJECT)?;
                }
                found
                    .map(|oid| {
                        self.require_extension_owner(name.name()).map(|()| Object::Extension(oid))
                    })
                    .transpose()
            }
            _ if drop.if_exists => {
                self.notice(
                    sqlstate::SUCCESSFUL_COMPLETION,
                    format!("{word} \"{}\" does not exist, skipping", written(name)),
                );
                Ok(None)
            }
            _ => Err(error(
                sqlstate::UNDEFINED_OBJECT,
                format!("{word} \"{}\" does not exist", written(name)),
            )),
        }
    }

    fn relation_target(
        &mut self,
        drop: &DropObjects,
        name: &ObjectName,
    ) -> SqlResult<Option<Object>> {
        let word = type_word(drop.object_type);
        if let (Some(schema), _) = self.split(name)?
            && drop.if_exists
            && self.catalog.schema_by_name(schema).is_none()
        {
            let message = format!("schema \"{schema}\" does not exist");
            self.missing(drop, message, sqlstate::INVALID_SCHEMA_NAME)?;
            return Ok(None);
        }
        match self.find(name)? {
            None => {
                let message = format!("{word} \"{}\" does not exist", written(name));
                let state = match drop.object_type {
                    ObjectType::Index => sqlstate::UNDEFINED_OBJECT,
                    _ => sqlstate::UNDEFINED_TABLE,
                };
                self.missing(drop, message, state)?;
                Ok(None)
            }
            Some(Found::Relation(relation)) => {
                wrong_kind(drop.object_type, &relation).map_err(|failure| {
                    let is = kind_word(relation.kind);
                    failure.hint(format!("Use DROP {} to remove a {is}.", is.to_uppercase()))
                })?;
                self.require_relation_owner(&relation)?;
                if let Some((table, number)) = self.identity_of(&relation) {
                    let column = self.described(Object::Column(table, number));
                    return Err(error(
                        sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                        format!(
                            "cannot drop {} because {column} requires it",
                            self.described(Object::Relation(relation.oid))
                        ),
                    )
                    .hint(format!("You can drop {column} instead.")));
                }
                Ok(Some(Object::Relation(relation.oid)))
            }
            Some(Found::Index(table, index)) => {
                if drop.object_type != ObjectType::Index {
                    return Err(error(
                        sqlstate::WRONG_OBJECT_TYPE,
                        format!("\"{}\" is not a {word}", name.name()),
                    )
                    .hint("Use DROP INDEX to remove an index."));
                }
                if !self.owns(table.owner) {
                    return Err(crate::privileges::must_be_owner("index", name.name()));
                }
                let above = table.partition.as_ref().and_then(|of| {
                    let (_, above) = of.indexes.iter().find(|(own, _)| *own == index)?;
                    Some(Object::Index(of.parent, *above))
                });
                if let Some(above) = above {
                    let above = self.described(above);
                    return Err(error(
                        sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                        format!(
                            "cannot drop {} because {above} requires it",
                            self.described(Object::Index(table.oid, index))
                        ),
                    )
                    .hint(format!("You can drop {above} instead.")));
                }
                let behind = table
                    .constraints
                    .iter()
                    .find(|constraint| constraint_index(constraint) == Some(index));
                if let Some(constraint) = behind {
                    let constraint = self.described(Object::Constraint(table.oid, constraint.oid));
                    return Err(error(
                        sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                        format!(
                            "cannot drop {} because {constraint} requires it",
                            self.described(Object::Index(table.oid, index))
                        ),
                    )
                    .hint(format!("You can drop {constraint} instead.")));
                }
                Ok(Some(Object::Index(table.oid, index)))
            }
        }
    }

    /// Drops the objects with all that depends on them, if the behavior allows it.
    pub fn drop_all(&mut self, targets: Vec<Object>, behavior: DropBehavior) -> SqlResult<()> {
        let reached = self.reached_from(&targets)?;
        let all: Vec<Object> = reached.iter().map(|found| found.object).collect();
        // What goes with its table, or goes in any case, is not worth a word.
        let mut asked: Vec<(Object, Object)> = Vec::new();
        for found in &reached {
            let goes_with = found.object.table().map(Object::Relation);
            let goes_with_column = matches!(found.object,
                Object::Default(table, number) if all.contains(&Object::Column(table, number)));
            if let Some(on) = found.on
                && !goes_with_column
                && !found.is_automatic
                && !targets.contains(&found.object)
                && !goes_with.is_some_and(|table| all.contains(&table))
            {
                asked.push((found.object, on));
            }
        }
        if !asked.is_empty() && behavior == DropBehavior::Restrict {
            return Err(self.still_needed(&targets, &asked));
        }
        match asked.as_slice() {
            [] => {}
            [(only, _)] => {
                let message = format!("drop cascades to {}", self.described(*only));
                self.notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            }
            several => {
                let lines: Vec<String> = several
                    .iter()
                    .map(|(object, _)| format!("drop cascades to {}", self.described(*object)))
                    .collect();
                self.notice(
                    sqlstate::SUCCESSFUL_COMPLETION,
                    format!("drop cascades to {} other objects", several.len()),
                );
                if let Some(notice) = self.done.notices.pop() {
                    self.done.notices.push(notice.detail(joined_lines(&lines, "")));
                }
            }
        }
        self.remove(&all)
    }

    fn still_needed(&self, targets: &[Object], asked: &[(Object, Object)]) -> types::SqlError {
        let what = match targets {
            [only] => self.described(*only),
            _ => "desired object(s)".to_owned(),
        };
        let lines: Vec<String> = asked
            .iter()
            .map(|(object, on)| {
                let on = match on {
                    // A foreign key depends on the index of the referenced key.
                    Object::Constraint(table, constraint)
                        if matches!(object, Object::Constraint(..)) =>
                    {
                        self.catalog
                            .relation(*table)
                            .and_then(|table| {
                                table.constraints.iter().find(|known| known.oid == *constraint)
                            })
                            .and_then(constraint_index)
                            .map_or(*on, |index| Object::Index(*table, index))
                    }
                    other => *other,
                };
                format!("{} depends on {}", self.described(*object), self.described(on))
            })
            .collect();
        error(
            sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
            format!("cannot drop {what} because other objects depend on it").replace(
                "(s) because other objects depend on it",
                "(s) because other objects depend on them",
            ),
        )
        .detail(joined_lines(&lines, ""))
        .hint("Use DROP ... CASCADE to drop the dependent objects too.")
    }

    fn remove(&mut self, all: &[Object]) -> SqlResult<()> {
        let is_gone = |oid: Oid| all.contains(&Object::Relation(oid));
        let mut changes = Vec::new();
        let mut tables: BTreeMap<Oid, Vec<Object>> = BTreeMap::new();
        let mut policies: BTreeMap<Oid, Vec<Oid>> = BTreeMap::new();
        let mut domain_checks = std::collections::BTreeSet::new();
        let mut operators = Vec::new();
        for object in all {
            match *object {
                Object::Relation(oid) => {
                    let relation = self.known_relation(oid)?;
                    if catalog::is_stored(relation.kind) {
                        self.work(Work::DropRows { table: relation.table_id });
                    }
                    self.changes_definition(oid, false);
                    changes.push(DescriptorChange::Remove(oid));
                    if let Some(security) = self.catalog.row_security(oid) {
                        changes.push(DescriptorChange::Remove(security.oid));
                    }
                    for constraint in &relation.constraints {
                        if let ConstraintKind::ForeignKey(key) = &constraint.kind
                            && !is_gone(key.parent)
                        {
                            tables.entry(key.parent).or_default();
                        }
                    }
                    if let Some(of) = &relation.partition
                        && !is_gone(of.parent)
                    {
                        tables.entry(of.parent).or_default();
                    }
                }
                // Members of extensions are built in.
                Object::Routine(oid) | Object::Operator(oid) | Object::TextSearch(oid)
                    if oid < types::oid::FIRST_USER_OID => {}
                // Types of arrays and rows are in the descriptor that they belong to.
                Object::Type(oid) if self.catalog.user_type(oid).is_none() => {}
                Object::Type(oid)
                | Object::Schema(oid)
                | Object::Extension(oid)
                | Object::Statistics(oid)
                | Object::Collation(oid)
                | Object::Cast(oid)
                | Object::TextSearch(oid)
                | Object::Routine(oid) => {
                    changes.push(DescriptorChange::Remove(oid));
                }
                Object::Operator(oid) => {
                    changes.push(DescriptorChange::Remove(oid));
                    operators.push(oid);
                }
                Object::DomainCheck(domain, position) => {
                    domain_checks.insert((domain, position));
                }
                Object::Policy(table, policy) => {
                    if !is_gone(table) {
                        policies.entry(table).or_default().push(policy);
                    }
                }
                part => {
                    if let Some(table) = part.table()
                        && !is_gone(table)
                    {
                        tables.entry(table).or_default().push(part);
                    }
                }
            }
        }
        self.apply(changes);
        operators.into_iter().for_each(|operator| self.unlink_operator(operator));
        for (domain, position) in domain_checks.into_iter().rev() {
            let Some(mut domain) = self.catalog.user_type(domain).map(|domain| (**domain).clone())
            else {
                continue;
            };
            if let catalog::UserTypeKind::Domain { checks, .. } = &mut domain.kind {
                checks.remove(position);
            }
            self.put_type(domain);
        }
        for (table, gone) in policies {
            self.remove_policies(table, &gone)?;
        }
        for (table, parts) in tables {
            self.remove_parts(table, &parts)?;
        }
        Ok(())
    }

    /// Takes parts out of a table, and references to tables that are gone.
    fn remove_parts(&mut self, oid: Oid, parts: &[Object]) -> SqlResult<()> {
        let old = (*self.known_relation(oid)?).clone();
        let mut table = old.clone();
        let mut indexes: Vec<Oid> = Vec::new();
        for part in parts {
            match *part {
                Object::Index(_, index) => indexes.push(index),
                Object::Trigger(_, trigger) => {
                    table.triggers.retain(|known| known.oid != trigger);
                }
                Object::Constraint(_, constraint) => {
                    let found = old.constraints.iter().find(|known| known.oid == constraint);
                    indexes.extend(found.and_then(constraint_index));
                    table.constraints.retain(|known| known.oid != constraint);
                }
                Object::Column(_, number) => {
                    for column in &mut table.columns {
                        if column.number == number {
                            mark_dropped(column);
                        }
                    }
                }
                Object::Default(_, number) => {
                    for column in &mut table.columns {
                        if column.number == number {
                            column.default = None;
                            column.owned_sequence = None;
                        }
                    }
                }
                _ => {}
            }
        }
        if let Some(of) = &mut table.partition {
            let gone = |own: Oid| {
                indexes.contains(&own)
                    || parts.contains(&Object::Constraint(oid, own))
                    || parts.contains(&Object::Trigger(oid, own))
            };
            of.indexes.retain(|(own, _)| !gone(*own));
            of.inherited.retain(|(own, _)| !gone(*own));
        }
        table.inheritance.columns.retain(|own| !parts.contains(&Object::Column(oid, *own)));
        table.inheritance.checks.retain(|own| !parts.contains(&Object::Constraint(oid, *own)));
        table.index_statistics.retain(|(index, ..)| !indexes.contains(index));
        let loses_primary = old.primary_key().is_some_and(|key| indexes.contains(&key.oid));
        table.indexes.retain(|index| !indexes.contains(&index.oid));
        let catalog = &self.catalog;
        table.referenced_by.retain(|child| *child == oid || catalog.relation(*child).is_some());
        table.partitions.retain(|partition| catalog.relation(*partition).is_some());
        let children_of: Vec<Oid> = old
            .constraints
            .iter()
            .filter(|known| !table.constraints.iter().any(|kept| kept.oid == known.oid))
            .filter_map(|constraint| match &constraint.kind {
                ConstraintKind::ForeignKey(key) => Some(key.parent),
                _ => None,
            })
            .collect();
        if loses_primary {
            let columns = vec![None; table.columns.len()];
            self.rewrite(&mut table, old.clone(), columns)?;
        } else {
            for index in old.indexes.iter().filter(|index| indexes.contains(&index.oid)) {
                self.work(Work::DropIndexRows { table: old.table_id, index: index.number });
            }
        }
        self.changes_definition(oid, false);
        let refers = |parent: Oid| {
            table.constraints.iter().any(|constraint| {
                matches!(&constraint.kind, ConstraintKind::ForeignKey(key) if key.parent == parent)
            })
        };
        let freed: Vec<Oid> = children_of.into_iter().filter(|parent| !refers(*parent)).collect();
        if freed.contains(&oid) {
            table.referenced_by.retain(|child| *child != oid);
        }
        self.put_relation(table);
        for parent in freed.into_iter().filter(|parent| *parent != oid) {
            if self.catalog.relation(parent).is_some() {
                self.changes_definition(parent, false);
                self.alter(parent, |parent| parent.referenced_by.retain(|child| *child != oid))?;
            }
        }
        Ok(())
    }
}

/// The column keeps its number and its type, so that old rows can still be read.
fn mark_dropped(column: &mut Column) {
    column.dropped = true;
    column.name = format!("........pg.dropped.{}........", column.number);
    column.not_null = false;
    column.default = None;
    column.generated = Generated::No;
    column.owned_sequence = None;
    column.comment = None;
    column.grants = None;
}
