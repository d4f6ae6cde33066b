//! Numbers the runs of the SQL editor, so that each one runs at most once, and only in the
//! transaction that its page shows.
//!
//! A transaction begins or ends only in a run. Each report has the run's number and the state of
//! the transaction, and a page asks for the next number. So a page that has missed a report, as
//! after a reload or beside a second tab, cannot run anything until it has read that report.
//!
//! | the request has | [`Editor::admit`] | [`Editor::settle`] |
//! | --- | --- | --- |
//! | the next number | runs it | uses up the number, so that a delayed request cannot run |
//! | the last run's number and key | gets that run's report | gets that run's report |
//! | anything else | is refused | gets the last run's report |
//!
//! Example: a page sends run 7, an INSERT, and gets no answer. It settles run 7 until the node
//! answers. If the request had arrived, the report says that the row is committed. Otherwise it says
//! that nothing was run, and that remains true.

mod fate;
mod link;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Notify, watch};

pub use self::fate::Fate;
use self::link::{Link, Transaction};
use crate::error::ApiError;
use crate::session::{Login, Target};
use crate::sql::Outcome;

/// A report repeats this many characters of its SQL, for a page that did not send it.
const EXCERPT_CHARACTERS: usize = 200;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunId {
    /// Counts the runs of a sign-in, from 1.
    pub number: u64,
    /// Chosen at random by the page. It tells a repeated request from that of another tab.
    pub key: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    #[default]
    Run,
    Explain,
    Analyze,
}

pub struct Run {
    pub id: RunId,
    pub target: Target,
    pub sql: String,
    pub mode: Mode,
}

/// How a run has ended, and the state that it has left.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    run: RunId,
    excerpt: String,
    mode: Mode,
    /// Whether the SQL was sent to the database. If not, the outcome's error may give the reason.
    has_run: bool,
    transaction: Option<Transaction>,
    #[serde(flatten)]
    outcome: Outcome,
}

struct Latest {
    /// The run that was admitted last. It has ended if `report` is its report.
    admitted: RunId,
    report: Arc<Report>,
}

impl Latest {
    fn is_running(&self) -> bool {
        self.admitted != self.report.run
    }

    fn is_next(&self, id: RunId) -> bool {
        !self.is_running() && id.number == self.admitted.number + 1
    }
}

pub enum Admission {
    /// The caller must pass the run to [`Editor::execute`].
    New,
    Repeated,
}

pub struct Editor {
    latest: watch::Sender<Latest>,
    link: Mutex<Link>,
    /// Where the editor is connected, or is connecting. It is readable while a run locks `link`.
    targets: parking_lot::Mutex<Vec<Target>>,
    cancel: Notify,
}

impl Default for Editor {
    fn default() -> Editor {
        let latest = Latest { admitted: RunId::default(), report: Arc::default() };
        Editor {
            latest: watch::Sender::new(latest),
            link: Mutex::default(),
            targets: parking_lot::Mutex::default(),
            cancel: Notify::new(),
        }
    }
}

impl Editor {
    pub fn admit(&self, id: RunId) -> Result<Admission, ApiError> {
        let mut admission = Err("the page has missed a run");
        self.latest.send_modify(|latest| {
            if latest.is_next(id) {
                latest.admitted = id;
                admission = Ok(Admission::New);
            } else if latest.admitted == id {
                admission = Ok(Admission::Repeated);
            } else if latest.is_running() {
                admission = Err("a statement is already running");
            }
        });
        admission.map_err(|reason| ApiError::Conflict(reason.to_owned()))
    }

    /// Makes sure that run `id` never starts, unless it has already.
    pub fn settle(&self, id: RunId) {
        self.latest.send_modify(|latest| {
            if latest.is_next(id) {
                let transaction = latest.report.transaction.clone();
                latest.admitted = id;
                latest.report = Arc::new(Report { run: id, transaction, ..Report::default() });
            }
        });
    }

    /// Waits until no run is under way, and returns the report of the last one.
    pub async fn last_report(&self) -> Arc<Report> {
        let mut changes = self.latest.subscribe();
        let latest = changes.wait_for(|latest| !latest.is_running()).await;
        latest.expect("the editor owns the sender").report.clone()
    }

    /// Runs an admitted run, and never retries it. It is cancelled by [`Editor::cancel`], or when
    /// `abandoned` resolves. The only error is a refused login.
    pub async fn execute(
        &self,
        login: &Login,
        run: Run,
        abandoned: impl Future<Output = ()>,
    ) -> Result<Arc<Report>, ApiError> {
        let cancelled = self.cancel.notified();
        let interrupted = async {
            tokio::select! {
                () = cancelled => {}
                () = abandoned => {}
            }
        };
        let mut link = self.link.lock().await;
        self.targets.lock().push(run.target.clone());
        let result = link.run(login, &run, interrupted).await;
        *self.targets.lock() = Vec::from_iter(link.target().cloned());
        let mut report = Report {
            run: run.id,
            excerpt: run.sql.chars().take(EXCERPT_CHARACTERS).collect(),
            mode: run.mode,
            has_run: result.is_ok(),
            transaction: link.transaction(),
            outcome: Outcome::default(),
        };
        let mut refused_login = None;
        match result {
            Ok(outcome) => report.outcome = outcome,
            Err(error) => {
                report.outcome.error = Some(error.to_message());
                refused_login = matches!(error, ApiError::Login(_)).then_some(error);
            }
        }
        let report = Arc::new(report);
        self.latest.send_modify(|latest| latest.report = report.clone());
        refused_login.map_or(Ok(report), Err)
    }

    pub fn targets(&self) -> Vec<Target> {
        self.targets.lock().clone()
    }

    /// Cancels the running statement, if there is one.
    pub fn cancel(&self) {
        self.cancel.notify_waiters();
    }
}
