//! The clients' view of a run: latencies, outcomes and errors, and the times of the faults.
//!
//! The SQLSTATEs are checked too. A fault can explain a lost connection, but never an internal
//! error.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio_postgres::Error;

use crate::nemesis::Nemesis;
use crate::scenarios::NO_QUORUM;
use crate::session::Outcome;

/// How one transaction ended for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Committed,
    Failed,
    Unknown,
}

#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// The end of the transaction, measured from the start of the run.
    pub at: Duration,
    pub took: Duration,
    pub end: End,
}

/// A fault and its time range.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    pub kind: Nemesis,
    pub from: Duration,
    pub to: Duration,
}

/// How often an SQLSTATE occurred, and its first message.
#[derive(Clone, Debug)]
pub struct ErrorCount {
    pub times: u64,
    pub message: String,
}

/// The samples and errors of all clients of a run.
#[derive(Clone, Debug)]
pub struct Timeline {
    begun: Instant,
    pub samples: Vec<Sample>,
    pub codes: BTreeMap<String, ErrorCount>,
}

/// The timeline that all clients share.
pub type Log = Rc<RefCell<Timeline>>;

impl Timeline {
    pub fn new(begun: Instant) -> Timeline {
        Timeline { begun, samples: Vec::new(), codes: BTreeMap::new() }
    }

    pub fn ended(&mut self, invoked: Instant, outcome: &Outcome) {
        let end = match outcome {
            Outcome::Committed => End::Committed,
            Outcome::Failed(_) => End::Failed,
            Outcome::Unknown => End::Unknown,
        };
        let sample = Sample { at: self.begun.elapsed(), took: invoked.elapsed(), end };
        self.samples.push(sample);
    }

    /// Counts an error. Connection errors have no SQLSTATE and are ignored.
    pub fn record_error(&mut self, error: &Error) {
        let Some(error) = error.as_db_error() else { return };
        let message = || ErrorCount { times: 0, message: error.message().to_owned() };
        let code = error.code().code().to_owned();
        self.codes.entry(code).or_insert_with(message).times += 1;
    }

    /// Returns a finding for each SQLSTATE that occurred, except those that `nemesis` can cause and
    /// those listed in `conflicts`.
    pub fn unexpected_errors(&self, nemesis: Nemesis, conflicts: &[&str]) -> Vec<String> {
        let wrong = self.codes.iter().filter(|(code, _)| !is_expected(code, nemesis, conflicts));
        wrong
            .map(|(code, ErrorCount { times, message })| {
                format!("{times} times SQLSTATE {code}, which no fault explains: {message}")
            })
            .collect()
    }
}

/// Whether an error with this SQLSTATE is expected. The workloads themselves cause the codes in
/// `conflicts`; any other code needs a fault of `nemesis` that explains it.
fn is_expected(code: &str, nemesis: Nemesis, conflicts: &[&str]) -> bool {
    match code {
        _ if conflicts.contains(&code) => true,
        _ if nemesis == Nemesis::NoQuorum => NO_QUORUM.contains(&code),
        "57014" => nemesis.cancels(),
        "25006" => nemesis == Nemesis::Switchover,
        "53100" => nemesis.fills_disks(),
        // A node shut down, lost its quorum, or does not know the outcome of a commit.
        "57P01" | "57P02" | "57P03" | "08006" | "08007" | "40003" => !nemesis.is_transparent(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_errors_other_than_conflicts_must_be_explained_by_an_injected_fault() {
        for (code, nemesis, expected) in [
            ("40001", Nemesis::None, true),
            ("57P01", Nemesis::None, false),
            ("57P01", Nemesis::Kill, true),
            ("57P01", Nemesis::Recycle, false),
            ("57014", Nemesis::Kill, false),
            ("57014", Nemesis::Cancel, true),
            ("57P03", Nemesis::NoQuorum, true),
            ("08006", Nemesis::NoQuorum, false),
            ("40P01", Nemesis::Mixed, false),
            ("XX000", Nemesis::Mixed, false),
        ] {
            assert_eq!(
                is_expected(code, nemesis, &["40001"]),
                expected,
                "{code} under {nemesis:?}"
            );
        }
    }
}
