//! CREATE and ALTER DOMAIN.

use catalog::{UserType, UserTypeKind};
use syntax::ast::{
    AlterDomain, AlterDomainAction, Constraint, ConstraintKind, CreateDomain, Expr, ObjectName,
};
use types::{Oid, SqlResult, SqlType, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::descriptors::new_column;
use crate::display::{self, dotted_name};
use crate::errors::{error, must_be_owner, unsupported, without_position};
use crate::stored::{self, expressions};
use crate::table::retype;
use crate::{RowWork, lookup, names, privileges, type_names, user_type};

fn bind_check(
    scope: &Scope<'_>,
    domain: &str,
    base: SqlType,
    constraint: &Constraint,
    expr: &Expr,
    checks: &[(String, String)],
) -> SqlResult<(String, String)> {
    let (text, _) = stored::bind(
        scope,
        catalog::bound::Owner::None,
        catalog::bound::Usage::DomainCheck(base),
        expr,
    )?;
    let is_taken = |name: &str| checks.iter().any(|(known, _)| known == name);
    let name = match &constraint.name {
        Some(name) if is_taken(name) => {
            return Err(error(
                sqlstate::DUPLICATE_OBJECT,
                format!("constraint \"{name}\" for domain \"{domain}\" already exists"),
            ));
        }
        Some(name) => name.clone(),
        None => {
            let mut name = names::object_name(domain, "", "check");
            let mut pass = 0_u32;
            while is_taken(&name) {
                pass += 1;
                name = names::object_name(domain, "", &format!("check{pass}"));
            }
            name
        }
    };
    Ok((name, text))
}

pub(crate) fn create_domain(ddl: &mut DdlContext<'_>, create: &CreateDomain) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE DOMAIN");
    lookup::creation_schema(ddl.scope(), &create.name).map_err(without_position)?;
    let base = type_names::resolve_type(ddl.scope(), &mut create.type_name.clone())
        .map_err(without_position)?;
    type_names::require_usage(ddl.scope(), base.oid)?;
    if functions::TypeCatalog::facts(ddl.catalog(), base.oid)
        .is_some_and(|facts| facts.kind == functions::TypeKind::Pseudo)
    {
        let message = format!(
            "\"{}\" is not a valid base type for a domain",
            display::type_name(ddl.scope(), base.oid)
        );
        return Err(error(sqlstate::DATATYPE_MISMATCH, message));
    }
    let name = create.name.name().to_owned();
    let (mut not_null, mut declared_null, mut default) = (false, false, None);
    let mut checks = Vec::new();
    for constraint in &create.constraints {
        limits::check();
        match &constraint.kind {
            ConstraintKind::NotNull { .. } => not_null = true,
            ConstraintKind::Null => declared_null = true,
            ConstraintKind::Default(expr) => {
                if default.is_some() {
                    return Err(error(sqlstate::SYNTAX_ERROR, "multiple default expressions"));
                }
                default = Some(bind_default(ddl.scope(), &name, base, expr)?);
            }
            ConstraintKind::Check(expr) => {
                checks.push(bind_check(ddl.scope(), &name, base, constraint, expr, &checks)?);
            }
            ConstraintKind::PrimaryKey(_) => {
                return Err(invalid_constraint_error("primary key"));
            }
            ConstraintKind::Unique { .. } => return Err(invalid_constraint_error("unique")),
            ConstraintKind::ForeignKey(_) => return Err(invalid_constraint_error("foreign key")),
            ConstraintKind::Exclude(_) => return Err(invalid_constraint_error("exclusion")),
            _ => return Err(unsupported("this constraint is not supported for domains")),
        }
    }
    if not_null && declared_null {
        return Err(error(sqlstate::SYNTAX_ERROR, "conflicting NULL/NOT NULL constraints"));
    }
    let kind = UserTypeKind::Domain {
        base: base.oid,
        modifier: base.modifier,
        not_null,
        default: default.unwrap_or_else(|| match &ddl.catalog().user_type(base.oid)?.kind {
            UserTypeKind::Domain { default, .. } => default.clone(),
            _ => None,
        }),
        checks,
    };
    let collation =
        crate::collation::resolve_for_type(ddl.scope(), create.collation.as_ref(), base.oid)?;
    let collations = collation.map(|name| (String::new(), name)).into_iter().collect();
    let user_type =
        UserType { collations, ..user_type::new_type(ddl.scope(), &create.name, kind)? };
    ddl.put_type(user_type);
    Ok(())
}

fn bind_default(
    scope: &Scope<'_>,
    name: &str,
    base: SqlType,
    expr: &Expr,
) -> SqlResult<Option<String>> {
    let column = new_column(1, name, base);
    expressions::bind_default(scope, &column, expr).map(|(text, _)| text)
}

pub(crate) fn alter_domain(ddl: &mut DdlContext<'_>, alter: &AlterDomain) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER DOMAIN");
    let mut domain = user_type::find_for_update(ddl.scope(), &alter.name)?;
    let name = domain.name.clone();
    let UserTypeKind::Domain { base, modifier, not_null, default, checks } = &mut domain.kind
    else {
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("{} is not a domain", dotted_name(&alter.name)),
        ));
    };
    if !privileges::has_rights_of(ddl.scope(), domain.owner) {
        return Err(must_be_owner("type", &name));
    }
    let base = SqlType::with_modifier(*base, *modifier);
    let type_oid = domain.oid;
    match &alter.action {
        AlterDomainAction::SetDefault(expr) => {
            *default = bind_default(ddl.scope(), &name, base, expr)?;
        }
        AlterDomainAction::DropDefault => *default = None,
        AlterDomainAction::SetNotNull => {
            if !std::mem::replace(not_null, true) {
                validate_columns(ddl, type_oid, &name, None)?;
            }
        }
        AlterDomainAction::DropNotNull => *not_null = false,
        AlterDomainAction::AddConstraint(constraint) => {
            let ConstraintKind::Check(expr) = &constraint.kind else {
                return Err(unsupported("only CHECK constraints can be added to a domain"));
            };
            let check = bind_check(ddl.scope(), &name, base, constraint, expr, checks)?;
            domain.unvalidated.retain(|known| *known != check.0);
            if constraint.not_valid {
                domain.unvalidated.push(check.0.clone());
            } else {
                validate_columns(ddl, type_oid, &name, Some(&check.1))?;
            }
            checks.push(check);
        }
        AlterDomainAction::DropConstraint { name: constraint, if_exists, .. } => {
            let before = checks.len();
            checks.retain(|(known, _)| known != constraint);
            if checks.len() == before {
                let message =
                    format!("constraint \"{constraint}\" of domain \"{name}\" does not exist");
                if !if_exists {
                    return Err(error(sqlstate::UNDEFINED_OBJECT, message));
                }
                ddl.effects_mut()
                    .notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
            }
            domain.rename_part(constraint, None);
        }
        AlterDomainAction::ValidateConstraint(constraint) => {
            let Some((_, check)) = checks.iter().find(|(known, _)| known == constraint) else {
                let message =
                    format!("constraint \"{constraint}\" of domain \"{name}\" does not exist");
                return Err(error(sqlstate::UNDEFINED_OBJECT, message));
            };
            validate_columns(ddl, type_oid, &name, Some(check))?;
            domain.unvalidated.retain(|known| known != constraint);
        }
    }
    ddl.put_type(domain);
    Ok(())
}

/// Schedules the validation of every column whose type is `domain` or a domain based on it. The
/// values are tested against `check`, or for NOT NULL if `check` is `None`.
fn validate_columns(
    ddl: &mut DdlContext<'_>,
    domain: Oid,
    name: &str,
    check: Option<&str>,
) -> SqlResult<()> {
    let mut domains = vec![domain];
    let mut next = 0;
    while let Some(under) = domains.get(next).copied() {
        next += 1;
        let over = ddl.catalog().types_mentioning(under).filter(
            |known| matches!(known.kind, UserTypeKind::Domain { base, .. } if base == under),
        );
        domains.extend(over.map(|known| known.oid));
    }
    let mut found = Vec::new();
    for relation in retype::tables_storing(ddl.catalog(), domain) {
        for column in relation.live_columns() {
            if domains.contains(&column.type_oid) {
                found.push((relation.oid, column.number));
            } else if retype::contains_type(ddl.catalog(), column.type_oid, domain) {
                return Err(unsupported(format!(
                    "cannot alter type \"{name}\" because column \"{}.{}\" uses it",
                    relation.name, column.name
                )));
            }
        }
    }
    for (table, column) in found {
        ddl.effects_mut().record_schema_change(table, Rows::Affected);
        ddl.effects_mut().schedule(RowWork::ValidateDomain {
            table,
            column,
            check: check.map(str::to_owned),
        });
    }
    Ok(())
}

/// Whether the type is a domain whose constraints fail for NULL.
pub(crate) fn rejects_null(scope: &Scope<'_>, ty: Oid) -> bool {
    if functions::type_catalog::base_type(scope.catalog(), ty) == ty {
        return false;
    }
    scope.environment().evaluation().check_domain(ty, &types::Datum::Null).is_err()
}

/// ALTER DOMAIN … RENAME CONSTRAINT.
pub(crate) fn rename_constraint(
    ddl: &mut DdlContext<'_>,
    domain: &ObjectName,
    old: &str,
    new: &str,
) -> SqlResult<()> {
    let mut domain = user_type::find_for_update(ddl.scope(), domain)?;
    privileges::require_type_owner(ddl.scope(), &domain)?;
    let UserTypeKind::Domain { checks, .. } = &mut domain.kind else {
        let message = format!("{} is not a domain", domain.name);
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
    };
    if checks.iter().all(|(known, _)| known != old) {
        let message = format!("constraint \"{old}\" for domain {} does not exist", domain.name);
        return Err(error(sqlstate::UNDEFINED_OBJECT, message));
    }
    if checks.iter().any(|(known, _)| known == new) {
        let message = format!("constraint \"{new}\" for domain {} already exists", domain.name);
        return Err(error(sqlstate::DUPLICATE_OBJECT, message));
    }
    let checks = checks.iter_mut().filter(|(known, _)| known == old);
    checks.for_each(|check| new.clone_into(&mut check.0));
    domain.rename_part(old, Some(new));
    ddl.put_type(domain);
    Ok(())
}

fn invalid_constraint_error(what: &str) -> types::SqlError {
    error(sqlstate::SYNTAX_ERROR, format!("{what} constraints not possible for domains"))
}
