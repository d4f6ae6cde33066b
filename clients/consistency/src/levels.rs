//! The isolation level that transactions request, and the model against which they are checked.

use checkers::Level;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::session::Session;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    pub fn begin(self) -> &'static str {
        match self {
            Isolation::ReadCommitted => "begin isolation level read committed",
            Isolation::RepeatableRead => "begin isolation level repeatable read",
            Isolation::Serializable => "begin isolation level serializable",
        }
    }

    /// As [`Isolation::begin`], but a standby gets REPEATABLE READ instead of SERIALIZABLE, which
    /// PostgreSQL refuses there.
    pub(crate) fn begin_in(self, session: &Session) -> &'static str {
        match self {
            Isolation::Serializable if session.is_read_only => Isolation::RepeatableRead.begin(),
            _ => self.begin(),
        }
    }

    /// The strongest model that a primary guarantees at this level, in every concurrency mode.
    pub fn model(self) -> Model {
        match self {
            Isolation::ReadCommitted => Model::ReadCommitted,
            Isolation::RepeatableRead => Model::StrongSnapshot,
            Isolation::Serializable => Model::StrictSerializable,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Model {
    /// Reads see only committed writes
    ReadCommitted,
    /// Snapshot isolation; a snapshot may be stale
    Snapshot,
    /// Snapshot isolation, and each client sees its own earlier commits
    SessionSnapshot,
    /// Snapshot isolation, and a transaction sees all commits acknowledged before it began
    StrongSnapshot,
    /// Some serial order explains all results
    Serializable,
    /// A serial order that agrees with real time explains all results
    StrictSerializable,
}

impl Model {
    pub fn level(self) -> Level {
        match self {
            Model::ReadCommitted => Level::ReadCommitted,
            Model::Snapshot => Level::Snapshot,
            Model::SessionSnapshot => Level::SessionSnapshot,
            Model::StrongSnapshot => Level::StrongSnapshot,
            Model::Serializable => Level::Serializable,
            Model::StrictSerializable => Level::StrictSerializable,
        }
    }
}
