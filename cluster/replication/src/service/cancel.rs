//! Passes cancel requests between clusters.
//!
//! A proxy that balances connections over several clusters cannot read an encrypted cancel request,
//! so it may send the request to the wrong cluster. Process ids are not unique across clusters, so
//! the request is forwarded to all of them. Its secret key matches a session in only one.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use uuid::Uuid;

use super::Replication;
use crate::error::Result;
use crate::wire::{Header, Request};

/// The longest time that a client's cancel request waits for delivery to other clusters.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A cancel request is not forwarded to a cluster from which no status has arrived for this long.
const SILENCE: Duration = Duration::from_secs(10);

/// Delivers a process id and a cancel key to the right node of this cluster.
pub type Canceller = Arc<dyn Fn(i32, Vec<u8>) -> BoxFuture<'static, ()> + Send + Sync>;

/// Forwards a cancel request to the other clusters. The PostgreSQL protocol has no reply to a
/// cancel request, so failures are not reported.
pub(super) async fn forward(service: &Replication, process_id: i32, key: Vec<u8>) {
    let Some(record) = service.record() else { return };
    let mut clusters: Vec<Uuid> = record.others().collect();
    clusters
        .retain(|cluster| service.memory.lock().peers.age(*cluster, service.uptime()) < SILENCE);
    let send = |cluster: Uuid| {
        let request =
            Request::Cancel { header: service.header(cluster), process_id, key: key.clone() };
        let (link, addresses) = (service.link(cluster), service.addresses(cluster));
        let transport = &service.config.transport;
        async move { link.call::<()>(transport, &addresses, &request).await }
    };
    let sent = join_all(clusters.into_iter().map(send));
    drop(tokio::time::timeout(TIMEOUT, sent).await);
}

pub(super) async fn answer(
    service: &Replication,
    header: &Header,
    process_id: i32,
    key: Vec<u8>,
) -> Result<()> {
    service.check_header(header)?;
    if let Some(canceller) = service.canceller.get() {
        canceller(process_id, key).await;
    }
    Ok(())
}
