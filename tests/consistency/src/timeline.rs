//! What clients felt, and when which fault was at work: how long transactions took, how they ended, what they were told.
//!
//! The SQLSTATEs are judged too. A fault excuses a lost connection, and nothing excuses an internal error.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio_postgres::Error;

use crate::bad_days::NO_QUORUM;
use crate::nemesis::Nemesis;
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
    /// When it ended, from the start of the run.
    pub at: Duration,
    pub took: Duration,
    pub end: End,
}

/// A fault at work.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    pub kind: Nemesis,
    pub from: Duration,
    pub to: Duration,
}

/// How often an SQLSTATE came, and the first message with it.
#[derive(Clone, Debug)]
pub struct Told {
    pub times: u64,
    pub message: String,
}

/// What the clients of a run noted.
#[derive(Clone, Debug)]
pub struct Timeline {
    begun: Instant,
    pub samples: Vec<Sample>,
    pub codes: BTreeMap<String, Told>,
}

/// One log of all clients.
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

    /// An error without an SQLSTATE is one of the connection and says nothing of the node.
    pub fn told(&mut self, error: &Error) {
        let Some(error) = error.as_db_error() else { return };
        let message = || Told { times: 0, message: error.message().to_owned() };
        let code = error.code().code().to_owned();
        self.codes.entry(code).or_insert_with(message).times += 1;
    }

    /// What clients should never have been told under this nemesis, given the workloads' own errors.
    pub fn unexcused(&self, nemesis: Nemesis, conflicts: &[&str]) -> Vec<String> {
        let wrong = self.codes.iter().filter(|(code, _)| !is_excused(code, nemesis, conflicts));
        wrong
            .map(|(code, Told { times, message })| {
                format!("{times} times SQLSTATE {code}, which nothing excuses: {message}")
            })
            .collect()
    }
}

/// Conflicts and taken names belong to the work. The rest needs a fault that explains it.
fn is_excused(code: &str, nemesis: Nemesis, conflicts: &[&str]) -> bool {
    match code {
        _ if conflicts.contains(&code) => true,
        _ if nemesis == Nemesis::NoQuorum => NO_QUORUM.contains(&code),
        "57014" => nemesis.cancels(),
        "25006" => nemesis == Nemesis::Switchover,
        "53100" => nemesis.fills_disks(),
        // Nodes that end, that cannot reach a majority, or that do not know how a commit ended.
        "57P01" | "57P02" | "57P03" | "08006" | "08007" | "40003" => !nemesis.is_unnoticed(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fault_excuses_an_error_that_is_not_a_conflict() {
        for (code, nemesis, excused) in [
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
            assert_eq!(is_excused(code, nemesis, &["40001"]), excused, "{code} under {nemesis:?}");
        }
    }
}
