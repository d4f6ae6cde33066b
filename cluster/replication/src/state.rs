//! A cluster's role among a primary and its standbys. This is a state machine without I/O. Each
//! transition is stored by one commit.
//!
//! ```text
//!              request of a standby             its timeline
//!   Primary ─────────────────────────▶ Switching ───────────▶ Standby ──marker applied, or failover──▶ Primary
//!      │    ◀─────────────────────────     │                   ▲   │
//!      │       it has given up             │        no writes  │   │ trimmed, or ahead of a fork
//!      └──────────▶ Fenced ◀───────────────┘          lost     │   ▼
//!    any other later   └──────────────── exported ─────────────┴─ Seeding
//!    timeline
//! ```
//!
//! A *timeline* is the history that one primary writes, and a *fork* is the point at which the next
//! timeline branches off. A `Switching` primary has stopped writes for a switchover, by a commit
//! called the *marker*. A `Fenced` cluster is a former primary that refuses writes; it exports the
//! commits that the new primary lacks. A `Seeding` cluster is copying all rows from the primary.
//!
//! The state machines exchange one kind of message, an [`Announcement`] of a state that the sender
//! has committed. An announcement may be lost, repeated or late.

use std::collections::BTreeMap;
use std::path::PathBuf;

use archive::stream::StreamPosition;
use change_feed::lineage::{Lineage, Term, next_offset};
use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use topology::ClusterRole;
use uuid::Uuid;

use crate::simulated::{Mutation, is_mutated};
use crate::timeline::{Attempt, Checkpoint, Timeline, TimelineId};

/// The maximum number of timelines that a cluster remembers. Each switchover or failover starts a
/// new timeline. A standby that has missed more than this many must copy all rows again.
const MAX_TIMELINES: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Role {
    Primary,
    Switching(Attempt),
    Standby,
    Seeding,
    Fenced { own: Box<Timeline>, is_exported: bool },
}

/// A cluster's committed replication state, as it is sent to the other clusters.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Announcement {
    pub cluster: Uuid,
    pub timeline: TimelineId,
    /// The sender's list of timelines, one for each of the latest primaries (at most
    /// `MAX_TIMELINES`). It is omitted if the receiver is known to have reached `timeline`, the
    /// latest one.
    pub history: Option<Vec<Timeline>>,
    pub role: ClusterRole,
    pub attempts: u64,
    pub is_requesting: bool,
    pub checkpoint: Option<Checkpoint>,
}

/// What a cluster must do next in order to replicate from the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// There is nothing to do, because this cluster is the primary.
    Lead,
    /// Export the commits after `since`. This cluster made them while it was the primary, and they
    /// were lost in a failover.
    Export {
        epoch: u64,
        since: StreamPosition,
    },
    Seed,
    /// Stream the primary's commits, starting at `from`. If `from` is in the history of a former
    /// primary, the stream stops at `until`, the timestamp at which the next primary took over.
    Stream {
        from: Checkpoint,
        until: Option<Timestamp>,
    },
}

/// The result of checking whether the old primary's journals contain the position at which the
/// standby took over in a switchover. That position is called the fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForkCheck {
    OnHistory,
    /// The old primary's history does not contain the position at which the standby took over. The
    /// old primary's data directory was rolled back, so its rows may differ from those that the new
    /// primary started from.
    Diverged,
    /// The old primary's journals are trimmed, so they no longer contain the position at which the
    /// new primary took over. However, the new primary took over exactly at the commit with which
    /// the old primary stopped accepting writes. The old primary therefore has no commit that the
    /// new one lacks.
    Trimmed,
}

/// Describes the last export of the transactions that this cluster lost in a failover.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Export {
    pub node: u32,
    pub file: PathBuf,
    pub transactions: u64,
}

/// Describes the last time that this cluster copied its primary's rows. This cluster does not know
/// the outcomes of transactions that committed before that copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Seeded {
    /// Identifies the latest full copy of the primary's rows (seeding). The number is incremented
    /// each time that such a copy begins.
    pub run: u64,
    pub source_time: Timestamp,
    pub local_time: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct State {
    cluster: Uuid,
    /// The timelines, oldest first. Each is the history of one primary, and branched off the one
    /// before it in a switchover or failover. The list is empty until a new standby has reached the
    /// primary.
    history: Vec<Timeline>,
    role: Role,
    attempts: u64,
    /// The deadline of this standby's switchover request, while one is pending.
    request_deadline: Option<Timestamp>,
    /// For each standby, the number of its last cancelled switchover attempt. If a request for that
    /// attempt arrives late, this primary must not stop accepting writes again.
    #[serde(default)]
    given_up: BTreeMap<Uuid, u64>,
    seeded: Seeded,
    export: Option<Export>,
    /// Set if the primary has reported that this standby has diverged. The value is the watermark
    /// that the standby had applied when it got the report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    diverged_at: Option<Timestamp>,
    /// How far this standby has applied the primary's commit stream. It is not serialized here but
    /// stored in a row of its own, because it changes with every applied batch.
    #[serde(skip)]
    checkpoint: Option<Checkpoint>,
}

/// Finds the timeline (one primary's history) that directly follows `parent`. Returns it together
/// with the position in `parent` at which it branched off.
fn successor(history: &[Timeline], parent: TimelineId) -> Option<(&Timeline, &Checkpoint)> {
    history.iter().find_map(|next| {
        next.fork.as_ref().filter(|fork| fork.timeline == parent).map(|fork| (next, fork))
    })
}

impl State {
    pub fn new_standby(cluster: Uuid) -> State {
        State {
            cluster,
            history: Vec::new(),
            role: Role::Seeding,
            attempts: 0,
            request_deadline: None,
            given_up: BTreeMap::new(),
            seeded: Seeded::default(),
            export: None,
            diverged_at: None,
            checkpoint: None,
        }
    }

    /// The initial replication state of a primary, which is created when it gets its first standby.
    pub fn first_primary(cluster: Uuid, start: StreamPosition) -> State {
        let id = TimelineId { epoch: 1, is_forced: false, primary: cluster };
        let history = vec![Timeline { id, fork: None, start, feed_offset: 0 }];
        State { history, role: Role::Primary, ..State::new_standby(cluster) }
    }

    /// The replication state of a copied data directory that is made independent of the original
    /// cluster. The copy becomes a primary that has the copied rows and no standbys.
    pub fn detached(&self, cluster: Uuid, start: StreamPosition) -> State {
        State { seeded: self.seeded, ..State::first_primary(cluster, start) }
    }

    /// The replication state of a copied data directory that runs under the new cluster id
    /// `cluster`. The copy keeps the role of the original, but knows no other clusters.
    pub fn of_copy(&self, cluster: Uuid) -> State {
        if self.is_writable() {
            return self.detached(cluster, StreamPosition::default());
        }
        State { role: self.role.clone(), seeded: self.seeded, ..State::new_standby(cluster) }
    }

    pub fn with_checkpoint(self, checkpoint: Option<Checkpoint>) -> State {
        State { checkpoint, ..self }
    }

    /// Records that this standby has diverged: its position in the commit stream is not part of the
    /// primary's history. The standby counts as diverged until its position changes.
    pub fn diverged(&self) -> State {
        let diverged_at = self.checkpoint.as_ref().map(|at| at.position.watermark);
        State { diverged_at, ..self.clone() }
    }

    pub fn has_diverged(&self) -> bool {
        let checkpoint = self.checkpoint.as_ref().filter(|_| self.role == Role::Standby);
        checkpoint.is_some_and(|at| Some(at.position.watermark) == self.diverged_at)
    }

    /// Whether this cluster once wrote, as the primary, the timeline that contains the position
    /// `at`, but no longer has that timeline. This happens if the cluster's data directory is
    /// rolled back to a time before the cluster became the primary.
    ///
    /// Comparing `at` with this cluster's journals is not enough to detect such a rollback. The
    /// comparison can miss it if the rollback lost no commit from before that timeline, or if `at`
    /// does not record the timestamp of each journal's last commit.
    pub fn has_lost_timeline_of(&self, at: &Checkpoint) -> bool {
        let is_at_start = at.position.last_commit.is_none() && at.last_write == Timestamp::ZERO;
        let began_elsewhere = |one: &Timeline| {
            one.id == at.timeline
                && one.fork.is_some()
                && (at.position.watermark < one.start.watermark
                    || is_at_start && at.position.watermark != one.start.watermark)
        };
        self.timeline() < at.timeline
            || self.timeline() == at.timeline && self.next_step() != Step::Lead
            || self.history.iter().any(began_elsewhere)
    }

    pub fn cluster(&self) -> Uuid {
        self.cluster
    }

    pub fn timeline(&self) -> TimelineId {
        self.history.last().map(|timeline| timeline.id).unwrap_or_default()
    }

    pub fn history(&self) -> &[Timeline] {
        &self.history
    }

    pub fn role(&self) -> ClusterRole {
        match self.role {
            Role::Primary => ClusterRole::Primary,
            Role::Switching(_) => ClusterRole::Switching,
            Role::Standby => ClusterRole::Standby,
            Role::Seeding => ClusterRole::Seeding,
            Role::Fenced { .. } => ClusterRole::Fenced,
        }
    }

    pub fn is_writable(&self) -> bool {
        self.role == Role::Primary
    }

    /// The switchover attempt for which this primary has stopped writes, if there is one.
    pub fn marker(&self) -> Option<Attempt> {
        if let Role::Switching(attempt) = self.role { Some(attempt) } else { None }
    }

    pub fn checkpoint(&self) -> Option<&Checkpoint> {
        self.checkpoint.as_ref()
    }

    pub fn request_deadline(&self) -> Option<Timestamp> {
        self.request_deadline
    }

    pub fn seeded(&self) -> Seeded {
        self.seeded
    }

    pub fn export(&self) -> Option<&Export> {
        self.export.as_ref()
    }

    /// Builds the message that announces this cluster's state to another cluster. `known` is the
    /// latest timeline (one primary's history) that the other cluster is known to have reached.
    pub fn announce(&self, known: TimelineId) -> Announcement {
        Announcement {
            cluster: self.cluster,
            timeline: self.timeline(),
            history: (known < self.timeline()).then(|| self.history.clone()),
            role: self.role(),
            attempts: self.attempts,
            is_requesting: self.request_deadline.is_some(),
            checkpoint: self.checkpoint.clone(),
        }
    }

    /// The position in this primary's history at which a standby took over. Returns `None` unless
    /// the announcement `peer` shows that this primary's pending switchover has completed.
    pub fn switchover_fork<'a>(&self, peer: &'a Announcement) -> Option<&'a Checkpoint> {
        let marker = self.marker()?;
        let history = peer.history.as_ref().filter(|_| peer.timeline > self.timeline())?;
        let (next, fork) = successor(history, self.timeline())?;
        (!next.id.is_forced && fork.marker == Some(marker)).then_some(fork)
    }

    /// Returns this cluster's new state after it has received another cluster's announcement. Like
    /// the other transitions of `State`, it returns `None` if nothing changes.
    ///
    /// `check` says whether this cluster's journals contain the [position](State::switchover_fork)
    /// at which a standby took over in a switchover. A switchover cannot complete without `check`,
    /// because matching the switchover attempt is not enough. After a rollback of its data
    /// directory, a primary can stop its writes a second time for the same attempt, but at a
    /// different position.
    pub fn receive(&self, peer: &Announcement, check: Option<ForkCheck>) -> Option<State> {
        let skips_check = is_mutated(Mutation::NoEpochCheck) && self.marker().is_some();
        if peer.timeline != self.timeline() && !skips_check {
            let history = peer.history.as_ref().filter(|_| peer.timeline > self.timeline())?;
            let switchover = match self.switchover_fork(peer) {
                Some(fork) if is_mutated(Mutation::UncheckedFork) => {
                    Some((fork, ForkCheck::OnHistory))
                }
                Some(fork) => Some((fork, check?)),
                None => None,
            };
            return Some(self.clone().follow(history, switchover));
        }
        let latest = Attempt { target: peer.cluster, number: peer.attempts };
        match self.role {
            Role::Primary
                if peer.is_requesting
                    && self.given_up.get(&peer.cluster) < Some(&peer.attempts) =>
            {
                Some(State { role: Role::Switching(latest), ..self.clone() })
            }
            Role::Switching(attempt) if attempt.target == peer.cluster => {
                let is_over =
                    latest.number > attempt.number || latest == attempt && !peer.is_requesting;
                is_over.then(|| {
                    let mut next = State { role: Role::Primary, ..self.clone() };
                    next.given_up.insert(attempt.target, attempt.number);
                    next
                })
            }
            _ => None,
        }
    }

    fn follow(
        mut self,
        history: &[Timeline],
        switchover: Option<(&Checkpoint, ForkCheck)>,
    ) -> State {
        let own = self.history.pop();
        history.clone_into(&mut self.history);
        self.request_deadline = None;
        if let (Role::Primary | Role::Switching(_), Some(own)) = (&self.role, own) {
            (self.role, self.checkpoint) = match switchover {
                Some((fork, ForkCheck::OnHistory)) => (Role::Standby, Some(fork.clone())),
                // This cluster's journals no longer reach back to the position at which the new
                // primary took over, so store no position. A standby without a position copies the
                // primary's rows again.
                Some((_, ForkCheck::Trimmed)) => (Role::Standby, None),
                Some((_, ForkCheck::Diverged)) | None => {
                    (Role::Fenced { own: Box::new(own), is_exported: false }, None)
                }
            };
        }
        self.cross_forks()
    }

    fn successor(&self, parent: TimelineId) -> Option<(&Timeline, &Checkpoint)> {
        successor(&self.history, parent)
    }

    /// Moves this standby's position (its checkpoint) from one primary's history to the start of
    /// the next primary's history, and repeats this for later primaries. The position moves only if
    /// the standby has exactly the rows that the next primary started from.
    ///
    /// Timestamps alone cannot prove that. The standby may have streamed from a primary that had
    /// lost a write in a rollback of its data directory. The standby's watermark is then past that
    /// write, although the standby never received it.
    fn cross_forks(mut self) -> State {
        let has_same_rows = |own: &Checkpoint, fork: &Checkpoint| {
            if is_mutated(Mutation::CrossByTime) {
                !own.is_ahead_of(fork) && !fork.is_ahead_of(own)
            } else if is_mutated(Mutation::CrossByLastWrite) {
                own.last_write == fork.last_write
            } else {
                own.has_rows_of(fork)
            }
        };
        while let Some(own) = &self.checkpoint
            && let Some((next, fork)) = self.successor(own.timeline)
            && has_same_rows(own, fork)
        {
            self.checkpoint = Some(Checkpoint::at_start(next));
        }
        self
    }

    pub fn next_step(&self) -> Step {
        match (&self.role, &self.checkpoint) {
            (Role::Primary | Role::Switching(_), _) => Step::Lead,
            (Role::Fenced { own, is_exported: false }, _) => {
                let fork = self.successor(own.id).map(|(_, fork)| &fork.position);
                Step::Export { epoch: own.id.epoch, since: fork.unwrap_or(&own.start).clone() }
            }
            (Role::Standby, Some(own)) if own.timeline == self.timeline() => {
                Step::Stream { from: own.clone(), until: None }
            }
            (Role::Standby, Some(own)) => match self.successor(own.timeline) {
                Some((_, fork)) if fork.is_ahead_of(own) && !own.is_ahead_of(fork) => {
                    Step::Stream { from: own.clone(), until: Some(fork.position.watermark) }
                }
                _ => Step::Seed,
            },
            (Role::Standby | Role::Seeding | Role::Fenced { .. }, _) => Step::Seed,
        }
    }

    /// Returns this standby's state after it has applied the primary's commits from position `from`
    /// to position `to`. Returns `None` unless this cluster is a standby at `from`. The caller must
    /// store the new state in the same transaction that applies those commits.
    pub fn apply(&self, from: &Checkpoint, to: &Checkpoint) -> Option<State> {
        (self.role == Role::Standby && self.checkpoint.as_ref() == Some(from))
            .then(|| self.clone().with_checkpoint(Some(to.clone())).cross_forks())
    }

    /// Requests a switchover, or extends the pending request.
    pub fn request(&self, deadline: Timestamp) -> Option<State> {
        let attempts = self.attempts + u64::from(self.request_deadline.is_none());
        let request_deadline = self.request_deadline.max(Some(deadline));
        (self.role == Role::Standby).then(|| State { attempts, request_deadline, ..self.clone() })
    }

    /// Cancels this standby's switchover request if its deadline has passed.
    pub fn expire(&self, now: Timestamp) -> Option<State> {
        self.request_deadline
            .filter(|deadline| *deadline <= now)
            .map(|_| State { request_deadline: None, ..self.clone() })
    }

    /// Makes this standby the primary in a switchover. The standby must first have applied the
    /// commit with which the old primary stopped accepting writes. `start` is the current position
    /// of this cluster's own journals.
    pub fn take_over(&self, start: &StreamPosition) -> Option<State> {
        let fork = self.checkpoint.as_ref().filter(|own| own.timeline == self.timeline())?;
        let has_marker = fork.marker
            == Some(Attempt { target: self.cluster, number: self.attempts })
            || is_mutated(Mutation::NoMarker)
            || is_mutated(Mutation::AnyMarker) && fork.marker.is_some();
        (self.request_deadline.is_some() && has_marker).then(|| self.promote(fork, start, false))
    }

    /// Promotes this cluster to primary with the rows that it has. A primary that has stopped
    /// writes for a switchover can be promoted this way too. That is needed if the switchover's
    /// target is lost.
    pub fn fail_over(&self, start: &StreamPosition) -> Option<State> {
        let fork = match self.role {
            Role::Standby => self.checkpoint.clone()?,
            Role::Switching(_) => Checkpoint::of_snapshot(self.timeline(), start.clone()),
            Role::Primary | Role::Seeding | Role::Fenced { .. } => return None,
        };
        Some(self.promote(&fork, start, true))
    }

    fn promote(&self, fork: &Checkpoint, start: &StreamPosition, is_forced: bool) -> State {
        let id = TimelineId { epoch: self.timeline().epoch + 1, is_forced, primary: self.cluster };
        let kept =
            self.history.iter().position(|one| one.id == fork.timeline).map_or(0, |at| at + 1);
        let mut history = self.history[kept.saturating_sub(MAX_TIMELINES - 1)..kept].to_vec();
        history.push(Timeline {
            id,
            fork: Some(fork.clone()),
            start: start.clone(),
            feed_offset: 0,
        });
        State {
            history,
            role: Role::Primary,
            request_deadline: None,
            checkpoint: None,
            ..self.clone()
        }
    }

    /// Makes the feed times of a newly promoted cluster follow those of the primary that it replaces.
    pub fn with_feed_offset(mut self) -> State {
        if let [.., previous, own] = &mut self.history[..]
            && let Some(fork) = &own.fork
            && !is_mutated(Mutation::NoFeedOffset)
        {
            let (fork, start) = (fork.position.watermark, own.start.watermark);
            own.feed_offset = next_offset(previous.feed_offset, fork, start, own.id.is_forced);
        }
        self
    }

    /// The timelines, as the change feed needs them.
    pub fn lineage(&self) -> Lineage {
        let term = |one: &Timeline| Term {
            epoch: one.id.epoch,
            is_own: one.id.primary == self.cluster,
            is_forced: one.id.is_forced,
            start: one.fork.as_ref().map_or(Timestamp::ZERO, |_| one.start.watermark),
            end: self.successor(one.id).map_or(Timestamp::MAX, |(_, fork)| fork.position.watermark),
            offset: one.feed_offset,
        };
        Lineage(self.history.iter().map(term).collect())
    }

    /// The [`Timeline::feed_offset`] of a timeline that this cluster streams.
    pub fn feed_offset(&self, id: TimelineId) -> Option<u64> {
        self.history.iter().find(|one| one.id == id).map(|one| one.feed_offset)
    }

    /// Records that this former primary has exported the commits after `since`, which it lost in a
    /// failover. If none of these commits wrote replicated rows, the cluster becomes a standby
    /// without copying the new primary's rows.
    pub fn exported(
        &self,
        since: &StreamPosition,
        export: Export,
        has_writes: bool,
    ) -> Option<State> {
        let Role::Fenced { own, .. } = &self.role else { return None };
        if self.next_step() != (Step::Export { epoch: own.id.epoch, since: since.clone() }) {
            return None;
        }
        let next = State { export: Some(export), ..self.clone() };
        Some(match self.successor(own.id).filter(|_| !has_writes) {
            Some((_, fork)) => {
                State { role: Role::Standby, checkpoint: Some(fork.clone()), ..next }.cross_forks()
            }
            None => State { role: Role::Fenced { own: own.clone(), is_exported: true }, ..next },
        })
    }

    /// Gives up the commits that this cluster has but the primary lacks. The cluster must then copy
    /// the primary's rows again. If the cluster is a standby, it forgets its position in the
    /// primary's commit stream. If it is a fenced former primary, it skips the export of the
    /// commits that it lost in the failover.
    pub fn discard(&self) -> Option<State> {
        let role = match &self.role {
            Role::Fenced { own, .. } => Role::Fenced { own: own.clone(), is_exported: true },
            Role::Standby => Role::Standby,
            Role::Primary | Role::Switching(_) | Role::Seeding => return None,
        };
        Some(State { role, request_deadline: None, checkpoint: None, ..self.clone() })
    }

    /// Begins a full copy of the primary's rows (seeding) under a new number. That invalidates any
    /// earlier copy that is still in progress.
    pub fn begin_seeding(&self) -> Option<State> {
        matches!(self.next_step(), Step::Seed | Step::Stream { .. }).then(|| State {
            role: Role::Seeding,
            seeded: Seeded { run: self.seeded.run + 1, ..self.seeded },
            request_deadline: None,
            checkpoint: None,
            ..self.clone()
        })
    }

    pub fn is_seeding(&self, run: u64) -> bool {
        self.role == Role::Seeding && self.seeded.run == run
    }

    pub fn finish_seeding(&self, run: u64, snapshot: &Checkpoint, now: Timestamp) -> Option<State> {
        let seeded = Seeded { run, source_time: snapshot.position.watermark, local_time: now };
        let checkpoint = Some(snapshot.clone());
        self.is_seeding(run).then(|| {
            State { role: Role::Standby, seeded, checkpoint, ..self.clone() }.cross_forks()
        })
    }
}
