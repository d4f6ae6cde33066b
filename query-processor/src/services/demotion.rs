//! Ends the sessions that use LISTEN or advisory locks when the cluster is demoted from primary to
//! standby.
//!
//! Notifications and advisory locks are not replicated. A listener on the former primary would
//! receive no notifications, and a lock there could have a second holder on the new primary. The
//! node's main process tracks all listeners and locks, so it also finds sessions that run in child
//! processes.
//!
//! A session that listens or locks during the demotion is not missed. The demotion first changes
//! the cluster's role, then flags all sessions as having seen a demotion, and then reads the
//! listeners and locks. A session first registers as a listener or takes a lock, and then checks
//! the cluster's role and its own flag. So either the demotion sees the session, or the session
//! sees the demotion.

use std::collections::HashSet;

use session::StopReason;
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::services::Services;

impl Services {
    /// Ends the sessions that listen on a channel or use advisory locks. The node calls this when
    /// its cluster has stopped being the primary. This function may block.
    pub fn end_sessions_of_primary(&self) {
        let open = self.registry.note_demotion();
        let locking: HashSet<i32> = self.shared.locks.sessions().into_iter().collect();
        for process_id in open {
            if locking.contains(&process_id)
                || self.shared.notifications.local().is_some_and(|all| all.is_listening(process_id))
            {
                self.registry.stop_by_process(process_id, StopReason::Demotion);
            }
        }
    }

    /// Fails with 25006 on a standby.
    pub(crate) fn require_primary(&self, command: &str) -> SqlResult<()> {
        if !self.node.is_standby() {
            return Ok(());
        }
        let message = format!("cannot execute {command} during recovery");
        Err(SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message))
    }

    /// Ends a listening session if the cluster is now a standby. The check is needed because a
    /// transaction can run LISTEN while the cluster is the primary, and commit after the cluster's
    /// demotion.
    pub(crate) fn check_listener_role(&self, process_id: i32) {
        if self.node.is_standby() {
            self.registry.stop_by_process(process_id, StopReason::Demotion);
        }
    }

    /// Called when a session requests an advisory lock. Ends the session if the cluster was demoted
    /// to a standby while the session was open. Its client may still assume that it is connected to
    /// the primary, where the lock would exclude other clients.
    pub(crate) fn check_lock_role(&self, process_id: i32) -> SqlResult<()> {
        if !(self.node.is_standby() && self.registry.has_seen_demotion(process_id)) {
            return Ok(());
        }
        self.registry.stop_by_process(process_id, StopReason::Demotion);
        Err(errors::stopped(StopReason::Demotion))
    }
}
