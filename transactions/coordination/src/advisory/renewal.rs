//! Keeps the node's lease while sessions depend on it. A node that cannot renew its lease terminates
//! those sessions before other nodes may revoke the lease.

use std::sync::{Arc, Weak};
use std::time::Duration;

use types::{SqlError, SqlResult};

use crate::advisory::cluster::ClusterLocks;
use crate::advisory::lease::{self, Lease};
use crate::lock_rows::Host;

const LONGEST_RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// Terminates a session whose locks are lost or in an unknown state. That releases any locks that
/// it still holds.
pub fn terminate(host: &dyn Host, process_id: i32, error: &SqlError) {
    tracing::warn!(process_id, %error, "terminating a session that holds advisory locks");
    host.terminate(process_id);
}

impl ClusterLocks {
    fn renewal_interval(&self) -> Duration {
        (self.lease_time / 5).min(LONGEST_RENEWAL_INTERVAL)
    }

    /// A lease under which a session may register.
    pub(super) async fn usable_lease(&self, host: &dyn Host) -> SqlResult<Lease> {
        self.lease_valid_for(host, self.renewal_interval() * 2).await
    }

    fn lease_after(&self, host: &dyn Host, time: Duration) -> Option<Lease> {
        let then = host.clock().now().latest.plus_nanos(time.as_nanos() as u64);
        self.sessions.lock().valid_lease(then)
    }

    /// Returns a lease that is valid for at least `time` from now. Renews or replaces the current
    /// lease if necessary.
    async fn lease_valid_for(&self, host: &dyn Host, time: Duration) -> SqlResult<Lease> {
        if let Some(lease) = self.lease_after(host, time) {
            return Ok(lease);
        }
        let _renewing = self.renewing.lock().await;
        if let Some(lease) = self.lease_after(host, time) {
            return Ok(lease);
        }
        let current = self.lease_after(host, Duration::ZERO);
        let lease = Lease::renew(host, current, self.lease_time).await?;
        self.sessions.lock().renewed(lease);
        Ok(lease)
    }

    fn terminate_lost(&self, host: &dyn Host) {
        let lost = self.sessions.lock().lost(host.clock().now().latest);
        lost.into_iter().for_each(|process_id| terminate(host, process_id, &lease::lost()));
    }

    /// Makes one attempt to renew the lease, and terminates the sessions whose locks are lost.
    /// Returns `false` if no session needs the lease any more.
    async fn renew(&self, host: &dyn Host) -> bool {
        if !self.sessions.lock().keeps_renewer() {
            return false;
        }
        let mut renewal = std::pin::pin!(self.lease_valid_for(host, self.lease_time));
        loop {
            self.terminate_lost(host);
            // The loop also ends if the renewal fails. The next call of `renew` tries again.
            if tokio::time::timeout(self.renewal_interval() / 4, &mut renewal).await.is_ok() {
                self.terminate_lost(host);
                return true;
            }
        }
    }

    /// Starts the task that renews the lease.
    pub(super) fn keep_lease(self: &Arc<Self>, host: &dyn Host) {
        let (this, interval): (Weak<Self>, _) = (Arc::downgrade(self), self.renewal_interval());
        host.spawn(Box::pin(async move {
            loop {
                tokio::time::sleep(interval).await;
                let Some(this) = this.upgrade() else { return };
                let Ok(host) = this.host() else { return };
                if !this.renew(&*host).await {
                    return;
                }
            }
        }));
    }
}
