//! The table that measurements write and read, and the search for keys on a given shard.
//!
//! Stripes of adjacent keys are hashed to shards. The mapping is observed rather than computed: a
//! row of the stripe is written, and the nodes' metrics show which shard committed it.

use std::ops::Range;
use std::time::{Duration, Instant};

use tests::Server;
use tests::connect::try_connect;
use tests::server::http_get;
use tokio_postgres::{Client, Statement};

use super::Result;
use super::nodes::Cluster;
use super::report::millis_since;

/// The number of consecutive integer keys in a stripe, a block of keys that all belong to the same
/// shard.
pub const STRIPE_KEYS: i64 = 4_096;
/// The number of stripes (blocks of adjacent keys) that [`Table::stripes`] tries. It does not write
/// to later stripes, so other workloads may use their keys.
pub const STRIPES_TRIED: i64 = 100;
/// To find out which shard a key belongs to, the benchmark commits this many writes to the key, and
/// then checks the shards' commit counters. The number must be large enough to stand out from the
/// nodes' background commits.
const PROBE_COMMITS: u64 = 3;
/// A cluster that does not respond within this time counts as broken.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(30);

/// Runs `work` with a timeout: its `expected` duration plus [`ANSWER_LIMIT`].
pub async fn bounded<T>(expected: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let done = tokio::time::timeout(expected + ANSWER_LIMIT, work).await;
    done.map_err(|_| format!("no answer in {ANSWER_LIMIT:?}"))?
}

/// The operation that the benchmark times. Each one accesses a single row through a prepared
/// statement.
#[derive(Clone, Copy)]
pub enum Operation {
    /// The COMMIT after BEGIN and UPDATE.
    Commit,
    /// An UPDATE in autocommit mode.
    Update,
    Read,
}

/// One client's connection to a table `(id, n)`.
pub struct Table {
    pub client: Client,
    fill: Statement,
    update: Statement,
    read: Statement,
}

impl Table {
    pub async fn create(node: &Server, name: &str, home: Option<&str>) -> Result<Table> {
        let with = home.map(|home| format!("with (home_region = '{home}')")).unwrap_or_default();
        let sql = format!("create table {name} (id bigint primary key, n int not null) {with}");
        try_connect(node).await?.batch_execute(&sql).await?;
        Table::open(node, name).await
    }

    pub async fn open(node: &Server, name: &str) -> Result<Table> {
        let client = try_connect(node).await?;
        let fill = format!(
            "insert into {name} select id, 0 from generate_series($1::bigint, $2::bigint) id
             on conflict (id) do update set n = 0"
        );
        Ok(Table {
            fill: client.prepare(&fill).await?,
            update: client.prepare(&format!("update {name} set n = n + 1 where id = $1")).await?,
            read: client.prepare(&format!("select n from {name} where id = $1")).await?,
            client,
        })
    }

    /// Upserts these rows with `n` = 0.
    pub async fn fill(&self, keys: Range<i64>) -> Result<()> {
        self.client.execute(&self.fill, &[&keys.start, &(keys.end - 1)]).await?;
        Ok(())
    }

    pub async fn has(&self, key: i64) -> Result<bool> {
        Ok(self.client.execute(&self.read, &[&key]).await? == 1)
    }

    /// Cycles through the keys for `length`, and returns each operation's latency in milliseconds.
    /// Any error ends the run.
    pub async fn repeat(
        &self,
        operation: Operation,
        keys: Range<i64>,
        pause: Duration,
        length: Duration,
    ) -> Result<Vec<f64>> {
        let (end, mut millis) = (Instant::now() + length, Vec::new());
        let work = async {
            for key in keys.cycle().take_while(|_| Instant::now() < end) {
                millis.push(self.time(operation, key).await?);
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
            }
            Ok(millis)
        };
        bounded(length, work).await
    }

    async fn time(&self, operation: Operation, key: i64) -> Result<f64> {
        let mut begun = Instant::now();
        let rows = match operation {
            Operation::Read => self.client.execute(&self.read, &[&key]).await?,
            Operation::Update => self.client.execute(&self.update, &[&key]).await?,
            Operation::Commit => {
                self.client.batch_execute("begin").await?;
                let rows = self.client.execute(&self.update, &[&key]).await?;
                begun = Instant::now();
                self.client.batch_execute("commit").await?;
                rows
            }
        };
        if rows == 1 { Ok(millis_since(begun)) } else { Err(format!("row {key} is lost").into()) }
    }

    /// Returns one key for each shard: the first key of a stripe (a block of adjacent keys) that
    /// belongs to the shard. No other client may be writing, and the cluster must have no home
    /// regions.
    pub async fn stripes(&self, cluster: &Cluster) -> Result<Vec<i64>> {
        let mut found = vec![None; cluster.stable_leaders().await?.len()];
        for key in (0..STRIPES_TRIED).map(|stripe| stripe * STRIPE_KEYS) {
            let before = metrics(cluster)?;
            for _ in 0..PROBE_COMMITS {
                self.fill(key..key + 1).await?;
            }
            let after = metrics(cluster)?;
            let rose =
                |&shard: &_| commits(&after, shard) >= commits(&before, shard) + PROBE_COMMITS;
            if let [shard] = (0..found.len()).filter(rose).collect::<Vec<usize>>()[..] {
                found[shard] = Some(key);
            }
            if let Some(all) = found.iter().copied().collect() {
                return Ok(all);
            }
        }
        Err(format!("not every shard has one of {STRIPES_TRIED} stripes: {found:?}").into())
    }
}

fn metrics(cluster: &Cluster) -> Result<String> {
    cluster.serving().map(|node| Ok(http_get(node.http_address(), "/metrics")?.1)).collect()
}

fn commits(metrics: &str, shard: usize) -> u64 {
    let name = format!("quorate_adjudicator_commits_total{{shard=\"{shard}\"}} ");
    metrics.lines().filter_map(|line| line.strip_prefix(&name)?.parse::<u64>().ok()).sum()
}
