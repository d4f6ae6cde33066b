//! The options of `quorate start` for the audit log.

use std::path::PathBuf;

use audit::{Classes, Config, Destination, Floor, OnFailure, PATIENCE};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use data_directory::privacy::inherited_umask;
use node_inventory::describe::DEFAULT_AUDIT_CLASSES;

use crate::cli::config::STANDARD_ERROR;

/// A collector can read the log through its group.
const FILE_MODE: u32 = 0o640;

/// Options of `quorate start`.
#[derive(Clone, Debug, Args)]
pub struct AuditOptions {
    /// Append the audit log to FILE, or write it to "stderr".
    #[arg(long, env = "QUORATE_AUDIT_LOG", value_name = "FILE", help_heading = "Security")]
    audit_log: Option<PathBuf>,
    /// The classes that are audited whatever SQL sets: connection, denied, operator, role, ddl,
    /// read, write, function, misc, all [default with --audit-log: the first five].
    #[arg(long, env = "QUORATE_AUDIT", value_parser = classes, value_name = "CLASS,...", help_heading = "Security")]
    audit: Option<Classes>,
    /// Also audit the accesses for which this role has a grant, whatever SQL sets.
    #[arg(long, env = "QUORATE_AUDIT_ROLE", value_name = "ROLE", help_heading = "Security")]
    audit_role: Option<String>,
    /// Whether audited logins and statements go on while the audit log cannot be written.
    #[arg(
        long,
        env = "QUORATE_AUDIT_ON_FAILURE",
        default_value = "continue",
        value_parser = PossibleValuesParser::new(["continue", "refuse"]).map(on_failure),
        value_name = "ACTION",
        help_heading = "Security"
    )]
    audit_on_failure: OnFailure,
}

fn classes(text: &str) -> Result<Classes, String> {
    Classes::parse(text, Classes::OF_NODES)
}

fn on_failure(text: String) -> OnFailure {
    if text == "refuse" { OnFailure::Refuse } else { OnFailure::Continue }
}

impl AuditOptions {
    pub fn file(&self) -> Option<PathBuf> {
        self.audit_log.clone().filter(|path| path.as_os_str() != STANDARD_ERROR)
    }

    pub fn config(&self, node: u32) -> Config {
        let default = self.audit_log.as_ref().and_then(|_| classes(DEFAULT_AUDIT_CLASSES).ok());
        let floor = Floor {
            classes: self.audit.or(default).unwrap_or_default(),
            role: self.audit_role.clone().filter(|role| !role.is_empty()),
        };
        let destination = self.file().map_or(Destination::StandardError, Destination::File);
        let (file_mode, on_failure) = (FILE_MODE & !inherited_umask(), self.audit_on_failure);
        Config { destination, file_mode, floor, on_failure, patience: PATIENCE, node }
    }
}
