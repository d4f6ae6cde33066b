//! How replication between clusters affects a session: writes fail on a standby, and commits pause
//! on a primary whose standbys lag too far.

use std::time::Duration;

use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::governor::Governor;
use crate::services::Services;
use crate::session::block_state::BlockState;

const PAUSE_INTERVAL: Duration = Duration::from_millis(20);
/// Columns of `sys.topology`.
const CLUSTER_ID: usize = 2;
const CLUSTER_ROLE: usize = 3;
const SQL_ADDR: usize = 9;

/// On a standby, adds a hint with the primary's address to a read-only error.
pub fn with_primary_hint(services: &Services, error: &SqlError) -> Option<SqlError> {
    if error.sqlstate() != sqlstate::READ_ONLY_SQL_TRANSACTION || !services.node.is_standby() {
        return None;
    }
    let mut rows = services.node.system_rows("topology")?;
    let text = |row: &[Datum], column: usize| match row.get(column)? {
        Datum::Text(text) => Some(text.to_string()),
        _ => None,
    };
    rows.retain(|row| text(row, CLUSTER_ROLE).as_deref() == Some("primary"));
    let addresses: Vec<String> = rows.iter().filter_map(|row| text(row, SQL_ADDR)).collect();
    let hint = match rows.first().and_then(|row| text(row, CLUSTER_ID)) {
        Some(cluster) => {
            format!("Send writes to the primary, cluster {cluster} at {}.", addresses.join(", "))
        }
        None => {
            "A switchover is in progress. Retry on the new primary; see sys.topology.".to_owned()
        }
    };
    Some(error.clone().hint(hint))
}

/// Waits while all standbys lag by more than the RPO limit. The commit has not been submitted yet,
/// so an interrupt simply aborts the transaction.
pub async fn wait_for_standby(
    services: &Services,
    governor: &Governor,
    block: &BlockState,
) -> SqlResult<()> {
    let age_limit = services.config.transaction_age;
    while services.node.commits_are_paused() {
        governor.check()?;
        if block.get().is_some_and(|block| block.elapsed() >= age_limit) {
            let hint = "Commits are paused: all standbys lag by more than the RPO limit.";
            return Err(errors::transaction_too_old(age_limit).hint(hint));
        }
        tokio::time::sleep(PAUSE_INTERVAL).await;
        services.node.refresh_clock().await;
    }
    Ok(())
}
