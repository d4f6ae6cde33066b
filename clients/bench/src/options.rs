//! The command line of `quorate bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use shell::connection::ConnectOptions;

use crate::error::BenchError;
use crate::tpcc::{FULL_CUSTOMERS, FULL_ITEMS};

/// The upper limit for `--clients`. Each client needs a session on the server.
pub(crate) const MAXIMUM_CLIENTS: usize = 4_000;
/// The value of `--regions` that selects every region.
pub(crate) const ALL_REGIONS: &str = "all";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WorkloadName {
    /// Reads and writes of single rows by key
    Kv,
    /// Transfers between accounts in explicit transactions; the total must never change
    Bank,
    /// The TPC-B-like transaction of pgbench, on pgbench's tables
    Tpcb,
    /// The five transactions of TPC-C; --verify verifies its consistency conditions
    Tpcc,
    /// Concurrent increments of one row; rounds alternate between a plain column and a merge =
    /// delta column
    Counter,
    /// Clients in every region, which access rows of their own region and of other regions
    MultiRegion,
    /// A web shop's checkout as an ORM sends it, with row locks, foreign keys and a savepoint
    App,
    /// A job queue whose workers use FOR UPDATE SKIP LOCKED
    Queue,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Concurrency {
    /// Conflicts fail at COMMIT
    Optimistic,
    /// Conflicting statements wait, as in PostgreSQL
    Locking,
    /// One run in each mode
    Both,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Action {
    /// Create the tables and fill them, replacing those of an earlier run
    Init,
    /// Run the workload
    Run,
    /// tpcc: verify the consistency conditions and do nothing else
    Check,
    /// Drop the tables
    Cleanup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Distribution {
    /// Every key is as likely as any other
    Uniform,
    /// A few keys are hot; --theta sets the skew
    Zipf,
}

const EXAMPLES: &str = "\
Examples:
  Fill the tables, then run for a minute with 32 clients:
    quorate bench bank init --accounts 10000
    quorate bench bank --clients 32 --duration 60s

  Half reads, half writes on a hot key set, at a fixed rate:
    quorate bench kv --init --read-percent 50 --distribution zipf --rate 2000

  Latency from each region in both modes, with an HTML report:
    quorate bench app --init --regions all --concurrency both --rate 60 --report app.html

  Goodput beyond the capacity, with clients that time out and retry three times:
    quorate bench tpcb --init --clients 1000 --rates 1000,2000,4000,8000 \\
      --timeout 1s --max-tries 4 --report overload.html

  TPC-C with ten warehouses, its conditions verified before and after:
    quorate bench tpcc --warehouses 10 --clients 16 --duration 120 --init --verify

  Against another server, with its certificate verified, as JSON:
    quorate bench tpcb --init --url postgresql://admin@db1:5432/postgres \\
      --ca-file ca.pem --json > result.json";

/// Run a benchmark and verify its results
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct BenchOptions {
    /// Workload to run
    #[arg(value_enum)]
    pub workload: WorkloadName,
    /// Action to perform
    #[arg(value_enum, default_value_t = Action::Run)]
    pub action: Action,

    /// Connection URL; supports sslmode and sslrootcert, and spreads clients over multiple hosts.
    /// Repeat it to give each region's address
    #[arg(long, env = "QUORATE_URL", hide_env_values = true, help_heading = "Connection")]
    pub url: Vec<String>,
    /// Comma-separated host names or addresses [default: localhost]
    #[arg(long, env = "QUORATE_HOST", conflicts_with = "url", help_heading = "Connection")]
    pub host: Option<String>,
    /// Port [default: 5432]
    #[arg(long, env = "QUORATE_PORT", conflicts_with = "url", help_heading = "Connection")]
    pub port: Option<u16>,
    /// Role [default: admin]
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
    /// PEM file of the CA that signed the server's certificate
    #[arg(long, env = "QUORATE_CA_FILE", value_name = "FILE", help_heading = "Connection")]
    pub ca_file: Option<PathBuf>,
    /// Do not verify the server's certificate
    #[arg(long, conflicts_with = "ca_file", help_heading = "Connection")]
    pub insecure: bool,

    /// Run clients in these regions, or in "all", at the SQL addresses that the cluster advertises
    /// [default for multi-region and with several --url: all]
    #[arg(long, value_delimiter = ',', value_name = "NAMES", help_heading = "Load")]
    pub regions: Vec<String>,
    /// Concurrency mode of the sessions [default: the server's]
    #[arg(long, value_enum, value_name = "MODE", help_heading = "Load")]
    pub concurrency: Option<Concurrency>,
    /// Number of concurrent sessions in each region
    #[arg(short = 'c', long, default_value_t = 8, value_name = "N", help_heading = "Load")]
    pub clients: usize,
    /// How long to measure: 500ms, 30s, 5m, 1h
    #[arg(short = 'T', long, default_value = "10s",
          value_parser = parse_duration, value_name = "TIME", help_heading = "Load")]
    pub duration: Duration,
    /// How long to run before measuring
    #[arg(long, default_value = "1s", value_parser = parse_duration, value_name = "TIME",
          help_heading = "Load")]
    pub warmup: Duration,
    /// Open loop: start N transactions per second over all regions, measuring latency from the
    /// scheduled start
    #[arg(short = 'R', long, value_name = "N", value_parser = parse_rate, help_heading = "Load")]
    pub rate: Option<f64>,
    /// Open loop at each of these rates in turn, to compare goodput with offered load
    #[arg(long, value_delimiter = ',', value_name = "N,N", value_parser = parse_rate,
          conflicts_with_all = ["rate", "think"], help_heading = "Load")]
    pub rates: Vec<f64>,
    /// Close the connection and retry if an attempt or a reconnect takes longer; drop a transaction that has waited
    /// this long for a client
    #[arg(long, value_parser = parse_duration, value_name = "TIME", help_heading = "Load")]
    pub timeout: Option<Duration>,
    /// Maximum attempts per transaction after conflicts, refusals and timeouts, including the first
    #[arg(long, default_value_t = 10, value_name = "N", help_heading = "Load")]
    pub max_tries: u32,
    /// Random seed, for a repeatable workload
    #[arg(long, value_name = "N", help_heading = "Load")]
    pub seed: Option<u64>,
    /// Create and fill the tables before the run
    #[arg(long, help_heading = "Load")]
    pub init: bool,

    /// kv: number of keys; multi-region: keys per region; app: customers and products; queue:
    /// initial jobs
    #[arg(long, default_value_t = 10_000, value_name = "N", help_heading = "Workload")]
    pub keys: u64,
    /// kv, multi-region, app: percentage of transactions that read
    #[arg(long, default_value_t = 80, value_name = "PERCENT", help_heading = "Workload",
          value_parser = clap::value_parser!(u8).range(0..=100))]
    pub read_percent: u8,
    /// multi-region: percentage of transactions on rows of another region
    #[arg(long, default_value_t = 20, value_name = "PERCENT", help_heading = "Workload",
          value_parser = clap::value_parser!(u8).range(0..=100))]
    pub foreign_percent: u8,
    /// kv, bank, app: how keys, accounts and products are chosen
    #[arg(long, value_enum, default_value_t = Distribution::Uniform, help_heading = "Workload")]
    pub distribution: Distribution,
    /// Skew of the zipf distribution, between 0 (none) and 1
    #[arg(long, default_value_t = 0.99, value_name = "SKEW", help_heading = "Workload")]
    pub theta: f64,
    /// kv: length of a value
    #[arg(long, default_value_t = 100, value_name = "BYTES", help_heading = "Workload")]
    pub value_size: usize,
    /// bank: number of accounts
    #[arg(long, default_value_t = 1_000, value_name = "N", help_heading = "Workload")]
    pub accounts: u64,
    /// bank: initial balance of each account
    #[arg(long, default_value_t = 1_000, value_name = "N", help_heading = "Workload")]
    pub balance: i64,
    /// tpcb: number of branches, each with 10 tellers and 100,000 accounts
    #[arg(long, default_value_t = 1, value_name = "N", help_heading = "Workload")]
    pub scale: u32,
    /// tpcc: number of warehouses, each with its stock, ten districts and their customers
    #[arg(long, default_value_t = 1, value_name = "N", help_heading = "Workload")]
    pub warehouses: u32,
    /// tpcc, when filling the tables: number of items; lower it for a smaller data set
    #[arg(long, default_value_t = FULL_ITEMS, value_name = "N", help_heading = "Workload")]
    pub items: u32,
    /// tpcc, when filling the tables: customers per district
    #[arg(long, default_value_t = FULL_CUSTOMERS, value_name = "N", help_heading = "Workload")]
    pub customers: u32,
    /// tpcc: use keying and think times
    #[arg(long, conflicts_with = "rate", help_heading = "Workload")]
    pub think: bool,
    /// counter: number of rounds for each column (plain and merge = delta), each lasting --duration
    #[arg(long, default_value_t = 3, value_name = "N", help_heading = "Workload")]
    pub rounds: u32,

    /// Verify after the run. bank: the ledger has every acknowledged transfer and no failed one,
    /// and matches the balances. tpcb: the four sums agree. tpcc: consistency conditions 3.3.2.1 to
    /// 3.3.2.12, also before the run. This is the default for bank; counter, multi-region, app and
    /// queue always verify
    #[arg(long, help_heading = "Report")]
    pub verify: bool,
    /// bank: check only the total. Verifying keeps every balance and transfer in memory
    #[arg(long, conflicts_with = "verify", help_heading = "Report")]
    pub no_verify: bool,
    /// Write an HTML report, with percentiles, and throughput and latency over time
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    pub report: Option<PathBuf>,
    /// Unit of the latencies in round trips [default: from each region to its nearest other region]
    #[arg(long, value_parser = parse_duration, value_name = "TIME", help_heading = "Report")]
    pub round_trip: Option<Duration>,
    /// Plot each region's latencies to an SVG file
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    pub plot: Option<PathBuf>,
    /// Print the report as JSON
    #[arg(long, help_heading = "Report")]
    pub json: bool,
    /// No progress line
    #[arg(short, long, help_heading = "Report")]
    pub quiet: bool,
}

impl BenchOptions {
    pub(crate) fn connect_options(&self) -> ConnectOptions {
        ConnectOptions {
            url: self.url.first().cloned(),
            host: self.host.clone(),
            port: self.port,
            user: self.user.clone(),
            password: self.password.clone().or_else(|| std::env::var("PGPASSWORD").ok()),
            password_command: self.password_command.clone(),
            database: self.database.clone(),
            ca_file: self.ca_file.clone(),
            insecure: self.insecure,
            application_name: Some("quorate bench".to_owned()),
        }
    }

    /// Whether the clients and the figures are divided by region.
    pub(crate) fn verifies(&self) -> bool {
        self.verify || self.workload == WorkloadName::Bank && !self.no_verify
    }

    pub(crate) fn is_regional(&self) -> bool {
        self.workload == WorkloadName::MultiRegion || self.url.len() > 1 || !self.regions.is_empty()
    }

    /// The value of `quorate.concurrency` for each run. `None` keeps the server's default.
    pub(crate) fn modes(&self, is_quorate: bool) -> Result<Vec<Option<&'static str>>, BenchError> {
        match (self.concurrency, is_quorate) {
            (None, _) | (Some(Concurrency::Locking), false) => Ok(vec![None]),
            (Some(Concurrency::Optimistic), true) => Ok(vec![Some("optimistic")]),
            (Some(Concurrency::Locking), true) => Ok(vec![Some("locking")]),
            (Some(Concurrency::Both), true) => Ok(vec![Some("optimistic"), Some("locking")]),
            (Some(Concurrency::Optimistic | Concurrency::Both), false) => Err(BenchError::Options(
                "the server is not Quorate, and has no optimistic mode; omit --concurrency".into(),
            )),
        }
    }

    /// The flags that shape the workload's transactions, for the headings of reports.
    pub(crate) fn workload_flags(&self) -> String {
        let skew = match self.distribution {
            Distribution::Uniform => String::new(),
            Distribution::Zipf => format!(" --distribution zipf --theta {}", self.theta),
        };
        let (keys, reads) = (self.keys, format!("--read-percent {}", self.read_percent));
        let think = if self.think { " --think" } else { "" };
        let own = match self.workload {
            WorkloadName::Kv => {
                format!("--keys {keys} {reads} --value-size {}{skew} ", self.value_size)
            }
            WorkloadName::Bank => format!("--accounts {}{skew} ", self.accounts),
            WorkloadName::Tpcb => format!("--scale {} ", self.scale),
            WorkloadName::Tpcc => format!("--warehouses {}{think} ", self.warehouses),
            WorkloadName::MultiRegion => {
                format!("{reads} --foreign-percent {} ", self.foreign_percent)
            }
            WorkloadName::App => format!("--keys {keys} {reads}{skew} "),
            WorkloadName::Counter | WorkloadName::Queue => String::new(),
        };
        let timeout = self.timeout.map_or(String::new(), |time| format!(" --timeout {time:?}"));
        format!("{own}--max-tries {}{timeout}", self.max_tries)
    }

    pub(crate) fn validate(&self) -> Result<(), BenchError> {
        let reject = |message: &str| Err(BenchError::Options(message.to_owned()));
        if self.clients == 0 || self.clients > MAXIMUM_CLIENTS {
            return reject("--clients must be between 1 and 4000");
        }
        if self.duration.is_zero() {
            return reject("--duration must be greater than zero");
        }
        if self.timeout.is_some_and(|time| time.is_zero()) {
            return reject("--timeout must be greater than zero");
        }
        if !self.rates.is_empty() && self.workload == WorkloadName::Counter {
            return reject("--rates does not apply to counter");
        }
        if self.max_tries == 0 {
            return reject("--max-tries must be at least 1");
        }
        if !(self.theta > 0.0 && self.theta < 1.0) {
            return reject("--theta must be between 0 and 1");
        }
        if self.keys == 0 || self.keys > 1_000_000_000 {
            return reject("--keys must be between 1 and 1000000000");
        }
        if self.workload == WorkloadName::MultiRegion && !(2..=1_000_000).contains(&self.keys) {
            return reject("--keys per region must be between 2 and 1000000");
        }
        if self.workload == WorkloadName::App && self.keys < 2 {
            return reject("--keys must be at least 2 for app");
        }
        // An empty URL, as from an unset shell variable, would mean localhost.
        if self.url.iter().any(|url| url.trim().is_empty()) {
            return reject("a --url is empty");
        }
        if self.round_trip.is_some_and(|time| time.is_zero() || !self.is_regional()) {
            return reject("--round-trip must be above zero, and needs --regions or several --url");
        }
        if self.report.is_some() && self.action != Action::Run {
            return reject("--report applies only to a run");
        }
        for file in self.report.iter().chain(&self.plot).filter(|_| self.action == Action::Run) {
            if file.is_dir() || !file.with_file_name(".").is_dir() {
                return reject(&format!(
                    "{} is not a file in an existing directory",
                    file.display()
                ));
            }
        }
        if self.value_size > 1_000_000 {
            return reject("--value-size must be at most 1000000");
        }
        if self.accounts < 2 || self.accounts > 100_000_000 {
            return reject("--accounts must be between 2 and 100000000");
        }
        if self.balance < 0 || self.balance > 1_000_000_000 {
            return reject("--balance must be between 0 and 1000000000");
        }
        if self.scale == 0 || self.scale > 10_000 {
            return reject("--scale must be between 1 and 10000");
        }
        if self.warehouses == 0 || self.warehouses > 10_000 {
            return reject("--warehouses must be between 1 and 10000");
        }
        if self.items < 100 || self.items > FULL_ITEMS {
            return reject("--items must be between 100 and 100000");
        }
        if self.customers < 10
            || self.customers > FULL_CUSTOMERS
            || !self.customers.is_multiple_of(10)
        {
            return reject("--customers must be between 10 and 3000, and a multiple of 10");
        }
        if self.think && self.workload != WorkloadName::Tpcc {
            return reject("--think applies only to tpcc");
        }
        if self.rounds == 0 || self.rounds > 1_000 {
            return reject("--rounds must be between 1 and 1000");
        }
        if self.action == Action::Check && self.workload != WorkloadName::Tpcc {
            return reject("check applies only to tpcc; run other workloads with --verify");
        }
        if self.verify && self.workload == WorkloadName::Kv {
            return reject("--verify does not apply to kv, which has no invariant");
        }
        Ok(())
    }
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let number = text.trim_suffix("/s");
    match number.parse::<f64>() {
        Ok(rate) if rate > 0.0 && rate <= 1_000_000.0 => Ok(rate),
        _ => Err("the rate must be above 0 and at most 1000000".to_owned()),
    }
}

/// Parses a duration and rejects huge values, which would overflow when added to an `Instant`.
fn parse_duration(text: &str) -> Result<Duration, units::ParseError> {
    const MAXIMUM: Duration = Duration::from_hours(1_000_000_000);
    let duration = units::parse_duration(text)?;
    if duration <= MAXIMUM { Ok(duration) } else { Err(units::ParseError::OutOfRange) }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        options: BenchOptions,
    }

    fn parse(words: &str) -> Result<BenchOptions, clap::Error> {
        Command::try_parse_from(["bench"].into_iter().chain(words.split_whitespace()))
            .map(|command| command.options)
    }

    #[test]
    fn clap_definition_is_valid() {
        use clap::CommandFactory;
        Command::command().debug_assert();
    }

    #[test]
    fn bench_action_defaults_to_run() {
        let options = parse("bank").expect("valid");
        assert_eq!((options.workload, options.action), (WorkloadName::Bank, Action::Run));
        let options = parse("kv init --keys 5").expect("valid");
        assert_eq!((options.action, options.keys), (Action::Init, 5));
        assert!(parse("ycsb").is_err() && parse("kv --read-percent 101").is_err());
    }

    #[test]
    fn durations_and_rates_are_parsed() {
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_duration("1.5m"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("7"), Ok(Duration::from_secs(7)));
        for bad in ["", "s", "-1s", "1e19", "x"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_rate("250/s"), Ok(250.0));
        assert!(parse_rate("0").is_err() && parse_rate("NaN").is_err());
    }

    #[test]
    fn invalid_options_are_rejected() {
        for words in [
            "kv --verify",
            "bank --clients 0",
            "bank --accounts 1",
            "kv --theta 1",
            "kv -T 0s",
            "kv --timeout 0s",
            "counter --rates 1,2",
            "bank check",
            "kv --think",
            "tpcc --warehouses 0",
            "tpcc --customers 25",
            "counter --rounds 0",
            "kv --plot no/such/x.svg",
            "kv --report .",
            "kv init --report x.html",
            "kv --round-trip 30ms",
            "kv --regions all --round-trip 0s",
            "app --keys 1",
            "kv --url=",
            "multi-region --keys 1",
        ] {
            let options = parse(words).expect("parses");
            assert!(matches!(options.validate(), Err(BenchError::Options(_))), "{words}");
        }
        assert!(parse("bank --verify --rate 100/s").expect("parses").validate().is_ok());
        let verifies = |words| parse(words).expect("parses").verifies();
        assert_eq!(["bank", "bank --no-verify", "tpcb"].map(verifies), [true, false, false]);
        let tpcc = parse("tpcc --warehouses 10 --clients 16 --duration 120 --init --verify --json");
        let tpcc = tpcc.expect("parses");
        assert!(tpcc.validate().is_ok() && tpcc.init && tpcc.verify);
        assert_eq!(tpcc.duration, Duration::from_mins(2));
        assert!(parse("tpcc --think --rate 5").is_err());
    }
}
