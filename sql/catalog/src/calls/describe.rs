//! Implements `pg_describe_object`, which describes a database object in words, given its address
//! as in `pg_depend`.

use types::{Oid, oid};

use crate::descriptor::{Relation, UserTypeKind};
use crate::names::{qualified, quote_identifier};
use crate::objects;
use crate::pg_catalog::constraints::{
    ATTRDEF_CATALOG, AUTHID_CATALOG, CAST_CATALOG, CLASS_CATALOG, CONSTRAINT_CATALOG,
    DATABASE_CATALOG, EXTENSION_CATALOG, NAMESPACE_CATALOG, OPERATOR_CATALOG, POLICY_CATALOG,
    PROC_CATALOG, REWRITE_CATALOG, STATISTICS_CATALOG, TRIGGER_CATALOG, TYPE_CATALOG,
};
use crate::pg_catalog::publications::{
    PUBLICATION_CATALOG, PUBLICATION_NAMESPACE_CATALOG, PUBLICATION_REL_CATALOG, member_at,
};
use crate::pg_catalog::routines::PLPGSQL_EXTENSION;
use crate::privileges::kind_word;
use crate::scope::{Scope, part_oid};

/// Describes an object for `pg_describe_object`. Returns `None` if the object does not exist.
pub(super) fn object(scope: &Scope<'_>, class: Oid, object: Oid, part: i64) -> Option<String> {
    let catalog = scope.catalog;
    let named = |of| objects::object_name(catalog, scope.context, of, object);
    let relations = || catalog.relations_holding(object);
    Some(match class {
        CLASS_CATALOG => {
            let Some(relation) = catalog.relation(object) else {
                if catalog.table_of_index(object).is_some() {
                    return Some(format!("index {}", named(oid::REGCLASS)?));
                }
                return field(scope, object, part);
            };
            match i16::try_from(part).ok().filter(|number| *number > 0) {
                Some(number) => {
                    let column = relation.column_by_number(number)?;
                    format!("column {} of {}", column.name, relation_phrase(scope, relation)?)
                }
                None => relation_phrase(scope, relation)?,
            }
        }
        TYPE_CATALOG => format!("type {}", named(oid::REGTYPE)?),
        OPERATOR_CATALOG => format!("operator {}", named(oid::REGOPERATOR)?),
        CAST_CATALOG => {
            let cast = catalog.cast(object)?;
            let ty = |ty| objects::object_name(catalog, scope.context, oid::REGTYPE, ty);
            format!("cast from {} to {}", ty(cast.source)?, ty(cast.target)?)
        }
        PROC_CATALOG => format!("function {}", named(oid::REGPROCEDURE)?),
        NAMESPACE_CATALOG => format!("schema {}", named(oid::REGNAMESPACE)?),
        AUTHID_CATALOG => format!("role {}", named(oid::REGROLE)?),
        DATABASE_CATALOG => {
            let database = catalog.databases().find(|database| database.oid == object)?;
            format!("database {}", quote_identifier(&database.name))
        }
        EXTENSION_CATALOG if object == PLPGSQL_EXTENSION => "extension plpgsql".to_owned(),
        EXTENSION_CATALOG => {
            let extension = catalog.extensions().find(|extension| extension.oid == object)?;
            format!("extension {}", quote_identifier(&extension.name))
        }
        PUBLICATION_CATALOG => format!("publication {}", catalog.publication(object)?.name),
        PUBLICATION_REL_CATALOG | PUBLICATION_NAMESPACE_CATALOG => {
            let (member, publication) = member_at(catalog, class, object)?;
            let of = if member.is_schema { NAMESPACE_CATALOG } else { CLASS_CATALOG };
            let what = self::object(scope, of, member.object, 0)?;
            format!("publication of {what} in publication {publication}")
        }
        STATISTICS_CATALOG => {
            let statistics = catalog.statistics(object)?;
            let name = qualified(&scope.schema_name(statistics.schema), &statistics.name);
            format!("statistics object {name}")
        }
        CONSTRAINT_CATALOG => {
            let of_table = relations().find_map(|relation| {
                let found = relation.constraints.iter().find(|known| known.oid == object)?;
                Some(format!("constraint {} on {}", found.name, relation_phrase(scope, relation)?))
            });
            of_table.or_else(|| domain_constraint(scope, object))?
        }
        REWRITE_CATALOG => relations().find_map(|relation| {
            relation.view.as_ref().filter(|_| part_oid(relation.oid, 0) == object)?;
            Some(format!("rule _RETURN on {}", relation_phrase(scope, relation)?))
        })?,
        TRIGGER_CATALOG => relations().find_map(|relation| {
            let found = relation.triggers.iter().find(|known| known.oid == object)?;
            Some(format!("trigger {} on {}", found.name, relation_phrase(scope, relation)?))
        })?,
        POLICY_CATALOG => catalog.row_security_holding(object).find_map(|security| {
            let found = security.policies.iter().find(|known| known.oid == object)?;
            let table = relation_phrase(scope, catalog.relation(security.table)?)?;
            Some(format!("policy {} on {table}", found.name))
        })?,
        ATTRDEF_CATALOG => relations().find_map(|relation| {
            let column = relation
                .live_columns()
                .find(|column| part_oid(relation.oid, column.number as u32) == object)?;
            let table = relation_phrase(scope, relation)?;
            Some(format!("default value for column {} of {table}", column.name))
        })?,
        _ => {
            let found = super::named_objects::find(scope, class, object)?;
            format!("{} {}", found.kind, found.shown)
        }
    })
}

/// Describes the `pg_class` entry of a composite type, or one of its fields.
fn field(scope: &Scope<'_>, object: Oid, part: i64) -> Option<String> {
    let mut types = scope.catalog.types_holding(object);
    let found = types.find(|found| part_oid(found.oid, 0) == object)?;
    let UserTypeKind::Composite(fields) = &found.kind else { return None };
    let name = objects::object_name(scope.catalog, scope.context, oid::REGTYPE, found.oid)?;
    let Some(position) = usize::try_from(part).ok()?.checked_sub(1) else {
        return Some(format!("composite type {name}"));
    };
    Some(format!("column {} of composite type {name}", fields.get(position)?.0))
}

fn domain_constraint(scope: &Scope<'_>, object: Oid) -> Option<String> {
    scope.catalog.types_holding(object).find_map(|domain| {
        let UserTypeKind::Domain { checks, .. } = &domain.kind else { return None };
        let mut parts = checks.iter().zip(0..);
        let ((name, _), _) = parts.find(|(_, part)| part_oid(domain.oid, *part) == object)?;
        Some(format!("constraint {name}"))
    })
}

fn relation_phrase(scope: &Scope<'_>, relation: &Relation) -> Option<String> {
    let name = objects::relation_name(scope.catalog, scope.context, relation.oid)?;
    Some(format!("{} {name}", kind_word(relation.kind)))
}
