//! Records the writes of one workload, and runs their statements.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use checkers::Status;
use checkers::applications::{History, Write};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio_postgres::Client;

use crate::levels::Isolation;
use crate::session::{Outcome, Row, Session, rows};

/// What the clients of one workload share.
pub struct Recorder {
    /// Empty, or a schema's name and a dot.
    pub prefix: String,
    pub history: RefCell<History>,
    /// How long the latest step took.
    pub step_time: Cell<Duration>,
    events: Cell<u64>,
    committed_forms: RefCell<BTreeSet<String>>,
}

impl Recorder {
    pub fn new(prefix: &str) -> Recorder {
        let (history, step_time, events, committed_forms) = Default::default();
        Recorder { prefix: prefix.to_owned(), history, step_time, events, committed_forms }
    }

    /// The first of many advisory lock keys for `table`. Those keys belong to the whole database, so
    /// they must differ from those of its applications and of other runs.
    pub fn advisory_keys(&self, table: &str) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.prefix, table).hash(&mut hasher);
        hasher.finish() >> 2
    }

    pub fn next_id(&self) -> u64 {
        self.history.borrow().writes.len() as u64
    }

    /// The index of a random one of `forms`. Prefers those without a commit, so that a short run
    /// covers them all.
    pub fn choose(&self, forms: &[impl AsRef<str>], random: &mut StdRng) -> usize {
        let committed = self.committed_forms.borrow();
        let weight = |index: &usize| if committed.contains(forms[*index].as_ref()) { 1 } else { 5 };
        let indexes = Vec::from_iter(0..forms.len());
        *indexes.choose_weighted(random, weight).expect("there are forms")
    }

    /// Records a write that is about to be sent, and returns its id.
    pub fn invoke(&self, form: &str, rows: usize) -> u64 {
        let (id, form, invoked) = (self.next_id(), form.to_owned(), self.next_event());
        let write = Write { form, rows, status: Status::Unknown, invoked, completed: u64::MAX };
        self.history.borrow_mut().writes.push(write);
        id
    }

    pub fn complete(&self, id: u64, session: &mut Session, outcome: &Outcome) {
        let write = &mut self.history.borrow_mut().writes[id as usize];
        (write.status, write.completed) = (outcome.status(), self.next_event());
        if write.rows > 0 {
            session.count_write(write.status);
            if write.status == Status::Committed {
                self.committed_forms.borrow_mut().insert(write.form.clone());
            }
        }
    }

    fn next_event(&self) -> u64 {
        self.events.replace(self.events.get() + 1)
    }
}

/// Runs `statements` as one READ COMMITTED transaction. In a transaction block, each is sent when
/// the one before has been answered, and the rows are those of the last. Otherwise they are one
/// message, which commits by itself.
pub async fn run(
    session: &mut Session,
    statements: &[String],
    in_block: bool,
) -> (Outcome, Option<Vec<Row>>) {
    if !in_block {
        return session.autocommit(&statements.join("; ")).await;
    }
    let body = async |client: &Client| {
        let mut last = Vec::new();
        for statement in statements {
            last = rows(client, statement).await?;
        }
        Ok(last)
    };
    session.transact(Isolation::ReadCommitted.begin(), body).await
}
