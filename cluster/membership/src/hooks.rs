//! Points at which a test observes a node, shrinks its limits or injects a bug.

use std::sync::Arc;

use crossbar::Crossbar;
use journal::JournalConfig;
use protocol::JournalId;
use protocol::adjudication::TimestampCloser;
use protocol::journal::{JournalSink, Position};

/// An internal event that is reported to the simulator's checkers.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    CommitInDoubt,
    DoubtResolved,
    Trimmed { journal: JournalId, position: Position },
}

/// A deliberate bug, to show that the checkers catch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// A witness does not store its journal positions when it discards a transaction.
    WitnessSkipsPositions,
    /// A silent voter is removed in one change, and its replacement added in the next.
    RemoveVoterFirst,
}

/// The simulator's hooks. The default implementations leave the node unchanged.
pub trait Hooks: Send + Sync {
    fn journal_config(&self, config: JournalConfig) -> JournalConfig {
        config
    }

    fn adjudicator_config(&self) -> adjudicator::Config {
        adjudicator::Config::default()
    }

    /// The sink that journals deliver their entries to.
    fn journal_sink(&self, crossbar: Arc<Crossbar>) -> Arc<dyn JournalSink> {
        crossbar
    }

    /// The crossbar's source of closed timestamps.
    fn closed_timestamps(
        &self,
        adjudicators: Arc<dyn TimestampCloser>,
    ) -> Arc<dyn TimestampCloser> {
        adjudicators
    }

    fn mutation(&self) -> Option<Mutation> {
        None
    }

    fn observe(&self, _event: Event) {}
}
