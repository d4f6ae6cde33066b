//! The bank of [`tests::bank`] under faults, with readers and a check for overdrafts.
//!
//! Every snapshot must have the same total and no negative balance. At the end the ledger must hold
//! every acknowledged transfer and no aborted one, and must add up to the balances.

use std::cell::RefCell;
use std::collections::BTreeMap;

use checkers::durability::{self, Reported};
use checkers::invariants;
use rand::Rng;
use rand::rngs::StdRng;
use tests::bank::{Accounts, TABLES};
use tokio_postgres::Client;

use crate::lists::Isolation;
use crate::session::{Failure, Outcome, Row, Session, number, rows};

const ACCOUNTS: u64 = 10;
const BALANCE: u64 = 100;
const BANK: Accounts = Accounts { count: ACCOUNTS as i64, start_balance: BALANCE as i64 };

pub fn schema() -> String {
    format!("{TABLES}; {}", BANK.insert())
}

fn numbers<const N: usize>(rows: &[Row]) -> Vec<[i64; N]> {
    rows.iter().map(|row| std::array::from_fn(|column| number(row, column).cast_signed())).collect()
}

/// The bank workload, with the outcome of each transfer.
#[derive(Default)]
pub struct Bank {
    outcomes: RefCell<BTreeMap<u64, Reported>>,
    findings: RefCell<Vec<String>>,
    reads: RefCell<u64>,
}

impl Bank {
    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        if random.random_bool(0.3) {
            let halves = random.random_bool(0.5);
            return self.read_balances(session, halves).await;
        }
        let (source, target) = BANK.pick_pair(random);
        let amount = random.random_range(1..=BALANCE / 4);
        let id = {
            let mut outcomes = self.outcomes.borrow_mut();
            let id = outcomes.len() as u64;
            outcomes.insert(id, Reported::Unknown);
            id
        };
        let body = async |client: &Client| {
            let sql = format!("select balance from account where id = {source}");
            let found = rows(client, &sql).await?;
            if found.first().is_none_or(|row| number(row, 0) < amount) {
                return Err(Failure::Client("too little money"));
            }
            rows(
                client,
                &format!("insert into ledger values ({id}, {source}, {target}, {amount})"),
            )
            .await?;
            for (account, change) in
                [(source, format!("- {amount}")), (target, format!("+ {amount}"))]
            {
                let sql =
                    format!("update account set balance = balance {change} where id = {account}");
                rows(client, &sql).await?;
            }
            Ok(())
        };
        let (outcome, _) = session.transact(Isolation::Snapshot.begin(), body).await;
        let reported = match outcome {
            // The bank's ledger table stores no commit timestamps, so every commit is reported with
            // timestamp 0.
            Outcome::Committed => Reported::Committed { tau_commit: 0 },
            Outcome::Failed(_) => Reported::Refused,
            Outcome::Unknown => Reported::Unknown,
        };
        self.outcomes.borrow_mut().insert(id, reported);
    }

    /// Reads all balances in one snapshot and checks them. If `halves` is set, two statements each
    /// read half of the accounts; otherwise one statement reads them all.
    async fn read_balances(&self, session: &mut Session, halves: bool) {
        let body = async |client: &Client| {
            if !halves {
                return rows(client, "select id, balance from account").await;
            }
            let mut found = rows(client, "select id, balance from account where id >= 5").await?;
            found.extend(rows(client, "select id, balance from account where id < 5").await?);
            Ok(found)
        };
        if let (Outcome::Committed, Some(found)) =
            session.transact("begin isolation level repeatable read read only", body).await
        {
            *self.reads.borrow_mut() += 1;
            let balances: Vec<(u64, u64)> =
                found.iter().map(|row| (number(row, 0), number(row, 1))).collect();
            if let Err(finding) = invariants::bank(&balances, ACCOUNTS, ACCOUNTS * BALANCE) {
                self.findings.borrow_mut().push(finding);
            }
        }
    }

    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        self.read_balances(session, false).await;
        let body = async |client: &Client| {
            let ledger = rows(client, "select id, source, target, amount from ledger").await?;
            Ok((ledger, rows(client, "select id, balance from account").await?))
        };
        let (outcome, found) = session.transact(Isolation::Snapshot.begin(), body).await;
        let (Outcome::Committed, Some((ledger, accounts))) = (outcome, found) else {
            return Err("the ledger cannot be read in the end".to_owned());
        };
        let held: Vec<(u64, u64)> = ledger.iter().map(|row| (number(row, 0), 0)).collect();
        let faults = durability::check(&self.outcomes.borrow(), &held);
        self.findings.borrow_mut().extend(faults.iter().map(ToString::to_string));
        let mut balances = numbers(&accounts);
        balances.sort_unstable();
        self.findings.borrow_mut().extend(BANK.reconcile(&numbers(&ledger), &balances));
        Ok(())
    }

    fn committed(&self) -> u64 {
        let outcomes = self.outcomes.borrow();
        outcomes.values().filter(|one| matches!(one, Reported::Committed { .. })).count() as u64
    }

    pub fn has_enough(&self, seconds: u64) -> bool {
        *self.reads.borrow() >= seconds * 2 && self.committed() >= seconds * 5
    }

    pub fn evaluate(self, seconds: u64) -> (String, Vec<String>) {
        let (committed, reads) = (self.committed(), *self.reads.borrow());
        let mut findings = self.findings.take();
        if !self.has_enough(seconds) {
            findings.push(format!("{committed} transfers and {reads} reads are too few"));
        }
        (format!("{reads} reads of all accounts"), findings)
    }
}
