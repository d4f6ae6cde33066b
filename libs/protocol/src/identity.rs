//! Identifiers shared by all roles.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The globally unique id of a transaction, chosen by the query processor. Deduplication and
/// outcome lookups use it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionId(pub Uuid);

impl TransactionId {
    /// The most times that one commit is submitted. A power of two.
    pub const ATTEMPTS: usize = 8;

    /// Yields this id, then every other id under which the same commit may be submitted. They
    /// differ only in their lowest bits, so any of them gives the same set.
    pub fn attempts(self) -> impl Iterator<Item = TransactionId> {
        let attempt = move |number| TransactionId(Uuid::from_u128(self.0.as_u128() ^ number));
        (0..Self::ATTEMPTS as u128).map(attempt)
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl fmt::Debug for TransactionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub u32);

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(formatter)
            }
        }
    };
}

numbered!(
    /// The keys that one adjudicator is responsible for.
    ShardId
);
numbered!(
    /// One shard's Raft log. The adjudicator of shard `n` leads journal `n`; journal 0 also records
    /// which journals exist.
    JournalId
);
numbered!(
    /// Identifies a relation that stores keys. The id is the first four bytes of each of its keys.
    TableId
);
numbered!(
    /// A node of the cluster; stable across restarts and address changes.
    NodeId
);
