//! DROP OWNED and REASSIGN OWNED: what is to be done before a role can go.

use catalog::{Descriptor, Grant, Relation, Routine, Schema};
use syntax::ast::{DropOwned, ReassignOwned, RoleName};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::dependents::Object;
use crate::run::{Run, error};

/// The rights of one owner on an object are the next one's.
pub(crate) fn pass_on(grants: &mut Option<Vec<Grant>>, old: Oid, new: Oid) {
    for grant in grants.iter_mut().flatten() {
        for role in [&mut grant.grantee, &mut grant.grantor] {
            if *role == old {
                *role = new;
            }
        }
    }
    if let Some(list) = grants {
        *list = crate::default_privileges::merged(Vec::new(), list);
    }
}

/// Takes away what the role may do with an object, and what others may do by its word.
fn revoke_all(grants: &mut Option<Vec<Grant>>, owner: Oid, role: Oid) -> bool {
    let Some(list) = grants else { return false };
    let before = list.len();
    crate::grant::acl::remove_role(list, owner, role);
    list.len() != before
}

impl Run<'_> {
    /// The roles that a statement names, of which the session must have all rights.
    fn roles_to_clear(&self, roles: &[RoleName], action: &str) -> SqlResult<Vec<Oid>> {
        let roles: Vec<Oid> =
            roles.iter().map(|role| self.role_named(role)).collect::<SqlResult<_>>()?;
        for role in &roles {
            if !self.owns(*role) {
                let name = self.role_name(*role);
                let detail = format!(
                    "Only roles with privileges of role \"{name}\" may {action} objects owned by it."
                );
                let message = format!("permission denied to {action} objects");
                return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message).detail(detail));
            }
        }
        Ok(roles)
    }

    fn require_no_system_role(&self, role: Oid, action: &str) -> SqlResult<()> {
        if role >= oid::FIRST_USER_OID {
            return Ok(());
        }
        let name = self.role_name(role);
        let message = format!(
            "cannot {action} objects owned by role {name} because they are required by the \
             database system"
        );
        Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message))
    }

    pub fn drop_owned(&mut self, drop: &DropOwned) -> SqlResult<()> {
        self.tag("DROP OWNED");
        let roles = self.roles_to_clear(&drop.roles, "drop")?;
        for role in &roles {
            self.require_no_system_role(*role, "drop")?;
        }
        // The youngest first, as PostgreSQL sorts them.
        let mut targets = self.owned_by(&roles);
        targets.sort_by_key(|target| std::cmp::Reverse(target.age()));
        if !targets.is_empty() {
            self.drop_all(targets, drop.behavior)?;
        }
        for role in roles {
            self.revoke_everywhere(role);
            self.revoke_memberships_granted_by(role);
            self.forget_in_policies(role)?;
            self.forget_in_default_privileges(role);
        }
        Ok(())
    }

    fn owned_by(&self, roles: &[Oid]) -> Vec<Object> {
        let catalog = &self.catalog;
        // The sequence of a column goes with it.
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
        schemas
            .map(|known| Object::Schema(known.oid))
            .chain(relations.map(|known| Object::Relation(known.oid)))
            .chain(types.map(|known| Object::Type(known.oid)))
            .chain(routines.map(|known| Object::Routine(known.oid)))
            .chain(operators.map(|known| Object::Operator(known.oid)))
            .chain(self.text_search_where(|known| roles.contains(&known.owner)))
            .chain(
                catalog
                    .collations()
                    .filter(|known| roles.contains(&known.owner))
                    .map(|known| Object::Collation(known.oid)),
            )
            .chain(statistics.map(|known| Object::Statistics(known.oid)))
            .collect()
    }

    fn revoke_everywhere(&mut self, role: Oid) {
        let mut changed = Vec::new();
        for relation in self.catalog.relations().filter(|relation| !relation.is_virtual()) {
            let mut relation = (**relation).clone();
            let mut lost = revoke_all(&mut relation.grants, relation.owner, role);
            for column in &mut relation.columns {
                lost |= revoke_all(&mut column.grants, relation.owner, role);
                // A column without grants has no list.
                column.grants = column.grants.take().filter(|grants| !grants.is_empty());
            }
            if lost {
                changed.push(Descriptor::Relation(Box::new(relation)));
            }
        }
        for routine in self.catalog.routines() {
            let mut routine: Routine = (**routine).clone();
            if revoke_all(&mut routine.grants, routine.owner, role) {
                changed.push(Descriptor::Routine(Box::new(routine)));
            }
        }
        for user_type in self.catalog.user_types() {
            let mut user_type = (**user_type).clone();
            if revoke_all(&mut user_type.grants, user_type.owner, role) {
                changed.push(Descriptor::Type(user_type));
            }
        }
        for schema in self.catalog.schemas() {
            let mut schema: Schema = (**schema).clone();
            if revoke_all(&mut schema.grants, schema.owner, role) {
                changed.push(Descriptor::Schema(schema));
            }
        }
        for database in self.catalog.databases() {
            let mut database = (**database).clone();
            if revoke_all(&mut database.grants, database.owner, role) {
                changed.push(Descriptor::Database(database));
            }
        }
        changed.into_iter().for_each(|descriptor| self.put(descriptor));
    }

    pub fn reassign_owned(&mut self, reassign: &ReassignOwned) -> SqlResult<()> {
        self.tag("REASSIGN OWNED");
        let roles = self.roles_to_clear(&reassign.roles, "reassign")?;
        let new = self.role_named(&reassign.new_owner)?;
        if !self.owns(new) {
            let name = self.role_name(new);
            let detail = format!(
                "Only roles with privileges of role \"{name}\" may reassign objects to it."
            );
            let message = "permission denied to reassign objects";
            return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message).detail(detail));
        }
        for old in roles {
            self.require_no_system_role(old, "reassign ownership of")?;
            self.give_all(old, new);
        }
        Ok(())
    }

    fn give_all(&mut self, old: Oid, new: Oid) {
        let catalog = &self.catalog;
        let mut changed: Vec<Descriptor> = Vec::new();
        for known in catalog.relations().filter(|known| known.owner == old) {
            let mut relation = Relation { owner: new, ..(**known).clone() };
            pass_on(&mut relation.grants, old, new);
            relation.columns.iter_mut().for_each(|column| pass_on(&mut column.grants, old, new));
            changed.push(Descriptor::Relation(Box::new(relation)));
        }
        for known in catalog.schemas().filter(|known| known.owner == old) {
            let mut schema = Schema { owner: new, ..(**known).clone() };
            pass_on(&mut schema.grants, old, new);
            changed.push(Descriptor::Schema(schema));
        }
        for known in catalog.routines().filter(|known| known.owner == old) {
            let mut routine = Routine { owner: new, ..(**known).clone() };
            pass_on(&mut routine.grants, old, new);
            changed.push(Descriptor::Routine(Box::new(routine)));
        }
        for known in catalog.databases().filter(|known| known.owner == old) {
            let mut database = catalog::Database { owner: new, ..(**known).clone() };
            pass_on(&mut database.grants, old, new);
            changed.push(Descriptor::Database(database));
        }
        for known in catalog.user_types().filter(|known| known.owner == old) {
            let mut user_type = catalog::UserType { owner: new, ..(**known).clone() };
            pass_on(&mut user_type.grants, old, new);
            changed.push(Descriptor::Type(user_type));
        }
        for known in catalog.text_search_objects().filter(|known| known.owner == old) {
            changed.push(Descriptor::TextSearch(
                catalog::pg_catalog::text_search::TextSearchObject {
                    owner: new,
                    ..(**known).clone()
                },
            ));
        }
        for known in catalog.collations().filter(|known| known.owner == old) {
            let collation = catalog::collations::Collation { owner: new, ..(**known).clone() };
            changed.push(Descriptor::Collation(collation));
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
        changed.into_iter().for_each(|descriptor| self.put(descriptor));
    }
}
