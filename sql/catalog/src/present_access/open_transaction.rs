//! Merges other transactions' committed changes of roles, owners, grants and policies into the
//! catalog of an open transaction.
//!
//! The transaction must keep the definitions of its snapshot and its own changes. The merge
//! therefore has three inputs: the transaction's catalog (`own`), the committed catalog that it
//! last merged (`base`), and the newest committed catalog (`now`).
//!
//! A descriptor that the merge has changed never reaches storage. The merge changes it only if
//! another transaction wrote it after the open transaction's snapshot. If the open transaction
//! writes it too, its commit is rejected as a conflict, unless its [`own_changes`] can be applied to
//! the committed version.
//!
//! If another transaction drops an object, the object keeps the privileges that the open
//! transaction last saw.

use std::collections::BTreeSet;
use std::sync::Arc;

use types::Oid;

use super::{PresentAccess, superseded};
use crate::built_in_functions::grants;
use crate::descriptor::{Descriptor, Grant, Relation, Role, Routine, Schema};
use crate::privileges::{
    database_grants, relation_grants, routine_grants, schema_grants, type_grants,
};
use crate::row_security::{Policy, RowSecurity};
use crate::snapshot::{Catalog, DescriptorChange, own_changes};

/// The grantee that stands for all roles.
const ALL_ROLES: Oid = 0;

impl Catalog {
    /// Like [`Catalog::with_changes`], but for changes that only this session sees.
    /// [`Catalog::with_access_changes`] preserves them when it later merges in the privilege
    /// changes of other transactions.
    pub fn with_own_changes(self: &Arc<Self>, changes: &[DescriptorChange]) -> Catalog {
        let mut catalog = self.with_changes(changes);
        own_changes::record(self, &mut catalog, changes);
        catalog.present_access.committed.get_or_insert_with(|| Arc::clone(self));
        catalog
    }

    /// Returns this open transaction's catalog, updated with other transactions' changes of roles,
    /// owners, grants and policies. `now` is the newest committed catalog, which contains these
    /// changes.
    pub fn with_access_changes(self: &Arc<Self>, now: &Arc<Catalog>) -> Catalog {
        let base = self.present_access.committed.as_ref().unwrap_or(self);
        let mut access = self.present_access.clone();
        access.at_snapshot.get_or_insert_with(|| Arc::clone(base));
        let changed = now.changed_since(base);
        access.superseded.extend(superseded(base, now, &changed));
        let mut merge = Merge { own: self, base, now, access, changes: Vec::new() };
        merge.roles(&changed);
        merge.objects(&changed);
        merge.row_security(&changed);
        let mut catalog = self.with_changes(&merge.changes);
        let (version, committed) = (now.version, Some(Arc::clone(now)));
        catalog.present_access = PresentAccess { version, committed, ..merge.access };
        catalog
    }

    /// Whether the role may have a privilege that it lacked at the transaction's snapshot.
    pub fn has_gained_access(&self, role: Oid) -> bool {
        let roles_with_new_access = &self.present_access.roles_with_new_access;
        roles_with_new_access.contains(&ALL_ROLES)
            || self.memberships(role).iter().any(|one| roles_with_new_access.contains(one))
    }
}

struct Merge<'c> {
    own: &'c Catalog,
    base: &'c Catalog,
    now: &'c Catalog,
    access: PresentAccess,
    changes: Vec<DescriptorChange>,
}

/// Three-way merge of one value. `own` is the transaction's version, `base` the common ancestor and
/// `now` the newly committed version. Sets `own` to `now` unless the transaction has changed the
/// value.
fn follow<T: Clone + PartialEq>(own: &mut T, base: &T, now: &T) {
    if *own == *base {
        own.clone_from(now);
    }
}

/// Three-way merge of a list. Finds the items that were added and removed between the common
/// ancestor `base` and the newly committed version `now`. Applies these changes to `own`, the
/// transaction's version.
fn follow_items<T: Clone + PartialEq>(own: &mut Vec<T>, base: &[T], now: &[T]) {
    own.retain(|item| now.contains(item) || !base.contains(item));
    for item in now {
        if !base.contains(item) && !own.contains(item) {
            own.push(item.clone());
        }
    }
}

/// Splits each grant into separate grants that hold one privilege each.
fn single_grants(grants: &[Grant]) -> Vec<Grant> {
    let single = |grant: &Grant, privilege: char| Grant {
        privileges: privilege.to_string(),
        grantable: grant.grantable.chars().filter(|one| *one == privilege).collect(),
        grantee: grant.grantee,
        grantor: grant.grantor,
    };
    let mut singles = Vec::new();
    for grant in grants {
        singles.extend(grant.privileges.chars().map(|privilege| single(grant, privilege)));
    }
    singles
}

/// Returns three versions of an object for a three-way merge: the transaction's (`own`), the common
/// ancestor (`base`) and the newly committed one (`now`). Returns `None` if there is nothing to
/// merge: a version is missing, or `base` and `now` are the same `Arc`.
fn versions<'c, T: Clone>(
    base: &'c Arc<T>,
    now: Option<&'c Arc<T>>,
    own: impl FnOnce() -> Option<&'c Arc<T>>,
) -> Option<(T, &'c T, &'c T)> {
    let now = now.filter(|now| !Arc::ptr_eq(base, now))?;
    Some((T::clone(own()?), &**base, &**now))
}

fn row_security_parts(security: Option<&Arc<RowSecurity>>) -> (bool, bool, &[Policy]) {
    match security {
        Some(security) => (security.enabled, security.forced, security.policies.as_slice()),
        None => (false, false, [].as_slice()),
    }
}

impl Merge<'_> {
    fn put(&mut self, descriptor: Descriptor) {
        if self.own.descriptor(descriptor.oid()).as_ref() != Some(&descriptor) {
            self.changes.push(DescriptorChange::Put(descriptor));
        }
    }

    fn roles(&mut self, changed: &BTreeSet<Oid>) {
        let (own, base, now) = (self.own, self.base, self.now);
        let mut merged = Vec::new();
        for oid in changed.iter().copied().filter(|oid| base.role(*oid) != now.role(*oid)) {
            // Remove the old role now and store its merged version only after all removals, because
            // a name may have moved from one role to another.
            self.changes.push(DescriptorChange::Remove(oid));
            match (own.role(oid), base.role(oid), now.role(oid)) {
                (Some(own), Some(base), Some(now)) => merged.push(self.role(own, base, now)),
                (_, None, Some(created)) => {
                    self.access.roles_with_new_access.insert(oid);
                    merged.push(Role::clone(created));
                }
                (None, Some(_), _) | (_, _, None) => {}
            }
        }
        self.changes.extend(merged.into_iter().map(Descriptor::Role).map(DescriptorChange::Put));
    }

    fn role(&mut self, own: &Role, base: &Role, now: &Role) -> Role {
        if now.superuser && !base.superuser
            || now.bypass_row_security && !base.bypass_row_security
            || now.member_of.iter().any(|membership| !base.member_of.contains(membership))
        {
            self.access.roles_with_new_access.insert(now.oid);
        }
        if own == base {
            return now.clone();
        }
        let mut own = own.clone();
        follow(&mut own.name, &base.name, &now.name);
        follow(&mut own.superuser, &base.superuser, &now.superuser);
        follow(&mut own.create_role, &base.create_role, &now.create_role);
        follow(&mut own.create_database, &base.create_database, &now.create_database);
        follow(&mut own.replication, &base.replication, &now.replication);
        follow(&mut own.bypass_row_security, &base.bypass_row_security, &now.bypass_row_security);
        follow_items(&mut own.member_of, &base.member_of, &now.member_of);
        own
    }

    fn owner(&mut self, own: &mut Oid, base: Oid, now: Oid) {
        if base != now {
            self.access.roles_with_new_access.insert(now);
            follow(own, &base, &now);
        }
    }

    /// Three-way merge of an object's grants, with the result written to `stored`. `own` is the
    /// transaction's version, `base` the common ancestor and `now` the newly committed version. For
    /// a version that has no ACL, the caller must pass the default grants.
    fn grants(&mut self, stored: &mut Option<Vec<Grant>>, [own, base, now]: [Vec<Grant>; 3]) {
        if base == now {
            return;
        }
        let (before, after) = (single_grants(&base), single_grants(&now));
        let added = after.iter().filter(|grant| !before.contains(grant));
        self.access.roles_with_new_access.extend(added.map(|grant| grant.grantee));
        *stored = Some(if own == base {
            now
        } else {
            let mut merged = single_grants(&own);
            follow_items(&mut merged, &before, &after);
            merged
        });
    }

    fn objects(&mut self, changed: &BTreeSet<Oid>) {
        let (own, base, now) = (self.own, self.base, self.now);
        for (mut own, base, now) in changed.iter().filter_map(|oid| {
            versions(base.database_by_oid(*oid)?, now.database_by_oid(*oid), || {
                own.database_by_oid(*oid)
            })
        }) {
            let grants = [&own, base, now].map(database_grants);
            self.grants(&mut own.grants, grants);
            self.owner(&mut own.owner, base.owner, now.owner);
            self.put(Descriptor::Database(own));
        }
        for (mut own, base, now) in changed
            .iter()
            .filter_map(|oid| base.schema(*oid))
            .filter_map(|one| versions(one, now.schema(one.oid), || own.schema(one.oid)))
        {
            let signatures: BTreeSet<_> =
                base.built_ins.keys().chain(now.built_ins.keys()).collect();
            for signature in signatures {
                let of = |schema: &Schema| grants(&signature.0, schema.built_ins.get(signature));
                let versions = [&own, base, now].map(of);
                self.grants(
                    &mut own.built_ins.entry(signature.clone()).or_default().grants,
                    versions,
                );
            }
            let grants = [&own, base, now].map(schema_grants);
            self.grants(&mut own.grants, grants);
            self.owner(&mut own.owner, base.owner, now.owner);
            self.put(Descriptor::Schema(own));
        }
        for (mut own, base, now) in changed
            .iter()
            .filter_map(|oid| base.user_type(*oid))
            .filter_map(|one| versions(one, now.user_type(one.oid), || own.user_type(one.oid)))
        {
            let grants = [&own, base, now].map(type_grants);
            self.grants(&mut own.grants, grants);
            self.owner(&mut own.owner, base.owner, now.owner);
            self.put(Descriptor::Type(own));
        }
        for (own, base, now) in changed
            .iter()
            .filter_map(|oid| base.routine(*oid))
            .filter_map(|one| versions(one, now.routine(one.oid), || own.routine(one.oid)))
        {
            self.routine(own, base, now);
        }
        for (own, base, now) in changed
            .iter()
            .filter_map(|oid| base.relation(*oid))
            .filter(|one| !one.is_virtual())
            .filter_map(|one| versions(one, now.relation(one.oid), || own.relation(one.oid)))
        {
            self.relation(own, base, now);
        }
    }

    fn routine(&mut self, mut own: Routine, base: &Routine, now: &Routine) {
        let grants = [&own, base, now].map(routine_grants);
        self.grants(&mut own.grants, grants);
        self.owner(&mut own.owner, base.owner, now.owner);
        if !self.access.superseded.contains(&own.oid) {
            follow(&mut own.security_definer, &base.security_definer, &now.security_definer);
        }
        self.put(Descriptor::Routine(Box::new(own)));
    }

    fn relation(&mut self, mut own: Relation, base: &Relation, now: &Relation) {
        let grants = [&own, base, now].map(relation_grants);
        self.grants(&mut own.grants, grants);
        self.owner(&mut own.owner, base.owner, now.owner);
        for (own, (base, now)) in own.columns.iter_mut().zip(base.columns.iter().zip(&now.columns))
        {
            if !now.dropped {
                let grants = [&*own, base, now].map(|one| one.grants.clone().unwrap_or_default());
                self.grants(&mut own.grants, grants);
            }
        }
        if !self.access.superseded.contains(&own.oid)
            && let (Some(own), Some(base), Some(now)) = (&mut own.view, &base.view, &now.view)
        {
            follow(&mut own.security_invoker, &base.security_invoker, &now.security_invoker);
            follow(&mut own.security_barrier, &base.security_barrier, &now.security_barrier);
        }
        self.put(Descriptor::Relation(Box::new(own)));
    }

    fn row_security(&mut self, changed: &BTreeSet<Oid>) {
        let (own, base, now) = (self.own, self.base, self.now);
        let versions = |oid: &Oid| [base, now].map(|catalog| catalog.row_security_by_oid(*oid));
        let secured = changed.iter().flat_map(versions).flatten();
        for table in secured.map(|one| one.table).collect::<BTreeSet<Oid>>() {
            let (before, after) = (base.row_security(table), now.row_security(table));
            if before == after || own.relation(table).and(now.relation(table)).is_none() {
                continue;
            }
            let Some(oid) = own.row_security(table).or(after).map(|one| one.oid) else { continue };
            let (mut enabled, mut forced, policies) = row_security_parts(own.row_security(table));
            let (before, after) = (row_security_parts(before), row_security_parts(after));
            follow(&mut enabled, &before.0, &after.0);
            follow(&mut forced, &before.1, &after.1);
            let mut policies = policies.to_vec();
            if after.2.iter().all(|policy| before.2.contains(policy) || self.can_apply(policy)) {
                follow_items(&mut policies, before.2, after.2);
                policies.sort_by(|left, right| left.name.cmp(&right.name));
            } else {
                self.access.changed_policies.insert(table);
            }
            self.put(Descriptor::RowSecurity(RowSecurity {
                oid,
                table,
                enabled,
                forced,
                policies,
            }));
        }
    }

    /// Whether a policy that another transaction committed can be applied in this transaction. The
    /// policy's conditions use tables, columns and routines. Each of these must be the same in this
    /// transaction's catalog and in the newest committed catalog.
    fn can_apply(&self, policy: &Policy) -> bool {
        let is_current = |oid: &Oid| !self.access.superseded.contains(oid);
        let has_column = |(table, number): &(Oid, i16)| {
            let column = |catalog: &Catalog| {
                let column = catalog.relation(*table)?.column_by_number(*number);
                Some(column.map(|column| (column.name.clone(), column.type_oid)))
            };
            is_current(table) && column(self.own) == column(self.now)
        };
        let has_routine = |oid: &Oid| {
            is_current(oid) && self.own.routine(*oid).is_some() == self.now.routine(*oid).is_some()
        };
        policy.columns.iter().all(has_column) && policy.routines.iter().all(has_routine)
    }
}
