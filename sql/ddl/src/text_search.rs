//! DDL of text search configurations and dictionaries.

use std::sync::Arc;

use catalog::Descriptor;
use catalog::pg_catalog::text_search::{self, Class, Definition, TextSearchObject};
use functions::bodies::text_search::{Dictionary, Mappings, TOKEN_TYPES};
use protocol::ClusterVersion;
use syntax::ast::{
    AlterTextSearch, CreateDefinition, DropObjects, MappingChange, ObjectName, ObjectReference,
    ObjectType, OptionItem, OptionValue, Statement,
};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::comment::name_in;
use crate::dependents::Object;
use crate::privileges::must_be_owner;
use crate::run::{Run, error, unsupported};
use crate::sequence::option_text;

pub(crate) fn class_of(object_type: ObjectType) -> Option<Class> {
    match object_type {
        ObjectType::TextSearchConfiguration => Some(Class::Configuration),
        ObjectType::TextSearchDictionary => Some(Class::Dictionary),
        _ => None,
    }
}

fn token_type(alias: &str) -> SqlResult<i32> {
    let found = (1..).zip(TOKEN_TYPES).find(|(_, known)| known.0 == alias);
    found.map(|found| found.0).ok_or_else(|| {
        error(sqlstate::INVALID_PARAMETER_VALUE, format!("token type \"{alias}\" does not exist"))
    })
}

impl Run<'_> {
    /// Runs CREATE, ALTER or COMMENT of a text search object; `None` for any other statement.
    pub fn text_search_statement(&mut self, statement: &Statement) -> Option<SqlResult<()>> {
        Some(match statement {
            Statement::CreateDefinition(create) => {
                self.create_text_search(class_of(create.object_type)?, create)
            }
            Statement::AlterTextSearch(alter) => self.alter_text_search(alter),
            Statement::Rename(rename) => self.change_text_search(
                class_of(rename.object_type)?,
                &rename.object,
                |_, object| {
                    object.name.clone_from(&rename.new_name);
                    Ok(())
                },
            ),
            Statement::AlterOwner(alter) => self.change_text_search(
                class_of(alter.object_type)?,
                &alter.object,
                |run, object| {
                    object.owner = run.role_named(&alter.owner)?;
                    run.require_may_give_to(object.owner)
                },
            ),
            Statement::AlterSchema(alter) => self.change_text_search(
                class_of(alter.object_type)?,
                &alter.object,
                |run, object| {
                    let schema = run.schema_named(&alter.schema)?;
                    crate::rename::require_same_life(object.schema, schema.oid)?;
                    object.schema = schema.oid;
                    run.require_create(&schema)
                },
            ),
            Statement::Comment(comment) => self.change_text_search(
                class_of(comment.object_type)?,
                &comment.object,
                |run, object| {
                    run.tag("COMMENT");
                    object.comment = comment.text.clone().filter(|text| !text.is_empty());
                    Ok(())
                },
            ),
            _ => return None,
        })
    }

    fn text_search_named(
        &self,
        class: Class,
        parts: &[String],
    ) -> SqlResult<Arc<TextSearchObject>> {
        if let [.., schema, _] = parts {
            self.schema_named(schema)?;
            self.check_schema_usage(Some(schema))?;
        }
        text_search::find(&self.catalog, &self.catalog.complete_path(&self.path()), class, parts)
    }

    fn text_search_option(
        &self,
        class: Class,
        option: &OptionItem,
    ) -> SqlResult<Arc<TextSearchObject>> {
        match &option.value {
            Some(OptionValue::Word(name) | OptionValue::String(name)) => {
                self.text_search_named(class, std::slice::from_ref(name))
            }
            Some(OptionValue::Type(name)) => self.text_search_named(class, &name.names),
            _ => Err(error(
                sqlstate::SYNTAX_ERROR,
                format!("argument of {} must be a name", option.name),
            )),
        }
    }

    fn owned_text_search(
        &self,
        class: Class,
        object: &ObjectReference,
    ) -> SqlResult<TextSearchObject> {
        let found = self.text_search_named(class, &name_in(object)?.parts)?;
        if !self.owns(found.owner) {
            return Err(must_be_owner(class.word(), &found.name));
        }
        if found.oid < oid::FIRST_USER_OID {
            return Err(unsupported(format!(
                "built-in {} \"{}\" cannot be changed",
                class.word(),
                found.name
            ))
            .hint("Create a copy and change that."));
        }
        Ok(Arc::unwrap_or_clone(found))
    }

    /// `duplicate` is the SQLSTATE for a name that is taken.
    fn put_text_search(
        &mut self,
        object: TextSearchObject,
        duplicate: &'static str,
    ) -> SqlResult<()> {
        let holder = text_search::find(
            &self.catalog,
            &[object.schema],
            object.class(),
            std::slice::from_ref(&object.name),
        );
        if holder.is_ok_and(|holder| holder.oid != object.oid) {
            let schema = self.schema_name(object.schema);
            return Err(error(
                duplicate,
                format!(
                    "{} \"{}\" already exists in schema \"{schema}\"",
                    object.class().word(),
                    object.name
                ),
            ));
        }
        if let Definition::Dictionary { template, options } = &object.definition {
            Dictionary::new(*template, options)?;
        }
        self.put(Descriptor::TextSearch(object));
        Ok(())
    }

    fn change_text_search(
        &mut self,
        class: Class,
        object: &ObjectReference,
        change: impl FnOnce(&mut Self, &mut TextSearchObject) -> SqlResult<()>,
    ) -> SqlResult<()> {
        self.tag(&format!("ALTER {}", class.word().to_uppercase()));
        let mut object = self.owned_text_search(class, object)?;
        change(self, &mut object)?;
        self.put_text_search(object, sqlstate::DUPLICATE_OBJECT)
    }

    fn create_text_search(&mut self, class: Class, create: &CreateDefinition) -> SqlResult<()> {
        self.tag(&format!("CREATE {}", class.word().to_uppercase()));
        self.context.require_version(ClusterVersion::V2, &format!("a {}", class.word()))?;
        let schema = self.creation_schema(&create.name)?;
        if schema == catalog::TEMPORARY_SCHEMA {
            return Err(unsupported("text search objects cannot be temporary"));
        }
        let definition = match (class, &create.options[..]) {
            (Class::Dictionary, options) => {
                let template =
                    options.iter().rfind(|option| option.name == "template").ok_or_else(|| {
                        error(
                            sqlstate::INVALID_OBJECT_DEFINITION,
                            "text search template is required",
                        )
                    })?;
                let options = option_text(options)
                    .into_iter()
                    .filter(|option| option.0 != "template")
                    .collect();
                Definition::Dictionary {
                    template: self.text_search_option(Class::Template, template)?.oid,
                    options,
                }
            }
            (_, [only]) if only.name == "copy" => {
                self.text_search_option(class, only)?.definition.clone()
            }
            (_, [only]) if only.name == "parser" => self
                .text_search_option(Class::Parser, only)
                .map(|_| Definition::Configuration(Vec::new()))?,
            (_, options) => {
                let message = match options
                    .iter()
                    .find(|option| option.name != "copy" && option.name != "parser")
                {
                    Some(option) => format!(
                        "text search configuration parameter \"{}\" not recognized",
                        option.name
                    ),
                    None => "cannot specify both PARSER and COPY options".to_owned(),
                };
                return Err(error(sqlstate::SYNTAX_ERROR, message));
            }
        };
        let object = TextSearchObject {
            oid: self.allocate()?,
            name: create.name.name().to_owned(),
            schema,
            owner: self.role(),
            definition,
            comment: None,
        };
        // Migrations catch this SQLSTATE, because there is no IF NOT EXISTS.
        self.put_text_search(object, sqlstate::UNIQUE_VIOLATION)
    }

    fn alter_text_search(&mut self, alter: &AlterTextSearch) -> SqlResult<()> {
        let reference = |name: &ObjectName| ObjectReference::Name(name.clone());
        match alter {
            AlterTextSearch::Dictionary { name, options: changes } => {
                self.change_text_search(Class::Dictionary, &reference(name), |_, object| {
                    if let Definition::Dictionary { options, .. } = &mut object.definition {
                        for (change, text) in changes.iter().zip(option_text(changes)) {
                            options.retain(|option| option.0 != change.name);
                            options.extend(change.value.is_some().then_some(text));
                        }
                    }
                    Ok(())
                })
            }
            AlterTextSearch::Configuration { name, token_types, change } => self
                .change_text_search(Class::Configuration, &reference(name), |run, object| {
                    let mut mappings = object.mappings().cloned().unwrap_or_default();
                    run.change_mappings(&mut mappings, token_types, change)?;
                    mappings.sort_by_key(|mapping| mapping.0);
                    object.definition = Definition::Configuration(mappings);
                    Ok(())
                }),
        }
    }

    fn change_mappings(
        &mut self,
        mappings: &mut Mappings,
        aliases: &[String],
        change: &MappingChange,
    ) -> SqlResult<()> {
        let numbered = aliases.iter().map(|alias| Ok((token_type(alias)?, alias)));
        let types: std::collections::BTreeMap<i32, &String> = numbered.collect::<SqlResult<_>>()?;
        let dictionary = |name: &ObjectName| {
            self.text_search_named(Class::Dictionary, &name.parts).map(|found| found.oid)
        };
        let dictionaries: Vec<Oid> = match change {
            MappingChange::Add(names) | MappingChange::Set(names) => {
                names.iter().map(dictionary).collect::<SqlResult<_>>()?
            }
            MappingChange::Drop { .. } => Vec::new(),
            MappingChange::Replace { old, new } => {
                let (old, new) = (dictionary(old)?, dictionary(new)?);
                let chosen = mappings.iter_mut().filter(|mapping| {
                    mapping.1 == old && (types.is_empty() || types.contains_key(&mapping.0))
                });
                chosen.for_each(|mapping| mapping.1 = new);
                return Ok(());
            }
        };
        for (number, alias) in types {
            let subject = format!("mapping for token type \"{alias}\"");
            match (change, mappings.iter().any(|mapping| mapping.0 == number)) {
                (MappingChange::Add(_), true) => {
                    return Err(error(
                        sqlstate::UNIQUE_VIOLATION,
                        format!("{subject} already exists"),
                    ));
                }
                (MappingChange::Drop { if_exists: false }, false) => {
                    return Err(error(
                        sqlstate::UNDEFINED_OBJECT,
                        format!("{subject} does not exist"),
                    ));
                }
                (MappingChange::Drop { .. }, false) => self.notice(
                    sqlstate::SUCCESSFUL_COMPLETION,
                    format!("{subject} does not exist, skipping"),
                ),
                _ => mappings.retain(|mapping| mapping.0 != number),
            }
            mappings.extend(dictionaries.iter().map(|dictionary| (number, *dictionary)));
        }
        Ok(())
    }

    pub fn text_search_target(
        &mut self,
        drop: &DropObjects,
        object: &ObjectReference,
    ) -> SqlResult<Option<Object>> {
        class_of(drop.object_type)
            .map(|class| Ok(Object::TextSearch(self.owned_text_search(class, object)?.oid)))
            .transpose()
    }

    pub fn text_search_described(&self, object: Oid) -> String {
        let name =
            text_search::name(&self.catalog, &self.catalog.complete_path(&self.path()), object)
                .unwrap_or_default();
        format!(
            "{} {name}",
            text_search::by_oid(&self.catalog, object)
                .map_or("object", |found| found.class().word())
        )
    }

    /// The user-defined objects that pass a test.
    pub fn text_search_where(
        &self,
        test: impl Fn(&TextSearchObject) -> bool,
    ) -> impl Iterator<Item = Object> {
        self.catalog
            .text_search_objects()
            .filter(move |known| test(known))
            .map(|known| Object::TextSearch(known.oid))
    }
}
