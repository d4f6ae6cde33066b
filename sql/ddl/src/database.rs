//! CREATE, ALTER and DROP DATABASE.

use std::sync::Arc;

use catalog::{Database, Descriptor, DescriptorChange};
use protocol::TableId;
use protocol::transaction::SchemaUse;
use syntax::ast::{
    AlterDatabase, CreateDatabase, DropDatabase, Identifier, Location, OptionItem, OptionValue,
    RoleName,
};
use types::{SqlError, SqlResult, sqlstate};

use crate::Work;
use crate::privileges::must_be_owner;
use crate::run::{Run, error, unsupported};

/// The encodings that PostgreSQL knows by name, as [`plain`] writes them.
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

/// A name of an encoding or of a locale without what nobody means by it.
fn plain(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_lowercase()
}

fn undefined(name: &str) -> SqlError {
    error(sqlstate::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
}

/// The value of an option as text; `None` for DEFAULT.
fn text(option: &OptionItem) -> Option<&str> {
    match option.value.as_ref()? {
        OptionValue::Word(word) if word == "default" => None,
        OptionValue::Word(text) | OptionValue::String(text) | OptionValue::Number(text) => {
            Some(text)
        }
        _ => None,
    }
}

fn boolean(option: &OptionItem) -> SqlResult<bool> {
    match text(option).map(str::to_lowercase).as_deref() {
        None | Some("true" | "on" | "1") => Ok(true),
        Some("false" | "off" | "0") => Ok(false),
        Some(_) => {
            let name = option.name.to_lowercase();
            Err(error(sqlstate::SYNTAX_ERROR, format!("{name} requires a Boolean value")))
        }
    }
}

fn connection_limit(option: &OptionItem) -> SqlResult<Option<u32>> {
    let Some(text) = text(option) else { return Ok(None) };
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
    match plain(text).as_str() {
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

/// Text is sorted by its bytes in every database.
fn check_locale(setting: &str, name: &str) -> SqlResult<()> {
    if matches!(plain(name).as_str(), "c" | "posix" | "cutf8") {
        return Ok(());
    }
    Err(error(sqlstate::WRONG_OBJECT_TYPE, format!("invalid {setting} locale name: \"{name}\""))
        .hint("Databases use the locale C.UTF-8. Use COLLATE for language-specific ordering."))
}

/// What CREATE DATABASE says.
#[derive(Default)]
struct Wanted<'a> {
    owner: Option<&'a str>,
    template: Option<&'a str>,
    encoding: Option<&'a str>,
    encoding_at: Location,
    locales: Vec<(&'static str, &'a str)>,
    made: Database,
}

fn read_options(options: &[OptionItem]) -> SqlResult<Wanted<'_>> {
    let mut wanted = Wanted::default();
    for (place, option) in options.iter().enumerate() {
        check_new(&options[..place], option)?;
        let value = text(option);
        match option.name.as_str() {
            "owner" => wanted.owner = value,
            "template" => wanted.template = value,
            "encoding" => {
                wanted.encoding = value;
                wanted.encoding_at = option.location;
            }
            "locale" => {
                // First, so that LC_COLLATE and LC_CTYPE override it.
                let both = value
                    .into_iter()
                    .flat_map(|value| [("LC_COLLATE", value), ("LC_CTYPE", value)]);
                wanted.locales.splice(..0, both);
            }
            "lc_collate" => wanted.locales.extend(value.map(|value| ("LC_COLLATE", value))),
            "lc_ctype" => wanted.locales.extend(value.map(|value| ("LC_CTYPE", value))),
            "tablespace" => check_tablespace(value)?,
            "is_template" => wanted.made.is_template = boolean(option)?,
            "allow_connections" => wanted.made.refuses_connections = !boolean(option)?,
            "connection_limit" => wanted.made.connection_limit = connection_limit(option)?,
            "locale_provider" => match value {
                None | Some("libc") => {}
                Some("icu") => {
                    return Err(unsupported("ICU locales are not supported for databases"));
                }
                Some(other) => {
                    let message = format!("unrecognized locale provider: {other}");
                    return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
                }
            },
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

fn read_changes(options: &[OptionItem], database: &mut Database) -> SqlResult<()> {
    for (place, option) in options.iter().enumerate() {
        check_new(&options[..place], option)?;
        match option.name.as_str() {
            "is_template" => database.is_template = boolean(option)?,
            "allow_connections" => database.refuses_connections = !boolean(option)?,
            "connection_limit" => database.connection_limit = connection_limit(option)?,
            "tablespace" if options.len() > 1 => {
                let message = "option \"tablespace\" cannot be specified with other options";
                return Err(error(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
            "tablespace" => check_tablespace(text(option))?,
            other => return Err(not_recognized(other).at(option.location)),
        }
    }
    Ok(())
}

fn check_new(earlier: &[OptionItem], option: &OptionItem) -> SqlResult<()> {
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

impl Run<'_> {
    fn database_named(&self, name: &str) -> SqlResult<Database> {
        let found = self.catalog.database_by_name(name).map(|found| (**found).clone());
        found.ok_or_else(|| undefined(name))
    }

    fn owned_database(&self, name: &str) -> SqlResult<Database> {
        let database = self.database_named(name)?;
        if !self.owns(database.owner) {
            return Err(must_be_owner("database", name));
        }
        Ok(database)
    }

    pub fn require_may_create_databases(&self, action: &str) -> SqlResult<()> {
        let may = |role: &Arc<catalog::Role>| role.superuser || role.create_database;
        if self.catalog.role(self.role()).is_some_and(may) {
            return Ok(());
        }
        let message = format!("permission denied to {action} database");
        Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message))
    }

    fn require_free_name(&self, name: &str) -> SqlResult<()> {
        if self.catalog.database_by_name(name).is_some() {
            let message = format!("database \"{name}\" already exists");
            return Err(error(sqlstate::DUPLICATE_DATABASE, message));
        }
        Ok(())
    }

    /// Fails while others are connected to the database; `ends_sessions`: after having them end.
    fn require_unused(&self, name: &str, ends_sessions: bool) -> SqlResult<()> {
        let others = self.context.other_sessions(name, ends_sessions)?;
        if others == 0 {
            return Ok(());
        }
        let (verb, sessions) = if others == 1 { ("is", "session") } else { ("are", "sessions") };
        let message = format!("database \"{name}\" is being accessed by other users");
        Err(error(sqlstate::OBJECT_IN_USE, message)
            .detail(format!("There {verb} {others} other {sessions} using the database.")))
    }

    pub fn create_database(&mut self, create: &CreateDatabase) -> SqlResult<()> {
        self.tag("CREATE DATABASE");
        let wanted = read_options(&create.options)?;
        let owner = match wanted.owner {
            None => self.role(),
            Some(name) => self.role_named(&RoleName::Name(Identifier {
                name: name.to_owned(),
                location: create.name.location,
            }))?,
        };
        self.require_may_create_databases("create")?;
        self.require_may_give_to(owner)?;
        let name = wanted.template.unwrap_or("template1");
        let template = self.catalog.database_by_name(name).cloned().ok_or_else(|| {
            let message = format!("template database \"{name}\" does not exist");
            error(sqlstate::INVALID_CATALOG_NAME, message)
        })?;
        if !template.is_template && !self.owns(template.owner) {
            let message = format!("permission denied to copy database \"{name}\"");
            return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message));
        }
        if let Some(encoding) = wanted.encoding {
            check_encoding(encoding, name).map_err(|failure| match failure.sqlstate() {
                sqlstate::UNDEFINED_OBJECT => failure.at(wanted.encoding_at),
                _ => failure,
            })?;
        }
        let (mut collate, mut ctype) = (template.collate.clone(), template.ctype.clone());
        // Nodes of version 1 cannot store the name. All accepted locales behave alike.
        let is_stored =
            self.context.require_version(protocol::ClusterVersion::V2, "a database locale").is_ok();
        for (setting, locale) in &wanted.locales {
            check_locale(setting, locale)?;
            let stored = if *setting == "LC_COLLATE" { &mut collate } else { &mut ctype };
            *stored = (is_stored && plain(locale) != "cutf8").then(|| "C".to_owned());
        }
        let name = &create.name.name;
        self.require_free_name(name)?;
        let oid = self.allocate()?;
        let made = Database { oid, name: name.clone(), owner, collate, ctype, ..wanted.made };
        self.put(Descriptor::Database(made));
        self.work(Work::FillDatabase { database: oid, template: template.oid });
        Ok(())
    }

    pub fn alter_database(&mut self, alter: &AlterDatabase) -> SqlResult<()> {
        self.tag("ALTER DATABASE");
        let name = &alter.name.name;
        let found = self.catalog.database_by_name(name).map(|found| (**found).clone());
        let mut changed = found.clone().unwrap_or_default();
        // What is wrong with the options is told first.
        read_changes(&alter.options, &mut changed)?;
        let before = found.ok_or_else(|| undefined(name))?;
        if !self.owns(before.owner) {
            return Err(must_be_owner("database", name));
        }
        if changed.refuses_connections && before.oid == self.catalog.database {
            let message = "cannot disallow connections for current database";
            return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        self.put(Descriptor::Database(changed));
        Ok(())
    }

    pub fn rename_database(&mut self, name: &str, new: &str) -> SqlResult<()> {
        let database = self.owned_database(name)?;
        self.require_may_create_databases("rename")?;
        self.require_free_name(new)?;
        if database.oid == self.catalog.database {
            return Err(unsupported("current database cannot be renamed"));
        }
        self.require_unused(name, false)?;
        self.put(Descriptor::Database(Database { name: new.to_owned(), ..database }));
        Ok(())
    }

    pub fn drop_database(&mut self, drop: &DropDatabase) -> SqlResult<()> {
        self.tag("DROP DATABASE");
        let name = &drop.name.name;
        if drop.if_exists && self.catalog.database_by_name(name).is_none() {
            let message = format!("database \"{name}\" does not exist, skipping");
            self.notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            return Ok(());
        }
        let database = self.owned_database(name)?;
        if database.oid == self.catalog.database {
            let message = "cannot drop the currently open database";
            return Err(error(sqlstate::OBJECT_IN_USE, message));
        }
        if database.is_template {
            let message = "cannot drop a template database";
            return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
        }
        self.require_unused(name, drop.force)?;
        let own = self.context.catalog_of(database.oid)?;
        for relation in own.relations().filter(|relation| !relation.is_virtual()) {
            // Whoever writes the table meanwhile loses.
            self.done.schema.push(SchemaUse::DefinitionAndRows(TableId(relation.oid)));
            if catalog::is_stored(relation.kind) {
                self.work(Work::DropRows { table: relation.table_id });
            }
        }
        self.apply(vec![DescriptorChange::Remove(database.oid)]);
        self.work(Work::EmptyDatabase { database: database.oid });
        Ok(())
    }
}
