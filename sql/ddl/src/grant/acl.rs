//! Applies GRANT and REVOKE to one access control list (ACL).
//!
//! An ACL has one entry per pair of grantee and grantor. REVOKE removes only the entry that the
//! revoking role granted. If the grantee thereby loses a grant option, the grants that it made with
//! that option are removed too.

use catalog::Grant;
use catalog::privileges::{MAINTAIN, granted, has_privileges_of, reachable_roles};
use syntax::ast::{self, DropBehavior};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::context::{EffectLog, Scope};
use crate::errors::error;
use crate::grant::{self, INVALID_GRANT_OPERATION};
use crate::{default_privileges, privileges};

const WARNING_NOT_GRANTED: &str = "01007";

const WARNING_NOT_REVOKED: &str = "01006";

pub(crate) fn dependent_privileges() -> SqlError {
    error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
        .hint("Use CASCADE to revoke them too.")
}

/// The object to which an access control list (ACL) applies.
#[derive(Clone, Copy)]
pub struct AclObject<'a> {
    pub kind: &'a str,
    pub name: &'a str,
    pub owner: Oid,
    /// If the object is a column, the ACL of its table, whose privileges also apply to the column.
    pub inherited: &'a [Grant],
}

/// One GRANT or REVOKE, to be applied to the ACL entries whose grantor is `grantor`.
pub struct AclChange<'g> {
    pub grant: &'g ast::Grant,
    pub grantees: &'g [Oid],
    pub letters: String,
    pub grantor: Oid,
}

impl AclChange<'_> {
    pub fn apply(&self, list: &mut Vec<Grant>) {
        let (is_grant, grant_option, grantor) =
            (self.grant.is_grant, self.grant.grant_option, self.grantor);
        // REVOKE ALL also takes MAINTAIN, which GRANT ALL does not give.
        let is_all = |one: &ast::Privilege| one.name.is_none() && one.columns.is_empty();
        let revokes_all = !is_grant && self.grant.privileges.iter().all(is_all);
        let changed = |held: &str| {
            grant::letters_in_order(|letter| {
                let is_named = self.letters.contains(letter) || revokes_all && letter == MAINTAIN;
                if is_named { is_grant } else { held.contains(letter) }
            })
        };
        for &grantee in self.grantees {
            limits::check();
            let is_match = |entry: &Grant| (entry.grantee, entry.grantor) == (grantee, grantor);
            if !list.iter().any(is_match) {
                list.push(Grant {
                    grantee,
                    grantor,
                    privileges: String::new(),
                    grantable: String::new(),
                });
            }
            for entry in list.iter_mut().filter(|entry| is_match(entry)) {
                if is_grant || !grant_option {
                    entry.privileges = changed(&entry.privileges);
                }
                if !is_grant || grant_option {
                    entry.grantable = changed(&entry.grantable);
                }
            }
        }
        list.retain(|entry| !entry.privileges.is_empty());
    }
}

/// Cascades a REVOKE through the ACL `list`. `before` is the ACL before the REVOKE. A privilege is
/// removed if its grantor could grant it in `before` but no longer can. Repeats this until nothing
/// changes, and returns whether anything was removed.
fn remove_abandoned(
    list: &mut Vec<Grant>,
    before: &[Grant],
    can_grant: impl Fn(&[Grant], Oid, char) -> bool,
) -> bool {
    let mut any = false;
    loop {
        limits::check();
        let current = list.clone();
        for entry in list.iter_mut() {
            let stays = |letter| {
                can_grant(&current, entry.grantor, letter)
                    || !can_grant(before, entry.grantor, letter)
            };
            entry.privileges.retain(stays);
            entry.grantable.retain(stays);
        }
        list.retain(|entry| !entry.privileges.is_empty());
        if *list == current {
            return any;
        }
        any = true;
    }
}

fn holds_option(list: &[Grant], role: Oid, letter: char) -> bool {
    list.iter().any(|entry| entry.grantee == role && entry.grantable.contains(letter))
}

/// For DROP OWNED, removes a role's privileges and all grants that depend on them. Unless the
/// current role owns the object, it removes only what its REVOKE would. Returns `false` if it may
/// revoke nothing.
pub(crate) fn remove_role(
    scope: &Scope<'_>,
    object: AclObject<'_>,
    list: &mut Vec<Grant>,
    role: Oid,
) -> SqlResult<bool> {
    let involves = |entry: &Grant| entry.grantee == role || entry.grantor == role;
    if role == object.owner || !list.iter().any(involves) {
        return Ok(true);
    }
    if !privileges::has_rights_of(scope, object.owner) {
        let revoke = ast::Grant {
            is_grant: false,
            privileges: Vec::new(),
            object_type: ast::ObjectType::Table,
            target: ast::GrantTarget::Objects(Vec::new()),
            grantees: Vec::new(),
            grant_option: false,
            granted_by: None,
            behavior: DropBehavior::Cascade,
            location: 0,
        };
        let all = grant::letters_in_order(|_| true);
        return Ok(change_acl(scope, &revoke, &[role], object, list, &all)? > 0);
    }
    let before = list.clone();
    list.retain(|entry| !involves(entry));
    remove_abandoned(list, &before, |list, role, letter| {
        role == object.owner || holds_option(list, role, letter)
    });
    Ok(true)
}

pub(crate) fn warn_not_revoked(effects: &mut EffectLog, name: &str) {
    effects.warning(WARNING_NOT_REVOKED, format!("no privileges could be revoked for \"{name}\""));
}

/// Chooses the role to record as grantor, and returns it with the subset of `wanted` that it may
/// grant.
fn choose_grantor(
    scope: &Scope<'_>,
    object: AclObject<'_>,
    list: &[Grant],
    wanted: &str,
) -> SqlResult<(Oid, String)> {
    if privileges::has_rights_of(scope, object.owner) {
        return Ok((object.owner, wanted.to_owned()));
    }
    let roles = reachable_roles(scope.catalog(), scope.role(), |one| one.inherit);
    let list = [list, object.inherited].concat();
    if !list.iter().any(|entry| entry.grantee == 0 || roles.contains(&entry.grantee)) {
        let message = format!("permission denied for {} {}", object.kind, object.name);
        return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    let grantable = |role| {
        (
            role,
            wanted.chars().filter(|letter| holds_option(&list, role, *letter)).collect::<String>(),
        )
    };
    Ok(roles
        .into_iter()
        .rev()
        .map(grantable)
        .max_by_key(|(_, letters)| letters.len())
        .unwrap_or_default())
}

/// Applies a GRANT or REVOKE to the ACL `list`. `wanted` holds one letter per privilege. Only the
/// privileges that the current role may grant are applied, and the result is their number.
pub(crate) fn change_acl(
    scope: &Scope<'_>,
    grant: &ast::Grant,
    grantees: &[Oid],
    object: AclObject<'_>,
    list: &mut Vec<Grant>,
    wanted: &str,
) -> SqlResult<usize> {
    let (grantor, letters) = choose_grantor(scope, object, list, wanted)?;
    let can_grant = |list: &[Grant], role, letter| {
        has_privileges_of(scope.catalog(), role, object.owner)
            || [list, object.inherited]
                .iter()
                .any(|list| granted(scope.catalog(), role, list, letter, true))
    };
    for grantee in grantees.iter().filter(|_| grant.is_grant && grant.grant_option) {
        limits::check();
        let mut others: Vec<Grant> =
            list.iter().filter(|entry| entry.grantee != *grantee).cloned().collect();
        remove_abandoned(&mut others, list, can_grant);
        if !letters.chars().all(|letter| can_grant(&others, grantor, letter)) {
            let message = "grant options cannot be granted back to your own grantor";
            return Err(error(INVALID_GRANT_OPERATION, message));
        }
    }
    let before = list.clone();
    AclChange { grant, grantees, letters: letters.clone(), grantor }.apply(list);
    if grant.is_grant {
        return Ok(letters.len());
    }
    // A stored ACL may contain a grant whose grantor has since lost the grant option. That grantor
    // can no longer revoke the grant, so a REVOKE by the object's owner removes it.
    for entry in
        before.iter().filter(|entry| grantor == object.owner && grantees.contains(&entry.grantee))
    {
        let is_orphan = |letter: &char| {
            !holds_option(&before, entry.grantor, *letter)
                && !holds_option(object.inherited, entry.grantor, *letter)
        };
        AclChange {
            grant,
            grantees,
            letters: letters.chars().filter(is_orphan).collect(),
            grantor: entry.grantor,
        }
        .apply(list);
    }
    if remove_abandoned(list, &before, can_grant) && grant.behavior != DropBehavior::Cascade {
        return Err(dependent_privileges());
    }
    Ok(letters.len())
}

/// Warns if fewer privileges were granted or revoked than the statement lists.
pub(crate) fn warn_if_partial(
    effects: &mut EffectLog,
    grant: &ast::Grant,
    object: &str,
    applied: usize,
    wanted: usize,
) {
    let amount = match applied {
        0 => "no",
        _ if applied < wanted && !grant.privileges.is_empty() => "not all",
        _ => return,
    };
    let (state, verb) = if grant.is_grant {
        (WARNING_NOT_GRANTED, "were granted")
    } else {
        (WARNING_NOT_REVOKED, "could be revoked")
    };
    effects.warning(state, format!("{amount} privileges {verb} for {object}"));
}

/// Replaces the old owner with the new one in an ACL, as grantee and as grantor.
pub(crate) fn transfer_ownership(grants: &mut Option<Vec<Grant>>, old: Oid, new: Oid) {
    for grant in grants.iter_mut().flatten() {
        for role in [&mut grant.grantee, &mut grant.grantor] {
            if *role == old {
                *role = new;
            }
        }
    }
    if let Some(list) = grants {
        *list = default_privileges::merge_acls(Vec::new(), list);
    }
}
