//! Workloads that measure and verify: `quorate bench`.
//!
//! ```text
//!   BenchOptions ─> load ─> driver: C clients ─> attempt (bounded retries) ─> workload ─> server
//!                             │         │
//!                          schedule   recorder (histograms, conflicts, errors) ─> report
//! ```
//!
//! - **Closed loop** (default): each client starts a transaction when its previous one has ended.
//! - **Open loop** (`--rate`): transactions are scheduled at fixed times, and latency counts from
//!   the scheduled start. A slow server then raises the latencies instead of reducing the load.
//!
//! A transaction that fails with 40001 or 40P01 is retried, up to `--max-tries` attempts, and its
//! latency covers all of them. A transaction that loses its connection during COMMIT is not
//! retried. It counts as unknown, and verification accepts either outcome.

mod bank;
mod counter;
mod driver;
mod error;
mod keys;
mod kv;
mod load;
mod options;
mod plot;
mod record;
mod regions;
mod report;
mod tpcb;
mod tpcc;
mod workload;

pub use crate::counter::CounterReport;
pub use crate::error::BenchError;
pub use crate::options::{Action, BenchOptions, Distribution, WorkloadName};
pub use crate::regions::{RegionReport, RegionsReport};
pub use crate::report::{ActionReport, CheckReport, Report};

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
            Ok(if report.passed() { EXIT_SUCCESS } else { EXIT_FAILURE })
        }
        Ok(None) => Ok(EXIT_SUCCESS),
        Err(BenchError::Connect(shell::connection::ConnectError::Options(message))) => {
            Err(BenchError::Options(message))
        }
        Err(BenchError::Connect(error)) => {
            use std::io::Write;
            writeln!(std::io::stderr(), "quorate bench: error: {error}")
                .map_err(BenchError::Output)?;
            Ok(EXIT_CONNECTION)
        }
        Err(error) => Err(error),
    }
}

/// Performs the action and returns its report. `init` and `cleanup` have none.
pub async fn execute(options: &BenchOptions) -> Result<Option<ActionReport>, BenchError> {
    options.validate()?;
    let regions = match options.workload {
        WorkloadName::MultiRegion => regions::count(options).await?,
        _ => 1,
    };
    let workload = workload::Workload::from_options(options, regions);
    match options.action {
        Action::Init => {
            load::initialize(options, &workload).await?;
            Ok(None)
        }
        Action::Cleanup => {
            load::clean_up(options, &workload).await?;
            Ok(None)
        }
        Action::Run => {
            if options.init {
                load::initialize(options, &workload).await?;
            }
            if options.workload == WorkloadName::Counter {
                return counter::alternate(options)
                    .await
                    .map(|one| Some(ActionReport::Counter(one)));
            }
            if options.workload == WorkloadName::MultiRegion {
                let found = regions::run(options).await?;
                options.plot.iter().try_for_each(|file| found.plot(file, options))?;
                return Ok(Some(ActionReport::Regions(found)));
            }
            let (report, _) = driver::drive(options, &workload).await?;
            Ok(Some(ActionReport::Run(report)))
        }
        Action::Check => {
            let workload::Workload::Tpcc(tpcc) = &workload else { return Ok(None) };
            let session = driver::open_with_retries(options).await?;
            let tpcc = tpcc.with_loaded_scale(&session.client).await?;
            let (checks, violations) = tpcc::conditions::check(&session.client, tpcc).await?;
            let report = CheckReport { workload: "tpcc", checks, violations };
            Ok(Some(ActionReport::Check(report)))
        }
    }
}
