//! Counts the advisory locks of this node's sessions by role, and limits them. A state machine
//! without I/O.
//!
//! A lock counts once for each session that holds it or waits for it. A role without a limit of its
//! own may take a lock while it has fewer than are still free, so alone it gets half of them.

use std::collections::HashMap;

use coordination::advisory::LockName;
use locks::advisory::{Counts, Scope};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::services::advisory::LockRequest;

/// The number of locks that the roles of a node share.
const MAXIMUM_LOCKS: usize = 200_000;
/// A role may have this many locks even if others have used up `MAXIMUM_LOCKS`.
const ASSURED_LOCKS: usize = 64;

/// The role that a lock counts against, and its `quorate.max_advisory_locks`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Quota {
    pub role: Oid,
    pub limit: Option<usize>,
}

struct SessionLocks {
    role: Oid,
    locks: HashMap<LockName, Counts>,
}

#[derive(Default)]
pub(super) struct Quotas {
    sessions: HashMap<i32, SessionLocks>,
    roles: HashMap<Oid, usize>,
    total: usize,
}

impl Quotas {
    fn check_room(&self, Quota { role, limit }: Quota) -> SqlResult<()> {
        let held = self.roles.get(&role).copied().unwrap_or(0);
        let free = MAXIMUM_LOCKS.saturating_sub(self.total);
        let hint = match limit {
            Some(limit) if held >= limit => {
                format!("quorate.max_advisory_locks allows this role {limit} advisory locks.")
            }
            _ if held < ASSURED_LOCKS => return Ok(()),
            Some(_) if free > 0 => return Ok(()),
            None if held < free => return Ok(()),
            _ => format!("This role has {held} of the node's {MAXIMUM_LOCKS} advisory locks."),
        };
        Err(SqlError::new(sqlstate::OUT_OF_MEMORY, "out of shared memory").hint(hint))
    }

    /// Counts one acquisition before it is attempted, or fails with 53200.
    pub fn add(&mut self, wanted: &LockRequest, scope: Scope) -> SqlResult<()> {
        let (name, role) = (wanted.name(), wanted.quota.role);
        let known = self.sessions.get(&wanted.process_id);
        let is_new = known.is_none_or(|session| !session.locks.contains_key(&name));
        if is_new {
            self.check_room(wanted.quota)?;
        }
        let session = (self.sessions.entry(wanted.process_id))
            .or_insert_with(|| SessionLocks { role, locks: HashMap::new() });
        *session.locks.entry(name).or_default().in_scope(scope) += 1;
        *self.roles.entry(session.role).or_default() += usize::from(is_new);
        self.total += usize::from(is_new);
        Ok(())
    }

    /// Applies `release` to a session's locks, and uncounts those that it removes.
    fn shrink(&mut self, process_id: i32, release: impl FnOnce(&mut HashMap<LockName, Counts>)) {
        let Some(session) = self.sessions.get_mut(&process_id) else { return };
        let (role, before) = (session.role, session.locks.len());
        release(&mut session.locks);
        let released = before - session.locks.len();
        if session.locks.is_empty() {
            self.sessions.remove(&process_id);
        }
        self.total -= released;
        let held = self.roles.get_mut(&role).expect("a role with locks is counted");
        *held -= released;
        if *held == 0 {
            self.roles.remove(&role);
        }
    }

    /// Uncounts one acquisition, which was released or has failed.
    pub fn remove(&mut self, wanted: &LockRequest, scope: Scope) {
        self.shrink(wanted.process_id, |locks| {
            let Some(counts) = locks.get_mut(&wanted.name()) else { return };
            let count = counts.in_scope(scope);
            *count = count.saturating_sub(1);
            if counts.is_zero() {
                locks.remove(&wanted.name());
            }
        });
    }

    /// Uncounts all of a session's acquisitions in these scopes.
    pub fn remove_scopes(&mut self, process_id: i32, scopes: &[Scope]) {
        self.shrink(process_id, |locks| {
            locks.retain(|_, counts| {
                scopes.iter().for_each(|scope| *counts.in_scope(*scope) = 0);
                !counts.is_zero()
            });
        });
    }

    pub fn by_role(&self) -> Vec<(Oid, usize)> {
        self.roles.iter().map(|(role, held)| (*role, *held)).collect()
    }
}

#[cfg(test)]
mod tests {
    use catalog::AdvisoryKey;

    use super::*;
    use crate::services::advisory::{ALL_SCOPES, Mode};

    /// Takes locks in a session until one is refused, and returns their number.
    fn fill(quotas: &mut Quotas, process_id: i32, quota: Quota) -> usize {
        let wanted = |object| {
            let key = AdvisoryKey { class: 0, object, part: 1 };
            LockRequest { process_id, database: 5, key, mode: Mode::Shared, quota }
        };
        (0..).take_while(|object| quotas.add(&wanted(*object), Scope::Session).is_ok()).count()
    }

    #[test]
    fn role_that_takes_all_the_locks_it_can_leaves_some_to_others() {
        let mut quotas = Quotas::default();
        let default = |role| Quota { role, limit: None };
        assert_eq!(fill(&mut quotas, 1, default(1)), MAXIMUM_LOCKS / 2);
        assert_eq!(fill(&mut quotas, 2, default(1)), 0);
        assert_eq!(fill(&mut quotas, 3, Quota { role: 2, limit: Some(3) }), 3);
        fill(&mut quotas, 4, Quota { role: 3, limit: Some(usize::MAX) });
        assert_eq!(fill(&mut quotas, 5, default(4)), ASSURED_LOCKS);
        (1..=5).for_each(|process_id| quotas.remove_scopes(process_id, ALL_SCOPES));
        assert_eq!((quotas.total, quotas.by_role()), (0, Vec::new()));
    }
}
