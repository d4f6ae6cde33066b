//! Hooks that the simulator installs in each node. They record the node's activity for the
//! checkers, lower its size limits, and inject the simulation's deliberate bug, if it has one.

use std::sync::Arc;
use std::time::Duration;

use crossbar::Crossbar;
use journal::{Entries, EntryLimits, JournalConfig};
use membership::Role;
use membership::member::hooks::{Event, Hooks, Mutation};
use protocol::adjudication::{CloseTimestampError, ClosedTimestamp, TimestampCloser};
use protocol::journal::{BoxFuture, JournalEntry, JournalSink, Position};
use protocol::{JournalId, Timestamp};

use crate::node::Setup;
use crate::plan::Mutant;

const SMALL_BACKLOG_BYTES: usize = 1 << 10;
const BACK_PRESSURE_PAUSE: Duration = Duration::from_millis(5);

impl Hooks for Setup {
    fn journal_config(&self, config: JournalConfig) -> JournalConfig {
        JournalConfig {
            segment_bytes: self.plan.segment_bytes,
            cache_bytes: self.plan.cache_bytes,
            // The crossbar runs on the journals' thread here, so it cannot wait for their turn to end.
            limits: EntryLimits { large_turn: Arc::default(), ..config.limits },
            trim_stride: 4,
            simulated_latency: Some(self.disk_latency.clone()),
            ..config
        }
    }

    fn adjudicator_config(&self) -> adjudicator::Config {
        self.plan.config.clone()
    }

    fn journal_sink(&self, crossbar: Arc<Crossbar>) -> Arc<dyn JournalSink> {
        Arc::new(RecordingSink { setup: self.clone(), crossbar })
    }

    fn closed_timestamps(
        &self,
        adjudicators: Arc<dyn TimestampCloser>,
    ) -> Arc<dyn TimestampCloser> {
        let first = match self.plan.mutant {
            Some(Mutant::IgnoreOneJournal) => JournalId(self.plan.shards - 1),
            Some(Mutant::MergeByArrival) => JournalId(0),
            _ => return adjudicators,
        };
        Arc::new(IgnoredJournals { first, adjudicators })
    }

    fn slot_page_bytes(&self, _normal: usize) -> usize {
        self.plan.slot_page_bytes
    }

    fn pages_history(&self) -> bool {
        self.plan.pages_history
    }

    fn peers_at_start(&self, all: Vec<u64>) -> Vec<u64> {
        if std::mem::take(&mut self.directory.lock().skips_start_check) { Vec::new() } else { all }
    }

    fn has_bad_block(&self, _found: bool) -> bool {
        self.directory.lock().has_bad_block
    }

    fn mutation(&self) -> Option<Mutation> {
        match self.plan.mutant {
            Some(Mutant::Membership(mutation)) => Some(mutation),
            _ => None,
        }
    }

    fn observe_streamed(&self, journal: JournalId, entries: &Entries) {
        self.delivered.streamed(journal, entries);
    }

    fn observe(&self, event: Event) {
        match event {
            Event::AcknowledgedFromDelivery => self.trace.mark("acknowledged from a delivery"),
            Event::CommitInDoubt => self.trace.mark("commit in doubt"),
            Event::DoubtResolved => self.trace.mark("doubt settled"),
            Event::Streamed { is_from_leader: true } => {
                self.trace.mark("streams: entries received")
            }
            Event::Streamed { is_from_leader: false } => {
                self.trace.mark("streams: entries received from another member than the leader");
            }
            Event::StartChecked { peer } => drop(self.directory.lock().checked_by.insert(peer)),
            Event::LogRemoved => self.trace.mark("streams: log of a former member removed"),
            Event::RemoteJournalRead => self.trace.mark("streams: whole entries read remotely"),
            Event::PageRequested { slots, tau } => self.omissions.check_page(self, slots, tau),
            // No data is corrupted here, so the donor has a bug. The gain would retry and hide it.
            Event::PageInvalid(reason) => {
                self.trace.fault(format!("Pages: node {} got a wrong page: {reason}", self.node));
            }
            Event::Trimmed { journal, position } => {
                let mut trimmed = self.trimmed.lock();
                if trimmed.get(&journal) < Some(&position) {
                    trimmed.insert(journal, position);
                    self.trace
                        .line(format_args!("node {} trims {journal}@{}", self.node, position.0));
                    self.trace.mark_under_faults(match self.plan.roles[self.node as usize - 1].0 {
                        Role::Witness => "membership: trimmed on a witness",
                        _ => "membership: trimmed",
                    });
                }
            }
        }
    }
}

/// Injects a deliberate bug: reports timestamps as closed without asking the adjudicators. The bug
/// affects journal `first` and all later journals.
struct IgnoredJournals {
    first: JournalId,
    adjudicators: Arc<dyn TimestampCloser>,
}

impl TimestampCloser for IgnoredJournals {
    fn close_timestamp(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<ClosedTimestamp, CloseTimestampError>> {
        if journal < self.first {
            return self.adjudicators.close_timestamp(journal, at_least);
        }
        Box::pin(std::future::ready(Ok(ClosedTimestamp {
            journal,
            up_to: at_least,
            after: Position(0),
        })))
    }
}

/// Records the journals' deliveries and passes them to the crossbar.
struct RecordingSink {
    setup: Setup,
    crossbar: Arc<Crossbar>,
}

impl JournalSink for RecordingSink {
    fn deliver(&self, journal: JournalId, mut entries: Vec<(Position, Arc<JournalEntry>)>) {
        let Setup { node, incarnation, delivered, .. } = &self.setup;
        let omitted = delivered.take(*node, *incarnation, journal, &entries);
        self.setup.omissions.record(&self.setup, &omitted);
        if self.setup.plan.is(Mutant::SkipAfterRestart) && *incarnation > 1 && entries.len() > 1 {
            // Inject the deliberate bug: after a restart, lose the second delivered entry by
            // replacing it with one that has no effect.
            entries[1].1 = Arc::new(JournalEntry::Ceiling(Timestamp::ZERO));
        }
        if self.setup.plan.is(Mutant::ApplyAgain) && *incarnation > 1 {
            apply_again(&mut entries);
        }
        self.crossbar.deliver(journal, entries);
    }

    fn back_pressure(&self, journal: JournalId) -> Option<BoxFuture<()>> {
        // No simulation is large enough to reach the crossbar's real backlog limit. To test back
        // pressure anyway, a third of the seeds delay deliveries as soon as the backlog exceeds
        // `SMALL_BACKLOG_BYTES`.
        let is_slow =
            self.setup.plan.seed % 3 == 1 && self.crossbar.backlog_bytes() > SMALL_BACKLOG_BYTES;
        if !is_slow {
            return self.crossbar.back_pressure(journal);
        }
        self.setup.trace.mark("delivery held back");
        Some(Box::pin(tokio::time::sleep(BACK_PRESSURE_PAUSE)))
    }

    fn announce(&self, journal: JournalId, delivered: Position, tau: Timestamp) -> BoxFuture<()> {
        self.crossbar.announce(journal, delivered, tau)
    }

    fn skipped(&self, journal: JournalId, from: Position, to: Position) {
        let node = self.setup.node;
        let (from, to) = (from.0, to.0);
        self.setup.trace.fault(format!(
            "Replicas: node {node} will never have entries {from} to {to} of journal {journal}"
        ));
    }
}

/// Injects a deliberate bug: the deltas of the first entry are applied twice.
fn apply_again(entries: &mut [(Position, Arc<JournalEntry>)]) {
    let Some((_, entry)) = entries.first_mut() else { return };
    if let JournalEntry::Transactions(all) = &**entry {
        let mut all = all.clone();
        for one in &mut all {
            one.row_deltas.extend(one.row_deltas.clone());
        }
        *entry = Arc::new(JournalEntry::Transactions(all));
    }
}
