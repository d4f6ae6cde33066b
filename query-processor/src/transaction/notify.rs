//! Buffers NOTIFY as writes of the transaction, so that a rollback discards it.

use std::collections::HashSet;

use coordination::notifications::stored::{self, Sender};
use protocol::transaction::Write;
use types::{Oid, SqlResult};

use crate::services::Services;
use crate::transaction::Transaction;

/// Buffers a notification as a write, which a failed statement or a rollback to a savepoint
/// discards.
pub fn gather(
    services: &Services,
    transaction: &Transaction,
    channel: &str,
    payload: &str,
) -> SqlResult<()> {
    let (key, value) = (stored::key(services.new_row_id()), Some(stored::encode(channel, payload)));
    transaction.write(Write { key, value, class: None })
}

/// Replaces the buffered notifications with the writes that send each distinct one once.
pub fn fold(
    services: &Services,
    transaction: &Transaction,
    process_id: i32,
    database: Oid,
) -> SqlResult<()> {
    let gathered = transaction.take_written(&stored::key_prefix());
    if gathered.is_empty() {
        return Ok(());
    }
    let id = transaction.id(services.clock.now().latest);
    let sender = Sender { transaction: id, process_id, database };
    let mut seen = HashSet::new();
    let distinct = gathered.iter().filter(|&one| seen.insert(one));
    for write in stored::writes(services.new_row_id(), sender, distinct) {
        transaction.write(write)?;
    }
    transaction.finish_statement();
    Ok(())
}
