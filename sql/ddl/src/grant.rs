//! GRANT and REVOKE on tables, sequences, columns, schemas, databases, types, functions and procedures.

pub(crate) mod acl;

use catalog::{Descriptor, PUBLIC, Relation, RelationKind, UserTypeKind};
use syntax::ast::{Grant, GrantTarget, ObjectReference, ObjectType, Privilege};
use types::{Oid, SqlError, SqlResult, sqlstate};

use acl::Protected;

use crate::comment::name_in;
use crate::names::{is_system_schema, written};
use crate::run::{Run, error, unsupported, without_place};
use crate::type_names::undefined_type;

/// All privilege letters in the order that an access list has them.
const ORDER: &str = "arwdDxtXUCTc";

pub(crate) const INVALID_GRANT_OPERATION: &str = "0LP01";

fn letter(name: &str) -> Option<char> {
    Some(match name {
        "insert" => 'a',
        "select" => 'r',
        "update" => 'w',
        "delete" => 'd',
        "truncate" => 'D',
        "references" => 'x',
        "trigger" => 't',
        "execute" => 'X',
        "usage" => 'U',
        "create" => 'C',
        "temporary" | "temp" => 'T',
        "connect" => 'c',
        _ => return None,
    })
}

/// What a kind of object allows.
fn allowed(kind: &str) -> &'static str {
    match kind {
        "table" => "arwdDxt",
        "sequence" => "rwU",
        "column" => "arwx",
        "schema" => "UC",
        "function" | "procedure" => "X",
        "type" => "U",
        _ => "CTc",
    }
}

/// The letters of a privilege list on a kind of object; those of single columns are left out.
pub(crate) fn letters(privileges: &[Privilege], kind: &str) -> SqlResult<String> {
    if privileges.is_empty() {
        return Ok(allowed(kind).to_owned());
    }
    let mut all = String::new();
    for privilege in privileges.iter().filter(|privilege| privilege.columns.is_empty()) {
        push_privilege(&mut all, privilege, kind)?;
    }
    Ok(all)
}

fn push_privilege(all: &mut String, privilege: &Privilege, kind: &str) -> SqlResult<()> {
    let Some(name) = &privilege.name else {
        all.push_str(allowed(kind));
        return Ok(());
    };
    let Some(letter) = letter(name) else {
        return Err(error(
            sqlstate::SYNTAX_ERROR,
            format!("unrecognized privilege type \"{name}\""),
        ));
    };
    if !allowed(kind).contains(letter) {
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

pub(crate) fn ordered(letters: impl Fn(char) -> bool) -> String {
    ORDER.chars().filter(|letter| letters(*letter)).collect()
}

/// What applies while nothing was granted.
pub(crate) fn defaults(kind: &str, oid: Oid, owner: Oid) -> Vec<catalog::Grant> {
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
    let all = ordered(|letter| allowed(kind).contains(letter));
    grants.push(grant(owner, &all));
    grants
}

impl Run<'_> {
    pub fn grant(&mut self, grant: &Grant) -> SqlResult<()> {
        self.tag(if grant.is_grant { "GRANT" } else { "REVOKE" });
        let grantees = self.grantees(grant)?;
        if let Some(by) = &grant.granted_by
            && self.role_named(by)? != self.role()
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
            ObjectType::Table | ObjectType::Sequence => self.grant_relations(grant, &grantees),
            ObjectType::Schema => {
                for name in object_names(grant)? {
                    let schema = self.schema_named(&name)?;
                    let mut changed = (*schema).clone();
                    let list = self.changed_list(
                        grant,
                        &grantees,
                        ("schema", schema.oid, schema.owner, &schema.name),
                        &schema.grants,
                    )?;
                    changed.grants = list;
                    self.put(Descriptor::Schema(changed));
                }
                Ok(())
            }
            ObjectType::Database => {
                for name in object_names(grant)? {
                    let Some(database) = self.catalog.database_by_name(&name).cloned() else {
                        return Err(error(
                            sqlstate::INVALID_CATALOG_NAME,
                            format!("database \"{name}\" does not exist"),
                        ));
                    };
                    let mut changed = (*database).clone();
                    changed.grants = self.changed_list(
                        grant,
                        &grantees,
                        ("database", database.oid, database.owner, &database.name),
                        &database.grants,
                    )?;
                    self.put(Descriptor::Database(changed));
                }
                Ok(())
            }
            ObjectType::Function | ObjectType::Procedure | ObjectType::Routine => {
                self.grant_routines(grant, &grantees)
            }
            ObjectType::Type | ObjectType::Domain => self.grant_types(grant, &grantees),
            _ => Err(unsupported("privileges on objects of this kind are not supported")),
        }
    }

    pub(crate) fn grantees(&self, grant: &Grant) -> SqlResult<Vec<Oid>> {
        let mut grantees = Vec::new();
        for grantee in &grant.grantees {
            let role = self.grantee_named(grantee)?;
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

    fn grant_relations(&mut self, grant: &Grant, grantees: &[Oid]) -> SqlResult<()> {
        let mut relations: Vec<Oid> = Vec::new();
        match &grant.target {
            GrantTarget::AllInSchema(schemas) => {
                for schema in schemas {
                    let named = self.schema_named(schema)?;
                    let schema = named.oid;
                    let wants_sequences = grant.object_type == ObjectType::Sequence;
                    if is_system_schema(schema) && !wants_sequences {
                        let name = format!("{}.*", named.name);
                        self.grant_built_in(grant, grantees, ("table", &name), "r")?;
                    }
                    relations.extend(
                        self.catalog
                            .relations()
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
                    let ObjectReference::Name(name) = object else {
                        return Err(unsupported("this object has no privileges"));
                    };
                    let relation = self.relation(name).map_err(without_place)?;
                    if grant.object_type == ObjectType::Sequence
                        && relation.kind != RelationKind::Sequence
                    {
                        return Err(error(
                            sqlstate::WRONG_OBJECT_TYPE,
                            format!("\"{}\" is not a sequence", relation.name),
                        ));
                    }
                    if is_system_schema(relation.schema) {
                        self.grant_system_relation(grant, grantees, &relation)?;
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
            let mut relation = (*self.known_relation(oid)?).clone();
            self.grant_relation(&mut relation, grant, grantees)?;
            self.put_relation(relation);
        }
        Ok(())
    }

    fn grant_relation(
        &mut self,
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
            Protected { kind, name: &relation.name, owner: relation.owner, inherited: &inherited };
        let names = grant.privileges.iter().any(|privilege| privilege.columns.is_empty());
        if names || grant.privileges.is_empty() {
            relation.grants = self.changed_list(
                grant,
                grantees,
                (kind, relation.oid, relation.owner, &relation.name),
                &relation.grants,
            )?;
            // Revoking a privilege on a table revokes it on its columns too.
            for column in relation.columns.iter_mut().filter(|_| !grant.is_grant) {
                let Some(mut list) = column.grants.take() else { continue };
                self.change_acl(
                    grant,
                    grantees,
                    object,
                    &mut list,
                    &letters(&grant.privileges, kind)?,
                )?;
                column.grants = (!list.is_empty()).then_some(list);
            }
        }
        for privilege in grant.privileges.iter().filter(|privilege| !privilege.columns.is_empty()) {
            let mut letters = String::new();
            push_privilege(&mut letters, privilege, "column")?;
            for name in &privilege.columns {
                // A privilege on any column covers the system columns.
                if relation.column(name).is_none()
                    && planner::logical::SYSTEM_COLUMNS.iter().any(|column| column.0 == name)
                {
                    continue;
                }
                let relation_name = relation.name.clone();

                let Some(column) =
                    relation.columns.iter_mut().find(|known| !known.dropped && known.name == *name)
                else {
                    return Err(crate::table::constraints::undefined_column(name, &relation_name));
                };
                let mut list = column.grants.clone().unwrap_or_default();
                let done = self.change_acl(grant, grantees, object, &mut list, &letters)?;
                let described = format!("column \"{name}\" of relation \"{relation_name}\"");
                self.warn_if_partial(grant, &described, done, letters.len());
                column.grants = (!list.is_empty()).then_some(list);
            }
        }
        Ok(())
    }

    /// Built-in objects have fixed privileges: `open` are those of PUBLIC. Taking one away is refused, and granting another
    /// gives a warning. Anything else would change nothing in PostgreSQL either.
    fn grant_built_in(
        &mut self,
        grant: &Grant,
        grantees: &[Oid],
        (kind, name): (&str, &str),
        open: &str,
    ) -> SqlResult<()> {
        let mut wanted = letters(&grant.privileges, kind)?;
        for privilege in grant.privileges.iter().filter(|one| !one.columns.is_empty()) {
            push_privilege(&mut wanted, privilege, "column")?;
        }
        let held = wanted.chars().filter(|letter| open.contains(*letter)).count();
        if grant.is_grant {
            self.warn_if_partial(grant, &format!("\"{name}\""), held, wanted.len());
        } else if held > 0 && grantees.contains(&0) && !grant.grant_option {
            return Err(unsupported(format!(
                "cannot revoke privileges on built-in {kind} \"{name}\""
            ))
            .detail("The privileges of built-in objects are fixed."));
        }
        Ok(())
    }

    fn grant_system_relation(
        &mut self,
        grant: &Grant,
        grantees: &[Oid],
        relation: &Relation,
    ) -> SqlResult<()> {
        let grants = catalog::privileges::relation_grants(relation);
        let public = grants.iter().find(|known| known.grantee == 0);
        let open = public.map_or("", |known| &known.privileges);
        self.grant_built_in(grant, grantees, ("table", &relation.name), open)
    }

    fn grant_routines(&mut self, grant: &Grant, grantees: &[Oid]) -> SqlResult<()> {
        let mut routines = Vec::new();
        match &grant.target {
            GrantTarget::AllInSchema(schemas) => {
                for schema in schemas {
                    let schema = self.schema_named(schema)?.oid;
                    if schema == catalog::PG_CATALOG && grant.object_type != ObjectType::Procedure {
                        self.grant_built_in(grant, grantees, ("function", "pg_catalog.*"), "X")?;
                    }
                    let all = self.catalog.routines().filter(|routine| {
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
                    if !self.is_built_in(object)? {
                        routines.push(self.routine_of(grant.object_type, object)?);
                    } else if let ObjectReference::Routine { name, .. } = object {
                        let name = name.name();
                        let open =
                            if catalog::privileges::is_secret_function(name) { "" } else { "X" };
                        self.grant_built_in(grant, grantees, ("function", name), open)?;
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
            changed.grants = self.changed_list(grant, grantees, described, &routine.grants)?;
            self.put(Descriptor::Routine(Box::new(changed)));
        }
        Ok(())
    }

    fn grant_types(&mut self, grant: &Grant, grantees: &[Oid]) -> SqlResult<()> {
        let GrantTarget::Objects(objects) = &grant.target else {
            return Err(unsupported("this form of GRANT is not supported"));
        };
        for object in objects {
            let name = name_in(object)?;
            let (schema, last) = self.split(&name)?;
            let Some(found) = self.user_type(schema, last)? else {
                if types::builtin::type_by_sql_name(last).is_some() && self.is_superuser() {
                    self.grant_built_in(grant, grantees, ("type", last), "U")?;
                    continue;
                }
                return Err(undefined_type(&written(&name)));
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
            changed.grants = self.changed_list(grant, grantees, described, &found.grants)?;
            self.put_type(changed);
        }
        Ok(())
    }

    /// The access list after the grant; warns where the session could not grant.
    fn changed_list(
        &mut self,
        grant: &Grant,
        grantees: &[Oid],
        (kind, oid, owner, name): (&str, Oid, Oid, &str),
        grants: &Option<Vec<catalog::Grant>>,
    ) -> SqlResult<Option<Vec<catalog::Grant>>> {
        let wanted = letters(&grant.privileges, kind)?;
        let mut list = grants.clone().unwrap_or_else(|| defaults(kind, oid, owner));
        let done = self.change_acl(
            grant,
            grantees,
            Protected { kind, name, owner, inherited: &[] },
            &mut list,
            &wanted,
        )?;
        self.warn_if_partial(grant, &format!("\"{name}\""), done, wanted.len());
        Ok(Some(list))
    }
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
