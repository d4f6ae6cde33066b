//! DROP OWNED and REASSIGN OWNED, which prepare a role for DROP ROLE.

use catalog::{Catalog, Descriptor, Grant, Relation, Routine, Schema};
use syntax::ast::{DropOwned, ReassignOwned, RoleName};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::errors::error;
use crate::grant::acl::{self, AclObject};
use crate::role::membership;
use crate::{
    default_privileges, display, drop, large_object, lookup, policy, privileges, publication,
    subscription, text_search,
};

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
        revoke_everywhere(ddl, role)?;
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

fn revoke_everywhere(ddl: &mut DdlContext<'_>, role: Oid) -> SqlResult<()> {
    let (mut changed, mut not_revoked) = (Vec::new(), Vec::new());
    // Returns whether the ACL has changed.
    let mut revoke = |object: AclObject<'_>, grants: &mut Option<Vec<Grant>>| -> SqlResult<bool> {
        let Some(list) = grants else { return Ok(false) };
        let before = list.clone();
        if !acl::remove_role(ddl.scope(), object, list, role)? {
            not_revoked.push(object.name.to_owned());
        }
        Ok(*list != before)
    };
    let object = |kind, name, owner| AclObject { kind, name, owner, inherited: &[] };
    for old in ddl.catalog().relations().filter(|relation| !relation.is_virtual()) {
        let mut relation = (**old).clone();
        let table = object(display::relation_kind_name(old.kind), &old.name, old.owner);
        let mut lost = revoke(table, &mut relation.grants)?;
        let inherited = old.grants.as_deref().unwrap_or_default();
        for column in &mut relation.columns {
            lost |= revoke(AclObject { inherited, ..table }, &mut column.grants)?;
            // Store a column's ACL as `None` once it has no grants left.
            column.grants = column.grants.take().filter(|grants| !grants.is_empty());
        }
        if lost {
            changed.push(Descriptor::Relation(Box::new(relation)));
        }
    }
    for old in ddl.catalog().routines() {
        let mut routine: Routine = (**old).clone();
        if revoke(object(old.kind_word(), &old.name, old.owner), &mut routine.grants)? {
            changed.push(Descriptor::Routine(Box::new(routine)));
        }
    }
    for old in ddl.catalog().user_types() {
        let mut user_type = (**old).clone();
        if revoke(object("type", &old.name, old.owner), &mut user_type.grants)? {
            changed.push(Descriptor::Type(user_type));
        }
    }
    for old in ddl.catalog().schemas() {
        let mut schema: Schema = (**old).clone();
        let mut lost = revoke(object("schema", &old.name, old.owner), &mut schema.grants)?;
        for ((name, _), change) in old.built_ins.keys().zip(schema.built_ins.values_mut()) {
            lost |= revoke(object("function", name, catalog::BOOTSTRAP_ROLE), &mut change.grants)?;
        }
        if lost {
            changed.push(Descriptor::Schema(schema));
        }
    }
    for old in ddl.catalog().databases() {
        let mut database = (**old).clone();
        if revoke(object("database", &old.name, old.owner), &mut database.grants)? {
            changed.push(Descriptor::Database(database));
        }
    }
    not_revoked.dedup();
    not_revoked.iter().for_each(|name| acl::warn_not_revoked(ddl.effects_mut(), name));
    changed.into_iter().for_each(|descriptor| ddl.put(descriptor));
    Ok(())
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
        if old != new {
            require_may_reassign(ddl.scope(), old, new)?;
            reassign_objects(ddl, old, new);
        }
    }
    Ok(())
}

/// Makes the checks of ALTER … OWNER TO for the objects of `old`. As in PostgreSQL, relations and
/// types are exempt.
fn require_may_reassign(scope: &Scope<'_>, old: Oid, new: Oid) -> SqlResult<()> {
    let catalog = scope.catalog();
    let routines = catalog.routines().map(|one| (one.owner, one.schema));
    let in_schemas = routines
        .chain(catalog.operators().map(|one| (one.owner, one.schema)))
        .chain(catalog.collations().map(|one| (one.owner, one.schema)))
        .chain(catalog.text_search_objects().map(|one| (one.owner, one.schema)))
        .chain(catalog.extended_statistics().map(|one| (one.owner, one.schema)));
    for (_, schema) in in_schemas.filter(|(owner, _)| *owner == old) {
        privileges::require_may_transfer(scope, schema, new)?;
    }
    if catalog.schemas().any(|one| one.owner == old) {
        privileges::require_may_transfer_schema(scope, new)?;
    }
    if catalog.databases().any(|one| one.owner == old) {
        privileges::require_can_set_role(scope, new)?;
    }
    for one in catalog.publications().filter(|one| one.owner == old) {
        publication::require_may_transfer(scope, one, new)?;
    }
    let mut subscriptions = catalog.subscriptions().filter(|one| one.owner == old);
    subscriptions.try_for_each(|one| subscription::require_may_transfer(scope, one, new))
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
