//! The bank workload: transfers between accounts, a ledger of them, and readers of all balances.
//!
//! Every snapshot must have the same total and no negative balance. At the end the ledger must hold
//! every acknowledged transfer and no aborted one, and must add up to the balances.

use std::cell::{Ref, RefCell};
use std::time::Duration;

use checkers::durability::{self, Fault, Reported};
use checkers::{Level, Status, invariants};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::Client;

use crate::levels::Isolation;
use crate::session::{Failure, Outcome, Row, Session, number, rows};

const ACCOUNTS: i64 = 10;
const BALANCE: i64 = 100;
/// The final read of the ledger may take this much longer for each transfer.
const TIME_PER_TRANSFER: Duration = Duration::from_micros(50);

fn numbers<const N: usize>(rows: &[Row]) -> Vec<[i64; N]> {
    rows.iter().map(|row| std::array::from_fn(|column| number(row, column).cast_signed())).collect()
}

/// What the clients of the bank saw.
#[derive(Clone, Debug, Default)]
pub struct BankRecord {
    /// The outcome of each transfer. Its index is its id.
    pub transfers: Vec<Status>,
    /// The id and balance of each account, for each read that committed.
    pub reads: Vec<Vec<[i64; 2]>>,
    /// The id, source, target and amount of each transfer in the final ledger.
    pub ledger: Vec<[i64; 4]>,
    /// The balances that were read with the ledger. `None` until that read has succeeded.
    pub final_balances: Option<Vec<[i64; 2]>>,
}

/// The bank workload, with the outcome of each transfer.
pub struct Bank {
    accounts: String,
    ledger: String,
    isolation: Isolation,
    record: RefCell<BankRecord>,
}

impl Bank {
    /// `prefix` is empty, or a schema's name and a dot.
    pub fn new(prefix: &str, isolation: Isolation) -> Bank {
        let (accounts, ledger) = (format!("{prefix}account"), format!("{prefix}ledger"));
        Bank { accounts, ledger, isolation, record: RefCell::default() }
    }

    /// The SQL that creates the tables and opens the accounts.
    pub fn schema(&self) -> String {
        let Bank { accounts, ledger, .. } = self;
        let values: Vec<String> = (0..ACCOUNTS).map(|id| format!("({id}, {BALANCE})")).collect();
        format!(
            "drop table if exists {ledger}; drop table if exists {accounts};
             create table {accounts} (id bigint primary key, balance bigint not null);
             create table {ledger} (id bigint primary key, source bigint not null,
                                    target bigint not null, amount bigint not null);
             insert into {accounts} values {}",
            values.join(", ")
        )
    }

    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        if session.is_read_only || random.random_bool(0.3) {
            let halves = random.random_bool(0.5);
            return self.read_balances(session, halves).await;
        }
        let Bank { accounts, ledger, .. } = self;
        let source = random.random_range(0..ACCOUNTS);
        let target = (source + random.random_range(1..ACCOUNTS)) % ACCOUNTS;
        let amount = random.random_range(1..=BALANCE / 4);
        let id = self.record.borrow().transfers.len();
        self.record.borrow_mut().transfers.push(Status::Unknown);
        let body = async |client: &Client| {
            let sql = format!("select balance from {accounts} where id = {source}");
            let found = rows(client, &sql).await?;
            if found.first().is_none_or(|row| number(row, 0).cast_signed() < amount) {
                return Err(Failure::Client("too little money"));
            }
            let sql = format!("insert into {ledger} values ({id}, {source}, {target}, {amount})");
            rows(client, &sql).await?;
            for (account, sign) in [(source, '-'), (target, '+')] {
                let change = format!("balance = balance {sign} {amount}");
                rows(client, &format!("update {accounts} set {change} where id = {account}"))
                    .await?;
            }
            Ok(())
        };
        let (outcome, _) = session.transact(self.isolation.begin(), body).await;
        session.count_write(outcome.status());
        self.record.borrow_mut().transfers[id] = outcome.status();
    }

    /// Reads all balances in one transaction. If `halves` is set, two statements each read half of
    /// the accounts; otherwise one statement reads them all.
    async fn read_balances(&self, session: &mut Session, halves: bool) {
        let all = format!("select id, balance from {}", self.accounts);
        let body = async |client: &Client| {
            if !halves {
                return rows(client, &all).await;
            }
            let mut found = rows(client, &format!("{all} where id >= 5")).await?;
            found.extend(rows(client, &format!("{all} where id < 5")).await?);
            Ok(found)
        };
        let begin = format!("{} read only", self.isolation.begin_in(session));
        if let (Outcome::Committed, Some(found)) = session.transact(&begin, body).await {
            self.record.borrow_mut().reads.push(numbers(&found));
        }
    }

    /// Reads the ledger and the balances. They need one snapshot at every isolation level, because
    /// a transfer with an unknown outcome may still commit.
    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        let Bank { accounts, ledger, .. } = self;
        let body = async |client: &Client| {
            let ledger =
                rows(client, &format!("select id, source, target, amount from {ledger}")).await?;
            Ok((ledger, rows(client, &format!("select id, balance from {accounts}")).await?))
        };
        let usual = session.timeout;
        session.timeout += TIME_PER_TRANSFER * self.record.borrow().transfers.len() as u32;
        let (outcome, found) = session.transact(Isolation::RepeatableRead.begin(), body).await;
        session.timeout = usual;
        let (Outcome::Committed, Some((ledger, accounts))) = (outcome, found) else {
            return Err("the ledger cannot be read in the end".to_owned());
        };
        let mut balances = numbers(&accounts);
        balances.sort_unstable();
        let mut record = self.record.borrow_mut();
        record.ledger = numbers(&ledger);
        record.reads.push(balances.clone());
        record.final_balances = Some(balances);
        Ok(())
    }

    /// What the workload has recorded so far.
    pub fn record(&self) -> Ref<'_, BankRecord> {
        self.record.borrow()
    }
}

impl BankRecord {
    /// The number of transfers with this outcome.
    pub fn count(&self, status: Status) -> u64 {
        self.transfers.iter().filter(|one| **one == status).count() as u64
    }

    /// Describes each read with a wrong number of accounts, a wrong total or an overdraft. Read
    /// committed allows the last two.
    pub fn wrong_reads(&self, level: Level) -> Vec<String> {
        let check = |read: &Vec<[i64; 2]>| {
            let balances: Vec<(u64, u64)> =
                read.iter().map(|row| row.map(i64::cast_unsigned).into()).collect();
            invariants::bank(&balances, ACCOUNTS as u64, (ACCOUNTS * BALANCE) as u64).err()
        };
        let is_excused = |rows| level == Level::ReadCommitted && rows == ACCOUNTS as usize;
        self.reads.iter().filter(|read| !is_excused(read.len())).filter_map(check).collect()
    }

    /// Describes each difference of the final ledger from the outcomes and from the balances.
    pub fn ledger_differences(&self) -> Vec<String> {
        let Some(balances) = &self.final_balances else { return Vec::new() };
        // The ledger stores no commit timestamps, so every commit has timestamp 0.
        let reported = self.transfers.iter().map(|status| match status {
            Status::Committed => Reported::Committed { tau_commit: 0 },
            Status::Failed => Reported::Refused,
            Status::Unknown => Reported::Unknown,
        });
        let held: Vec<_> = self.ledger.iter().map(|row| (row[0].cast_unsigned(), 0)).collect();
        let faults = durability::check(&(0..).zip(reported).collect(), &held);
        let described = faults.into_iter().map(|fault| {
            let (id, problem) = match fault {
                Fault::Lost { transaction, .. } => (transaction, "was acknowledged, but is not"),
                Fault::Refused { transaction, .. } => (transaction, "failed, but is"),
                Fault::Twice { transaction } => (transaction, "is twice"),
                Fault::Unsent { transaction } => (transaction, "was never sent, but is"),
                Fault::Moved { .. } => return fault.to_string(),
            };
            format!("transfer {id} {problem} in the ledger")
        });
        described.chain(invariants::ledger(&self.ledger, balances, ACCOUNTS, BALANCE)).collect()
    }
}
