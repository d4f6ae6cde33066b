//! Types that users make: enums, composites, domains.

use catalog::{UserType, UserTypeKind};
use syntax::ast::{
    AlterDomain, AlterDomainAction, AlterEnum, AlterEnumAction, Constraint, ConstraintKind,
    CreateDomain, CreateType, Expr, ObjectName, TypeDefinition,
};
use types::{Oid, SqlResult, SqlType, sqlstate};

use crate::Work;
use crate::names::{NAME_BYTES, written};
use crate::run::{Run, error, unsupported, without_place};
use crate::type_names::undefined_type;

impl Run<'_> {
    pub fn new_type(&self, name: &ObjectName, kind: UserTypeKind) -> SqlResult<UserType> {
        let schema = self.creation_schema(name)?;
        let last = name.name();
        let taken = self.catalog.user_type_by_name(schema, last).is_some()
            || self
                .catalog
                .relation_by_name(schema, last)
                .is_some_and(|relation| relation.type_oid != 0);
        if taken {
            return Err(error(
                sqlstate::DUPLICATE_OBJECT,
                format!("type \"{last}\" already exists"),
            ));
        }
        Ok(UserType {
            oid: self.allocate()?,
            array_oid: self.allocate()?,
            name: last.to_owned(),
            schema,
            owner: self.role(),
            kind,
            comment: None,
            grants: None,
            collations: Vec::new(),
            unvalidated: Vec::new(),
            part_comments: Vec::new(),
        })
    }

    /// The collation of a domain or of a composite type's field. Values of these compare bytes wherever they are.
    pub fn type_part_collation(
        &self,
        collation: Option<&ObjectName>,
        type_oid: Oid,
    ) -> SqlResult<Option<String>> {
        let name = self.collation(collation, type_oid)?;
        if self.orders_by_language(name.as_deref()) {
            return Err(unsupported(
                "ICU collations are not supported for domains or composite types",
            )
            .at(collation.map_or(0, |collation| collation.location)));
        }
        Ok(name)
    }

    pub fn create_type(&mut self, create: &CreateType) -> SqlResult<()> {
        self.tag("CREATE TYPE");
        let mut collations = Vec::new();
        let kind = match &create.definition {
            TypeDefinition::Enum(labels) => {
                let mut known: Vec<(String, f32)> = Vec::new();
                for label in labels {
                    require_label(label)?;
                    if known.iter().any(|(other, _)| other == label) {
                        return Err(error(
                            sqlstate::DUPLICATE_OBJECT,
                            format!("enum label \"{label}\" used more than once"),
                        ));
                    }
                    known.push((label.clone(), known.len() as f32 + 1.0));
                }
                UserTypeKind::Enum(known)
            }
            TypeDefinition::Composite(columns) => {
                let mut fields: Vec<(String, Oid, i32)> = Vec::new();
                for column in columns {
                    if fields.iter().any(|(name, ..)| *name == column.name) {
                        return Err(error(
                            sqlstate::DUPLICATE_COLUMN,
                            format!("column \"{}\" specified more than once", column.name),
                        ));
                    }
                    let mut type_name = column.type_name.clone().ok_or_else(|| {
                        error(sqlstate::SYNTAX_ERROR, "an attribute needs a type")
                    })?;
                    let ty = self.column_type(&mut type_name, &column.name)?;
                    let collation = self.type_part_collation(column.collation.as_ref(), ty.oid)?;
                    collations.extend(collation.map(|name| (column.name.clone(), name)));
                    fields.push((column.name.clone(), ty.oid, ty.modifier));
                }
                UserTypeKind::Composite(fields)
            }
            TypeDefinition::Shell => return Err(unsupported("shell types are not supported")),
            TypeDefinition::Range(options) => return self.create_range_type(&create.name, options),
            TypeDefinition::Base(_) => return Err(unsupported("base types are not supported")),
        };
        let user_type = UserType { collations, ..self.new_type(&create.name, kind)? };
        self.put_type(user_type);
        Ok(())
    }

    /// A type that a statement alters or drops.
    pub fn type_to_change(&self, name: &ObjectName) -> SqlResult<UserType> {
        let (schema, last) = self.split(name)?;
        let found = self.user_type(schema, last)?;
        Ok((*found.ok_or_else(|| undefined_type(&written(name)))?).clone())
    }

    pub fn alter_enum(&mut self, alter: &AlterEnum) -> SqlResult<()> {
        self.tag("ALTER TYPE");
        let mut user_type = self.type_to_change(&alter.name)?;
        self.require_type_owner(&user_type)?;
        let UserTypeKind::Enum(labels) = &mut user_type.kind else {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("{} is not an enum", written(&alter.name)),
            ));
        };
        match &alter.action {
            AlterEnumAction::AddValue { value, if_not_exists, before, after } => {
                require_label(value)?;
                if labels.iter().any(|(label, _)| label == value) {
                    let message = format!("enum label \"{value}\" already exists");
                    if *if_not_exists {
                        self.notice(sqlstate::DUPLICATE_OBJECT, format!("{message}, skipping"));
                        return Ok(());
                    }
                    return Err(error(sqlstate::DUPLICATE_OBJECT, message));
                }
                add_label(labels, value, before.as_deref(), after.as_deref())?;
            }
            AlterEnumAction::RenameValue { from, to } => {
                require_label(to)?;
                if [from, to].iter().all(|name| labels.iter().any(|(label, _)| label == *name)) {
                    return Err(error(
                        sqlstate::DUPLICATE_OBJECT,
                        format!("enum label \"{to}\" already exists"),
                    ));
                }
                let Some((label, _)) = labels.iter_mut().find(|(label, _)| label == from) else {
                    return Err(error(
                        sqlstate::INVALID_PARAMETER_VALUE,
                        format!("\"{from}\" is not an existing enum label"),
                    ));
                };
                label.clone_from(to);
            }
        }
        self.put_type(user_type);
        Ok(())
    }

    fn domain_check(
        &self,
        domain: &str,
        base: SqlType,
        constraint: &Constraint,
        expr: &Expr,
        checks: &[(String, String)],
    ) -> SqlResult<(String, String)> {
        let (text, _) =
            self.bind(catalog::bound::Owner::None, catalog::bound::Usage::DomainCheck(base), expr)?;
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
                let mut name = crate::names::object_name(domain, "", "check");
                let mut pass = 0_u32;
                while is_taken(&name) {
                    pass += 1;
                    name = crate::names::object_name(domain, "", &format!("check{pass}"));
                }
                name
            }
        };
        Ok((name, text))
    }

    pub fn create_domain(&mut self, create: &CreateDomain) -> SqlResult<()> {
        self.tag("CREATE DOMAIN");
        self.creation_schema(&create.name).map_err(without_place)?;
        let base = self.resolve_type(&mut create.type_name.clone()).map_err(without_place)?;
        self.require_usage(base.oid)?;
        if functions::TypeCatalog::facts(&self.catalog, base.oid)
            .is_some_and(|facts| facts.kind == functions::TypeKind::Pseudo)
        {
            let message =
                format!("\"{}\" is not a valid base type for a domain", self.type_name(base.oid));
            return Err(error(sqlstate::DATATYPE_MISMATCH, message));
        }
        let name = create.name.name().to_owned();
        let (mut not_null, mut says_null, mut default) = (false, false, None);
        let mut checks = Vec::new();
        for constraint in &create.constraints {
            match &constraint.kind {
                ConstraintKind::NotNull { .. } => not_null = true,
                ConstraintKind::Null => says_null = true,
                ConstraintKind::Default(expr) => {
                    if default.is_some() {
                        return Err(error(sqlstate::SYNTAX_ERROR, "multiple default expressions"));
                    }
                    default = Some(self.domain_default(&name, base, expr)?);
                }
                ConstraintKind::Check(expr) => {
                    checks.push(self.domain_check(&name, base, constraint, expr, &checks)?);
                }
                ConstraintKind::PrimaryKey(_) => {
                    return Err(not_for_domains("primary key"));
                }
                ConstraintKind::Unique { .. } => return Err(not_for_domains("unique")),
                ConstraintKind::ForeignKey(_) => return Err(not_for_domains("foreign key")),
                ConstraintKind::Exclude(_) => return Err(not_for_domains("exclusion")),
                _ => return Err(unsupported("this constraint is not supported for domains")),
            }
        }
        if not_null && says_null {
            return Err(error(sqlstate::SYNTAX_ERROR, "conflicting NULL/NOT NULL constraints"));
        }
        let kind = UserTypeKind::Domain {
            base: base.oid,
            modifier: base.modifier,
            not_null,
            default: default.unwrap_or_else(|| match &self.catalog.user_type(base.oid)?.kind {
                UserTypeKind::Domain { default, .. } => default.clone(),
                _ => None,
            }),
            checks,
        };
        let collation = self.type_part_collation(create.collation.as_ref(), base.oid)?;
        let collations = collation.map(|name| (String::new(), name)).into_iter().collect();
        let user_type = UserType { collations, ..self.new_type(&create.name, kind)? };
        self.put_type(user_type);
        Ok(())
    }

    fn domain_default(&self, name: &str, base: SqlType, expr: &Expr) -> SqlResult<Option<String>> {
        let column = crate::sequence::new_column(1, name, base);
        self.default_text(&column, expr).map(|(text, _)| text)
    }

    pub fn alter_domain(&mut self, alter: &AlterDomain) -> SqlResult<()> {
        self.tag("ALTER DOMAIN");
        let mut domain = self.type_to_change(&alter.name)?;
        let name = domain.name.clone();
        let UserTypeKind::Domain { base, modifier, not_null, default, checks } = &mut domain.kind
        else {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("{} is not a domain", written(&alter.name)),
            ));
        };
        if !self.owns(domain.owner) {
            return Err(crate::privileges::must_be_owner("type", &name));
        }
        let base = SqlType::with_modifier(*base, *modifier);
        let type_oid = domain.oid;
        match &alter.action {
            AlterDomainAction::SetDefault(expr) => {
                *default = self.domain_default(&name, base, expr)?;
            }
            AlterDomainAction::DropDefault => *default = None,
            AlterDomainAction::SetNotNull => {
                if !std::mem::replace(not_null, true) {
                    self.validate_domain(type_oid, &name, None)?;
                }
            }
            AlterDomainAction::DropNotNull => *not_null = false,
            AlterDomainAction::AddConstraint(constraint) => {
                let ConstraintKind::Check(expr) = &constraint.kind else {
                    return Err(unsupported("only CHECK constraints can be added to a domain"));
                };
                let check = self.domain_check(&name, base, constraint, expr, checks)?;
                domain.unvalidated.retain(|known| *known != check.0);
                if constraint.not_valid {
                    domain.unvalidated.push(check.0.clone());
                } else {
                    self.validate_domain(type_oid, &name, Some(&check.1))?;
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
                    self.notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
                }
                domain.rename_part(constraint, None);
            }
            AlterDomainAction::ValidateConstraint(constraint) => {
                let Some((_, check)) = checks.iter().find(|(known, _)| known == constraint) else {
                    let message =
                        format!("constraint \"{constraint}\" of domain \"{name}\" does not exist");
                    return Err(error(sqlstate::UNDEFINED_OBJECT, message));
                };
                self.validate_domain(type_oid, &name, Some(check))?;
                domain.unvalidated.retain(|known| known != constraint);
            }
        }
        self.put_type(domain);
        Ok(())
    }

    /// Has the values that tables keep of a domain, or of domains over it, looked at.
    fn validate_domain(&mut self, domain: Oid, name: &str, check: Option<&str>) -> SqlResult<()> {
        let mut domains = vec![domain];
        let mut next = 0;
        while let Some(under) = domains.get(next).copied() {
            next += 1;
            let over = self.catalog.user_types().filter(
                |known| matches!(known.kind, UserTypeKind::Domain { base, .. } if base == under),
            );
            domains.extend(over.map(|known| known.oid));
        }
        let mut found = Vec::new();
        for relation in self.catalog.relations().filter(|known| catalog::is_stored(known.kind)) {
            for column in relation.live_columns() {
                if domains.contains(&column.type_oid) {
                    found.push((relation.oid, column.number));
                } else if self.contains_type(column.type_oid, domain) {
                    return Err(unsupported(format!(
                        "cannot alter type \"{name}\" because column \"{}.{}\" uses it",
                        relation.name, column.name
                    )));
                }
            }
        }
        for (table, column) in found {
            self.changes_definition(table, true);
            self.work(Work::ValidateDomain { table, column, check: check.map(str::to_owned) });
        }
        Ok(())
    }

    /// COMMENT on a domain's constraint or a composite type's field.
    pub fn comment_type_part(
        &mut self,
        type_name: &ObjectName,
        part: &str,
        text: Option<String>,
    ) -> SqlResult<()> {
        let mut user_type = self.type_to_change(type_name)?;
        self.require_type_owner(&user_type)?;
        match &user_type.kind {
            UserTypeKind::Domain { checks, .. } if checks.iter().any(|check| check.0 == part) => {}
            UserTypeKind::Composite(fields) if fields.iter().any(|field| field.0 == part) => {}
            UserTypeKind::Composite(_) => {
                return Err(crate::table::constraints::undefined_column(part, &user_type.name));
            }
            _ => {
                let message =
                    format!("constraint \"{part}\" for domain {} does not exist", user_type.name);
                return Err(error(sqlstate::UNDEFINED_OBJECT, message));
            }
        }
        self.context
            .require_version(protocol::ClusterVersion::V2, "a comment on a part of a type")?;
        user_type.part_comments.retain(|(known, _)| known != part);
        user_type.part_comments.extend(text.map(|text| (part.to_owned(), text)));
        self.put_type(user_type);
        Ok(())
    }

    /// Whether the type is a domain whose constraints fail for NULL.
    pub fn may_refuse_null(&self, ty: Oid) -> bool {
        if functions::type_catalog::base_type(&self.catalog, ty) == ty {
            return false;
        }
        self.context.evaluation().check_domain(ty, &types::Datum::Null).is_err()
    }

    /// ALTER DOMAIN … RENAME CONSTRAINT.
    pub fn rename_domain_constraint(
        &mut self,
        domain: &ObjectName,
        old: &str,
        new: &str,
    ) -> SqlResult<()> {
        let mut domain = self.type_to_change(domain)?;
        self.require_type_owner(&domain)?;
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
        self.put_type(domain);
        Ok(())
    }
}

fn not_for_domains(what: &str) -> types::SqlError {
    error(sqlstate::SYNTAX_ERROR, format!("{what} constraints not possible for domains"))
}

fn require_label(label: &str) -> SqlResult<()> {
    limits::check();
    if label.len() > NAME_BYTES {
        return Err(error(sqlstate::INVALID_NAME, format!("invalid enum label \"{label}\""))
            .detail(format!("Labels must be {NAME_BYTES} bytes or less.")));
    }
    Ok(())
}

fn add_label(
    labels: &mut Vec<(String, f32)>,
    value: &str,
    before: Option<&str>,
    after: Option<&str>,
) -> SqlResult<()> {
    labels.sort_by(|left, right| left.1.total_cmp(&right.1));
    let place = |neighbour: &str| {
        labels.iter().position(|(label, _)| label == neighbour).ok_or_else(|| {
            error(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("\"{neighbour}\" is not an existing enum label"),
            )
        })
    };
    let index = match (before, after) {
        (Some(before), _) => place(before)?,
        (None, Some(after)) => place(after)? + 1,
        (None, None) => labels.len(),
    };
    let low = index.checked_sub(1).map(|index| labels[index].1);
    let high = labels.get(index).map(|(_, position)| *position);
    let position = match (low, high) {
        (Some(low), Some(high)) => (low + high) / 2.0,
        (Some(low), None) => low + 1.0,
        (None, Some(high)) => high - 1.0,
        (None, None) => 1.0,
    };
    if Some(position) == low || Some(position) == high {
        return Err(error(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            "no sort position is left for an enum label at that position",
        ));
    }
    labels.insert(index, (value.to_owned(), position));
    Ok(())
}
