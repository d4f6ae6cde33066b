//! Runs the query processors, in this process or in child processes, and switches them to another
//! binary (`quorate upgrade`).

mod launcher;

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin::api::control::{ControlRequest, MAXIMUM_LINE_BYTES, SOCKET, socket_path};
use admin::api::status::ProcessorEntry;
use audit::{Class, Event};
use clap::ValueEnum;
use exit::{Code, Exit};
use query_processor::process::Host;
use query_processor::process::host::Launch;
use query_processor::{Processor, Services};
use session::ManagedProcessor;
use supervisor::service::Factory;
use supervisor::{Fleet, SupervisorConfig};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

pub use self::launcher::Launcher;
use crate::binary::installed::Installed;
use crate::binary::{Binary, Build};
use crate::cli::StartOptions;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REPLACE_LIMIT: Duration = Duration::from_secs(120);
const REPLACE_POLL: Duration = Duration::from_millis(20);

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
            drain_limit: options.transactions.max_transaction_age
                + std::time::Duration::from_secs(10),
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

    /// Replaces all query processors with ones that run another binary. Returns the message for the
    /// operator.
    async fn upgrade(&self, program: PathBuf) -> Result<String, String> {
        let Some(launcher) = &self.launcher else {
            return Err("the node must be started with --qp-isolation process".to_owned());
        };
        let refused = |reason: String| format!("{}: {reason}", program.display());
        let binary = Binary::open(program.clone()).await.map_err(refused)?;
        let version = binary.version.clone();
        let restart = |reason| refused(format!("{reason}: restart the node with it instead"));
        binary.check_compatible().map_err(restart)?;
        launcher.select(binary).await.map_err(refused)?;
        let old: Vec<u32> = self.entries().iter().map(|one| one.pid).collect();
        self.fleet.recycle();
        let replaced = async {
            let is_old = |one: &ProcessorEntry| one.state == "serving" && old.contains(&one.pid);
            while self.entries().iter().any(is_old) {
                tokio::time::sleep(REPLACE_POLL).await;
            }
        };
        tokio::time::timeout(REPLACE_LIMIT, replaced)
            .await
            .map_err(|_| "the new binary is selected, but not serving yet".to_owned())?;
        let entries = self.entries();
        let draining = entries.iter().filter(|one| one.state != "serving");
        let left: usize = draining.map(|draining| draining.sessions).sum();
        let left = match left {
            0 => String::new(),
            left => format!("; {left} sessions will move when their transactions end"),
        };
        Ok(format!("query processors now run version {version} from {}{left}", program.display()))
    }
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

/// Listens on a Unix socket in the data directory for requests that manage the query processors.
/// Only the node's operating system user and root may send them.
pub fn serve_control_socket(
    data_directory: &Path,
    processors: Arc<Processors>,
    log: Arc<audit::Log>,
) -> Result<(), Exit> {
    let failed = |error: std::io::Error| {
        Exit::failure(format!("{}: {error}", data_directory.join(SOCKET).display()))
    };
    let directory = File::open(data_directory).map_err(failed)?;
    let path = socket_path(&directory);
    // Remove any socket file that a killed node left behind.
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(&path).map_err(failed)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).map_err(failed)?;
    runtime::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let own = rustix::process::geteuid().as_raw();
            let is_allowed = stream.peer_cred().is_ok_and(|peer| [0, own].contains(&peer.uid()));
            if is_allowed {
                runtime::spawn(handle_request(processors.clone(), log.clone(), stream));
            }
        }
    });
    Ok(())
}

async fn handle_request(processors: Arc<Processors>, log: Arc<audit::Log>, mut stream: UnixStream) {
    let mut line = String::new();
    let reading = async {
        tokio::io::BufReader::new((&mut stream).take(MAXIMUM_LINE_BYTES)).read_line(&mut line).await
    };
    if !matches!(tokio::time::timeout(REQUEST_TIMEOUT, reading).await, Ok(Ok(_))) {
        return;
    }
    let answer = match serde_json::from_str(&line) {
        Ok(ControlRequest::Upgrade { program }) => {
            let event = Event::new(Class::Operator, "UPGRADE");
            log.record(&Event { detail: Some(&program.to_string_lossy()), ..event });
            processors.upgrade(program).await.inspect_err(|reason| {
                log.record(&Event { command: "FAILED", detail: Some(reason), ..event });
            })
        }
        Err(error) => Err(format!("invalid control request: {error}")),
    };
    let mut answer = serde_json::to_string(&answer).expect("plain data");
    answer.push('\n');
    // The client may have disconnected.
    let _ = stream.write_all(answer.as_bytes()).await;
}
