//! Counts the memory that sessions keep between statements, by session and by role.
//!
//! Each kept object holds a [`Charge`], so its memory stops counting when it is dropped. Growth fails
//! with 53200:
//!
//! | for | when |
//! | --- | --- |
//! | a role with `quorate.max_role_memory` | it would keep more than that |
//! | other roles, except superusers | their [lasting](Kept::Lasting) memory would exceed three times what is left of the pool |
//! | such a role that keeps 1/8 of the pool | half of the pool is used, and the process's resident memory is above 7/8 of the limit |
//! | a role that keeps 3/4 of the pool | the node is above 7/8 of its memory limit |
//! | a role that keeps 1/8 of the pool, or 1 MiB if all roles together exceed the pool | the node is above its memory limit |
//!
//! Statements fail only above the node's limit, so a role that keeps too much is refused before it
//! harms others. Nothing is evicted, because drivers assume that prepared statements stay.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use limits::shared::Mutex;
use types::{Oid, Severity, SqlError, SqlResult, sqlstate};

use crate::admission::{RoleUsage, UsageByRole};

/// What a session has only one of, such as its unnamed statement, is not counted below this size.
/// Short statements then touch no counter that sessions share.
pub const UNCOUNTED_BYTES: usize = 16 << 10;
/// A role may keep this much even if other roles have used up the pool. A session that keeps less
/// is never ended for it.
const SMALL_BYTES: usize = 1 << 20;
/// A role may keep this many times what is left of the pool.
const SHARE_FACTOR: usize = 3;
/// How often an idle session that keeps much memory checks the node's memory.
const EXCESS_INTERVAL: Duration = Duration::from_secs(1);

/// Rounds down to a multiple of [`UNCOUNTED_BYTES`].
pub fn coarse(bytes: usize) -> usize {
    bytes - bytes % UNCOUNTED_BYTES
}

/// A process's anonymous resident memory, which excludes the mapped binary.
pub(crate) fn resident_bytes(pid: impl Display) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let own = text.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kibibytes: u64 = own.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes * 1_024)
}

/// The allocator's rounding and fragmentation can make resident memory a third larger than the heap.
fn resident_memory_is_short() -> bool {
    let limit = limits::Budget::installed().node_bytes as u64;
    resident_bytes("self").is_some_and(|bytes| bytes > limit / 8 * 7)
}

/// How long memory is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kept {
    /// Until the client frees it.
    Lasting,
    /// Until the transaction ends, or the next statement replaces it.
    Transient,
}

#[derive(Default)]
struct Counts {
    lasting: AtomicUsize,
    transient: AtomicUsize,
}

impl Counts {
    fn of(&self, kept: Kept) -> &AtomicUsize {
        match kept {
            Kept::Lasting => &self.lasting,
            Kept::Transient => &self.transient,
        }
    }

    fn lasting(&self) -> usize {
        self.lasting.load(Ordering::Relaxed)
    }

    fn total(&self) -> usize {
        self.lasting() + self.transient.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
struct RoleEntry {
    counts: Arc<Counts>,
    /// The counts of the role's sessions, by their address.
    sessions: HashMap<usize, Arc<Counts>>,
}

/// The memory that the sessions of a process keep.
pub(super) struct Ledger {
    pool_bytes: usize,
    resident_memory_is_short: fn() -> bool,
    all: Counts,
    roles: Mutex<HashMap<Oid, RoleEntry>>,
}

impl Ledger {
    pub fn new(pool_bytes: usize) -> Ledger {
        Ledger {
            pool_bytes,
            resident_memory_is_short,
            all: Counts::default(),
            roles: Mutex::default(),
        }
    }

    pub fn usage(&self) -> UsageByRole {
        let usage = |(role, entry): (&Oid, &RoleEntry)| {
            let (sessions, memory_bytes) = (entry.sessions.len(), entry.counts.total());
            (*role, RoleUsage { sessions, memory_bytes, ..RoleUsage::default() })
        };
        self.roles.lock().iter().map(usage).collect()
    }

    /// The address of the counts of the session that keeps most.
    fn largest_session(&self) -> Option<usize> {
        let roles = self.roles.lock();
        let sessions = roles.values().flat_map(|entry| &entry.sessions);
        sessions.map(|(address, counts)| (counts.total(), *address)).max().map(|largest| largest.1)
    }
}

/// The memory that one session keeps.
pub struct SessionMemory {
    ledger: Arc<Ledger>,
    role: Oid,
    is_superuser: bool,
    of_role: Arc<Counts>,
    own: Arc<Counts>,
    /// `quorate.max_role_memory`, or 0.
    limit_bytes: AtomicUsize,
    /// The charges of the query strings that statements share, by the string's address.
    texts: Mutex<HashMap<(usize, Kept), Weak<TextCharge>>>,
}

impl SessionMemory {
    pub(super) fn new(ledger: Arc<Ledger>, role: Oid, is_superuser: bool) -> Arc<SessionMemory> {
        let own = Arc::<Counts>::default();
        let of_role = {
            let mut roles = ledger.roles.lock();
            let entry = roles.entry(role).or_default();
            entry.sessions.insert(Arc::as_ptr(&own).addr(), Arc::clone(&own));
            Arc::clone(&entry.counts)
        };
        let (limit_bytes, texts) = (AtomicUsize::new(0), Mutex::default());
        Arc::new(SessionMemory { ledger, role, is_superuser, of_role, own, limit_bytes, texts })
    }

    pub fn role(&self) -> Oid {
        self.role
    }

    pub fn set_limit(&self, bytes: Option<usize>) {
        self.limit_bytes.store(bytes.unwrap_or(0), Ordering::Relaxed);
    }

    pub fn limit(&self) -> Option<usize> {
        Some(self.limit_bytes.load(Ordering::Relaxed)).filter(|limit| *limit > 0)
    }

    /// The charge that all statements of the query string `text` share. A new one has no bytes.
    pub fn text_charge(self: &Arc<Self>, text: &Arc<str>, kept: Kept) -> Arc<TextCharge> {
        let mut texts = self.texts.lock();
        let known = texts.entry((text.as_ptr().addr(), kept)).or_default();
        known.upgrade().unwrap_or_else(|| {
            let charge = Mutex::new(self.charge(kept));
            let new = Arc::new(TextCharge { text: Arc::clone(text), charge });
            *known = Arc::downgrade(&new);
            new
        })
    }

    /// A charge of no bytes.
    pub fn charge(self: &Arc<Self>, kept: Kept) -> Charge {
        Charge { memory: Arc::clone(self), kept, bytes: 0 }
    }

    /// Checks whether a charge may grow from `before` to `after` bytes.
    fn admit(&self, kept: Kept, before: usize, after: usize) -> SqlResult<()> {
        let (growth, pool) = (after - before, self.ledger.pool_bytes);
        let (limit, total) = (self.limit_bytes.load(Ordering::Relaxed), self.of_role.total());
        if limit > 0 && total + growth > limit {
            let limit = limit >> 10;
            return Err(refusal(format!("exceed quorate.max_role_memory ({limit} kB)")));
        }
        if limit == 0 && kept == Kept::Lasting && !self.is_superuser {
            let left = pool.saturating_sub(self.ledger.all.lasting() + growth);
            let wanted = self.of_role.lasting() + growth;
            // Resident memory is read only once for each mebibyte of growth.
            let is_measured = left < pool / 2
                && wanted > pool / 8
                && wanted / SMALL_BYTES != (wanted - growth) / SMALL_BYTES;
            if wanted > left.saturating_mul(SHARE_FACTOR).max(SMALL_BYTES)
                || is_measured && (self.ledger.resident_memory_is_short)()
            {
                return Err(refusal("exceed their share of --max-memory".to_owned()));
            }
        }
        // A single transaction or portal has limits of its own, so only its company counts here.
        let held = if kept == Kept::Transient { total - before } else { total };
        let is_over = || limits::node_bytes() > limits::Budget::installed().node_bytes;
        let is_cause = held > pool / 8 || held > SMALL_BYTES && self.ledger.all.total() > pool;
        if held > pool / 4 * 3 && limits::memory_is_short() || is_cause && is_over() {
            return Err(refusal("leave the node too little of --max-memory".to_owned()));
        }
        Ok(())
    }

    /// Whether [`SessionMemory::in_excess`] can resolve.
    pub fn is_large(&self) -> bool {
        self.own.total() >= SMALL_BYTES
    }

    /// Resolves to a fatal error if the node stays above 9/8 of its memory limit because of what
    /// sessions keep, and this session keeps most.
    pub async fn in_excess(&self) -> SqlError {
        let mut was_in_excess = false;
        loop {
            tokio::time::sleep(EXCESS_INTERVAL).await;
            let limit = limits::Budget::installed().node_bytes;
            let excess = limits::node_bytes().saturating_sub(limit);
            let is_in_excess = excess > limit / 8 && self.ledger.all.total() >= excess - limit / 8;
            if std::mem::replace(&mut was_in_excess, is_in_excess)
                && is_in_excess
                && self.ledger.largest_session() == Some(Arc::as_ptr(&self.own).addr())
            {
                let message = "terminating connection because the node is out of memory";
                let kept = self.own.total() >> 10;
                return SqlError::new(sqlstate::OUT_OF_MEMORY, message)
                    .severity(Severity::Fatal)
                    .detail(format!("The session keeps {kept} kB, more than any other."));
            }
        }
    }
}

fn refusal(consequence: String) -> SqlError {
    SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory")
        .detail(format!("The memory that this role's sessions keep would {consequence}."))
        .hint("Deallocate prepared statements, close cursors or end transactions.")
}

impl Drop for SessionMemory {
    fn drop(&mut self) {
        let mut roles = self.ledger.roles.lock();
        let entry = roles.get_mut(&self.role).expect("a session's role is registered");
        entry.sessions.remove(&Arc::as_ptr(&self.own).addr());
        if entry.sessions.is_empty() {
            roles.remove(&self.role);
        }
    }
}

/// The memory of one kept object. It counts against the session and its role until this is dropped.
pub struct Charge {
    memory: Arc<SessionMemory>,
    kept: Kept,
    bytes: usize,
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size. Growth can fail with 53200; the size then stays as it was.
    pub fn resize(&mut self, bytes: usize) -> SqlResult<()> {
        if bytes > self.bytes {
            self.memory.admit(self.kept, self.bytes, bytes)?;
        }
        self.set(bytes);
        Ok(())
    }

    /// Changes the size regardless of all limits, for memory that cannot be refused.
    pub fn set(&mut self, bytes: usize) {
        if bytes == self.bytes {
            return;
        }
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        let SessionMemory { ledger, of_role, own, .. } = &*self.memory;
        for counts in [&ledger.all, &**of_role, &**own] {
            counts.of(self.kept).fetch_add(change, Ordering::Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The memory of a query string, which counts once however many statements keep it.
pub struct TextCharge {
    /// Keeps the string's address from being reused.
    text: Arc<str>,
    pub charge: Mutex<Charge>,
}

impl Drop for TextCharge {
    fn drop(&mut self) {
        let Charge { memory, kept, .. } = self.charge.get_mut();
        memory.texts.lock().remove(&(self.text.as_ptr().addr(), *kept));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Keeps one mebibyte after another, until that is refused.
    fn fill(memory: &Arc<SessionMemory>) -> Charge {
        let mut charge = memory.charge(Kept::Lasting);
        while charge.resize(charge.bytes() + MIB).is_ok() {}
        charge
    }

    #[test]
    fn each_role_leaves_a_part_of_the_pool_to_the_next() {
        let ledger = Arc::new(Ledger::new(64 * MIB));
        let session = |role| SessionMemory::new(Arc::clone(&ledger), role, false);
        let charges = [1, 1, 2, 3, 4, 5].map(|role| fill(&session(role)));
        assert_eq!(charges.each_ref().map(|charge| charge.bytes() / MIB), [48, 0, 12, 3, 1, 1]);
        drop(charges);
        assert!(ledger.usage().is_empty() && ledger.all.total() == 0);
    }

    #[test]
    fn roles_get_less_of_the_pool_while_resident_memory_is_short() {
        let ledger =
            Arc::new(Ledger { resident_memory_is_short: || true, ..Ledger::new(64 * MIB) });
        let charges =
            [1, 2].map(|role| fill(&SessionMemory::new(Arc::clone(&ledger), role, false)));
        assert_eq!(charges.each_ref().map(|charge| charge.bytes() / MIB), [32, 8]);
    }

    #[test]
    fn limit_of_a_role_covers_all_its_sessions_and_lets_charges_shrink() {
        let ledger = Arc::new(Ledger::new(usize::MAX));
        let [one, two] = [1, 1].map(|role| SessionMemory::new(Arc::clone(&ledger), role, false));
        two.set_limit(Some(5 * MIB));
        let mut transaction = one.charge(Kept::Transient);
        transaction.set(2 * MIB);
        let mut prepared = fill(&two);
        assert_eq!(prepared.bytes(), 3 * MIB);
        transaction.set(9 * MIB);
        prepared.resize(MIB).expect("it shrinks");
    }
}
