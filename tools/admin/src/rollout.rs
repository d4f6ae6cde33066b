//! `quorate rollout` and its agent. The agent is a subcommand that a rollout runs on other hosts,
//! to inspect and restart their nodes.

use std::ffi::OsString;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use data_directory::Running;
use exit::{Code, Exit, eprintln, println};
use protocol::ClusterVersion;
use rollout::agent::{Agent, NodeApi};
use rollout::observation::Release;
use rollout::runner::{self, Conclusion, Report};
use tokio::signal::unix::{SignalKind, signal};

use crate::api::CLUSTER_PATH;
use crate::http_client::{self, Reply};

const MAXIMUM_REQUEST_BYTES: u64 = 1 << 20;

/// Options of `quorate rollout`.
#[derive(Debug, Args)]
#[command(after_help = "\
A policy file:
  [[ring]]
  tag = \"dev\"
  bake = \"1h\"

  [[ring]]
  tag = \"production\"
  windows = [\"Sat,Sun 02:00-06:00\"]
  time_zone = \"Europe/Berlin\"

  [[cluster]]
  name = \"test\"
  tag = \"dev\"
  nodes = [\"/data/test-1\", \"/data/test-2\", \"/data/test-3\"]

Repeat the command to continue after an interruption.")]
pub struct RolloutOptions {
    /// The policy file (TOML).
    #[arg(value_name = "POLICY")]
    policy: PathBuf,
    /// The binary to upgrade to [default: the policy's].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Where progress is kept [default: POLICY.state].
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Roll back the clusters that an interrupted rollout left partly upgraded or baking.
    #[arg(long, conflicts_with = "binary")]
    abort: bool,
    /// Check everything and print the plan, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// Sends requests to the nodes on this host. A node's address is read from the file `running.json`
/// in its data directory.
pub struct LocalNodes;

fn running(data_dir: &Path) -> Result<Running, String> {
    data_directory::running(data_dir)
        .ok_or_else(|| format!("no node is running on {}", data_dir.display()))
}

pub async fn body(reply: Result<Reply, Exit>) -> Result<String, String> {
    let reply = reply.map_err(|exit| exit.message)?;
    let is_success = reply.status().is_success();
    let text = reply.text().await.map_err(|exit| exit.message)?;
    if is_success { Ok(text) } else { Err(text) }
}

impl NodeApi for LocalNodes {
    fn is_running(&self, data_dir: &Path) -> bool {
        running(data_dir).is_ok()
    }

    async fn get(&self, data_dir: &Path, path: &str) -> Result<String, String> {
        body(http_client::get(&running(data_dir)?.http_addr, path).await).await
    }

    async fn command(&self, data_dir: &Path, command: &serde_json::Value) -> Result<(), String> {
        body(http_client::post(&running(data_dir)?, CLUSTER_PATH, command).await).await.map(drop)
    }
}

pub fn agent() -> Agent<LocalNodes> {
    let release = Release {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        oldest_cluster_version: ClusterVersion::OLDEST.0,
        latest_cluster_version: ClusterVersion::LATEST.0,
        newest_format: membership::member::identity::NEWEST_FORMAT,
    };
    Agent::new(LocalNodes, release)
}

/// The environment for nodes that this command starts: this process's environment without the
/// `QUORATE_*` options, except those for logging. The options are removed because they may name the
/// join list or the archive of another cluster.
pub fn environment_for_new_nodes() -> Vec<(OsString, OsString)> {
    let is_option = |name: &str| name.starts_with("QUORATE_") && !name.starts_with("QUORATE_LOG");
    std::env::vars_os().filter(|(name, _)| !name.to_str().is_some_and(is_option)).collect()
}

pub fn progress(line: &str) {
    eprintln!("{line}");
}

pub async fn run(options: RolloutOptions) -> Result<(), Exit> {
    let RolloutOptions { policy, binary, state, abort, dry_run, json } = options;
    let listen = |kind| signal(kind).map_err(|error| Exit::failure(format!("signals: {error}")));
    let (mut interrupt, mut terminate) =
        (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let stop = std::pin::pin!(async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    });
    let options = runner::Options { policy, binary, state, dry_run, abort };
    let report = runner::run(&options, &agent(), &progress, stop).await;
    let code = match report.outcome {
        Conclusion::Done | Conclusion::DryRun | Conclusion::Aborted => None,
        Conclusion::Refused | Conclusion::Stopped => Some(Code::Failure),
        Conclusion::Invalid => Some(Code::Usage),
        Conclusion::Blocked | Conclusion::Interrupted => Some(Code::NotReady),
    };
    print(&report, json, code);
    code.map_or(Ok(()), |code| Err(Exit::new(code, report.message)))
}

fn print(report: &Report, json: bool, code: Option<Code>) {
    if json {
        return println!("{}", serde_json::to_string(report).expect("plain data"));
    }
    let lines = if report.plan.is_empty() { report.summary() } else { report.plan.clone() };
    lines
        .iter()
        .chain(code.is_none().then_some(&report.message))
        .for_each(|line| println!("{line}"));
}

/// Serves one call of the rollout agent, the helper that `quorate rollout` runs on each node's
/// host: reads the request from standard input, and prints the response.
pub async fn serve_request() -> Result<(), Exit> {
    let request = serde_json::from_reader(std::io::stdin().take(MAXIMUM_REQUEST_BYTES))
        .map_err(|error| Exit::failure(format!("invalid agent request: {error}")))?;
    let response = serde_json::to_string(&agent().handle(request).await);
    println!("{}", response.map_err(|error| Exit::failure(error.to_string()))?);
    Ok(())
}
