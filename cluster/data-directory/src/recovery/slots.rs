//! Drops the logical replication slots after a recovery that may have lost commits. Their consumers
//! may have received those commits, and must not continue as if the cluster still had them.

use protocol::key::{PRIMARY_INDEX, SLOT_TABLE, prefix};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::transaction::{ConflictClass, Write};

pub fn deletions(storage: &dyn ReadStorage) -> Result<Vec<Write>, ReadError> {
    let mut cursor = storage.scan(ScanRequest {
        start: prefix(SLOT_TABLE, PRIMARY_INDEX).to_vec().into(),
        end: prefix(SLOT_TABLE, PRIMARY_INDEX + 1).to_vec().into(),
        tau: storage.watermark(),
        direction: Direction::Ascending,
        filter: None,
        limit: None,
    })?;
    let (mut rows, class) = (Vec::new(), Some(ConflictClass::Exclusive));
    while cursor.next_batch(&mut rows, 64)? {}
    Ok(rows.into_iter().map(|row| Write { key: row.key, value: None, class }).collect())
}
