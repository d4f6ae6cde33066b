//! The rollout agent, which observes and restarts one node on that node's host.
//!
//! For a node on the local host, the rollout calls [`Agent::handle`] directly. For another host it
//! runs `quorate rollout-agent` there, with one JSON [`Request`] on standard input. A remote shell
//! therefore never interprets a file path, and the token that authenticates commands to the node
//! stays on the node's host.
//!
//! The agent needs only two features of the node: its status report and its drain command. Its
//! files are in `rollout/` in the data directory.

pub mod binary;
pub mod process;

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::binary::Hashes;
use self::process::{Launch, Spawned};
use crate::command;
use crate::files::{self, failed};
use crate::observation::{Binary, Identity, Observation, Process, Release, Status};
use crate::policy::Service;

pub const SUBCOMMAND: &str = "rollout-agent";
/// The timeout of a restart command, which includes stopping the node.
pub const RESTART_TIMEOUT: Duration = Duration::from_mins(5);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const CRASH_METRICS: [&str; 2] =
    ["quorate_session_panics_total ", "quorate_query_processor_crashes_total "];

const FOLDER: &str = "rollout";
/// The file that stores a node's [`Launch`] (its command line and environment). The environment may
/// hold secrets, so the file is removed when the rollout ends.
const LAUNCH_FILE: &str = "rollout/launch.json";
/// The file in which the agent records the node process that it has started ([`Spawned`]), together
/// with the [`Binary`] that the process runs.
const PROCESS_FILE: &str = "rollout/process.json";
const LOG_FILE: &str = "rollout/node.log";

/// The HTTP interface of the node that runs on a data directory.
pub trait NodeApi {
    fn is_running(&self, data_dir: &Path) -> bool;

    fn get(&self, data_dir: &Path, path: &str) -> impl Future<Output = Result<String, String>>;

    /// Sends a cluster command to the node of `data_dir` by HTTP POST, authenticated with that
    /// node's token.
    fn command(&self, data_dir: &Path, body: &Value) -> impl Future<Output = Result<(), String>>;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Asks the agent to describe its own binary: its release and the cluster versions that it
    /// supports.
    Describe,
    /// Asks for the hash and the release of the binary at this path.
    Inspect {
        binary: PathBuf,
    },
    /// Asks for the state of the node in `data_dir`. `known` is the node's binary as last observed,
    /// so that the agent need not hash the file again.
    Observe {
        data_dir: PathBuf,
        known: Option<Binary>,
    },
    /// Checks whether `Restart` could work for this node, without restarting it.
    CheckRestart {
        data_dir: PathBuf,
        service: Option<Service>,
    },
    /// Restarts a node on `binary`. If `keep` is set, the agent first saves a copy of the running
    /// binary for a rollback.
    Restart {
        data_dir: PathBuf,
        service: Option<Service>,
        binary: Binary,
        keep: bool,
    },
    Command {
        data_dir: PathBuf,
        body: Value,
    },
    Clean {
        data_dir: PathBuf,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Done,
    Release(Release),
    Inspection(Binary, Release),
    Observation(Box<Observation>),
}

pub struct Agent<A> {
    api: A,
    release: Release,
    hashes: Hashes,
}

impl<A: NodeApi> Agent<A> {
    /// Creates an agent. `release` describes the binary that the agent itself runs.
    pub fn new(api: A, release: Release) -> Agent<A> {
        Agent { api, release, hashes: Hashes::default() }
    }

    pub async fn handle(&self, request: Request) -> Result<Response, String> {
        match request {
            Request::Describe => return Ok(Response::Release(self.release.clone())),
            Request::Inspect { binary } => {
                let (binary, release) = self.inspect(&binary).await?;
                return Ok(Response::Inspection(binary, release));
            }
            Request::Observe { data_dir, known } => {
                known.into_iter().for_each(|binary| self.hashes.learn(binary));
                return Ok(Response::Observation(Box::new(self.observe(&data_dir).await?)));
            }
            Request::CheckRestart { service: Some(service), .. } => check_service(&service)?,
            Request::CheckRestart { data_dir, service: None } => drop(launch(&data_dir)?),
            Request::Restart { data_dir, service, binary, keep } => {
                let binary = self.hashes.locate(&binary, &data_dir.join(FOLDER))?;
                if let Some(running) = self.process(&data_dir)?.filter(|_| keep) {
                    binary::keep(&running.binary, running.id.pid, &data_dir.join(FOLDER))?;
                }
                match service {
                    Some(service) => restart_service(&data_dir, &service, &binary).await?,
                    None => restart_process(&data_dir, &binary).await?,
                }
            }
            Request::Command { data_dir, body } => self.api.command(&data_dir, &body).await?,
            Request::Clean { data_dir } => files::remove(&data_dir.join(LAUNCH_FILE))?,
        }
        Ok(Response::Done)
    }

    pub async fn inspect(&self, path: &Path) -> Result<(Binary, Release), String> {
        let binary = self.hashes.identify(path)?;
        let release = binary::describe(&binary.path).await?;
        Ok((binary, release))
    }

    fn process(&self, data_dir: &Path) -> Result<Option<Process>, String> {
        let holder = process::lock_holder(data_dir);
        // If the agent started this process, report the binary that the agent recorded then.
        // `/proc` could show the wrong file, because the binary may be a script that has since
        // executed another program.
        if let Some((spawned, binary)) = spawned(data_dir)?
            && process::is_alive(spawned.process)
            && holder.is_none_or(|holder| holder == spawned.process)
        {
            return Ok(Some(Process { id: spawned.process, binary }));
        }
        let Some(id) = holder else { return Ok(None) };
        match self.hashes.identify(&process::executable(id)) {
            Ok(binary) => Ok(Some(Process { id, binary })),
            Err(_) if process::lock_holder(data_dir) != holder => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub async fn observe(&self, data_dir: &Path) -> Result<Observation, String> {
        let identity: Identity = files::read(&data_dir.join("quorate.json"))?
            .ok_or_else(|| format!("{} is not a Quorate data directory", data_dir.display()))?;
        let Some(process) = self.process(data_dir)? else {
            if self.api.is_running(data_dir) && self.process(data_dir)?.is_none() {
                return Err(format!(
                    "the process on {} is not visible; run as its user, and in its container",
                    data_dir.display()
                ));
            }
            let exit = spawned(data_dir)?.and_then(|(spawned, _)| spawned.exit());
            return Ok(Observation { identity, exit, ..Observation::default() });
        };
        let get = async |path| {
            tokio::time::timeout(STATUS_TIMEOUT, self.api.get(data_dir, path)).await.ok()?.ok()
        };
        let (status, metrics) = futures::join!(get("/api/v1/status"), get("/metrics"));
        let status = status.and_then(|text| serde_json::from_str::<Status>(&text).ok());
        let crashes = metrics.as_deref().map_or(0, crashes);
        Ok(Observation { identity, process: Some(process), exit: None, status, crashes })
    }
}

fn crashes(metrics: &str) -> u64 {
    let value = |line: &str| {
        CRASH_METRICS.iter().find_map(|name| line.strip_prefix(name)?.parse::<u64>().ok())
    };
    metrics.lines().filter_map(value).sum()
}

fn spawned(data_dir: &Path) -> Result<Option<(Spawned, Binary)>, String> {
    files::read(&data_dir.join(PROCESS_FILE))
}

/// Returns the command line with which to start the node. This is the recorded command line if the
/// agent started or stopped the node, and otherwise the command line of the running process.
fn launch(data_dir: &Path) -> Result<Launch, String> {
    let holder = process::lock_holder(data_dir);
    let own = spawned(data_dir)?.map(|(spawned, _)| spawned.process);
    let recorded = files::read(&data_dir.join(LAUNCH_FILE))?;
    if let Some(recorded) = recorded.filter(|_| holder.is_none() || holder == own) {
        return Ok(recorded);
    }
    let path = data_dir.display();
    let holder = holder.ok_or_else(|| format!("no node is running on {path}; start it"))?;
    let launch = Launch::of(holder, data_dir.join(LOG_FILE))?;
    match launch.obstacle(holder) {
        Some(obstacle) => {
            Err(format!("the node on {path} {obstacle}; give it a restart command in the policy"))
        }
        None => Ok(launch),
    }
}

async fn restart_process(data_dir: &Path, binary: &Binary) -> Result<(), String> {
    let launch = launch(data_dir)?;
    files::write(&data_dir.join(LAUNCH_FILE), &launch)?;
    // Stop the process that holds the data directory's lock, and also the process that this agent
    // started earlier. They can differ, because a broken binary may hang before it takes the lock.
    let own = spawned(data_dir)?.map(|(spawned, _)| spawned.process);
    for running in process::lock_holder(data_dir).into_iter().chain(own) {
        process::stop(running).await?;
    }
    files::write(&data_dir.join(PROCESS_FILE), &(launch.spawn(&binary.path)?, binary))
}

fn check_service(service: &Service) -> Result<(), String> {
    if let Some(link) = service.link.as_ref().filter(|link| !link.is_symlink()) {
        return Err(format!("{} is not a symbolic link", link.display()));
    }
    let program = service.restart.first().ok_or("the restart command is empty")?;
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let exists = match program.contains('/') {
        true => Path::new(program).is_file(),
        false => std::env::split_paths(&folders).any(|folder| folder.join(program).is_file()),
    };
    if exists { Ok(()) } else { Err(format!("the restart command {program} does not exist")) }
}

async fn restart_service(
    data_dir: &Path,
    service: &Service,
    binary: &Binary,
) -> Result<(), String> {
    check_service(service)?;
    files::remove(&data_dir.join(PROCESS_FILE))?;
    if let Some(link) = &service.link {
        let draft = link.with_added_extension("rollout");
        files::remove(&draft)?;
        std::os::unix::fs::symlink(&binary.path, &draft)
            .and_then(|()| std::fs::rename(&draft, link))
            .map_err(|error| failed("replace", link, &error))?;
    }
    let (binary, data_dir) = (binary.path.to_string_lossy(), data_dir.to_string_lossy());
    let values = [("{binary}", &*binary), ("{data_dir}", &*data_dir)];
    let arguments = command::substitute(&service.restart, &values);
    command::succeed(&arguments, b"", RESTART_TIMEOUT).await.map(drop)
}
