//! The role whose privileges a statement uses.

use std::sync::Arc;

use catalog::Catalog;
use types::Oid;

use crate::execution::session_cell::{CurrentRole, SessionCell};
use crate::settings::search_path;

/// The role whose privileges a statement uses: the session's current role, or the owner of a
/// function or table while code runs as that owner.
pub struct EffectiveRole {
    oid: Oid,
    name: Arc<str>,
    /// The schemas of the search path on which the role has USAGE.
    search_path: Arc<[Oid]>,
    is_fixed: bool,
}

impl EffectiveRole {
    pub fn new(CurrentRole { oid, name, search_path }: CurrentRole) -> EffectiveRole {
        EffectiveRole { oid, name, search_path, is_fixed: false }
    }

    pub fn oid(&self) -> Oid {
        self.oid
    }

    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub fn set_name(&mut self, name: Arc<str>) {
        self.name = name;
    }

    pub fn search_path(&self) -> &[Oid] {
        &self.search_path
    }

    pub fn set_search_path(&mut self, search_path: Vec<Oid>) {
        self.search_path = search_path.into();
    }

    /// Whether the statement runs as the owner of a function or table, rather than as the session's
    /// current role. SET ROLE must not take effect in that case.
    pub fn is_fixed(&self) -> bool {
        self.is_fixed
    }

    /// Switches to `role`, and resolves the session's search path for it.
    pub fn fix(&mut self, role: Oid, catalog: &Catalog, session: &SessionCell) {
        self.is_fixed = true;
        if std::mem::replace(&mut self.oid, role) == role {
            return;
        }
        if let Some(role) = catalog.role(role) {
            self.name = Arc::from(role.name.as_str());
        }
        self.search_path = session.with_settings(|settings| {
            let setting = settings.get("search_path").unwrap_or_default();
            search_path::resolve(setting, catalog, (role, &self.name))
        });
    }
}
