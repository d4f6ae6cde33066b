//! Compares the outcomes reported to clients with the final contents of the journals.

use std::collections::BTreeMap;
use std::fmt;

use crate::history::{History, Operation, Status};

/// The outcome that a client received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reported {
    Committed {
        tau_commit: u64,
    },
    Refused,
    /// The outcome was reported as unknown, or never reported.
    Unknown,
}

/// A durability violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The transaction was acknowledged as committed, but is in no journal.
    Lost { transaction: u64, tau_commit: u64 },
    /// The commit was acknowledged with a timestamp that differs from the one in its journal.
    Moved { transaction: u64, acknowledged: u64, held: u64 },
    /// The transaction was reported as refused, but is in a journal.
    Refused { transaction: u64, tau_commit: u64 },
    /// The transaction appears in the journals more than once.
    Twice { transaction: u64 },
    /// The transaction is in a journal, although no client sent it.
    Unsent { transaction: u64 },
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Lost { transaction, tau_commit } => {
                write!(
                    formatter,
                    "T{transaction} was acknowledged at {tau_commit} but is in no journal"
                )
            }
            Fault::Moved { transaction, acknowledged, held } => {
                write!(
                    formatter,
                    "T{transaction} was acknowledged at {acknowledged} and is at {held}"
                )
            }
            Fault::Refused { transaction, tau_commit } => {
                write!(formatter, "T{transaction} was refused and is in a journal at {tau_commit}")
            }
            Fault::Twice { transaction } => {
                write!(formatter, "T{transaction} is in the journals more than once")
            }
            Fault::Unsent { transaction } => {
                write!(formatter, "T{transaction} is in a journal but no client sent it")
            }
        }
    }
}

/// Compares the outcomes that were `reported` to clients with the contents of the journals. `held`
/// lists every transaction in the journals with its `tau_commit`. Leave read-only transactions out
/// of `reported`, because they are in no journal.
pub fn check(reported: &BTreeMap<u64, Reported>, held: &[(u64, u64)]) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut found: BTreeMap<u64, u64> = BTreeMap::new();
    for (transaction, tau_commit) in held.iter().copied() {
        if found.insert(transaction, tau_commit).is_some() {
            faults.push(Fault::Twice { transaction });
        }
        if !reported.contains_key(&transaction) {
            faults.push(Fault::Unsent { transaction });
        }
    }
    for (transaction, reported) in reported {
        let transaction = *transaction;
        match (reported, found.get(&transaction).copied()) {
            (Reported::Committed { tau_commit }, None) => {
                faults.push(Fault::Lost { transaction, tau_commit: *tau_commit });
            }
            (Reported::Committed { tau_commit }, Some(held)) if held != *tau_commit => {
                faults.push(Fault::Moved { transaction, acknowledged: *tau_commit, held });
            }
            (Reported::Refused, Some(tau_commit)) => {
                faults.push(Fault::Refused { transaction, tau_commit });
            }
            _ => {}
        }
    }
    faults
}

/// The acknowledged appends that the final reads miss, each as its transaction, key and value. The
/// final reads are the transactions from index `final_reads` on, and cover all keys. The last
/// read of each key counts.
pub fn lost_appends(history: &History, final_reads: usize) -> Vec<(usize, u64, u64)> {
    let mut lists: BTreeMap<u64, &[u64]> = BTreeMap::new();
    for operation in history.transactions.iter().skip(final_reads).flat_map(|one| &one.operations) {
        if let Operation::Read { key, list } = operation {
            lists.insert(*key, list);
        }
    }
    let mut lost = Vec::new();
    for (index, one) in history.transactions.iter().enumerate() {
        for operation in &one.operations {
            if let Operation::Append { key, value } = operation
                && one.status == Status::Committed
                && !lists.get(key).is_some_and(|list| list.contains(value))
            {
                lost.push((index, *key, *value));
            }
        }
    }
    lost
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A transaction with an unknown outcome may be either present or absent.
    ///
    /// Checks: D1, D2, A1
    #[test]
    fn durability_checker_compares_reported_outcomes_with_stored_commits() {
        let reported = BTreeMap::from([
            (1, Reported::Committed { tau_commit: 10 }),
            (2, Reported::Refused),
            (3, Reported::Unknown),
        ]);
        assert_eq!(check(&reported, &[(1, 10)]), []);
        assert_eq!(check(&reported, &[(1, 10), (3, 11)]), []);
        assert_eq!(check(&reported, &[]), [Fault::Lost { transaction: 1, tau_commit: 10 }]);
        let moved = Fault::Moved { transaction: 1, acknowledged: 10, held: 11 };
        assert_eq!(check(&reported, &[(1, 11)]), [moved]);
        let refused = Fault::Refused { transaction: 2, tau_commit: 12 };
        assert_eq!(check(&reported, &[(1, 10), (2, 12)]), [refused]);
        assert_eq!(check(&reported, &[(1, 10), (1, 10)]), [Fault::Twice { transaction: 1 }]);
        assert_eq!(check(&reported, &[(1, 10), (4, 12)]), [Fault::Unsent { transaction: 4 }]);
    }
}
