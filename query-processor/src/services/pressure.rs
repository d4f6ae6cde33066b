//! The status messages about a node's sessions: overload, statements that wait for a thread, and the
//! transaction that holds back garbage collection.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::services::Services;
use crate::statistics::activity::OpenSnapshot;

/// A younger snapshot is not reported, however short the retention of row versions is.
const LEAST_REPORTED_AGE: Duration = Duration::from_secs(5);

/// The age from which a snapshot or a replication slot is reported to hold back garbage collection.
pub fn reported_age(version_retention: Duration) -> Duration {
    version_retention.max(LEAST_REPORTED_AGE)
}

/// What the status reports about the sessions of one process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pressure {
    short_of_threads: usize,
    is_shedding: bool,
    /// The oldest snapshot, if it holds back garbage collection.
    oldest: Option<OpenSnapshot>,
}

impl Pressure {
    /// `pins_at_begin` says that a transaction retains row versions even before it takes its
    /// snapshot, as it does in a child process.
    pub fn of(services: &Services, pins_at_begin: bool) -> Pressure {
        let oldest = services.activity.oldest_snapshot(pins_at_begin);
        let least = reported_age(services.config.version_retention);
        Pressure {
            short_of_threads: services.admission.short_of_threads(),
            is_shedding: services.admission.overload.is_shedding(),
            oldest: oldest.filter(|oldest| age(services, oldest) >= least),
        }
    }
}

fn age(services: &Services, snapshot: &OpenSnapshot) -> Duration {
    Duration::from_micros(u64::try_from(services.now() - snapshot.since).unwrap_or(0))
}

/// The latest reports of the node's child processes.
fn of_children(services: &Services) -> Vec<Pressure> {
    services.peers.processes().map(|processes| processes.pressure()).unwrap_or_default()
}

/// A warning while the node refuses work. Does not block.
pub fn overload_warning(services: &Services) -> Option<String> {
    let is_shedding = services.admission.overload.is_shedding()
        || of_children(services).iter().any(|one| one.is_shedding);
    let warning = "The node is overloaded, and is shedding load: it refuses some new transactions \
                   and logins. Reduce the load, or add CPUs or nodes.";
    is_shedding.then(|| warning.to_owned())
}

/// A warning if statements wait because the node has no thread for them. Does not block.
pub fn thread_warning(services: &Services) -> Option<String> {
    let in_children: usize = of_children(services).iter().map(|one| one.short_of_threads).sum();
    let waiting = services.admission.short_of_threads() + in_children;
    (waiting > 0).then(|| {
        format!("Statement threads are full: {waiting} statements are waiting. See sys.role_usage.")
    })
}

/// Names the transaction on this node that holds back garbage collection. Does not block.
pub fn snapshot_warning(services: &Services) -> Option<String> {
    let all = of_children(services).into_iter().chain([Pressure::of(services, false)]);
    let oldest = all.filter_map(|pressure| pressure.oldest).min_by_key(|oldest| oldest.since)?;
    let seconds = age(services, &oldest).as_secs();
    let OpenSnapshot { process_id, role, database, .. } = oldest;
    Some(format!(
        "The transaction of pid {process_id} (role {role}, database {database}) holds back garbage \
         collection: its snapshot is {seconds} s old."
    ))
}
