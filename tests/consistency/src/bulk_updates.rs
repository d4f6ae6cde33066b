//! The bulk update workload: one statement increments a counter in every row of a table that covers
//! all slots. On a node with a small `--transaction-memory`, that is a large transaction.
//!
//! Every snapshot must have all rows with the same count. The count must include each update that was
//! acknowledged before the read began, and none that failed.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use crate::session::{Outcome, Row, Session, number};

const ROWS: u64 = 400;
const UPDATE_GAP: Duration = Duration::from_secs(1);
/// An update may span several faults.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(60);
/// Each read asks every node, so readers pause.
const READ_GAP: Duration = Duration::from_millis(500);
const READ: &str = "select round, count(*) from bulk group by round";

/// Each row is in a stripe of its own.
pub fn schema() -> String {
    format!(
        "drop table if exists bulk;
         create table bulk (id bigint primary key, round int not null, pad text);
         insert into bulk select i * 4096, 0, repeat('x', 500) from generate_series(1, {ROWS}) i"
    )
}

#[derive(Default)]
pub struct BulkUpdates {
    is_updating: Cell<bool>,
    updated_at: Cell<Option<Instant>>,
    acknowledged: Cell<u64>,
    /// The updates that have been sent and are not known to have failed.
    possible: Cell<u64>,
    reads: Cell<u64>,
    findings: RefCell<Vec<String>>,
}

impl BulkUpdates {
    pub async fn step(&self, session: &mut Session) {
        let is_due = self.updated_at.get().is_none_or(|at| at.elapsed() >= UPDATE_GAP);
        if is_due && !self.is_updating.replace(true) {
            return self.update(session).await;
        }
        let least = self.acknowledged.get();
        if let (_, Some(found)) = session.autocommit(READ).await {
            self.check(least, &found);
        }
        tokio::time::sleep(READ_GAP).await;
    }

    async fn update(&self, session: &mut Session) {
        self.possible.update(|count| count + 1);
        let usual = std::mem::replace(&mut session.timeout, UPDATE_TIMEOUT);
        match session.autocommit("update bulk set round = round + 1").await.0 {
            Outcome::Committed => self.acknowledged.update(|count| count + 1),
            Outcome::Failed(_) => self.possible.update(|count| count - 1),
            Outcome::Unknown => {}
        }
        session.timeout = usual;
        self.updated_at.set(Some(Instant::now()));
        self.is_updating.set(false);
    }

    fn check(&self, least: u64, found: &[Row]) {
        self.reads.update(|count| count + 1);
        let allowed = least..=self.possible.get();
        if !matches!(found, [row] if allowed.contains(&number(row, 0)) && number(row, 1) == ROWS) {
            let finding = format!("expected {ROWS} rows of one round in {allowed:?}: {found:?}");
            self.findings.borrow_mut().push(finding);
        }
    }

    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        self.check(self.acknowledged.get(), &session.read(READ).await?);
        Ok(())
    }

    pub fn has_enough(&self) -> bool {
        self.acknowledged.get() > 0
    }

    pub fn evaluate(self) -> (String, Vec<String>) {
        let (updates, reads) = (self.acknowledged.get(), self.reads.get());
        let summary = format!("{updates} updates of all rows beside {reads} reads");
        let starved = (!self.has_enough()).then(|| format!("starved: {summary}"));
        (summary, self.findings.into_inner().into_iter().chain(starved).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bulk_update_checker_reports_partial_lost_and_unexplained_updates() {
        let is_valid = |groups: &[[u64; 2]]| {
            let work = BulkUpdates { possible: Cell::new(3), ..BulkUpdates::default() };
            let text = |row: &[u64; 2]| row.iter().map(|value| Some(value.to_string())).collect();
            work.check(2, &groups.iter().map(text).collect::<Vec<Row>>());
            work.findings.into_inner().is_empty()
        };
        assert!(is_valid(&[[2, ROWS]]) && is_valid(&[[3, ROWS]]));
        for wrong in [&[[1, ROWS]][..], &[[4, ROWS]], &[[2, ROWS - 1]], &[[2, 1], [3, ROWS - 1]]] {
            assert!(!is_valid(wrong), "{wrong:?}");
        }
    }
}
