//! Checks a [`History`] of lock requests.
//!
//! | fault | rule |
//! | --- | --- |
//! | `Released lock` | K2: a lock is busy only while a conflicting request has not ended |
//! | `Queue order` | K4: a row lock is not granted past an earlier waiter |
//! | `Late grant` | K4: a waiter gets its lock soon after it is free |
//! | `Victim` | K4: a victim's cycle has existed, and has no second victim |
//! | `Exclusion` | conflicting locks are not held together |
//!
//! Locks are leased, and die with their leader. So a rule excuses the requests that an outage or a
//! change of leader may have affected. That every wait ends is checked under all faults.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use locks::Mode;
use locks::deadlock::Member;

use super::history::{Answer, Claim, History, NEVER};
use crate::clock::{MILLI, SECOND};
use crate::trace::Trace;

/// How long a message, or a node's view of the leaders, may lag without an outage.
const LAG: u64 = SECOND;
/// The nodes run each tick one after another. So within a tick, a node can see what another has done at
/// a time that its own clock has not reached.
const TICK: u64 = 5 * MILLI;
/// A failed request shows as an outage within this time.
const TIMEOUT: u64 = 4 * SECOND;
/// After this time, a request stops waiting for the commit of a lock's holder.
const COMMIT_WAIT: u64 = 500 * MILLI;
/// Without faults, a grant reaches its session within this time.
const PROMPT: u64 = 300 * MILLI;

fn around(start: u64, end: u64, margin: u64) -> Range<u64> {
    start.saturating_sub(margin)..end + margin
}

impl History {
    fn has_outage(&self, node: Option<u64>, time: &Range<u64>) -> bool {
        self.outages.iter().any(|(affected, outage)| {
            node.is_none_or(|node| node == *affected)
                && outage.start < time.end
                && time.start < outage.end
        })
    }

    fn has_leader_change(&self, time: &Range<u64>) -> bool {
        self.leader_changes.iter().any(|at| time.contains(at))
    }

    fn is_quiet(&self, start: u64, end: u64) -> bool {
        !self.has_leader_change(&around(start, end, LAG))
            && !self.has_outage(None, &(start.saturating_sub(LAG)..end + TIMEOUT))
    }

    /// Whether the lock of `claim` may have been held at some time during `probe`.
    fn may_hold(&self, claim: &Claim, probe: &Claim) -> bool {
        let has_moved = self.has_leader_change(&around(claim.requested, probe.answered, LAG));
        claim.requested < probe.answered
            && (claim.ended + if has_moved { LAG } else { TICK } > probe.requested
                || self.has_outage(Some(claim.node), &(claim.requested..claim.ended + LAG))
                || has_moved
                    && self.has_outage(None, &around(claim.requested, probe.answered, TIMEOUT)))
    }
}

/// The claims of other sessions that conflict with `claim`.
fn rivals<'a>(claim: &'a Claim, of_key: &'a [&'a Claim]) -> impl Iterator<Item = &'a Claim> {
    let others = of_key.iter().copied().filter(|other| other.owner != claim.owner);
    others.filter(|other| other.mode.conflicts_with(claim.mode))
}

pub fn judge(history: &History, trace: &Trace) {
    let mut by_key = BTreeMap::<&Bytes, Vec<&Claim>>::new();
    history.claims.iter().for_each(|claim| by_key.entry(&claim.key).or_default().push(claim));
    for claim in &history.claims {
        let of_key = &by_key[&claim.key];
        let mut faults = Vec::new();
        match &claim.answer {
            Answer::Busy => faults.extend(check_busy(history, claim, of_key)),
            Answer::Granted => faults.extend(check_grant(history, claim, of_key)),
            Answer::Victim(cycle) => faults.extend(check_victim(history, claim, cycle)),
            Answer::Unknown => {}
        }
        if history.is_calm && claim.queued < claim.answered && claim.answered < NEVER {
            faults.extend(check_promptness(claim, of_key));
        }
        faults.into_iter().for_each(|fault| trace.fault(format!("{fault}: {claim:?}")));
        if claim.answer == Answer::Granted && claim.queued < claim.answered {
            trace.mark("waits: granted after a wait");
            if history.has_leader_change(&(claim.queued..claim.answered)) {
                trace.mark("waits: granted after a change of leader");
            }
        }
    }
}

fn check_busy(history: &History, probe: &Claim, of_key: &[&Claim]) -> Option<String> {
    let is_excused = probe.answered - probe.requested >= COMMIT_WAIT
        || rivals(probe, of_key).any(|other| history.may_hold(other, probe));
    (!is_excused)
        .then(|| "Released lock: all conflicting requests had ended, but it was busy".to_owned())
}

fn check_grant(history: &History, claim: &Claim, of_key: &[&Claim]) -> Option<String> {
    let holds = |other: &&Claim| {
        other.answer == Answer::Granted && (other.answered..other.ending).contains(&claim.answered)
    };
    if let Some(holder) = rivals(claim, of_key).find(holds).filter(|_| history.is_calm) {
        return Some(format!("Exclusion: granted beside {holder:?}"));
    }
    // A session's own lock, whose release is still on its way, lets it pass the queue.
    let has_held = of_key.iter().any(|own| {
        own.owner == claim.owner
            && own.requested < claim.requested
            && own.ended + LAG > claim.requested
    });
    if claim.mode != Mode::Update || has_held {
        return None;
    }
    let passed = rivals(claim, of_key).find(|other| {
        other.queued < claim.requested
            && other.answered > claim.answered
            && history.is_quiet(other.requested, claim.answered)
    });
    passed.map(|other| format!("Queue order: granted before {other:?}"))
}

fn check_promptness(waiter: &Claim, of_key: &[&Claim]) -> Option<String> {
    // A waiter for a row blocks nobody until shortly before its answer.
    let blocks = |other: &Claim| match other.may_wait && !other.mode.is_for_table() {
        true => (other.answered.saturating_sub(PROMPT), other.ended),
        false => (other.requested, other.ended),
    };
    let mut blocked = Vec::from_iter(rivals(waiter, of_key).map(blocks));
    blocked.push((waiter.answered, NEVER));
    blocked.sort_unstable();
    let mut free_since = waiter.queued;
    for (start, end) in blocked {
        if start > free_since + PROMPT {
            return Some(format!("Late grant: the lock was free from {free_since} to {start}"));
        }
        free_since = free_since.max(end);
    }
    None
}

fn check_victim(history: &History, victim: &Claim, cycle: &[Member]) -> Option<String> {
    let wait_of = |member: &Member| {
        let (key, wait) = member.wait.as_ref()?;
        let is_same =
            |one: &&Claim| (one.owner, one.since, &one.key) == (wait.owner, wait.since, key);
        history.claims.iter().filter(|one| one.may_wait).find(is_same)
    };
    let Some(waits) = cycle.iter().map(wait_of).collect::<Option<Vec<&Claim>>>() else {
        return Some("Victim: a member of its cycle has made no such request".to_owned());
    };
    let closed = waits.iter().map(|wait| wait.requested).max()?;
    if !history.is_quiet(waits.iter().map(|wait| wait.requested).min()?, victim.answered) {
        return None;
    }
    for (wait, next) in waits.iter().zip(waits.iter().cycle().skip(1)) {
        let blocks = |held: &Claim| {
            (held.owner, &held.key) == (next.owner, &wait.key)
                && held.mode.conflicts_with(wait.mode)
                && history.may_hold(held, &Claim { requested: closed, ..victim.clone() })
        };
        let end = if wait.answer == Answer::Granted { wait.answered } else { wait.ended };
        if end < closed || !history.claims.iter().any(blocks) {
            return Some(format!("Victim: {wait:?} did not wait for {:?}", next.owner));
        }
    }
    let is_second = |other: &&&Claim| match &other.answer {
        Answer::Victim(other_cycle) => {
            other_cycle.len() == cycle.len() && other_cycle.iter().all(|one| cycle.contains(one))
        }
        Answer::Granted | Answer::Busy | Answer::Unknown => false,
    };
    waits[1..].iter().find(is_second).map(|other| format!("Victim: its cycle also ended {other:?}"))
}
