//! The safety properties, checked in every state.

use std::fmt;

use adjudicator::classes::{Relation, relation};
use protocol::journal::JournalEntry;
use protocol::transaction::{CommitRequest, ConflictClass, Outcome, Refusal};

use crate::world::World;

/// The properties of `docs/internals/properties.md` that the model checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Property {
    /// An acknowledged transaction is in a journal.
    D1,
    /// A transaction is either stored completely in one entry of one journal, or not stored at all.
    D2,
    /// Two transactions that conflict never both commit if they ran concurrently.
    I1,
    /// Once a journal's adjudicator has closed a timestamp, no new transaction commits in that
    /// journal at or below it.
    I2,
    /// Only one adjudicator at a time appends to a journal.
    F1,
    /// A new leader never commits at or below a timestamp that an earlier leader has closed.
    F2,
    /// A refused transaction has not committed.
    A1,
    /// A snapshot that is taken after a commit was acknowledged includes that commit. A coordinator
    /// learns of a commit either from an adjudicator's reply, or when the journal delivers the
    /// commit to the coordinator's node. The model checks this property only in the second case.
    L1,
}

/// A property that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub property: Property,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}: {}", self.property, self.what)
    }
}

/// Checks: I1, I2, D1, D2, F1, F2, A1, L1
pub fn check(world: &World) -> Result<(), Violation> {
    check_journals(world)?;
    check_outcomes(world)?;
    check_commit_waits(world)?;
    check_conflicts(world)
}

fn violation<T>(property: Property, what: String) -> Result<T, Violation> {
    Err(Violation { property, what })
}

/// Checks that timestamps and terms increase in each journal, and that no commit violates a closed
/// timestamp.
fn check_journals(world: &World) -> Result<(), Violation> {
    for (number, shard) in world.shards.iter().enumerate() {
        let mut last = None;
        let mut last_term = 0;
        for (index, durable) in shard.journal.iter().enumerate() {
            if durable.term < last_term {
                return violation(
                    Property::F1,
                    format!("journal {number}: a deposed leader appended"),
                );
            }
            last_term = durable.term;
            let JournalEntry::Transactions(all) = durable.entry.as_ref() else { continue };
            let position = index as u64 + 1;
            for one in all {
                if last.is_some_and(|last| one.tau_commit <= last) {
                    let what = format!(
                        "journal {number}: {:?} is not above the one before",
                        one.tau_commit
                    );
                    return violation(Property::I2, what);
                }
                last = Some(one.tau_commit);
                for held in &world.closed_timestamps {
                    let closed = &held.closed;
                    if closed.journal.0 as usize == number
                        && closed.after.0 < position
                        && closed.up_to >= one.tau_commit
                        && held.in_flight_up_to < one.tau_commit
                    {
                        let property =
                            if held.term < durable.term { Property::F2 } else { Property::I2 };
                        let what = format!(
                            "journal {number}: {:?} at {position} although {:?} was closed after position {}",
                            one.tau_commit, closed.up_to, closed.after.0
                        );
                        return violation(property, what);
                    }
                }
            }
        }
    }
    Ok(())
}

/// Checks that the reported outcomes agree with the journals.
fn check_outcomes(world: &World) -> Result<(), Violation> {
    for one in &world.transactions {
        let id = one.request.id;
        let mut found = world.committed().filter(|(_, decided)| decided.id == id);
        let first = found.next();
        if found.next().is_some() {
            return violation(Property::D2, format!("{id} is in the journals twice"));
        }
        if first.is_some_and(|(_, decided)| decided.writes.len() != one.request.writes.len()) {
            return violation(Property::D2, format!("{id} is in its journal in part"));
        }
        let durable = first.map(|(_, decided)| decided.tau_commit);
        let reported = one.reported.iter().map(|outcome| (outcome, Audience::Client));
        let replied = one.replied.iter().map(|outcome| (outcome, Audience::Coordinator));
        for (outcome, audience) in replied.chain(reported) {
            match outcome {
                Outcome::Committed { tau_commit } if durable != Some(*tau_commit) => {
                    return violation(
                        Property::D1,
                        format!("{id} was acknowledged and is not durable"),
                    );
                }
                Outcome::Refused(Refusal::Unavailable { .. } | Refusal::DiskFull) => {}
                // A `TooOld` refusal from a new leader does not prove an abort, because the
                // previous leader may have committed another copy of the request. So accept the
                // refusal if it is only a reply to the coordinator, which knows whether it sent the
                // request twice. Also accept it if the network duplicated a message, because the
                // coordinator cannot know about that copy.
                Outcome::Refused(Refusal::TooOld { .. })
                    if audience == Audience::Coordinator || world.has_duplicate => {}
                Outcome::Refused(_) if durable.is_some() => {
                    return violation(
                        Property::A1,
                        format!("{id} was refused and is in a journal"),
                    );
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Checks that no commit was acknowledged while its timestamp was still in the future. Otherwise a
/// transaction that began at that moment could take the true time as its snapshot, and miss the
/// commit. A coordinator learns of a commit either from an adjudicator's reply, or when the journal
/// delivers the commit to the coordinator's node. This check covers only the second case.
fn check_commit_waits(world: &World) -> Result<(), Violation> {
    for one in &world.transactions {
        if let (Some(now), Some(Outcome::Committed { tau_commit })) =
            (one.acknowledged_at, &one.reported)
            && now < *tau_commit
        {
            let id = one.request.id;
            let what = format!("{id} committed at {tau_commit:?} and was acknowledged at {now:?}");
            return violation(Property::L1, what);
        }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    Client,
    Coordinator,
}

fn classes(request: &CommitRequest) -> impl Iterator<Item = (&[u8], ConflictClass)> {
    let written = request.writes.iter().filter_map(|write| Some((write.key, write.class?)));
    written.chain(request.checks.iter().map(|check| (&check.key[..], check.class)))
}

/// Checks that no conflict was missed. If a transaction committed between another transaction's
/// snapshot and commit, the two must not use the same key in conflicting ways.
fn check_conflicts(world: &World) -> Result<(), Violation> {
    let request = |id| world.transactions.iter().find(|one| one.request.id == id);
    for (_, mine) in world.committed() {
        for (_, other) in world.committed() {
            let inside = other.tau_commit > mine.tau_start && other.tau_commit <= mine.tau_commit;
            if mine.id == other.id || !inside {
                continue;
            }
            let (Some(my), Some(their)) = (request(mine.id), request(other.id)) else { continue };
            for (key, class) in classes(&my.request) {
                let conflicts = classes(&their.request).any(|(same, theirs)| {
                    same == key && relation(class, theirs) == Relation::Conflict
                });
                if conflicts {
                    let what = format!(
                        "{} ({:?}..{:?}) and {} ({:?}..{:?}) overlap on {key:?}",
                        mine.id,
                        mine.tau_start,
                        mine.tau_commit,
                        other.id,
                        other.tau_start,
                        other.tau_commit
                    );
                    return violation(Property::I1, what);
                }
            }
        }
    }
    Ok(())
}
