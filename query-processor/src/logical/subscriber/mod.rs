//! Runs subscriptions: copies a publisher's tables, then applies its transactions exactly once.
//!
//! Every SQL node of the primary watches every subscription. One of them claims it for a *term*,
//! and reports its status every second. Another node takes over when the reports stop.
//!
//! # Rules
//!
//! 1. A commit of rows also writes the subscription's position, or the state of the copied table.
//! 2. A claim writes a new term into the position. Every commit of a worker fails if the term or the
//!    subscription's descriptor has changed, so at most one worker has any effect.
//! 3. Only a committed position is confirmed to the publisher. A slot that is past the position has
//!    lost transactions, which is an error.
//! 4. The position does not advance while a table waits for its copy. Each table is copied at a
//!    snapshot of its own, and then receives only the transactions that committed after it.
//! 5. Any failure, also a commit with an unknown outcome, ends the term. The next term starts from
//!    the stored position.
//!
//! # A crash
//!
//! A node commits the transactions up to 0/900 and is killed before it confirms them. The slot is
//! still at 0/800. Ten seconds later another node claims the subscription, reads 0/900, and asks
//! the publisher for what follows.
//!
//! # Decisions
//!
//! Because of rules 1 and 2, no lease has to be correct. The cost is that every failure, even a
//! conflict, reconnects and makes the publisher decode again.
//!
//! Rule 4 lets an interrupted copy keep its finished tables, but a table that a refresh adds delays
//! the changes of all others. One exported snapshot would be lost with its connection, and a
//! catch-up worker for each table would need a permanent slot and a position.

mod apply;
mod changes;
mod copy;
mod mapping;
mod stream;
mod term;
mod worker;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use catalog::subscriptions::{Status, Subscription};
use pg_client::conninfo::Conninfo;
use protocol::key::SystemIndex;
use types::{Oid, SqlResult};

use self::worker::Retry;
use crate::logical::subscription_rows::{self as rows, StoredConnection};
use crate::services::Services;

/// How often a node looks for new subscriptions, and updates their metrics.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(500);
/// How often a node checks whether a subscription has changed or needs a worker.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A subscription whose status does not change for this long is taken over.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
struct SubscriptionId {
    database: Oid,
    oid: Oid,
}

/// Starts this node's part in running subscriptions. It ends when `services` is dropped.
pub fn start(services: &Arc<Services>) {
    let weak = Arc::downgrade(services);
    services.spawn(async move {
        let mut discovery = Discovery::default();
        while let Some(services) = weak.upgrade() {
            if let Err(error) = discovery.round(&services) {
                tracing::debug!(%error, "cannot read the subscriptions");
            }
            drop(services);
            runtime::ticks::next(DISCOVERY_INTERVAL).await;
        }
    });
}

/// The name and the `sslrootcert` of each subscription that has one. Every node that may run the
/// subscription needs that file.
pub fn ca_files(services: &Services) -> SqlResult<Vec<(String, PathBuf)>> {
    let (start, mut files) = (SystemIndex::SubscriptionConnections.prefix().to_vec(), Vec::new());
    for row in services.rows_with_prefix(start, services.storage.watermark())? {
        let StoredConnection { database, text } = rows::decode(&row.value)?;
        let file = Conninfo::parse_stored(&text).ok().and_then(|info| info.ca_file);
        let Some(file) = file.filter(|file| !pg_client::tls::is_system(file)) else { continue };
        let catalog = services.latest_catalog(database)?;
        let found = catalog.own_database().zip(catalog.subscription(rows::last_oid(&row.key)));
        files
            .extend(found.map(|(database, own)| (format!("{}.{}", database.name, own.name), file)));
    }
    Ok(files)
}

#[derive(Default)]
struct Discovery {
    /// The task that watches a subscription holds the only strong reference.
    watched: HashMap<Oid, Weak<()>>,
    /// The database and subscription names that have gauges.
    labels: HashSet<(String, String)>,
}

impl Discovery {
    fn round(&mut self, services: &Arc<Services>) -> SqlResult<()> {
        self.watched.retain(|_, task| task.strong_count() > 0);
        let start = SystemIndex::SubscriptionConnections.prefix().to_vec();
        let mut labels = HashSet::new();
        for row in services.rows_with_prefix(start, services.storage.watermark())? {
            let database = rows::decode::<StoredConnection>(&row.value)?.database;
            let id = SubscriptionId { database, oid: rows::last_oid(&row.key) };
            let Some((subscription, status)) = observe(services, id)? else { continue };
            let catalog = services.latest_catalog(database)?;
            let database = catalog.own_database().map(|database| database.name.clone());
            let label = (database.unwrap_or_default(), subscription.name.clone());
            set_gauges(&label, status.lag(services.now()).unwrap_or(0), status.failure.is_some());
            labels.insert(label);
            self.watched.entry(id.oid).or_insert_with(|| {
                let (alive, weak) = (Arc::new(()), Arc::downgrade(services));
                let task = Arc::downgrade(&alive);
                services.spawn(async move {
                    watch(weak, id).await;
                    drop(alive);
                });
                task
            });
        }
        self.labels.difference(&labels).for_each(|gone| set_gauges(gone, 0, false));
        self.labels = labels;
        Ok(())
    }
}

fn set_gauges((database, name): &(String, String), lag_micros: i64, has_failed: bool) {
    let labels = [("database", database.clone()), ("subscription", name.clone())];
    metrics::gauge!("quorate_subscription_lag_seconds", &labels).set(lag_micros as f64 / 1e6);
    metrics::gauge!("quorate_subscription_failed", &labels).set(u8::from(has_failed));
}

/// The subscription as this node has applied it. `None` if it is dropped, and on a standby.
fn observe(
    services: &Services,
    id: SubscriptionId,
) -> SqlResult<Option<(Arc<Subscription>, Status)>> {
    let catalog = services.latest_catalog(id.database)?;
    let subscription = catalog.subscription(id.oid).filter(|_| !services.node.is_standby());
    let Some(subscription) = subscription else { return Ok(None) };
    let status = services.read_row(&rows::status_key(id.oid), services.storage.watermark())?;
    Ok(Some((Arc::clone(subscription), rows::decode_or_default(status)?)))
}

/// Runs the subscription whenever it is enabled and no other node does.
async fn watch(services: Weak<Services>, id: SubscriptionId) {
    let (mut seen, mut seen_at) = (Status::default(), Instant::now());
    let (mut retry, mut ended_at) = (Retry::default(), Instant::now());
    while let Some(services) = services.upgrade() {
        let Ok(Some((subscription, status))) = observe(&services, id) else { return };
        if status != seen {
            (seen, seen_at) = (status, Instant::now());
        }
        let is_new = seen.reported_at == 0 || seen.revision != subscription.revision;
        let is_due = match seen.node == services.node.number() {
            true => ended_at.elapsed() >= retry.after,
            false => seen_at.elapsed() >= TAKEOVER_TIMEOUT,
        };
        if subscription.enabled && (is_new || is_due) {
            retry = worker::run(&services, id, &seen, retry).await;
            ended_at = Instant::now();
        }
        drop(services);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
