//! Finds the roles whose clients give up because the node is slow, and how long they wait before they
//! do. A state machine without I/O.
//!
//! A client *gives up* when it disconnects during a transaction, cancels a statement or reaches a
//! timeout. That counts only if its transaction has spent most of its time waiting for a CPU or for
//! admission, and not for a lock or a commit.
//!
//! 1. A role becomes *impatient* when a client of it gives up, and a considerable share of all
//!    transactions has recently ended that way.
//! 2. Its transactions are *refused* once clients that arrived after that have given up too, at
//!    different times and in a considerable share. A program that is killed with 500 connections therefore causes no refusal.
//! 3. Clients that are refused do not time out. So refusals end after [`REFUSING`], and begin again
//!    by rule 2. The role stays impatient for long enough to find out.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use types::Oid;

use super::limit::INTERVAL;

/// A client that leaves sooner has not given up waiting.
const LEAST_PATIENCE: Duration = Duration::from_millis(50);
/// The counts of transactions fade over about this time.
const MEMORY: Duration = Duration::from_secs(3);
/// Rule 1 needs this many clients that gave up.
const LEAST_COUNT: f64 = 5.0;
/// Both rules need this many for each transaction that has finished or is still open.
const LEAST_SHARE: f64 = 0.1;
/// Rule 2 needs this many clients.
const CONFIRMATIONS: u32 = 3;
const REFUSING: Duration = Duration::from_secs(30);
/// No refusal takes longer.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// A transaction whose client has given up.
#[derive(Clone, Copy, Debug)]
pub struct Abandoned {
    pub role: Oid,
    pub began: Instant,
    /// How long it has waited for admission and for a CPU.
    pub delayed: Duration,
}

/// How recent transactions have ended.
#[derive(Default)]
struct Ends {
    abandoned: f64,
    finished: f64,
}

impl Ends {
    fn has_considerable_share(&self, open: usize) -> bool {
        self.abandoned >= (self.finished + open as f64) * LEAST_SHARE
    }

    fn fade(&mut self, kept: f64) {
        *self = Ends { abandoned: self.abandoned * kept, finished: self.finished * kept };
    }
}

struct Impatient {
    /// The mean time after which the role's clients give up.
    patience: Duration,
    last_gave_up: Instant,
    /// Only transactions that began later confirm the overload.
    since: Instant,
    later: Ends,
    confirmations: u32,
    last_confirmed: Instant,
    refused_until: Instant,
}

#[derive(Default)]
pub struct Patience {
    ends: Ends,
    roles: BTreeMap<Oid, Impatient>,
    faded_at: Option<Instant>,
}

impl Patience {
    pub fn note_finished(&mut self, role: Oid) {
        self.ends.finished += 1.0;
        if let Some(role) = self.roles.get_mut(&role) {
            role.later.finished += 1.0;
        }
    }

    /// `open` is the number of transactions that run or are queued.
    pub fn note_abandoned(&mut self, abandoned: Abandoned, open: usize, now: Instant) {
        let Abandoned { role, began, delayed } = abandoned;
        let patience = now - began;
        if patience < LEAST_PATIENCE || delayed < patience / 2 {
            return;
        }
        // The longer clients wait, the fewer of the open transactions can end within `MEMORY`.
        let weight = patience.div_duration_f64(MEMORY).max(1.0);
        self.ends.abandoned += weight;
        if self.ends.abandoned < LEAST_COUNT || !self.ends.has_considerable_share(open) {
            return;
        }
        let role = self.roles.entry(role).or_insert(Impatient {
            patience,
            last_gave_up: now,
            since: now,
            later: Ends::default(),
            confirmations: 0,
            last_confirmed: now,
            refused_until: now,
        });
        (role.patience, role.last_gave_up) = ((role.patience * 7 + patience) / 8, now);
        if began <= role.since {
            return;
        }
        role.later.abandoned += weight;
        if now >= role.last_confirmed + INTERVAL {
            (role.confirmations, role.last_confirmed) = (role.confirmations + 1, now);
        }
        if role.confirmations >= CONFIRMATIONS && role.later.has_considerable_share(open) {
            (role.confirmations, role.since, role.refused_until) = (0, now, now + REFUSING);
        }
    }

    /// Forgets what is too old.
    pub fn fade(&mut self, now: Instant) {
        let elapsed = now - self.faded_at.replace(now).unwrap_or(now);
        let kept = (-elapsed.div_duration_f64(MEMORY)).exp();
        self.ends.fade(kept);
        self.roles.retain(|_, role| {
            role.later.fade(kept);
            now < role.last_gave_up.max(role.refused_until) + 2 * role.patience + LONGEST_WAIT
        });
    }

    pub fn forget_roles(&mut self) {
        self.roles.clear();
    }

    /// The role's patience, if it is impatient.
    pub fn of(&self, role: Oid) -> Option<Duration> {
        self.roles.get(&role).map(|role| role.patience)
    }

    pub fn has_impatient(&self) -> bool {
        !self.roles.is_empty()
    }

    /// The patience of each impatient role.
    pub fn times(&self) -> impl Iterator<Item = Duration> {
        self.roles.values().map(|role| role.patience)
    }

    /// The wait after which the role's transactions are refused, if they are.
    pub fn refusal_after(&self, role: Oid, now: Instant) -> Option<Duration> {
        let role = self.roles.get(&role).filter(|role| now < role.refused_until)?;
        Some((role.patience / 4).min(LONGEST_WAIT))
    }
}
