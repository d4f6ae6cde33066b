//! The benchmark driver's interface to the workloads: their tables, the choice of each
//! transaction's parameters (`Plan`), and one attempt to run a transaction.

use std::time::Duration;

use rand::rngs::StdRng;
use tokio_postgres::{Client, Error, Statement};

use crate::app::App;
use crate::bank::Bank;
use crate::checks::Tally;
use crate::counter::Counter;
use crate::error::BenchError;
use crate::kv::Kv;
use crate::options::{BenchOptions, WorkloadName};
use crate::record::TransactionResult;
use crate::regions::Regions;
use crate::tpcb::Tpcb;
use crate::tpcc::Tpcc;
use crate::tpcc::transactions::Transaction;

/// One of the workloads with its parameters.
#[derive(Clone, Debug)]
pub(crate) enum Workload {
    Kv(Kv),
    Bank(Bank),
    Tpcb(Tpcb),
    Tpcc(Tpcc),
    Counter(Counter),
    Regions(Regions),
    App(App),
    Queue,
}

/// The parameters of one transaction. Retries reuse them.
#[derive(Clone, Debug)]
pub(crate) enum Plan {
    Read { key: i64 },
    Write { key: i64, value: String },
    Transfer { id: i64, source: i64, destination: i64, amount: i64 },
    Tpcb { account: i32, teller: i32, branch: i32, delta: i32 },
    Tpcc(Transaction),
    Add,
    RegionRead { region: i32, id: i32, is_home: bool },
    RegionWrite { region: i32, from: i32, to: i32, amount: i64, is_home: bool },
    ListOrders { customer: i64 },
    Checkout { customer: i64, products: [i64; 2] },
    Enqueue,
    Dequeue,
}

impl Plan {
    /// The name under which the report lists the transaction.
    pub(crate) fn operation(&self, result: &TransactionResult) -> &'static str {
        match self {
            Self::Read { .. } => "read",
            Self::Write { .. } => "write",
            Self::Transfer { .. } => "transfer",
            Self::Tpcb { .. } => "tpcb",
            Self::Tpcc(transaction) => transaction.operation(),
            Self::Add => "add",
            Self::RegionRead { is_home: true, .. } => "read home",
            Self::RegionRead { .. } => "read foreign",
            Self::RegionWrite { is_home: true, .. } => "write home",
            Self::RegionWrite { .. } => "write foreign",
            Self::ListOrders { .. } => "list_orders",
            Self::Checkout { .. } => "checkout",
            Self::Enqueue => "enqueue",
            Self::Dequeue if *result == TransactionResult::RolledBack => "dequeue_empty",
            Self::Dequeue => "dequeue",
        }
    }

    /// Whether the transaction is meant to end in ROLLBACK.
    fn is_rolled_back(&self) -> bool {
        matches!(self, Self::Tpcc(transaction) if transaction.is_rolled_back())
    }

    /// For a transaction that runs in the background (a TPC-C delivery), the warehouse number that
    /// selects its queue. `None` for other transactions.
    pub(crate) fn deferred(&self) -> Option<usize> {
        match self {
            Self::Tpcc(Transaction::Delivery(delivery)) => {
                Some(usize::try_from(delivery.warehouse).expect("warehouses count from 1"))
            }
            _ => None,
        }
    }

    /// The delays of TPC-C's simulated terminal user: the time to type the input before the
    /// transaction, and the time to think after it. Both are zero for other workloads.
    pub(crate) fn operator_times(&self, random: &mut StdRng) -> (Duration, Duration) {
        let Self::Tpcc(transaction) = self else { return (Duration::ZERO, Duration::ZERO) };
        let (keying, thinking) = transaction.operator_seconds(random);
        (Duration::from_secs_f64(keying), Duration::from_secs_f64(thinking))
    }
}

/// How an attempt without an error has ended.
pub(crate) enum Ending {
    Commit,
    Rollback,
}

/// A failed attempt to run a transaction. `may_have_committed` is set if COMMIT had been sent.
#[derive(Debug)]
pub(crate) struct AttemptError {
    pub(crate) error: Error,
    pub(crate) may_have_committed: bool,
}

/// Wraps an error that occurred before COMMIT was sent, so the transaction cannot have committed.
pub(crate) fn before_commit(error: Error) -> AttemptError {
    AttemptError { error, may_have_committed: false }
}

/// Wraps an error of COMMIT itself, after which the transaction may have committed.
pub(crate) fn at_commit(error: Error) -> AttemptError {
    AttemptError { error, may_have_committed: true }
}

impl Workload {
    pub(crate) fn from_options(options: &BenchOptions, regions: usize) -> Self {
        match options.workload {
            WorkloadName::Kv => Self::Kv(Kv::new(options)),
            WorkloadName::Bank => Self::Bank(Bank::new(options)),
            WorkloadName::Tpcb => Self::Tpcb(Tpcb::new(options)),
            WorkloadName::Tpcc => Self::Tpcc(Tpcc::new(options)),
            // `Counter::Plain` is a placeholder: the benchmark alternates between the plain and the
            // delta counter.
            WorkloadName::Counter => Self::Counter(Counter::Plain),
            WorkloadName::MultiRegion => Self::Regions(Regions::new(options, regions)),
            WorkloadName::App => Self::App(App::new(options)),
            WorkloadName::Queue => Self::Queue,
        }
    }

    /// Adjusts the workload to the data that was loaded, or fails if that is too little.
    pub(crate) async fn with_loaded_scale(&self, client: &Client) -> Result<Self, BenchError> {
        match self {
            Self::Tpcc(tpcc) => tpcc.with_loaded_scale(client).await.map(Self::Tpcc),
            Self::Regions(regions) => regions.with_loaded_scale(client).await.map(Self::Regions),
            Self::App(app) => app.require_loaded(client).await.map(|()| self.clone()),
            Self::Kv(_) | Self::Bank(_) | Self::Tpcb(_) | Self::Counter(_) | Self::Queue => {
                Ok(self.clone())
            }
        }
    }

    pub(crate) fn tallies(&self) -> &'static [Tally] {
        match self {
            Self::Counter(counter) => counter.tallies(),
            Self::Regions(_) => crate::regions::TALLIES,
            Self::App(_) => crate::app::TALLIES,
            Self::Queue => crate::queue::TALLIES,
            Self::Kv(_) | Self::Bank(_) | Self::Tpcb(_) | Self::Tpcc(_) => &[],
        }
    }

    /// A query with one row for each invariant: NULL if it holds, and otherwise the violation.
    pub(crate) fn invariants(&self) -> Option<&'static str> {
        match self {
            Self::Regions(_) => Some(crate::regions::INVARIANTS),
            Self::App(_) => Some(crate::app::INVARIANTS),
            Self::Queue => Some(crate::queue::INVARIANTS),
            Self::Kv(_) | Self::Bank(_) | Self::Tpcb(_) | Self::Tpcc(_) | Self::Counter(_) => None,
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Kv(_) => "kv",
            Self::Bank(_) => "bank",
            Self::Tpcb(_) => "tpcb",
            Self::Tpcc(_) => "tpcc",
            Self::Counter(_) => "counter",
            Self::Regions(_) => "multi-region",
            Self::App(_) => "app",
            Self::Queue => "queue",
        }
    }

    /// The tables, in the order in which they are dropped.
    pub(crate) fn tables(&self) -> &'static [&'static str] {
        match self {
            Self::Kv(_) => &["bench_kv"],
            Self::Bank(_) => &["bench_accounts", "bench_ledger"],
            Self::Tpcb(_) => {
                &["pgbench_accounts", "pgbench_tellers", "pgbench_branches", "pgbench_history"]
            }
            Self::Tpcc(_) => crate::tpcc::TABLES,
            Self::Counter(_) => crate::counter::TABLES,
            Self::Regions(_) => crate::regions::TABLES,
            Self::App(_) => crate::app::TABLES,
            Self::Queue => crate::queue::TABLES,
        }
    }

    pub(crate) fn definitions(&self) -> &'static [&'static str] {
        match self {
            Self::Kv(_) => crate::kv::DEFINITIONS,
            Self::Bank(_) => crate::bank::DEFINITIONS,
            Self::Tpcb(_) => crate::tpcb::DEFINITIONS,
            Self::Tpcc(_) => crate::tpcc::DEFINITIONS,
            Self::Counter(_) => crate::counter::DEFINITIONS,
            Self::Regions(_) => crate::regions::DEFINITIONS,
            Self::App(_) => crate::app::DEFINITIONS,
            Self::Queue => crate::queue::DEFINITIONS,
        }
    }

    /// The statements to prepare in every session. The workload's transactions refer to them by
    /// index.
    fn statements(&self) -> Vec<String> {
        let fixed = match self {
            Self::Kv(_) => crate::kv::STATEMENTS,
            Self::Bank(_) => crate::bank::STATEMENTS,
            Self::Tpcb(_) => crate::tpcb::STATEMENTS,
            Self::Tpcc(_) => return crate::tpcc::transactions::statements(),
            Self::Counter(counter) => return vec![counter.statement()],
            Self::Regions(_) => crate::regions::STATEMENTS,
            Self::App(_) => crate::app::STATEMENTS,
            Self::Queue => crate::queue::STATEMENTS,
        };
        fixed.iter().map(|text| (*text).to_owned()).collect()
    }

    pub(crate) async fn prepare(&self, client: &Client) -> Result<Vec<Statement>, Error> {
        let mut prepared = Vec::new();
        for text in self.statements() {
            prepared.push(client.prepare(&text).await?);
        }
        Ok(prepared)
    }

    /// Chooses a client's next transaction. `client` modulo the number of sites is the client's site.
    /// `id` is unique over all runs, and rises by one with each transaction of a client.
    pub(crate) fn plan(&self, random: &mut StdRng, id: i64, client: usize) -> Plan {
        match self {
            Self::Kv(kv) => kv.plan(random),
            Self::Bank(bank) => bank.plan(random, id),
            Self::Tpcb(tpcb) => tpcb.plan(random),
            Self::Tpcc(tpcc) => Plan::Tpcc(tpcc.plan(random, client)),
            Self::Counter(_) => Plan::Add,
            Self::Regions(regions) => regions.plan(random, client),
            Self::App(app) => app.plan(random),
            // The first operation varies with the client, so that clients do not alternate in step.
            Self::Queue if (id + client as i64) % 2 == 0 => Plan::Enqueue,
            Self::Queue => Plan::Dequeue,
        }
    }
}

/// Runs one attempt. After a failure, the driver must roll the transaction back.
pub(crate) async fn attempt(
    client: &Client,
    prepared: &[Statement],
    plan: &Plan,
) -> Result<Ending, AttemptError> {
    match plan {
        Plan::Read { key } => crate::kv::read(client, prepared, *key).await,
        Plan::Write { key, value } => crate::kv::write(client, prepared, *key, value).await,
        Plan::Transfer { id, source, destination, amount } => {
            crate::bank::transfer(client, prepared, *id, *source, *destination, *amount).await
        }
        Plan::Tpcb { account, teller, branch, delta } => {
            crate::tpcb::transaction(client, prepared, *account, *teller, *branch, *delta).await
        }
        Plan::Tpcc(transaction) => {
            crate::tpcc::transactions::attempt(client, prepared, transaction).await
        }
        Plan::Add => crate::counter::add(client, prepared).await,
        Plan::RegionRead { region, id, .. } => {
            crate::regions::read(client, prepared, *region, *id).await
        }
        Plan::RegionWrite { region, from, to, amount, .. } => {
            crate::regions::transfer(client, prepared, *region, (*from, *to), *amount).await
        }
        Plan::ListOrders { customer } => crate::app::list_orders(client, prepared, *customer).await,
        Plan::Checkout { customer, products } => {
            crate::app::checkout(client, prepared, *customer, *products).await
        }
        Plan::Enqueue => crate::queue::enqueue(client, prepared).await,
        Plan::Dequeue => return crate::queue::dequeue(client, prepared).await,
    }?;
    Ok(if plan.is_rolled_back() { Ending::Rollback } else { Ending::Commit })
}
