//! The background job that keeps the leases of replication slots, and drops or invalidates slots.

use std::sync::Arc;
use std::time::Duration;

use catalog::BOOTSTRAP_DATABASE;
use change_feed::record::Slot;
use change_feed::sweep::Sweep;
use types::SqlResult;

use crate::logical::slots::{lineage, update};
use crate::services::Services;

const INTERVAL: Duration = Duration::from_millis(500);

pub fn start(services: &Arc<Services>) {
    let weak = Arc::downgrade(services);
    services.spawn(async move {
        loop {
            runtime::ticks::next(INTERVAL).await;
            let Some(services) = weak.upgrade() else { return };
            if let Err(error) = round(&services).await {
                tracing::debug!(%error, "could not maintain the replication slots");
            }
        }
    });
}

async fn round(services: &Services) -> SqlResult<()> {
    let Some(limits) = services.node.slot_limits() else { return Ok(()) };
    if services.node.is_standby() {
        // The slots are copies of the primary's.
        return Ok(());
    }
    let tau = services.storage.watermark();
    let slots = Slot::read_all(&*services.storage, tau)?;
    let sweep = Sweep {
        node: services.node.number(),
        now: services.clock.now().latest,
        lease: services.config.advisory_lock_lease,
        limits,
        lineage: lineage(services)?,
        is_alive: &|process_id| services.registry.contains(process_id),
    };
    let mut updates = Vec::new();
    for slot in slots {
        let has_database = slot.database == BOOTSTRAP_DATABASE
            || services.read_row(&catalog::descriptor_key(slot.database), tau)?.is_some();
        if !has_database || sweep.apply(slot.clone()).as_ref() != Some(&slot) {
            updates.push(sweep_one(services, &sweep, slot, has_database));
        }
    }
    // The updates run concurrently, so that a slow one does not let the other leases expire.
    futures::future::join_all(updates).await.into_iter().collect()
}

async fn sweep_one(
    services: &Services,
    sweep: &Sweep<'_>,
    seen: Slot,
    has_database: bool,
) -> SqlResult<()> {
    let change = |slot: Option<Slot>| {
        let slot = slot.filter(|slot| has_database || slot.database != seen.database);
        Ok(slot.and_then(|slot| sweep.apply(slot)))
    };
    let after = update(services, &seen.name, change).await?;
    if let (None, Some(cause)) = (seen.invalidation, after.and_then(|slot| slot.invalidation)) {
        tracing::warn!(slot = seen.name, "invalidated a replication slot: {}", cause.reason());
    }
    Ok(())
}
