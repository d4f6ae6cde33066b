//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use crate::data_directory::Shape;
use crate::exit::{Code, Exit};
use crate::local_node::LocalNode;
use crate::orders::{ClusterChange, NodeChange, Way};
use crate::processors::Isolation;
use crate::record::{Locality, Role};
use crate::{admin, data_directory, demo, logging, processors, roster, start, status};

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
  quorate status --json                  how the node is, for scripts
  quorate demo                           three regions on this machine, to try and to break

Exit codes: 0 success, 1 failure, 2 usage, 4 not ready, 5 port in use,
6 data directory unusable, 7 disk full, 8 data corrupt, 9 clock beyond --max-clock-offset.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a node.
    Start(Box<StartOptions>),
    /// Open an SQL shell, or run statements.
    Sql(Box<SqlOptions>),
    /// Show how a node is.
    Status(StatusOptions),
    /// Verify storage files, indexes, constraints and the catalog of a running node.
    Check(crate::check::CheckOptions),
    /// Print the connection URL of the local node.
    Url(UrlOptions),
    /// Make an empty data directory that of a new cluster's first node, also while a node waits on it with --join.
    Init(InitOptions),
    /// Show the nodes of the cluster, drain them, take them out.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Change cluster settings, hold or finalize an upgrade, or recover from the loss of half of the voters.
    #[command(subcommand)]
    Cluster(ClusterChange),
    /// Replace the query processors of the running node by those of another program; no client notices.
    Upgrade(UpgradeOptions),
    /// Serve the node that started this process.
    #[command(hide = true)]
    QueryProcessor(QueryProcessorOptions),
    /// Make and renew the certificates of a cluster.
    Cert(crate::cert::CertOptions),
    /// Run a workload and measure it.
    Bench(Box<BenchOptions>),
    /// Start a whole cluster on this machine, to look at and to break.
    Demo(demo::DemoOptions),
}

/// Options of `quorate start`.
#[derive(Clone, Debug, Args)]
pub struct StartOptions {
    /// Where the data is; made if it does not exist.
    #[arg(long, env = "QUORATE_DATA_DIR", default_value = "quorate-data", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Where clients connect.
    #[arg(
        long,
        env = "QUORATE_SQL_ADDR",
        default_value = "127.0.0.1:5432",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    pub sql_addr: SocketAddr,
    /// Where clients connect that only read: drivers take it for a PostgreSQL standby.
    #[arg(long, env = "QUORATE_READER_ADDR", value_name = "HOST:PORT", help_heading = "Network")]
    pub reader_addr: Option<SocketAddr>,
    /// Where status, health and metrics are served.
    #[arg(
        long,
        env = "QUORATE_HTTP_ADDR",
        default_value = "127.0.0.1:8432",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    pub http_addr: SocketAddr,
    /// Where other nodes connect.
    #[arg(
        long,
        env = "QUORATE_NODE_ADDR",
        default_value = "127.0.0.1:7432",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    pub node_addr: SocketAddr,
    /// Nodes of the cluster to join, where they listen for nodes; without it a new directory becomes a new cluster.
    #[arg(
        long,
        env = "QUORATE_JOIN",
        value_delimiter = ',',
        value_name = "HOST:PORT,...",
        help_heading = "Cluster"
    )]
    pub join: Vec<String>,
    /// Where the node stands: journals have their voters in different zones.
    #[arg(
        long,
        env = "QUORATE_LOCALITY",
        value_name = "region=NAME,zone=NAME",
        help_heading = "Cluster"
    )]
    pub locality: Option<Locality>,
    /// Groups that the node belongs to; `quorate url --tag NAME` names the nodes of one.
    #[arg(long, env = "QUORATE_TAGS", value_delimiter = ',', value_parser = region, value_name = "NAME,...", help_heading = "Cluster")]
    pub tags: Vec<String>,
    /// What a new node is there for [default: full].
    #[arg(long, env = "QUORATE_ROLE", value_name = "ROLE", help_heading = "Cluster")]
    pub role: Option<Role>,
    /// The rows that a new storage node keeps: the K-th of N parts, with N one of 2, 4, 8, ... 256 [default: all].
    #[arg(long, env = "QUORATE_SHARE", value_name = "K/N", help_heading = "Cluster")]
    pub share: Option<protocol::share::Share>,
    /// The host that other nodes and the address book are told, if it is not that of the addresses.
    #[arg(long, env = "QUORATE_ADVERTISE_HOST", value_name = "HOST", help_heading = "Cluster")]
    pub advertise_host: Option<String>,
    /// Connect to ACTUAL where another node tells TOLD: through a tunnel or a relay.
    #[arg(
        long,
        env = "QUORATE_REACH",
        value_delimiter = ',',
        value_parser = detour,
        value_name = "TOLD=ACTUAL,...",
        help_heading = "Cluster"
    )]
    pub reach: Vec<(String, String)>,
    /// Trust this machine's clock to be within TIME of true time. Commits take at least twice that, and reads may be stale
    /// if the clock is further off [default: nodes measure their offsets].
    #[arg(long, env = "QUORATE_MAX_CLOCK_OFFSET", value_parser = duration, value_name = "TIME", help_heading = "Cluster")]
    pub max_clock_offset: Option<Duration>,
    /// Finalize an upgrade, which ends the option to roll back, once all nodes have run this binary for TIME; or "never"
    /// [default: 1min; 1h for a lone node].
    #[arg(long, env = "QUORATE_FINALIZE_AFTER", value_parser = crate::cluster_version::parse_delay, value_name = "TIME", help_heading = "Cluster")]
    pub finalize_after: Option<Duration>,
    /// Certificates of this node: ca.crt, node.crt, node.key [default: certs in the data directory, made if missing].
    #[arg(long, env = "QUORATE_CERTS_DIR", value_name = "DIR", help_heading = "Security")]
    pub certs_dir: Option<PathBuf>,
    /// Which roles may connect to which databases from where, and how they prove who they are: rules as in PostgreSQL's
    /// pg_hba.conf [default: pg_hba.conf in the data directory; without it a password is asked of everybody].
    #[arg(long, env = "QUORATE_HBA_FILE", value_name = "FILE", help_heading = "Security")]
    pub hba_file: Option<PathBuf>,
    /// No TLS and no passwords; on loopback addresses only.
    #[arg(long, env = "QUORATE_INSECURE", help_heading = "Security")]
    pub insecure: bool,
    /// Adjudicator shards of a new database, 1 to 256 [default: 4].
    #[arg(long, env = "QUORATE_ADJUDICATORS", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256), help_heading = "Tuning")]
    pub adjudicators: Option<u32>,
    /// Regions of a new database that tables may have as their home (ALTER TABLE ... SET (home_region = NAME)): each gets a
    /// journal of its own, which a node there leads.
    #[arg(long, env = "QUORATE_HOME_REGIONS", value_delimiter = ',', value_parser = region, value_name = "NAME,...", help_heading = "Cluster")]
    pub home_regions: Vec<String>,
    /// Query processors are replaced at this age; clients do not notice.
    #[arg(long, env = "QUORATE_QP_MAX_AGE", default_value = "60min", value_parser = duration, value_name = "TIME", help_heading = "Tuning")]
    pub qp_max_age: Duration,
    /// Where query processors run.
    #[arg(
        long,
        env = "QUORATE_QP_ISOLATION",
        default_value = "thread",
        value_enum,
        value_name = "WHERE",
        help_heading = "Tuning"
    )]
    pub qp_isolation: Isolation,
    /// Query processors in processes of their own that serve at least. With two, the sessions of one that crashes go on at
    /// once with the other.
    #[arg(long, env = "QUORATE_QP_MIN", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64), value_name = "N", help_heading = "Tuning")]
    pub qp_min: u32,
    /// And at most: there is another one for every 64 sessions.
    #[arg(long, env = "QUORATE_QP_MAX", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64), value_name = "N", help_heading = "Tuning")]
    pub qp_max: u32,
    /// Memory of one query processor in a process of its own: above this it is replaced, and killed if it goes on to grow;
    /// zero is no limit [default: half of the machine's].
    #[arg(long, env = "QUORATE_QP_MEMORY", value_parser = bytes, value_name = "SIZE", help_heading = "Tuning")]
    pub qp_memory: Option<u64>,
    /// Memory of one statement before it spills to disk.
    #[arg(long, env = "QUORATE_QUERY_MEMORY", default_value = "128MiB", value_parser = bytes, value_name = "SIZE", help_heading = "Tuning")]
    pub query_memory: u64,
    /// Memory at which a statement fails (53200); zero is no limit [default: 1GiB, or 8 times --query-memory if larger].
    #[arg(long, env = "QUORATE_MAX_STATEMENT_MEMORY", value_parser = bytes, value_name = "SIZE", help_heading = "Tuning")]
    pub max_statement_memory: Option<u64>,
    /// Memory of the whole node at which large statements fail (53200); zero is no limit [default: 60% of RAM or of the container's limit].
    #[arg(long, env = "QUORATE_MAX_MEMORY", value_parser = bytes, value_name = "SIZE", help_heading = "Tuning")]
    pub max_memory: Option<u64>,
    /// Memory for blocks read from disk.
    #[arg(long, env = "QUORATE_CACHE", default_value = "256MiB", value_parser = bytes, value_name = "SIZE", help_heading = "Tuning")]
    pub cache: u64,
    /// Memory for rows that are read and have not changed for a while; zero turns it off.
    #[arg(long, env = "QUORATE_ROW_CACHE", default_value = "256MiB", value_parser = bytes, value_name = "SIZE", help_heading = "Tuning")]
    pub row_cache: u64,
    /// Commits are refused (53100) when the disk has less free than this; reads go on.
    #[arg(long, env = "QUORATE_DISK_RESERVE", default_value = "512MiB", value_parser = bytes, value_name = "SIZE", help_heading = "Tuning")]
    pub disk_reserve: u64,
    /// Journal kept for a node that is down; beyond it, that node copies its rows again [default: 1GiB, or the size of storage if larger]
    #[arg(long, env = "QUORATE_MAX_JOURNAL_RETENTION", value_parser = bytes, value_name = "SIZE", help_heading = "Tuning")]
    pub max_journal_retention: Option<u64>,
    /// Client connections; more are refused with 53300.
    #[arg(
        long,
        env = "QUORATE_MAX_CONNECTIONS",
        default_value_t = 10_000,
        value_name = "N",
        help_heading = "Tuning"
    )]
    pub max_connections: usize,
    /// How much is logged: error, warn, info, debug or trace.
    #[arg(long, env = "QUORATE_LOG_LEVEL", default_value = "warn", value_name = "LEVEL")]
    pub log_level: String,
    /// Print JSON lines even on a terminal.
    #[arg(long)]
    pub json: bool,
    /// Stop as by SIGTERM when the process that started this one ends.
    #[arg(long)]
    pub end_with_parent: bool,
}

/// Options of `quorate sql`.
#[derive(Debug, Args)]
struct SqlOptions {
    /// Connection URL; without one, the node of --data-dir.
    #[arg(value_name = "URL", env = "QUORATE_URL", hide_env_values = true)]
    url: Option<String>,
    /// Run a statement or a backslash command and end; may be given several times.
    #[arg(short = 'c', long = "command", value_name = "SQL")]
    commands: Vec<String>,
    /// Run a file and end; - is standard input.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// How rows are printed: table, vertical, csv, json or ndjson.
    #[arg(long, default_value = "table", value_name = "FORMAT")]
    format: shell::OutputFormat,
    /// No welcome line and no command tags.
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
    /// Password; better given in the environment.
    #[arg(long, env = "QUORATE_PASSWORD", hide_env_values = true, help_heading = "Connection")]
    password: Option<String>,
    /// Database [default: postgres].
    #[arg(long, env = "QUORATE_DATABASE", help_heading = "Connection")]
    database: Option<String>,
    /// PEM file of the authority that signed the server's certificate.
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
struct StatusOptions {
    #[command(flatten)]
    node: LocalNode,
    /// The node's HTTP address, instead of what its data directory says.
    #[arg(long, value_name = "HOST:PORT")]
    http_addr: Option<String>,
    /// One JSON document.
    #[arg(long)]
    json: bool,
    /// Wait until the node is ready, at most this long.
    #[arg(long, value_parser = duration, value_name = "TIME")]
    wait: Option<Duration>,
}

#[derive(Debug, Args)]
struct UrlOptions {
    /// All nodes with this tag that can be reached, in one URL.
    #[arg(long, value_name = "NAME")]
    tag: Option<String>,
    #[command(flatten)]
    node: LocalNode,
}

#[derive(Debug, Args)]
struct UpgradeOptions {
    /// The program that query processors are started from until the node ends.
    #[arg(long, value_name = "FILE")]
    binary: PathBuf,
    /// The data directory of the node.
    #[arg(long, env = "QUORATE_DATA_DIR", default_value = "quorate-data", value_name = "DIR")]
    data_dir: PathBuf,
}

#[derive(Debug, Args)]
struct QueryProcessorOptions {
    #[arg(long, default_value = "warn")]
    log_level: String,
}

#[derive(Debug, Args)]
struct InitOptions {
    /// The data directory of the first node.
    #[arg(long, env = "QUORATE_DATA_DIR", default_value = "quorate-data", value_name = "DIR")]
    data_dir: PathBuf,
    /// Adjudicator shards, 1 to 256 [default: 4].
    #[arg(long, env = "QUORATE_ADJUDICATORS", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256))]
    adjudicators: Option<u32>,
    /// Regions that tables may have as their home.
    #[arg(long, env = "QUORATE_HOME_REGIONS", value_delimiter = ',', value_parser = region, value_name = "NAME,...")]
    home_regions: Vec<String>,
    /// The cluster's nodes will be started with --insecure.
    #[arg(long, env = "QUORATE_INSECURE")]
    insecure: bool,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// All nodes, as the asked one knows them.
    Ls(StatusOptions),
    /// The journals: who leads, who votes, who lacks what.
    Status(StatusOptions),
    #[command(flatten)]
    Change(NodeChange),
}

/// Runs the command; the code is that of success unless the command says otherwise.
pub async fn run(command_line: CommandLine) -> Result<ExitCode, Exit> {
    match command_line.command {
        Command::Start(options) => {
            crate::memory::budget(&options).install();
            let data_dir = options.data_dir.clone();
            start::run(*options).await.map_err(|exit| exit.or_corruption(&data_dir))?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Sql(options) => run_shell(*options).await,
        Command::Bench(options) => run_bench(*options).await,
        Command::Check(options) => crate::check::run(options).await.map(|()| ExitCode::SUCCESS),
        Command::Demo(options) => demo::run(options).await,
        Command::Status(options) => show(options, status::Part::Node).await,
        Command::Upgrade(options) => {
            processors::upgrade(&options.data_dir, &options.binary)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::QueryProcessor(options) => {
            logging::start(&options.log_level);
            let runtime = tokio::runtime::Handle::current();
            let serving =
                tokio::task::spawn_blocking(move || query_processor::process::child::run(&runtime));
            let served = serving.await.map_err(|error| Exit::failure(error.to_string()))?;
            served.map_err(|error| Exit::failure(format!("query processor: {error}")))?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Cert(options) => {
            crate::cert::run(options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Init(options) => {
            init(&options)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Node(NodeCommand::Ls(options)) => show(options, status::Part::Nodes).await,
        Command::Node(NodeCommand::Status(options)) => show(options, status::Part::Journals).await,
        Command::Node(NodeCommand::Change(change)) => order(change.order()).await,
        Command::Cluster(change) => change.run().await.map(|()| ExitCode::SUCCESS),
        Command::Url(options) => {
            status::print_url(&options.node, options.tag.as_deref()).await?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn show(options: StatusOptions, part: status::Part) -> Result<ExitCode, Exit> {
    let address = options.http_addr.as_deref();
    status::run(&options.node, address, options.json, options.wait, part).await?;
    Ok(ExitCode::SUCCESS)
}

async fn order((command, way): (roster::Command, Way)) -> Result<ExitCode, Exit> {
    admin::run(&way.data_dir, &command, way.wait).await?;
    Ok(ExitCode::SUCCESS)
}

#[expect(clippy::print_stdout, reason = "the new cluster's id is this command's output")]
fn init(options: &InitOptions) -> Result<(), Exit> {
    let shape = Shape {
        adjudicators: options.adjudicators,
        home_regions: unrepeated(&options.home_regions)?,
        secure: !options.insecure,
    };
    let identity = data_directory::found(&options.data_dir, &shape)?;
    println!("cluster {}, node {}", identity.cluster_id, identity.node_id);
    Ok(())
}

async fn run_shell(options: SqlOptions) -> Result<ExitCode, Exit> {
    let mut shell = shell::ShellOptions {
        url: options.url,
        host: options.host,
        port: options.port,
        user: options.user,
        password: options.password,
        database: options.database,
        ca_file: options.ca_file,
        insecure: options.insecure,
        commands: options.commands,
        files: options.files,
        format: options.format,
        quiet: options.quiet,
        more: None,
    };
    // The shell exits with 2 whenever it cannot connect.
    let no_connection = |exit: Exit| Exit::new(Code::Usage, exit.message);
    if shell.url.is_none()
        && shell.port.is_none()
        && let Some(local) = options.node.resolve(shell.host.as_deref()).map_err(no_connection)?
    {
        shell.host = Some(local.host);
        shell.port = Some(local.port);
        shell.password = shell.password.or(local.password);
        shell.ca_file = shell.ca_file.or(local.ca_file);
    }
    let code =
        shell::run(shell).await.map_err(|error| Exit::new(Code::Usage, error.to_string()))?;
    Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
}

async fn run_bench(BenchOptions { mut options, node }: BenchOptions) -> Result<ExitCode, Exit> {
    let no_connection = |exit: Exit| Exit::failure(exit.message);
    if options.url.is_empty()
        && options.port.is_none()
        && let Some(local) = node.resolve(options.host.as_deref()).map_err(no_connection)?
    {
        options.host = Some(local.host);
        options.port = Some(local.port);
        options.password = options.password.or(local.password);
        options.ca_file = options.ca_file.or(local.ca_file);
    }
    let code = bench::run(options).await.map_err(|error| Exit::failure(error.to_string()))?;
    Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
}

/// `500ms`, `2s`, `60min`, `1h`; a bare number is seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.find(|c: char| !(c.is_ascii_digit() || c == '.')).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let number: f64 =
        number.parse().map_err(|_| "expected a time such as 2s or 60min".to_owned())?;
    let seconds = match unit.trim() {
        "ms" => 0.001,
        "" | "s" | "sec" => 1.0,
        "m" | "min" => 60.0,
        "h" => 3_600.0,
        _ => return Err(format!("unknown unit of time \"{unit}\": use ms, s, min or h")),
    };
    Duration::try_from_secs_f64(number * seconds).map_err(|error| error.to_string())
}

/// A region's name, as `--locality` has it, or a tag.
fn region(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    match !text.is_empty() && text.chars().all(is_plain) {
        true => Ok(text.to_owned()),
        false => Err("expected a name of letters, digits, - _ and .".to_owned()),
    }
}

/// Regions, each once and no more than there can be homes.
pub fn unrepeated(regions: &[String]) -> Result<Vec<String>, Exit> {
    let most = 1 << protocol::key::HOME_BITS;
    let repeated = |(at, region): (usize, &String)| regions[..at].contains(region);
    if regions.len() > most || regions.iter().enumerate().any(repeated) {
        let message = format!("--home-regions names different regions, {most} at most");
        return Err(Exit::new(Code::Usage, message));
    }
    Ok(regions.to_vec())
}

/// `10.0.0.7:7432=127.0.0.1:9000`.
fn detour(text: &str) -> Result<(String, String), String> {
    let is_address = |text: &str| {
        text.rsplit_once(':')
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
    };
    match text.split_once('=') {
        Some((told, actual)) if is_address(told) && is_address(actual) => {
            Ok((told.to_owned(), actual.to_owned()))
        }
        _ => Err("expected TOLD=ACTUAL, each as HOST:PORT".to_owned()),
    }
}

/// `512MiB`, `1GiB`; a bare number is bytes.
fn bytes(text: &str) -> Result<u64, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let number: u64 =
        number.parse().map_err(|_| "expected a size such as 64MiB or 1GiB".to_owned())?;
    let factor: u64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kib" | "kb" | "k" => 1 << 10,
        "mib" | "mb" | "m" => 1 << 20,
        "gib" | "gb" | "g" => 1 << 30,
        _ => return Err(format!("unknown unit of size \"{unit}\": use KiB, MiB or GiB")),
    };
    number.checked_mul(factor).ok_or_else(|| "too large".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        CommandLine::command().debug_assert();
    }

    #[test]
    fn times_and_sizes_have_units() {
        assert_eq!(duration("2s"), Ok(Duration::from_secs(2)));
        assert_eq!(duration("1.5min"), Ok(Duration::from_secs(90)));
        assert!(duration("2 fortnights").is_err());
        assert_eq!(bytes("64MiB"), Ok(64 << 20));
        assert!(bytes("x").is_err());
        assert_eq!(detour("a:1=b:2"), Ok(("a:1".to_owned(), "b:2".to_owned())));
        assert!(detour("a:1=b").is_err() && detour("a:1").is_err());
    }
}
