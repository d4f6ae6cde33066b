//! Decides which new transactions run, wait or are refused. A state machine without I/O.
//!
//! Rules:
//! 1. A transaction runs at once if the [limit](super::limit) has room, or if it is a superuser's
//!    only one. Otherwise it is queued.
//! 2. The role with the fewest running transactions goes next.
//! 3. While no role is [impatient](super::patience), the limit only smooths the load: the oldest
//!    transaction goes first, and one that is overdue runs regardless.
//! 4. The queue of an impatient role is *standing* from when a transaction has waited for half of
//!    its client's patience until it is empty. The newest transaction then goes first, because it has
//!    the most time left. The oldest are refused, if the role's transactions are. A short burst thus
//!    causes no refusal.
//! 5. A transaction counts against the limit only for a lease, which is about as long as impatient
//!    clients wait. So long and idle transactions cannot keep others out.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use types::Oid;

use super::limit::{Limit, Load, Place, Sample};
use super::patience::{Abandoned, Patience};

/// The wait after which a transaction is overdue.
pub const OVERDUE: Duration = Duration::from_secs(1);
const SHORTEST_LEASE: Duration = Duration::from_secs(1);
const LONGEST_LEASE: Duration = Duration::from_secs(10);
/// With fewer transactions per core, clients do not give up because of each other.
const CROWDED_PER_CORE: usize = 4;
/// The node counts as shedding load for this long after a refusal.
const SHEDDING: Duration = Duration::from_secs(2);

/// The right to run one transaction. It must be given back with [`Policy::leave`].
#[derive(Debug, PartialEq, Eq)]
pub struct Permit(u64);

/// A place in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    role: Oid,
    number: u64,
}

struct Queue<W> {
    is_standing: bool,
    /// Never empty. Each entry has the time of its arrival.
    entries: BTreeMap<u64, (Instant, W)>,
}

/// `W` is what the caller needs to wake a queued transaction. After each change, the caller must
/// exhaust [`Policy::next_decision`].
pub struct Policy<W> {
    cores: usize,
    limit: Limit,
    patience: Patience,
    /// The permits that count against the limit, oldest first, with the time of their admission.
    running: BTreeMap<u64, (Oid, Instant)>,
    running_by_role: BTreeMap<Oid, usize>,
    /// The number of permits, including those whose lease has ended.
    permits: usize,
    queues: BTreeMap<Oid, Queue<W>>,
    queued: usize,
    last_number: u64,
    last_refusal: Option<Instant>,
}

impl<W> Policy<W> {
    pub fn new(cores: usize, now: Instant) -> Policy<W> {
        Policy {
            cores,
            limit: Limit::new(cores, now),
            patience: Patience::default(),
            running: BTreeMap::new(),
            running_by_role: BTreeMap::new(),
            permits: 0,
            queues: BTreeMap::new(),
            queued: 0,
            last_number: 0,
            last_refusal: None,
        }
    }

    /// While this is false, transactions need no permit.
    pub fn is_watching(&self) -> bool {
        self.limit.is_watching()
    }

    pub fn has_limit(&self) -> bool {
        self.limit.value().is_some()
    }

    pub fn queued(&self) -> usize {
        self.queued
    }

    pub fn refuses(&self, role: Oid, now: Instant) -> bool {
        self.patience.refusal_after(role, now).is_some()
    }

    pub fn is_shedding(&self, now: Instant) -> bool {
        self.last_refusal.is_some_and(|last| now < last + SHEDDING)
    }

    pub fn record(&mut self, place: Place, sample: Sample) {
        self.limit.record(place, sample);
    }

    /// The time that an admitted transaction may take. Its client may also have waited in the queue.
    fn longest(&self) -> Duration {
        self.patience.times().map(|patience| patience / 2).min().unwrap_or(Duration::MAX)
    }

    /// Lets time pass. While a transaction is queued, call this at least once per
    /// [interval](super::limit::INTERVAL).
    pub fn advance(&mut self, now: Instant) {
        if !self.limit.is_due(now) {
            return;
        }
        self.patience.fade(now);
        let lease = self.patience.times().fold(SHORTEST_LEASE, Duration::max).min(LONGEST_LEASE);
        while let Some((&number, &(_, admitted_at))) = self.running.first_key_value()
            && now > admitted_at + lease
        {
            self.end_lease(number);
        }
        let (running, queued, longest) = (self.running.len(), self.queued, self.longest());
        self.limit.end_interval(Load { running, queued, longest, lease }, now);
        if !self.has_limit() {
            self.patience.forget_roles();
        }
        for (role, queue) in &mut self.queues {
            let waited = queue.entries.values().next().map(|(arrived_at, _)| now - *arrived_at);
            let patience = self.patience.of(*role);
            queue.is_standing =
                patience.is_some_and(|all| queue.is_standing || waited >= Some(all / 2));
        }
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn running_of(&self, role: Oid) -> usize {
        self.running_by_role.get(&role).copied().unwrap_or(0)
    }

    fn has_room(&self) -> bool {
        self.limit.value().is_none_or(|limit| self.running.len() < limit)
    }

    /// Admits a transaction that must not wait.
    pub fn force(&mut self, role: Oid, now: Instant) -> Permit {
        let number = self.next_number();
        self.running.insert(number, (role, now));
        *self.running_by_role.entry(role).or_default() += 1;
        self.permits += 1;
        Permit(number)
    }

    /// Admits a transaction if it need not wait.
    pub fn try_enter(&mut self, role: Oid, is_superuser: bool, now: Instant) -> Option<Permit> {
        let is_assured = is_superuser && self.running_of(role) == 0;
        (is_assured || self.has_room() && self.queued == 0).then(|| self.force(role, now))
    }

    fn end_lease(&mut self, number: u64) {
        let Some((role, _)) = self.running.remove(&number) else { return };
        match self.running_of(role) {
            1 => self.running_by_role.remove(&role),
            count => self.running_by_role.insert(role, count - 1),
        };
    }

    pub fn leave(&mut self, Permit(number): Permit) {
        self.end_lease(number);
        self.permits -= 1;
    }

    /// Records that a transaction has ended while its client was still waiting for it.
    /// `undelayed` is its duration without the waits for admission and for a CPU.
    pub fn note_finished(&mut self, role: Oid, undelayed: Duration) {
        self.limit.note_finished(undelayed);
        self.patience.note_finished(role);
    }

    pub fn note_abandoned(&mut self, abandoned: Abandoned, now: Instant) {
        let had_impatient = self.patience.has_impatient();
        let open = self.permits + self.queued;
        if open > CROWDED_PER_CORE * self.cores {
            self.patience.note_abandoned(abandoned, open, now);
        }
        if !had_impatient && self.patience.has_impatient() {
            self.limit.impose(self.longest(), now);
        }
    }

    pub fn enqueue(&mut self, role: Oid, waker: W, now: Instant) -> Ticket {
        let number = self.next_number();
        let new = || Queue { is_standing: false, entries: BTreeMap::new() };
        self.queues.entry(role).or_insert_with(new).entries.insert(number, (now, waker));
        self.queued += 1;
        self.limit.note_reached(now);
        Ticket { role, number }
    }

    /// Takes a transaction out of the queue. Returns `None` if it has been admitted or refused.
    pub fn withdraw(&mut self, Ticket { role, number }: Ticket) -> Option<W> {
        let queue = self.queues.get_mut(&role)?;
        let (_, waker) = queue.entries.remove(&number)?;
        if queue.entries.is_empty() {
            self.queues.remove(&role);
        }
        self.queued -= 1;
        Some(waker)
    }

    /// Admits an overdue transaction, if it is still queued and rule 3 allows it.
    pub fn admit_overdue(&mut self, ticket: Ticket, now: Instant) -> Option<(W, Permit)> {
        if self.patience.has_impatient() {
            return None;
        }
        Some((self.withdraw(ticket)?, self.force(ticket.role, now)))
    }

    /// Takes a transaction out of the queue if its fate is decided. It has no permit if it is refused.
    pub fn next_decision(&mut self, now: Instant) -> Option<(W, Option<Permit>)> {
        let mut oldest = self.queues.iter().filter_map(|(&role, queue)| {
            let (&number, &(arrived_at, _)) = queue.entries.first_key_value()?;
            Some((Ticket { role, number }, arrived_at))
        });
        if self.has_room() {
            let (mut ticket, _) =
                oldest.min_by_key(|(ticket, _)| (self.running_of(ticket.role), ticket.number))?;
            if self.queues[&ticket.role].is_standing {
                ticket.number = *self.queues[&ticket.role].entries.last_key_value()?.0;
            }
            return Some((self.withdraw(ticket)?, Some(self.force(ticket.role, now))));
        }
        let (ticket, _) = oldest.find(|(ticket, arrived_at)| {
            let wait = self.patience.refusal_after(ticket.role, now);
            wait.is_some_and(|wait| now >= *arrived_at + wait)
                && self.queues[&ticket.role].is_standing
        })?;
        self.last_refusal = Some(now);
        Some((self.withdraw(ticket)?, None))
    }
}
