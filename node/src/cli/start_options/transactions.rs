//! The options of `quorate start` for transactions.

use std::time::Duration;

use clap::builder::ArgPredicate::IsPresent;
use clap::{Args, ValueEnum};
use units::{parse_size, time_between};

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Concurrency {
    /// Snapshot isolation; conflicts fail at COMMIT with 40001.
    Optimistic,
    /// As PostgreSQL: READ COMMITTED, and writers wait for locks.
    Locking,
}

impl Concurrency {
    /// The name and value of the session setting that selects this concurrency mode.
    pub fn setting(self) -> (String, String) {
        let value = match self {
            Concurrency::Optimistic => "optimistic",
            Concurrency::Locking => "locking",
        };
        ("quorate.concurrency".to_owned(), value.to_owned())
    }
}

#[derive(Clone, Debug, Args)]
pub struct TransactionOptions {
    /// The default of quorate.concurrency for this node's sessions. Use locking for applications
    /// without retry loops.
    #[arg(
        long,
        env = "QUORATE_CONCURRENCY",
        default_value = "optimistic",
        ignore_case = true,
        value_name = "MODE",
        help_heading = "Transactions"
    )]
    pub concurrency: Concurrency,
    /// Maximum age of a transaction; an older one fails (54000). Reachable nodes keep the row
    /// versions that an open transaction may read.
    #[arg(long, env = "QUORATE_MAX_TRANSACTION_AGE", default_value = "24h", value_parser = time_between("1s", "30d"), value_name = "TIME", help_heading = "Transactions")]
    pub max_transaction_age: Duration,
    /// Maximum size of the writes that a transaction buffers; a larger transaction fails (54000).
    #[arg(long, env = "QUORATE_MAX_TRANSACTION_SIZE", default_value = "64GiB", value_parser = parse_size, value_name = "SIZE", help_heading = "Transactions")]
    pub max_transaction_size: u64,
    /// Memory a transaction may use for its writes before they spill to disk, at most 64MiB.
    #[arg(long, env = "QUORATE_TRANSACTION_MEMORY", default_value = "64MiB", value_parser = parse_memory, value_name = "SIZE", help_heading = "Transactions")]
    pub transaction_memory: u64,
    /// How long old row versions stay readable without a snapshot that pins them, for AS OF SYSTEM
    /// TIME.
    #[arg(long, env = "QUORATE_VERSION_RETENTION", default_value = "330s", value_parser = time_between("1s", "30d"), value_name = "TIME", help_heading = "Transactions")]
    pub version_retention: Duration,
    /// How long a session that has died or hangs keeps its row and table locks, 3s to 30min. Advisory
    /// locks last twice as long, a large COMMIT six times, and idle DDL at most 15s.
    #[arg(long, env = "QUORATE_LEASE", default_value = "5s", default_value_if("tiny_thresholds", IsPresent, None), value_parser = time_between("3s", "30min"), value_name = "TIME", help_heading = "Transactions")]
    lease: Option<Duration>,
}

/// `lease` is `None` only with `--tiny-thresholds`, which makes each lease as short as it can be.
impl TransactionOptions {
    pub fn large_commit_lease(&self) -> Duration {
        self.lease.map_or(Duration::from_secs(3), |lease| lease * 6)
    }

    pub fn lock_lease(&self) -> Duration {
        self.lease.unwrap_or(Duration::from_secs(3))
    }

    pub fn ddl_lease(&self) -> Duration {
        self.lease.map_or(Duration::from_secs(2), |lease| lease.min(Duration::from_secs(15)))
    }

    pub fn advisory_lock_lease(&self) -> Duration {
        self.lease.map_or(Duration::from_secs(5), |lease| lease * 2)
    }
}

/// Parses `--transaction-memory`. The limit is 64 MiB, because the writes that have not spilled to
/// disk must fit one journal entry.
fn parse_memory(text: &str) -> Result<u64, String> {
    let size = parse_size(text).map_err(|error| error.to_string())?;
    (1 << 10..=64 << 20)
        .contains(&size)
        .then_some(size)
        .ok_or_else(|| "expected 1KiB to 64MiB".to_owned())
}
