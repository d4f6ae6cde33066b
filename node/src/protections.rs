//! The list of a node's protections, and the warnings about those that are not in force.
//!
//! A warning says what is wrong and how to mend it. The status, the console and a metric show the same
//! list. A status request does no I/O: what needs a file or the catalog is examined at the start, at
//! each reload and periodically.
//!
//! A node warns instead of refusing to start, because a node that an upgrade or a restart takes
//! down costs the cluster a voter. For the same reason, stricter checks of tokens are options.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin::api::status::ProtectionWarning;
use data_directory::privacy::{exposed_mode, is_own, open_folders};
use node_inventory::Kind;
use parking_lot::Mutex;

use crate::http::NodeStatus;
use crate::inventory;

const INTERVAL: Duration = Duration::from_secs(2);
const OTHERS_READ_OR_WRITE: u32 = 0o006;
const OTHERS_WRITE: u32 = 0o002;
const MAXIMUM_FILE_WARNINGS: usize = 20;
const MAXIMUM_ROLE_WARNINGS: usize = 10;

/// Each protection's name, and how to get its warnings without blocking.
const PROTECTIONS: [(&str, fn(&NodeStatus) -> Vec<String>); 9] = [
    ("audit_log", |node| Vec::from_iter(node.access.audit.warning())),
    ("audit_role", |node| node.protections.examined.lock().audit_roles.clone()),
    ("access_rules", |node| {
        let of_files = node.protections.examined.lock().rule_files.clone();
        node.access.rule_warnings().into_iter().chain(of_files).collect()
    }),
    ("certificates", |node| Vec::from_iter(node.access.certificate_failure())),
    ("token_keys", |node| node.access.tokens.warnings()),
    ("archive_key", |node| Vec::from_iter(node.backup.key_warning())),
    ("file_modes", |node| node.protections.examined.lock().file_modes.clone()),
    ("installed_binary", |node| Vec::from_iter(node.installed.warning())),
    ("former_primary", former_primary),
];

#[derive(Default)]
pub struct Protections {
    examined: Mutex<Examined>,
}

#[derive(Default)]
struct Examined {
    audit_roles: Vec<String>,
    rule_files: Vec<String>,
    file_modes: Vec<String>,
}

pub fn warnings(node: &NodeStatus) -> Vec<ProtectionWarning> {
    let of_each = PROTECTIONS.into_iter().flat_map(|(name, check)| {
        let warning = |message| ProtectionWarning { protection: name.to_owned(), message };
        check(node).into_iter().map(warning).collect::<Vec<_>>()
    });
    of_each.collect()
}

pub fn record_metrics(warnings: &[ProtectionWarning]) {
    for (name, _) in PROTECTIONS {
        let is_in_force = warnings.iter().all(|warning| warning.protection != name);
        metrics::gauge!("quorate_protection_in_force", "protection" => name)
            .set(f64::from(is_in_force));
    }
}

/// Examines the protections once, and then in the background for as long as the node runs.
pub async fn watch(node: Arc<NodeStatus>) {
    let weak = Arc::downgrade(&node);
    node.replication.set_inventory(Box::new(move || inventory::current(&*weak.upgrade()?)));
    let mut logged = examine(&node, Vec::new()).await;
    runtime::spawn(async move {
        loop {
            if tokio::time::timeout(INTERVAL, node.access.reloaded.notified()).await.is_ok() {
                node.backup.check_key_soon();
            }
            logged = examine(&node, logged).await;
        }
    });
}

/// Logs the warnings of the protections that have none in `before`, and returns all warnings.
async fn examine(node: &Arc<NodeStatus>, before: Vec<ProtectionWarning>) -> Vec<ProtectionWarning> {
    let node = Arc::clone(node);
    let examined = runtime::spawn_blocking(move || {
        inventory::refresh(&node);
        let (rule_files, file_modes) = (node.access.file_warnings(), file_modes(&node));
        let earlier = || node.protections.examined.lock().audit_roles.clone();
        let audit_roles = audit_roles(&node).unwrap_or_else(earlier);
        *node.protections.examined.lock() = Examined { audit_roles, rule_files, file_modes };
        let warnings = warnings(&node);
        for ProtectionWarning { protection, message } in &warnings {
            if before.iter().all(|earlier| earlier.protection != *protection) {
                tracing::warn!(protection, "{message}");
            }
        }
        warnings
    });
    examined.await.unwrap_or_default()
}

/// One warning for each part of the inventory that a former primary had, and this node lacks.
fn former_primary(node: &NodeStatus) -> Vec<String> {
    let missing = node.replication.missing_on_node();
    let parts = missing.items().chunk_by(|one, other| one.part() == other.part());
    let warnings = parts.filter_map(|items| {
        let remedy = items[0].part()?.remedy();
        let items = Vec::from_iter(items.iter().map(ToString::to_string)).join(", ");
        Some(format!(
            "Unlike the former primary, this node lacks {items}. {remedy}, or run quorate cluster accept-differences."
        ))
    });
    warnings.collect()
}

fn file_modes(node: &NodeStatus) -> Vec<String> {
    let sources = inventory::sources(node);
    let folders = open_folders(&sources.data_dir).into_iter();
    let mut open = Vec::from_iter(folders.map(|(path, mode)| (path, mode, "go-rwx")));
    for (kind, file) in sources.files(&node.access.client_access().rules) {
        let (others, change) = match kind {
            Kind::NodeKey
            | Kind::AuthorityKey
            | Kind::SigningKey
            | Kind::AdminPassword
            | Kind::ArchiveKey => (OTHERS_READ_OR_WRITE, "o-rw"),
            Kind::Certificate
            | Kind::Authorities
            | Kind::Revocations
            | Kind::Rules
            | Kind::IdentityMaps
            | Kind::TokenKeys
            | Kind::Extensions
            | Kind::AuditLog => (OTHERS_WRITE, "o-w"),
        };
        // Whoever can write to a folder can replace its files.
        let folder = std::path::absolute(&file).ok().and_then(|one| Some(one.parent()?.to_owned()));
        let scripts = (kind == Kind::Extensions).then(|| node.inventory.extension_files());
        let more = folder.into_iter().chain(scripts.unwrap_or_default());
        let checked = more.map(|path| (path, OTHERS_WRITE, "o-w")).chain([(file, others, change)]);
        for (path, others, change) in checked {
            let is_new = open.len() < MAXIMUM_FILE_WARNINGS && open.iter().all(|one| one.0 != path);
            let mode = is_new.then(|| exposed_mode(&path, others)).flatten();
            open.extend(mode.map(|mode| (path, mode, change)));
        }
    }
    let describe = |(path, mode, change): (PathBuf, u32, &str)| {
        // Otherwise the remedy could lock the node out at its next start.
        let remedy = match path.metadata().is_ok_and(|metadata| is_own(&metadata)) {
            true => "Run",
            false => "Make the node's user its owner, and run",
        };
        let path = path.display();
        format!("{path} is open to other users (mode {mode:03o}). {remedy}: chmod {change} {path}")
    };
    open.into_iter().map(describe).collect()
}

/// Warns of the audit roles that do not exist. `None` if the node has no catalog, or cannot read it.
fn audit_roles(node: &NodeStatus) -> Option<Vec<String>> {
    let catalog = node.processors.get()?.services.latest_shared_catalog().ok()?;
    let of_databases = catalog.databases().flat_map(|database| {
        let of_roles = database.role_settings.iter().flat_map(|(_, settings)| settings);
        database.settings.iter().chain(of_roles)
    });
    let stored = catalog.roles().flat_map(|role| &role.settings).chain(of_databases);
    let stored = stored.filter(|(name, role)| name == "pgaudit.role" && !role.is_empty());
    let of_node = node.access.audit.floor().role.iter().map(|role| ("--audit-role", role));
    let mut missing = Vec::from_iter(of_node.chain(stored.map(|(_, role)| ("pgaudit.role", role))));
    missing.retain(|(_, role)| catalog.role_by_name(role).is_none());
    missing.sort_unstable();
    missing.dedup();
    let warnings = missing.into_iter().take(MAXIMUM_ROLE_WARNINGS).map(|(setting, role)| {
        format!(
            "The role \"{role}\" of {setting} does not exist, so it selects nothing for the audit log. Create it, or correct its name, which is case-sensitive."
        )
    });
    Some(warnings.collect())
}
