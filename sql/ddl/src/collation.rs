//! CREATE, ALTER, COMMENT ON and DROP COLLATION.

use std::collections::BTreeMap;

use catalog::collations::{Collation, undefined};
use catalog::{Catalog, Descriptor, IndexColumn};
use functions::{TypeCatalog, collations};
use syntax::ast::{CreateDefinition, ObjectName, ObjectReference, OptionItem};
use types::{Oid, SqlResult, SqlType, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::display::{self, dotted_name};
use crate::errors::{error, must_be_owner, unsupported, without_position};
use crate::lookup::{self, referenced_name};
use crate::option_values::{parse_boolean, parse_name, parse_text};
use crate::privileges::Intent;
use crate::table::typed;
use crate::{index_method, privileges, set_schema};

/// The `locale` and `libc` fields of a [`Collation`]. The first is the language tag of the sort
/// order. The second holds LC_COLLATE and LC_CTYPE if the provider is `libc`.
type Locale = (Option<String>, Option<(String, String)>);

const OPTIONS: [&str; 8] =
    ["from", "provider", "locale", "lc_collate", "lc_ctype", "deterministic", "rules", "version"];

fn options_by_name(options: &[OptionItem]) -> SqlResult<BTreeMap<&str, &OptionItem>> {
    if let Some(unknown) = options.iter().find(|option| !OPTIONS.contains(&option.name.as_str())) {
        let message = format!("collation attribute \"{}\" not recognized", unknown.name);
        return Err(error(sqlstate::SYNTAX_ERROR, message).at(unknown.location));
    }
    let given: BTreeMap<_, _> = options.iter().map(|one| (one.name.as_str(), one)).collect();
    let has = |name: &str| given.contains_key(name);
    if given.len() < options.len()
        || has("from") && given.len() > 1
        || has("locale") && (has("lc_collate") || has("lc_ctype"))
    {
        return Err(error(sqlstate::SYNTAX_ERROR, "conflicting or redundant options"));
    }
    Ok(given)
}

fn parse_locale(given: &BTreeMap<&str, &OptionItem>) -> SqlResult<Locale> {
    let invalid = |message: String| error(sqlstate::INVALID_OBJECT_DEFINITION, message);
    let required = |name: &str| match given.get(name).or(given.get("locale")) {
        Some(option) => parse_text(option),
        None => Err(invalid(format!("parameter \"{name}\" must be specified"))),
    };
    if given.contains_key("rules") {
        return Err(unsupported("collation rules are not supported"));
    }
    let provider = given.get("provider").map(|option| parse_text(option)).transpose()?;
    match provider.as_deref().unwrap_or("libc").to_lowercase().as_str() {
        "icu" => Ok((Some(collations::language_tag(&required("locale")?)?), None)),
        "libc" => {
            let (collate, ctype) = (required("lc_collate")?, required("lc_ctype")?);
            let is_bytes = matches!(collate.split('.').next(), Some("C" | "POSIX"));
            let tag = || {
                collations::libc_language_tag(&collate)
                    .map_or_else(|| collations::language_tag(&collate), Ok)
            };
            let locale = (!is_bytes).then(tag).transpose()?;
            Ok((locale, Some((collate, ctype))))
        }
        other => Err(invalid(format!("unrecognized collation provider: {other}"))),
    }
}

fn find_collation(scope: &Scope<'_>, name: &ObjectName) -> SqlResult<Oid> {
    let (schema, last) = lookup::split_name(scope.environment(), name)?;
    privileges::check_schema_usage(scope, schema)?;
    let found = scope.catalog().find_collation(&scope.search_path(), schema, last);
    found.ok_or_else(|| undefined(&dotted_name(name)).at(name.location))
}

/// Whether a collation, given by its stored name, uses a locale's order instead of byte order.
pub(crate) fn is_linguistic(catalog: &Catalog, stored: Option<&str>) -> bool {
    stored.and_then(collations::by_name).and_then(|oid| catalog.collation_locale(oid)).is_some()
}

pub(crate) fn create_collation(
    ddl: &mut DdlContext<'_>,
    create: &CreateDefinition,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE COLLATION");
    let (schema, name) =
        (lookup::creation_schema(ddl.scope(), &create.name)?, create.name.name().to_owned());
    let given = options_by_name(&create.options)?;
    let from = given.get("from").map(|option| parse_name(option)).transpose()?;
    let is_deterministic = given.get("deterministic").map_or(Ok(true), |one| parse_boolean(one))?;
    let ((locale, libc), is_nondeterministic) = match create.from.as_ref().or(from.as_ref()) {
        Some(from) => copied_locale(ddl.scope(), from)?,
        None => (parse_locale(&given)?, !is_deterministic),
    };
    if is_nondeterministic && libc.is_some() {
        return Err(unsupported("nondeterministic collations not supported with this provider"));
    }
    if create.if_not_exists && ddl.catalog().collation_by_name(schema, &name).is_some() {
        let message = format!("collation \"{name}\" already exists, skipping");
        ddl.effects_mut().notice(sqlstate::DUPLICATE_OBJECT, message);
        return Ok(());
    }
    let (oid, owner) = (ddl.allocate_oid_in(schema)?, ddl.role());
    put_collation(
        ddl,
        Collation { oid, name, schema, owner, locale, libc, comment: None, is_nondeterministic },
    )
}

/// The locale of another collation, and whether that is nondeterministic.
fn copied_locale(scope: &Scope<'_>, from: &ObjectName) -> SqlResult<(Locale, bool)> {
    let oid = find_collation(scope, from).map_err(without_position)?;
    if oid == collations::DEFAULT {
        let message = "collation \"default\" cannot be copied";
        return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
    }
    let locale = scope.catalog().collation_locale(oid).map(str::to_owned);
    let libc = scope.catalog().collation(oid).and_then(|own| own.libc.clone());
    let libc = libc.or(locale.is_none().then(|| ("C".to_owned(), "C".to_owned())));
    Ok(((locale, libc), scope.catalog().collation(oid).is_some_and(|own| own.is_nondeterministic)))
}

fn put_collation(ddl: &mut DdlContext<'_>, collation: Collation) -> SqlResult<()> {
    let other = ddl.catalog().collation_by_name(collation.schema, &collation.name);
    if other.is_some_and(|other| other.oid != collation.oid) {
        let message = format!("collation \"{}\" already exists", collation.name);
        return Err(error(sqlstate::DUPLICATE_OBJECT, message));
    }
    ddl.put(Descriptor::Collation(collation));
    Ok(())
}

fn find_owned_collation(
    scope: &Scope<'_>,
    object: &ObjectReference,
    intent: Intent,
) -> SqlResult<Collation> {
    let name = referenced_name(object)?;
    let found = scope.catalog().collation(find_collation(scope, &name).map_err(without_position)?);
    let owned = found
        .filter(|found| privileges::may_change(scope, intent, found.owner, found.schema))
        .map(|found| (**found).clone());
    owned.ok_or_else(|| must_be_owner("collation", &dotted_name(&name)))
}

/// Applies `change` for RENAME, OWNER TO, SET SCHEMA or COMMENT, after checking privileges.
pub(crate) fn alter_collation(
    ddl: &mut DdlContext<'_>,
    object: &ObjectReference,
    change: impl FnOnce(&mut Collation),
) -> SqlResult<()> {
    let old = find_owned_collation(ddl.scope(), object, Intent::Alter)?;
    let mut new = old.clone();
    change(&mut new);
    if new.owner != old.owner {
        privileges::require_may_transfer(ddl.scope(), new.schema, new.owner)?;
    }
    if new.schema != old.schema {
        privileges::require_create(
            ddl.scope(),
            &*lookup::resolve_schema(
                ddl.catalog(),
                &display::schema_name(ddl.catalog(), new.schema),
            )?,
        )?;
        set_schema::require_same_persistence(old.schema, new.schema)?;
    }
    put_collation(ddl, new)
}

pub(crate) fn resolve_drop_target(
    scope: &Scope<'_>,
    object: &ObjectReference,
) -> SqlResult<Option<Object>> {
    Ok(Some(Object::Collation(find_owned_collation(scope, object, Intent::Drop)?.oid)))
}

/// The columns, indexes and types that are declared with the collation.
pub(crate) fn collation_dependents(catalog: &Catalog, oid: Oid) -> Vec<(Object, bool)> {
    let stored = collations::stored_name(oid);
    let uses = |key: &IndexColumn| key.collation == stored;
    let mut found = index_method::indexes_where(catalog, |index| index.columns.iter().any(uses));
    for table in catalog.relations_mentioning(oid) {
        for column in table.live_columns().filter(|column| column.collation == stored) {
            found.push(match table.view {
                Some(_) => Object::Relation(table.oid),
                None => Object::Column(table.oid, column.number),
            });
        }
        let mut keys = table.partitioning.iter().flat_map(|partitioning| &partitioning.keys);
        found.extend(keys.any(uses).then_some(Object::Relation(table.oid)));
    }
    for user_type in catalog.types_mentioning(oid) {
        let declared =
            user_type.collations.iter().filter(|(_, name)| Some(name) == stored.as_ref());
        for (part, _) in declared {
            let fields = typed::composite_columns(catalog, user_type.oid).unwrap_or_default();
            let field = fields.iter().find(|field| field.name == *part);
            found.push(field.map_or(Object::Type(user_type.oid), |field| {
                Object::Attribute(user_type.oid, field.number)
            }));
        }
    }
    found.into_iter().map(|object| (object, false)).collect()
}

/// Resolves the COLLATE clause of an index or partition key whose values have the type `ty`. The
/// default collation is named only if it overrides another one.
pub(crate) fn resolve_for_key(
    scope: &Scope<'_>,
    collation: Option<&ObjectName>,
    ty: SqlType,
) -> SqlResult<Option<String>> {
    let overrides = collation.is_some() && ty.collation != types::Collation::Default;
    let stored = resolve_for_type(scope, collation, ty.oid)?;
    Ok(stored.or_else(|| overrides.then(|| "default".to_owned())))
}

/// Resolves a COLLATE clause for a value of type `type_oid`, and returns the collation's stored
/// name, or `None` for the default collation. Fails if the type is not collatable.
pub(crate) fn resolve_for_type(
    scope: &Scope<'_>,
    collation: Option<&ObjectName>,
    type_oid: Oid,
) -> SqlResult<Option<String>> {
    let Some(collation) = collation else {
        return Ok(None);
    };
    let base = functions::type_catalog::base_type(scope.catalog(), type_oid);
    let element = functions::type_catalog::element_type(scope.catalog(), base);
    let base = if element == 0 { base } else { element };
    let is_string = scope.catalog().facts(base).is_some_and(|facts| facts.category == 'S');
    if !is_string {
        return Err(error(
            sqlstate::DATATYPE_MISMATCH,
            format!("collations are not supported by type {}", display::type_name(scope, type_oid)),
        )
        .at(collation.location));
    }
    let found = find_collation(scope, collation)?;
    if base == oid::CITEXT
        && found != collations::DEFAULT
        && scope.catalog().collation_locale(found).is_some()
    {
        return Err(
            unsupported("ICU collations are not supported by type citext").at(collation.location)
        );
    }
    Ok(functions::collations::stored_name(found))
}
