//! Applies a function's SET clauses, or the settings of a cursor, for the duration of a call.
//!
//! The first call of a statement computes the function's settings. It and later calls then exchange
//! them with the caller's, epoch included. So the function keeps its activation, and the caller its
//! prepared expressions and memoized subqueries.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{Catalog, Routine, bound, quote_identifier};
use parking_lot::Mutex;
use types::{Oid, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::execution::session_cell::{SavedSettings, SessionCell};
use crate::execution::transaction_modes::change_transaction_mode;
use crate::settings::{MODES, Settings, is_custom, is_misspelt};
use crate::transaction::state::TransactionState;

/// The settings inside and outside one function.
pub struct RoutineSettings {
    routine: Oid,
    /// During a call the caller's settings, and otherwise the function's.
    other: SavedSettings,
    outer_epoch: u64,
    /// `None` until all clauses are applied.
    inner_epoch: Option<u64>,
    /// The caller's value of each setting that the function sets.
    before: Vec<(String, Option<String>)>,
    /// If a clause sets a mode of the transaction: its state, and whether it was read-only.
    modes: Option<(Arc<TransactionState>, bool)>,
}

/// Whether a call of the routine changes settings for its duration.
pub fn has_own_settings(routine: &Routine) -> bool {
    !routine.settings.is_empty() || bound::has_text_body(routine)
}

/// The SET clause that keeps the caller's `search_path` from a body that is stored as text.
fn implied_search_path(catalog: &Catalog, routine: &Routine) -> Option<(String, String)> {
    bound::has_text_body(routine).then(|| {
        let path = bound::text_body_path(catalog, routine);
        let schemas = path.iter().filter_map(|oid| catalog.schema(*oid));
        let names: Vec<String> = schemas.map(|schema| quote_identifier(&schema.name)).collect();
        ("search_path".to_owned(), names.join(", "))
    })
}

/// Applies a function's SET clauses until it is dropped.
pub struct SettingOverrides<'a> {
    caller: &'a StatementEnvironment,
    settings: Option<Box<RoutineSettings>>,
    mark: usize,
}

impl<'a> SettingOverrides<'a> {
    pub fn new(
        caller: &'a StatementEnvironment,
        routine: &Routine,
    ) -> SqlResult<SettingOverrides<'a>> {
        if !has_own_settings(routine) {
            return Ok(SettingOverrides { caller, settings: None, mark: 0 });
        }
        let session = &*caller.session;
        let (outer_epoch, mark) = (session.epoch(), session.setting_mark());
        let idle = {
            let mut pool = caller.calls.idle.settings.lock();
            pool.iter().position(|idle| idle.routine == routine.oid).map(|at| pool.remove(at))
        };
        if let Some(mut idle) = idle.filter(|idle| idle.outer_epoch == outer_epoch) {
            session.swap_settings(&mut idle.other);
            return Ok(SettingOverrides { caller, settings: Some(idle), mark });
        }
        // A custom setting stays defined after the call, so the caller's settings must have it.
        for (name, _) in routine.settings.iter().filter(|(name, _)| is_custom(name)) {
            if session.with_settings(|settings| settings.get(name).is_none()) {
                session.put_setting(&name.to_ascii_lowercase(), None);
            }
        }
        let mut overrides = SettingOverrides { caller, settings: None, mark };
        let settings = overrides.settings.insert(Box::new(RoutineSettings {
            routine: routine.oid,
            other: session.save_settings(),
            outer_epoch: session.epoch(),
            inner_epoch: None,
            before: Vec::new(),
            modes: None,
        }));
        let superuser = caller.is_superuser()
            || routine.security_definer
                && catalog::privileges::is_superuser(&caller.catalog, routine.owner);
        let implied = implied_search_path(&caller.catalog, routine);
        for (name, value) in implied.iter().chain(&routine.settings) {
            let value = session.with_settings(|settings| settings.completed(name, value));
            let (name, value) = match is_misspelt(name) {
                // Only a stored function can have such a name. It sets a custom setting.
                true => (name.to_ascii_lowercase(), value),
                false => Settings::check(name, &value, superuser)?,
            };
            if MODES.contains(&name.as_str()) {
                let state = &caller.transaction.state;
                settings.modes.get_or_insert((Arc::clone(state), state.is_read_only()));
                change_transaction_mode(&caller.transaction, &name, &value)?;
            }
            let before = session.put_setting(&name, Some(value));
            settings.before.push((name, before));
        }
        settings.inner_epoch = Some(session.epoch());
        Ok(overrides)
    }
}

impl Drop for SettingOverrides<'_> {
    fn drop(&mut self) {
        let Some(mut settings) = self.settings.take() else { return };
        let (session, idle) = (&self.caller.session, &self.caller.calls.idle);
        if let Some((state, was_read_only)) = &settings.modes {
            state.set_read_only(*was_read_only);
        } else if settings.inner_epoch == Some(session.epoch()) {
            session.swap_settings(&mut settings.other);
            return idle.keep(&idle.settings, settings);
        }
        // The function has changed a setting, the catalog or the transaction.
        for (name, before) in settings.before.into_iter().rev() {
            session.restore_setting(&name, before, self.mark);
        }
    }
}

/// The settings under which a SECURITY DEFINER function has opened a cursor. The functions in its query
/// run as the owner, so they must not run under the `search_path` of whoever fetches from it.
pub struct CursorSettings {
    /// They include the changes that those functions have made.
    values: Mutex<BTreeMap<String, String>>,
}

/// Restores the session's own settings when it is dropped.
pub struct AppliedCursorSettings<'a> {
    own: &'a CursorSettings,
    session: &'a SessionCell,
    before: Vec<(String, Option<String>)>,
    mark: usize,
}

impl CursorSettings {
    pub fn of(session: &SessionCell) -> CursorSettings {
        CursorSettings {
            values: session.with_settings(|settings| settings.values().clone()).into(),
        }
    }

    pub fn apply<'a>(&'a self, session: &'a SessionCell) -> AppliedCursorSettings<'a> {
        let values = self.values.lock();
        let changed: Vec<String> = session.with_settings(|settings| {
            let now = settings.values();
            let added = now.keys().filter(|name| !values.contains_key(*name));
            let names = values.keys().chain(added);
            names.filter(|name| now.get(*name) != values.get(*name)).cloned().collect()
        });
        let put = |name: String| {
            let before = session.put_setting(&name, values.get(&name).cloned());
            (name, before)
        };
        let mark = session.setting_mark();
        AppliedCursorSettings {
            own: self,
            session,
            before: changed.into_iter().map(put).collect(),
            mark,
        }
    }
}

impl Drop for AppliedCursorSettings<'_> {
    fn drop(&mut self) {
        let mut values = self.own.values.lock();
        self.session.with_settings(|settings| {
            if *values != *settings.values() {
                values.clone_from(settings.values());
            }
        });
        for (name, before) in self.before.drain(..) {
            self.session.restore_setting(&name, before, self.mark);
        }
    }
}
