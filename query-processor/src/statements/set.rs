//! SET, RESET and SHOW.

use std::collections::VecDeque;
use std::sync::Arc;

use catalog::pg_catalog::text_search::{self, Class};
use planner::plan::OutputColumn;
use syntax::ast::{self, SetItem, SetScope, SetValue, Show, TransactionMode};
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::errors::{guarded, warning};
use crate::execution::identity;
use crate::execution::prepared::text_column;
use crate::execution::session_cell::SessionCell;
use crate::execution::transaction_modes::note_requested_isolation;
use crate::logical::replay::refuse_unguarded_script;
use crate::session::Session;
use crate::settings::{MODES, Settings, find, is_never_reset, table};
use crate::statements::transaction_control::{apply_modes, isolation_level};
use crate::statements::{UtilityResult, tag};

pub fn set_variable(session: &mut Session, set: &ast::SetVariable) -> SqlResult<UtilityResult> {
    let local = set.scope == SetScope::Local;
    if local && !session.in_transaction_block() {
        session.cell.notice(warning(
            sqlstate::NO_ACTIVE_SQL_TRANSACTION,
            "SET LOCAL can only be used in transaction blocks",
        ));
    }
    session.ensure_block();
    session.block.refresh_privileges(&session.services)?;
    let name = set.name.as_str();
    match &set.value {
        SetValue::ResetAll => {
            let names: Vec<String> =
                session.cell.with_settings(|settings| settings.values().keys().cloned().collect());
            for name in names
                .into_iter()
                .filter(|name| !MODES.contains(&name.as_str()) && !is_never_reset(name))
            {
                session.cell.set(&name, None, false);
            }
            return tag("RESET");
        }
        SetValue::Reset | SetValue::Default => {
            if set_identity(session, name, None, local)? {
                return tag(if set.value == SetValue::Reset { "RESET" } else { "SET" });
            }
            let canonical = Settings::canonical_name(name)?;
            if MODES.contains(&canonical.as_str()) || canonical == crate::settings::SEED.name {
                return Err(SqlError::new(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    format!("parameter \"{canonical}\" cannot be reset"),
                ));
            }
            if let Some(setting) = find(name) {
                Settings::check(setting.name, setting.default, acts_as_superuser(session))
                    .or_else(|error| match error.sqlstate() {
                        sqlstate::CANT_CHANGE_RUNTIME_PARAM | sqlstate::INSUFFICIENT_PRIVILEGE => {
                            Err(error)
                        }
                        _ => Ok((String::new(), String::new())),
                    })?;
            }
            session.cell.set(&canonical, None, local);
            return tag(if set.value == SetValue::Reset { "RESET" } else { "SET" });
        }
        SetValue::FromCurrent => drop(session.cell.with_settings(|settings| settings.show(name))?),
        SetValue::Values(items) => {
            let value = set_text(name, items)?;
            if set_identity(session, name, Some(&value), local)? {
                return tag("SET");
            }
            match find(name).map_or(name, |setting| setting.name) {
                "transaction_isolation" => {
                    let (_, value) = Settings::check(name, &value, false)?;
                    let level = isolation_level(&value)?;
                    apply_modes(session, &[TransactionMode::Isolation(level)])?;
                    return tag("SET");
                }
                name @ "default_text_search_config" => {
                    session.cell.set(
                        name,
                        Some(guarded(|| text_search_configuration(session, &value))?),
                        local,
                    );
                    return tag("SET");
                }
                "transaction_read_only" => {
                    let (_, value) = Settings::check(name, &value, false)?;
                    apply_modes(session, &[TransactionMode::ReadOnly(value == "on")])?;
                    return tag("SET");
                }
                _ => {}
            }
            let (canonical, value) = guarded(|| {
                let value = session.cell.with_settings(|settings| settings.completed(name, &value));
                Settings::check(name, &value, acts_as_superuser(session))
            })?;
            if local && canonical == "quorate.run_as_owner" && value == "on" {
                session.cell.with_settings(refuse_unguarded_script)?;
            }
            let local = local || MODES.contains(&canonical.as_str());
            note_requested_isolation(&session.cell, &canonical, &value);
            session.cell.set_within_limits(&canonical, value, local)?;
        }
    }
    tag("SET")
}

/// Resolves the name of a text search configuration to its schema-qualified name, which a later
/// change of `search_path` does not affect.
fn text_search_configuration(session: &Session, name: &str) -> SqlResult<String> {
    let catalog = session.current_catalog()?;
    let path = catalog.complete_path(&session.cell.current_role(&catalog).search_path);
    catalog::objects::parse_name(name)
        .and_then(|parts| text_search::find(&catalog, &path, Class::Configuration, &parts).ok())
        .and_then(|found| text_search::name(&catalog, &[], found.oid))
        .ok_or_else(|| {
            SqlError::new(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("invalid value for parameter \"default_text_search_config\": \"{name}\""),
            )
        })
}

/// Sets `role` or `session_authorization`. Returns `false` for any other parameter.
pub fn set_identity(
    session: &mut Session,
    name: &str,
    value: Option<&str>,
    local: bool,
) -> SqlResult<bool> {
    if !identity::is_identity(name) {
        return Ok(false);
    }
    identity::set(&session.cell, &*session.current_catalog()?, name, value, local)?;
    Ok(true)
}

/// Whether the current statement runs with the rights of a superuser. Inside a function, the
/// statement may run as the function's owner instead of the session's current user.
fn acts_as_superuser(session: &Session) -> bool {
    let role =
        session.functions.role().map_or_else(|| session.cell.current_user().0, |role| role.0);
    session.current_catalog().is_ok_and(|catalog| catalog::privileges::is_superuser(&catalog, role))
}

pub fn show_setting(cell: &SessionCell, show: &Show) -> SqlResult<UtilityResult> {
    match show {
        Show::Name { name, .. } => {
            let shown = find(name).map_or(name.as_str(), |setting| setting.name);
            let value = match name.as_str() {
                "transaction_isolation" => requested_isolation(cell),
                name => cell.with_settings(|settings| settings.show(name))?,
            };
            Ok(UtilityResult::Rows {
                columns: Arc::from([text_column(shown)]),
                rows: VecDeque::from([vec![Datum::text(value)]]),
                tag: "SHOW".to_owned(),
                counts: false,
            })
        }
        Show::All => {
            let rows = table::SETTINGS
                .iter()
                .filter_map(|setting| {
                    let value = cell.with_settings(|settings| settings.show(setting.name).ok())?;
                    Some(vec![
                        Datum::text(setting.name),
                        Datum::text(value),
                        Datum::text(setting.category),
                    ])
                })
                .collect();
            Ok(UtilityResult::Rows {
                columns: Arc::from(show_all_columns()),
                rows,
                tag: "SHOW".to_owned(),
                counts: false,
            })
        }
    }
}

/// The isolation level that the client requested. The actual level may be stronger.
fn requested_isolation(cell: &SessionCell) -> String {
    let setting = cell.with_settings(|settings| {
        let own = settings.values().get("transaction_isolation").cloned();
        own.or_else(|| settings.get("default_transaction_isolation").map(str::to_owned))
    });
    setting.unwrap_or_else(|| "repeatable read".to_owned())
}

pub fn show_all_columns() -> [OutputColumn; 3] {
    [text_column("name"), text_column("setting"), text_column("description")]
}

pub fn on_off(on: bool) -> &'static str {
    if on { "on" } else { "off" }
}

/// Joins the values of a SET into one string.
fn set_text(name: &str, items: &[SetItem]) -> SqlResult<String> {
    let is_list = matches!(
        name.to_ascii_lowercase().as_str(),
        "search_path" | "datestyle" | "temp_tablespaces" | "session_preload_libraries"
    );
    if items.len() > 1 && !is_list {
        return Err(SqlError::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("SET {name} takes only one argument"),
        ));
    }
    if let [SetItem::Interval { text, .. }] = items {
        // Only SET TIME ZONE takes an interval. The interval is the offset east of UTC; convert it
        // to hours.
        let offset = types::datetime::parse_interval(text, -1, Default::default())?;
        return Ok((types::datetime::interval_span(&offset) as f64 / 3.6e9).to_string());
    }
    let texts: Vec<String> = items
        .iter()
        .map(|item| match item {
            SetItem::String(text) if name.eq_ignore_ascii_case("search_path") => {
                catalog::quote_identifier(text)
            }
            SetItem::Word(text) if name.eq_ignore_ascii_case("search_path") => {
                catalog::quote_identifier(text)
            }
            SetItem::String(text) | SetItem::Word(text) | SetItem::Number(text) => text.clone(),
            SetItem::Interval { text, .. } => text.clone(),
        })
        .collect();
    Ok(texts.join(", "))
}
