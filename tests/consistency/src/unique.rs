//! The unique workload: several clients insert the same name, and at most one may succeed.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use checkers::durability::{self, Reported};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::Client;

use crate::Isolation;
use crate::session::{Outcome, Session, number, rows};

/// The number of inserts that compete for each unique name.
const RIVALS: u64 = 4;

pub const SCHEMA: &str = "drop table if exists people;
    create table people (id bigint primary key, name text not null unique)";

/// The unique-constraint workload, with the outcome of each insert.
#[derive(Default)]
pub struct Unique {
    outcomes: RefCell<BTreeMap<u64, Reported>>,
    /// Names for which an insert failed with a unique violation.
    taken: RefCell<BTreeSet<u64>>,
    findings: RefCell<Vec<String>>,
    refused: RefCell<u64>,
}

impl Unique {
    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        let id = {
            let mut outcomes = self.outcomes.borrow_mut();
            let id = outcomes.len() as u64;
            outcomes.insert(id, Reported::Unknown);
            id
        };
        // Consecutive attempts share a name, so concurrent clients compete for it.
        let name = id / RIVALS;
        let reads_back = random.random_bool(0.3);
        let body = async |client: &Client| {
            rows(client, &format!("insert into people values ({id}, 'name {name}')")).await?;
            if reads_back {
                return rows(client, &format!("select id from people where name = 'name {name}'"))
                    .await;
            }
            Ok(Vec::new())
        };
        let (outcome, seen) = if random.random_bool(0.5) {
            let sql = format!("insert into people values ({id}, 'name {name}')");
            let (outcome, _) = session.autocommit(&sql).await;
            (outcome, None)
        } else {
            session.transact(Isolation::RepeatableRead.begin(), body).await
        };
        if let Some(seen) = seen.filter(|_| reads_back)
            && (seen.len() != 1 || number(&seen[0], 0) != id)
        {
            self.findings.borrow_mut().push(format!("T{id} wrote name {name} and saw {seen:?}"));
        }
        let reported = match outcome {
            Outcome::Committed => Reported::Committed { tau_commit: 0 },
            Outcome::Failed(code) => {
                *self.refused.borrow_mut() += 1;
                if code.as_deref() == Some("23505") {
                    self.taken.borrow_mut().insert(name);
                }
                Reported::Refused
            }
            Outcome::Unknown => Reported::Unknown,
        };
        self.outcomes.borrow_mut().insert(id, reported);
    }

    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        let body = async |client: &Client| {
            let all = rows(client, "select id, name from people").await?;
            let ordered =
                rows(client, "select name, count(*) from people group by name order by name")
                    .await?;
            Ok((all, ordered))
        };
        let (outcome, found) = session.transact(Isolation::RepeatableRead.begin(), body).await;
        let (Outcome::Committed, Some((all, grouped))) = (outcome, found) else {
            return Err("the names cannot be read in the end".to_owned());
        };
        let mut findings = self.findings.borrow_mut();
        let held: Vec<(u64, u64)> = all.iter().map(|row| (number(row, 0), 0)).collect();
        let faults = durability::check(&self.outcomes.borrow(), &held);
        findings.extend(faults.iter().map(ToString::to_string));
        let mut owners: BTreeMap<String, u64> = BTreeMap::new();
        for row in &all {
            let name = row[1].clone().unwrap_or_default();
            if let Some(other) = owners.insert(name.clone(), number(row, 0)) {
                findings.push(format!("{name} belongs to T{other} and to T{}", number(row, 0)));
            }
        }
        if grouped.len() != owners.len() {
            findings.push(format!("{} names by group, {} by scan", grouped.len(), owners.len()));
        }
        for name in self.taken.borrow().iter() {
            if !owners.contains_key(&format!("name {name}")) {
                findings.push(format!("name {name} caused a unique violation but does not exist"));
            }
        }
        Ok(())
    }

    fn committed(&self) -> u64 {
        let outcomes = self.outcomes.borrow();
        outcomes.values().filter(|one| matches!(one, Reported::Committed { .. })).count() as u64
    }

    pub fn has_enough(&self, seconds: u64) -> bool {
        *self.refused.borrow() >= seconds * 5 && self.committed() >= seconds * 5
    }

    pub fn evaluate(self, seconds: u64) -> (String, Vec<String>) {
        let (committed, refused) = (self.committed(), *self.refused.borrow());
        let mut findings = self.findings.take();
        if !self.has_enough(seconds) {
            findings.push(format!("{committed} names and {refused} refusals are too few"));
        }
        (format!("{committed} names taken, {refused} refused"), findings)
    }
}
