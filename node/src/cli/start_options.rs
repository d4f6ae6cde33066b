//! The options of `quorate start`.

mod audit;
mod standby;
mod transactions;

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroU64};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use exit::{Code, Exit};
use gateway::hba::Addresses;
use membership::{Divide, Locality, Role};
use units::{parse_duration, parse_size, time_between};

use super::address::{self, ListenAddress};
use crate::sql::processors::Isolation;

/// Options of `quorate start`.
#[derive(Clone, Debug, Args)]
pub struct StartOptions {
    /// Data directory; created if missing.
    #[arg(long, env = "QUORATE_DATA_DIR", default_value = "quorate-data", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Listen address for SQL clients.
    #[arg(
        long,
        env = "QUORATE_SQL_ADDR",
        default_value = "127.0.0.1:5432",
        value_parser = address::listen(5432),
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    pub sql_addr: ListenAddress,
    /// Listen address for read-only SQL clients; drivers see it as a PostgreSQL standby.
    #[arg(long, env = "QUORATE_READER_ADDR", value_parser = address::listen(5433), value_name = "HOST:PORT", help_heading = "Network")]
    pub reader_addr: Option<ListenAddress>,
    /// Listen address for status, health checks and metrics.
    #[arg(
        long,
        env = "QUORATE_HTTP_ADDR",
        default_value = "127.0.0.1:8432",
        value_parser = address::listen(8432),
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    pub http_addr: ListenAddress,
    /// Listen address for other nodes.
    #[arg(
        long,
        env = "QUORATE_NODE_ADDR",
        default_value = "127.0.0.1:7432",
        value_parser = address::listen(7432),
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    pub node_addr: ListenAddress,
    /// Node addresses of the cluster to join. Without it, an empty data directory starts a new
    /// cluster.
    #[arg(
        long,
        env = "QUORATE_JOIN",
        value_parser = address::peer(7432),
        value_delimiter = ',',
        value_name = "HOST:PORT,...",
        help_heading = "Cluster"
    )]
    pub join: Vec<String>,
    /// Create the cluster once every --join address has answered that it belongs to no cluster. Any
    /// number of nodes may have this option, and it can stay set.
    #[arg(long, env = "QUORATE_INIT", help_heading = "Cluster")]
    pub init: bool,
    /// Leave the cluster when stopped, and join as a new node at the next start. For readers and
    /// gateways.
    #[arg(long, env = "QUORATE_EPHEMERAL", help_heading = "Cluster")]
    pub ephemeral: bool,
    /// Region and zone of this node; voters are spread across them.
    #[arg(
        long,
        env = "QUORATE_LOCALITY",
        value_name = "region=NAME,zone=NAME",
        help_heading = "Cluster"
    )]
    pub locality: Option<Locality>,
    /// Tags of this node, for `quorate url --tag NAME`.
    #[arg(long, env = "QUORATE_TAGS", value_delimiter = ',', value_parser = region, value_name = "NAME,...", help_heading = "Cluster")]
    pub tags: Vec<String>,
    /// Role of a new node [default: full].
    #[arg(long, env = "QUORATE_ROLE", value_parser = role_parser(), value_name = "ROLE", help_heading = "Cluster")]
    pub role: Option<Role>,
    /// Storage shard of a new storage node: part K of N, where N is 2, 4, 8, ... 256 [default:
    /// automatic placement].
    #[arg(long, env = "QUORATE_SHARE", value_name = "K/N", help_heading = "Cluster")]
    pub share: Option<protocol::storage_shard::StorageShard>,
    /// Host name advertised to other nodes and clients [default: the listen address].
    #[arg(long, env = "QUORATE_ADVERTISE_HOST", value_name = "HOST", help_heading = "Cluster")]
    pub advertise_host: Option<String>,
    /// Connect to ACTUAL instead of a node's ADVERTISED address, for tunnels and proxies.
    #[arg(
        long,
        env = "QUORATE_REACH",
        value_delimiter = ',',
        value_parser = address_override,
        value_name = "ADVERTISED=ACTUAL,...",
        help_heading = "Cluster"
    )]
    pub reach: Vec<(String, String)>,
    /// Trust this machine's clock to be within TIME of true time. Commits take at least twice that,
    /// and reads may be stale if the clock is further off [default: nodes measure their offsets].
    #[arg(long, env = "QUORATE_MAX_CLOCK_OFFSET", value_parser = parse_duration, value_name = "TIME", help_heading = "Cluster")]
    pub max_clock_offset: Option<Duration>,
    /// Measure the clock offset to nodes on this machine as to nodes on other machines, so that a
    /// test cluster has the clock bound of a real one.
    #[arg(long, env = "QUORATE_MEASURE_CLOCKS", help_heading = "Cluster")]
    pub measure_clocks: bool,
    /// Ask this machine's chronyd, usually at 127.0.0.1:323, for the clock's error bound. Between
    /// regions, that bound is much smaller than a measured one.
    #[arg(long, env = "QUORATE_CHRONY_ADDR", value_parser = loopback_address, value_name = "IP:PORT", help_heading = "Cluster")]
    pub chrony_addr: Option<SocketAddr>,
    /// Minimum time without a message from a running leader before this node starts or joins an
    /// election, 300ms to 1min. Longer times tolerate longer stalls, but delay the failover from an
    /// unresponsive machine.
    #[arg(long, env = "QUORATE_MIN_ELECTION_TIMEOUT", default_value = "300ms", value_parser = time_between("300ms", "1min"), value_name = "TIME", help_heading = "Cluster")]
    pub min_election_timeout: Duration,
    /// Take no part in the cluster until all nodes that can vote have answered. Use it for the first
    /// start on a restored disk snapshot.
    #[arg(long, env = "QUORATE_WAIT_FOR_ALL_VOTERS", help_heading = "Cluster")]
    pub wait_for_all_voters: bool,
    /// When a node has not responded for TIME, replace it as a Raft voter by other nodes, and
    /// remove it if it is ephemeral; at least 3s, or "never".
    #[arg(long, env = "QUORATE_REPAIR_AFTER", default_value = "30s", value_parser = repair_delay, value_name = "TIME", help_heading = "Cluster")]
    pub repair_after: Duration,
    /// With automatic placement, copy a node's rows to other nodes when it has not responded for
    /// TIME; at least 3s, or "never".
    #[arg(long, env = "QUORATE_COPY_AFTER", default_value = "5min", value_parser = repair_delay, value_name = "TIME", help_heading = "Cluster")]
    pub copy_after: Duration,
    /// When a new cluster divides its rows and votes among its nodes: "auto" only when disk space or
    /// write load calls for it, or "always".
    #[arg(
        long,
        env = "QUORATE_DIVIDE",
        default_value = "auto",
        value_name = "MODE",
        help_heading = "Cluster"
    )]
    pub divide: Divide,
    /// Finalize an upgrade, which ends the option to roll back, once all nodes have run this binary
    /// for TIME; or "never" [default: 1min; 1h for a lone node].
    #[arg(long, env = "QUORATE_FINALIZE_AFTER", value_parser = parse_delay, value_name = "TIME", help_heading = "Cluster")]
    pub finalize_after: Option<Duration>,
    /// Directory with ca.crt, node.crt and node.key [default: certs in the data directory,
    /// generated if missing].
    #[arg(long, env = "QUORATE_CERTS_DIR", value_name = "DIR", help_heading = "Security")]
    pub certs_dir: Option<PathBuf>,
    /// Directory with ca.crt and ca.key. The node issues and renews its own certificate, and the
    /// cluster assigns its id.
    #[arg(
        long,
        env = "QUORATE_CA_DIR",
        conflicts_with = "certs_dir",
        value_name = "DIR",
        help_heading = "Security"
    )]
    pub ca_dir: Option<PathBuf>,
    /// With --ca-dir: how long the node's certificates are valid; it renews them at half that time
    /// [default: 365d].
    #[arg(long, env = "QUORATE_CERT_LIFETIME", requires = "ca_dir", value_parser = time_between("5s", "36500d"), value_name = "TIME", help_heading = "Security")]
    pub cert_lifetime: Option<Duration>,
    /// More host names for a certificate that the node issues itself, such as a load balancer's.
    #[arg(long, env = "QUORATE_CERT_HOSTS", value_delimiter = ',', value_parser = address::host, value_name = "HOST,...", help_heading = "Security")]
    pub cert_hosts: Vec<String>,
    /// File with the password of role admin in a new cluster [default: a generated password].
    #[arg(
        long,
        env = "QUORATE_ADMIN_PASSWORD_FILE",
        value_name = "FILE",
        help_heading = "Security"
    )]
    pub admin_password_file: Option<PathBuf>,
    /// Client authentication rules in pg_hba.conf format [default: pg_hba.conf in the data
    /// directory; without it, the cluster's rules apply].
    #[arg(long, env = "QUORATE_HBA_FILE", value_name = "FILE", help_heading = "Security")]
    pub hba_file: Option<PathBuf>,
    /// Directory with the control files and scripts of extensions that are written in SQL.
    #[arg(long, env = "QUORATE_EXTENSION_DIR", value_name = "DIR", help_heading = "Security")]
    pub extension_dir: Option<PathBuf>,
    /// Addresses or networks of the proxies that may name their clients by the PROXY protocol.
    #[arg(
        long,
        env = "QUORATE_TRUSTED_PROXIES",
        value_delimiter = ',',
        value_name = "CIDR,...",
        help_heading = "Security"
    )]
    pub trusted_proxies: Vec<Addresses>,
    #[command(flatten)]
    pub audit: audit::AuditOptions,
    /// Disable TLS and passwords; loopback addresses only.
    #[arg(long, env = "QUORATE_INSECURE", help_heading = "Security")]
    pub insecure: bool,
    /// Number of adjudicator shards in a new cluster, 1 to 256 [default: 4].
    #[arg(long, env = "QUORATE_ADJUDICATORS", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256), help_heading = "Tuning")]
    pub adjudicators: Option<u32>,
    /// Home regions of a new cluster, for ALTER TABLE ... SET (home_region = NAME). Each gets its
    /// own journal, led from that region.
    #[arg(long, env = "QUORATE_HOME_REGIONS", value_delimiter = ',', value_parser = region, value_name = "NAME,...", help_heading = "Cluster")]
    pub home_regions: Vec<String>,
    /// Recycle query processors at this age; clients stay connected.
    #[arg(long, env = "QUORATE_QP_MAX_AGE", default_value = "60min", value_parser = parse_duration, value_name = "TIME", help_heading = "Tuning")]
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
    /// Start query processors from this binary, with --qp-isolation process. If the file is
    /// replaced, the next recycle takes the new one.
    #[arg(long, env = "QUORATE_QP_BINARY", value_name = "FILE", help_heading = "Tuning")]
    pub qp_binary: Option<PathBuf>,
    /// Minimum number of query processors, with --qp-isolation process. With two or more, sessions
    /// fail over immediately after a crash.
    #[arg(long, env = "QUORATE_QP_MIN", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64), value_name = "N", help_heading = "Tuning")]
    pub qp_min: u32,
    /// Maximum number of query processors (one per 64 sessions); above 1 only with --qp-isolation
    /// process.
    #[arg(long, env = "QUORATE_QP_MAX", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64), value_name = "N", help_heading = "Tuning")]
    pub qp_max: u32,
    /// Memory limit per query processor process: it is recycled above this, and killed if it keeps
    /// growing; 0 for no limit [default: half of RAM].
    #[arg(long, env = "QUORATE_QP_MEMORY", value_parser = parse_size, value_name = "SIZE", help_heading = "Tuning")]
    pub qp_memory: Option<u64>,
    /// Memory a statement may use before it spills to disk.
    #[arg(long, env = "QUORATE_QUERY_MEMORY", default_value = "128MiB", value_parser = parse_size, value_name = "SIZE", help_heading = "Tuning")]
    pub query_memory: u64,
    /// A statement that uses more memory than this fails (53200); zero is no limit [default: 1GiB,
    /// or 8 times --query-memory if larger].
    #[arg(long, env = "QUORATE_MAX_STATEMENT_MEMORY", value_parser = parse_size, value_name = "SIZE", help_heading = "Tuning")]
    pub max_statement_memory: Option<u64>,
    /// Large statements fail (53200) when the whole node uses more memory than this; zero is no
    /// limit [default: 60% of RAM or of the container's limit].
    #[arg(long, env = "QUORATE_MAX_MEMORY", value_parser = parse_size, value_name = "SIZE", help_heading = "Tuning")]
    pub max_memory: Option<u64>,
    /// Memory for storage's pages and files.
    #[arg(long, env = "QUORATE_CACHE", default_value = "512MiB", value_parser = parse_size, value_name = "SIZE", help_heading = "Tuning")]
    pub cache: u64,
    /// Pause between the background passes that verify the storage files and compare the replicas;
    /// at least 1s, or "never".
    #[arg(long, env = "QUORATE_SCRUB_INTERVAL", default_value = "6h", value_parser = scrub_interval, value_name = "TIME", help_heading = "Tuning")]
    pub scrub_interval: Duration,
    /// Refuse commits (53100) when free disk space falls below this; reads continue.
    #[arg(long, env = "QUORATE_DISK_RESERVE", default_value = "512MiB", value_parser = parse_size, value_name = "SIZE", help_heading = "Tuning")]
    pub disk_reserve: u64,
    /// Maximum size of the journal kept for a node that is down. A node that falls further behind
    /// copies its rows again [default: 1GiB, or the size of storage if larger]
    #[arg(long, env = "QUORATE_MAX_JOURNAL_RETENTION", value_parser = parse_size, value_name = "SIZE", help_heading = "Tuning")]
    pub max_journal_retention: Option<u64>,
    /// Maximum size of the journal kept for logical replication slots. A slot that falls further
    /// behind is invalidated, and sooner if disk space is low.
    #[arg(long, env = "QUORATE_MAX_SLOT_RETENTION", default_value = "10GiB", value_parser = parse_size, value_name = "SIZE", help_heading = "Tuning")]
    pub max_slot_retention: u64,
    /// How far a logical replication slot may fall behind before it is invalidated, unless disk
    /// space is low. Old row versions are kept for that long.
    #[arg(long, env = "QUORATE_MAX_SLOT_AGE", default_value = "3d", value_parser = units::time_between("5s", "365d"), value_name = "TIME", help_heading = "Tuning")]
    pub max_slot_age: Duration,
    /// Maximum number of client connections, if the open-file limit allows; further ones are
    /// refused (53300).
    #[arg(
        long,
        env = "QUORATE_MAX_CONNECTIONS",
        default_value_t = 10_000,
        value_name = "N",
        help_heading = "Tuning"
    )]
    pub max_connections: usize,
    /// Maximum number of logins per second, except by superusers; further ones are refused (53400).
    #[arg(long, env = "QUORATE_MAX_CONNECTION_RATE", value_name = "N", help_heading = "Tuning")]
    pub max_connection_rate: Option<NonZeroU32>,
    /// Number of threads that the statements of all roles share; one role gets up to half [default:
    /// 512 per core, at most 8192]
    #[arg(long, env = "QUORATE_STATEMENT_THREADS", value_name = "N", help_heading = "Tuning")]
    pub statement_threads: Option<NonZeroU32>,
    /// For tests: use small random thresholds for spilling, batches and caches, derived from SEED,
    /// and default to the shortest leases.
    #[arg(long, env = "QUORATE_TINY_THRESHOLDS", value_name = "SEED", hide = true)]
    pub tiny_thresholds: Option<NonZeroU64>,
    /// For tests: divide the hours and days after which outcomes, events and backups expire by N.
    #[arg(long, value_name = "N", hide = true)]
    pub shorten_timers: Option<NonZeroU32>,
    /// For tests: recycle the query processors on SIGUSR1.
    #[arg(long, hide = true)]
    pub recycle_on_signal: bool,
    /// For tests: plan again at each use of a cached plan, and fail if the plans differ.
    #[arg(long, env = "QUORATE_VERIFY_PLANS", hide = true)]
    pub verify_plans: bool,
    /// For tests and diagnosis: turn off these shortcuts of sessions and commits, or `all`.
    #[arg(long, env = "QUORATE_DISABLE_SHORTCUTS", value_name = "NAMES", hide = true)]
    pub disable_shortcuts: Option<query_processor::Shortcuts>,
    #[command(flatten)]
    pub standby: standby::StandbyOptions,
    #[command(flatten)]
    pub transactions: transactions::TransactionOptions,
    #[command(flatten)]
    pub backup: admin::backup::BackupOptions,
    /// Log level: error, warn, info, debug or trace.
    #[arg(long, env = "QUORATE_LOG_LEVEL", default_value = "warn", value_name = "LEVEL")]
    pub log_level: String,
    /// Log statements that take at least TIME; the default of log_min_duration_statement on this
    /// node.
    #[arg(long, env = "QUORATE_SLOW_QUERY", value_parser = parse_duration, value_name = "TIME")]
    pub slow_query: Option<Duration>,
    /// Print JSON lines even on a terminal.
    #[arg(long)]
    pub json: bool,
    /// Shut down gracefully when the parent process exits.
    #[arg(long)]
    pub end_with_parent: bool,
    /// The options that a blue/green deployment copies from the running (blue) cluster to the new
    /// (green) one, as unparsed text.
    #[arg(skip)]
    pub carried: rollout::options::Options,
    /// All options as a configuration file without secrets, for a support bundle.
    #[arg(skip)]
    pub redacted: String,
}

impl StartOptions {
    /// The options that name the node's files. The archive's key is a setting of the cluster.
    pub fn sources(&self) -> node_inventory::Sources {
        node_inventory::Sources {
            data_dir: self.data_dir.clone(),
            is_secure: !self.insecure,
            certs_dir: self.certs_dir.clone(),
            ca_dir: self.ca_dir.clone(),
            hba_file: self.hba_file.clone(),
            extension_dir: self.extension_dir.clone(),
            audit_log: self.audit.file(),
            admin_password_file: self.admin_password_file.clone(),
            archive_key_file: None,
        }
    }
}

fn role_parser() -> impl TypedValueParser<Value = Role> {
    const ROLES: [(Role, &str); 5] = [
        (Role::Full, "Stores rows, votes and serves SQL"),
        (Role::Witness, "Votes, but stores no rows and serves no SQL"),
        (Role::Storage, "Stores rows and votes, but serves no SQL"),
        (Role::Gateway, "Serves SQL from the nearest replicas; never votes"),
        (Role::Reader, "Stores all rows and serves SQL; never votes"),
    ];
    let values = ROLES.map(|(role, help)| PossibleValue::new(role.name()).help(help));
    PossibleValuesParser::new(values).map(|name: String| {
        ROLES.iter().find(|(role, _)| role.name() == name).expect("a possible value").0
    })
}

fn parse_delay(text: &str) -> Result<Duration, units::ParseError> {
    if text == "never" { Ok(Duration::MAX) } else { parse_duration(text) }
}

/// Parses `--repair-after`, which must be at least 3s. A round of heartbeats can take two seconds,
/// so a shorter delay would start a repair after a single lost heartbeat.
fn repair_delay(text: &str) -> Result<Duration, String> {
    let delay = parse_delay(text).map_err(|error| error.to_string())?;
    (delay >= Duration::from_secs(3))
        .then_some(delay)
        .ok_or_else(|| "expected at least 3s, or never".to_owned())
}

fn scrub_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_delay(text).map_err(|error| error.to_string())?;
    (interval >= Duration::from_secs(1))
        .then_some(interval)
        .ok_or_else(|| "expected at least 1s, or never".to_owned())
}

/// Parses a region name or a tag.
pub fn region(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    match !text.is_empty() && text.chars().all(is_plain) {
        true => Ok(text.to_owned()),
        false => Err("expected a name of letters, digits, - _ and .".to_owned()),
    }
}

/// Checks the list of home regions. Fails if it has duplicates, or more regions than the key format
/// can address.
pub fn validate_home_regions(regions: &[String]) -> Result<Vec<String>, Exit> {
    let most = 1 << protocol::key::HOME_BITS;
    let repeated = |(at, region): (usize, &String)| regions[..at].contains(region);
    if regions.len() > most || regions.iter().enumerate().any(repeated) {
        let message = format!("--home-regions takes at most {most} distinct regions");
        return Err(Exit::new(Code::Usage, message));
    }
    Ok(regions.to_vec())
}

/// Another machine's chronyd knows nothing about this machine's clock.
fn loopback_address(text: &str) -> Result<SocketAddr, String> {
    let address = text.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback());
    address
        .ok_or_else(|| "expected a loopback address and a port, such as 127.0.0.1:323".to_owned())
}

/// Parses one `--reach` item, such as `10.0.0.7:7432=127.0.0.1:9000`.
fn address_override(text: &str) -> Result<(String, String), String> {
    let is_address = |text: &str| {
        text.rsplit_once(':')
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
    };
    match text.split_once('=') {
        Some((advertised, actual)) if is_address(advertised) && is_address(actual) => {
            Ok((advertised.to_owned(), actual.to_owned()))
        }
        _ => Err("expected ADVERTISED=ACTUAL, each as HOST:PORT".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chrony_address_must_be_on_this_machine() {
        let accepted =
            ["127.0.0.1:323", "[::1]:323", "192.0.2.1:323", "127.0.0.1"].map(loopback_address);
        assert_eq!(accepted.map(|address| address.is_ok()), [true, true, false, false]);
    }

    #[test]
    fn address_override_requires_two_addresses_with_ports() {
        assert_eq!(address_override("a:1=b:2"), Ok(("a:1".to_owned(), "b:2".to_owned())));
        assert!(address_override("a:1=b").is_err() && address_override("a:1").is_err());
    }
}
