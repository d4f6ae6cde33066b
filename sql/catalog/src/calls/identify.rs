//! Implements `pg_identify_object`, which converts an object address from `pg_depend` to a name.
//! The name does not depend on the search path.

use types::{Datum, Oid, oid};

use super::named_objects::{self, Named};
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

/// The result columns of `pg_identify_object`.
struct Identified {
    kind: String,
    schema: Option<Oid>,
    /// The object's name. Set only if the schema and the name together identify the object.
    name: Option<String>,
    identity: String,
}

impl Identified {
    fn unnamed(kind: &str, schema: Option<Oid>, identity: String) -> Identified {
        Identified { kind: kind.to_owned(), schema, name: None, identity }
    }

    fn named(kind: &str, schema: Oid, name: &str, identity: String) -> Identified {
        Identified { name: Some(name.to_owned()), ..Self::unnamed(kind, Some(schema), identity) }
    }

    /// Identifies an object that does not belong to any schema.
    fn global(kind: &str, name: &str) -> Identified {
        let unnamed = Self::unnamed(kind, None, quote_identifier(name));
        Identified { name: Some(name.to_owned()), ..unnamed }
    }
}

pub(super) fn identify_object(scope: &Scope<'_>, class: Oid, object: Oid, part: i64) -> Datum {
    let fields = match identified(scope, class, object, part) {
        Some(Identified { kind, schema, name, identity }) => {
            let schema = schema.map(|schema| quote_identifier(&scope.schema_name(schema)));
            let optional = |known: Option<String>| known.map_or(Datum::Null, Datum::text);
            let name = name.map(|name| quote_identifier(&name));
            [Datum::text(kind), optional(schema), optional(name), Datum::text(identity)]
        }
        None => [Datum::Null, Datum::Null, Datum::Null, Datum::Null],
    };
    Datum::Record(fields.into_iter().map(|field| (oid::TEXT, field)).collect())
}

fn identified(scope: &Scope<'_>, class: Oid, object: Oid, part: i64) -> Option<Identified> {
    let catalog = scope.catalog;
    let ty = |ty: Oid| type_identity(scope, ty);
    Some(match class {
        CLASS_CATALOG => relation(scope, object, part)?,
        TYPE_CATALOG => match catalog.user_type(object) {
            Some(found) => Identified::named("type", found.schema, &found.name, ty(object)),
            None => Identified::unnamed("type", None, ty(object)),
        },
        PROC_CATALOG => {
            let routine = catalog.routine(object)?;
            let types: Vec<String> = routine.input_types().into_iter().map(ty).collect();
            let name = full_name(scope, routine.schema, &routine.name);
            let identity = format!("{name}({})", types.join(","));
            Identified::unnamed(routine.kind_word(), Some(routine.schema), identity)
        }
        OPERATOR_CATALOG => {
            let operator = catalog.operator(object)?;
            let schema = quote_identifier(&scope.schema_name(operator.schema));
            let left = if operator.left == 0 { "NONE".to_owned() } else { ty(operator.left) };
            let identity = format!("{schema}.{}({left},{})", operator.name, ty(operator.right));
            Identified::unnamed("operator", Some(operator.schema), identity)
        }
        CAST_CATALOG => {
            let cast = catalog.cast(object)?;
            let identity = format!("({} AS {})", ty(cast.source), ty(cast.target));
            Identified::unnamed("cast", None, identity)
        }
        NAMESPACE_CATALOG => Identified::global("schema", &catalog.schema(object)?.name),
        AUTHID_CATALOG => Identified::global("role", &catalog.role(object)?.name),
        DATABASE_CATALOG => {
            let database = catalog.databases().find(|known| known.oid == object)?;
            Identified::global("database", &database.name)
        }
        EXTENSION_CATALOG => match catalog.extensions().find(|known| known.oid == object) {
            Some(extension) => Identified::global("extension", &extension.name),
            None if object == PLPGSQL_EXTENSION => Identified::global("extension", "plpgsql"),
            None => return None,
        },
        PUBLICATION_CATALOG => {
            Identified::global("publication", &catalog.publication(object)?.name)
        }
        PUBLICATION_REL_CATALOG | PUBLICATION_NAMESPACE_CATALOG => {
            let (member, publication) = member_at(catalog, class, object)?;
            let (kind, name) = match catalog.relation(member.object) {
                Some(table) => {
                    ("publication relation", full_name(scope, table.schema, &table.name))
                }
                None => ("publication namespace", scope.schema_name(member.object)),
            };
            Identified::unnamed(kind, None, format!("{name} in publication {publication}"))
        }
        STATISTICS_CATALOG => {
            let found = catalog.statistics(object)?;
            let identity = full_name(scope, found.schema, &found.name);
            Identified::named("statistics object", found.schema, &found.name, identity)
        }
        CONSTRAINT_CATALOG => {
            table_part(scope, class, object).or_else(|| domain_constraint(scope, object))?
        }
        TRIGGER_CATALOG | REWRITE_CATALOG | POLICY_CATALOG | ATTRDEF_CATALOG => {
            table_part(scope, class, object)?
        }
        _ => {
            let Named { kind, schema, name, .. } = named_objects::find(scope, class, object)?;
            match schema {
                Some(schema) => {
                    Identified::named(kind, schema, &name, full_name(scope, schema, &name))
                }
                None => Identified::global(kind, &name),
            }
        }
    })
}

/// Identifies a relation, an index or a composite type. If `part` is positive, identifies that
/// column of a relation.
fn relation(scope: &Scope<'_>, object: Oid, part: i64) -> Option<Identified> {
    let (schema, name) = objects::relation_parts(scope.catalog, object)?;
    let relation = scope.catalog.relation(object);
    let kind = match relation {
        Some(relation) => kind_word(relation.kind),
        None if scope.catalog.table_of_index(object).is_some() => "index",
        None => "composite type",
    };
    let own = full_name(scope, schema, name);
    let number = i16::try_from(part).ok().filter(|number| *number > 0);
    Some(match number.and_then(|number| relation?.column_by_number(number)) {
        Some(column) => {
            let identity = format!("{own}.{}", quote_identifier(&column.name));
            Identified::named(&format!("{kind} column"), schema, name, identity)
        }
        None => Identified::named(kind, schema, name, own),
    })
}

/// A constraint, trigger, rule, policy or column default of a table.
fn table_part(scope: &Scope<'_>, class: Oid, object: Oid) -> Option<Identified> {
    let catalog = scope.catalog;
    let table_name = |table: &Relation| full_name(scope, table.schema, &table.name);
    let on_table = |name: &str, table: &Relation| {
        format!("{} on {}", quote_identifier(name), table_name(table))
    };
    match class {
        CONSTRAINT_CATALOG => catalog.relations_holding(object).find_map(|table| {
            let found = table.constraints.iter().find(|known| known.oid == object)?;
            let identity = on_table(&found.name, table);
            Some(Identified::unnamed("table constraint", Some(table.schema), identity))
        }),
        TRIGGER_CATALOG => catalog.relations_holding(object).find_map(|table| {
            let found = table.triggers.iter().find(|known| known.oid == object)?;
            Some(Identified::unnamed("trigger", None, on_table(&found.name, table)))
        }),
        REWRITE_CATALOG => catalog.relations_holding(object).find_map(|view| {
            view.view.as_ref().filter(|_| part_oid(view.oid, 0) == object)?;
            Some(Identified::unnamed("rule", None, on_table("_RETURN", view)))
        }),
        POLICY_CATALOG => catalog.row_security_holding(object).find_map(|security| {
            let found = security.policies.iter().find(|known| known.oid == object)?;
            let table = catalog.relation(security.table)?;
            Some(Identified::unnamed("policy", None, on_table(&found.name, table)))
        }),
        ATTRDEF_CATALOG => catalog.relations_holding(object).find_map(|table| {
            let mut columns = table.live_columns();
            let column = columns.find(|one| part_oid(table.oid, one.number as u32) == object)?;
            let identity = format!("for {}.{}", table_name(table), quote_identifier(&column.name));
            Some(Identified::unnamed("default value", None, identity))
        }),
        _ => None,
    }
}

fn domain_constraint(scope: &Scope<'_>, object: Oid) -> Option<Identified> {
    scope.catalog.types_holding(object).find_map(|domain| {
        let UserTypeKind::Domain { checks, .. } = &domain.kind else { return None };
        let mut parts = checks.iter().zip(0..);
        let ((name, _), _) = parts.find(|(_, part)| part_oid(domain.oid, *part) == object)?;
        let of = full_name(scope, domain.schema, &domain.name);
        let identity = format!("{} on {of}", quote_identifier(name));
        Some(Identified::unnamed("domain constraint", Some(domain.schema), identity))
    })
}

fn full_name(scope: &Scope<'_>, schema: Oid, name: &str) -> String {
    qualified(&scope.schema_name(schema), name)
}

/// A type's name with its schema. The types that SQL spells with keywords are not qualified.
fn type_identity(scope: &Scope<'_>, ty: Oid) -> String {
    let Some(name) = types::builtin::format_type(ty, -1) else {
        return user_defined_type_identity(scope, ty).unwrap_or_default();
    };
    let bare = name.trim_end_matches("[]").trim_matches('"');
    // A type that SQL spells with a keyword is not qualified. Most such types are recognized
    // because the keyword differs from their name in `pg_type`. For `numeric`, `interval` and `bit`
    // the two are equal, so they are listed here.
    let is_keyword = matches!(bare, "numeric" | "interval" | "bit");
    let info = types::builtin::type_info(types::builtin::element_of(ty).unwrap_or(ty));
    if is_keyword || info.is_none_or(|info| info.name != bare) {
        return name;
    }
    let schema = functions::extensions::of_type(ty).and_then(|extension| {
        let known = scope.catalog.extensions().find(|known| known.name == extension)?;
        Some(scope.schema_name(known.schema))
    });
    format!("{}.{name}", schema.as_deref().unwrap_or("pg_catalog"))
}

fn user_defined_type_identity(scope: &Scope<'_>, ty: Oid) -> Option<String> {
    let element = functions::type_catalog::element_type(scope.catalog, ty);
    if element != 0 {
        return Some(user_defined_type_identity(scope, element)? + "[]");
    }
    let (schema, name) = objects::user_defined_type_parts(scope.catalog, ty)?;
    Some(full_name(scope, schema, name))
}
