//! The catalog of a read of the past: the definitions at its timestamp, with the current roles,
//! owners, grants and policies.
//!
//! Such a read needs each privilege both then and now. The checks in [`crate::privileges`] therefore
//! also ask the catalog [at the snapshot](Catalog::at_snapshot).
//!
//! An object that was dropped has no current grants: a REVOKE may have preceded the DROP. Neither
//! has a view or SECURITY DEFINER function whose text or rights have changed: the grants are for
//! another definition. Only their owners can use them.
//!
//! Grants do not protect objects that are reached with another role's rights, or the functions that
//! a policy or a view calls. So the catalog also lists the [superseded](Catalog::is_superseded)
//! definitions, which the query processor checks wherever they are used.
//!
//! An open transaction also gets the current access rules: see `open_transaction`.

mod open_transaction;

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::Timestamp;
use types::Oid;

use crate::descriptor::{Descriptor, Grant, Relation, RelationKind, Role, Routine};
use crate::row_security::RowSecurity;
use crate::snapshot::{Catalog, DescriptorChange, TEMPORARY_SCHEMA};

/// Records how a catalog's access rules differ from the rules that held at the catalog's snapshot.
/// They differ once [`Catalog::with_access_of`] or [`Catalog::with_access_changes`] has applied
/// newer rules.
#[derive(Clone, Default)]
pub struct PresentAccess {
    version: Timestamp,
    changed_policies: BTreeSet<Oid>,
    superseded: BTreeSet<Oid>,
    /// Whether the catalog is used by a historical read, such as AS OF SYSTEM TIME.
    is_past: bool,
    /// See [`Catalog::at_snapshot`].
    at_snapshot: Option<Arc<Catalog>>,
    /// If this catalog belongs to an open transaction, the field holds the committed catalog from
    /// which the transaction last took its privileges. `None` if this catalog is itself a committed
    /// one.
    committed: Option<Arc<Catalog>>,
    /// Roles that have gained a privilege since an open transaction's snapshot.
    roles_with_new_access: BTreeSet<Oid>,
}

impl PresentAccess {
    /// For a transaction whose definitions and privileges are both those of `committed`.
    pub(crate) fn of(committed: &Arc<Catalog>) -> PresentAccess {
        PresentAccess { committed: Some(Arc::clone(committed)), ..PresentAccess::default() }
    }
}

impl Catalog {
    /// The version of the catalog that the privileges are from.
    pub fn access_version(&self) -> Timestamp {
        self.version.max(self.present_access.version)
    }

    /// The catalog without the open transaction's own changes.
    pub fn committed(&self) -> &Catalog {
        self.present_access.committed.as_deref().unwrap_or(self)
    }

    /// The committed catalog, if this one is an open transaction's own version of it.
    pub fn other_committed(&self) -> Option<&Arc<Catalog>> {
        self.present_access.committed.as_ref()
    }

    /// Whether this catalog combines past definitions with present privileges, for a historical
    /// read. See [`Catalog::with_access_of`].
    pub fn is_past(&self) -> bool {
        self.present_access.is_past
    }

    /// The catalog with the access rules that held at the snapshot. `None` if no newer rules have
    /// been applied to this one.
    pub fn at_snapshot(&self) -> Option<&Catalog> {
        self.present_access.at_snapshot.as_deref()
    }

    /// Whether the table's row-level security policies have changed since this catalog's snapshot.
    /// If so, the current policies cannot be applied to the older table definition that this
    /// catalog holds.
    pub fn has_changed_policies(&self, table: Oid) -> bool {
        self.present_access.changed_policies.contains(&table)
    }

    /// Whether the relation or routine has been dropped, renamed or redefined since this catalog's
    /// snapshot.
    pub fn is_superseded(&self, object: Oid) -> bool {
        self.present_access.superseded.contains(&object)
    }

    /// Returns this catalog's definitions combined with the roles, owners and grants of the later
    /// catalog `present`, for a historical read. It visits only the descriptors that have changed.
    pub fn with_access_of(self: &Arc<Self>, present: &Catalog) -> Catalog {
        if let Some(at_snapshot) = &self.present_access.at_snapshot {
            return at_snapshot.with_access_of(present);
        }
        let changed = present.changed_since_base_of(self);
        // Remove the roles first, because a name may have moved from one role to another.
        let roles = changed.iter().filter_map(|oid| self.role(*oid));
        let mut changes: Vec<_> = roles.map(|role| DescriptorChange::Remove(role.oid)).collect();
        let roles = changed.iter().filter_map(|oid| present.role(*oid));
        changes
            .extend(roles.map(|role| DescriptorChange::Put(Descriptor::Role(Role::clone(role)))));
        let objects = changed.iter().filter_map(|oid| self.descriptor(*oid));
        for past in objects.filter(|one| !one.is_temporary()) {
            let merged = with_access(past.clone(), present.descriptor(past.oid()));
            changes.extend((merged != past).then_some(DescriptorChange::Put(merged)));
        }
        let mut changed_policies = BTreeSet::new();
        for table in tables_with_changed_security(self, present, &changed) {
            let past = self.row_security(table);
            changes.extend(past.map(|past| DescriptorChange::Remove(past.oid)));
            let Some(now) = present.row_security(table) else { continue };
            let mut now = RowSecurity::clone(now);
            let mut called = now.policies.iter().flat_map(|policy| &policy.routines);
            let body = |catalog: &Catalog, oid| catalog.routine(oid).map(|one| one.body.clone());
            if past.is_none_or(|past| past.policies != now.policies)
                || called.any(|oid| body(self, *oid) != body(present, *oid))
            {
                changed_policies.insert(table);
                now.policies.clear();
            }
            changes.push(DescriptorChange::Put(Descriptor::RowSecurity(now)));
        }
        let mut catalog = self.with_changes(&changes);
        let access = &mut catalog.present_access;
        (access.version, access.changed_policies) = (present.version, changed_policies);
        access.superseded.extend(superseded(self, present, &changed));
        (access.is_past, access.at_snapshot) = (true, Some(Arc::clone(self)));
        catalog
    }

    /// Whether the access rules of the object `oid` differ between this catalog and `later`. For a
    /// role or a row security descriptor, any change counts. Any other object counts only if it
    /// exists in both catalogs and its owner or grants differ.
    pub fn differs_in_access(&self, later: &Catalog, oid: Oid) -> bool {
        let is_rule =
            |one: &Descriptor| matches!(one, Descriptor::Role(_) | Descriptor::RowSecurity(_));
        match (self.descriptor(oid), later.descriptor(oid)) {
            (before, after) if before.iter().chain(&after).any(is_rule) => before != after,
            (Some(before), Some(after)) => {
                rights(&before) != rights(&after)
                    || with_access(before.clone(), Some(after)) != before
            }
            (None, _) | (_, None) => false,
        }
    }
}

/// The owner of a relation or routine, and whether it runs with its caller's rights.
fn rights(object: &Descriptor) -> Option<(Oid, bool)> {
    if let Descriptor::Routine(routine) = object {
        return Some((routine.owner, !routine.security_definer));
    }
    let Descriptor::Relation(relation) = object else { return None };
    Some((relation.owner, relation.view.as_ref().is_some_and(|view| view.security_invoker)))
}

/// The tables of both catalogs whose row security may differ, or whose policies call a changed routine.
fn tables_with_changed_security(
    past: &Catalog,
    present: &Catalog,
    changed: &BTreeSet<Oid>,
) -> BTreeSet<Oid> {
    let both = [past, present];
    let is_routine = |oid: &&Oid| both.iter().any(|catalog| catalog.routine(**oid).is_some());
    let callers = changed.iter().filter(is_routine).flat_map(|oid| present.mentioning(*oid));
    let descriptors = changed.iter().copied().chain(callers);
    let versions = descriptors.flat_map(|oid| both.map(|catalog| catalog.row_security_by_oid(oid)));
    let tables = versions.flatten().map(|security| security.table);
    tables.filter(|table| both.iter().all(|catalog| catalog.relation(*table).is_some())).collect()
}

/// The relations and routines of `old` that are dropped, renamed or redefined in `present`.
/// `changed` includes the descriptors in which the two catalogs differ.
fn superseded(old: &Catalog, present: &Catalog, changed: &BTreeSet<Oid>) -> BTreeSet<Oid> {
    let renamed_schemas: BTreeSet<Oid> = changed
        .iter()
        .filter_map(|oid| old.schema(*oid))
        .filter(|then| present.schema(then.oid).is_none_or(|now| now.name != then.name))
        .map(|schema| schema.oid)
        .collect();
    let mut affected = changed.clone();
    affected.extend(renamed_schemas.iter().flat_map(|schema| old.mentioning(*schema)));
    let relations = affected.iter().filter_map(|oid| old.relation(*oid)).filter(|then| {
        let is_kept = |now: &Arc<Relation>| Arc::ptr_eq(then, now) || is_same_relation(then, now);
        then.schema != TEMPORARY_SCHEMA
            && (renamed_schemas.contains(&then.schema)
                || !present.relation(then.oid).is_some_and(is_kept))
    });
    let routines = affected.iter().filter_map(|oid| old.routine(*oid)).filter(|then| {
        let is_kept = |now: &Arc<Routine>| Arc::ptr_eq(then, now) || is_same_routine(then, now);
        then.schema != TEMPORARY_SCHEMA
            && (renamed_schemas.contains(&then.schema)
                || !present.routine(then.oid).is_some_and(is_kept))
    });
    let mut found: BTreeSet<Oid> =
        relations.map(|one| one.oid).chain(routines.map(|one| one.oid)).collect();
    // If a support function of an aggregate was dropped, renamed or redefined, count the aggregate
    // as changed too, because a plan lists only the aggregate and not its support functions.
    let has_routines = found.iter().any(|oid| old.routine(*oid).is_some());
    for routine in old.routines().take_while(|_| has_routines) {
        let mut parts = routine.aggregate.iter().flat_map(|parts| parts.functions());
        if parts.any(|part| found.contains(&part)) {
            found.insert(routine.oid);
        }
    }
    found
}

fn is_same_relation(then: &Relation, now: &Relation) -> bool {
    (then.schema, &then.name) == (now.schema, &now.name)
        && then.view.as_ref().map(|view| &view.query) == now.view.as_ref().map(|view| &view.query)
}

fn is_same_routine(then: &Routine, now: &Routine) -> bool {
    (then.schema, &then.name, then.strict) == (now.schema, &now.name, now.strict)
        && (&then.body, &then.settings) == (&now.body, &now.settings)
        && (&then.arguments, &then.aggregate) == (&now.arguments, &now.aggregate)
}

fn with_access(mut past: Descriptor, now: Option<Descriptor>) -> Descriptor {
    use Descriptor::{Database, Relation, Routine, Schema, Type};
    match (&mut past, now) {
        (Database(past), Some(Database(now))) => {
            (past.owner, past.grants) = (now.owner, now.grants)
        }
        (Type(past), Some(Type(now))) => (past.owner, past.grants) = (now.owner, now.grants),
        (Schema(past), Some(Schema(now))) => {
            (past.owner, past.grants, past.built_ins) = (now.owner, now.grants, now.built_ins)
        }
        (Relation(past), Some(Relation(now))) => relation_access(past, Some(&now)),
        (Relation(past), _) => relation_access(past, None),
        (Routine(past), Some(Routine(now))) => routine_access(past, Some(&now)),
        (Routine(past), _) => routine_access(past, None),
        (Schema(past), _) => past.grants = None,
        // Nothing to change here. These objects either give no access to rows by themselves, or are
        // replaced with their current versions by the caller.
        (
            Database(_)
            | Type(_)
            | Descriptor::Role(_)
            | Descriptor::RowSecurity(_)
            | Descriptor::Subscription(_)
            | Descriptor::Extension(_)
            | Descriptor::Statistics(_)
            | Descriptor::Collation(_)
            | Descriptor::Publication(_)
            | Descriptor::PublicationMember(_)
            | Descriptor::TextSearch(_)
            | Descriptor::Operator(_)
            | Descriptor::Cast(_),
            _,
        ) => {}
    }
    past
}

fn relation_access(past: &mut Relation, now: Option<&Relation>) {
    let query = |relation: &Relation| relation.view.as_ref().map(|view| view.query.clone());
    // The role whose rights a view uses, unless that is the reader.
    let definer = |relation: &Relation| {
        let view = relation.view.as_ref().filter(|_| relation.kind == RelationKind::View)?;
        (!view.security_invoker).then_some(relation.owner)
    };
    let now = now.filter(|now| query(now) == query(past) && definer(now) == definer(past));
    past.grants = now.and_then(|now| now.grants.clone());
    for column in &mut past.columns {
        let now = now.and_then(|now| now.column_by_number(column.number));
        column.grants = now.filter(|now| !now.dropped).and_then(|now| now.grants.clone());
    }
    let Some(now) = now else { return };
    past.owner = now.owner;
    if let (Some(past), Some(now)) = (&mut past.view, &now.view) {
        past.security_barrier = now.security_barrier;
    }
}

fn routine_access(past: &mut Routine, now: Option<&Routine>) {
    match now {
        Some(now)
            if !past.security_definer
                || (&now.body, &now.settings, now.owner)
                    == (&past.body, &past.settings, past.owner) =>
        {
            (past.owner, past.grants) = (now.owner, now.grants.clone());
            past.security_definer &= now.security_definer;
        }
        Some(_) | None => {
            let (privileges, grantable) = ("X".to_owned(), String::new());
            past.grants = Some(vec![Grant {
                grantee: past.owner,
                grantor: past.owner,
                privileges,
                grantable,
            }]);
        }
    }
}
