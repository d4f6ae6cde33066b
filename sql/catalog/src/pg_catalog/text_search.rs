//! Text search configurations and dictionaries, built in and user-defined, and their system
//! catalogs.

use std::sync::Arc;

use functions::bodies::text_search::{
    Dictionary, LANGUAGES, Mappings, SIMPLE_CONFIGURATION, SIMPLE_DICTIONARY, SIMPLE_TEMPLATE,
    SNOWBALL_TEMPLATE, UNACCENT_DICTIONARY, UNACCENT_TEMPLATE, builtin_mappings,
};
use functions::static_tables::StaticTable;
use serde::{Deserialize, Serialize};
use types::{Datum, Oid, Row, SqlError, SqlResult, oid, sqlstate};

use crate::facts::text;
use crate::names::{qualified, quote_identifier};
use crate::snapshot::{BOOTSTRAP_ROLE, Catalog, PG_CATALOG};

const DEFAULT_PARSER: Oid = 3722;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TextSearchObject {
    pub oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub owner: Oid,
    pub definition: Definition,
    pub comment: Option<String>,
}

/// The kind and contents of a text search object. Parsers and templates have no contents, because
/// they are always built in.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Definition {
    /// A text search configuration: its dictionaries for each token type, sorted by token type.
    Configuration(Mappings),
    Dictionary {
        template: Oid,
        options: Vec<(String, String)>,
    },
    Parser,
    Template,
}

/// The kind of a text search object. Each kind has its own namespace. The discriminant is the OID
/// of the kind's system catalog.
#[derive(Clone, Copy, PartialEq)]
pub enum Class {
    Dictionary = 3600,
    Parser = 3601,
    Configuration = 3602,
    Template = 3764,
}

impl Class {
    pub fn word(self) -> &'static str {
        match self {
            Class::Configuration => "text search configuration",
            Class::Dictionary => "text search dictionary",
            Class::Parser => "text search parser",
            Class::Template => "text search template",
        }
    }
}

impl TextSearchObject {
    pub fn class(&self) -> Class {
        match self.definition {
            Definition::Configuration(_) => Class::Configuration,
            Definition::Dictionary { .. } => Class::Dictionary,
            Definition::Parser => Class::Parser,
            Definition::Template => Class::Template,
        }
    }

    pub fn mappings(&self) -> Option<&Mappings> {
        if let Definition::Configuration(mappings) = &self.definition {
            Some(mappings)
        } else {
            None
        }
    }

    pub fn dictionary(&self) -> Option<Dictionary> {
        let Definition::Dictionary { template, options } = &self.definition else { return None };
        Dictionary::new(*template, options).ok()
    }

    /// The dictionaries of a configuration, or the template of a dictionary.
    pub fn needs(&self) -> std::collections::BTreeSet<Oid> {
        match &self.definition {
            Definition::Configuration(mappings) => {
                mappings.iter().map(|mapping| mapping.1).collect()
            }
            Definition::Dictionary { template, .. } => [*template].into(),
            Definition::Parser | Definition::Template => [].into(),
        }
    }
}

fn builtin(oid: Oid, schema: Oid, name: &str, definition: Definition) -> Arc<TextSearchObject> {
    Arc::new(TextSearchObject {
        oid,
        name: name.to_owned(),
        schema,
        owner: BOOTSTRAP_ROLE,
        definition,
        comment: None,
    })
}

/// A dictionary definition in which each of `options` is set to `value`.
fn dictionary(template: Oid, options: &[&str], value: &str) -> Definition {
    Definition::Dictionary {
        template,
        options: options.iter().map(|name| ((*name).to_owned(), value.to_owned())).collect(),
    }
}

static BUILTIN: StaticTable<Vec<Arc<TextSearchObject>>> = StaticTable::new(|| {
    let configuration = |oid, name| {
        builtin(
            oid,
            PG_CATALOG,
            name,
            Definition::Configuration(builtin_mappings(oid).unwrap_or_default()),
        )
    };
    let mut objects = vec![
        builtin(DEFAULT_PARSER, PG_CATALOG, "default", Definition::Parser),
        builtin(SIMPLE_TEMPLATE, PG_CATALOG, "simple", Definition::Template),
        builtin(SNOWBALL_TEMPLATE, PG_CATALOG, "snowball", Definition::Template),
        builtin(SIMPLE_DICTIONARY, PG_CATALOG, "simple", dictionary(SIMPLE_TEMPLATE, &[], "")),
        configuration(SIMPLE_CONFIGURATION, "simple"),
    ];
    for language in &LANGUAGES {
        let options = &["language", "stopwords"][..=usize::from(language.has_stop_words())];
        let stemmer = dictionary(SNOWBALL_TEMPLATE, options, language.name);
        objects.push(builtin(
            language.dictionary,
            PG_CATALOG,
            &format!("{}_stem", language.name),
            stemmer,
        ));
        objects.push(configuration(language.configuration(), language.name));
    }
    objects
});

/// The text search objects that an extension installs.
pub fn members(extension: &crate::Extension) -> Vec<Arc<TextSearchObject>> {
    if extension.name != functions::extensions::UNACCENT {
        return Vec::new();
    }
    vec![
        builtin(UNACCENT_TEMPLATE, extension.schema, "unaccent", Definition::Template),
        builtin(
            UNACCENT_DICTIONARY,
            extension.schema,
            "unaccent",
            dictionary(UNACCENT_TEMPLATE, &["rules"], "unaccent"),
        ),
    ]
}

fn all(catalog: &Catalog) -> impl Iterator<Item = Arc<TextSearchObject>> {
    BUILTIN
        .iter()
        .chain(catalog.text_search_objects())
        .cloned()
        .chain(catalog.extensions().flat_map(|extension| members(extension)))
}

pub fn by_oid(catalog: &Catalog, object: Oid) -> Option<Arc<TextSearchObject>> {
    all(catalog).find(|known| known.oid == object)
}

/// Finds a text search object by name. A name without a schema is looked up in the search path
/// `path`.
pub fn find(
    catalog: &Catalog,
    path: &[Oid],
    class: Class,
    parts: &[String],
) -> SqlResult<Arc<TextSearchObject>> {
    let in_schema = |schema: Oid| {
        all(catalog).find(|known| {
            known.schema == schema && known.class() == class && Some(&known.name) == parts.last()
        })
    };
    let found = match parts {
        [.., schema, _] => catalog.schema_by_name(schema).and_then(|schema| in_schema(schema.oid)),
        _ => path.iter().copied().find_map(in_schema),
    };
    found.ok_or_else(|| {
        SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("{} \"{}\" does not exist", class.word(), parts.join(".")),
        )
    })
}

pub fn is_visible(catalog: &Catalog, path: &[Oid], object: Oid) -> Option<bool> {
    let known = by_oid(catalog, object)?;
    Some(
        find(catalog, path, known.class(), std::slice::from_ref(&known.name))
            .is_ok_and(|found| found.oid == object),
    )
}

/// The name of a text search object. The name is schema-qualified unless the object is visible in
/// the search path `path`.
pub fn name(catalog: &Catalog, path: &[Oid], object: Oid) -> Option<String> {
    let known = by_oid(catalog, object)?;
    if is_visible(catalog, path, object)? {
        return Some(quote_identifier(&known.name));
    }
    Some(qualified(&catalog.schema(known.schema)?.name, &known.name))
}

pub(crate) fn class_of_type(reg_type: Oid) -> Class {
    if reg_type == oid::REGCONFIG { Class::Configuration } else { Class::Dictionary }
}

/// The rows of `pg_ts_config`, `pg_ts_config_map`, `pg_ts_dict` or `pg_ts_template`.
pub(crate) fn rows(catalog: &Catalog, relation: &str) -> Vec<Row> {
    let mut rows = Vec::new();
    for object in all(catalog) {
        let row = |rest: [Oid; 2]| {
            [Datum::Oid(object.oid), text(&object.name), Datum::Oid(object.schema)]
                .into_iter()
                .chain(rest.map(Datum::Oid))
        };
        match (relation, &object.definition) {
            ("pg_ts_config", Definition::Configuration(_)) => {
                rows.push(row([object.owner, DEFAULT_PARSER]).collect())
            }
            ("pg_ts_config_map", Definition::Configuration(mappings)) => {
                let numbered = mappings
                    .chunk_by(|left, right| left.0 == right.0)
                    .flat_map(|list| list.iter().zip(1..));
                rows.extend(numbered.map(|(mapping, number)| {
                    vec![
                        Datum::Oid(object.oid),
                        Datum::Int4(mapping.0),
                        Datum::Int4(number),
                        Datum::Oid(mapping.1),
                    ]
                }));
            }
            ("pg_ts_dict", Definition::Dictionary { template, options }) => {
                let options: Vec<String> =
                    options.iter().map(|(name, value)| format!("{name} = '{value}'")).collect();
                let options =
                    if options.is_empty() { Datum::Null } else { text(&options.join(", ")) };
                rows.push(row([object.owner, *template]).chain([options]).collect());
            }
            ("pg_ts_template", Definition::Template) if object.oid == UNACCENT_TEMPLATE => {
                rows.push(row([0, 0]).collect())
            }
            // The init and lexize functions of a built-in template have the two OIDs just below the
            // template's OID.
            ("pg_ts_template", Definition::Template) => {
                rows.push(row([object.oid - 2, object.oid - 1]).collect())
            }
            _ => {}
        }
    }
    rows
}
