//! Runs several query processors at once, and scales their number with the number of sessions.
//!
//! Each query processor has its own [`Supervisor`]. A new session goes to the running query
//! processor with the fewest sessions. When a query processor is drained, each of its sessions moves
//! to another one at a transaction boundary.

use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use session::{QueryProcessor, Route};
use tokio::time::Instant;

use crate::config::SupervisorConfig;
use crate::service::{Factory, ProcessorStatus, Supervisor};

/// The fleet starts another query processor when the average number of sessions per query processor
/// exceeds this.
const SESSIONS_EACH: usize = 64;
/// How often the sessions are counted.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the fleet must have a spare query processor before it removes one. A processor is spare
/// if the others have enough capacity for all sessions.
const SHRINKS_AFTER: Duration = Duration::from_secs(60);

/// The query processors of a node. The gateway picks one for each session through the [`Route`]
/// trait.
pub struct Fleet {
    members: ArcSwap<Vec<Arc<Supervisor>>>,
    factory: Factory,
    config: SupervisorConfig,
}

impl Fleet {
    /// Starts the minimum number of query processors, and waits until they are ready. Must be
    /// called inside a tokio runtime.
    ///
    /// # Panics
    /// If `size` is empty or starts at zero.
    pub async fn start(
        factory: Factory,
        config: SupervisorConfig,
        size: RangeInclusive<usize>,
    ) -> Result<Arc<Fleet>, String> {
        assert!(*size.start() > 0 && !size.is_empty(), "sessions need a query processor");
        let mut members = Vec::new();
        for _ in 0..*size.start() {
            members.push(Supervisor::start(Arc::clone(&factory), config.clone()).await?);
        }
        let fleet = Arc::new(Fleet { members: ArcSwap::from_pointee(members), factory, config });
        if size.start() < size.end() {
            tokio::spawn(autoscale(Arc::downgrade(&fleet), size));
        }
        Ok(fleet)
    }

    /// Replaces all serving query processors now, regardless of their age.
    pub fn recycle(&self) {
        self.members.load().iter().for_each(|member| member.recycle());
    }

    /// The serving query processors, followed by the draining ones.
    pub fn views(&self) -> Vec<ProcessorStatus> {
        let mut all: Vec<ProcessorStatus> =
            self.members.load().iter().flat_map(|member| member.views()).collect();
        all.sort_by_key(|one| !one.is_serving);
        all
    }

    /// Whether a new session would find a running query processor.
    pub fn can_serve(&self) -> bool {
        self.members.load().iter().any(|member| member.can_serve())
    }

    fn sessions(&self) -> usize {
        self.members.load().iter().map(|member| member.sessions()).sum()
    }

    async fn grow(&self) {
        match Supervisor::start(Arc::clone(&self.factory), self.config.clone()).await {
            Ok(member) => {
                let mut members = (**self.members.load()).clone();
                members.push(member);
                self.members.store(Arc::new(members));
            }
            Err(reason) => tracing::error!(reason, "could not start an additional query processor"),
        }
    }

    fn shrink(&self) {
        let mut members = (**self.members.load()).clone();
        if let Some(leaving) = members.pop() {
            // Stop routing sessions to the leaving query processor before draining it.
            self.members.store(Arc::new(members));
            tokio::spawn(leaving.shut_down());
        }
    }
}

impl Route for Fleet {
    fn current(&self) -> Arc<dyn QueryProcessor> {
        let members = self.members.load();
        let emptiest = match &members[..] {
            [only] => only,
            several => {
                let load = |member: &&Arc<Supervisor>| (!member.can_serve(), member.sessions());
                several.iter().min_by_key(load).expect("at least one exists")
            }
        };
        emptiest.current()
    }

    fn crashed(&self, processor: &Arc<dyn QueryProcessor>) {
        if let Some(member) = self.members.load().iter().find(|member| member.manages(processor)) {
            member.crashed(processor);
        }
    }
}

/// Periodically grows or shrinks the fleet to fit the number of sessions.
async fn autoscale(fleet: Weak<Fleet>, size: RangeInclusive<usize>) {
    let mut idle_since: Option<Instant> = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(fleet) = fleet.upgrade() else { return };
        let (count, sessions) = (fleet.members.load().len(), fleet.sessions());
        if count < *size.end() && sessions > count * SESSIONS_EACH {
            idle_since = None;
            fleet.grow().await;
        } else if count > *size.start() && sessions <= (count - 1) * SESSIONS_EACH {
            let since = *idle_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= SHRINKS_AFTER {
                idle_since = None;
                fleet.shrink();
            }
        } else {
            idle_since = None;
        }
    }
}

#[cfg(test)]
#[path = "fleet_tests.rs"]
mod tests;
