//! Checks a workload's invariants before, during and after a run, once for all sites.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use shell::connection::Session;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_postgres::Client;

use crate::bank;
use crate::error::{BenchError, while_doing};
use crate::record::TransactionResult;
use crate::sites::{Sites, open_any};
use crate::tpcc::conditions;
use crate::workload::{Plan, Workload};

const INTERVAL: Duration = Duration::from_secs(1);
/// The time limit of a check during the run. The next one uses another site.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit of all checks after the run.
pub(crate) const FINAL_TIMEOUT: Duration = Duration::from_mins(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const PROBES_PER_SITE: usize = 3;

/// A number in the database that each commit of one of `operations` raises by `step`.
pub(crate) struct Tally {
    pub(crate) name: &'static str,
    pub(crate) query: &'static str,
    pub(crate) operations: &'static [&'static str],
    pub(crate) step: i64,
}

impl Tally {
    /// `is_shared` means that other runs may have raised the number too.
    fn violation(&self, rise: i64, outcomes: &Outcomes, is_shared: bool) -> Option<String> {
        let [acknowledged, unknown] = [&outcomes.acknowledged, &outcomes.unknown]
            .map(|set| self.operations.iter().filter_map(|name| set.counts.get(name)).sum::<i64>());
        let (least, most) = (self.step * acknowledged, self.step * (acknowledged + unknown));
        (rise < least || (rise > most && !is_shared)).then(|| {
            format!(
                "{} rose by {rise}; with {acknowledged} acknowledged and {unknown} unknown commits, \
                 expected {least} to {most}",
                self.name
            )
        })
    }
}

/// The transactions that have or may have committed, including those of the warm-up.
#[derive(Default)]
pub(crate) struct Outcomes {
    acknowledged: Transactions,
    unknown: Transactions,
}

#[derive(Default)]
struct Transactions {
    /// The number of transactions of each operation.
    counts: BTreeMap<&'static str, i64>,
    /// The ids of the bank's transfers, which are kept only if the run is verified.
    transfers: Vec<i64>,
}

impl Outcomes {
    pub(crate) fn add(&mut self, plan: &Plan, result: &TransactionResult, verify: bool) {
        let set = match result {
            TransactionResult::Committed => &mut self.acknowledged,
            TransactionResult::Unknown => &mut self.unknown,
            TransactionResult::GaveUp
            | TransactionResult::Failed(_)
            | TransactionResult::RolledBack => return,
        };
        *set.counts.entry(plan.operation(result)).or_default() += 1;
        if let (Plan::Transfer { id, .. }, true) = (plan, verify) {
            set.transfers.push(*id);
        }
    }
}

/// The state before the run, and the results of the checks so far.
#[derive(Default)]
pub(crate) struct Checks {
    pub(crate) count: u64,
    pub(crate) violations: Vec<String>,
    verify: bool,
    tallies: Vec<i64>,
    /// The number of the bank's accounts, and the sum of their balances.
    totals: Option<(i64, i64)>,
    balances: Vec<(i64, i64)>,
    /// The length of the bank's ledger before `balances` was read.
    transfers: i64,
}

impl Checks {
    pub(crate) async fn before(
        client: &Client,
        workload: &Workload,
        verify: bool,
    ) -> Result<Checks, BenchError> {
        let tallies = read_tallies(client, workload).await?;
        let mut checks = Checks { verify, tallies, ..Checks::default() };
        if let Workload::Bank(bank) = workload {
            let totals = bank::totals(client).await.map_err(while_doing("reading totals"))?;
            if totals.0 != bank.accounts.cast_signed() {
                return Err(BenchError::NotInitialized(format!(
                    "found {} accounts, expected {}; pass --accounts {0}, or reload with: quorate \
                     bench bank init --accounts {1}",
                    totals.0, bank.accounts
                )));
            }
            checks.totals = Some(totals);
            if verify {
                checks.transfers = bank::ledger_length(client).await?;
                checks.balances = bank::balances(client).await?;
            }
        }
        if let (Workload::Tpcc(tpcc), true) = (workload, verify) {
            let (count, found) = conditions::check(client, *tpcc).await?;
            checks.add(count, found.iter().map(|text| format!("before the run: {text}")));
        }
        Ok(checks)
    }

    fn add(&mut self, count: u64, violations: impl IntoIterator<Item = String>) {
        self.count += count;
        self.violations.extend(violations);
    }

    /// Checks the bank's total once a second, at each site in turn. A failed query is not a
    /// violation.
    pub(crate) async fn during(&mut self, sites: &Sites, end: Instant) {
        let Some(expected) = self.totals else { return };
        let mut sessions: Vec<Option<Session>> = sites.active.iter().map(|_| None).collect();
        for (index, site) in sites.active.iter().enumerate().cycle() {
            if Instant::now() >= end || !self.violations.is_empty() {
                return;
            }
            sleep_until((Instant::now() + INTERVAL).min(end)).await;
            let kept = sessions[index].take();
            let read = async {
                let session = match kept {
                    Some(session) => session,
                    None => site.open(0).await.ok()?,
                };
                Some((bank::totals(&session.client).await.ok()?, session))
            };
            let deadline = (Instant::now() + TIMEOUT).min(end + INTERVAL);
            if let Ok(Some((found, session))) = timeout_at(deadline, read).await {
                sessions[index] = Some(session);
                self.add(1, total_violation("during the run", expected, found));
            }
        }
    }

    /// `run` is the number in the ids of this run's transfers.
    pub(crate) async fn after(
        &mut self,
        sites: &Sites,
        workload: &Workload,
        run: u32,
        outcomes: &Outcomes,
    ) -> Result<(), BenchError> {
        if !self.verify && self.totals.is_none() && self.tallies.is_empty() {
            return Ok(());
        }
        let session = open_readable(sites, workload).await?;
        let (client, verifying) = (&session.client, while_doing("verifying"));
        for (index, after) in read_tallies(client, workload).await?.into_iter().enumerate() {
            let rise = after - self.tallies[index];
            self.add(1, workload.tallies()[index].violation(rise, outcomes, sites.is_partial()));
        }
        if let Some(query) = workload.invariants() {
            for row in client.query(query, &[]).await.map_err(verifying)? {
                self.add(1, row.try_get::<_, Option<String>>(0).map_err(verifying)?);
            }
        }
        if let Some(expected) = self.totals {
            let found = bank::totals(client).await.map_err(verifying)?;
            self.add(1, total_violation("after the run", expected, found));
        }
        match workload {
            Workload::Bank(_) if self.verify => {
                // Read the ledger and the balances in one snapshot, because a transaction with an
                // unknown outcome may still commit between two separate reads.
                client.batch_execute(bank::BEGIN).await.map_err(verifying)?;
                let entries = bank::ledger(client, run).await?;
                // The transfers of a concurrent run move the balances too, so only the outcomes are checked then.
                let added = bank::ledger_length(client).await? - self.transfers;
                let is_alone = added <= entries.len() as i64;
                let after = bank::balances(client).await?;
                client.batch_execute("commit").await.map_err(verifying)?;
                let [acknowledged, unknown] = [&outcomes.acknowledged, &outcomes.unknown]
                    .map(|set| set.transfers.iter().copied().collect::<HashSet<i64>>());
                let balances = is_alone.then_some((&self.balances[..], &after[..]));
                let found = bank::check_ledger(balances, &entries, &acknowledged, &unknown);
                self.add(1, found);
            }
            Workload::Tpcb(_) if self.verify => self.add(1, crate::tpcb::verify(client).await?),
            Workload::Tpcc(tpcc) if self.verify => {
                let (count, found) = conditions::check(client, *tpcc).await?;
                self.add(count, found);
            }
            _ => {}
        }
        Ok(())
    }
}

/// Prefers a site that can read current rows. A region without a quorum may still accept a login,
/// and a standby lags.
async fn open_readable(sites: &Sites, workload: &Workload) -> Result<Session, BenchError> {
    let query =
        format!("select pg_is_in_recovery(), (select 1 from {} limit 1)", workload.tables()[0]);
    for site in sites.active.iter().cycle().take(PROBES_PER_SITE * sites.active.len()) {
        let probe = async {
            let session = site.open(0).await.ok()?;
            let is_standby: bool = session.client.query_one(&query, &[]).await.ok()?.get(0);
            (!is_standby).then_some(session)
        };
        if let Ok(Some(session)) = timeout(PROBE_TIMEOUT, probe).await {
            return Ok(session);
        }
    }
    open_any(&sites.active).await
}

async fn read_tallies(client: &Client, workload: &Workload) -> Result<Vec<i64>, BenchError> {
    let mut values = Vec::new();
    for tally in workload.tallies() {
        let value = client.query_one(tally.query, &[]).await.and_then(|row| row.try_get(0));
        values.push(value.map_err(while_doing("reading the sums"))?);
    }
    Ok(values)
}

fn total_violation(when: &str, expected: (i64, i64), found: (i64, i64)) -> Option<String> {
    (expected != found).then(|| {
        format!(
            "{when} {} accounts held {}, expected {} accounts with {}",
            found.0, found.1, expected.0, expected.1
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bank_benchmark_reports_a_changed_total_balance() {
        assert_eq!(total_violation("now", (3, 30), (3, 30)), None);
        assert!(total_violation("now", (3, 30), (3, 29)).is_some());
        assert!(total_violation("now", (3, 30), (2, 30)).is_some());
    }

    #[test]
    fn bench_tally_needs_acknowledged_commits_and_allows_unknown_ones() {
        use TransactionResult::{Committed, GaveUp, Unknown};
        let write = |is_home| Plan::RegionWrite { region: 0, from: 0, to: 1, amount: 1, is_home };
        let mut outcomes = Outcomes::default();
        for result in [Committed, GaveUp, Unknown] {
            outcomes.add(&write(true), &result, false);
            outcomes.add(&Plan::RegionRead { region: 0, id: 0, is_home: true }, &result, false);
        }
        outcomes.add(&write(false), &Committed, false);
        let allowed = |is_shared| {
            let tally = &crate::regions::TALLIES[0];
            let rises =
                (0..9).filter(|rise| tally.violation(*rise, &outcomes, is_shared).is_none());
            rises.collect::<Vec<i64>>()
        };
        assert_eq!((allowed(false), allowed(true)), (vec![4, 5, 6], vec![4, 5, 6, 7, 8]));
    }
}
