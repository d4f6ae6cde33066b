//! Collects conflicts and statement statistics from all nodes.
//!
//! A conflict is recorded on the loser's node. The commit protocol tells that node at most the winner's
//! id, so a background task asks all nodes who the winner was, before they forget it. The task runs only
//! after conflicts, and asks about many at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use types::Oid;

use crate::services::Services;
use crate::services::commit::history::History;
use crate::services::peers::{Replies, Request, Response};
use crate::statistics::conflicts::{Conflict, ConflictLog, Location, Search, Winners, keep_first};
use crate::statistics::usage::{Costs, Entry, SlowPlan, StatementId};

const SEARCH_INTERVAL: Duration = Duration::from_millis(100);

/// What one node asks the others. A database of `None` stands for all.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Question {
    Totals,
    Conflicts(Option<Oid>),
    Statements(Option<Oid>),
    /// The statements with these databases and ids.
    Texts(BTreeSet<(Oid, StatementId)>),
    Winners(Vec<Search>),
}

/// A node's answer. Only the list that was asked for is filled.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub location: Location,
    /// The conflicts that were recorded, those that were dropped, and the evicted statements.
    pub totals: [u64; 3],
    pub conflicts: Vec<Conflict>,
    pub statements: Vec<Entry>,
    /// Sent with the statements of all databases, which only monitoring roles ask for.
    pub plans: Vec<SlowPlan>,
    winners: Winners,
}

/// In a query processor process, only the round-trip time is used.
#[derive(Default)]
pub struct Diagnosis {
    pub(crate) commits: Arc<History>,
    conflicts: ConflictLog,
    round_trip_micros: AtomicU64,
}

impl Diagnosis {
    /// The round-trip time to the nearest other region, or zero if there is none.
    pub(crate) fn region_round_trip(&self) -> Duration {
        Duration::from_micros(self.round_trip_micros.load(Ordering::Relaxed))
    }

    pub fn set_region_round_trip(&self, time: Duration) {
        self.round_trip_micros.store(time.as_micros() as u64, Ordering::Relaxed);
    }

    /// Counts a wait for other nodes as cross-region if a message from another region could have
    /// arrived during it. A session does not learn which nodes it has waited for.
    pub(crate) fn count_if_distant(&self, costs: &mut Costs, waited: Duration) {
        let one_way = self.region_round_trip() / 2;
        if !one_way.is_zero() && waited >= one_way {
            metrics::counter!("quorate_cross_region_waits_total").increment(1);
            costs.cross_region_waits += 1;
            costs.cross_region_wait += waited;
        }
    }
}

/// Records a conflict in the node's own process.
pub(crate) fn record(services: &Arc<Services>, conflict: Conflict) {
    if services.diagnosis.conflicts.record(conflict) {
        services.spawn(find_winners(Arc::clone(services)));
    }
}

async fn find_winners(services: Arc<Services>) {
    loop {
        tokio::time::sleep(SEARCH_INTERVAL).await;
        let asked_at = services.clock.now().latest;
        let Some(searches) = services.diagnosis.conflicts.searches() else { return };
        let request = Request::Diagnosis { question: Question::Winners(searches), skipped: vec![] };
        let replies = services.ask_cluster(request).await.unwrap_or_default();
        services.diagnosis.conflicts.resolve(&winners_in(reports_in(replies)), asked_at);
    }
}

pub(crate) fn answer(services: &Services, question: &Question) -> Report {
    let Diagnosis { commits, conflicts, .. } = &services.diagnosis;
    let region = services.peers.network().map(|network| network.region()).unwrap_or_default();
    let (recorded, dropped) = conflicts.counts();
    let mut report = Report {
        location: Location { node: services.node.number(), region },
        totals: [recorded, dropped, services.usage.evicted()],
        ..Report::default()
    };
    match question {
        Question::Totals => {}
        Question::Conflicts(database) => report.conflicts = conflicts.recent(*database),
        Question::Statements(wanted) => {
            if wanted.is_none() {
                report.plans = services.usage.plans();
            }
            report.statements =
                services.usage.entries(|database, _| wanted.is_none_or(|one| one == database));
        }
        Question::Texts(ids) => {
            report.statements =
                services.usage.entries(|database, id| ids.contains(&(database, id)));
        }
        Question::Winners(searches) => report.winners = commits.winners(searches, &report.location),
    }
    report
}

pub(crate) fn reports_in(replies: Replies) -> Vec<Report> {
    let mut reports = Vec::new();
    for response in replies.responses {
        if let Response::Diagnosis(report) = response {
            reports.push(*report);
        }
    }
    reports.sort_by_key(|report| report.location.node);
    reports
}

pub(crate) fn winners_in(reports: Vec<Report>) -> Winners {
    let mut winners = Winners::new();
    for (search, winner) in reports.into_iter().flat_map(|report| report.winners) {
        keep_first(&mut winners, search, winner);
    }
    winners
}
