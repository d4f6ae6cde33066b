//! The command line: subcommands, their options, and dispatch.

pub mod address;
#[cfg(test)]
mod compatibility_tests;
pub mod config;
mod endpoint;
mod file_commands;
mod help;
mod import;
mod manual;
mod start_options;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use admin::cluster::{ClusterChange, NodeChange};
use admin::local_node::LocalNode;
use admin::node_options::NodeOptions;
use admin::{backup, cert, check, restore, safe_to_stop, status};
use clap::{Args, Parser, Subcommand};
use data_directory::origin::Method;
use exit::{Code, Exit, eprintln};
use units::parse_duration;

pub use self::start_options::{StartOptions, validate_home_regions};
use crate::{logging, server};

/// An active-active, distributed SQL database that speaks the PostgreSQL wire protocol.
#[derive(Debug, Parser)]
#[command(name = "quorate", version, arg_required_else_help = true, after_help = EXAMPLES)]
pub struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Examples:
  quorate start                          start a database in ./quorate-data
  quorate sql -c 'SELECT version()'      run one statement on the local node
  quorate status --json                  print node status as JSON
  quorate demo                           run a three-region cluster on this machine

Exit codes: 0 success, 1 failure, 2 usage, 4 not ready, 5 port in use,
6 data directory unusable, 7 disk full, 8 data corrupt, 9 clock beyond --max-clock-offset,
10 history invalid, 11 history inconclusive.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a node.
    Start(Box<StartOptions>),
    /// Open an SQL shell, or run statements.
    Sql(Box<SqlOptions>),
    /// Show node status.
    Status(StatusOptions),
    /// Verify storage files, indexes, constraints and the catalog of a running node.
    Check(check::CheckOptions),
    /// Write one archive with every node's status, options, events, metrics and recent log. It has no
    /// rows, constants or secrets.
    SupportBundle(admin::support_bundle::SupportBundleOptions),
    /// Print the connection URL of the local node.
    Url(UrlOptions),
    /// List, drain and decommission nodes.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Change cluster settings, hold or finalize an upgrade, or recover from the loss of half of
    /// the voters.
    #[command(subcommand)]
    Cluster(ClusterChange),
    /// Show the restorable window, manage named snapshots, and verify the archive.
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Prepare a new cluster from an archive, or bring one table into a running cluster, as of any
    /// time that the archive can restore.
    Restore(Box<restore::RestoreCommand>),
    /// Prepare a writable copy-on-write clone, which reads unchanged rows from the archive.
    #[command(mut_arg("skip_sequences", restore::skip_nothing_by_default))]
    Clone(restore::RestoreOptions),
    /// Move a running PostgreSQL database into the cluster: copy it, follow it, and cut over.
    Import(Box<import::ImportCommand>),
    /// Serve stable writer and reader addresses, as a TCP proxy and as DNS.
    Endpoint(Box<endpoint::EndpointOptions>),
    /// Upgrade through a standby that runs another binary: create it, switch to it, or switch back.
    #[command(subcommand)]
    BlueGreen(blue_green::BlueGreenCommand),
    /// Upgrade clusters ring by ring and node by node, with health gates and rollback.
    Rollout(admin::rollout::RolloutOptions),
    /// Answer one request of a rollout that runs on another host.
    #[command(hide = true)]
    RolloutAgent,
    /// Run a query processor for the parent node.
    #[command(hide = true)]
    QueryProcessor(QueryProcessorOptions),
    /// Create, rotate and revoke certificates.
    Cert(cert::CertOptions),
    /// Issue a login token without an identity provider, or rotate the key that signs them.
    Token(admin::token::TokenOptions),
    /// Print a shell completion script.
    Completions {
        /// The shell to complete for.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages to a directory.
    Man {
        /// The directory; created if missing.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Run a benchmark workload.
    Bench(Box<BenchOptions>),
    /// Run transactions on a cluster, and check their history for isolation anomalies.
    Consistency(Box<ConsistencyOptions>),
    /// Run a demo cluster with fault injection on this machine.
    Demo(demo::DemoOptions),
}

/// Options of `quorate sql`.
#[derive(Debug, Args)]
struct SqlOptions {
    /// Connection URL [default: the node of --data-dir].
    #[arg(value_name = "URL", env = "QUORATE_URL", hide_env_values = true)]
    url: Option<String>,
    /// Run a statement or backslash command and exit; can be repeated.
    #[arg(short = 'c', long = "command", value_name = "SQL")]
    commands: Vec<String>,
    /// Run a file and exit; - reads standard input.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Output format: table, vertical, csv, json or ndjson.
    #[arg(long, default_value = "table", value_name = "FORMAT")]
    format: shell::OutputFormat,
    /// Do not print the banner or command tags.
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten, next_help_heading = "Connection")]
    node: LocalNode,
    /// Host name or address.
    #[arg(long, env = "QUORATE_HOST", help_heading = "Connection")]
    host: Option<String>,
    /// Port.
    #[arg(long, env = "QUORATE_PORT", help_heading = "Connection")]
    port: Option<u16>,
    /// Role [default: admin].
    #[arg(long, env = "QUORATE_USER", help_heading = "Connection")]
    user: Option<String>,
    /// Password; prefer the environment variable.
    #[arg(long, env = "QUORATE_PASSWORD", hide_env_values = true, help_heading = "Connection")]
    password: Option<String>,
    /// Shell command that prints the password or token for each new connection; overrides any
    /// other password.
    #[arg(long, env = "QUORATE_PASSWORD_COMMAND", hide_env_values = true)]
    #[arg(value_name = "COMMAND", help_heading = "Connection")]
    password_command: Option<String>,
    /// Database [default: postgres].
    #[arg(long, env = "QUORATE_DATABASE", help_heading = "Connection")]
    database: Option<String>,
    /// CA certificate (PEM) used to verify the server.
    #[arg(long, env = "QUORATE_CA_FILE", value_name = "FILE", help_heading = "Connection")]
    ca_file: Option<PathBuf>,
    /// Do not verify the server's certificate.
    #[arg(long, conflicts_with = "ca_file", help_heading = "Connection")]
    insecure: bool,
}

#[derive(Debug, Args)]
#[group(skip)]
struct BenchOptions {
    #[command(flatten)]
    options: bench::BenchOptions,
    #[command(flatten, next_help_heading = "Connection")]
    node: LocalNode,
}

#[derive(Debug, Args)]
struct ConsistencyOptions {
    #[command(flatten)]
    options: consistency_check::Options,
    #[command(flatten, next_help_heading = "Connection")]
    node: LocalNode,
}

#[derive(Debug, Args)]
struct StatusOptions {
    #[command(flatten)]
    node: NodeOptions,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Wait up to this long for the node to become ready.
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    wait: Option<Duration>,
}

#[derive(Debug, Args)]
struct UrlOptions {
    /// Print a multi-host URL of all reachable nodes with this tag.
    #[arg(long, value_name = "NAME")]
    tag: Option<String>,
    #[command(flatten)]
    node: LocalNode,
}

#[derive(Debug, Args)]
struct QueryProcessorOptions {
    #[arg(long, default_value = "warn")]
    log_level: String,
    #[arg(long)]
    tiny_thresholds: Option<std::num::NonZeroU64>,
    #[arg(long)]
    shorten_timers: Option<std::num::NonZeroU32>,
    #[arg(long)]
    verify_plans: bool,
    #[arg(long)]
    disable_shortcuts: Option<query_processor::Shortcuts>,
    /// Print the identifier of the protocol with the node, and exit.
    #[arg(long)]
    protocol: bool,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// List the nodes of the cluster.
    Ls(StatusOptions),
    /// Show each journal's leader, voters, learners and replication lag.
    Status(StatusOptions),
    /// Succeed if the cluster keeps its quorum and all its rows without this node; otherwise exit with 4.
    /// After a success, the node counts as stopping for 30 seconds.
    SafeToStop(safe_to_stop::SafeToStopOptions),
    /// Free the disk space of deleted rows and expired versions on this node now.
    Compact(NodeOptions),
    #[command(flatten)]
    Change(NodeChange),
}

/// Runs the command and returns the process's exit code.
pub async fn run(command_line: CommandLine) -> Result<ExitCode, Exit> {
    if let Command::Backup(_) | Command::Restore(_) | Command::Clone(_) = command_line.command {
        logging::start("warn");
    }
    if !matches!(command_line.command, Command::Start(_)) {
        server::memory::keep_freed_memory(server::memory::LONG_PURGE_DELAY);
    }
    match command_line.command {
        Command::Start(options) => {
            let data_dir = options.data_dir.clone();
            let ended = server::run(*options).await;
            ended.map_err(|exit| data_directory::attribute_to_corruption(exit, &data_dir))?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Sql(options) => run_shell(*options).await,
        Command::Bench(options) => run_bench(*options).await,
        Command::Consistency(options) => Box::pin(run_consistency(*options)).await,
        Command::Check(options) => check::run(options).await.map(|()| ExitCode::SUCCESS),
        Command::SupportBundle(options) => {
            admin::support_bundle::run(options).await.map(|()| ExitCode::SUCCESS)
        }
        Command::Backup(command) => command.run().await.map(|()| ExitCode::SUCCESS),
        Command::Restore(command) => command.run().await.map(|()| ExitCode::SUCCESS),
        Command::Clone(options) => {
            restore::run(Method::Clone, options).await.map(|()| ExitCode::SUCCESS)
        }
        Command::BlueGreen(command) => {
            command.run(config::carried::of_launch).await.map(|()| ExitCode::SUCCESS)
        }
        Command::Rollout(options) => admin::rollout::run(options).await.map(|()| ExitCode::SUCCESS),
        Command::RolloutAgent => admin::rollout::serve_request().await.map(|()| ExitCode::SUCCESS),
        Command::Import(command) => command.run().await.map(|()| ExitCode::SUCCESS),
        Command::Demo(options) => demo::run(options).await,
        Command::Endpoint(options) => endpoint::run(*options).await.map(|()| ExitCode::SUCCESS),
        Command::Status(options) => show(options, status::Part::Node).await,
        Command::QueryProcessor(options) if options.protocol => {
            backup::print_line(crate::binary::PROTOCOL);
            Ok(ExitCode::SUCCESS)
        }
        Command::QueryProcessor(options) => {
            // The process is started through a file descriptor, whose number would be its name.
            let _ = std::fs::write("/proc/self/comm", "quorate-qp");
            logging::start(&options.log_level);
            if let Some(seed) = options.tiny_thresholds {
                protocol::threshold::make_tiny(seed);
            }
            if let Some(divisor) = options.shorten_timers {
                protocol::long_timers::shorten(divisor);
            }
            if let Some(shortcuts) = options.disable_shortcuts {
                shortcuts.disable();
            }
            if options.verify_plans {
                query_processor::verify_plans();
            }
            let runtime = tokio::runtime::Handle::current();
            let serving =
                runtime::spawn_blocking(move || query_processor::process::child::run(&runtime));
            let served = serving.await.map_err(|error| Exit::failure(error.to_string()))?;
            served.map_err(|error| Exit::failure(format!("query processor: {error}")))?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Cert(options) => {
            cert::run(options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Token(options) => admin::token::run(options).await.map(|()| ExitCode::SUCCESS),
        Command::Completions { shell } => {
            manual::print_completions(shell);
            Ok(ExitCode::SUCCESS)
        }
        Command::Man { directory } => manual::write_pages(&directory).map(|()| ExitCode::SUCCESS),
        Command::Node(NodeCommand::Ls(options)) => show(options, status::Part::Nodes).await,
        Command::Node(NodeCommand::Status(options)) => show(options, status::Part::Journals).await,
        Command::Node(NodeCommand::SafeToStop(options)) => {
            safe_to_stop::run(options).await.map(|()| ExitCode::SUCCESS)
        }
        Command::Node(NodeCommand::Compact(node)) => {
            admin::compact::run(&node).await.map(|()| ExitCode::SUCCESS)
        }
        Command::Node(NodeCommand::Change(change)) => {
            change.run().await.map(|()| ExitCode::SUCCESS)
        }
        Command::Cluster(change) => change.run().await.map(|()| ExitCode::SUCCESS),
        Command::Url(options) => {
            status::print_url(&options.node, options.tag.as_deref()).await?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn show(options: StatusOptions, part: status::Part) -> Result<ExitCode, Exit> {
    status::run(&options.node, options.json, options.wait, part).await?;
    Ok(ExitCode::SUCCESS)
}

/// The node's stored password is that of `admin`, so for another role PGPASSWORD comes first.
fn local_password(stored: Option<String>, user: Option<&str>) -> Option<String> {
    let is_admin = user.is_none_or(|user| user == shell::connection::DEFAULT_USER);
    stored.filter(|_| is_admin || std::env::var_os("PGPASSWORD").is_none())
}

async fn run_shell(options: SqlOptions) -> Result<ExitCode, Exit> {
    let mut shell = shell::ShellOptions {
        url: options.url,
        host: options.host,
        port: options.port,
        user: options.user,
        password: options.password,
        password_command: options.password_command,
        database: options.database,
        ca_file: options.ca_file,
        insecure: options.insecure,
        commands: options.commands,
        files: options.files,
        format: options.format,
        quiet: options.quiet,
        more: None,
    };
    // If the server cannot be found, exit with code 2 whatever the cause. The shell uses that code
    // for all connection failures.
    let no_connection = |exit: Exit| Exit::new(Code::Usage, exit.message);
    let mut lacks_password = false;
    if shell.url.is_none()
        && shell.port.is_none()
        && let Some(local) = options.node.resolve(shell.host.as_deref()).map_err(no_connection)?
    {
        shell.host = Some(local.host);
        shell.port = Some(local.port);
        shell.password = shell.password.or(local_password(local.password, shell.user.as_deref()));
        lacks_password = local.ca_file.is_some()
            && shell.password.is_none()
            && shell.password_command.is_none()
            && std::env::var_os("PGPASSWORD").is_none();
        shell.ca_file = shell.ca_file.or(local.ca_file);
    }
    let code =
        shell::run(shell).await.map_err(|error| Exit::new(Code::Usage, error.to_string()))?;
    if lacks_password && code == Code::Usage as i32 {
        let message = "this node does not store the password of admin; it is in admin-password in the \
                       first node's data directory, and --admin-password-file stores it on any node";
        return Err(Exit::new(Code::Usage, message));
    }
    Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
}

async fn run_bench(BenchOptions { mut options, node }: BenchOptions) -> Result<ExitCode, Exit> {
    if let Some(warning) = exit::BUILD_WARNING {
        eprintln!("quorate bench: warning: {warning}");
    }
    let no_connection = |exit: Exit| Exit::failure(exit.message);
    if options.url.is_empty()
        && options.port.is_none()
        && let Some(local) = node.resolve(options.host.as_deref()).map_err(no_connection)?
    {
        options.host = Some(local.host);
        options.port = Some(local.port);
        options.password =
            options.password.or(local_password(local.password, options.user.as_deref()));
        options.ca_file = options.ca_file.or(local.ca_file);
    }
    let code = bench::run(options).await.map_err(|error| Exit::failure(error.to_string()))?;
    Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
}

async fn run_consistency(command: ConsistencyOptions) -> Result<ExitCode, Exit> {
    let ConsistencyOptions { mut options, node } = command;
    if options.demo {
        return demo::check_consistency(&options).await.map(ExitCode::from);
    }
    let no_connection = |exit: Exit| Exit::new(Code::Usage, exit.message);
    if options.recheck.is_none()
        && options.url.is_empty()
        && options.port.is_none()
        && let Some(local) = node.resolve(options.host.as_deref()).map_err(no_connection)?
    {
        options.host = Some(local.host);
        options.port = Some(local.port);
        options.password =
            options.password.or(local_password(local.password, options.user.as_deref()));
        options.ca_file = options.ca_file.or(local.ca_file);
    }
    consistency_check::run(&options).await.map(ExitCode::from)
}
