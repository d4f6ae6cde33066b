//! The advisory lock workload: advisory locks protect a read followed by an insert.
//!
//! Each lock has a sequence of numbered rows, called tickets. The holder of a lock reads that
//! lock's highest ticket and inserts the next one. Neither a constraint nor a write conflict
//! prevents a duplicate ticket. Tickets are unique only if the lock is mutually exclusive and each
//! holder's snapshot includes the previous holder's commit.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio_postgres::Client;

use crate::session::{Outcome, Session, number};

const LOCKS: u64 = 2;
/// Each way of taking the advisory lock (see `Form`) must produce at least one commit for every
/// `SECONDS_PER_COMMIT` seconds that the test runs without faults.
const SECONDS_PER_COMMIT: u64 = 10;

pub const SCHEMA: &str = "drop table if exists tickets;
    create table tickets (id bigint primary key, key int not null, ticket bigint not null);
    create index on tickets (key, ticket);
    create or replace function take_ticket(new_id bigint, wanted int) returns void language sql as $$
        insert into tickets values (new_id, wanted,
            1 + coalesce((select ticket from tickets where key = wanted order by ticket desc limit 1), 0))
    $$;
    create or replace function lock_and_take_ticket(new_id bigint, wanted int) returns void language plpgsql as $$
    begin
        perform pg_advisory_xact_lock(wanted);
        perform take_ticket(new_id, wanted);
    end $$";

/// How a client takes the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    FirstStatement,
    /// The lock is taken after a read, so the transaction already has a snapshot.
    AfterRead,
    InFunction,
    SessionLock,
}

const FORMS: [Form; 4] =
    [Form::FirstStatement, Form::AfterRead, Form::InFunction, Form::SessionLock];

/// The advisory lock workload, with the outcomes that it has recorded.
#[derive(Default)]
pub struct Advisory {
    /// How each transaction took the advisory lock, and how the transaction ended. Indexed by the
    /// id of the row that the transaction tried to insert.
    attempts: RefCell<Vec<(Form, Outcome)>>,
    /// The rows of the `tickets` table after the test run. Each has its id, the advisory lock's
    /// key, and the number that was issued under that lock.
    stored: RefCell<Vec<[u64; 3]>>,
}

impl Advisory {
    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        let form = *FORMS.choose(random).expect("there are forms");
        let id = self.attempts.borrow().len();
        self.attempts.borrow_mut().push((form, Outcome::Unknown));
        let outcome = take_ticket(session, form, id, random.random_range(0..LOCKS)).await;
        self.attempts.borrow_mut()[id].1 = outcome;
    }

    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        let rows = session.read("select id, key, ticket from tickets").await?;
        self.stored.replace(rows.iter().map(|row| [0, 1, 2].map(|at| number(row, at))).collect());
        Ok(())
    }

    fn commits(&self) -> [(Form, u64); 4] {
        let attempts = self.attempts.borrow();
        let count =
            |form| attempts.iter().filter(|one| **one == (form, Outcome::Committed)).count();
        FORMS.map(|form| (form, count(form) as u64))
    }

    /// Whether each way of taking the lock has led to enough commits. The required number depends
    /// on `seconds`, the test run's fault-free time. Taking the lock after a read
    /// ([`Form::AfterRead`]) is exempt, because under contention it may always fail with 40001.
    pub fn has_enough(&self, seconds: u64) -> bool {
        let floor = seconds / SECONDS_PER_COMMIT;
        self.commits().iter().all(|(form, count)| *form == Form::AfterRead || *count > floor)
    }

    pub fn evaluate(self, seconds: u64) -> (String, Vec<String>) {
        let summary = format!("commits under a lock: {:?}", self.commits());
        let mut findings = violations(&self.attempts.borrow(), &self.stored.borrow());
        findings.extend((!self.has_enough(seconds)).then(|| format!("too few {summary}")));
        (summary, findings)
    }
}

async fn take_ticket(session: &mut Session, form: Form, id: usize, key: u64) -> Outcome {
    let take = format!("select take_ticket({id}, {key})");
    match form {
        Form::InFunction => {
            session.autocommit(&format!("select lock_and_take_ticket({id}, {key})")).await.0
        }
        Form::FirstStatement | Form::AfterRead => {
            let body = async |client: &Client| {
                if form == Form::AfterRead {
                    client.batch_execute(&format!("select from tickets where id = {id}")).await?;
                }
                client.batch_execute(&format!("select pg_advisory_xact_lock({key})")).await?;
                Ok(client.batch_execute(&take).await?)
            };
            session.transact("begin isolation level read committed", body).await.0
        }
        Form::SessionLock => {
            let outcome =
                match session.autocommit(&format!("select pg_advisory_lock({key})")).await.0 {
                    Outcome::Committed => session.autocommit(&take).await.0,
                    Outcome::Failed(_) | Outcome::Unknown => Outcome::Failed(None),
                };
            let unlock = "select pg_advisory_unlock_all()";
            if session.is_connected() && session.autocommit(unlock).await.0 != Outcome::Committed {
                session.disconnect();
            }
            outcome
        }
    }
}

fn violations(attempts: &[(Form, Outcome)], stored: &[[u64; 3]]) -> Vec<String> {
    let mut findings = Vec::new();
    let mut holders = BTreeMap::new();
    for [id, key, ticket] in stored {
        let holder = (id, attempts[*id as usize].0);
        if let Some(other) = holders.insert((key, ticket), holder) {
            findings
                .push(format!("ticket {ticket} of lock {key} went to {other:?} and {holder:?}"));
        }
    }
    let ids: BTreeSet<u64> = stored.iter().map(|[id, ..]| *id).collect();
    for (id, (_, outcome)) in (0..).zip(attempts) {
        let is_stored = ids.contains(&id);
        if *outcome != Outcome::Unknown && is_stored != (*outcome == Outcome::Committed) {
            findings.push(format!("attempt {id} ended as {outcome:?}; stored: {is_stored}"));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advisory_lock_checker_finds_duplicate_lost_and_aborted_inserts() {
        let outcomes = [Outcome::Committed, Outcome::Unknown, Outcome::Failed(None)];
        let attempts = outcomes.map(|outcome| (Form::InFunction, outcome));
        assert!(violations(&attempts, &[[0, 0, 1], [1, 0, 2]]).is_empty());
        for wrong in [&[[0, 0, 1], [1, 0, 1]][..], &[], &[[0, 0, 1], [2, 0, 2]]] {
            assert_eq!(violations(&attempts, wrong).len(), 1, "{wrong:?}");
        }
    }
}
