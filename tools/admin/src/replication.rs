//! The commands of standby clusters: `quorate cluster switchover`, `failover`, `remove-standby` and
//! `rejoin`.

use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use exit::{Code, Exit, eprintln, println};
use replication::inventory::Part;
use replication::{Command, Operation, Outcome, Report};
use units::parse_duration;

use crate::api::{Line, REPLICATION_PATH};
use crate::http_client::{self, Client};
use crate::node_options::NodeOptions;

/// How long this client keeps waiting for a response after a command's timeout has expired. The
/// extra time lets the node that runs the command undo the command's changes.
const CANCEL_TIME: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub struct CommonOptions {
    #[command(flatten)]
    node: NodeOptions,
    /// Run the checks and report what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Print the report as JSON.
    #[arg(long)]
    json: bool,
    /// Give up after this long, at most 1h.
    #[arg(long, default_value = "60s", value_parser = parse_duration, value_name = "TIME")]
    timeout: Duration,
}

#[derive(Debug, Subcommand)]
pub enum ReplicationCommand {
    /// Make this standby the primary without losing a commit. The old primary becomes a standby.
    Switchover {
        /// Refuse if this standby lags by more than this.
        #[arg(long, value_parser = parse_duration, value_name = "TIME")]
        max_lag: Option<Duration>,
        /// Switch although this cluster lacks these files or settings of the primary.
        #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(Part::ALL.map(Part::name)), value_name = "NAME,...")]
        allow_different: Vec<String>,
        #[command(flatten)]
        common: CommonOptions,
    },
    /// Make this standby the primary without the old one. Commits that have not arrived are lost.
    ///
    /// When the old primary returns, it writes those commits to lost-transactions/ in its data
    /// directory and becomes a standby.
    Failover {
        /// Confirm that commits may be lost.
        #[arg(long, required_unless_present = "dry_run")]
        allow_data_loss: bool,
        /// Skip N values of each sequence, instead of an estimate of those that lost commits have
        /// used. With 0, their ids are given out again.
        #[arg(long, value_name = "N")]
        skip_sequences: Option<u32>,
        #[command(flatten)]
        common: CommonOptions,
    },
    /// On a new primary: stop warning of what the former primary had and this cluster lacks.
    AcceptDifferences {
        #[command(flatten)]
        common: CommonOptions,
    },
    /// On the primary: remove a standby from the global database for good.
    RemoveStandby {
        /// The standby's cluster id, from quorate status or sys.topology.
        #[arg(value_name = "CLUSTER_ID")]
        cluster: uuid::Uuid,
        #[command(flatten)]
        common: CommonOptions,
    },
    /// Replace this cluster's rows with the primary's. For a standby that has diverged, or a former
    /// primary that is fenced (refuses writes).
    Rejoin {
        /// Confirm that commits which only this cluster has are lost.
        #[arg(long, required_unless_present = "dry_run")]
        allow_data_loss: bool,
        #[command(flatten)]
        common: CommonOptions,
    },
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl ReplicationCommand {
    pub async fn run(self) -> Result<(), Exit> {
        let (command, common) = match self {
            ReplicationCommand::Switchover { max_lag, allow_different, common } => (
                Command {
                    max_lag_ms: max_lag.map(millis),
                    allow_different,
                    ..Command::new(Operation::Switchover)
                },
                common,
            ),
            ReplicationCommand::Failover { skip_sequences, common, .. } => {
                (Command { skip_sequences, ..Command::new(Operation::Failover) }, common)
            }
            ReplicationCommand::AcceptDifferences { common } => {
                (Command::new(Operation::AcceptDifferences), common)
            }
            ReplicationCommand::RemoveStandby { cluster, common } => (
                Command { cluster: Some(cluster), ..Command::new(Operation::RemoveStandby) },
                common,
            ),
            ReplicationCommand::Rejoin { common, .. } => (Command::new(Operation::Rejoin), common),
        };
        let command = Command {
            dry_run: common.dry_run,
            timeout_ms: Some(millis(common.timeout)),
            ..command
        };
        run(&common.node, &command, common.json).await
    }
}

/// The value of `--rpo-limit`. The inner `None` means "off".
#[derive(Clone, Copy, Debug)]
pub struct RpoLimit(Option<Duration>);

impl RpoLimit {
    pub fn parse(text: &str) -> Result<RpoLimit, units::ParseError> {
        Ok(RpoLimit((!units::is_off(text)).then(|| parse_duration(text)).transpose()?))
    }

    pub async fn set(self, node: &NodeOptions, timeout: Duration) -> Result<(), Exit> {
        let (rpo_limit_ms, timeout_ms) = (self.0.map(millis), Some(millis(timeout)));
        run(
            node,
            &Command { rpo_limit_ms, timeout_ms, ..Command::new(Operation::SetRpoLimit) },
            false,
        )
        .await
    }
}

async fn run(node: &NodeOptions, command: &Command, json: bool) -> Result<(), Exit> {
    let submitted = async { submit(node.client()?, command).await }.await;
    let report = submitted.unwrap_or_else(|exit| {
        let outcome =
            if exit.code == Code::NotReady { Outcome::TimedOut } else { Outcome::Refused };
        Report::new(command.operation, outcome, exit.message)
    });
    if json {
        println!("{}", serde_json::to_string(&report).expect("plain data"));
    }
    match report.outcome {
        Outcome::Refused => return Err(Exit::failure(report.message)),
        Outcome::TimedOut => return Err(Exit::new(Code::NotReady, report.message)),
        Outcome::Done | Outcome::Unchanged | Outcome::DryRun if !json => {
            println!("{}", report.message)
        }
        Outcome::Done | Outcome::Unchanged | Outcome::DryRun => {}
    }
    Ok(())
}

/// Runs a command on a node, and prints its progress to standard error.
pub async fn submit(node: impl Into<Client>, command: &Command) -> Result<Report, Exit> {
    let mut reply = http_client::post(node, REPLICATION_PATH, command).await?;
    match reply.status().as_u16() {
        200 => {}
        404 => {
            return Err(Exit::failure(
                "incompatible version: the node does not support standby clusters",
            ));
        }
        503 => return Err(Exit::new(Code::NotReady, reply.text().await?)),
        _ => return Err(Exit::failure(reply.text().await?)),
    }
    let read = async {
        let mut received = Vec::new();
        while let Ok(Some(chunk)) = reply.chunk().await {
            received.extend_from_slice(&chunk);
            while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
                match serde_json::from_slice(received.drain(..=end).as_slice()).ok()? {
                    Line::Progress { progress } => eprintln!("{progress}"),
                    Line::Report(report) => return Some(*report),
                }
            }
        }
        None
    };
    let report = tokio::time::timeout(command.timeout() + CANCEL_TIME, read).await.ok().flatten();
    report
        .ok_or_else(|| Exit::new(Code::NotReady, "the node stopped answering; repeat the command"))
}
