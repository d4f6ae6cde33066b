//! Logs DDL, changes of roles and privileges, and the other utility statements.

use std::collections::BTreeSet;
use std::sync::Arc;

use audit::{Class, Event, Object};
use catalog::privileges::kind_word;
use catalog::{Catalog, Descriptor, DescriptorChange};
use ddl::{DdlEffects, RowWork};
use syntax::ast::{AlterTableAction, Statement};
use types::{Oid, SqlResult};

use super::Auditor;
use super::trail::{Action, Writer, masked};
use crate::execution::ddl::events;

fn kind_of(object: &Descriptor) -> &'static str {
    match object {
        Descriptor::Relation(relation) => kind_word(relation.kind),
        Descriptor::Database(_) => "database",
        Descriptor::Schema(_) => "schema",
        Descriptor::Role(_) => "role",
        Descriptor::Subscription(_) => "subscription",
        Descriptor::Extension(_) => "extension",
        Descriptor::Type(_) => "type",
        Descriptor::Routine(_) => "function",
        Descriptor::Statistics(_) => "statistics object",
        Descriptor::Operator(_) => "operator",
        Descriptor::TextSearch(_) => "text search object",
        Descriptor::Collation(_) => "collation",
        Descriptor::Publication(_) => "publication",
        Descriptor::PublicationMember(_) => "publication member",
        Descriptor::Cast(_) => "cast",
        Descriptor::RowSecurity(_) => "row security",
    }
}

/// The table or database whose rows DDL reads, possibly without changing its definition.
fn source_of(work: &RowWork) -> Option<Oid> {
    match work {
        RowWork::BuildIndex { table, .. }
        | RowWork::ValidateCheck { table, .. }
        | RowWork::ValidateNotNull { table, .. }
        | RowWork::ValidateDomain { table, .. }
        | RowWork::ValidateForeignKey { table, .. }
        | RowWork::ValidateDetached { table, .. }
        | RowWork::ValidateExclusion { table, .. }
        | RowWork::ValidatePartition { table, .. } => Some(*table),
        RowWork::Rewrite { old, .. } | RowWork::RewriteComposites { old, .. } => Some(old.oid),
        RowWork::FillDatabase { template, .. } => Some(*template),
        // The query of `Populate` is logged as a plan.
        RowWork::Populate { .. }
        | RowWork::DropRows { .. }
        | RowWork::DropIndexRows { .. }
        | RowWork::FreshTable { .. }
        | RowWork::EmptyDatabase { .. }
        | RowWork::RunExtensionScript(_)
        | RowWork::SetSequence { .. }
        | RowWork::AlterLargeObject { .. } => None,
    }
}

/// The existing objects that DDL reads or refers to without changing them.
fn used_objects(catalog: &Catalog, effects: &DdlEffects) -> Vec<Descriptor> {
    let mut used: BTreeSet<Oid> = effects.work.iter().filter_map(source_of).collect();
    used.extend(effects.changes.iter().filter_map(|change| match change {
        DescriptorChange::Put(Descriptor::RowSecurity(security)) => Some(security.table),
        DescriptorChange::Put(Descriptor::Statistics(statistics)) => Some(statistics.table),
        DescriptorChange::Put(Descriptor::PublicationMember(member)) => Some(member.object),
        DescriptorChange::Put(_) | DescriptorChange::Remove(_) => None,
    }));
    for change in &effects.changes {
        used.remove(&change.oid());
    }
    used.into_iter().filter_map(|oid| catalog.descriptor(oid)).collect()
}

fn changed_objects(catalog: &Catalog, effects: &DdlEffects, is_truncation: bool) -> Vec<Object> {
    let object = |descriptor: &Descriptor, access| Object {
        kind: kind_of(descriptor),
        name: events::name_of(catalog, descriptor),
        access,
    };
    let changed = effects.changes.iter().filter_map(|change| match change {
        DescriptorChange::Remove(oid) => Some(object(&catalog.descriptor(*oid)?, "drop")),
        DescriptorChange::Put(new) if is_truncation => Some(object(new, "truncate")),
        DescriptorChange::Put(new) => {
            let is_new = catalog.descriptor(new.oid()).is_none();
            Some(object(new, if is_new { "create" } else { "alter" }))
        }
    });
    changed.collect()
}

/// The classes that select a DDL statement. Its line has the first.
fn ddl_classes(statement: &Statement, effects: &DdlEffects) -> &'static [Class] {
    const BOTH: &[Class] = &[Class::Role, Class::Ddl];
    let changes_owner = |action: &_| matches!(action, AlterTableAction::OwnerTo(_));
    let is_grant = |element: &_| matches!(element, Statement::Grant(_));
    match statement {
        Statement::Truncate(_) => &[Class::Write],
        Statement::Grant(_) | Statement::AlterDefaultPrivileges(_) => &[Class::Role],
        Statement::DropOwned(_) | Statement::ReassignOwned(_) | Statement::AlterOwner(_) => BOTH,
        Statement::AlterTable(alter) if alter.actions.iter().any(changes_owner) => BOTH,
        Statement::CreateSchema(schema) if schema.elements.iter().any(is_grant) => BOTH,
        _ if events::is_about_roles(statement, effects) => &[Class::Role],
        _ => &[Class::Ddl],
    }
}

impl Auditor<'_> {
    /// Writes the line of a command. The client's own command is logged once although it may be
    /// retried. Those of functions are logged each time, because their order matters.
    fn command(&self, mut writer: Writer<'_>, event: Event<'_>) -> SqlResult<()> {
        let action = (!event.nested).then_some(Action::Statement(event.class as u8));
        match action.is_some_and(|action| writer.has_logged(action)) {
            true => Ok(()),
            false => writer.write(event, action),
        }
    }

    /// Logs a utility statement that is about to run. DDL is logged by [`Auditor::ddl`], once its
    /// objects are known.
    pub fn utility(&self, statement: &Statement, text: &Arc<str>) -> SqlResult<()> {
        let mut writer = self.trail.writer(self.services);
        let class = match statement {
            _ if ddl::is_ddl(statement) => {
                writer.state.nested_ddl = self.is_nested.then(|| Arc::clone(text));
                return Ok(());
            }
            Statement::Do(_) => Class::Function,
            Statement::Set(_) => Class::MiscSet,
            _ => Class::Misc,
        };
        if !self.wants(class) {
            return Ok(());
        }
        let own =
            if self.is_nested { masked(text) } else { writer.masked_text().map(str::to_owned) };
        let words =
            own.as_deref().unwrap_or_default().split(|letter: char| !letter.is_alphabetic());
        let command = words.map(str::to_ascii_uppercase).next().unwrap_or_default();
        self.command(writer, Event { statement: own.as_deref(), ..self.event(class, &command) })
    }

    /// Logs DDL that is about to be applied: by its class, or because it changes an audited table.
    pub fn ddl(
        &self,
        catalog: &Arc<Catalog>,
        statement: &Statement,
        effects: &DdlEffects,
    ) -> SqlResult<()> {
        let (mut writer, classes) = (self.writer(catalog), ddl_classes(statement, effects));
        let nested_text = writer.state.nested_ddl.take();
        for work in &effects.work {
            if let RowWork::Rewrite { old, .. } | RowWork::RewriteComposites { old, .. } = work {
                writer.state.note(Action::Announced { oid: old.oid, privilege: 'a' });
            }
        }
        let used = used_objects(catalog, effects);
        let oids = effects
            .changes
            .iter()
            .map(DescriptorChange::oid)
            .chain(used.iter().map(Descriptor::oid));
        let mut tables = oids.filter_map(|oid| catalog.relation(oid));
        if !classes.iter().any(|class| self.wants(*class))
            && !tables.any(|table| self.is_audited(&mut writer, catalog, table))
        {
            return Ok(());
        }
        let mut objects =
            changed_objects(catalog, effects, matches!(statement, Statement::Truncate(_)));
        objects.extend(used.iter().map(|one| Object {
            kind: kind_of(one),
            name: events::name_of(catalog, one),
            access: "use",
        }));
        let (own, detail) =
            (nested_text.as_deref().and_then(masked), events::describe_all(catalog, effects));
        let event = Event {
            objects: &objects,
            statement: own.as_deref(),
            nested: nested_text.is_some(),
            detail: Some(detail.as_str()).filter(|detail| !detail.is_empty()),
            ..self.event(classes[0], &effects.tag)
        };
        self.command(writer, event)
    }

    /// Logs that a replication slot is about to be created or dropped. That is not transactional.
    pub fn slot(&self, name: &str, is_created: bool) -> SqlResult<()> {
        if !self.wants(Class::Ddl) {
            return Ok(());
        }
        let (command, access) = match is_created {
            true => ("CREATE_REPLICATION_SLOT", "create"),
            false => ("DROP_REPLICATION_SLOT", "drop"),
        };
        let name = name[..name.floor_char_boundary(63)].to_owned();
        let objects = &[Object { kind: "replication slot", name, access }];
        let event = Event { objects, ..self.event(Class::Ddl, command) };
        self.trail.writer(self.services).write_outside_transaction(event)
    }
}
