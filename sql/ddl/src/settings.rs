//! ALTER ROLE and ALTER DATABASE … SET: settings that sessions start with.

use catalog::Descriptor;
use catalog::privileges::can_set_role;
use syntax::ast::{
    AlterDatabaseSetting, AlterRoleSetting, RoleName, SetItem, SetValue, SetVariable,
};
use types::{Oid, SqlResult, sqlstate};

use crate::run::{Run, error, unsupported};

type Settings = Vec<(String, String)>;

pub(crate) fn change(
    run: &Run<'_>,
    settings: &mut Settings,
    setting: &SetVariable,
) -> SqlResult<()> {
    match &setting.value {
        SetValue::ResetAll => settings.clear(),
        SetValue::Default | SetValue::Reset => {
            settings.retain(|(name, _)| !name.eq_ignore_ascii_case(&setting.name));
        }
        SetValue::FromCurrent => {
            let Some(value) = run.context.evaluation().setting(&setting.name)? else {
                let message = format!("unrecognized configuration parameter \"{}\"", setting.name);
                return Err(error(sqlstate::UNDEFINED_OBJECT, message));
            };
            settings.retain(|(name, _)| !name.eq_ignore_ascii_case(&setting.name));
            settings.push((setting.name.clone(), value));
        }
        SetValue::Values(items) => {
            let is_path = setting.name.eq_ignore_ascii_case("search_path");
            let texts: Vec<String> = items
                .iter()
                .map(|item| match item {
                    SetItem::String(text) | SetItem::Word(text) | SetItem::Number(text) => text,
                    SetItem::Interval { text, .. } => text,
                })
                // Unlike in SET, one string may hold the whole list.
                .map(|text| {
                    if is_path && !text.contains([',', '"']) {
                        catalog::quote_identifier(text)
                    } else {
                        text.clone()
                    }
                })
                .collect();
            settings.retain(|(name, _)| !name.eq_ignore_ascii_case(&setting.name));
            settings.push((setting.name.clone(), texts.join(", ")));
        }
    }
    Ok(())
}

impl Run<'_> {
    /// Fails if a session could not have one of the settings; their names become those that are shown.
    pub fn check_settings(&self, settings: &mut Settings) -> SqlResult<()> {
        for (name, value) in settings {
            *name = self.context.check_setting(name, value)?;
        }
        Ok(())
    }

    /// Changes the defaults of a role or a database. What only a superuser can set, such as `log_statement`, only a
    /// superuser can reset.
    fn change_defaults(&mut self, settings: &mut Settings, setting: &SetVariable) -> SqlResult<()> {
        let denial = |(name, value): &(String, String)| {
            self.context
                .check_setting(name, value)
                .err()
                .filter(|error| error.sqlstate() == sqlstate::INSUFFICIENT_PRIVILEGE)
        };
        if setting.value == SetValue::ResetAll {
            settings.retain(|stored| denial(stored).is_some());
            return Ok(());
        }
        let is_named = |name: &str| name.eq_ignore_ascii_case(&setting.name);
        if let Some(error) = settings.iter().filter(|(name, _)| is_named(name)).find_map(denial) {
            return Err(error);
        }
        change(self, settings, setting)?;
        for (name, value) in settings.iter_mut().filter(|(name, _)| is_named(name)) {
            *name = match name.eq_ignore_ascii_case("role") {
                true => {
                    self.note_unusable_role(value);
                    "role".to_owned()
                }
                false => self.context.check_setting(name, value)?,
            };
        }
        Ok(())
    }

    /// A default role is checked at each login, so it need not be usable yet.
    fn note_unusable_role(&mut self, name: &str) {
        let user = self.role_named(&RoleName::SessionUser).unwrap_or_else(|_| self.role());
        match self.catalog.role_by_name(name).map(|role| role.oid) {
            None if name.eq_ignore_ascii_case("none") => {}
            None => {
                self.notice(sqlstate::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
            }
            Some(role) if can_set_role(&self.catalog, user, role) => {}
            Some(_) => {
                let message = format!("permission will be denied to set role \"{name}\"");
                self.notice(sqlstate::INSUFFICIENT_PRIVILEGE, message);
            }
        }
    }

    pub fn alter_role_setting(&mut self, alter: &AlterRoleSetting) -> SqlResult<()> {
        self.tag("ALTER ROLE");
        let Some(role) = &alter.role else {
            return Err(unsupported("ALTER ROLE ALL SET is not supported"));
        };
        let oid = self.role_named(role)?;
        let Some(mut role) = self.catalog.role(oid).map(|role| (**role).clone()) else {
            return Ok(());
        };
        if oid != self.role() && !self.administers(oid) {
            return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, "permission denied to alter role"));
        }
        if let Some(name) = &alter.database {
            return self.set_in_database(name, oid, &alter.setting);
        }
        self.change_defaults(&mut role.settings, &alter.setting)?;
        self.put(Descriptor::Role(role));
        Ok(())
    }

    fn set_in_database(&mut self, name: &str, role: Oid, setting: &SetVariable) -> SqlResult<()> {
        let Some(mut database) = self.catalog.database_by_name(name).map(|one| (**one).clone())
        else {
            return Err(error(
                sqlstate::INVALID_CATALOG_NAME,
                format!("database \"{name}\" does not exist"),
            ));
        };
        let known = database.role_settings.iter().position(|(one, _)| *one == role);
        let mut settings = known.map_or(Vec::new(), |at| database.role_settings.remove(at).1);
        self.change_defaults(&mut settings, setting)?;
        if !settings.is_empty() {
            database.role_settings.push((role, settings));
        }
        self.put(Descriptor::Database(database));
        Ok(())
    }

    pub fn alter_database_setting(&mut self, alter: &AlterDatabaseSetting) -> SqlResult<()> {
        self.tag("ALTER DATABASE");
        let name = &alter.name.name;
        let Some(found) = self.catalog.database_by_name(name).cloned() else {
            return Err(error(
                sqlstate::INVALID_CATALOG_NAME,
                format!("database \"{name}\" does not exist"),
            ));
        };
        if !self.owns(found.owner) {
            return Err(crate::privileges::must_be_owner("database", name));
        }
        let mut database = (*found).clone();
        self.change_defaults(&mut database.settings, &alter.setting)?;
        self.put(Descriptor::Database(database));
        Ok(())
    }
}
