//! The `pgaudit.*` parameters: what a session audits beyond its node's floor.

use std::sync::Arc;

use audit::Classes;

use crate::settings::Settings;

#[derive(Clone, Debug, Default)]
pub struct AuditSettings {
    pub classes: Classes,
    /// Whether `classes` also apply to reads of system catalogs.
    pub includes_catalog: bool,
    pub role: Option<Arc<str>>,
}

impl AuditSettings {
    pub(super) fn read(settings: &Settings) -> AuditSettings {
        let classes = settings.get("pgaudit.log").unwrap_or_default();
        AuditSettings {
            classes: Classes::parse(classes, Classes::OF_SESSIONS).unwrap_or_default(),
            includes_catalog: settings.is_on("pgaudit.log_catalog"),
            role: settings.get("pgaudit.role").filter(|role| !role.is_empty()).map(Arc::from),
        }
    }
}
