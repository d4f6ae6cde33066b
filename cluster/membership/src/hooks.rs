//! Points at which a test observes a node, shrinks its limits or injects a bug.

use std::sync::Arc;

use crossbar::Crossbar;
use journal::JournalConfig;
use protocol::JournalId;
use protocol::adjudication::TimestampCloser;
use protocol::journal::{JournalSink, Position};

/// Something that a checker cannot see from outside.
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

/// The defaults change nothing.
pub trait Hooks: Send + Sync {
    fn journal_config(&self, config: JournalConfig) -> JournalConfig {
        config
    }

    fn adjudicator_config(&self) -> adjudicator::Config {
        adjudicator::Config::default()
    }

    /// Where journals deliver their entries.
    fn journal_sink(&self, crossbar: Arc<Crossbar>) -> Arc<dyn JournalSink> {
        crossbar
    }

    /// Where the crossbar requests closed timestamps.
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
