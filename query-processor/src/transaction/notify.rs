//! Buffers NOTIFY as writes of the transaction, so that a rollback discards it.

use std::collections::HashSet;

use bytes::{BufMut, Bytes, BytesMut};
use protocol::key::{NOTIFICATION_TABLE, PRIMARY_INDEX, prefix};
use protocol::transaction::Write;
use types::{Oid, SqlResult};

use crate::services::Services;
use crate::services::notifications::{new_key, put_text};
use crate::transaction::Transaction;

/// Buffers a notification as a write, which a failed statement or a rollback to a savepoint
/// discards.
pub fn gather(
    services: &Services,
    transaction: &Transaction,
    channel: &str,
    payload: &str,
) -> SqlResult<()> {
    let mut value = BytesMut::new();
    put_text(&mut value, channel);
    put_text(&mut value, payload);
    let (key, value) = (new_key(services), Some(value.freeze()));
    transaction.write(Write { key, value, class: None })
}

/// Replaces the buffered notifications with one row that contains each distinct notification once.
/// Returns the row's key, or `None` if there were no notifications.
pub fn fold(
    services: &Services,
    transaction: &Transaction,
    process_id: i32,
    database: Oid,
) -> SqlResult<Option<Bytes>> {
    let gathered = transaction.take_written(&prefix(NOTIFICATION_TABLE, PRIMARY_INDEX));
    if gathered.is_empty() {
        return Ok(None);
    }
    let mut row = BytesMut::new();
    row.put_slice(transaction.id(services.clock.now().latest).0.as_bytes());
    row.put_i32(process_id);
    row.put_u32(database);
    let mut seen = HashSet::new();
    for one in gathered.iter().filter(|one| seen.insert(Bytes::clone(one))) {
        row.put_slice(one);
    }
    let key = new_key(services);
    let value = Some(row.freeze());
    transaction.write(Write { key: key.clone(), value, class: None })?;
    transaction.finish_statement();
    Ok(Some(key))
}
