//! Names the object and the cause of a conflict between schema changes.

use catalog::databases::{key_in, own_rows};
use catalog::{Catalog, Descriptor, own_changes};
use planner::plan::Statement;
use protocol::TableId;
use protocol::key::{DESCRIPTOR_TABLE, JOB_TABLE, NAME_TABLE, PREFIX_BYTES, SEQUENCE_TABLE};
use types::{Oid, SqlError};

use crate::execution::ddl::conflicts::is_created;
use crate::execution::ddl::events::name_of;
use crate::execution::environment::StatementEnvironment;
use crate::execution::lock_visibility::stale_schema;
use crate::statistics::conflicts::Finding;

/// The kind and name of an object, such as `view "public.totals"`, even if the transaction has
/// dropped it.
pub fn object_label(catalog: &Catalog, oid: Oid) -> String {
    let committed = own_changes::get(catalog, oid).and_then(|one| one.before.as_deref().cloned());
    let Some(object) = committed.or_else(|| catalog.descriptor(oid)) else {
        return format!("object {oid}");
    };
    let kind = match &object {
        Descriptor::Database(_) => "database",
        Descriptor::Schema(_) => "schema",
        Descriptor::Relation(relation) if relation.sequence.is_some() => "sequence",
        Descriptor::Relation(relation) if relation.view.is_some() => "view",
        Descriptor::Relation(_) => "table",
        Descriptor::Role(_) => "role",
        Descriptor::Type(_) => "type",
        Descriptor::Extension(_) => "extension",
        Descriptor::Routine(routine) => routine.kind_word(),
        Descriptor::Statistics(_) => "statistics object",
        Descriptor::RowSecurity(_) => "the policies of table",
        Descriptor::Operator(_) => "operator",
        Descriptor::Cast(_) => "cast",
        Descriptor::TextSearch(_) => "text search object",
        Descriptor::Collation(_) => "collation",
        Descriptor::Publication(_) => "publication",
        Descriptor::PublicationMember(_) => "publication member",
        Descriptor::Subscription(_) => "subscription",
    };
    format!("{kind} \"{}\"", name_of(catalog, &object))
}

/// The error for a transaction that cannot go on, because another has changed the object `oid`.
pub fn changed_concurrently(catalog: &Catalog, oid: Oid) -> SqlError {
    let cause = if is_created(catalog, oid) { "took the name of" } else { "changed" };
    stale_schema().detail(format!("Another transaction {cause} {}.", object_label(catalog, oid)))
}

/// As [`changed_concurrently`], for a relation, which `sys.conflicts` then names.
pub fn relation_changed(environment: &StatementEnvironment, oid: Oid) -> SqlError {
    let finding = Finding::of_relation(oid, environment.catalog.version);
    environment.session.trace.explained(changed_concurrently(&environment.catalog, oid), finding)
}

/// The error for a statement whose parameters have other types under the catalog `new` than in `plan`,
/// which was made with `old`. It names a changed object, preferably one that the plan lists.
pub fn parameters_changed(plan: &Statement, old: &Catalog, new: &Catalog) -> SqlError {
    let relations = plan.relations.iter().map(|used| used.relation.oid);
    let changed = relations
        .chain(plan.routines.iter().copied())
        .chain(own_changes::changed_by_others(old, new.committed()))
        .find(|oid| old.descriptor(*oid) != new.descriptor(*oid));
    changed.map_or_else(stale_schema, |oid| {
        changed_concurrently(if old.contains(oid) { old } else { new }, oid)
    })
}

/// The DETAIL of a commit that was refused because of a whole relation. `is_locked` says whether the
/// refused transaction has locked it, by DDL or LOCK TABLE.
pub fn describe_relation_conflict(catalog: &Catalog, oid: Oid, is_locked: bool) -> String {
    let object = object_label(catalog, oid);
    match is_locked {
        true => format!(
            "Another transaction used or changed {object}, which this one changes or locks."
        ),
        false => format!("Another transaction changed or locked {object}, which this one uses."),
    }
}

/// The DETAIL of a conflict on `key`, a key of the system table `table`.
pub fn describe_system_key(catalog: &Catalog, table: TableId, key: &[u8]) -> String {
    let oid = key.last_chunk().map_or(0, |oid| Oid::from_be_bytes(*oid));
    let cause = if let Some(member) = member_in(catalog, key) {
        format!("added {} to an extension", object_label(catalog, member))
    } else if table == NAME_TABLE {
        format!("created, renamed or dropped {}", name_label(catalog, key))
    } else if table == DESCRIPTOR_TABLE && own_changes::get(catalog, oid).is_some() {
        format!("changed {}, or made an object depend on it", object_label(catalog, oid))
    } else if table == DESCRIPTOR_TABLE {
        format!("changed or dropped {}, which this one needs", object_label(catalog, oid))
    } else if table == JOB_TABLE {
        format!("ran a background job on {}", object_label(catalog, oid))
    } else if table == SEQUENCE_TABLE && catalog.committed().contains(oid) {
        format!("changed the value of {}", object_label(catalog, oid))
    } else {
        format!("changed the same row of system table {}", table.0)
    };
    format!("Another transaction {cause}.")
}

/// The object whose [`catalog::membership_key`] is `key`.
fn member_in(catalog: &Catalog, key: &[u8]) -> Option<Oid> {
    let member = Oid::from_be_bytes(*key.last_chunk()?);
    (*key_in(catalog.database, catalog::membership_key(member)) == *key).then_some(member)
}

/// Describes the name in a key of the table of names.
fn name_label(catalog: &Catalog, key: &[u8]) -> String {
    let [_, names] = own_rows(catalog.database);
    let entry = key.strip_prefix(&names[..]).or(key.get(PREFIX_BYTES..)).unwrap_or_default();
    let Some(([_kind, parent @ ..], name)) = entry.split_first_chunk::<5>() else {
        return "an object of the same name".to_owned();
    };
    let name = String::from_utf8_lossy(name.split(|byte| *byte == 0).next().unwrap_or(name));
    match Oid::from_be_bytes(*parent) {
        0 => format!("an object named \"{name}\""),
        parent if catalog.schema(parent).is_some() => {
            format!("an object named \"{name}\" in {}", object_label(catalog, parent))
        }
        parent => format!("the same part of {}", object_label(catalog, parent)),
    }
}
