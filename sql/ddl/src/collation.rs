//! CREATE, ALTER, COMMENT ON and DROP COLLATION.

use std::collections::BTreeMap;

use catalog::collations::{Collation, undefined};
use catalog::{Descriptor, IndexColumn};
use functions::collations;
use protocol::ClusterVersion;
use syntax::ast::{CreateDefinition, DropObjects, ObjectName, ObjectReference, OptionItem};
use types::{Oid, SqlResult, sqlstate};

use crate::attributes::{flag_of, name_of, text_of};
use crate::comment::name_in;
use crate::dependents::Object;
use crate::names::written;
use crate::privileges::must_be_owner;
use crate::run::{Run, error, unsupported, without_place};

/// The fields `locale` and `libc` of a [`Collation`].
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

fn locale_of(given: &BTreeMap<&str, &OptionItem>) -> SqlResult<Locale> {
    let invalid = |message: String| error(sqlstate::INVALID_OBJECT_DEFINITION, message);
    let required = |name: &str| match given.get(name).or(given.get("locale")) {
        Some(option) => text_of(option),
        None => Err(invalid(format!("parameter \"{name}\" must be specified"))),
    };
    if !given.get("deterministic").map_or(Ok(true), |option| flag_of(option))? {
        return Err(unsupported("nondeterministic collations are not supported")
            .hint("Use citext, or a unique index on lower(column)."));
    }
    if given.contains_key("rules") {
        return Err(unsupported("collation rules are not supported"));
    }
    let provider = given.get("provider").map(|option| text_of(option)).transpose()?;
    match provider.as_deref().unwrap_or("libc").to_lowercase().as_str() {
        "icu" => Ok((Some(collations::language_tag(&required("locale")?)?), None)),
        "libc" => {
            let (collate, ctype) = (required("lc_collate")?, required("lc_ctype")?);
            let is_bytes = matches!(collate.split('.').next(), Some("C" | "POSIX"));
            let locale = (!is_bytes).then(|| collations::language_tag(&collate)).transpose()?;
            Ok((locale, Some((collate, ctype))))
        }
        other => Err(invalid(format!("unrecognized collation provider: {other}"))),
    }
}

impl Run<'_> {
    pub fn find_collation(&self, name: &ObjectName) -> SqlResult<Oid> {
        let (schema, last) = self.split(name)?;
        self.check_schema_usage(schema)?;
        let found = self.catalog.find_collation(&self.path(), schema, last);
        found.ok_or_else(|| undefined(&written(name)).at(name.location))
    }

    /// Whether a collation, by its stored name, orders otherwise than by bytes.
    pub fn orders_by_language(&self, stored: Option<&str>) -> bool {
        stored
            .and_then(collations::by_name)
            .and_then(|oid| self.catalog.collation_locale(oid))
            .is_some()
    }

    pub fn create_collation(&mut self, create: &CreateDefinition) -> SqlResult<()> {
        self.tag("CREATE COLLATION");
        self.context.require_version(ClusterVersion::V2, "CREATE COLLATION")?;
        let (schema, name) = (self.creation_schema(&create.name)?, create.name.name().to_owned());
        let given = options_by_name(&create.options)?;
        let from = given.get("from").map(|option| name_of(option)).transpose()?;
        let (locale, libc) = match create.from.as_ref().or(from.as_ref()) {
            Some(from) => self.copied_locale(from)?,
            None => locale_of(&given)?,
        };
        if create.if_not_exists && self.catalog.collation_by_name(schema, &name).is_some() {
            let message = format!("collation \"{name}\" already exists, skipping");
            self.notice(sqlstate::DUPLICATE_OBJECT, message);
            return Ok(());
        }
        let (oid, owner) = (self.allocate()?, self.role());
        self.put_collation(Collation { oid, name, schema, owner, locale, libc, comment: None })
    }

    fn copied_locale(&self, from: &ObjectName) -> SqlResult<Locale> {
        let oid = self.find_collation(from).map_err(without_place)?;
        if oid == collations::DEFAULT {
            let message = "collation \"default\" cannot be copied";
            return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
        }
        let locale = self.catalog.collation_locale(oid).map(str::to_owned);
        let libc = self.catalog.collation(oid).and_then(|own| own.libc.clone());
        let libc = libc.or(locale.is_none().then(|| ("C".to_owned(), "C".to_owned())));
        Ok((locale, libc))
    }

    fn put_collation(&mut self, collation: Collation) -> SqlResult<()> {
        let other = self.catalog.collation_by_name(collation.schema, &collation.name);
        if other.is_some_and(|other| other.oid != collation.oid) {
            let message = format!("collation \"{}\" already exists", collation.name);
            return Err(error(sqlstate::DUPLICATE_OBJECT, message));
        }
        self.put(Descriptor::Collation(collation));
        Ok(())
    }

    fn owned_collation(&self, object: &ObjectReference) -> SqlResult<Collation> {
        let name = name_in(object)?;
        let found = self.catalog.collation(self.find_collation(&name).map_err(without_place)?);
        let owned = found.filter(|found| self.owns(found.owner)).map(|found| (**found).clone());
        owned.ok_or_else(|| must_be_owner("collation", &written(&name)))
    }

    /// RENAME, OWNER TO, SET SCHEMA and COMMENT.
    pub fn alter_collation(
        &mut self,
        object: &ObjectReference,
        change: impl FnOnce(&mut Collation),
    ) -> SqlResult<()> {
        let old = self.owned_collation(object)?;
        let mut new = old.clone();
        change(&mut new);
        if (new.owner, new.schema) != (old.owner, old.schema) {
            self.require_may_give_to(new.owner)?;
            self.require_create(&*self.schema_named(&self.schema_name(new.schema))?)?;
            crate::rename::require_same_life(old.schema, new.schema)?;
        }
        self.put_collation(new)
    }

    pub fn collation_target(
        &mut self,
        _: &DropObjects,
        object: &ObjectReference,
    ) -> SqlResult<Option<Object>> {
        Ok(Some(Object::Collation(self.owned_collation(object)?.oid)))
    }

    /// The columns, indexes and types that are declared with the collation.
    pub fn on_collation(&self, oid: Oid) -> Vec<(Object, bool)> {
        let stored = collations::stored_name(oid);
        let uses = |key: &IndexColumn| key.collation == stored;
        let mut found = self.indexes_where(|index| index.columns.iter().any(uses));
        for table in self.catalog.relations() {
            for column in table.live_columns().filter(|column| column.collation == stored) {
                found.push(match table.view {
                    Some(_) => Object::Relation(table.oid),
                    None => Object::Column(table.oid, column.number),
                });
            }
            let mut keys = table.partitioning.iter().flat_map(|partitioning| &partitioning.keys);
            found.extend(keys.any(uses).then_some(Object::Relation(table.oid)));
        }
        for user_type in self.catalog.user_types() {
            let uses = user_type.collations.iter().any(|(_, name)| Some(name) == stored.as_ref());
            found.extend(uses.then_some(Object::Type(user_type.oid)));
        }
        found.into_iter().map(|object| (object, false)).collect()
    }
}
