//! Records DDL in the event log, and shows the log as `sys.events`.
//!
//! A DDL statement writes its event in its own transaction, so both commit or roll back together.
//! The event's text is built from the changed descriptors. It never includes the statement's text,
//! which may hold passwords and other secrets.

use catalog::privileges::{has_privileges_of, reads_all_statistics};
use catalog::{Catalog, Descriptor, DescriptorChange, Relation, Role};
use ddl::{DdlEffects, RowWork};
use syntax::ast::Statement;
use types::{Datum, Oid, Row, SqlResult};

use crate::errors;
use crate::execution::ddl::job_record::Job;
use crate::execution::environment::StatementEnvironment;
use crate::services::events::{Author, Event, Log};

/// The `sys.events` entry of a DDL statement lists at most this many objects by name, and gives
/// only the number of the others.
const NAMED_OBJECTS: usize = 10;

/// Writes a `sys.events` entry for a DDL statement, in the statement's own transaction. No entry is
/// written if the statement changes nothing, or only temporary objects. If the statement starts a
/// background `job`, the entry's key is derived from the job, so that a failed job can [`retract`]
/// the entry.
pub fn record(
    environment: &StatementEnvironment,
    statement: &Statement,
    effects: &DdlEffects,
    job: Option<&Job>,
) -> SqlResult<()> {
    let (services, catalog) = (&environment.services, &*environment.catalog);
    // The statement that started an extension's script has one entry for all of it.
    if environment.session.extension_script.lock().is_some() {
        return Ok(());
    }
    let objects = describe_all(catalog, effects);
    if objects.is_empty() {
        return Ok(());
    }
    let (happened_at, unique) = match job {
        Some(job) => (job.created_at, job.relation.into()),
        None => (services.now(), rand::random()),
    };
    let role = environment.role.oid();
    let database = catalog.own_database().map(|database| database.name.clone());
    let event = Event {
        happened_at,
        kind: if is_about_roles(statement, effects) { "role" } else { "ddl" }.to_owned(),
        node: Some(services.node.number()),
        author: Some(Author {
            role,
            role_name: role_name(catalog, role),
            database_name: database.unwrap_or_default(),
        }),
        description: format!("{} {objects}", effects.tag),
    };
    environment.transaction.write(Log::Definitions.insertion(event, unique))
}

/// Lists the first few permanent objects that a statement changes, each with its changes.
pub fn describe_all(catalog: &Catalog, effects: &DdlEffects) -> String {
    let described = [describe(catalog, &effects.changes), describe_large_objects(&effects.work)];
    Vec::from_iter(described.into_iter().flatten()).join(", ")
}

pub fn is_about_roles(statement: &Statement, effects: &DdlEffects) -> bool {
    matches!(
        statement,
        Statement::CreateRole(_)
            | Statement::AlterRole(_)
            | Statement::AlterRoleSetting(_)
            | Statement::DropRole(_)
            | Statement::GrantRole(_)
    ) || effects.tag == "ALTER ROLE"
}

/// Deletes the `sys.events` entry of a DDL statement whose background job has failed. The deletion
/// is part of the transaction that undoes the statement.
pub fn retract(environment: &StatementEnvironment, job: &Job) -> SqlResult<()> {
    environment.transaction.write(Log::Definitions.deletion(job.created_at, job.relation.into()))
}

/// The rows of `sys.events` that the current role may see. Cluster events are visible to all roles.
/// To see the event of a DDL statement, a role needs the privileges of the role that ran the
/// statement, or those of `pg_read_all_stats`.
pub fn visible_rows(environment: &StatementEnvironment) -> SqlResult<Vec<Row>> {
    let (services, catalog) = (&environment.services, &*environment.catalog);
    let tau = environment.transaction.tau_start().max(services.storage.watermark());
    environment.transaction.note_unlisted_read();
    let mut events = Vec::new();
    for log in Log::ALL {
        events
            .extend(log.read(&*services.storage, tau, services.now()).map_err(errors::from_read)?);
    }
    let role = environment.role.oid();
    if !reads_all_statistics(catalog, role) {
        let may_see = |author: &Author| has_privileges_of(catalog, role, author.role);
        events.retain(|event| event.author.as_ref().is_none_or(may_see));
    }
    events.sort_by_key(|event| event.happened_at);
    Ok(events.into_iter().map(row).collect())
}

fn row(event: Event) -> Row {
    let (role, database) = event.author.map_or((Datum::Null, Datum::Null), |author| {
        (Datum::text(author.role_name), Datum::text(author.database_name))
    });
    vec![
        Datum::TimestampTz(event.happened_at),
        Datum::text(event.kind),
        event.node.map_or(Datum::Null, |node| Datum::Int8(node.into())),
        role,
        database,
        Datum::text(event.description),
    ]
}

/// Lists the permanent objects that change, each with its changes. `None` if there are none.
fn describe(catalog: &Catalog, changes: &[DescriptorChange]) -> Option<String> {
    let (mut objects, mut unnamed) = (Vec::new(), 0);
    for change in changes {
        let (oid, after) = match change {
            DescriptorChange::Put(descriptor) => (descriptor.oid(), Some(descriptor)),
            DescriptorChange::Remove(oid) => (*oid, None),
        };
        if objects.len() == NAMED_OBJECTS {
            unnamed += 1;
            continue;
        }
        let before = catalog.descriptor(oid);
        let Some(object) = after.or(before.as_ref()) else { continue };
        if is_temporary(catalog, object) {
            continue;
        }
        let name = name_of(catalog, object);
        let mut details = match (&before, after) {
            (Some(Descriptor::Relation(old)), Some(Descriptor::Relation(new))) => {
                relation_changes(old, new)
            }
            (Some(Descriptor::Role(old)), Some(Descriptor::Role(new))) => {
                role_changes(catalog, Some(old), new)
            }
            (None, Some(Descriptor::Role(new))) => role_changes(catalog, None, new),
            _ => Vec::new(),
        };
        let old_name = before.as_ref().map(|before| name_of(catalog, before));
        details.extend(old_name.filter(|old| *old != name).map(|old| format!("was {old}")));
        // List updated objects after created and dropped ones, because an update is often only a
        // side effect. For example, creating or dropping an object also updates the objects that
        // refer to it.
        let is_updated = before.is_some() && after.is_some();
        objects.push(match details.is_empty() {
            true => (is_updated, name),
            false => (is_updated, format!("{name} ({})", details.join(", "))),
        });
    }
    let is_side_effect = |(is_updated, text): &(bool, String)| *is_updated && !text.ends_with(')');
    if !objects.iter().all(is_side_effect) {
        objects.retain(|object| !is_side_effect(object));
    }
    objects.sort_by_key(|(is_updated, _)| *is_updated);
    let mut names: Vec<String> = objects.into_iter().map(|(_, text)| text).collect();
    names.dedup();
    names.extend((unnamed > 0).then(|| format!("and {unnamed} more")));
    (!names.is_empty()).then(|| names.join(", "))
}

/// Lists the large objects whose owner, privileges or comment change, or that are dropped.
fn describe_large_objects(work: &[RowWork]) -> Option<String> {
    let mut changed = work.iter().filter_map(|work| {
        let RowWork::AlterLargeObject { old, .. } = work else { return None };
        Some(format!("large object {}", old.oid))
    });
    let mut names: Vec<String> = changed.by_ref().take(NAMED_OBJECTS).collect();
    let unnamed = changed.count();
    names.extend((unnamed > 0).then(|| format!("and {unnamed} more")));
    (!names.is_empty()).then(|| names.join(", "))
}

fn is_temporary(catalog: &Catalog, object: &Descriptor) -> bool {
    let is_on_temporary_table = matches!(object, Descriptor::RowSecurity(security)
        if catalog.relation(security.table).is_some_and(|table| table.is_temporary()));
    object.is_temporary() || is_on_temporary_table
}

fn role_name(catalog: &Catalog, role: Oid) -> String {
    catalog.role(role).map_or_else(|| role.to_string(), |role| role.name.clone())
}

pub fn name_of(catalog: &Catalog, object: &Descriptor) -> String {
    let qualified = |schema: Oid, name: &str| match catalog.schema(schema) {
        Some(schema) => catalog::qualified(&schema.name, name),
        None => name.to_owned(),
    };
    match object {
        Descriptor::Database(database) => database.name.clone(),
        Descriptor::Schema(schema) => schema.name.clone(),
        Descriptor::Role(role) => role.name.clone(),
        Descriptor::Subscription(subscription) => subscription.name.clone(),
        Descriptor::Extension(extension) => extension.name.clone(),
        Descriptor::Relation(relation) => qualified(relation.schema, &relation.name),
        Descriptor::Type(user_type) => qualified(user_type.schema, &user_type.name),
        Descriptor::Routine(routine) => qualified(routine.schema, &routine.name),
        Descriptor::Statistics(statistics) => qualified(statistics.schema, &statistics.name),
        Descriptor::Operator(operator) => qualified(operator.schema, &operator.name),
        Descriptor::TextSearch(object) => qualified(object.schema, &object.name),
        Descriptor::Collation(collation) => qualified(collation.schema, &collation.name),
        Descriptor::Publication(publication) => publication.name.clone(),
        Descriptor::PublicationMember(member) => {
            let of = [member.object, member.publication].map(|oid| catalog.descriptor(oid));
            let names: Vec<String> = of.iter().flatten().map(|one| name_of(catalog, one)).collect();
            names.join(" in publication ")
        }
        Descriptor::Cast(cast) => format!("from type {} to type {}", cast.source, cast.target),
        Descriptor::RowSecurity(security) => catalog
            .relation(security.table)
            .map_or_else(String::new, |table| qualified(table.schema, &table.name)),
    }
}

/// The columns, indexes, constraints and triggers that are added or dropped.
fn relation_changes(old: &Relation, new: &Relation) -> Vec<String> {
    fn parts(relation: &Relation) -> Vec<(&str, &str)> {
        (relation.live_columns().map(|column| ("column", &*column.name)))
            .chain(relation.indexes.iter().map(|index| ("index", &*index.name)))
            .chain(relation.constraints.iter().map(|one| ("constraint", &*one.name)))
            .chain(relation.triggers.iter().map(|trigger| ("trigger", &*trigger.name)))
            .collect()
    }
    let (old, new) = (parts(old), parts(new));
    let dropped = old.iter().filter(|part| !new.contains(part));
    let added = new.iter().filter(|part| !old.contains(part));
    (dropped.map(|(kind, name)| format!("dropped {kind} {name}")))
        .chain(added.map(|(kind, name)| format!("added {kind} {name}")))
        .collect()
}

/// Describes the changes to a role's attributes and memberships. A password change is reported
/// without the password.
fn role_changes(catalog: &Catalog, old: Option<&Role>, new: &Role) -> Vec<String> {
    let attributes = |role: &Role| {
        [
            ("SUPERUSER", role.superuser),
            ("CREATEROLE", role.create_role),
            ("CREATEDB", role.create_database),
            ("LOGIN", role.login),
            ("REPLICATION", role.replication),
            ("BYPASSRLS", role.bypass_row_security),
        ]
    };
    let mut changes = Vec::new();
    for (at, (name, is_set)) in attributes(new).into_iter().enumerate() {
        if is_set != old.is_some_and(|old| attributes(old)[at].1) {
            changes.push(if is_set { name.to_owned() } else { format!("NO{name}") });
        }
    }
    if new.verifier.as_ref() != old.and_then(|old| old.verifier.as_ref()) {
        let change = if new.verifier.is_some() { "password set" } else { "password removed" };
        changes.push(change.to_owned());
    }
    let before = old.map_or(&[][..], |old| &old.member_of[..]);
    for granted in new.member_of.iter().filter(|one| !before.contains(one)) {
        let option = if granted.admin { " with admin option" } else { "" };
        changes.push(format!("member of {}{option}", role_name(catalog, granted.role)));
    }
    for revoked in before.iter().filter(|one| new.member_of.iter().all(|own| own.role != one.role))
    {
        changes.push(format!("no longer member of {}", role_name(catalog, revoked.role)));
    }
    changes
}
