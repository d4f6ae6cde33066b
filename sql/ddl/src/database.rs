//! CREATE, ALTER and DROP DATABASE.

use std::sync::Arc;

use catalog::{Catalog, Database, Descriptor, DescriptorChange};
use syntax::ast::{
    AlterDatabase, CreateDatabase, DropDatabase, Identifier, Location, OptionItem, OptionValue,
    RoleName,
};
use types::{SqlError, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::database_locale::LocaleOptions;
use crate::errors::{error, must_be_owner, unsupported};
use crate::{DdlEnvironment, RowWork, lookup, privileges};

/// The encodings other than UTF8 that PostgreSQL supports, spelled as [`normalize_name`] returns
/// them.
const OTHER_ENCODINGS: &[&str] = &[
    "sqlascii",
    "eucjp",
    "euccn",
    "euckr",
    "euctw",
    "eucjis2004",
    "latin1",
    "latin2",
    "latin3",
    "latin4",
    "latin5",
    "latin6",
    "latin7",
    "latin8",
    "latin9",
    "latin10",
    "iso88595",
    "iso88596",
    "iso88597",
    "iso88598",
    "win1250",
    "win1251",
    "win1252",
    "win1253",
    "win1254",
    "win1255",
    "win1256",
    "win1257",
    "win1258",
    "win866",
    "win874",
    "koi8r",
    "koi8u",
    "mulecode",
    "iso88591",
    "iso88592",
    "iso88593",
    "iso88594",
    "iso88599",
    "iso885910",
    "iso885913",
    "iso885914",
    "iso885915",
    "iso885916",
];

/// An encoding or locale name in lower case, without punctuation.
pub(crate) fn normalize_name(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_lowercase()
}

fn undefined_database(name: &str) -> SqlError {
    error(sqlstate::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
}

/// The value of an option as text; `None` for DEFAULT.
fn option_value(option: &OptionItem) -> Option<&str> {
    match option.value.as_ref()? {
        OptionValue::Word(word) if word == "default" => None,
        OptionValue::Word(text) | OptionValue::String(text) | OptionValue::Number(text) => {
            Some(text)
        }
        _ => None,
    }
}

fn parse_boolean(option: &OptionItem) -> SqlResult<bool> {
    match option_value(option).map(str::to_lowercase).as_deref() {
        None | Some("true" | "on" | "1") => Ok(true),
        Some("false" | "off" | "0") => Ok(false),
        Some(_) => {
            let name = option.name.to_lowercase();
            Err(error(sqlstate::SYNTAX_ERROR, format!("{name} requires a Boolean value")))
        }
    }
}

fn parse_connection_limit(option: &OptionItem) -> SqlResult<Option<u32>> {
    let Some(text) = option_value(option) else { return Ok(None) };
    let limit = text
        .parse::<i32>()
        .map_err(|_| error(sqlstate::SYNTAX_ERROR, "connection_limit requires an integer value"))?;
    if limit < -1 {
        let message = format!("invalid connection limit: {limit}");
        return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    Ok(u32::try_from(limit).ok())
}

fn check_encoding(text: &str, template: &str) -> SqlResult<()> {
    match normalize_name(text).as_str() {
        "utf8" | "unicode" | "6" => return Ok(()),
        name if OTHER_ENCODINGS.contains(&name) => {}
        _ => {
            let message = format!("{text} is not a valid encoding name");
            return Err(error(sqlstate::UNDEFINED_OBJECT, message));
        }
    }
    let name = text.to_uppercase();
    if template == "template0" {
        let message = format!("encoding \"{name}\" does not match locale \"C.UTF-8\"");
        return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message)
            .detail("The chosen LC_CTYPE setting requires encoding \"UTF8\"."));
    }
    let message = format!(
        "new encoding ({name}) is incompatible with the encoding of the template database (UTF8)"
    );
    let hint = "Use the same encoding as in the template database, or use template0 as template.";
    Err(error(sqlstate::INVALID_PARAMETER_VALUE, message).hint(hint))
}

/// The options of CREATE DATABASE.
#[derive(Default)]
struct CreateOptions<'a> {
    owner: Option<&'a str>,
    template: Option<&'a str>,
    encoding: Option<&'a str>,
    encoding_at: Location,
    locale: LocaleOptions<'a>,
    database: Database,
}

fn parse_create_options(options: &[OptionItem]) -> SqlResult<CreateOptions<'_>> {
    let mut wanted = CreateOptions::default();
    for (position, option) in options.iter().enumerate() {
        require_not_repeated(&options[..position], option)?;
        let value = option_value(option);
        match option.name.as_str() {
            "owner" => wanted.owner = value,
            "template" => wanted.template = value,
            "encoding" => {
                wanted.encoding = value;
                wanted.encoding_at = option.location;
            }
            "locale" => wanted.locale.all = value,
            "lc_collate" => wanted.locale.collate = value,
            "lc_ctype" => wanted.locale.ctype = value,
            "icu_locale" => wanted.locale.icu = value,
            "locale_provider" => wanted.locale.provider = value,
            "icu_rules" if value.is_none() => {}
            "icu_rules" => return Err(unsupported("collation rules are not supported")),
            "tablespace" => check_tablespace(value)?,
            "is_template" => wanted.database.is_template = parse_boolean(option)?,
            "allow_connections" => wanted.database.refuses_connections = !parse_boolean(option)?,
            "connection_limit" => {
                wanted.database.connection_limit = parse_connection_limit(option)?
            }
            "strategy" => {
                let strategy = value.unwrap_or("wal_log");
                if !matches!(strategy.to_lowercase().as_str(), "wal_log" | "file_copy") {
                    let message = format!("invalid create database strategy \"{strategy}\"");
                    return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message)
                        .hint("Valid strategies are \"wal_log\" and \"file_copy\"."));
                }
            }
            other => return Err(not_recognized(other).at(option.location)),
        }
    }
    Ok(wanted)
}

fn apply_alter_options(options: &[OptionItem], database: &mut Database) -> SqlResult<()> {
    for (position, option) in options.iter().enumerate() {
        require_not_repeated(&options[..position], option)?;
        match option.name.as_str() {
            "is_template" => database.is_template = parse_boolean(option)?,
            "allow_connections" => database.refuses_connections = !parse_boolean(option)?,
            "connection_limit" => database.connection_limit = parse_connection_limit(option)?,
            "tablespace" if options.len() > 1 => {
                let message = "option \"tablespace\" cannot be specified with other options";
                return Err(error(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
            "tablespace" => check_tablespace(option_value(option))?,
            other => return Err(not_recognized(other).at(option.location)),
        }
    }
    Ok(())
}

fn require_not_repeated(earlier: &[OptionItem], option: &OptionItem) -> SqlResult<()> {
    if earlier.iter().any(|earlier| earlier.name == option.name) {
        let message = "conflicting or redundant options";
        return Err(error(sqlstate::SYNTAX_ERROR, message).at(option.location));
    }
    Ok(())
}

fn not_recognized(option: &str) -> SqlError {
    error(sqlstate::SYNTAX_ERROR, format!("option \"{option}\" not recognized"))
}

fn check_tablespace(name: Option<&str>) -> SqlResult<()> {
    match name {
        None | Some("pg_default") => Ok(()),
        Some("pg_global") => Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            "pg_global cannot be used as default tablespace",
        )),
        Some(other) => {
            Err(error(sqlstate::UNDEFINED_OBJECT, format!("tablespace \"{other}\" does not exist")))
        }
    }
}

fn find_database(catalog: &Catalog, name: &str) -> SqlResult<Database> {
    let found = catalog.database_by_name(name).map(|found| (**found).clone());
    found.ok_or_else(|| undefined_database(name))
}

fn find_owned_database(scope: &Scope<'_>, name: &str) -> SqlResult<Database> {
    let database = find_database(scope.catalog(), name)?;
    if !privileges::has_rights_of(scope, database.owner) {
        return Err(must_be_owner("database", name));
    }
    Ok(database)
}

pub(crate) fn require_may_create_databases(scope: &Scope<'_>, action: &str) -> SqlResult<()> {
    let may = |role: &Arc<catalog::Role>| role.superuser || role.create_database;
    if scope.catalog().role(scope.role()).is_some_and(may) {
        return Ok(());
    }
    let message = format!("permission denied to {action} database");
    Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message))
}

fn require_free_name(catalog: &Catalog, name: &str) -> SqlResult<()> {
    if catalog.database_by_name(name).is_some() {
        let message = format!("database \"{name}\" already exists");
        return Err(error(sqlstate::DUPLICATE_DATABASE, message));
    }
    Ok(())
}

/// Fails if other sessions are connected to the database. With `ends_sessions`, terminates them
/// first.
fn require_unused(
    environment: &dyn DdlEnvironment,
    name: &str,
    ends_sessions: bool,
) -> SqlResult<()> {
    let others = environment.other_sessions(name, ends_sessions)?;
    if others == 0 {
        return Ok(());
    }
    let (verb, sessions) = if others == 1 { ("is", "session") } else { ("are", "sessions") };
    let message = format!("database \"{name}\" is being accessed by other users");
    Err(error(sqlstate::OBJECT_IN_USE, message)
        .detail(format!("There {verb} {others} other {sessions} using the database.")))
}

pub(crate) fn create_database(ddl: &mut DdlContext<'_>, create: &CreateDatabase) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE DATABASE");
    let wanted = parse_create_options(&create.options)?;
    let owner = match wanted.owner {
        None => ddl.role(),
        Some(name) => lookup::resolve_role(
            ddl.scope(),
            &RoleName::Name(Identifier { name: name.to_owned(), location: create.name.location }),
        )?,
    };
    require_may_create_databases(ddl.scope(), "create")?;
    privileges::require_can_set_role(ddl.scope(), owner)?;
    let name = wanted.template.unwrap_or("template1");
    let template = ddl.catalog().database_by_name(name).cloned().ok_or_else(|| {
        let message = format!("template database \"{name}\" does not exist");
        error(sqlstate::INVALID_CATALOG_NAME, message)
    })?;
    if !template.is_template && !privileges::has_rights_of(ddl.scope(), template.owner) {
        let message = format!("permission denied to copy database \"{name}\"");
        return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    if let Some(encoding) = wanted.encoding {
        check_encoding(encoding, name).map_err(|failure| match failure.sqlstate() {
            sqlstate::UNDEFINED_OBJECT => failure.at(wanted.encoding_at),
            _ => failure,
        })?;
    }
    let database = wanted.locale.apply(ddl.environment(), &template, wanted.database)?;
    let name = &create.name.name;
    require_free_name(ddl.catalog(), name)?;
    let oid = ddl.allocate_oid()?;
    // PostgreSQL copies no setting. Then a copy of an audited database would not be audited.
    let settings = template.settings.iter().filter(|(name, _)| name.starts_with("pgaudit."));
    let settings = settings.cloned().collect();
    let database = Database { oid, name: name.clone(), owner, settings, ..database };
    ddl.put(Descriptor::Database(database));
    ddl.effects_mut().schedule(RowWork::FillDatabase { database: oid, template: template.oid });
    Ok(())
}

pub(crate) fn alter_database(ddl: &mut DdlContext<'_>, alter: &AlterDatabase) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER DATABASE");
    let name = &alter.name.name;
    let found = ddl.catalog().database_by_name(name).map(|found| (**found).clone());
    let mut changed = found.clone().unwrap_or_default();
    // Apply the options first, so that an invalid option is reported even if the database does not
    // exist.
    apply_alter_options(&alter.options, &mut changed)?;
    let before = found.ok_or_else(|| undefined_database(name))?;
    if !privileges::has_rights_of(ddl.scope(), before.owner) {
        return Err(must_be_owner("database", name));
    }
    if changed.refuses_connections && before.oid == ddl.catalog().database {
        let message = "cannot disallow connections for current database";
        return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    ddl.put(Descriptor::Database(changed));
    Ok(())
}

pub(crate) fn rename_database(ddl: &mut DdlContext<'_>, name: &str, new: &str) -> SqlResult<()> {
    let database = find_owned_database(ddl.scope(), name)?;
    require_may_create_databases(ddl.scope(), "rename")?;
    require_free_name(ddl.catalog(), new)?;
    if database.oid == ddl.catalog().database {
        return Err(unsupported("current database cannot be renamed"));
    }
    require_unused(ddl.environment(), name, false)?;
    ddl.put(Descriptor::Database(Database { name: new.to_owned(), ..database }));
    Ok(())
}

pub(crate) fn drop_database(ddl: &mut DdlContext<'_>, drop: &DropDatabase) -> SqlResult<()> {
    ddl.effects_mut().set_tag("DROP DATABASE");
    let name = &drop.name.name;
    if drop.if_exists && ddl.catalog().database_by_name(name).is_none() {
        let message = format!("database \"{name}\" does not exist, skipping");
        ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
        return Ok(());
    }
    let database = find_owned_database(ddl.scope(), name)?;
    if database.oid == ddl.catalog().database {
        let message = "cannot drop the currently open database";
        return Err(error(sqlstate::OBJECT_IN_USE, message));
    }
    if database.is_template {
        let message = "cannot drop a template database";
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
    }
    let own = ddl.environment().catalog_of(database.oid)?;
    crate::subscription::require_none(&own, name)?;
    require_unused(ddl.environment(), name, drop.force)?;
    for relation in own.relations().filter(|relation| !relation.is_virtual()) {
        ddl.effects_mut().record_database_table_drop(relation.oid);
        if catalog::is_stored(relation.kind) {
            ddl.effects_mut().schedule(RowWork::DropRows { table: relation.table_id });
        }
    }
    ddl.apply(vec![DescriptorChange::Remove(database.oid)]);
    ddl.effects_mut().schedule(RowWork::EmptyDatabase { database: database.oid });
    Ok(())
}
