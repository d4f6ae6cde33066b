//! DROP OWNED and REASSIGN OWNED, which prepare a role for DROP ROLE.

use catalog::{Catalog, Descriptor, Grant, Relation, Routine, Schema};
use syntax::ast::{DropOwned, ReassignOwned, RoleName};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::errors::error;
use crate::grant::acl;
use crate::role::membership;
use crate::{
    default_privileges, display, drop, large_object, lookup, policy, privileges, text_search,
};

/// Removes the role's privileges from an ACL, with the grants that depend on them. Returns whether
/// any entry was removed.
fn revoke_all(grants: &mut Option<Vec<Grant>>, owner: Oid, role: Oid) -> bool {
    let Some(list) = grants else { return false };
    let before = list.len();
    acl::remove_role(list, owner, role);
    list.len() != before
}

/// Resolves the statement's roles. The current role must have the privileges of each.
fn resolve_roles(scope: &Scope<'_>, roles: &[RoleName], action: &str) -> SqlResult<Vec<Oid>> {
    let roles: Vec<Oid> =
        roles.iter().map(|role| lookup::resolve_role(scope, role)).collect::<SqlResult<_>>()?;
    for role in &roles {
        limits::check();
        if !privileges::has_rights_of(scope, *role) {
            let name = display::role_name(scope.catalog(), *role);
            let detail = format!(
                "Only roles with privileges of role \"{name}\" may {action} objects owned by it."
            );
            let message = format!("permission denied to {action} objects");
            return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message).detail(detail));
        }
    }
    Ok(roles)
}

fn require_no_system_role(catalog: &Catalog, role: Oid, action: &str) -> SqlResult<()> {
    if role >= oid::FIRST_USER_OID {
        return Ok(());
    }
    let name = display::role_name(catalog, role);
    let message = format!(
        "cannot {action} objects owned by role {name} because they are required by the \
         database system"
    );
    Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message))
}

pub(crate) fn drop_owned(ddl: &mut DdlContext<'_>, drop: &DropOwned) -> SqlResult<()> {
    ddl.effects_mut().set_tag("DROP OWNED");
    let roles = resolve_roles(ddl.scope(), &drop.roles, "drop")?;
    for role in &roles {
        limits::check();
        require_no_system_role(ddl.catalog(), *role, "drop")?;
    }
    // Drop the newest objects first, as PostgreSQL does.
    let mut targets = objects_owned_by(ddl.catalog(), &roles);
    targets.sort_by_key(|target| std::cmp::Reverse(target.creation_order()));
    if !targets.is_empty() {
        drop::drop_with_dependents(ddl, targets, drop.behavior)?;
    }
    large_object::drop_owned(ddl, &roles)?;
    for role in roles {
        revoke_everywhere(ddl, role);
        membership::revoke_memberships_granted_by(ddl, role);
        policy::remove_role(ddl, role)?;
        default_privileges::remove_role(ddl, role);
    }
    Ok(())
}

fn objects_owned_by(catalog: &Catalog, roles: &[Oid]) -> Vec<Object> {
    // A sequence owned by a column is dropped with the column.
    let stands_alone = |relation: &Relation| {
        !relation.is_virtual()
            && relation.sequence.as_ref().is_none_or(|sequence| sequence.owned_by.is_none())
    };
    let schemas = catalog.schemas().filter(|known| roles.contains(&known.owner));
    let relations = catalog.relations().filter(|known| roles.contains(&known.owner));
    let relations = relations.filter(|relation| stands_alone(relation));
    let types = catalog.user_types().filter(|known| roles.contains(&known.owner));
    let routines = catalog.routines().filter(|known| roles.contains(&known.owner));
    let operators = catalog.operators().filter(|known| roles.contains(&known.owner));
    let statistics = catalog.extended_statistics();
    let statistics = statistics.filter(|known| roles.contains(&known.owner));
    let publications = catalog.publications().filter(|known| roles.contains(&known.owner));
    schemas
        .map(|known| Object::Schema(known.oid))
        .chain(relations.map(|known| Object::Relation(known.oid)))
        .chain(types.map(|known| Object::Type(known.oid)))
        .chain(routines.map(|known| Object::Routine(known.oid)))
        .chain(operators.map(|known| Object::Operator(known.oid)))
        .chain(text_search::objects_where(catalog, |known| roles.contains(&known.owner)))
        .chain(
            catalog
                .collations()
                .filter(|known| roles.contains(&known.owner))
                .map(|known| Object::Collation(known.oid)),
        )
        .chain(publications.map(|known| Object::Publication(known.oid)))
        .chain(statistics.map(|known| Object::Statistics(known.oid)))
        .collect()
}

fn revoke_everywhere(ddl: &mut DdlContext<'_>, role: Oid) {
    let mut changed = Vec::new();
    for relation in ddl.catalog().relations().filter(|relation| !relation.is_virtual()) {
        let mut relation = (**relation).clone();
        let mut lost = revoke_all(&mut relation.grants, relation.owner, role);
        for column in &mut relation.columns {
            lost |= revoke_all(&mut column.grants, relation.owner, role);
            // Store a column's ACL as `None` once it has no grants left.
            column.grants = column.grants.take().filter(|grants| !grants.is_empty());
        }
        if lost {
            changed.push(Descriptor::Relation(Box::new(relation)));
        }
    }
    for routine in ddl.catalog().routines() {
        let mut routine: Routine = (**routine).clone();
        if revoke_all(&mut routine.grants, routine.owner, role) {
            changed.push(Descriptor::Routine(Box::new(routine)));
        }
    }
    for user_type in ddl.catalog().user_types() {
        let mut user_type = (**user_type).clone();
        if revoke_all(&mut user_type.grants, user_type.owner, role) {
            changed.push(Descriptor::Type(user_type));
        }
    }
    for schema in ddl.catalog().schemas() {
        let mut schema: Schema = (**schema).clone();
        let mut lost = revoke_all(&mut schema.grants, schema.owner, role);
        for change in schema.built_ins.values_mut() {
            lost |= revoke_all(&mut change.grants, catalog::BOOTSTRAP_ROLE, role);
        }
        if lost {
            changed.push(Descriptor::Schema(schema));
        }
    }
    for database in ddl.catalog().databases() {
        let mut database = (**database).clone();
        if revoke_all(&mut database.grants, database.owner, role) {
            changed.push(Descriptor::Database(database));
        }
    }
    changed.into_iter().for_each(|descriptor| ddl.put(descriptor));
}

pub(crate) fn reassign_owned(ddl: &mut DdlContext<'_>, reassign: &ReassignOwned) -> SqlResult<()> {
    ddl.effects_mut().set_tag("REASSIGN OWNED");
    let roles = resolve_roles(ddl.scope(), &reassign.roles, "reassign")?;
    let new = lookup::resolve_role(ddl.scope(), &reassign.new_owner)?;
    if !privileges::has_rights_of(ddl.scope(), new) {
        let name = display::role_name(ddl.catalog(), new);
        let detail =
            format!("Only roles with privileges of role \"{name}\" may reassign objects to it.");
        let message = "permission denied to reassign objects";
        return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message).detail(detail));
    }
    large_object::reassign_owned(ddl, &roles, new)?;
    for old in roles {
        require_no_system_role(ddl.catalog(), old, "reassign ownership of")?;
        reassign_objects(ddl, old, new);
    }
    Ok(())
}

fn reassign_objects(ddl: &mut DdlContext<'_>, old: Oid, new: Oid) {
    let catalog = ddl.catalog();
    let mut changed: Vec<Descriptor> = Vec::new();
    for known in catalog.relations().filter(|known| known.owner == old) {
        let mut relation = Relation { owner: new, ..(**known).clone() };
        acl::transfer_ownership(&mut relation.grants, old, new);
        relation
            .columns
            .iter_mut()
            .for_each(|column| acl::transfer_ownership(&mut column.grants, old, new));
        changed.push(Descriptor::Relation(Box::new(relation)));
    }
    for known in catalog.schemas().filter(|known| known.owner == old) {
        let mut schema = Schema { owner: new, ..(**known).clone() };
        acl::transfer_ownership(&mut schema.grants, old, new);
        changed.push(Descriptor::Schema(schema));
    }
    for known in catalog.routines().filter(|known| known.owner == old) {
        let mut routine = Routine { owner: new, ..(**known).clone() };
        acl::transfer_ownership(&mut routine.grants, old, new);
        changed.push(Descriptor::Routine(Box::new(routine)));
    }
    for known in catalog.databases().filter(|known| known.owner == old) {
        let mut database = catalog::Database { owner: new, ..(**known).clone() };
        acl::transfer_ownership(&mut database.grants, old, new);
        changed.push(Descriptor::Database(database));
    }
    for known in catalog.user_types().filter(|known| known.owner == old) {
        let mut user_type = catalog::UserType { owner: new, ..(**known).clone() };
        acl::transfer_ownership(&mut user_type.grants, old, new);
        changed.push(Descriptor::Type(user_type));
    }
    for known in catalog.text_search_objects().filter(|known| known.owner == old) {
        changed.push(Descriptor::TextSearch(catalog::pg_catalog::text_search::TextSearchObject {
            owner: new,
            ..(**known).clone()
        }));
    }
    for known in catalog.collations().filter(|known| known.owner == old) {
        let collation = catalog::collations::Collation { owner: new, ..(**known).clone() };
        changed.push(Descriptor::Collation(collation));
    }
    for known in catalog.publications().filter(|known| known.owner == old) {
        let publication = catalog::publications::Publication { owner: new, ..(**known).clone() };
        changed.push(Descriptor::Publication(publication));
    }
    for known in catalog.subscriptions().filter(|known| known.owner == old) {
        let mut subscription = (**known).clone();
        (subscription.owner, subscription.revision) = (new, known.revision + 1);
        changed.push(Descriptor::Subscription(subscription));
    }
    for known in catalog.operators().filter(|known| known.owner == old) {
        let operator = catalog::operators::Operator { owner: new, ..(**known).clone() };
        changed.push(Descriptor::Operator(operator));
    }
    for known in catalog.extended_statistics().filter(|known| known.owner == old) {
        let statistics =
            catalog::statistics::ExtendedStatistics { owner: new, ..(**known).clone() };
        changed.push(Descriptor::Statistics(statistics));
    }
    changed.into_iter().for_each(|descriptor| ddl.put(descriptor));
}
