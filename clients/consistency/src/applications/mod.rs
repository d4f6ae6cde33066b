//! Workloads that coordinate as applications do: through locks, sequences and notifications.
//!
//! Each has a rule that holds on PostgreSQL at one isolation level, and always uses that level. Any
//! transaction may fail, for example with 40001, but no commit may break the rule. Clients close
//! their connections at random, also while they wait for a lock or for COMMIT.
//!
//! [`checkers::applications`] describes the history and the rules.

mod booking;
mod index_skew;
mod listen;
mod queue;
mod recorder;
mod stream;

use std::cell::Ref;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use checkers::Status;
use checkers::applications::{self as rules, History, Row, Violation};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::Client;

use self::recorder::Recorder;
use crate::levels::Isolation;
use crate::session::{Outcome, Session, number, rows};

/// The share of the steps in which the client sets a time at which it disconnects.
const DISCONNECTS: f64 = 0.1;
/// The final read may take this much longer for each write.
const TIME_PER_WRITE: Duration = Duration::from_micros(100);
/// Statements outside a transaction block need this level too.
const SETTINGS: &str = "set default_transaction_isolation = 'read committed'";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Booking,
    Queue,
    Stream,
    Listen,
    IndexSkew,
}

/// What a checker had to work with.
pub struct Evidence {
    pub summary: String,
    /// Why the history could hide a broken rule.
    pub doubts: Vec<String>,
}

impl Kind {
    pub fn check(self, history: &History) -> Vec<Violation> {
        match self {
            Kind::Booking => rules::numbers::check(history, "double-booking"),
            Kind::Queue => rules::queue::check(history),
            Kind::Stream => rules::stream::check(history),
            Kind::Listen => rules::notifications::check(history),
            Kind::IndexSkew => rules::numbers::check(history, "write-skew"),
        }
    }

    /// Each form of write must have committed, and each count must be at least `minimum`.
    pub fn evidence(self, history: &History, minimum: u64) -> Evidence {
        let mut counts = vec![(history.concurrent_commits(), "concurrent commits")];
        let forms = match self {
            Kind::Booking => booking::forms(),
            Kind::Queue => queue::FORMS.map(str::to_owned).into(),
            Kind::Stream => {
                counts.push((history.polls.len() as u64, "polls"));
                stream::FORMS.map(str::to_owned).into()
            }
            Kind::Listen => {
                let notified = history.listeners.iter().filter(|one| !one.notified.is_empty());
                counts.push((notified.count() as u64, "notified listeners"));
                listen::FORMS.map(str::to_owned).into()
            }
            Kind::IndexSkew => index_skew::forms(),
        };
        let short = counts.iter().filter(|(count, _)| *count < minimum);
        let mut doubts: Vec<String> = short
            .map(|(count, what)| format!("{count} {what}, at least {minimum} are expected"))
            .collect();
        let commits = history.writes.iter().filter(|one| one.status == Status::Committed);
        let used: BTreeSet<&String> =
            commits.filter(|one| one.rows > 0).map(|one| &one.form).collect();
        let unused: Vec<String> = forms.into_iter().filter(|form| !used.contains(form)).collect();
        doubts.extend((!unused.is_empty()).then(|| format!("no commit of {}", unused.join(", "))));
        counts.push((history.disconnects, "disconnects"));
        let counts: Vec<String> =
            counts.iter().map(|(count, what)| format!("{count} {what}")).collect();
        Evidence { summary: counts.join(", "), doubts }
    }
}

/// A running workload.
pub struct Application {
    pub kind: Kind,
    recorder: Recorder,
    readers: stream::Readers,
    listeners: listen::Listeners,
}

impl Application {
    /// `prefix` is empty, or a schema's name and a dot.
    pub fn new(kind: Kind, prefix: &str) -> Application {
        let (readers, listeners) = Default::default();
        Application { kind, recorder: Recorder::new(prefix), readers, listeners }
    }

    /// The SQL that creates the tables and functions. Can be repeated.
    pub fn schema(&self) -> String {
        match self.kind {
            Kind::Booking => booking::schema(&self.recorder),
            Kind::Queue => queue::schema(&self.recorder.prefix),
            Kind::Stream => stream::schema(&self.recorder.prefix),
            Kind::Listen => listen::schema(&self.recorder.prefix),
            Kind::IndexSkew => index_skew::schema(&self.recorder.prefix),
        }
    }

    /// Runs one or a few transactions. On a standby, only a stream's reader has anything to do.
    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        if (session.is_read_only && self.kind != Kind::Stream) || !session.configure(SETTINGS).await
        {
            return;
        }
        let (recorder, begun) = (&self.recorder, Instant::now());
        // The delay follows the latency, so that any statement can be hit at any distance.
        let delay = recorder.step_time.get().mul_f64(random.random());
        session.quits_at = random.random_bool(DISCONNECTS).then_some(begun + delay);
        match self.kind {
            Kind::Booking => booking::step(recorder, session, random).await,
            Kind::Queue => queue::step(recorder, session, random).await,
            Kind::Stream => self.readers.step(recorder, session, random).await,
            Kind::Listen => self.listeners.step(recorder, session, random).await,
            Kind::IndexSkew => index_skew::step(recorder, session, random).await,
        }
        match session.quits_at.take() {
            None => recorder.step_time.set(begun.elapsed()),
            Some(at) if at <= Instant::now() && !session.is_connected() => {
                recorder.history.borrow_mut().disconnects += 1;
            }
            Some(_) => {}
        }
    }

    /// Reads the final rows. They need one snapshot, because a write with an unknown outcome may
    /// still commit. Can be repeated after a failure.
    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        let prefix = &self.recorder.prefix;
        let sql = match self.kind {
            Kind::Booking => booking::final_rows(prefix),
            Kind::Queue => queue::final_rows(prefix),
            Kind::Stream => stream::final_rows(prefix),
            Kind::Listen => listen::final_rows(prefix),
            Kind::IndexSkew => index_skew::final_rows(prefix),
        };
        let usual = session.timeout;
        session.timeout += TIME_PER_WRITE * self.recorder.next_id() as u32;
        let body = async |client: &Client| rows(client, &sql).await;
        let (outcome, found) = session.transact(Isolation::RepeatableRead.begin(), body).await;
        session.timeout = usual;
        let (Outcome::Committed, Some(found)) = (outcome, found) else {
            return Err(format!("the final rows cannot be read: {}", session.last_error));
        };
        let rows = found.iter().map(|row| {
            let [write, key, value] = [0, 1, 2].map(|column| number(row, column));
            Row { write, key, value }
        });
        self.recorder.history.borrow_mut().rows = Some(rows.collect());
        Ok(())
    }

    /// What the workload has recorded so far.
    pub fn history(&self) -> Ref<'_, History> {
        self.recorder.history.borrow()
    }
}
