//! `SET TRANSACTION SNAPSHOT`: imports the snapshot that `pg_export_snapshot()` has named, on any node.

use types::{SqlError, SqlResult, sqlstate};

use crate::services::snapshots::{Age, parse_snapshot_name};
use crate::session::Session;
use crate::statements::{Answer, tag};

impl Session {
    pub async fn import_snapshot(&mut self, name: &str) -> SqlResult<Answer> {
        let is_repeatable = |level: &str| matches!(level, "repeatable read" | "serializable");
        self.ensure_block();
        let repeats = self.cell.with_settings(|settings| {
            settings.get("transaction_isolation").is_some_and(is_repeatable)
        });
        let now = self.services.clock.now().latest.max(self.services.storage.watermark());
        let block = self.ensure_block();
        if block.transaction.is_some() || !block.savepoints.is_empty() {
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
        block.age = Age::At(tau);
        // Taking the snapshot pins it, so the exporting transaction may end.
        self.environment().await?.transaction.fix_snapshot();
        tag("SET")
    }
}
