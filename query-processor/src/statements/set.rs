//! SET, RESET and SHOW.

use std::collections::VecDeque;
use std::sync::Arc;

use planner::plan::OutputColumn;
use syntax::ast::{self, SetItem, SetScope, SetValue, Show, TransactionMode};
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::errors::warning;
use crate::execution::prepared::text_column;
use crate::session::Session;
use crate::session::block::BlockKind;
use crate::settings::{MODES, Settings, find, table};
use crate::statements::transaction_control::isolation_level;
use crate::statements::{Answer, tag};

impl Session {
    pub fn set_variable(&mut self, set: &ast::SetVariable) -> SqlResult<Answer> {
        let local = set.scope == SetScope::Local;
        let in_function = self.functions.role().is_some();
        if local
            && !in_function
            && !self.simple_query.is_multi_statement()
            && !matches!(&self.block, Some(block) if block.kind == BlockKind::Explicit)
        {
            self.cell.notice(warning(
                sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                "SET LOCAL can only be used in transaction blocks",
            ));
        }
        self.ensure_block();
        let name = set.name.as_str();
        match &set.value {
            SetValue::ResetAll => {
                let names: Vec<String> =
                    self.cell.with_settings(|settings| settings.values().keys().cloned().collect());
                for name in names.into_iter().filter(|name| !MODES.contains(&name.as_str())) {
                    self.cell.set(&name, None, false);
                }
                return tag("RESET");
            }
            SetValue::Reset | SetValue::Default => {
                if self.set_identity(name, None, local)? {
                    return tag(if set.value == SetValue::Reset { "RESET" } else { "SET" });
                }
                let canonical = Settings::canonical_name(name)?;
                if canonical.starts_with("transaction_") && canonical != "transaction_timeout" {
                    return Err(SqlError::new(
                        sqlstate::FEATURE_NOT_SUPPORTED,
                        format!("parameter \"{canonical}\" cannot be reset"),
                    ));
                }
                if let Some(setting) = find(name) {
                    Settings::check(setting.name, setting.default, self.cell.is_superuser())
                        .or_else(|error| match error.sqlstate() {
                            sqlstate::CANT_CHANGE_RUNTIME_PARAM
                            | sqlstate::INSUFFICIENT_PRIVILEGE => Err(error),
                            _ => Ok((String::new(), String::new())),
                        })?;
                }
                // One that is not PostgreSQL's is empty from then on, not unknown.
                let is_known =
                    self.cell.with_settings(|settings| settings.get(&canonical).is_some());
                let left = (find(name).is_none() && is_known).then(String::new);
                self.cell.set(&canonical, left, local);
                return tag(if set.value == SetValue::Reset { "RESET" } else { "SET" });
            }
            SetValue::FromCurrent => return tag("SET"),
            SetValue::Values(items) => {
                let value = set_text(name, items)?;
                if self.set_identity(name, Some(&value), local)? {
                    return tag("SET");
                }
                match find(name).map_or(name, |setting| setting.name) {
                    "transaction_isolation" => {
                        let (_, value) = Settings::check(name, &value, false)?;
                        let level = isolation_level(&value)?;
                        self.apply_modes(&[TransactionMode::Isolation(level)])?;
                        return tag("SET");
                    }
                    "transaction_read_only" => {
                        let (_, value) = Settings::check(name, &value, false)?;
                        self.apply_modes(&[TransactionMode::ReadOnly(value == "on")])?;
                        return tag("SET");
                    }
                    _ => {}
                }
                let value = self.cell.with_settings(|settings| settings.completed(name, &value));
                let (canonical, value) = Settings::check(name, &value, self.cell.is_superuser())?;
                self.cell.set(
                    &canonical,
                    Some(value),
                    local || MODES.contains(&canonical.as_str()),
                );
            }
        }
        tag("SET")
    }

    /// `role` and `session_authorization`; whether `name` was one of them.
    pub fn set_identity(
        &mut self,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> SqlResult<bool> {
        if !matches!(name, "role" | "session_authorization") {
            return Ok(false);
        }
        let catalog = self.current_catalog()?;
        let session_oid = self.cell.session_user_oid();
        let wanted = match value {
            None => None,
            Some(value) if value.eq_ignore_ascii_case("none") && name == "role" => None,
            Some(value) => Some(value),
        };
        let Some(wanted) = wanted else {
            let user = self.cell.session_user();
            self.cell.set_current_user(session_oid, &user, local);
            return Ok(true);
        };
        let role = catalog.role_by_name(wanted).ok_or_else(|| {
            SqlError::new(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("role \"{wanted}\" does not exist"),
            )
        })?;
        let allowed = catalog::privileges::is_superuser(&catalog, session_oid)
            || role.oid == session_oid
            || (name == "role" && catalog.is_member(session_oid, role.oid));
        if !allowed {
            let what = if name == "role" {
                format!("permission denied to set role \"{wanted}\"")
            } else {
                format!("permission denied to set session authorization \"{wanted}\"")
            };
            return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, what));
        }
        self.cell.set_current_user(role.oid, &role.name, local);
        Ok(true)
    }

    pub fn show(&mut self, show: &Show) -> SqlResult<Answer> {
        match show {
            Show::Name { name, .. } => {
                let shown = find(name).map_or(name.as_str(), |setting| setting.name);
                let value = match name.as_str() {
                    "session_authorization" => self.cell.session_user(),
                    "role" => {
                        let (oid, name) = self.cell.current_user();
                        match oid == self.cell.session_user_oid() {
                            true => "none".to_owned(),
                            false => name.to_string(),
                        }
                    }
                    "is_superuser" => on_off(self.cell.is_superuser()).to_owned(),
                    "transaction_isolation" => self.shown_isolation(),
                    name => self.cell.with_settings(|settings| settings.show(name))?,
                };
                Ok(Answer::Rows {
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
                        let value =
                            self.cell.with_settings(|settings| settings.show(setting.name).ok())?;
                        Some(vec![
                            Datum::text(setting.name),
                            Datum::text(value),
                            Datum::text(setting.category),
                        ])
                    })
                    .collect();
                Ok(Answer::Rows {
                    columns: Arc::from(show_all_columns()),
                    rows,
                    tag: "SHOW".to_owned(),
                    counts: false,
                })
            }
        }
    }

    /// The level that was asked for; what is given is snapshot isolation or better.
    pub fn shown_isolation(&self) -> String {
        let setting = self.cell.with_settings(|settings| {
            let own = settings.values().get("transaction_isolation").cloned();
            own.or_else(|| settings.get("default_transaction_isolation").map(str::to_owned))
        });
        setting.unwrap_or_else(|| "repeatable read".to_owned())
    }
}

pub fn show_all_columns() -> [OutputColumn; 3] {
    [text_column("name"), text_column("setting"), text_column("description")]
}

pub fn on_off(on: bool) -> &'static str {
    if on { "on" } else { "off" }
}

/// The values of a SET as one text.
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
