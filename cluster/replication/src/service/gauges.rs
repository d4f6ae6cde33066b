//! The replication gauges, which are derived from the [`Status`].

use std::collections::BTreeSet;

use parking_lot::Mutex;
use topology::ClusterRole;

use super::Status;

#[derive(Default)]
pub(super) struct Gauges {
    /// The standbys for which gauges have been created.
    shown_standbys: Mutex<BTreeSet<String>>,
}

impl Gauges {
    pub fn set(&self, status: &Status) {
        metrics::gauge!("quorate_replication_epoch").set(status.epoch as f64);
        for role in ClusterRole::ALL {
            metrics::gauge!("quorate_replication_role", "role" => role.name())
                .set(f64::from(role == status.role));
        }
        // If the lag is unknown and the standby has an error, such as a divergence, report an
        // infinite lag. A lag of zero would make the standby look up to date.
        let no_lag = if status.role == ClusterRole::Standby && status.error.is_some() {
            f64::INFINITY
        } else {
            0.0
        };
        metrics::gauge!("quorate_replication_lag_seconds")
            .set(status.lag_seconds.unwrap_or(no_lag));
        metrics::gauge!("quorate_replication_commits_paused").set(f64::from(status.commits_paused));
        let mut shown = self.shown_standbys.lock();
        shown.extend(status.standbys.iter().map(|standby| standby.cluster_id.clone()));
        for cluster in shown.iter() {
            // A gauge cannot be removed, so a cluster that is no longer a standby gets NaN.
            let standby = status.standbys.iter().find(|standby| standby.cluster_id == *cluster);
            metrics::gauge!("quorate_replication_standby_lag_seconds", "cluster" => cluster.clone())
                .set(standby.and_then(|standby| standby.lag_seconds).unwrap_or(f64::NAN));
            metrics::gauge!("quorate_replication_standby_connected", "cluster" => cluster.clone())
                .set(standby.map_or(f64::NAN, |standby| f64::from(standby.connected)));
        }
    }
}
