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
use archive::KeySource;
use audit::Destination;
use data_directory::privacy::{exposed_mode, is_own, open_folders};
use parking_lot::Mutex;

use crate::cli::StartOptions;
use crate::http::NodeStatus;

const INTERVAL: Duration = Duration::from_secs(2);
const OTHERS_READ_OR_WRITE: u32 = 0o006;
const OTHERS_WRITE: u32 = 0o002;
const MAXIMUM_ROLE_WARNINGS: usize = 10;

/// Each protection's name, and how to get its warnings without blocking.
const PROTECTIONS: [(&str, fn(&NodeStatus) -> Vec<String>); 7] = [
    ("audit_log", |node| Vec::from_iter(node.access.audit.warning())),
    ("audit_role", |node| node.protections.examined.lock().audit_roles.clone()),
    ("access_rules", |node| {
        let missing = node.protections.examined.lock().missing_rules.clone();
        node.access.rule_warnings().into_iter().chain(missing).collect()
    }),
    ("token_keys", |node| node.access.tokens.warnings()),
    ("archive_key", |node| Vec::from_iter(node.backup.key_warning())),
    ("file_modes", |node| node.protections.examined.lock().file_modes.clone()),
    ("installed_binary", |node| Vec::from_iter(node.installed.warning())),
];

pub struct Protections {
    data_directory: PathBuf,
    /// The files with secrets that the node's options name.
    secrets: Vec<PathBuf>,
    examined: Mutex<Examined>,
}

#[derive(Default)]
struct Examined {
    audit_roles: Vec<String>,
    missing_rules: Option<String>,
    file_modes: Vec<String>,
}

impl Protections {
    pub fn new(options: &StartOptions) -> Protections {
        let node_key = options.certs_dir.as_ref().map(|folder| folder.join("node.key"));
        let authority_key = options.ca_dir.as_ref().map(|folder| folder.join("ca.key"));
        let secrets = [node_key, authority_key, options.admin_password_file.clone()];
        Protections {
            data_directory: options.data_dir.clone(),
            secrets: secrets.into_iter().flatten().collect(),
            examined: Mutex::default(),
        }
    }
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
        let (missing_rules, file_modes) =
            (node.access.rule_files.missing_warning(), file_modes(&node));
        let earlier = || node.protections.examined.lock().audit_roles.clone();
        let audit_roles = audit_roles(&node).unwrap_or_else(earlier);
        *node.protections.examined.lock() = Examined { audit_roles, missing_rules, file_modes };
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

fn file_modes(node: &NodeStatus) -> Vec<String> {
    let mut secrets = node.protections.secrets.clone();
    if let Ok((_, Some(KeySource::File(key)))) = node.backup.access() {
        secrets.push(key);
    }
    let mut controls = node.access.rule_files.paths().to_vec();
    if let Destination::File(log) = node.access.audit.destination() {
        controls.push(log.clone());
    }
    let folders = open_folders(&node.protections.data_directory).into_iter();
    let mut open = Vec::from_iter(folders.map(|(path, mode)| (path, mode, "go-rwx")));
    for (files, others, change) in
        [(secrets, OTHERS_READ_OR_WRITE, "o-rw"), (controls, OTHERS_WRITE, "o-w")]
    {
        let exposed = |path: PathBuf| exposed_mode(&path, others).map(|mode| (path, mode, change));
        open.extend(files.into_iter().filter_map(exposed));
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
