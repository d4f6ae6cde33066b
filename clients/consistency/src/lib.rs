//! `quorate consistency`: runs workloads on any servers that speak PostgreSQL's protocol, and checks
//! what the clients saw.
//!
//! ```text
//!   servers ◀── sessions ◀── workloads ──▶ record ──▶ verdict ──▶ text, JSON, HTML
//!                                           │  ▲
//!                                    --save ▼  │ --recheck
//!                                           file
//! ```
//!
//! All clients run on one thread. A transaction is recorded before its first byte is sent, and again
//! when its outcome is known, so the order of events is real time and no clock is trusted.
//!
//! A fault must never look like an anomaly. For example, a node dies after it has committed an
//! append and before it has answered. The client records an unknown outcome, and the checker accepts
//! reads with and without that value. *Failed* means that the transaction certainly had no effect.
//!
//! | module | contents |
//! | --- | --- |
//! | `options`, `levels`, [`concurrency`] | the command line |
//! | `servers`, [`session`] | connections, and the outcomes of transactions |
//! | [`lists`], [`registers`], [`bank`], `set`, [`applications`], `workload` | the workloads |
//! | `driver`, `signals`, `clients`, [`timeline`] | a run from setup to cleanup; its load; its latencies |
//! | [`record`], [`edn`] | the saved history; the export for Elle |
//! | `verdict`, `output` | the checks and their reports |
//!
//! `tests/consistency` runs the same sessions and workloads under its own faults.

pub mod applications;
pub mod bank;
mod clients;
pub mod concurrency;
mod driver;
pub mod edn;
mod levels;
pub mod lists;
mod options;
mod output;
pub mod record;
pub mod registers;
mod servers;
pub mod session;
mod set;
mod signals;
#[cfg(test)]
mod tests;
pub mod timeline;
mod verdict;
mod workload;

use std::fs::File;
use std::io::BufReader;

use exit::{Code, Exit};
use shell::connection::ConnectOptions;

pub use crate::clients::Phase;
pub use crate::driver::Injected;
pub use crate::levels::{Isolation, Model};
pub use crate::options::Options;
use crate::record::Record;
pub use crate::signals::Signals;
pub use crate::verdict::Verdict;

/// Checks the servers or the saved history that `options` name, and prints the result.
pub async fn run(options: &Options) -> Result<Verdict, Exit> {
    options.validate()?;
    let Some(path) = &options.recheck else {
        return run_with_faults(options, options.targets()?, async |_| Injected::default()).await;
    };
    let file = File::open(path).map_err(|error| error.to_string());
    let record = file.and_then(|file| Record::read(BufReader::new(file)));
    let record =
        record.map_err(|error| usage(format!("could not read {}: {error}", path.display())))?;
    output::conclude(options, &record)
}

/// Checks `targets` while `inject` disturbs them. When the [`Phase`] is over, `inject` must heal its
/// faults and return.
pub async fn run_with_faults(
    options: &Options,
    targets: Vec<ConnectOptions>,
    inject: impl AsyncFnOnce(&Phase) -> Injected,
) -> Result<Verdict, Exit> {
    let record = driver::run(options, targets, inject).await?;
    output::conclude(options, &record)
}

fn usage(message: impl Into<String>) -> Exit {
    Exit::new(Code::Usage, message)
}

/// The value's name on the command line.
pub fn name(value: impl clap::ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}
