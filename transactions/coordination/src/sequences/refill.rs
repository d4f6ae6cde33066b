//! Reserves a node's next block of sequence values in the background, so that `nextval` need not wait
//! for a commit.

use std::sync::Arc;

use tokio::sync::oneshot::{self, Receiver};
use types::{SqlError, sqlstate};

use super::counter::reserve;
use super::rows::Stored;
use super::{Host, Sequence};

/// A sequence is refilled only if it has room for this many blocks. Its last values are left to the
/// nodes that need them.
const SPARE_BLOCKS: i64 = 64;

/// Values that are reserved, and the state that their reservation has stored.
pub struct Reserved {
    pub stored: Stored,
    pub first: i64,
    pub count: i64,
}

/// Starts to reserve `size` values. The channel closes without a result if the sequence was set or
/// dropped since it had the state `known`, if it is near its limit, or if the commit fails. `nextval`
/// then reserves values itself when it needs them, and reports any error.
pub fn start(
    host: &dyn Host,
    Sequence { oid, definition, .. }: Sequence<'_>,
    known: Stored,
    size: i64,
) -> Receiver<Reserved> {
    let (sender, receiver) = oneshot::channel();
    if !host.refills() {
        return receiver;
    }
    let (storage, committer) = (Arc::clone(host.storage()), Arc::clone(host.committer()));
    host.spawn(Box::pin(async move {
        let make = |tau| {
            let stored = Stored::read(&*storage, oid, tau)?;
            let (from, spare) = (stored.counter(&definition)?, size.saturating_mul(SPARE_BLOCKS));
            let has_room = reserve(from, &definition, spare).is_some_and(|all| all.1 == spare);
            let Some((first, count, counter)) =
                reserve(from, &definition, size).filter(|_| has_room && stored.continues(&known))
            else {
                let message = "the sequence has changed or is near its limit";
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            };
            let stored = stored.advanced_to(counter);
            Ok((stored.reservation(oid), Reserved { stored, first, count }))
        };
        match committer.run_internal_transaction(make).await {
            // The send fails only if the block was discarded in the meantime.
            Ok(reserved) => drop(sender.send(reserved)),
            Err(error) => tracing::debug!(%error, oid, "did not reserve sequence values ahead"),
        }
    }));
    receiver
}
