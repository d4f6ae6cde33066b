//! CREATE, ALTER and DROP TRIGGER, and ALTER TABLE … ENABLE and DISABLE TRIGGER.

use catalog::triggers::{
    BEFORE, DEFERRED, DELETE, INSERT, INSTEAD, ROW, TRUNCATE, Trigger, UPDATE,
};
use catalog::{Relation, RelationKind};
use syntax::ast::{
    CreateTrigger, DropObjects, Expr, FiringMode, ObjectReference, RenameObject, TriggerEvent,
    TriggerSelector, TriggerTiming,
};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::dependents::Object;
use crate::display::{self, dotted_name};
use crate::errors::{error, undefined_column, unsupported, without_position};
use crate::inheritance::recursion;
use crate::stored::expressions;
use crate::walk::{self, Place};
use crate::{locks, lookup, privileges, routine_alter};

const INVALID: &str = "42P17";

fn undefined_trigger(name: &str, table: &str) -> SqlError {
    error(
        sqlstate::UNDEFINED_OBJECT,
        format!("trigger \"{name}\" for table \"{table}\" does not exist"),
    )
}

fn kind_bits(create: &CreateTrigger) -> SqlResult<i16> {
    let mut kind = match create.timing {
        TriggerTiming::Before => BEFORE,
        TriggerTiming::After => 0,
        TriggerTiming::InsteadOf => INSTEAD,
    };
    if create.for_each_row {
        kind |= ROW;
    }
    for event in &create.events {
        let bit = match event {
            TriggerEvent::Insert => INSERT,
            TriggerEvent::Delete => DELETE,
            TriggerEvent::Update(_) => UPDATE,
            TriggerEvent::Truncate => TRUNCATE,
        };
        if kind & bit != 0 {
            return Err(error(sqlstate::SYNTAX_ERROR, "duplicate trigger events specified"));
        }
        kind |= bit;
    }
    if kind & (ROW | TRUNCATE) == ROW | TRUNCATE {
        return Err(unsupported("TRUNCATE FOR EACH ROW triggers are not supported"));
    }
    if kind & INSTEAD != 0 {
        let columns = |event: &TriggerEvent| matches!(event, TriggerEvent::Update(names) if !names.is_empty());
        if kind & ROW == 0 {
            return Err(unsupported("INSTEAD OF triggers must be FOR EACH ROW"));
        }
        if create.when.is_some() {
            return Err(unsupported("INSTEAD OF triggers cannot have WHEN conditions"));
        }
        if create.events.iter().any(columns) {
            return Err(unsupported("INSTEAD OF triggers cannot have column lists"));
        }
    }
    if create.initially_deferred {
        kind |= DEFERRED;
    }
    Ok(kind)
}

/// The position of the first reference to `record` (`old` or `new`) in a WHEN condition.
fn find_reference(when: &Expr, record: &str) -> Option<u32> {
    let mut found = None;
    walk::expression(&mut when.clone(), &mut |place| {
        if let Place::Expr(Expr::ColumnRef(reference)) = place
            && reference.fields.first().is_some_and(|first| first == record)
        {
            found.get_or_insert(reference.location);
        }
    });
    found
}

fn check_when(when: &Expr, kind: i16) -> SqlResult<()> {
    let (old, new) = (find_reference(when, "old"), find_reference(when, "new"));
    let rules = [
        (kind & ROW == 0, old.into_iter().chain(new).min(), "statement", "column"),
        (kind & INSERT != 0, old, "INSERT", "OLD"),
        (kind & DELETE != 0, new, "DELETE", "NEW"),
    ];
    for (holds, place, whose, values) in rules {
        if let (true, Some(place)) = (holds, place) {
            return Err(error(
                INVALID,
                format!("{whose} trigger's WHEN condition cannot reference {values} values"),
            )
            .at(place));
        }
    }
    Ok(())
}

fn partitioned_table_error(relation: &Relation, message: &str) -> SqlResult<()> {
    let detail = format!("\"{}\" is a partitioned table.", relation.name);
    Err(unsupported(message).detail(detail))
}

fn require_trigger_privilege(scope: &Scope<'_>, relation: &Relation) -> SqlResult<()> {
    let grants = relation.grants.as_deref();
    if privileges::has_privilege(scope.catalog(), grants, relation.owner, 't', scope.role()) {
        return Ok(());
    }
    let message = format!("permission denied for table {}", relation.name);
    Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message))
}

pub(crate) fn create_trigger(ddl: &mut DdlContext<'_>, create: &CreateTrigger) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE TRIGGER");
    let relation =
        lookup::resolve_relation(ddl.scope(), &create.table).map_err(without_position)?;
    let wrong = |what: &str, detail: &str| {
        let message = format!("\"{}\" is a {what}", relation.name);
        Err(error(sqlstate::WRONG_OBJECT_TYPE, message).detail(detail))
    };
    let instead = create.timing == TriggerTiming::InsteadOf;
    match relation.kind {
        RelationKind::Table if instead => {
            return wrong("table", "Tables cannot have INSTEAD OF triggers.");
        }
        RelationKind::Table => {}
        RelationKind::View if !instead && create.for_each_row => {
            return wrong("view", "Views cannot have row-level BEFORE or AFTER triggers.");
        }
        RelationKind::View if create.events.contains(&TriggerEvent::Truncate) => {
            return wrong("view", "Views cannot have TRUNCATE triggers.");
        }
        RelationKind::View if !create.transitions.is_empty() => {
            return wrong("view", "Triggers on views cannot have transition tables.");
        }
        RelationKind::View => {}
        _ => {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("relation \"{}\" cannot have triggers", relation.name),
            ));
        }
    }
    let kind = kind_bits(create)?;
    require_trigger_privilege(ddl.scope(), &relation)?;
    // Each partition gets a copy of a row trigger.
    let partitions = locks::partition_tree(ddl.catalog(), &relation).into_iter().skip(1);
    for partition in partitions.filter(|_| create.for_each_row) {
        require_trigger_privilege(
            ddl.scope(),
            &*lookup::relation_by_oid(ddl.catalog(), partition)?,
        )?;
    }
    if relation.is_partitioned() && create.for_each_row && !create.transitions.is_empty() {
        let message = "ROW triggers with transition tables are not supported on partitioned tables";
        return partitioned_table_error(&relation, message);
    }
    if relation.parents().next().is_some() && create.for_each_row && !create.transitions.is_empty()
    {
        let kind = if relation.partition.is_some() { "partitions" } else { "inheritance children" };
        return Err(unsupported(format!(
            "ROW triggers with transition tables are not supported on {kind}"
        )));
    }
    if create.constraint && create.or_replace {
        return Err(unsupported("CREATE OR REPLACE CONSTRAINT TRIGGER is not supported"));
    }
    let mut trigger = build_trigger(ddl.scope(), create, &relation, kind)?;
    let before = relation.triggers.iter().find(|known| known.name == create.name).cloned();
    match &before {
        Some(_) if !create.or_replace => {
            return Err(error(
                sqlstate::DUPLICATE_OBJECT,
                format!(
                    "trigger \"{}\" for relation \"{}\" already exists",
                    create.name, relation.name
                ),
            ));
        }
        Some(before) if before.constraint || relation.parent_object(before.oid).is_some() => {
            let kind = if before.constraint { "a constraint" } else { "an internal or a child" };
            let (name, table) = (&before.name, &relation.name);
            return Err(error(
                sqlstate::DUPLICATE_OBJECT,
                format!("trigger \"{name}\" for relation \"{table}\" is {kind} trigger"),
            ));
        }
        Some(before) => (trigger.oid, trigger.comment) = (before.oid, before.comment.clone()),
        None => trigger.oid = ddl.allocate_oid_in(relation.schema)?,
    }
    if create.or_replace {
        remove_replaced(ddl, &relation, &trigger)?;
    }
    let relation = lookup::relation_by_oid(ddl.catalog(), relation.oid)?;
    ddl.update_relation(relation.oid, |relation| {
        relation.triggers.push(trigger);
        // Triggers fire in the order of their names.
        relation.triggers.sort_by(|a, b| a.name.cmp(&b.name));
    })?;
    ddl.effects_mut().record_schema_change(relation.oid, Rows::Unaffected);
    recursion::propagate_new_objects(ddl, &relation)
}

/// Removes the existing triggers that the trigger `new` replaces. They are removed from the table
/// `root` and from its partitions.
fn remove_replaced(ddl: &mut DdlContext<'_>, root: &Relation, new: &Trigger) -> SqlResult<()> {
    for oid in locks::partition_tree(ddl.catalog(), root) {
        let table = lookup::relation_by_oid(ddl.catalog(), oid)?;
        let Some(old) = table.triggers.iter().find(|old| old.name == new.name) else {
            continue;
        };
        if oid != root.oid && new.kind & ROW == 0 && table.parent_object(old.oid).is_none() {
            continue;
        }
        ddl.update_relation(oid, |table| {
            table.triggers.retain(|one| one.oid != old.oid);
            if let Some(link) = &mut table.partition {
                link.inherited.retain(|(own, _)| *own != old.oid);
            }
        })?;
        ddl.effects_mut().record_schema_change(oid, Rows::Unaffected);
    }
    Ok(())
}

fn build_trigger(
    scope: &Scope<'_>,
    create: &CreateTrigger,
    relation: &Relation,
    kind: i16,
) -> SqlResult<Trigger> {
    let function = resolve_function(scope, create)?;
    let mut columns = Vec::new();
    for event in &create.events {
        let TriggerEvent::Update(names) = event else { continue };
        for name in names {
            let column =
                relation.column(name).ok_or_else(|| undefined_column(name, &relation.name))?;
            if columns.contains(&column.number) {
                return Err(error(
                    sqlstate::DUPLICATE_COLUMN,
                    format!("column \"{name}\" specified more than once"),
                ));
            }
            columns.push(column.number);
        }
    }
    if let Some(when) = &create.when {
        check_when(when, kind)?;
    }
    let (mut old_table, mut new_table) = (None, None);
    if kind & TRUNCATE != 0 && !create.transitions.is_empty() {
        return Err(unsupported("TRUNCATE triggers with transition tables are not supported"));
    }
    for (is_new, is_table, name) in &create.transitions {
        if !is_table {
            return Err(unsupported(
                "ROW variable naming in the REFERENCING clause is not supported",
            )
            .hint("Use OLD TABLE or NEW TABLE for naming transition tables."));
        }
        let events = (kind & (INSERT | DELETE | UPDATE)).count_ones();
        if kind & BEFORE != 0 {
            return Err(error(
                INVALID,
                "transition table name can only be specified for an AFTER trigger",
            ));
        }
        if events > 1 {
            return Err(unsupported(
                "transition tables cannot be specified for triggers with more than one event",
            ));
        }
        if !columns.is_empty() {
            return Err(unsupported(
                "transition tables cannot be specified for triggers with column lists",
            ));
        }
        let (word, allowed) = match is_new {
            true => {
                ("NEW TABLE can only be specified for an INSERT or UPDATE trigger", INSERT | UPDATE)
            }
            false => {
                ("OLD TABLE can only be specified for a DELETE or UPDATE trigger", DELETE | UPDATE)
            }
        };
        if kind & allowed == 0 {
            return Err(error(INVALID, word));
        }
        *(if *is_new { &mut new_table } else { &mut old_table }) = Some(name.clone());
    }
    if old_table.is_some() && old_table == new_table {
        let message = "OLD TABLE name and NEW TABLE name cannot be the same";
        return Err(error(INVALID, message));
    }
    Ok(Trigger {
        oid: 0,
        name: create.name.clone(),
        function,
        kind,
        columns,
        when: create
            .when
            .as_ref()
            .map(|when| {
                expressions::bind_trigger_condition(scope, relation, when, kind & BEFORE != 0)
            })
            .transpose()?,
        arguments: create.arguments.clone(),
        enabled: 'O',
        constraint: create.constraint,
        deferrable: create.deferrable,
        other_table: match &create.referenced_table {
            Some(name) => {
                let other = lookup::resolve_relation(scope, name).map_err(without_position)?;
                require_trigger_privilege(scope, &other)?;
                other.oid
            }
            None => 0,
        },
        old_table,
        new_table,
        comment: None,
    })
}

fn resolve_function(scope: &Scope<'_>, create: &CreateTrigger) -> SqlResult<Oid> {
    let name = &create.function;
    privileges::check_schema_usage(scope, name.schema())?;
    let mut found = routine_alter::user_defined_candidates(scope, name.schema(), name.name());
    let extension = functions::extensions::of_function_name(name.name());
    let is_in = |schema: &str| {
        schema == "pg_catalog"
            || extension
                .is_some_and(|extension| scope.environment().has_extension(schema, extension))
    };
    if name.schema().is_none_or(is_in)
        && functions::extensions::is_usable(scope.catalog(), extension)
    {
        let built_in = functions::tables::functions_named(name.name());
        found.extend(built_in.iter().copied().map(functions::FunctionRef::BuiltIn));
    }
    let Some(function) = found.iter().find(|function| function.arguments.is_empty()) else {
        return Err(error(
            sqlstate::UNDEFINED_FUNCTION,
            format!("function {}() does not exist", dotted_name(name)),
        ));
    };
    if function.result != oid::TRIGGER {
        return Err(error(
            INVALID,
            format!("function {} must return type trigger", dotted_name(name)),
        ));
    }
    if let Some(routine) = scope.catalog().routine(function.oid) {
        catalog::privileges::check_routine(scope.catalog(), scope.role(), routine)?;
    }
    Ok(function.oid)
}

/// Resolves the target of DROP TRIGGER; `None` if IF EXISTS skips it.
pub(crate) fn resolve_drop_target(
    ddl: &mut DdlContext<'_>,
    drop: &DropObjects,
    reference: &ObjectReference,
) -> SqlResult<Option<Object>> {
    let ObjectReference::OnTable { name, table } = reference else {
        return Err(unsupported("objects of this kind are not supported"));
    };
    let relation = match lookup::resolve_relation(ddl.scope(), table) {
        Ok(relation) => relation,
        Err(failure) if drop.if_exists => {
            let message = failure.message().to_owned();
            ddl.effects_mut()
                .notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
            return Ok(None);
        }
        Err(failure) => return Err(failure),
    };
    privileges::require_relation_owner(ddl.scope(), &relation)?;
    match relation.triggers.iter().find(|trigger| trigger.name == *name) {
        Some(trigger) => {
            require_not_inherited(ddl.scope(), &relation, trigger.oid)?;
            Ok(Some(Object::Trigger(relation.oid, trigger.oid)))
        }
        None if drop.if_exists => {
            let message = undefined_trigger(name, &dotted_name(table)).message().to_owned();
            ddl.effects_mut().notice(
                sqlstate::SUCCESSFUL_COMPLETION,
                message.replace("for table", "for relation") + ", skipping",
            );
            Ok(None)
        }
        None => Err(undefined_trigger(name, &dotted_name(table))),
    }
}

/// Rejects dropping a trigger that a partition inherits from its parent.
fn require_not_inherited(scope: &Scope<'_>, partition: &Relation, trigger: Oid) -> SqlResult<()> {
    let Some(of) = &partition.partition else { return Ok(()) };
    let Some((_, above)) = of.inherited.iter().find(|(own, _)| *own == trigger) else {
        return Ok(());
    };
    let above = display::describe_object(scope, Object::Trigger(of.parent, *above));
    let own = display::describe_object(scope, Object::Trigger(partition.oid, trigger));
    Err(error(
        sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
        format!("cannot drop {own} because {above} requires it"),
    )
    .hint(format!("You can drop {above} instead.")))
}

pub(crate) fn rename_trigger(ddl: &mut DdlContext<'_>, rename: &RenameObject) -> SqlResult<()> {
    let ObjectReference::OnTable { name, table } = &rename.object else {
        return Err(unsupported("objects of this kind cannot be renamed"));
    };
    let relation = lookup::resolve_relation(ddl.scope(), table)?;
    privileges::require_relation_owner(ddl.scope(), &relation)?;
    let trigger = relation
        .triggers
        .iter()
        .find(|trigger| trigger.name == *name)
        .ok_or_else(|| undefined_trigger(name, &relation.name))?;
    if relation.parent_object(trigger.oid).is_some() {
        let message = format!("cannot rename trigger \"{name}\" on table \"{}\"", relation.name);
        return Err(
            unsupported(message).hint("Rename the trigger on the partitioned table instead.")
        );
    }
    rename_trigger_tree(ddl, &relation, trigger.oid, &rename.new_name)
}

/// Renames a trigger and its copies on partitions.
fn rename_trigger_tree(
    ddl: &mut DdlContext<'_>,
    relation: &Relation,
    oid: Oid,
    new: &str,
) -> SqlResult<()> {
    limits::check();
    for partition in &relation.partitions {
        let partition = lookup::relation_by_oid(ddl.catalog(), *partition)?;
        if let Some(copy) = partition.child_object(oid) {
            rename_trigger_tree(ddl, &partition, copy, new)?;
        }
    }
    if relation.triggers.iter().any(|trigger| trigger.name == new && trigger.oid != oid) {
        return Err(error(
            sqlstate::DUPLICATE_OBJECT,
            format!("trigger \"{new}\" for relation \"{}\" already exists", relation.name),
        ));
    }
    ddl.update_relation(relation.oid, |relation| {
        for trigger in relation.triggers.iter_mut().filter(|trigger| trigger.oid == oid) {
            new.clone_into(&mut trigger.name);
        }
        relation.triggers.sort_by(|a, b| a.name.cmp(&b.name));
    })?;
    ddl.effects_mut().record_schema_change(relation.oid, Rows::Unaffected);
    Ok(())
}

/// Enables or disables the foreign keys of one table. A request to disable them has no effect
/// unless the current role is a superuser. PostgreSQL also requires one, because it enforces
/// foreign keys with internal triggers.
pub(crate) fn set_foreign_keys_disabled(
    ddl: &mut DdlContext<'_>,
    table: Oid,
    disabled: bool,
) -> SqlResult<()> {
    if disabled && !privileges::is_superuser(ddl.scope()) {
        return Ok(());
    }
    ddl.effects_mut().record_schema_change(table, Rows::Unaffected);
    ddl.update_relation(table, |table| table.foreign_keys_disabled = disabled)
}

/// ALTER TABLE … ENABLE and DISABLE TRIGGER.
pub(crate) fn set_firing_mode(
    ddl: &mut DdlContext<'_>,
    oid: Oid,
    mode: FiringMode,
    target: &TriggerSelector,
) -> SqlResult<()> {
    let enabled = match mode {
        FiringMode::Enable => 'O',
        FiringMode::EnableAlways => 'A',
        FiringMode::EnableReplica => 'R',
        FiringMode::Disable => 'D',
    };
    let relation = lookup::relation_by_oid(ddl.catalog(), oid)?;
    if relation.kind == RelationKind::View {
        let word = match mode {
            FiringMode::Disable => "DISABLE",
            FiringMode::EnableAlways => "ENABLE ALWAYS",
            FiringMode::EnableReplica => "ENABLE REPLICA",
            FiringMode::Enable => "ENABLE",
        };
        let whose = match target {
            TriggerSelector::Name(_) => "",
            TriggerSelector::All => " ALL",
            TriggerSelector::User => " USER",
        };
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!(
                "ALTER action {word} TRIGGER{whose} cannot be performed on relation \"{}\"",
                relation.name
            ),
        )
        .detail("This operation is not supported for views."));
    }
    if let TriggerSelector::Name(name) = target
        && !relation.triggers.iter().any(|trigger| trigger.name == *name)
    {
        return Err(undefined_trigger(name, &relation.name));
    }
    if matches!(target, TriggerSelector::All) {
        set_foreign_keys_disabled(ddl, oid, enabled == 'D')?;
    }
    ddl.update_relation(oid, |relation| {
        for trigger in &mut relation.triggers {
            let is_selected = match target {
                TriggerSelector::Name(name) => trigger.name == *name,
                TriggerSelector::All | TriggerSelector::User => true,
            };
            if is_selected {
                trigger.enabled = enabled;
            }
        }
    })
}
