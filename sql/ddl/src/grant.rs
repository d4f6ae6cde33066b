//! GRANT and REVOKE on tables, sequences, columns, schemas, databases, types, functions,
//! procedures and large objects.

pub(crate) mod acl;

use std::borrow::Cow;

use acl::AclObject;
use catalog::privileges::MAINTAIN;
use catalog::{Descriptor, PUBLIC, Relation, RelationKind, UserTypeKind};
use syntax::ast::{Grant, GrantTarget, ObjectReference, ObjectType, Privilege};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::context::{DdlContext, EffectLog, Scope};
use crate::display::dotted_name;
use crate::errors::{error, undefined_column, undefined_type, unsupported, without_position};
use crate::lookup::{self, is_system_schema, referenced_name};
use crate::{built_in_functions, large_object, privileges, routine_alter};

/// All privilege letters, in the order of an access control list (ACL).
const ORDER: &str = "arwdDxtXUCTcm";

pub(crate) const INVALID_GRANT_OPERATION: &str = "0LP01";

fn privilege_letter(name: &str) -> Option<char> {
    Some(match name {
        "insert" => 'a',
        "select" => 'r',
        "update" => 'w',
        "delete" => 'd',
        "truncate" => 'D',
        "references" => 'x',
        "trigger" => 't',
        "maintain" => MAINTAIN,
        "execute" => 'X',
        "usage" => 'U',
        "create" => 'C',
        "temporary" | "temp" => 'T',
        "connect" => 'c',
        _ => return None,
    })
}

fn exists_for(kind: &str, letter: char) -> bool {
    allowed_privileges(kind).contains(letter) || (kind, letter) == ("table", MAINTAIN)
}

/// The letters of the privileges that ALL grants on a kind of object.
fn allowed_privileges(kind: &str) -> &'static str {
    match kind {
        "table" => "arwdDxt",
        "sequence" => "rwU",
        "column" => "arwx",
        "schema" => "UC",
        "function" | "procedure" => "X",
        "type" => "U",
        large_object::KIND => "rw",
        _ => "CTc",
    }
}

/// Converts the privileges in a GRANT or REVOKE to their ACL letters. Privileges that name columns
/// are skipped. If `privileges` is empty, returns ALL privileges for this kind of object.
pub(crate) fn privilege_letters(privileges: &[Privilege], kind: &str) -> SqlResult<String> {
    if privileges.is_empty() {
        return Ok(allowed_privileges(kind).to_owned());
    }
    let mut all = String::new();
    for privilege in privileges.iter().filter(|privilege| privilege.columns.is_empty()) {
        push_privilege(&mut all, privilege, kind)?;
    }
    Ok(all)
}

fn push_privilege(all: &mut String, privilege: &Privilege, kind: &str) -> SqlResult<()> {
    let Some(name) = &privilege.name else {
        all.push_str(allowed_privileges(kind));
        return Ok(());
    };
    let Some(letter) = privilege_letter(name) else {
        return Err(error(
            sqlstate::SYNTAX_ERROR,
            format!("unrecognized privilege type \"{name}\""),
        ));
    };
    if !exists_for(kind, letter) {
        return Err(error(
            INVALID_GRANT_OPERATION,
            format!(
                "invalid privilege type {} for {}",
                name.to_uppercase(),
                if kind == "table" { "relation" } else { kind }
            ),
        ));
    }
    all.push(letter);
    Ok(())
}

pub(crate) fn letters_in_order(letters: impl Fn(char) -> bool) -> String {
    ORDER.chars().filter(|letter| letters(*letter)).collect()
}

/// The built-in ACL of an object on which nothing was granted or revoked.
pub(crate) fn default_acl(kind: &str, oid: Oid, owner: Oid) -> Vec<catalog::Grant> {
    let grant = |grantee, privileges: &str| catalog::Grant {
        grantee,
        grantor: owner,
        privileges: privileges.to_owned(),
        grantable: String::new(),
    };
    let mut grants = Vec::new();
    match kind {
        "column" => return grants,
        "schema" if oid == PUBLIC => grants.push(grant(0, "U")),
        "database" => grants.push(grant(0, "Tc")),
        "function" | "procedure" => grants.push(grant(0, "X")),
        "type" => grants.push(grant(0, "U")),
        _ => {}
    }
    let all = letters_in_order(|letter| allowed_privileges(kind).contains(letter));
    grants.push(grant(owner, &all));
    grants
}

pub(crate) fn grant_or_revoke(ddl: &mut DdlContext<'_>, grant: &Grant) -> SqlResult<()> {
    ddl.effects_mut().set_tag(if grant.is_grant { "GRANT" } else { "REVOKE" });
    let grantees = resolve_grantees(ddl.scope(), grant)?;
    if let Some(by) = &grant.granted_by
        && lookup::resolve_role(ddl.scope(), by)? != ddl.role()
    {
        return Err(unsupported("grantor must be current user"));
    }
    if grant.object_type != ObjectType::Table
        && grant.privileges.iter().any(|privilege| !privilege.columns.is_empty())
    {
        return Err(error(
            INVALID_GRANT_OPERATION,
            "column privileges are only valid for relations",
        ));
    }
    match grant.object_type {
        ObjectType::Table | ObjectType::Sequence => grant_relations(ddl, grant, &grantees),
        ObjectType::Schema => {
            for name in object_names(grant)? {
                let schema = lookup::resolve_schema(ddl.catalog(), &name)?;
                let mut changed = (*schema).clone();
                let list = updated_acl(
                    ddl,
                    grant,
                    &grantees,
                    ("schema", schema.oid, schema.owner, &schema.name),
                    &schema.grants,
                )?;
                changed.grants = list;
                ddl.put(Descriptor::Schema(changed));
            }
            Ok(())
        }
        ObjectType::Database => {
            for name in object_names(grant)? {
                let Some(database) = ddl.catalog().database_by_name(&name).cloned() else {
                    return Err(error(
                        sqlstate::INVALID_CATALOG_NAME,
                        format!("database \"{name}\" does not exist"),
                    ));
                };
                let mut changed = (*database).clone();
                changed.grants = updated_acl(
                    ddl,
                    grant,
                    &grantees,
                    ("database", database.oid, database.owner, &database.name),
                    &database.grants,
                )?;
                ddl.put(Descriptor::Database(changed));
            }
            Ok(())
        }
        ObjectType::Function | ObjectType::Procedure | ObjectType::Routine => {
            grant_routines(ddl, grant, &grantees)
        }
        ObjectType::Type | ObjectType::Domain => grant_types(ddl, grant, &grantees),
        ObjectType::LargeObject => large_object::grant_or_revoke(ddl, grant, &grantees),
        _ => Err(unsupported("privileges on objects of this kind are not supported")),
    }
}

pub(crate) fn resolve_grantees(scope: &Scope<'_>, grant: &Grant) -> SqlResult<Vec<Oid>> {
    let mut grantees = Vec::new();
    for grantee in &grant.grantees {
        limits::check();
        let role = lookup::resolve_grantee(scope, grantee)?;
        if role == 0 && grant.grant_option && grant.is_grant {
            return Err(error(
                INVALID_GRANT_OPERATION,
                "grant options can only be granted to roles",
            ));
        }
        grantees.push(role);
    }
    Ok(grantees)
}

fn grant_relations(ddl: &mut DdlContext<'_>, grant: &Grant, grantees: &[Oid]) -> SqlResult<()> {
    let mut relations: Vec<Oid> = Vec::new();
    match &grant.target {
        GrantTarget::AllInSchema(schemas) => {
            for schema in schemas {
                limits::check();
                let named = lookup::resolve_schema(ddl.catalog(), schema)?;
                let schema = named.oid;
                let wants_sequences = grant.object_type == ObjectType::Sequence;
                if is_system_schema(schema) && !wants_sequences {
                    let name = format!("{}.*", named.name);
                    grant_built_in(ddl.effects_mut(), grant, grantees, ("table", &name), "r")?;
                }
                relations.extend(
                    ddl.catalog()
                        .relations_mentioning(schema)
                        .filter(|relation| {
                            relation.schema == schema
                                && !relation.is_virtual()
                                && wants_sequences == (relation.kind == RelationKind::Sequence)
                        })
                        .map(|relation| relation.oid),
                );
            }
        }
        GrantTarget::Objects(objects) => {
            for object in objects {
                limits::check();
                let ObjectReference::Name(name) = object else {
                    return Err(unsupported("this object has no privileges"));
                };
                let relation =
                    lookup::resolve_relation(ddl.scope(), name).map_err(without_position)?;
                if grant.object_type == ObjectType::Sequence
                    && relation.kind != RelationKind::Sequence
                {
                    return Err(error(
                        sqlstate::WRONG_OBJECT_TYPE,
                        format!("\"{}\" is not a sequence", relation.name),
                    ));
                }
                if is_system_schema(relation.schema) {
                    grant_system_relation(ddl.effects_mut(), grant, grantees, &relation)?;
                    continue;
                }
                relations.push(relation.oid);
            }
        }
        GrantTarget::Defaults => {
            return Err(unsupported("default privileges are not granted by GRANT"));
        }
    }
    for oid in relations {
        let mut relation = (*lookup::relation_by_oid(ddl.catalog(), oid)?).clone();
        let mut grant = Cow::Borrowed(grant);
        if relation.kind == RelationKind::Sequence
            && grant.object_type == ObjectType::Table
            && grant.privileges.iter().any(is_for_tables_only)
        {
            let message = format!(
                "sequence \"{}\" only supports USAGE, SELECT, and UPDATE privileges",
                relation.name
            );
            ddl.effects_mut().warning(INVALID_GRANT_OPERATION, message);
            grant.to_mut().privileges.retain(|privilege| !is_for_tables_only(privilege));
            if grant.privileges.is_empty() {
                continue;
            }
        }
        grant_relation(ddl, &mut relation, &grant, grantees)?;
        ddl.put_relation(relation);
    }
    Ok(())
}

/// Whether tables have this privilege, but sequences do not.
fn is_for_tables_only(privilege: &Privilege) -> bool {
    let letter = privilege.name.as_deref().and_then(privilege_letter);
    let exists = |kind| letter.is_some_and(|letter| exists_for(kind, letter));
    privilege.columns.is_empty() && exists("table") && !exists("sequence")
}

fn grant_relation(
    ddl: &mut DdlContext<'_>,
    relation: &mut Relation,
    grant: &Grant,
    grantees: &[Oid],
) -> SqlResult<()> {
    let kind = match relation.kind {
        RelationKind::Sequence => "sequence",
        _ => "table",
    };
    let inherited = catalog::privileges::relation_grants(relation);
    let object =
        AclObject { kind, name: &relation.name, owner: relation.owner, inherited: &inherited };
    let names = grant.privileges.iter().any(|privilege| privilege.columns.is_empty());
    if names || grant.privileges.is_empty() {
        relation.grants = updated_acl(
            ddl,
            grant,
            grantees,
            (kind, relation.oid, relation.owner, &relation.name),
            &relation.grants,
        )?;
        // Revoking a privilege on a table revokes it on its columns too.
        for column in relation.columns.iter_mut().filter(|_| !grant.is_grant) {
            let Some(mut list) = column.grants.take() else { continue };
            acl::change_acl(
                ddl.scope(),
                grant,
                grantees,
                object,
                &mut list,
                &privilege_letters(&grant.privileges, kind)?,
            )?;
            column.grants = (!list.is_empty()).then_some(list);
        }
    }
    for privilege in grant.privileges.iter().filter(|privilege| !privilege.columns.is_empty()) {
        let mut letters = String::new();
        push_privilege(&mut letters, privilege, "column")?;
        for name in &privilege.columns {
            limits::check();
            // A system column has no ACL of its own, so a grant on it has no effect.
            if relation.column(name).is_none()
                && planner::logical::SYSTEM_COLUMNS.iter().any(|column| column.0 == name)
            {
                if grant.is_grant {
                    let described = format!("column \"{name}\" of relation \"{}\"", relation.name);
                    acl::warn_if_partial(ddl.effects_mut(), grant, &described, 0, letters.len());
                }
                continue;
            }
            let relation_name = relation.name.clone();

            let Some(column) =
                relation.columns.iter_mut().find(|known| !known.dropped && known.name == *name)
            else {
                return Err(undefined_column(name, &relation_name));
            };
            let mut list = column.grants.clone().unwrap_or_default();
            let applied =
                acl::change_acl(ddl.scope(), grant, grantees, object, &mut list, &letters)?;
            let described = format!("column \"{name}\" of relation \"{relation_name}\"");
            acl::warn_if_partial(ddl.effects_mut(), grant, &described, applied, letters.len());
            column.grants = (!list.is_empty()).then_some(list);
        }
    }
    Ok(())
}

/// Handles GRANT and REVOKE on a built-in object, whose privileges are fixed. `public_privileges`
/// holds the privileges that PUBLIC has on it. Revoking any of these from PUBLIC fails. Granting
/// any other privilege to any role raises a warning. All other cases are accepted as no-ops,
/// because they would have no effect in PostgreSQL either.
fn grant_built_in(
    effects: &mut EffectLog,
    grant: &Grant,
    grantees: &[Oid],
    (kind, name): (&str, &str),
    public_privileges: &str,
) -> SqlResult<()> {
    let mut wanted = privilege_letters(&grant.privileges, kind)?;
    for privilege in grant.privileges.iter().filter(|one| !one.columns.is_empty()) {
        push_privilege(&mut wanted, privilege, "column")?;
    }
    let held = wanted.chars().filter(|letter| public_privileges.contains(*letter)).count();
    if grant.is_grant {
        acl::warn_if_partial(effects, grant, &format!("\"{name}\""), held, wanted.len());
    } else if held > 0 && grantees.contains(&0) && !grant.grant_option {
        return Err(unsupported(format!("cannot revoke privileges on built-in {kind} \"{name}\""))
            .detail("The privileges of built-in objects are fixed."));
    }
    Ok(())
}

fn grant_system_relation(
    effects: &mut EffectLog,
    grant: &Grant,
    grantees: &[Oid],
    relation: &Relation,
) -> SqlResult<()> {
    let grants = catalog::privileges::relation_grants(relation);
    let public = grants.iter().find(|known| known.grantee == 0);
    let public_privileges = public.map_or("", |known| &known.privileges);
    grant_built_in(effects, grant, grantees, ("table", &relation.name), public_privileges)
}

fn grant_routines(ddl: &mut DdlContext<'_>, grant: &Grant, grantees: &[Oid]) -> SqlResult<()> {
    let (mut routines, mut built_ins) = (Vec::new(), Vec::new());
    match &grant.target {
        GrantTarget::AllInSchema(schemas) => {
            for schema in schemas {
                limits::check();
                let schema = lookup::resolve_schema(ddl.catalog(), schema)?.oid;
                if grant.object_type != ObjectType::Procedure {
                    built_ins.extend(built_in_functions::in_schema(ddl.catalog(), schema));
                }
                let all = ddl.catalog().routines().filter(|routine| {
                    routine.schema == schema
                        && match grant.object_type {
                            ObjectType::Function => !routine.procedure,
                            ObjectType::Procedure => routine.procedure,
                            _ => true,
                        }
                });
                routines.extend(all.cloned());
            }
        }
        GrantTarget::Objects(objects) => {
            for object in objects {
                limits::check();
                if !routine_alter::is_built_in(ddl.scope(), object)? {
                    routines.push(routine_alter::resolve_routine(
                        ddl.scope(),
                        grant.object_type,
                        object,
                    )?);
                } else if let Some(function) = built_in_functions::find(ddl.scope(), object)? {
                    built_ins.push(function);
                } else if let ObjectReference::Routine { name, .. } = object {
                    grant_fixed_function(ddl.effects_mut(), grant, grantees, name.name())?;
                }
            }
        }
        GrantTarget::Defaults => {
            return Err(unsupported("default privileges are not granted by GRANT"));
        }
    }
    for routine in routines {
        let mut changed = (*routine).clone();
        let kind = if routine.procedure { "procedure" } else { "function" };
        let described = (kind, routine.oid, routine.owner, routine.name.as_str());
        changed.grants = updated_acl(ddl, grant, grantees, described, &routine.grants)?;
        ddl.put(Descriptor::Routine(Box::new(changed)));
    }
    built_in_functions::grant_or_revoke(ddl, grant, grantees, &built_ins)
}

/// Like [`grant_built_in`], for a function whose privileges cannot be stored.
fn grant_fixed_function(
    effects: &mut EffectLog,
    grant: &Grant,
    grantees: &[Oid],
    name: &str,
) -> SqlResult<()> {
    let of_public = if catalog::built_in_functions::is_restricted(name) { "" } else { "X" };
    grant_built_in(effects, grant, grantees, ("function", name), of_public)
}

/// Like [`grant_built_in`], for the row type of a relation. PUBLIC always has USAGE on it.
fn grant_row_type(
    effects: &mut EffectLog,
    grant: &Grant,
    grantees: &[Oid],
    name: &str,
) -> SqlResult<()> {
    if grant.object_type == ObjectType::Domain {
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a domain")));
    }
    if !grant.is_grant && !grant.grant_option && grantees.contains(&0) {
        return Err(unsupported(format!("cannot revoke privileges on row type \"{name}\""))
            .detail("Every role may use the row type of a table or view."));
    }
    grant_built_in(effects, grant, grantees, ("type", name), "U")
}

fn grant_types(ddl: &mut DdlContext<'_>, grant: &Grant, grantees: &[Oid]) -> SqlResult<()> {
    let GrantTarget::Objects(objects) = &grant.target else {
        return Err(unsupported("this form of GRANT is not supported"));
    };
    for object in objects {
        limits::check();
        let name = referenced_name(object)?;
        let (schema, last) = lookup::split_name(ddl.environment(), &name)?;
        let Some(found) = lookup::find_user_type(ddl.scope(), schema, last)? else {
            if lookup::find_row_type(ddl.scope(), &name).is_some() {
                grant_row_type(ddl.effects_mut(), grant, grantees, last)?;
                continue;
            }
            if types::builtin::type_by_sql_name(last).is_some()
                && privileges::is_superuser(ddl.scope())
            {
                grant_built_in(ddl.effects_mut(), grant, grantees, ("type", last), "U")?;
                continue;
            }
            return Err(undefined_type(&dotted_name(&name)));
        };
        if matches!(found.kind, UserTypeKind::Multirange { .. }) {
            let message = "cannot set privileges of multirange types";
            return Err(error(INVALID_GRANT_OPERATION, message)
                .hint("Set the privileges of the range type instead."));
        }
        let is_domain = matches!(found.kind, UserTypeKind::Domain { .. });
        if grant.object_type == ObjectType::Domain && !is_domain {
            let message = format!("\"{}\" is not a domain", found.name);
            return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
        }
        let described = ("type", found.oid, found.owner, found.name.as_str());
        let mut changed = (*found).clone();
        changed.grants = updated_acl(ddl, grant, grantees, described, &found.grants)?;
        ddl.put_type(changed);
    }
    Ok(())
}

/// The object's ACL after the GRANT or REVOKE. Warns about privileges that the current role may not
/// grant.
pub(crate) fn updated_acl(
    ddl: &mut DdlContext<'_>,
    grant: &Grant,
    grantees: &[Oid],
    (kind, oid, owner, name): (&str, Oid, Oid, &str),
    grants: &Option<Vec<catalog::Grant>>,
) -> SqlResult<Option<Vec<catalog::Grant>>> {
    let wanted = privilege_letters(&grant.privileges, kind)?;
    let mut list = grants.clone().unwrap_or_else(|| default_acl(kind, oid, owner));
    let applied = acl::change_acl(
        ddl.scope(),
        grant,
        grantees,
        AclObject { kind, name, owner, inherited: &[] },
        &mut list,
        &wanted,
    )?;
    acl::warn_if_partial(ddl.effects_mut(), grant, &format!("\"{name}\""), applied, wanted.len());
    Ok(Some(list))
}

fn object_names(grant: &Grant) -> Result<Vec<String>, SqlError> {
    let GrantTarget::Objects(objects) = &grant.target else {
        return Err(unsupported("this form of GRANT is not supported"));
    };
    objects
        .iter()
        .map(|object| match object {
            ObjectReference::Name(name) => Ok(name.name().to_owned()),
            _ => Err(unsupported("this object has no privileges")),
        })
        .collect()
}
