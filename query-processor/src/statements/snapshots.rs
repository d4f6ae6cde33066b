//! `SET TRANSACTION SNAPSHOT`: imports a snapshot by the name that `pg_export_snapshot()` returned.
//! The snapshot may have been exported on any node.

use commit::snapshots::{Age, parse_snapshot_name};
use types::{SqlError, SqlResult, sqlstate};

use crate::session::Session;
use crate::session::snapshot::statement_environment;
use crate::statements::{UtilityResult, tag};

pub async fn import_snapshot(session: &mut Session, name: &str) -> SqlResult<UtilityResult> {
    let is_repeatable = |level: &str| matches!(level, "repeatable read" | "serializable");
    session.ensure_block();
    let repeats = session
        .cell
        .with_settings(|settings| settings.get("transaction_isolation").is_some_and(is_repeatable));
    let now = session.services.clock.now().latest.max(session.services.storage.watermark());
    let block = session.ensure_block();
    if block.transaction().is_some() || block.savepoint_depth() > 0 {
        let message = "SET TRANSACTION SNAPSHOT must be called before any query";
        return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message));
    }
    if !repeats {
        let message = "a snapshot-importing transaction must have isolation level SERIALIZABLE or REPEATABLE READ";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    let Some(tau) = parse_snapshot_name(name, now) else {
        let message = format!("invalid snapshot identifier: \"{name}\"");
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    };
    block.set_age(Age::At(tau));
    // Take the snapshot now. That pins its row versions in storage, so the exporting transaction is
    // free to end.
    statement_environment(session).await?;
    tag("SET")
}
