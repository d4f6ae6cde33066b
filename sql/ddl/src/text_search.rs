//! DDL of text search configurations and dictionaries.

use std::sync::Arc;

use catalog::pg_catalog::text_search::{self, Class, Definition, TextSearchObject};
use catalog::{Catalog, Descriptor};
use functions::bodies::text_search::{Dictionary, Mappings, TOKEN_TYPES};
use syntax::ast::{
    AlterTextSearch, CreateDefinition, DropObjects, MappingChange, ObjectName, ObjectReference,
    ObjectType, OptionItem, OptionValue, Statement,
};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::errors::{error, must_be_owner, unsupported};
use crate::lookup::{self, referenced_name};
use crate::option_values::option_text;
use crate::privileges::Intent;
use crate::{display, privileges, set_schema};

fn class_of(object_type: ObjectType) -> Option<Class> {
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

/// Runs CREATE, ALTER or COMMENT of a text search object; `None` for any other statement.
pub(crate) fn try_statement(
    ddl: &mut DdlContext<'_>,
    statement: &Statement,
) -> Option<SqlResult<()>> {
    Some(match statement {
        Statement::CreateDefinition(create) => {
            create_text_search(ddl, class_of(create.object_type)?, create)
        }
        Statement::AlterTextSearch(alter) => alter_text_search(ddl, alter),
        Statement::Rename(rename) => {
            alter_object(ddl, class_of(rename.object_type)?, &rename.object, |_, object| {
                object.name.clone_from(&rename.new_name);
                Ok(())
            })
        }
        Statement::AlterOwner(alter) => {
            alter_object(ddl, class_of(alter.object_type)?, &alter.object, |ddl, object| {
                let owner = lookup::resolve_role(ddl.scope(), &alter.owner)?;
                if std::mem::replace(&mut object.owner, owner) == owner {
                    return Ok(());
                }
                privileges::require_may_transfer(ddl.scope(), object.schema, owner)
            })
        }
        Statement::AlterSchema(alter) => {
            alter_object(ddl, class_of(alter.object_type)?, &alter.object, |ddl, object| {
                let schema = lookup::resolve_schema(ddl.catalog(), &alter.schema)?;
                set_schema::require_same_persistence(object.schema, schema.oid)?;
                object.schema = schema.oid;
                privileges::require_create(ddl.scope(), &schema)
            })
        }
        Statement::Comment(comment) => {
            alter_object(ddl, class_of(comment.object_type)?, &comment.object, |ddl, object| {
                ddl.effects_mut().set_tag("COMMENT");
                object.comment = comment.text.clone().filter(|text| !text.is_empty());
                Ok(())
            })
        }
        _ => return None,
    })
}

fn find_object(
    scope: &Scope<'_>,
    class: Class,
    parts: &[String],
) -> SqlResult<Arc<TextSearchObject>> {
    if let [.., schema, _] = parts {
        lookup::resolve_schema(scope.catalog(), schema)?;
        privileges::check_schema_usage(scope, Some(schema))?;
    }
    text_search::find(
        scope.catalog(),
        &scope.catalog().complete_path(&scope.search_path()),
        class,
        parts,
    )
}

fn resolve_option(
    scope: &Scope<'_>,
    class: Class,
    option: &OptionItem,
) -> SqlResult<Arc<TextSearchObject>> {
    match &option.value {
        Some(OptionValue::Word(name) | OptionValue::String(name)) => {
            find_object(scope, class, std::slice::from_ref(name))
        }
        Some(OptionValue::Type(name)) => find_object(scope, class, &name.names),
        _ => Err(error(
            sqlstate::SYNTAX_ERROR,
            format!("argument of {} must be a name", option.name),
        )),
    }
}

fn find_owned_object(
    scope: &Scope<'_>,
    class: Class,
    object: &ObjectReference,
    intent: Intent,
) -> SqlResult<TextSearchObject> {
    let found = find_object(scope, class, &referenced_name(object)?.parts)?;
    if !privileges::may_change(scope, intent, found.owner, found.schema) {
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

/// Validates and writes the object. `duplicate` is the SQLSTATE to report if its name is taken.
fn put_object(
    ddl: &mut DdlContext<'_>,
    object: TextSearchObject,
    duplicate: &'static str,
) -> SqlResult<()> {
    let holder = text_search::find(
        ddl.catalog(),
        &[object.schema],
        object.class(),
        std::slice::from_ref(&object.name),
    );
    if holder.is_ok_and(|holder| holder.oid != object.oid) {
        let schema = display::schema_name(ddl.catalog(), object.schema);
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
    ddl.put(Descriptor::TextSearch(object));
    Ok(())
}

fn alter_object(
    ddl: &mut DdlContext<'_>,
    class: Class,
    object: &ObjectReference,
    change: impl FnOnce(&mut DdlContext<'_>, &mut TextSearchObject) -> SqlResult<()>,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag(&format!("ALTER {}", class.word().to_uppercase()));
    let mut object = find_owned_object(ddl.scope(), class, object, Intent::Alter)?;
    change(ddl, &mut object)?;
    put_object(ddl, object, sqlstate::DUPLICATE_OBJECT)
}

fn create_text_search(
    ddl: &mut DdlContext<'_>,
    class: Class,
    create: &CreateDefinition,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag(&format!("CREATE {}", class.word().to_uppercase()));
    let schema = lookup::creation_schema(ddl.scope(), &create.name)?;
    if schema == catalog::TEMPORARY_SCHEMA {
        return Err(unsupported("text search objects cannot be temporary"));
    }
    let definition = match (class, &create.options[..]) {
        (Class::Dictionary, options) => {
            let template =
                options.iter().rfind(|option| option.name == "template").ok_or_else(|| {
                    error(sqlstate::INVALID_OBJECT_DEFINITION, "text search template is required")
                })?;
            let options =
                option_text(options).into_iter().filter(|option| option.0 != "template").collect();
            Definition::Dictionary {
                template: resolve_option(ddl.scope(), Class::Template, template)?.oid,
                options,
            }
        }
        (_, [only]) if only.name == "copy" => {
            resolve_option(ddl.scope(), class, only)?.definition.clone()
        }
        (_, [only]) if only.name == "parser" => resolve_option(ddl.scope(), Class::Parser, only)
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
        oid: ddl.allocate_oid_in(schema)?,
        name: create.name.name().to_owned(),
        schema,
        owner: ddl.role(),
        definition,
        comment: None,
    };
    // Report a duplicate name as `unique_violation`, as PostgreSQL does. Migration scripts catch
    // that SQLSTATE, because the statement has no IF NOT EXISTS.
    put_object(ddl, object, sqlstate::UNIQUE_VIOLATION)
}

fn alter_text_search(ddl: &mut DdlContext<'_>, alter: &AlterTextSearch) -> SqlResult<()> {
    let reference = |name: &ObjectName| ObjectReference::Name(name.clone());
    match alter {
        AlterTextSearch::Dictionary { name, options: changes } => {
            alter_object(ddl, Class::Dictionary, &reference(name), |_, object| {
                if let Definition::Dictionary { options, .. } = &mut object.definition {
                    for (change, text) in changes.iter().zip(option_text(changes)) {
                        limits::check();
                        options.retain(|option| option.0 != change.name);
                        options.extend(change.value.is_some().then_some(text));
                    }
                }
                Ok(())
            })
        }
        AlterTextSearch::Configuration { name, token_types, change } => {
            alter_object(ddl, Class::Configuration, &reference(name), |ddl, object| {
                let mut mappings = object.mappings().cloned().unwrap_or_default();
                change_mappings(ddl, &mut mappings, token_types, change)?;
                mappings.sort_by_key(|mapping| mapping.0);
                object.definition = Definition::Configuration(mappings);
                Ok(())
            })
        }
    }
}

fn change_mappings(
    ddl: &mut DdlContext<'_>,
    mappings: &mut Mappings,
    aliases: &[String],
    change: &MappingChange,
) -> SqlResult<()> {
    let numbered = aliases.iter().map(|alias| Ok((token_type(alias)?, alias)));
    let types: std::collections::BTreeMap<i32, &String> = numbered.collect::<SqlResult<_>>()?;
    let dictionary = |name: &ObjectName| {
        find_object(ddl.scope(), Class::Dictionary, &name.parts).map(|found| found.oid)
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
        limits::check();
        let subject = format!("mapping for token type \"{alias}\"");
        match (change, mappings.iter().any(|mapping| mapping.0 == number)) {
            (MappingChange::Add(_), true) => {
                return Err(error(sqlstate::UNIQUE_VIOLATION, format!("{subject} already exists")));
            }
            (MappingChange::Drop { if_exists: false }, false) => {
                return Err(error(sqlstate::UNDEFINED_OBJECT, format!("{subject} does not exist")));
            }
            (MappingChange::Drop { .. }, false) => ddl.effects_mut().notice(
                sqlstate::SUCCESSFUL_COMPLETION,
                format!("{subject} does not exist, skipping"),
            ),
            _ => mappings.retain(|mapping| mapping.0 != number),
        }
        mappings.extend(dictionaries.iter().map(|dictionary| (number, *dictionary)));
    }
    Ok(())
}

pub(crate) fn resolve_drop_target(
    scope: &Scope<'_>,
    drop: &DropObjects,
    object: &ObjectReference,
) -> SqlResult<Option<Object>> {
    class_of(drop.object_type)
        .map(|class| {
            Ok(Object::TextSearch(find_owned_object(scope, class, object, Intent::Drop)?.oid))
        })
        .transpose()
}

pub(crate) fn describe(scope: &Scope<'_>, object: Oid) -> String {
    let name = text_search::name(
        scope.catalog(),
        &scope.catalog().complete_path(&scope.search_path()),
        object,
    )
    .unwrap_or_default();
    format!(
        "{} {name}",
        text_search::by_oid(scope.catalog(), object).map_or("object", |found| found.class().word())
    )
}

/// The user-defined text search objects that satisfy `test`.
pub(crate) fn objects_where(
    catalog: &Catalog,
    test: impl Fn(&TextSearchObject) -> bool,
) -> impl Iterator<Item = Object> {
    catalog
        .text_search_objects()
        .filter(move |known| test(known))
        .map(|known| Object::TextSearch(known.oid))
}
