//! ALTER ROLE and ALTER DATABASE … SET: settings that sessions start with.

use catalog::Descriptor;
use catalog::privileges::can_set_role;
use syntax::ast::{
    AlterDatabaseSetting, AlterRoleSetting, RoleName, SetItem, SetValue, SetVariable,
};
use types::{Oid, SqlResult, sqlstate};

use crate::context::DdlContext;
use crate::errors::{error, must_be_owner, unsupported};
use crate::role::membership;
use crate::{DdlEnvironment, lookup, privileges};

type Settings = Vec<(String, String)>;

pub(crate) fn apply_setting(
    environment: &dyn DdlEnvironment,
    settings: &mut Settings,
    setting: &SetVariable,
) -> SqlResult<()> {
    match &setting.value {
        SetValue::ResetAll => settings.clear(),
        SetValue::Default | SetValue::Reset => {
            settings.retain(|(name, _)| !name.eq_ignore_ascii_case(&setting.name));
        }
        SetValue::FromCurrent => {
            let Some(value) = environment.evaluation().setting(&setting.name)? else {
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
                // As in SET, each item of a `search_path` is one name, whatever it contains.
                .map(|text| if is_path { catalog::quote_identifier(text) } else { text.clone() })
                .collect();
            settings.retain(|(name, _)| !name.eq_ignore_ascii_case(&setting.name));
            settings.push((setting.name.clone(), texts.join(", ")));
        }
    }
    Ok(())
}

/// Validates the settings, and replaces their names with the canonical ones.
pub(crate) fn check_settings(
    environment: &dyn DdlEnvironment,
    settings: &mut Settings,
) -> SqlResult<()> {
    for (name, value) in settings {
        *name = environment.check_setting(name, value)?;
    }
    Ok(())
}

/// Changes the default settings of a role or a database. A setting that only a superuser can set,
/// such as `log_statement`, can be reset only by a superuser.
fn change_defaults(
    ddl: &mut DdlContext<'_>,
    settings: &mut Settings,
    setting: &SetVariable,
) -> SqlResult<()> {
    let denial = |(name, value): &(String, String)| {
        ddl.environment()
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
    apply_setting(ddl.environment(), settings, setting)?;
    for (name, value) in settings.iter_mut().filter(|(name, _)| is_named(name)) {
        *name = match name.eq_ignore_ascii_case("role") {
            true => {
                report_unusable_role(ddl, value);
                "role".to_owned()
            }
            false => ddl.environment().check_setting(name, value)?,
        };
    }
    Ok(())
}

/// Raises a notice if `name`, a new default for the `role` setting, is unusable. It is unusable if
/// no such role exists, or if the session user may not switch to that role. This is not an error,
/// because the setting is checked at each login.
fn report_unusable_role(ddl: &mut DdlContext<'_>, name: &str) {
    let user =
        lookup::resolve_role(ddl.scope(), &RoleName::SessionUser).unwrap_or_else(|_| ddl.role());
    match ddl.catalog().role_by_name(name).map(|role| role.oid) {
        None if name.eq_ignore_ascii_case("none") => {}
        None => ddl
            .effects_mut()
            .notice(sqlstate::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist")),
        Some(role) if can_set_role(ddl.catalog(), user, role) => {}
        Some(_) => {
            let message = format!("permission will be denied to set role \"{name}\"");
            ddl.effects_mut().notice(sqlstate::INSUFFICIENT_PRIVILEGE, message);
        }
    }
}

pub(crate) fn alter_role_setting(
    ddl: &mut DdlContext<'_>,
    alter: &AlterRoleSetting,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER ROLE");
    let Some(role) = &alter.role else {
        return Err(unsupported("ALTER ROLE ALL SET is not supported"));
    };
    let oid = lookup::resolve_role(ddl.scope(), role)?;
    let Some(mut role) = ddl.catalog().role(oid).map(|role| (**role).clone()) else {
        return Ok(());
    };
    crate::role::require_not_predefined(&role)?;
    if oid != ddl.role() && !membership::can_administer(ddl.scope(), oid) {
        return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, "permission denied to alter role"));
    }
    if let Some(name) = &alter.database {
        return set_in_database(ddl, name, oid, &alter.setting);
    }
    change_defaults(ddl, &mut role.settings, &alter.setting)?;
    ddl.put(Descriptor::Role(role));
    Ok(())
}

fn set_in_database(
    ddl: &mut DdlContext<'_>,
    name: &str,
    role: Oid,
    setting: &SetVariable,
) -> SqlResult<()> {
    let Some(mut database) = ddl.catalog().database_by_name(name).map(|one| (**one).clone()) else {
        return Err(error(
            sqlstate::INVALID_CATALOG_NAME,
            format!("database \"{name}\" does not exist"),
        ));
    };
    let known = database.role_settings.iter().position(|(one, _)| *one == role);
    let mut settings = known.map_or(Vec::new(), |at| database.role_settings.remove(at).1);
    change_defaults(ddl, &mut settings, setting)?;
    if !settings.is_empty() {
        database.role_settings.push((role, settings));
    }
    ddl.put(Descriptor::Database(database));
    Ok(())
}

pub(crate) fn alter_database_setting(
    ddl: &mut DdlContext<'_>,
    alter: &AlterDatabaseSetting,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER DATABASE");
    let name = &alter.name.name;
    let Some(found) = ddl.catalog().database_by_name(name).cloned() else {
        return Err(error(
            sqlstate::INVALID_CATALOG_NAME,
            format!("database \"{name}\" does not exist"),
        ));
    };
    if !privileges::has_rights_of(ddl.scope(), found.owner) {
        return Err(must_be_owner("database", name));
    }
    let mut database = (*found).clone();
    change_defaults(ddl, &mut database.settings, &alter.setting)?;
    ddl.put(Descriptor::Database(database));
    Ok(())
}
