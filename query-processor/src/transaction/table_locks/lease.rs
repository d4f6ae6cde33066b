//! A transaction's [DDL lease](coordination::barriers), with the index ids that are reserved with it.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

use catalog::Relation;
use coordination::barriers::{self, LeaseHolder, Reservation, Taken, Validation};
use parking_lot::{Mutex, MutexGuard};
use protocol::transaction::Write;
use protocol::{TableId, Timestamp};
use types::{Oid, SqlResult};

use crate::services::Services;
use crate::statistics::activity::LiveSession;
use crate::transaction::index_ids::ReservedIds;

/// Dropping this value releases the lease in the background.
pub struct Lease {
    lease: barriers::Lease,
    index_ids: Arc<Mutex<ReservedIds>>,
}

impl Deref for Lease {
    type Target = barriers::Lease;

    fn deref(&self) -> &barriers::Lease {
        &self.lease
    }
}

struct Holder {
    services: Arc<Services>,
    session: Option<Arc<LiveSession>>,
    /// When the session's state had last changed at the previous renewal.
    state_changed_at: i64,
    deadline: Instant,
    index_ids: Arc<Mutex<ReservedIds>>,
}

impl LeaseHolder for Holder {
    fn is_running(&mut self) -> bool {
        let is_running = self.session.as_ref().is_none_or(|session| {
            let activity = session.shown();
            let before = std::mem::replace(&mut self.state_changed_at, activity.state_changed_at);
            (activity.state == "active" || activity.state_changed_at != before)
                && self.services.shared.locks.blockers_of(activity.process_id).is_empty()
        });
        is_running && Instant::now() < self.deadline
    }

    fn give_back(&self, tau: Timestamp, writes: &mut Vec<Write>) -> SqlResult<()> {
        self.index_ids.lock().give_back(&self.services, tau, writes)
    }
}

struct IndexIds<'a> {
    services: &'a Services,
    tables: &'a [&'a Relation],
    lease: &'a Lease,
}

impl Reservation for IndexIds<'_> {
    type Reserved = ReservedIds;

    fn choose(&self, tau: Timestamp, writes: &mut Vec<Write>) -> SqlResult<ReservedIds> {
        ReservedIds::choose(self.services, self.tables, tau, writes)
    }

    fn keep(&self, reserved: ReservedIds) {
        self.lease.index_ids().extend(reserved);
    }
}

impl Lease {
    /// Creates a lease that covers no tables yet, and renews it until `deadline`. If `session` is
    /// given, the lease is renewed only while that session makes progress.
    pub fn new(
        services: &Arc<Services>,
        database: Oid,
        session: Option<Arc<LiveSession>>,
        deadline: Instant,
    ) -> Lease {
        let (index_ids, time) = (Arc::default(), services.config.table_lock_lease);
        let holder = Holder {
            services: Arc::clone(services),
            session,
            state_changed_at: 0,
            deadline,
            index_ids: Arc::clone(&index_ids),
        };
        Lease { lease: barriers::Lease::new(services.clone(), database, time, holder), index_ids }
    }

    pub fn index_ids(&self) -> MutexGuard<'_, ReservedIds> {
        self.index_ids.lock()
    }

    /// Like [`barriers::Lease::try_take`]. It also reserves index ids of `tables`.
    pub async fn try_take_reserving(
        &self,
        services: &Services,
        ids: &BTreeSet<TableId>,
        validation: Option<Validation<'_>>,
        tables: &[&Relation],
    ) -> SqlResult<Taken> {
        self.lease.try_take(ids, validation, &IndexIds { services, tables, lease: self }).await
    }
}
