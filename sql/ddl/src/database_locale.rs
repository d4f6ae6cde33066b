//! The locale options of CREATE DATABASE.

use catalog::Database;
use functions::collations;
use types::{SqlResult, sqlstate};

use crate::DdlEnvironment;
use crate::database::normalize_name;
use crate::errors::error;

#[derive(Default)]
pub(crate) struct LocaleOptions<'a> {
    /// LOCALE, which is the default for the next three.
    pub all: Option<&'a str>,
    pub collate: Option<&'a str>,
    pub ctype: Option<&'a str>,
    pub icu: Option<&'a str>,
    pub provider: Option<&'a str>,
}

/// The stored form of an LC_COLLATE or LC_CTYPE name; `None` is C.UTF-8.
fn stored_name(setting: &str, name: &str) -> SqlResult<Option<String>> {
    match normalize_name(name).as_str() {
        "cutf8" => Ok(None),
        "c" | "posix" => Ok(Some("C".to_owned())),
        _ if collations::libc_language_tag(name).is_some() => Ok(Some(name.to_owned())),
        _ => {
            let message = format!("invalid {setting} locale name: \"{name}\"");
            Err(error(sqlstate::WRONG_OBJECT_TYPE, message)
                .hint("If the locale name is specific to ICU, use ICU_LOCALE."))
        }
    }
}

impl LocaleOptions<'_> {
    /// Gives `database` the locale of these options. What they leave open is as in the template.
    pub fn apply(
        &self,
        environment: &dyn DdlEnvironment,
        template: &Database,
        mut database: Database,
    ) -> SqlResult<Database> {
        let name =
            |setting, given: Option<&str>, inherited: &Option<String>| match given.or(self.all) {
                Some(name) => stored_name(setting, name),
                None => Ok(inherited.clone()),
            };
        database.collate = name("LC_COLLATE", self.collate, &template.collate)?;
        database.ctype = name("LC_CTYPE", self.ctype, &template.ctype)?;
        database.is_icu = match self.provider.map(str::to_lowercase).as_deref() {
            None => template.is_icu,
            Some("libc") => false,
            Some("icu") => true,
            Some(other) => {
                let message = format!("unrecognized locale provider: {other}");
                return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
            }
        };
        database.locale = self.sort_locale(&database, template)?;
        // The indexes and partitions that are copied from the template are in the template's order.
        if (&database.locale, database.is_icu) != (&template.locale, template.is_icu)
            && environment.catalog_of(template.oid)?.relations().any(|one| !one.is_virtual())
        {
            let shown = |of: &Database| {
                let name = if of.is_icu { &of.locale } else { &of.collate };
                name.clone().unwrap_or_else(|| "C.UTF-8".to_owned())
            };
            let message = format!(
                "new collation ({}) is incompatible with the collation of the template database ({})",
                shown(&database),
                shown(template)
            );
            return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message).hint(
                "Use the same collation as in the template database, or use template0 as template.",
            ));
        }
        Ok(database)
    }

    fn sort_locale(&self, database: &Database, template: &Database) -> SqlResult<Option<String>> {
        match (database.is_icu, self.icu.or(self.all)) {
            (true, Some(name)) => collations::language_tag(name).map(Some),
            (true, None) if template.is_icu => Ok(template.locale.clone()),
            (true, None) => {
                let message = "LOCALE or ICU_LOCALE must be specified";
                Err(error(sqlstate::INVALID_PARAMETER_VALUE, message))
            }
            (false, _) if self.icu.is_some() => {
                let message = "ICU locale cannot be specified unless locale provider is ICU";
                Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message))
            }
            (false, _) => Ok(database.collate.as_deref().and_then(collations::libc_language_tag)),
        }
    }
}
