//! `cargo xtask bench counts`: the work per operation of one Quorate node and of PostgreSQL.
//!
//! Each workload runs a fixed number of operations on a new server. Counting starts and ends while
//! the server is idle, so it includes deferred work such as garbage collection and compaction.
//! System calls are counted in a second run, because strace distorts the other figures.
//!
//! | module | contents |
//! | --- | --- |
//! | [`workloads`] | the setup and the operations |
//! | [`session`] | the connection that runs them |
//! | [`idle`] | the wait for deferred work |
//! | [`kernel`], [`metrics`], [`strace`] | the sources of the counts |
//! | [`report`] | the figures, as a table or as JSON |

mod idle;
mod kernel;
mod metrics;
mod report;
mod session;
mod strace;
mod workloads;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use launch::workspace;

use self::kernel::Usage;
use self::metrics::NodeMetrics;
use self::report::{Counts, Report};
use self::session::Session;
use self::strace::Tracer;
use self::workloads::{Size, Workload};
use crate::disk::temporary_folder;
use crate::servers::{Binaries, PostgresServer, QuorateServer, Target};

/// The options of the benchmarked Quorate node. Old row versions are retained for the shortest time
/// that a node accepts. Query processors run as threads, because the node counts only the
/// allocations of its own process.
const NODE_OPTIONS: &[&str] = &["--version-retention", "1s", "--qp-isolation", "thread"];

#[derive(Args)]
pub struct Options {
    /// Only these workloads, such as update,copy.
    #[arg(long, value_delimiter = ',', value_enum)]
    only: Vec<Workload>,
    #[command(flatten)]
    size: Size,
    /// Skip the second run, which counts system calls.
    #[arg(long)]
    no_strace: bool,
    /// Folder with initdb, postgres, psql and pgbench; else the path, else
    /// /usr/lib/postgresql/*/bin.
    #[arg(long, env = "PG_BIN")]
    pg_bin: Option<PathBuf>,
    /// The quorate binary [default: a new release build].
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
    /// Directory for all data; must be on a real disk.
    #[arg(long)]
    folder: Option<PathBuf>,
    /// One JSON document instead of a table.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy)]
enum System {
    Postgres,
    Quorate,
}

impl System {
    fn name(self) -> &'static str {
        match self {
            System::Postgres => "postgres",
            System::Quorate => "quorate",
        }
    }
}

pub fn run(options: &Options) -> Result<(), String> {
    let binaries = Binaries::find(options.pg_bin.as_deref())?;
    let program = options.quorate.clone().map_or_else(workspace::release_program, Ok)?;
    let mut report = Report::new(options.size);
    report.note(format!("The rows named postgres are those of {}.", binaries.version()?));
    let launcher = Launcher { options, binaries, program };
    let untraced = match options.no_strace {
        true => Some("--no-strace is set".to_owned()),
        false => strace::check_installed().err(),
    };
    let is_chosen = |one: &&Workload| options.only.is_empty() || options.only.contains(one);
    for &workload in Workload::value_variants().iter().filter(is_chosen) {
        for system in [System::Postgres, System::Quorate] {
            let name = system.name();
            eprintln!("{} on {name}", workload.name());
            let mut counts = launcher.with_server(system, workload, count)?;
            let calls = match &untraced {
                Some(reason) => Err(reason.clone()),
                None => {
                    eprintln!("{} on {name}, under strace", workload.name());
                    launcher.with_server(system, workload, count_system_calls)?
                }
            };
            match calls {
                Ok(calls) => counts.system_calls = Some(calls as f64),
                Err(reason) => report.note(format!("System calls are not counted: {reason}.")),
            }
            report.add(workload, system, counts);
        }
    }
    if options.json {
        println!("{}", report.to_json());
    } else {
        println!("{}", report.to_table());
    }
    Ok(())
}

/// Starts a new server for each run, so that no run depends on the workloads before it.
struct Launcher<'a> {
    options: &'a Options,
    binaries: Binaries,
    program: PathBuf,
}

impl Launcher<'_> {
    /// Starts a server, sets it up for `workload`, and calls `measure` once it is idle.
    fn with_server<T>(
        &self,
        system: System,
        workload: Workload,
        measure: fn(&Run<'_>) -> Result<T, String>,
    ) -> Result<T, String> {
        let temporary = temporary_folder(self.options.folder.as_deref())?;
        let (folder, size) = (temporary.path(), self.options.size);
        let on = |target: &Target, metrics: Option<NodeMetrics>| -> Result<T, String> {
            let session = Session::connect(target)?;
            let run = Run { workload, size, folder, process: target.process, session, metrics };
            run.set_up()?;
            measure(&run)
        };
        let result = match system {
            System::Postgres => {
                let server = PostgresServer::start(&self.binaries, folder)?;
                on(server.target(), None)
            }
            System::Quorate => {
                let data = folder.join("quorate");
                let server =
                    QuorateServer::start(&self.program, &self.binaries, &data, NODE_OPTIONS)?;
                on(server.target(), Some(NodeMetrics::new(server.http_port)))
            }
        };
        result.map_err(|error| format!("{} on {}: {error}", workload.name(), system.name()))
    }
}

/// One run of a workload on one server.
struct Run<'a> {
    workload: Workload,
    size: Size,
    folder: &'a Path,
    process: u32,
    /// The benchmark's connection. It stays open until counting ends, so that PostgreSQL's backend
    /// does not exit.
    session: Session,
    /// The node's metrics; `None` for PostgreSQL.
    metrics: Option<NodeMetrics>,
}

impl Run<'_> {
    fn set_up(&self) -> Result<(), String> {
        self.session.batch(idle::CREATE_MARKERS)?;
        self.workload.set_up(&self.session, self.size)?;
        self.clean_up()
    }

    /// Runs the operations and all work that they defer.
    fn execute(&self) -> Result<(), String> {
        self.workload.execute(&self.session, self.size)?;
        if self.workload.writes() { self.clean_up() } else { idle::wait(self.process) }
    }

    fn clean_up(&self) -> Result<(), String> {
        match &self.metrics {
            Some(metrics) => idle::clean_up_quorate(self.process, &self.session, metrics),
            None => idle::clean_up_postgres(self.process, &self.session),
        }
    }
}

/// Counts everything except system calls.
fn count(run: &Run<'_>) -> Result<Counts, String> {
    let node_before = run.metrics.as_ref().map(NodeMetrics::start_counting).transpose()?;
    let before = Usage::of(run.process)?;
    let (executed, switches) = kernel::count_switches(run.process, || run.execute());
    executed?;
    let used = Usage::of(run.process)?.since(before);
    let node = match run.metrics.as_ref().zip(node_before) {
        Some((metrics, start)) => metrics.work_since(&start)?,
        None => metrics::NodeWork::default(),
    };
    Ok(Counts {
        cpu_micros: used.processor_time.as_secs_f64() * 1e6,
        allocations: node.allocations,
        system_calls: None,
        voluntary_switches: switches as f64,
        engine_keys: node.engine_keys,
        written_bytes: used.written_bytes.map(|bytes| bytes as f64),
    })
}

/// Counts system calls. The inner error says why strace could not count them, and does not end the
/// benchmark.
fn count_system_calls(run: &Run<'_>) -> Result<Result<u64, String>, String> {
    match Tracer::attach(run.process, run.folder) {
        Ok(tracer) => run.execute().map(|()| tracer.finish()),
        Err(reason) => Ok(Err(reason)),
    }
}
