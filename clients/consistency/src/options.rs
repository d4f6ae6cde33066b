//! The command line of `quorate consistency`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, value_parser};
use exit::Exit;
use shell::connection::ConnectOptions;

use crate::concurrency::Concurrency;
use crate::levels::{Isolation, Model};
use crate::workload::Workload;
use crate::{name, usage};

const MAX_DURATION: Duration = Duration::from_hours(24);
/// The whole history is in memory.
pub const MAX_TRANSACTIONS: u64 = 10_000_000;

const EXAMPLES: &str = "\
Examples:
  Three regions on this machine, which are killed, paused and cut off:
    quorate consistency --demo --report report.html

  Your cluster, with clients on a node of each region:
    quorate consistency --url postgresql://eu1 --url postgresql://us1 --url postgresql://ap1 \\
      --ca-file ca.crt --duration 5m --save history.jsonl

  What applications build on locks, sequences and notifications:
    quorate consistency --demo --concurrency locking --duration 1m \\
      --workloads booking,queue,stream,listen,index-skew

  A saved history against a stronger model:
    quorate consistency --recheck history.jsonl --model serializable

Exit codes: 0 valid, 10 invalid, 11 inconclusive, 1 failure, 2 usage or no connection.";

/// Options of `quorate consistency`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Options {
    /// Start three regions on this machine, and kill, pause and cut them off during the run
    #[arg(long, conflicts_with = "keep")]
    pub demo: bool,
    /// Check a history that --save wrote, without a server
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "demo", "workloads", "isolation", "concurrency", "clients", "duration", "transactions",
        "rate", "seed", "keep", "save",
    ])]
    pub recheck: Option<PathBuf>,

    /// Connection URL; repeat it to spread the clients over several servers. Clients of a standby
    /// only read [default: the node of --data-dir]
    #[arg(long, env = "QUORATE_URL", hide_env_values = true, help_heading = "Connection")]
    pub url: Vec<String>,
    /// Comma-separated host names or addresses
    #[arg(long, env = "QUORATE_HOST", conflicts_with = "url", help_heading = "Connection")]
    pub host: Option<String>,
    /// Port [default: 5432]
    #[arg(long, env = "QUORATE_PORT", conflicts_with = "url", help_heading = "Connection")]
    pub port: Option<u16>,
    /// Role; needs CREATE on the database [default: admin]
    #[arg(long, env = "QUORATE_USER", help_heading = "Connection")]
    pub user: Option<String>,
    /// Password; prefer the environment variable
    #[arg(long, env = "QUORATE_PASSWORD", hide_env_values = true, help_heading = "Connection")]
    pub password: Option<String>,
    /// Shell command that prints the password or token for each new connection; overrides any
    /// other password
    #[arg(long, env = "QUORATE_PASSWORD_COMMAND", hide_env_values = true)]
    #[arg(value_name = "COMMAND", help_heading = "Connection")]
    pub password_command: Option<String>,
    /// Database [default: postgres]
    #[arg(long, env = "QUORATE_DATABASE", help_heading = "Connection")]
    pub database: Option<String>,
    /// PEM file of the CA that signed the servers' certificates
    #[arg(long, env = "QUORATE_CA_FILE", value_name = "FILE", help_heading = "Connection")]
    pub ca_file: Option<PathBuf>,
    /// Do not verify the servers' certificates
    #[arg(long, conflicts_with = "ca_file", help_heading = "Connection")]
    pub insecure: bool,

    /// Workloads, which run at the same time
    #[arg(long, value_delimiter = ',', default_value = "list-append,register,bank,set")]
    #[arg(value_name = "NAME,...", help_heading = "Load")]
    pub(crate) workloads: Vec<Workload>,
    /// Isolation level that list-append, register, bank and set request
    #[arg(long, default_value = "repeatable-read", value_name = "LEVEL", help_heading = "Load")]
    pub isolation: Isolation,
    /// Quorate's concurrency mode [default: the server's setting]
    #[arg(long, value_name = "MODE", help_heading = "Load")]
    pub concurrency: Option<Concurrency>,
    /// Sessions for each workload; at least one for each URL
    #[arg(short, long, default_value_t = 6, value_name = "N", help_heading = "Load")]
    #[arg(value_parser = value_parser!(u16).range(2..=1_000))]
    pub clients: u16,
    /// Stop after this time: 30s, 5m, at most 24h
    #[arg(short = 'T', long, default_value = "30s", value_name = "TIME", help_heading = "Load")]
    #[arg(value_parser = units::parse_duration)]
    pub duration: Duration,
    /// Stop after this many transactions, of which each workload gets an equal share
    #[arg(long, default_value_t = 1_000_000, value_name = "N", help_heading = "Load")]
    #[arg(value_parser = value_parser!(u64).range(1..=MAX_TRANSACTIONS))]
    pub transactions: u64,
    /// Most transactions per second, of all clients together
    #[arg(short = 'R', long, default_value_t = 500, value_name = "N", help_heading = "Load")]
    #[arg(value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub rate: u32,
    /// Random seed; repeats the clients' choices, but not the timing
    #[arg(long, value_name = "N", help_heading = "Load")]
    pub seed: Option<u64>,
    /// Do not drop the schema afterwards
    #[arg(long, help_heading = "Load")]
    pub keep: bool,

    /// Guarantee to check [default: read-committed, strong-snapshot or strict-serializable, to
    /// match --isolation; at most snapshot with a standby]
    #[arg(long, help_heading = "Check")]
    pub model: Option<Model>,
    /// A workload with fewer commits makes the run inconclusive
    #[arg(long, default_value_t = 50, value_name = "N", help_heading = "Check")]
    #[arg(value_parser = value_parser!(u64).range(1..))]
    pub min_commits: u64,

    /// Write a self-contained HTML report
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    pub report: Option<PathBuf>,
    /// Save the history, for --recheck
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    pub save: Option<PathBuf>,
    /// Export list-append, register and set to this directory, as list-append histories for Elle
    #[arg(long, value_name = "DIR", help_heading = "Report")]
    pub elle: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long, help_heading = "Report")]
    pub json: bool,
    /// No progress line
    #[arg(short, long, help_heading = "Report")]
    pub quiet: bool,
}

impl Options {
    pub fn validate(&self) -> Result<(), Exit> {
        if self.duration.is_zero() || self.duration > MAX_DURATION {
            return Err(usage("--duration must be above zero and at most 24h"));
        }
        for (index, workload) in self.workloads.iter().enumerate() {
            if self.workloads[..index].contains(workload) {
                return Err(usage(format!("--workloads names {} twice", name(*workload))));
            }
        }
        if self.elle.is_some() && !self.workloads.iter().any(|one| one.has_lists()) {
            return Err(usage(
                "--elle applies only to the list-append, register and set workloads",
            ));
        }
        let resolve =
            |path: &PathBuf| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
        if let Some(report) = &self.report
            && self.save.iter().chain(&self.recheck).any(|path| resolve(path) == resolve(report))
        {
            return Err(usage("--report would overwrite the history"));
        }
        // The environment may name a server for other commands, which is no contradiction.
        let is_flag = |variable: &str, value: Option<String>| {
            value.is_some() && value != std::env::var(variable).ok()
        };
        let names_server = is_flag("QUORATE_URL", self.url.first().cloned())
            || is_flag("QUORATE_HOST", self.host.clone())
            || is_flag("QUORATE_PORT", self.port.map(|port| port.to_string()));
        if names_server && (self.demo || self.recheck.is_some()) {
            return Err(usage("--demo and --recheck cannot be combined with a URL, host or port"));
        }
        Ok(())
    }

    /// The servers that the user named. There is no default, which could be another database.
    pub(crate) fn targets(&self) -> Result<Vec<ConnectOptions>, Exit> {
        let target = |url: Option<&String>| {
            let mut target = ConnectOptions {
                url: url.cloned(),
                host: self.host.clone(),
                port: self.port,
                user: self.user.clone(),
                password: self.password.clone(),
                password_command: self.password_command.clone(),
                database: self.database.clone(),
                ca_file: self.ca_file.clone(),
                insecure: self.insecure,
                application_name: Some("quorate consistency".to_owned()),
            };
            if target.libpq_parameters().is_ok_and(|given| !given.contains_key("password")) {
                target.password = std::env::var("PGPASSWORD").ok();
            }
            target
        };
        // The shell takes a URL without a host, as from an unset variable, to mean localhost.
        let lacks_host = |url: &String| {
            let given = target(Some(url)).libpq_parameters();
            given.is_ok_and(|given| given["host"] == "localhost" && !url.contains("localhost"))
        };
        match self.url.as_slice() {
            [] if self.host.is_none() && self.port.is_none() => {
                Err(usage("no server to check: use --url, --data-dir or --demo"))
            }
            [] => Ok(vec![target(None)]),
            urls if urls.iter().any(lacks_host) => Err(usage("a --url has no host")),
            urls => Ok(urls.iter().map(Some).map(target).collect()),
        }
    }
}
