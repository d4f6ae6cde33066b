//! Workloads that measure and verify: `quorate bench`.
//!
//! ```text
//!   options ─> sites ─> load ─> driver ─> clients of each site ─> workload ─> server
//!                                 │         │          │
//!                               checks   schedule    record ─> report ─> text, html, plot
//! ```
//!
//! - **Closed loop** (default): each client starts a transaction when its previous one has ended.
//! - **Open loop** (`--rate`): transactions are scheduled at fixed times, and latency counts from
//!   the scheduled start. A slow server then raises the latencies instead of reducing the load.
//!
//! A transaction that fails with 40001, 40P01 or 53000, or reaches `--timeout`, is retried, up to
//! `--max-tries` attempts, and its latency covers all of them. A transaction that loses its connection
//! during COMMIT is not retried. It counts as unknown, and verification accepts either outcome. So does
//! an attempt that times out; its retry is therefore a new transaction.

mod app;
mod bank;
mod checks;
mod client;
mod counter;
mod driver;
mod error;
mod html;
mod keys;
mod kv;
mod load;
mod options;
mod plot;
mod queue;
mod record;
mod regions;
mod report;
mod schedule;
mod sites;
mod survey;
mod sweep;
mod text;
mod tpcb;
mod tpcc;
mod workload;

pub use crate::counter::CounterReport;
pub use crate::error::BenchError;
pub use crate::options::{Action, BenchOptions, Concurrency, Distribution, WorkloadName};
pub use crate::report::{ActionReport, CheckReport, Measurement, Report};
use crate::sites::Sites;
use crate::workload::Workload;

/// The run completed and all checks passed.
pub const EXIT_SUCCESS: i32 = 0;
/// A check failed, or the run could not complete.
pub const EXIT_FAILURE: i32 = 1;
/// No session could be opened.
pub const EXIT_CONNECTION: i32 = 2;

/// Performs the action, prints the report and returns the exit code. Needs a tokio runtime with I/O
/// and time.
pub async fn run(options: BenchOptions) -> Result<i32, BenchError> {
    match execute(&options).await {
        Ok(Some(report)) => {
            report.print(options.json)?;
            if let Some(path) = &options.report {
                write_file(path, &html::render(&report, &options))?;
            }
            if let (Some(path), Action::Run) = (&options.plot, options.action) {
                write_file(path, &plot::draw(&report, &options))?;
            }
            Ok(if report.passed() && report.error().is_none() {
                EXIT_SUCCESS
            } else if report.passed()
                && report.measurements().iter().any(|one| one.1.is_unreachable)
            {
                EXIT_CONNECTION
            } else {
                EXIT_FAILURE
            })
        }
        Ok(None) => Ok(EXIT_SUCCESS),
        Err(BenchError::Connect(shell::connection::ConnectError::Options(message))) => {
            Err(BenchError::Options(message))
        }
        Err(BenchError::Connect(error)) => {
            exit::eprintln!("quorate bench: error: {error}");
            Ok(EXIT_CONNECTION)
        }
        Err(error) => Err(error),
    }
}

fn write_file(path: &std::path::Path, text: &str) -> Result<(), BenchError> {
    std::fs::write(path, text).map_err(|source| BenchError::File { path: path.to_owned(), source })
}

/// Performs the action and returns its report. `init` and `cleanup` have none.
pub async fn execute(options: &BenchOptions) -> Result<Option<ActionReport>, BenchError> {
    options.validate()?;
    let sites = Sites::find(options).await?;
    if let Some(warning) = sites.warning(options) {
        exit::eprintln!("quorate bench: warning: {warning}");
    }
    let workload = Workload::from_options(options, sites.count());
    match options.action {
        Action::Init => {
            load::initialize(options, &sites, &workload).await?;
            Ok(None)
        }
        Action::Cleanup => {
            load::clean_up(options, &workload).await?;
            Ok(None)
        }
        Action::Run => measure(options, &sites, &workload).await.map(Some),
        Action::Check => {
            let Workload::Tpcc(tpcc) = &workload else { return Ok(None) };
            let session = sites::open_any(&sites.active).await?;
            let tpcc = tpcc.with_loaded_scale(&session.client).await?;
            let (checks, violations) = tpcc::conditions::check(&session.client, tpcc).await?;
            let report = CheckReport { workload: "tpcc", checks, violations };
            Ok(Some(ActionReport::Check(report)))
        }
    }
}

/// Runs the workload in each of the requested modes.
async fn measure(
    options: &BenchOptions,
    sites: &Sites,
    workload: &Workload,
) -> Result<ActionReport, BenchError> {
    // The id of a transfer has room for only so many clients.
    if options.workload == WorkloadName::Bank
        && options.clients * sites.count() > options::MAXIMUM_CLIENTS
    {
        return Err(BenchError::Options("bank allows 4000 clients over all regions".to_owned()));
    }
    // Both modes get the same transactions, and with `--init` the same data.
    let seed = Some(options.seed.unwrap_or_else(rand::random));
    let options = &BenchOptions { seed, ..options.clone() };
    let mut modes = Vec::new();
    for mode in options.modes(sites.is_quorate)? {
        let run = async {
            if options.init {
                load::initialize(options, sites, workload).await?;
            }
            match workload {
                Workload::Counter(_) => {
                    counter::alternate(options, sites, mode).await.map(ActionReport::Counter)
                }
                _ if !options.rates.is_empty() => sweep::run(options, sites, workload, mode).await,
                _ => driver::drive(options, sites, workload, mode).await.map(ActionReport::Run),
            }
        };
        match (run.await, modes.last_mut()) {
            (Ok(report), _) => modes.push(report),
            (Err(error), Some(ActionReport::Run(run))) => run.note_later_failure(&error),
            (Err(error), Some(ActionReport::Counter(rounds))) => {
                rounds.plain[0].note_later_failure(&error)
            }
            (Err(error), Some(ActionReport::Rates { rates, .. })) => {
                rates[0].note_later_failure(&error)
            }
            (Err(error), _) => return Err(error),
        }
    }
    Ok(match options.concurrency {
        Some(Concurrency::Both) => ActionReport::Modes { workload: workload.name(), modes },
        _ => modes.remove(0),
    })
}
