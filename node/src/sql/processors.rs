//! Runs the query processors, in this process or in child processes.

mod launcher;

use std::sync::Arc;
use std::time::Duration;

use admin::api::status::ProcessorEntry;
use clap::ValueEnum;
use exit::{Code, Exit};
use query_processor::process::Host;
use query_processor::process::host::Launch;
use query_processor::{Processor, Services};
use session::ManagedProcessor;
use supervisor::service::Factory;
use supervisor::{Fleet, SupervisorConfig};
use tokio::signal::unix::{SignalKind, signal};

pub use self::launcher::Launcher;
use crate::binary::Build;
use crate::binary::installed::Installed;
use crate::cli::StartOptions;

/// Where query processors run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Isolation {
    /// In the node's process.
    Thread,
    /// In separate processes, so that a crash or a runaway statement does not stop the node.
    Process,
}

/// The node's query processors.
pub struct Processors {
    pub fleet: Arc<Fleet>,
    pub services: Arc<Services>,
    /// The launcher of the child processes; `None` if the query processors run inside the node's
    /// process.
    pub launcher: Option<Arc<Launcher>>,
    installed: Arc<Installed>,
}

impl Processors {
    /// Starts the background jobs and the query processors. Returns when the first query processor
    /// is ready.
    pub async fn start(
        options: &StartOptions,
        services: &Arc<Services>,
        installed: Arc<Installed>,
    ) -> Result<Arc<Processors>, Exit> {
        query_processor::automatic_analyze::start(services);
        query_processor::jobs::start(services);
        migration::text_definitions::start(services);
        migration::vector_indexes::start(services);
        query_processor::logical::subscriber::start(services);
        let (kept_services, services) = (services.clone(), services.clone());
        let launcher = match options.qp_isolation {
            Isolation::Thread if options.qp_binary.is_some() => {
                return Err(Exit::new(Code::Usage, "--qp-binary requires --qp-isolation process"));
            }
            Isolation::Thread => None,
            Isolation::Process => {
                Some(Arc::new(Launcher::new(Host::new(services.clone(), launch(options)))))
            }
        };
        installed.examine(launcher.as_deref()).await;
        let factory: Factory = match launcher.clone() {
            None => Arc::new(move || {
                let processor: Arc<dyn ManagedProcessor> =
                    Arc::new(Processor::new(services.clone()));
                Box::pin(std::future::ready(Ok(processor)))
            }),
            Some(launcher) => Arc::new(move || {
                let launcher = launcher.clone();
                Box::pin(async move { launcher.start().await })
            }),
        };
        let config = SupervisorConfig {
            max_age: options.qp_max_age,
            drain_limit: options.transactions.max_transaction_age + Duration::from_secs(10),
            ..SupervisorConfig::default()
        };
        let (least, most) = (options.qp_min as usize, options.qp_max as usize);
        let size = match options.qp_isolation {
            // Reject several query processors in thread mode. They would all fail together with the
            // node's process, so a second one adds nothing.
            Isolation::Thread if most.max(least) > 1 => {
                let message = "--qp-min and --qp-max require --qp-isolation process";
                return Err(Exit::new(Code::Usage, message));
            }
            Isolation::Thread => 1..=1,
            Isolation::Process => least..=most.max(least),
        };
        let fleet = Fleet::start(factory, config, size).await.map_err(|reason| {
            Exit::failure(format!("could not start a query processor: {reason}"))
        })?;
        if options.recycle_on_signal {
            recycle_on_signal(fleet.clone())?;
        }
        Ok(Arc::new(Processors { fleet, services: kept_services, launcher, installed }))
    }

    pub fn entries(&self) -> Vec<ProcessorEntry> {
        let views = self.fleet.views().into_iter();
        let build_of = |pid| self.launcher.as_ref().map_or(Build::Own, |one| one.build_of(pid));
        let installed = self.installed.build();
        let entry = |one: supervisor::service::ProcessorStatus| ProcessorEntry {
            pid: one.view.pid,
            version: one.view.version,
            runs_installed: installed == Some(build_of(one.view.pid)),
            state: if one.is_serving { "serving" } else { "draining" }.to_owned(),
            sessions: one.sessions,
            age_seconds: one.age.as_secs(),
        };
        views.map(entry).collect()
    }
}

fn recycle_on_signal(fleet: Arc<Fleet>) -> Result<(), Exit> {
    let mut signals = signal(SignalKind::user_defined1())
        .map_err(|error| Exit::failure(format!("could not listen for signals: {error}")))?;
    runtime::spawn(async move {
        while signals.recv().await.is_some() {
            fleet.recycle();
        }
    });
    Ok(())
}

fn launch(options: &StartOptions) -> Launch {
    let arguments = ["query-processor", "--log-level", &options.log_level].map(str::to_owned);
    let tiny = options.tiny_thresholds.map(|seed| format!("--tiny-thresholds={seed}"));
    let timers = options.shorten_timers.map(|divisor| format!("--shorten-timers={divisor}"));
    let verify = options.verify_plans.then(|| "--verify-plans".to_owned());
    let shortcuts = options.disable_shortcuts.map(|names| format!("--disable-shortcuts={names}"));
    Launch {
        arguments: arguments
            .into_iter()
            .chain([tiny, timers, verify, shortcuts].into_iter().flatten())
            .collect(),
        memory: Some(options.qp_memory.unwrap_or_else(half_of_memory)).filter(|limit| *limit > 0),
    }
}

/// Returns half of the machine's RAM, in bytes. If the RAM size is unknown, returns 0, which means
/// no limit.
fn half_of_memory() -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kibibytes = total.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kibibytes.unwrap_or(0) * 1_024 / 2
}
