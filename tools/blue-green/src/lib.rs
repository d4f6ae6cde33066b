//! `quorate blue-green`: upgrades a cluster (blue) by creating a standby (green) that runs another
//! binary. It switches over to green, or back to blue, only if the guardrails (safety checks) pass.
//!
//! The command keeps no state of its own. Blue and green are identified by their data directories,
//! and their roles are read from the topology, so every command can be repeated.
//!
//! Guardrails refuse instead of waiting, so a switch happens when the operator asks or not at all.

mod adjudicators;
mod backup;
mod create;
mod endpoints;
mod files;
mod guardrails;
mod inventories;
mod local;
mod options;
mod survey;
mod switch;

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use exit::{Code, Exit, println};
use replication::Outcome;
use replication::inventory::Part;
use rollout::agent::process::Launch;
use rollout::options::Options;
use serde::Serialize;
use units::parse_duration;

use self::guardrails::{Direction, Limits};
use self::survey::{ClusterReport, Survey};

/// A function that reads the options of `quorate start` from a node's command line, environment and
/// configuration file. The `node` crate supplies the function, because only that crate has the
/// definitions of these options.
pub type ReadOptions = fn(&Launch) -> Result<Options, String>;

const DEFAULT_BLUE: &str = "quorate-data";

#[derive(Debug, Subcommand)]
pub enum BlueGreenCommand {
    /// Start green: a standby of blue that runs another binary.
    Create(Box<create::CreateOptions>),
    /// Show both clusters, and the safety checks that would refuse the next switch.
    Status {
        #[command(flatten)]
        deployment: Deployment,
        #[command(flatten)]
        guardrails: Guardrails,
    },
    /// Make green the primary. Blue becomes its standby.
    Switch(SwitchOptions),
    /// Make blue the primary again, with all writes that were made on green.
    Rollback(SwitchOptions),
    /// Change the number of adjudicators: start green with that number, give it blue's cluster
    /// settings, and switch to it.
    Adjudicators(Box<adjudicators::AdjudicatorsOptions>),
}

#[derive(Clone, Debug, Args)]
pub struct Deployment {
    /// Data directory of a node of blue, the existing cluster [default: quorate-data].
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Data directory of green's first node [default: blue's, with -green added].
    #[arg(long, value_name = "DIR")]
    green_dir: Option<PathBuf>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Debug, Args)]
pub struct Guardrails {
    /// Refuse if the standby lags by more than this.
    #[arg(long, default_value = "5s", value_parser = parse_duration, value_name = "TIME")]
    max_lag: Duration,
    /// Refuse if a transaction on the primary has been open for longer; a switch would fail its
    /// COMMIT.
    #[arg(long, default_value = "10s", value_parser = parse_duration, value_name = "TIME")]
    max_transaction_age: Duration,
    /// Switch although these options of `quorate start`, files or settings differ between blue and
    /// green.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(rollout::options::compared().chain(Part::ALL.map(Part::name))), value_name = "NAME,...")]
    allow_different: Vec<String>,
}

#[derive(Debug, Args)]
pub struct SwitchOptions {
    #[command(flatten)]
    deployment: Deployment,
    #[command(flatten)]
    guardrails: Guardrails,
    /// Cancel the switch after this long; the primary then accepts writes again.
    #[arg(long, default_value = "60s", value_parser = parse_duration, value_name = "TIME")]
    timeout: Duration,
    /// Run the safety checks, but change nothing.
    #[arg(long)]
    dry_run: bool,
}

impl Deployment {
    fn blue_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| DEFAULT_BLUE.into())
    }

    fn green_dir(&self) -> PathBuf {
        self.green_dir.clone().unwrap_or_else(|| sibling(&self.blue_dir(), "-green"))
    }
}

/// Makes `path` absolute, and appends `suffix` to its last component.
fn sibling(path: &std::path::Path, suffix: &str) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let mut name = path.components().as_path().as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

impl Guardrails {
    /// Lists the safety checks (guardrails) that forbid changing the primary in `direction`. A
    /// rollback does not compare the two clusters' start options, because it returns clients to the
    /// cluster that they used before. It does compare their inventories, because blue may have missed
    /// a revocation.
    async fn violations(&self, survey: &Survey, direction: Direction) -> Vec<String> {
        let limits = Limits { lag: self.max_lag, transaction_age: self.max_transaction_age };
        let mut found = survey.violations(direction, limits);
        if direction == Direction::Switch {
            found.extend(options::violations(survey, &self.allow_different).await);
        }
        let allowed = &self.allow_different;
        found.extend(inventories::violations(survey, direction, allowed).await);
        found
    }
}

#[derive(Debug, Serialize)]
struct Report {
    operation: &'static str,
    outcome: Outcome,
    message: String,
    /// Which cluster is the primary: `blue` or `green`.
    active: Option<&'static str>,
    blue: Option<ClusterReport>,
    green: Option<ClusterReport>,
    /// The safety checks (guardrails) that forbid changing the primary.
    guardrails: Vec<String>,
    write_gap_seconds: Option<f64>,
}

impl Report {
    fn new(outcome: Outcome, message: impl Into<String>) -> Report {
        let (active, blue, green, guardrails, write_gap_seconds) = Default::default();
        let message = message.into();
        Report {
            operation: "",
            outcome,
            message,
            active,
            blue,
            green,
            guardrails,
            write_gap_seconds,
        }
    }

    fn with(self, survey: &Survey) -> Report {
        let (blue, green) = survey.reports();
        let active = survey.next().map(|direction| direction.colors().0);
        Report { active, blue: Some(blue), green: Some(green), ..self }
    }

    fn print(&self, json: bool, is_success: bool) {
        if json {
            return println!("{}", serde_json::to_string(self).expect("plain data"));
        }
        for (color, cluster) in [("blue", &self.blue), ("green", &self.green)] {
            cluster.iter().for_each(|cluster| println!("{color:<6} {cluster}"));
        }
        if is_success {
            println!("{}", self.message);
        }
    }
}

impl BlueGreenCommand {
    pub async fn run(self, read: ReadOptions) -> Result<(), Exit> {
        let (operation, json, result) = match &self {
            Self::Create(options) => {
                let create::CreateOptions { binary, green } = &**options;
                ("create", green.deployment.json, create::run(binary, green, read).await)
            }
            Self::Adjudicators(options) => {
                let json = options.green.deployment.json;
                ("adjudicators", json, adjudicators::run(options, read).await)
            }
            Self::Status { deployment, guardrails } => {
                ("status", deployment.json, switch::status(deployment, guardrails).await)
            }
            Self::Switch(options) => {
                ("switch", options.deployment.json, switch::run(Direction::Switch, options).await)
            }
            Self::Rollback(options) => (
                "rollback",
                options.deployment.json,
                switch::run(Direction::Rollback, options).await,
            ),
        };
        let code = match result.as_ref().map(|report| report.outcome) {
            Ok(Outcome::Done | Outcome::Unchanged | Outcome::DryRun) => None,
            Ok(Outcome::Refused) => Some(Code::Failure),
            Ok(Outcome::TimedOut) => Some(Code::NotReady),
            Err(exit) => Some(exit.code),
        };
        let report = result.unwrap_or_else(|exit| match exit.code {
            Code::NotReady => Report::new(Outcome::TimedOut, exit.message),
            _ => Report::new(Outcome::Refused, exit.message),
        });
        let report = Report { operation, ..report };
        report.print(json, code.is_none());
        code.map_or(Ok(()), |code| Err(Exit::new(code, report.message)))
    }
}
