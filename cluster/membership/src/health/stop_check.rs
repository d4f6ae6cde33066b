//! Decides whether this node may stop, for `quorate node safe-to-stop`.
//!
//! 1. The node first announces in its heartbeats that it is asking, and only then polls its peers. So of
//!    two nodes that ask at the same time, at least one sees the other.
//! 2. It may stop if the [working](crate::health::working) peers that are not asking keep every quorum and
//!    every row. It then counts as not working for [`CLEARANCE`], which covers the time until its signal.
//! 3. If only askers with higher ids are in its way, it polls again, while they give up.
//!
//! A check writes nothing, so it also works on a full disk and without a quorum.
//!
//! Example: voters 2 and 3 of three ask at once, and each sees the other. Node 3 is refused. Node 2 polls
//! again and is cleared. If it then crashes, node 3 finds it silent or starting, and is still refused.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::slots::SlotSet;
use tokio::time::Instant;

use crate::health::disk::DiskHealth;
use crate::health::fault_tolerance::minimum_wanted_replicas;
use crate::health::working::{Intent, NotWorking, Phase};
use crate::table::view::MembershipSnapshot;
use crate::{Member, NodeRecord};

/// How long a node that was told that it may stop counts as stopping.
pub const CLEARANCE: Duration = Duration::from_secs(30);
/// How long a node waits for askers with higher ids to give up.
const TIE_TIMEOUT: Duration = Duration::from_secs(3);
const TIE_POLL: Duration = Duration::from_millis(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The state behind this node's [`Intent`].
pub(crate) struct OwnIntent(Mutex<State>);

struct State {
    phase: Phase,
    askers: usize,
    shutdown_waiters: usize,
    cleared_at: Option<Instant>,
    /// Whether the clearance was for a shutdown of all nodes. The others must still see that afterwards.
    is_shutdown: bool,
}

impl OwnIntent {
    pub fn new() -> OwnIntent {
        let phase = Phase::Starting;
        OwnIntent(Mutex::new(State {
            phase,
            askers: 0,
            shutdown_waiters: 0,
            cleared_at: None,
            is_shutdown: false,
        }))
    }

    pub fn get(&self) -> Intent {
        let state = self.0.lock();
        let is_cleared = state.cleared_at.is_some_and(|at| at.elapsed() < CLEARANCE);
        Intent {
            phase: state.phase,
            is_asking: state.askers > 0,
            is_cleared,
            awaits_shutdown: state.shutdown_waiters > 0 || is_cleared && state.is_shutdown,
        }
    }

    pub fn set_phase(&self, phase: Phase) {
        self.0.lock().phase = phase;
    }

    fn announce(&self, count: fn(&mut State) -> &mut usize) -> Announcement<'_> {
        *count(&mut self.0.lock()) += 1;
        Announcement { intent: self, count }
    }
}

/// Withdraws an announcement when it is dropped, as it also is if the command disconnects.
struct Announcement<'a> {
    intent: &'a OwnIntent,
    count: fn(&mut State) -> &mut usize,
}

impl Drop for Announcement<'_> {
    fn drop(&mut self) {
        *(self.count)(&mut self.intent.0.lock()) -= 1;
    }
}

/// A node's answer to a poll.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Answer {
    pub(crate) intent: Intent,
    pub(crate) disk: DiskHealth,
}

impl Answer {
    pub(crate) fn not_working(&self) -> Option<NotWorking> {
        NotWorking::of(self.intent, self.disk)
    }
}

#[derive(Clone, Debug)]
pub struct Journal {
    pub id: u32,
    pub voters: Vec<u64>,
    /// Whether a quorum may also need the voters of the previous configuration.
    pub is_changing: bool,
}

/// What a node knows after it has polled its peers.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub own: u32,
    pub journals: Vec<Journal>,
    /// The peers that have answered.
    pub answers: BTreeMap<u32, Answer>,
    pub membership: MembershipSnapshot,
    /// Whether the node has been without a quorum for longer than a lost heartbeat explains.
    pub is_quorum_lost: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Safe,
    /// Only askers with higher ids are in the way.
    Tied(String),
    Unsafe(String),
}

impl View {
    /// With `allows_shutdown`, the node may also stop together with all others.
    pub fn verdict(&self, allows_shutdown: bool) -> Verdict {
        if self.is_beyond_help() || allows_shutdown && self.is_shutting_down() {
            return Verdict::Safe;
        }
        match (self.objection(u32::MAX), self.objection(self.own)) {
            (None, _) => Verdict::Safe,
            (Some(reason), None) => Verdict::Tied(reason),
            (Some(_), Some(reason)) => Verdict::Unsafe(reason),
        }
    }

    fn answer(&self, node: u64) -> Option<&Answer> {
        self.answers.get(&u32::try_from(node).ok()?)
    }

    /// Whether a quorum is already gone. To wait would then only delay the update that repairs it.
    fn is_beyond_help(&self) -> bool {
        let answers = |node: &&u64| **node == u64::from(self.own) || self.answer(**node).is_some();
        let is_lost =
            |one: &Journal| one.voters.iter().filter(answers).count() * 2 <= one.voters.len();
        self.is_quorum_lost && self.journals.iter().any(is_lost)
    }

    /// Whether the other nodes that could vote are all on their way out, and one of them waits like this one.
    fn is_shutting_down(&self) -> bool {
        let voters = self.membership.present().filter(|one| one.role.votes());
        let others: Vec<Intent> =
            voters.filter_map(|one| Some(self.answers.get(&one.node)?.intent)).collect();
        others.iter().any(|one| one.awaits_shutdown)
            && (others.iter())
                .all(|one| one.awaits_shutdown || one.is_cleared || one.phase == Phase::Stopping)
    }

    /// Why this node cannot count on a peer. It expects the askers with ids up to `last_asker` to stop.
    fn problem(&self, node: u64, last_asker: u32) -> Option<String> {
        let answer = self.answer(node);
        let is_asking = answer.is_some_and(|one| one.intent.is_asking) && node <= last_asker.into();
        match answer.map_or(Some(NotWorking::Silent), Answer::not_working) {
            Some(reason) => Some(format!("node {node} {reason}")),
            None => is_asking.then(|| format!("node {node} is also asking to stop")),
        }
    }

    fn objection(&self, last_asker: u32) -> Option<String> {
        let own = u64::from(self.own);
        for Journal { id, voters, is_changing } in &self.journals {
            let others = voters.iter().filter(|voter| **voter != own);
            let problems: Vec<_> =
                others.filter_map(|one| self.problem(*one, last_asker)).collect();
            // One or two voters can never spare a node, so there is nothing to wait for if all work.
            if problems.is_empty() || !voters.contains(&own) {
                continue;
            }
            let (left, problems) = (voters.len() - 1 - problems.len(), problems.join(", and "));
            if left * 2 <= voters.len() {
                return Some(format!(
                    "journal {id} would lose its quorum without node {own}: {problems}"
                ));
            }
            if *is_changing {
                return Some(format!("the voters of journal {id} are changing, and {problems}"));
            }
        }
        let nodes: Vec<NodeRecord> = self.membership.present().cloned().collect();
        let copies_wanted = minimum_wanted_replicas(&nodes).min(self.membership.settings.copies());
        let works = |node: u32| self.problem(node.into(), last_asker).is_none();
        let slots = sole_slots(&self.membership, self.own, works).len();
        (slots > 0 && copies_wanted > 1)
            .then(|| format!("node {own} has the only reachable copy of {slots} slots"))
    }
}

/// The slots of node `own` that no other working node keeps. There are none until the placer has divided
/// the rows.
pub fn sole_slots(
    membership: &MembershipSnapshot,
    own: u32,
    works: impl Fn(u32) -> bool,
) -> SlotSet {
    let record = membership.present().find(|one| one.node == own && membership.has_moved_slots());
    let others = membership.present().filter(|one| one.node != own && works(one.node));
    let kept = record.map_or(SlotSet::NONE, NodeRecord::kept_slots);
    others.fold(kept, |rest, one| rest - one.kept_slots())
}

/// Clears this node to stop, or returns why it must not. It tries again until `wait` is over.
pub async fn check(member: &Member, wait: Duration, allows_shutdown: bool) -> Result<(), String> {
    let (intent, begun) = (&member.heartbeats().intent, Instant::now());
    let _waiting = allows_shutdown.then(|| intent.announce(|state| &mut state.shutdown_waiters));
    loop {
        let result = ask(member, allows_shutdown).await;
        if result.is_ok() || begun.elapsed() >= wait {
            return result;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn ask(member: &Member, allows_shutdown: bool) -> Result<(), String> {
    let (intent, begun) = (&member.heartbeats().intent, Instant::now());
    let _asking = intent.announce(|state| &mut state.askers);
    loop {
        let view = look(member).await?;
        match view.verdict(allows_shutdown) {
            Verdict::Safe => {
                let mut state = intent.0.lock();
                state.cleared_at = Some(Instant::now());
                state.is_shutdown = allows_shutdown && view.is_shutting_down();
                return Ok(());
            }
            Verdict::Tied(_) if begun.elapsed() < TIE_TIMEOUT => tokio::time::sleep(TIE_POLL).await,
            Verdict::Tied(reason) | Verdict::Unsafe(reason) => return Err(reason),
        }
    }
}

async fn look(member: &Member) -> Result<View, String> {
    let answers = member.heartbeats().poll_now().await;
    let journal = |id: u32| {
        let status = member.journals().status(protocol::JournalId(id));
        let status =
            status.map_err(|error| format!("the voters of journal {id} are unknown: {error}"))?;
        let voters = status.members.iter().filter(|one| one.is_voter).map(|one| one.node).collect();
        Ok(Journal { id, voters, is_changing: status.is_changing || status.is_joint })
    };
    let is_starting = member.heartbeats().intent.get().phase == Phase::Starting;
    Ok(View {
        own: member.membership().node_id(),
        journals: (0..member.shards().shard_count()).map(journal).collect::<Result<_, String>>()?,
        answers,
        membership: member.membership().snapshot(),
        // The monitor begins only once the node has had a quorum.
        is_quorum_lost: is_starting || member.quorum().is_lost(),
    })
}
