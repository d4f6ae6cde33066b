//! GRANT and REVOKE of roles.
//!
//! A role can be granted once by each grantor. The grantor is the bootstrap superuser or holds the ADMIN option, and its
//! grants depend on that option.

use catalog::databases::DATABASE_OWNER;
use catalog::privileges::{holds_admin_option, is_admin_of, is_superuser, reachable_roles};
use catalog::{BOOTSTRAP_ROLE, Descriptor, Membership, Role};
use syntax::ast::{DropBehavior, GrantRole, RoleName};
use types::{Oid, SqlResult, sqlstate};

use super::denied;
use crate::grant::INVALID_GRANT_OPERATION;
use crate::grant::acl::dependent_privileges;
use crate::run::{Run, error};

fn option<'m>(membership: &'m mut Membership, name: &str) -> SqlResult<&'m mut bool> {
    match name {
        "admin" => Ok(&mut membership.admin),
        "inherit" => Ok(&mut membership.inherit),
        "set" => Ok(&mut membership.set),
        _ => Err(error(sqlstate::SYNTAX_ERROR, format!("unrecognized role option \"{name}\""))),
    }
}

impl Run<'_> {
    pub fn grant_role(&mut self, grant: &GrantRole) -> SqlResult<()> {
        self.tag(if grant.is_grant { "GRANT ROLE" } else { "REVOKE ROLE" });
        let named = grant.granted_by.as_ref().map(|role| self.role_named(role)).transpose()?;
        for group in &grant.granted {
            let group = self.role_named(&RoleName::Name(group.clone()))?;
            let grantor =
                self.role_grantor(group, named, if grant.is_grant { "grant" } else { "revoke" })?;
            for grantee in &grant.grantees {
                let member = self.role_named(grantee)?;
                match grant.is_grant {
                    true => self.add_member(group, member, grantor, &grant.options)?,
                    false => {
                        self.remove_member(group, member, grantor, &grant.options, grant.behavior)?
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that the session may grant or revoke `group`, and returns the role in whose name it does so.
    pub(super) fn role_grantor(
        &self,
        group: Oid,
        named: Option<Oid>,
        verb: &str,
    ) -> SqlResult<Oid> {
        let (catalog, name) = (&self.catalog, self.role_name(group));
        let refusal = |needed: &str| {
            denied(
                format!("permission denied to {verb} role \"{name}\""),
                format!("Only roles with the {needed} may {verb} this role."),
            )
        };
        let no_admin = || refusal(&format!("ADMIN option on role \"{name}\""));
        if is_superuser(catalog, group) && !self.is_superuser() {
            return Err(refusal("SUPERUSER attribute"));
        }
        match named {
            _ if !is_admin_of(catalog, self.role(), group) => Err(no_admin()),
            Some(named) if self.owns(named) => Ok(named),
            Some(named) => Err(self.invalid_grantor(
                named,
                verb,
                "The current user must have the grantor's privileges.",
            )),
            None if self.is_superuser() => Ok(BOOTSTRAP_ROLE),
            None => {
                let mut roles =
                    reachable_roles(catalog, self.role(), |one| one.inherit).into_iter();
                roles.find(|role| holds_admin_option(catalog, *role, group)).ok_or_else(no_admin)
            }
        }
    }

    fn invalid_grantor(&self, grantor: Oid, verb: &str, detail: &str) -> types::SqlError {
        denied(
            format!(
                "permission denied to {verb} privileges as role \"{}\"",
                self.role_name(grantor)
            ),
            detail,
        )
    }

    fn is_grantor(&self, grantor: Oid, group: Oid) -> bool {
        grantor == BOOTSTRAP_ROLE || holds_admin_option(&self.catalog, grantor, group)
    }

    /// Whether the grantor's ADMIN option comes only from grants that lead back to `member`.
    fn derives_admin_from(&self, grantor: Oid, group: Oid, member: Oid) -> bool {
        let sources = catalog::inheritance::closure(grantor, |role| {
            let held = self
                .catalog
                .role(role)
                .filter(|_| role != member)
                .into_iter()
                .flat_map(|role| &role.member_of);
            held.filter(|one| one.role == group && one.admin).map(|one| one.grantor).collect()
        });
        sources.contains(&member) && !sources.contains(&BOOTSTRAP_ROLE)
    }

    pub(super) fn add_member(
        &mut self,
        group: Oid,
        member: Oid,
        grantor: Oid,
        options: &[(String, bool)],
    ) -> SqlResult<()> {
        let [group_name, member_name, grantor_name] =
            [group, member, grantor].map(|role| format!("role \"{}\"", self.role_name(role)));
        let invalid = |message: &str| Err(error(INVALID_GRANT_OPERATION, message));
        if !self.is_grantor(grantor, group) {
            return Err(self.invalid_grantor(
                grantor,
                "grant",
                &format!("The grantor must have the ADMIN option on {group_name}."),
            ));
        } else if group == DATABASE_OWNER {
            return invalid(&format!("{group_name} cannot have explicit members"));
        } else if member == DATABASE_OWNER {
            return invalid(&format!("{member_name} cannot be a member of any role"));
        } else if self.catalog.is_member(group, member) {
            return invalid(&format!("{group_name} is a member of {member_name}"));
        }
        let Some(mut role) = self.catalog.role(member).map(|role| Role::clone(role)) else {
            return Ok(());
        };
        let known =
            role.member_of.iter_mut().find(|one| (one.role, one.grantor) == (group, grantor));
        let default =
            Membership { role: group, grantor, admin: false, inherit: role.inherit, set: true };
        let mut granted = known.as_deref().cloned().unwrap_or(default);
        for (name, value) in options {
            *option(&mut granted, name)? = *value;
        }
        if granted.admin && self.derives_admin_from(grantor, group, member) {
            return invalid("ADMIN option cannot be granted back to your own grantor");
        }
        match known {
            Some(known) if *known == granted => {
                let membership = format!("membership in {group_name} by {grantor_name}");
                self.notice(
                    sqlstate::SUCCESSFUL_COMPLETION,
                    format!("{member_name} has already been granted {membership}"),
                );
                return Ok(());
            }
            Some(known) => *known = granted,
            None => role.member_of.push(granted),
        }
        self.put(Descriptor::Role(role));
        Ok(())
    }

    /// Revokes the named options, or the membership if there are none.
    pub(super) fn remove_member(
        &mut self,
        group: Oid,
        member: Oid,
        grantor: Oid,
        options: &[(String, bool)],
        behavior: DropBehavior,
    ) -> SqlResult<()> {
        limits::check();
        let Some(mut role) = self.catalog.role(member).map(|role| Role::clone(role)) else {
            return Ok(());
        };
        // The first release recorded grantors without the ADMIN option. Any administrator may revoke their grants.
        let is_meant = |one: &Membership| {
            one.role == group && (one.grantor == grantor || !self.is_grantor(one.grantor, group))
        };
        if !role.member_of.iter().any(is_meant) {
            let [group, member, grantor] =
                [group, member, grantor].map(|role| format!("role \"{}\"", self.role_name(role)));
            self.warning(
                sqlstate::WARNING,
                format!("{member} has not been granted membership in {group} by {grantor}"),
            );
            return Ok(());
        }
        role.member_of.retain(|one| !(options.is_empty() && is_meant(one)));
        for membership in role.member_of.iter_mut().filter(|one| is_meant(one)) {
            for (name, _) in options {
                *option(membership, name)? = false;
            }
        }
        let was_grantor = self.is_grantor(member, group);
        self.put(Descriptor::Role(role));
        if !was_grantor || self.is_grantor(member, group) {
            return Ok(());
        }
        for (_, dependent) in
            self.memberships_granted_by(member).into_iter().filter(|one| one.0 == group)
        {
            if behavior != DropBehavior::Cascade {
                return Err(dependent_privileges());
            }
            self.remove_member(group, dependent, member, &[], behavior)?;
        }
        Ok(())
    }

    /// Pairs of role and member.
    pub(super) fn memberships_granted_by(&self, grantor: Oid) -> Vec<(Oid, Oid)> {
        let granted = self.catalog.roles().flat_map(|member| {
            member
                .member_of
                .iter()
                .filter(move |one| one.grantor == grantor)
                .map(|one| (one.role, member.oid))
        });
        granted.collect()
    }

    /// DROP OWNED.
    pub fn revoke_memberships_granted_by(&mut self, grantor: Oid) {
        for (_, member) in self.memberships_granted_by(grantor) {
            let Some(mut member) = self.catalog.role(member).map(|role| Role::clone(role)) else {
                continue;
            };
            member.member_of.retain(|one| one.grantor != grantor);
            self.put(Descriptor::Role(member));
        }
    }

    /// A creator who is not a superuser administers the new role, and gets what `createrole_self_grant` lists.
    pub(super) fn grant_to_creator(&mut self, role: Oid) -> SqlResult<()> {
        if self.is_superuser() {
            return Ok(());
        }
        let options = |list: &str| {
            ["admin", "inherit", "set"].map(|name| (name.to_owned(), list.contains(name)))
        };
        self.add_member(role, self.role(), BOOTSTRAP_ROLE, &options("admin"))?;
        let wanted =
            self.context.evaluation().setting("createrole_self_grant")?.unwrap_or_default();
        if wanted.trim().is_empty() {
            return Ok(());
        }
        self.add_member(role, self.role(), self.role(), &options(&wanted.to_lowercase())[1..])
    }

    /// Whether the session may alter, rename or drop the role.
    pub fn administers(&self, role: Oid) -> bool {
        self.is_superuser()
            || self.my_role().is_some_and(|me| me.create_role)
                && !is_superuser(&self.catalog, role)
                && is_admin_of(&self.catalog, self.role(), role)
    }
}
