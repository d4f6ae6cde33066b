//! The clients' view of a run: latencies, outcomes and errors.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use checkers::Status;
use serde::{Deserialize, Serialize};
use tokio_postgres::Error;

/// One transaction of the session with number `slot`.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub slot: usize,
    /// The end of the transaction, measured from the start of the run.
    pub at: Duration,
    pub took: Duration,
    pub status: Status,
}

impl Sample {
    pub fn add_to(&self, chart: &mut html_report::Timeline) {
        let outcome = match self.status {
            Status::Committed => html_report::Outcome::Committed,
            Status::Failed => html_report::Outcome::Failed,
            Status::Unknown => html_report::Outcome::Unknown,
        };
        chart.record(self.at, self.took, outcome);
    }
}

/// How often an SQLSTATE occurred, and its first message.
#[derive(Clone, Debug, Serialize, Deserialize)]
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

    pub fn ended(&mut self, slot: usize, invoked: Instant, status: Status) {
        let sample = Sample { slot, at: self.begun.elapsed(), took: invoked.elapsed(), status };
        self.samples.push(sample);
    }

    /// Counts an error. Connection errors have no SQLSTATE and are ignored.
    pub fn record_error(&mut self, error: &Error) {
        let Some(error) = error.as_db_error() else { return };
        self.count(error.code().code(), error.message());
    }

    pub(crate) fn count(&mut self, sqlstate: &str, message: &str) {
        let first = || ErrorCount { times: 0, message: message.to_owned() };
        self.codes.entry(sqlstate.to_owned()).or_insert_with(first).times += 1;
    }
}
