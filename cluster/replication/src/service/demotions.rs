//! Tells the node when its cluster stops being the primary.

use std::sync::Arc;

use tokio::sync::watch;

use crate::store::Record;

/// The epoch in which the cluster accepts writes; `None` if it is read-only. Each switchover or
/// failover starts a new epoch. A cluster without stored replication state has never had a standby,
/// and is in epoch 1.
fn writable_epoch(record: Option<&Record>) -> Option<u64> {
    record
        .map_or(Some(1), |record| record.state.is_writable().then(|| record.state.timeline().epoch))
}

/// Returns the task that calls `react` when this cluster stops being the primary. The current
/// replication record is read before the task starts, so that a demotion before its first poll is
/// not missed.
pub(super) fn watch_for_demotions<F>(
    mut records: watch::Receiver<Option<Arc<Record>>>,
    react: F,
) -> impl Future<Output = ()> + use<F>
where
    F: Fn() + Send + Sync + 'static,
{
    let react = Arc::new(react);
    let mut before = writable_epoch(records.borrow_and_update().as_deref());
    async move {
        while records.changed().await.is_ok() {
            let now = writable_epoch(records.borrow_and_update().as_deref());
            if before.is_some() && now != before {
                let react = Arc::clone(&react);
                if let Err(error) = runtime::spawn_blocking(move || react()).await {
                    tracing::error!(%error, "could not end the sessions of the former primary");
                }
            }
            before = now;
        }
    }
}
