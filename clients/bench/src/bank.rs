//! Transfers between accounts, and their invariants.
//!
//! A transfer reads both balances, writes both and adds a ledger row, in one transaction. The
//! client computes the new balances from those it read, so any lost update or dirty read changes
//! the total. Three invariants are checked:
//!
//! 1. During and after the run, the total equals the initial total.
//! 2. With `--verify`: the ledger has every acknowledged transfer and no failed one. A transfer
//!    with an unknown outcome may be present or absent.
//! 3. With `--verify`: each balance equals its initial value plus the ledger's transfers.

use std::collections::HashSet;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::{Client, Statement};

use crate::error::{BenchError, while_doing};
use crate::keys::KeyChooser;
use crate::options::BenchOptions;
use crate::workload::{AttemptError, Plan, at_commit, before_commit};

pub(crate) const DEFINITIONS: &[&str] = &[
    "create table bench_accounts (id bigint primary key, balance bigint not null)",
    "create table bench_ledger (id bigint primary key, source bigint not null, \
     destination bigint not null, amount bigint not null)",
];

pub(crate) const STATEMENTS: &[&str] = &[
    "select id, balance from bench_accounts where id = $1 or id = $2",
    "update bench_accounts set balance = $2 where id = $1",
    "insert into bench_ledger (id, source, destination, amount) values ($1, $2, $3, $4)",
];

pub(crate) const BEGIN: &str = "begin transaction isolation level repeatable read";
const PAGE_ROWS: usize = 2_000;
const MAXIMUM_AMOUNT: i64 = 10;
/// A ledger entry's id holds the number of the benchmark run in its high bits, from this bit on.
const RUN_SHIFT: u32 = 40;
const CLIENT_SHIFT: u32 = 28;
const VIOLATIONS_SHOWN: usize = 20;

#[derive(Clone, Debug)]
pub(crate) struct Bank {
    pub(crate) accounts: u64,
    balance: i64,
    chooser: KeyChooser,
}

/// Builds the id of a transaction's ledger entry from the number of the benchmark run (22 bits),
/// the client (12 bits) and the client's sequence number (28 bits).
pub(crate) fn ledger_id(run: u32, client: usize, sequence: u64) -> i64 {
    let run = i64::from(run & 0x3f_ffff) << RUN_SHIFT;
    let client = ((client as u64 & 0xfff) << CLIENT_SHIFT).cast_signed();
    run | client | (sequence & 0xfff_ffff).cast_signed()
}

impl Bank {
    pub(crate) fn new(options: &BenchOptions) -> Self {
        Self {
            accounts: options.accounts,
            balance: options.balance,
            chooser: KeyChooser::new(options.distribution, options.accounts, options.theta),
        }
    }

    pub(crate) fn plan(&self, random: &mut StdRng, id: i64) -> Plan {
        let (source, destination) = self.chooser.choose_pair(random);
        Plan::Transfer {
            id,
            source: source.cast_signed(),
            destination: destination.cast_signed(),
            amount: random.random_range(1..=MAXIMUM_AMOUNT),
        }
    }

    pub(crate) fn insert(&self, from: u64, to: u64) -> String {
        let rows: Vec<String> = (from..to).map(|id| format!("({id},{})", self.balance)).collect();
        format!("insert into bench_accounts (id, balance) values {}", rows.join(","))
    }
}

pub(crate) async fn transfer(
    client: &Client,
    prepared: &[Statement],
    id: i64,
    source: i64,
    destination: i64,
    amount: i64,
) -> Result<(), AttemptError> {
    client.batch_execute(BEGIN).await.map_err(before_commit)?;
    let rows = client.query(&prepared[0], &[&source, &destination]).await.map_err(before_commit)?;
    let balance_of = |account: i64| {
        rows.iter().find(|row| row.get::<_, i64>(0) == account).map(|row| row.get::<_, i64>(1))
    };
    // If an account is missing, nothing is transferred, and the check of the total reports it.
    if let (Some(from), Some(to)) = (balance_of(source), balance_of(destination)) {
        // Transfer at most the source's balance, so that it never goes below zero.
        let moved = amount.min(from);
        let mut writes = [(source, from - moved), (destination, to + moved)];
        // Writing in key order prevents deadlocks in locking mode and on PostgreSQL.
        writes.sort_unstable();
        for (account, balance) in writes {
            client.execute(&prepared[1], &[&account, &balance]).await.map_err(before_commit)?;
        }
        client
            .execute(&prepared[2], &[&id, &source, &destination, &moved])
            .await
            .map_err(before_commit)?;
    }
    client.batch_execute("commit").await.map_err(at_commit)
}

/// The number of accounts and the sum of their balances.
pub(crate) async fn totals(client: &Client) -> Result<(i64, i64), tokio_postgres::Error> {
    let query = "select count(*), coalesce(sum(balance), 0)::bigint from bench_accounts";
    let row = client.query_one(query, &[]).await?;
    Ok((row.try_get(0)?, row.try_get(1)?))
}

/// The id and balance of every account, ordered by id.
pub(crate) async fn balances(client: &Client) -> Result<Vec<(i64, i64)>, BenchError> {
    let query = format!(
        "select id, balance from bench_accounts where id > $1 order by id limit {PAGE_ROWS}"
    );
    let mut found = Vec::new();
    let mut after = -1i64;
    loop {
        let rows = client.query(&query, &[&after]).await.map_err(while_doing("verifying"))?;
        found.extend(rows.iter().map(|row| (row.get::<_, i64>(0), row.get::<_, i64>(1))));
        match found.last() {
            Some((last, _)) if rows.len() == PAGE_ROWS => after = *last,
            _ => return Ok(found),
        }
    }
}

/// A row of the ledger.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) id: i64,
    pub(crate) source: i64,
    pub(crate) destination: i64,
    pub(crate) amount: i64,
}

/// Reads the ledger entries that the benchmark run with the number `run` has written.
pub(crate) async fn ledger(client: &Client, run: u32) -> Result<Vec<Entry>, BenchError> {
    let query = format!(
        "select id, source, destination, amount from bench_ledger \
         where id >= $1 and id < $2 order by id limit {PAGE_ROWS}"
    );
    let end = ledger_id(run, 0, 0) + (1i64 << RUN_SHIFT);
    let mut start = ledger_id(run, 0, 0);
    let mut entries: Vec<Entry> = Vec::new();
    loop {
        let rows = client.query(&query, &[&start, &end]).await.map_err(while_doing("verifying"))?;
        entries.extend(rows.iter().map(|row| Entry {
            id: row.get(0),
            source: row.get(1),
            destination: row.get(2),
            amount: row.get(3),
        }));
        match entries.last() {
            Some(last) if rows.len() == PAGE_ROWS => start = last.id + 1,
            _ => return Ok(entries),
        }
    }
}

/// The number of transfers of all runs.
pub(crate) async fn ledger_length(client: &Client) -> Result<i64, BenchError> {
    let row = client.query_one("select count(*) from bench_ledger", &[]).await;
    row.and_then(|row| row.try_get(0)).map_err(while_doing("verifying"))
}

type Balances = [(i64, i64)];

/// Checks the ledger against the outcomes, and against the balances at the start and the end if they are
/// given. Returns the first few violations.
pub(crate) fn check_ledger(
    balances: Option<(&Balances, &Balances)>,
    entries: &[Entry],
    acknowledged: &HashSet<i64>,
    unknown: &HashSet<i64>,
) -> Vec<String> {
    let mut violations = Vec::new();
    let present: HashSet<i64> = entries.iter().map(|entry| entry.id).collect();
    for id in acknowledged.difference(&present) {
        violations.push(format!("transfer {id} was acknowledged, but is not in the ledger"));
    }
    for id in &present {
        if !acknowledged.contains(id) && !unknown.contains(id) {
            violations.push(format!("transfer {id} failed, but is in the ledger"));
        }
    }
    if present.len() != entries.len() {
        violations.push(format!(
            "the ledger has {} rows for {} transfers",
            entries.len(),
            present.len()
        ));
    }
    if let Some((at_start, at_end)) = balances {
        violations.extend(check_balances(at_start, at_end, entries));
    }
    violations.sort();
    if violations.len() > VIOLATIONS_SHOWN {
        let hidden = violations.len() - VIOLATIONS_SHOWN;
        violations.truncate(VIOLATIONS_SHOWN);
        violations.push(format!("and {hidden} more"));
    }
    violations
}

fn check_balances(at_start: &Balances, at_end: &Balances, entries: &[Entry]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut expected: std::collections::BTreeMap<i64, i64> = at_start.iter().copied().collect();
    for entry in entries {
        *expected.entry(entry.source).or_default() -= entry.amount;
        *expected.entry(entry.destination).or_default() += entry.amount;
    }
    let found: std::collections::BTreeMap<i64, i64> = at_end.iter().copied().collect();
    for (account, balance) in &expected {
        match found.get(account) {
            Some(other) if other == balance => {}
            Some(other) => violations.push(format!(
                "account {account} holds {other}, expected {balance} from the ledger"
            )),
            None => violations.push(format!("account {account} is missing")),
        }
    }
    for account in found.keys().filter(|account| !expected.contains_key(account)) {
        violations.push(format!("unexpected account {account}"));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(numbers: &[i64]) -> HashSet<i64> {
        numbers.iter().copied().collect()
    }

    fn entry(id: i64, source: i64, destination: i64, amount: i64) -> Entry {
        Entry { id, source, destination, amount }
    }

    #[test]
    fn ledger_check_accepts_a_consistent_history() {
        let entries = [entry(1, 0, 1, 5), entry(2, 1, 2, 3)];
        let start = [(0, 10), (1, 10), (2, 10)];
        let end = [(0, 5), (1, 12), (2, 13)];
        assert!(check_ledger(Some((&start, &end)), &entries, &ids(&[1, 2]), &ids(&[])).is_empty());
        // The transfers with ids 2 and 3 have unknown outcomes, so the check accepts that 2 is in
        // the ledger and 3 is not.
        assert!(check_ledger(Some((&start, &end)), &entries, &ids(&[1]), &ids(&[2, 3])).is_empty());
    }

    #[test]
    fn ledger_check_detects_each_kind_of_violation() {
        let start = [(0, 10), (1, 10)];
        let end = [(0, 5), (1, 15)];
        let entries = [entry(1, 0, 1, 5)];
        let check = |end: &[(i64, i64)], entries: &[Entry], acknowledged: &[i64]| {
            check_ledger(Some((&start, end)), entries, &ids(acknowledged), &ids(&[])).join("; ")
        };
        assert_eq!(check(&end, &entries, &[1]), "");
        assert!(check(&end, &entries, &[1, 2]).contains("2 was acknowledged"));
        assert!(check(&end, &entries, &[]).contains("1 failed"));
        assert!(check(&[(0, 5), (1, 10)], &entries, &[1]).contains("account 1 holds 10"));
        assert!(check(&[(0, 5)], &entries, &[1]).contains("account 1 is missing"));
        assert!(check(&[(0, 5), (1, 15), (2, 0)], &entries, &[1]).contains("unexpected account"));
        let doubled = [entries[0], entries[0]];
        assert!(check(&[(0, 0), (1, 20)], &doubled, &[1]).contains("2 rows for 1"));
    }

    #[test]
    fn ledger_ids_of_runs_and_clients_do_not_overlap() {
        let end_of_run = ledger_id(6, 0, 0) + (1i64 << RUN_SHIFT);
        assert_eq!(end_of_run, ledger_id(7, 0, 0));
        assert!(ledger_id(6, 3_999, 0xfff_ffff) < end_of_run);
        assert!(ledger_id(6, 1, 0xfff_ffff) < ledger_id(6, 2, 0));
        assert!(ledger_id(u32::MAX, 4_095, u64::MAX) > 0);
    }
}
