//! Decides which statements get a thread. A state machine without I/O.
//!
//! Rules:
//! 1. A role runs no more statements than its own limit allows, unless it is a superuser.
//! 2. A role gets a shared permit while it runs fewer statements than there are free permits, so
//!    alone it gets half of them. A transaction that holds locks may go up to three quarters.
//! 3. A role's first statement, and a superuser's first [`SUPERUSER_STATEMENTS`], need no shared
//!    permit.
//! 4. Roles take turns. Within a role, transactions that hold locks go first, then the oldest.
//! 5. A statement that waits for a lock is *parked*: it keeps its thread and gives up its permit.
//!    It resumes without waiting, because it then holds the lock.
//! 6. Parked and nested threads never queue. Each kind has its own capacity, shared as in rule 2.
//!
//! Example: a role may run two statements. Two of them wait for a row that a third session of the
//! role has locked. Both are parked, so the third session's next statement runs, and its COMMIT
//! releases the row.
//!
//! A running statement cannot be preempted, so fair queueing alone would let one role take every
//! thread for hours. Rule 2 prevents that without configuration, and leaves some capacity unused. A
//! reserve for superusers would not be enough, because an application may log in as one. A permit
//! does not last for a whole statement, because a client that stops reading would keep it.

use std::collections::{BTreeMap, HashMap};

use types::Oid;

/// The statements that a superuser can run even if no shared permit is free.
pub const SUPERUSER_STATEMENTS: usize = 8;
/// A transaction that holds locks gets a permit while its role runs fewer statements than this many
/// times the free permits.
const LOCK_HOLDER_FACTOR: usize = 3;

/// The number of threads of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    pub running: usize,
    pub parked: usize,
    pub nested: usize,
}

/// A statement's request for its first thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Request {
    pub role: Oid,
    /// `quorate.max_active_statements`. It can differ between the sessions of one role.
    pub limit: Option<usize>,
    pub is_superuser: bool,
    pub holds_locks: bool,
}

/// The right to run one statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permit {
    /// One of [`Capacity::running`].
    Shared,
    /// Counts only against the role, so that it takes nothing from other roles.
    Extra,
}

/// A place in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    request: Request,
    number: u64,
}

/// The statements of one role.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoleThreads {
    pub running: usize,
    pub queued: usize,
    pub parked: usize,
    pub nested: usize,
    /// Of the roles that wait, the one with the lowest number is served next.
    turn: u64,
}

/// The permits and their queues. `W` is what the caller needs to wake a queued statement.
pub struct Gate<W> {
    free: Capacity,
    roles: HashMap<Oid, RoleThreads>,
    /// Equal requests share a queue, so only the head of each queue has to be examined.
    queues: BTreeMap<Request, BTreeMap<u64, W>>,
    last_number: u64,
}

impl<W> Gate<W> {
    pub fn new(capacity: Capacity) -> Gate<W> {
        Gate { free: capacity, roles: HashMap::new(), queues: BTreeMap::new(), last_number: 0 }
    }

    pub fn role(&self, role: Oid) -> RoleThreads {
        self.roles.get(&role).copied().unwrap_or_default()
    }

    pub fn roles(&self) -> impl Iterator<Item = (Oid, RoleThreads)> {
        self.roles.iter().map(|(role, threads)| (*role, *threads))
    }

    fn update(&mut self, role: Oid, change: impl FnOnce(&mut RoleThreads)) {
        let threads = self.roles.entry(role).or_default();
        change(threads);
        if threads.running + threads.queued + threads.parked + threads.nested == 0 {
            self.roles.remove(&role);
        }
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn is_at_limit(&self, request: &Request) -> bool {
        let running = self.role(request.role).running;
        !request.is_superuser && request.limit.is_some_and(|limit| running >= limit)
    }

    /// The permit that `request` could get now.
    fn offer(&self, request: &Request) -> Option<Permit> {
        if self.is_at_limit(request) {
            return None;
        }
        let running = self.role(request.role).running;
        let factor = if request.holds_locks { LOCK_HOLDER_FACTOR } else { 1 };
        if running < self.free.running.saturating_mul(factor) {
            return Some(Permit::Shared);
        }
        let assured = if request.is_superuser { SUPERUSER_STATEMENTS } else { 1 };
        (running < assured).then_some(Permit::Extra)
    }

    fn take(&mut self, role: Oid, permit: Permit) -> Permit {
        self.free.running -= usize::from(permit == Permit::Shared);
        self.update(role, |threads| threads.running += 1);
        permit
    }

    /// Admits a statement if it need not wait. This overtakes no statement that could run, provided
    /// that the caller has exhausted [`Gate::admit_next`] after each change.
    pub fn try_enter(&mut self, request: &Request) -> Option<Permit> {
        let permit = self.offer(request)?;
        Some(self.take(request.role, permit))
    }

    /// Admits a statement that must not wait.
    pub fn force(&mut self, role: Oid) -> Permit {
        self.take(role, Permit::Extra)
    }

    pub fn leave(&mut self, role: Oid, permit: Permit) {
        self.free.running += usize::from(permit == Permit::Shared);
        self.update(role, |threads| threads.running -= 1);
    }

    pub fn enqueue(&mut self, request: Request, waker: W) -> Ticket {
        let number = self.next_number();
        self.queues.entry(request).or_default().insert(number, waker);
        self.update(request.role, |threads| {
            if threads.queued == 0 {
                threads.turn = number;
            }
            threads.queued += 1;
        });
        Ticket { request, number }
    }

    /// Takes a statement out of the queue. Returns `None` if it has been admitted.
    pub fn withdraw(&mut self, Ticket { request, number }: Ticket) -> Option<W> {
        let queue = self.queues.get_mut(&request)?;
        let waker = queue.remove(&number)?;
        if queue.is_empty() {
            self.queues.remove(&request);
        }
        self.update(request.role, |threads| threads.queued -= 1);
        Some(waker)
    }

    /// Admits the queued statement whose turn it is, if any can run.
    pub fn admit_next(&mut self) -> Option<(W, Permit)> {
        let heads = self.queues.iter().filter_map(|(request, queue)| {
            let ticket = Ticket { request: *request, number: *queue.first_key_value()?.0 };
            Some((ticket, self.offer(request)?))
        });
        let (ticket, permit) = heads.min_by_key(|(Ticket { request, number }, _)| {
            (self.role(request.role).turn, !request.holds_locks, *number)
        })?;
        let (role, turn) = (ticket.request.role, self.next_number());
        self.take(role, permit);
        self.update(role, |threads| threads.turn = turn);
        Some((self.withdraw(ticket).expect("the head of a queue is queued"), permit))
    }

    /// Parks a running statement, which gives up `permit`. Returns `false`, and changes nothing, if
    /// its role has too many parked statements.
    pub fn park(&mut self, role: Oid, permit: Permit) -> bool {
        if self.role(role).parked >= self.free.parked {
            return false;
        }
        self.free.parked -= 1;
        self.update(role, |threads| threads.parked += 1);
        self.leave(role, permit);
        true
    }

    /// Ends the wait of a parked statement. To resume, it calls [`Gate::force`].
    pub fn unpark(&mut self, role: Oid) {
        self.free.parked += 1;
        self.update(role, |threads| threads.parked -= 1);
    }

    /// Takes a thread for nested work. Returns `false` if the role has too many.
    pub fn nest(&mut self, role: Oid) -> bool {
        if self.role(role).nested >= self.free.nested {
            return false;
        }
        self.free.nested -= 1;
        self.update(role, |threads| threads.nested += 1);
        true
    }

    pub fn unnest(&mut self, role: Oid) {
        self.free.nested += 1;
        self.update(role, |threads| threads.nested -= 1);
    }

    /// The number of queued statements that their role's own limit would let run.
    pub fn short_of_threads(&self) -> usize {
        let queues = self.queues.iter().filter(|(request, _)| !self.is_at_limit(request));
        queues.map(|(_, queue)| queue.len()).sum()
    }
}
