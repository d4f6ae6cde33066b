//! Opens the node's audit log, maintains it while the node runs, and ends it.

use std::sync::Arc;

use audit::{Destination, Log, MAINTENANCE_INTERVAL};
use exit::{Code, Exit};
use tokio::task::JoinHandle;

use crate::cli::StartOptions;

/// Dropping this writes the run's last line.
pub struct OpenAuditLog {
    pub log: Arc<Log>,
    maintenance: JoinHandle<()>,
}

impl OpenAuditLog {
    pub fn open(options: &StartOptions, node: u32) -> Result<OpenAuditLog, Exit> {
        let config = options.audit.config(node);
        let name = match &config.destination {
            Destination::File(path) => path.display().to_string(),
            Destination::StandardError => "stderr".to_owned(),
        };
        let log = Arc::new(Log::open(config).map_err(|error| {
            Exit::new(Code::Usage, format!("could not open the audit log {name}: {error}"))
        })?);
        Ok(OpenAuditLog { maintenance: runtime::spawn(maintain(Arc::clone(&log))), log })
    }
}

async fn maintain(log: Arc<Log>) {
    loop {
        runtime::ticks::next(MAINTENANCE_INTERVAL).await;
        if log.has_started() {
            let log = Arc::clone(&log);
            drop(runtime::spawn_blocking(move || log.maintain()).await);
        }
    }
}

impl Drop for OpenAuditLog {
    fn drop(&mut self) {
        self.maintenance.abort();
        self.log.stop();
    }
}
