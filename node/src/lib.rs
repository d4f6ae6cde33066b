//! The `quorate` program. It only wires the other crates together.
//!
//! | module | contents |
//! | --- | --- |
//! | [`cli`] | options, the configuration file, and dispatch to the crates that implement the commands |
//! | [`server`] | `quorate start`: startup, serving and shutdown |
//! | [`http`] | health, status, metrics and admin routes |
//! | [`sql`] | the adapters between query processors and the other roles |
//! | [`binary`] | checks other builds of the program, and watches the installed one |
//! | [`inventory`] | describes what the node has besides its rows |
//! | [`protections`] | warns of the protections that are not in force |
//! | [`events`] | commits the cluster's events to `sys.events` |
//! | [`support`] | the node's part of a support bundle, without values and secrets |
//! | `allocator` | mimalloc and its options |
//! | [`metric_list`] | the names and meanings of all metrics |

mod allocator;
mod binary;
mod cli;
mod events;
mod http;
mod inventory;
mod logging;
mod metric_list;
mod protections;
#[cfg(test)]
mod reference_tests;
mod server;
mod sql;
mod support;

use std::mem::ManuallyDrop;
use std::process::ExitCode;

pub use allocator::Allocator;
use server::memory::{SHORT_PURGE_DELAY, keep_freed_memory};

/// The size limit of tokio's blocking thread pool. Background jobs, subscriptions and parallel scans
/// share this pool.
const BLOCKING_THREADS: usize = 512;

/// Runs the command that the process's arguments name.
pub fn run() -> ExitCode {
    // A purge that is already scheduled keeps its delay, so a node starts with the short one.
    keep_freed_memory(SHORT_PURGE_DELAY);
    let command_line = match cli::config::parse() {
        Ok(Some(command_line)) => command_line,
        Ok(None) => return finished(ExitCode::SUCCESS),
        Err(exit) => return failed(&exit),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_stack_size(limits::STACK_BYTES)
        .on_thread_start(gateway::stacks::exclude_from_data_limit)
        .max_blocking_threads(BLOCKING_THREADS)
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            return failed(&exit::Exit::failure(format!("could not start the runtime: {error}")));
        }
    };
    // The tokio runtime is never shut down. Connection threads run until the process ends, and would
    // panic if they polled one of its timers afterwards. Exiting with running statements loses
    // nothing, because every acknowledged commit is already in the journal.
    let runtime = ManuallyDrop::new(runtime);
    let result = runtime.block_on(cli::run(command_line));
    match result {
        Ok(code) => finished(code),
        Err(exit) if exit.code == exit::Code::Restart => failed(&server::restart::exec(&exit)),
        Err(exit) => failed(&exit),
    }
}

fn finished(code: ExitCode) -> ExitCode {
    match exit::output::check() {
        Ok(()) => code,
        Err(exit) if code == ExitCode::SUCCESS => failed(&exit),
        // The command's own failure says more.
        Err(_) => code,
    }
}

fn failed(exit: &exit::Exit) -> ExitCode {
    exit::eprintln!("quorate: {exit}");
    ExitCode::from(exit.code as u8)
}
