//! Chooses the regions of a journal's leader and nearest voters by the expected time of a commit.
//!
//! That time is the mean round trip from the clients to the leader, plus the round trip from the leader to
//! its nearest majority. A journal moves only if another [`Layout`] has been clearly faster for [`DELAY`].
//! It does not move back unless the old layout becomes clearly faster in turn.
//!
//! | case | what may move |
//! | --- | --- |
//! | the operator has chosen a home region or leader regions | only the voters of other regions |
//! | the placer has divided the votes | only the leader, among the preferred voters |
//! | few commits, and no choice of the operator | nothing |
//!
//! The spread of the voters over regions and zones always comes first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::JournalId;
use tokio::time::Instant;

use super::Placement;
use super::distances::Distances;
use crate::table::record::{NodeRecord, Role};

/// How long another layout must have been clearly faster, within one Raft term.
const DELAY: Duration = Duration::from_secs(5);
/// A layout is clearly faster if it saves this much, and [`GAIN_PERCENT_MIN`] of the time.
const GAIN_MIN: Duration = Duration::from_millis(10);
const GAIN_PERCENT_MIN: u32 = 20;

fn is_clearly_faster(time: Duration, than: Duration) -> bool {
    than.saturating_sub(time) >= GAIN_MIN.max(than * GAIN_PERCENT_MIN / 100)
}

/// Where a journal's leader and its nearest majority are.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Layout {
    /// `None` if the operator has chosen.
    pub leader: Option<String>,
    /// The regions that should have a voter.
    pub voters: Vec<String>,
}

impl<'a> Placement<'a> {
    fn is_chosen_by_operator(&self) -> bool {
        self.home.is_some() || !self.settings.leader_regions.is_empty()
    }

    fn region_of(&self, node: u64) -> Option<&'a str> {
        let record = self.nodes.iter().find(|one| u64::from(one.node) == node)?;
        Some(&record.locality.region)
    }

    fn current_voters(&self) -> BTreeSet<u64> {
        self.status.members.iter().filter(|one| one.is_voter).map(|one| one.node).collect()
    }

    /// The expected time of a commit that is led from `region`. `None` if a measurement is missing.
    fn commit_time(
        &self,
        distances: &Distances,
        region: &str,
        voters: &BTreeSet<u64>,
    ) -> Option<Duration> {
        let answers = |node: &&u64| u32::try_from(**node).is_ok_and(|node| self.answers(node));
        let round_trip = |node: &u64| distances.between(region, self.region_of(*node)?);
        let mut times: Vec<Duration> =
            voters.iter().filter(answers).map(round_trip).collect::<Option<_>>()?;
        times.sort_unstable();
        let to_majority = *times.get(voters.len() / 2)?;
        match self.is_chosen_by_operator() {
            true => Some(to_majority),
            false => Some(to_majority + distances.to_clients(region)?),
        }
    }

    /// The regions that should vote if the journal is led from `region`: that one, those that the operator
    /// has listed, and the nearest ones up to a majority.
    fn nearest_regions(&self, distances: &Distances, region: &str) -> Vec<String> {
        if !self.preferred.is_empty() {
            return Vec::new();
        }
        let can_vote = |one: &&NodeRecord| {
            one.may_vote() && one.role != Role::Witness && self.answers(one.node)
        };
        let distance = |one: &'a NodeRecord| {
            Some((distances.between(region, &one.locality.region)?, &one.locality.region))
        };
        let by_distance: BTreeSet<(Duration, &String)> =
            self.nodes.iter().filter(can_vote).filter_map(distance).collect();
        let nearest = by_distance.into_iter().take(self.wanted() / 2 + 1).map(|(_, name)| name);
        let has_voter = |name: &&String| {
            self.nodes.iter().any(|one| self.votes(one.node) && one.locality.region == **name)
        };
        nearest.chain(self.settings.leader_regions.iter().filter(has_voter)).cloned().collect()
    }

    /// The best layout for each region that may lead, with its commit time, fastest first.
    fn layouts(&self, distances: &Distances) -> Vec<(Duration, Layout)> {
        let may_lead = |one: &NodeRecord| match self.is_chosen_by_operator() {
            true => self.is_own(one.node),
            false => {
                self.leader_rank(one.node.into()).is_some()
                    && self.is_preferred(one.node.into())
                    && self.answers(one.node)
                    && (self.may_lead)(one.node)
                    && self.pace_rank(one.node.into()) == 0
            }
        };
        let leaders = || self.nodes.iter().filter(|one| may_lead(one));
        let regions: BTreeSet<&str> = leaders().map(|one| one.locality.region.as_str()).collect();
        let layout = |region: &str| {
            let near = self.nearest_regions(distances, region);
            let leader = (!self.is_chosen_by_operator()).then_some(region);
            let then = Placement { home: self.home.or(leader), near: &near, ..*self };
            let voters = then.best_voters(|_| true);
            leaders()
                .find(|one| one.locality.region == region && voters.contains(&one.node.into()))?;
            let time = self.commit_time(distances, region, &voters)?;
            Some((time, Layout { leader: leader.map(str::to_owned), voters: near }))
        };
        let mut all: Vec<(Duration, Layout)> = regions.into_iter().filter_map(layout).collect();
        all.sort_unstable();
        all
    }

    /// The commit time if `leader` led the current voters.
    fn time_under(&self, distances: &Distances, leader: u64) -> Option<Duration> {
        self.commit_time(distances, self.region_of(leader)?, &self.current_voters())
    }

    /// The layouts that are clearly faster than the current one, fastest first. `self.home` must be the
    /// journal's home region.
    pub fn faster_layouts(&self, distances: &Distances) -> Vec<Layout> {
        let now = self.time_under(distances, self.own).filter(|_| !distances.is_empty());
        let Some(now) = now else { return Vec::new() };
        let all = self.layouts(distances).into_iter();
        all.filter(|(time, _)| is_clearly_faster(*time, now)).map(|(_, layout)| layout).collect()
    }

    /// Whether commits would be slower if they were led from `region` than from some other one. This asks
    /// for a smaller difference than a move does, so that a leader that has left does not return.
    pub fn has_faster_region_than(&self, distances: &Distances, region: &str) -> bool {
        let all = self.layouts(distances);
        let there = all.iter().find(|(_, layout)| layout.leader.as_deref() == Some(region));
        there.is_some_and(|(time, _)| *time >= all[0].0 + GAIN_MIN / 2)
    }

    /// Whether the leadership would soon return if it moved to `node`.
    pub fn is_clearly_slower_under(&self, distances: &Distances, node: u64) -> bool {
        let times = self.time_under(distances, self.own).zip(self.time_under(distances, node));
        !self.is_chosen_by_operator()
            && times.is_some_and(|(here, there)| is_clearly_faster(here, there))
    }
}

/// For each journal that has a faster layout: the Raft term, since when, and the layout that it moves to.
#[derive(Default)]
pub struct Moves(BTreeMap<JournalId, (u64, Instant, Option<Layout>)>);

impl Moves {
    /// Chooses among the `faster` layouts once there have been some for [`DELAY`]. The choice stays while
    /// it is among them, because a move can take several steps.
    pub fn choose(
        &mut self,
        journal: JournalId,
        term: u64,
        faster: &[Layout],
        now: Instant,
    ) -> Option<Layout> {
        let known = self.0.remove(&journal).filter(|(known, ..)| *known == term);
        let (fastest, (_, since, before)) = (faster.first()?, known.unwrap_or((term, now, None)));
        let kept = before.filter(|layout| faster.contains(layout));
        let chosen = (now - since >= DELAY).then(|| kept.unwrap_or_else(|| fastest.clone()));
        self.0.insert(journal, (term, since, chosen.clone()));
        chosen
    }
}
