//! The multi-region workload: each region's clients connect to a local node and mostly use that
//! region's rows.
//!
//! All rows are in one table. A write moves an amount between two rows of one region and increments
//! `changes` in both, in one statement. So each region's amounts sum to zero, and `changes` sums to
//! twice the number of writes. `--foreign-percent` of the transactions use another region's rows.
//!
//! If the cluster has home regions, each region's rows are homed there.
//!
//! The regions run concurrently, each in its own [driver](crate::driver) with an equal share of
//! `--rate`.

use std::io::Write;

use rand::Rng;
use rand::rngs::StdRng;
use serde::Serialize;
use tokio_postgres::{Client, Statement};

use crate::driver::{RunCounts, drive, open_with_retries};
use crate::error::{BenchError, while_doing};
use crate::options::BenchOptions;
use crate::report::{Latency, Report};
use crate::workload::{AttemptError, Plan, Workload, at_commit, before_commit};

pub(crate) const TABLES: &[&str] = &["bench_regions"];

pub(crate) const DEFINITIONS: &[&str] = &["create table bench_regions (region int, id int, \
     amount bigint not null default 0, changes bigint not null default 0, primary key (region, id))"];

pub(crate) const STATEMENTS: &[&str] = &[
    "select amount from bench_regions where region = $1 and id = $2",
    "update bench_regions set amount = amount + case id when $2 then $4::bigint else -($4::bigint) end, \
     changes = changes + 1 where region = $1 and id in ($2, $3)",
];

/// The workload of one region's clients.
#[derive(Clone, Debug)]
pub(crate) struct Regions {
    pub(crate) own: i32,
    pub(crate) count: i32,
    /// The number of rows per region.
    pub(crate) rows: i32,
    read_percent: u8,
    foreign_percent: u8,
}

impl Regions {
    pub(crate) fn new(options: &BenchOptions, own: usize, count: usize) -> Self {
        let number = |value: usize| i32::try_from(value).unwrap_or(i32::MAX);
        Self {
            own: number(own),
            count: number(count),
            rows: i32::try_from(options.keys).unwrap_or(i32::MAX),
            read_percent: options.read_percent,
            foreign_percent: options.foreign_percent,
        }
    }

    pub(crate) fn plan(&self, random: &mut StdRng) -> Plan {
        let is_foreign = self.count > 1 && random.random_range(0..100) < self.foreign_percent;
        let region = match is_foreign {
            true => (self.own + random.random_range(1..self.count)) % self.count,
            false => self.own,
        };
        let id = random.random_range(0..self.rows);
        if random.random_range(0..100) < self.read_percent {
            return Plan::RegionRead { region, id, is_home: !is_foreign };
        }
        let other = (id + random.random_range(1..self.rows)) % self.rows;
        Plan::RegionWrite { region, from: other, to: id, amount: 1, is_home: !is_foreign }
    }

    pub(crate) fn row_count(&self) -> u64 {
        u64::from(self.count.unsigned_abs()) * u64::from(self.rows.unsigned_abs())
    }

    /// An INSERT for the rows `from..to`, numbered consecutively across all regions.
    pub(crate) fn insert(&self, from: u64, to: u64) -> String {
        let rows = u64::from(self.rows.unsigned_abs());
        let values: Vec<String> =
            (from..to).map(|row| format!("({},{})", row / rows, row % rows)).collect();
        format!("insert into bench_regions (region, id) values {}", values.join(","))
    }
}

pub(crate) async fn read(
    client: &Client,
    prepared: &[Statement],
    region: i32,
    id: i32,
) -> Result<(), AttemptError> {
    client.query_one(&prepared[0], &[&region, &id]).await.map_err(before_commit)?;
    Ok(())
}

pub(crate) async fn transfer(
    client: &Client,
    prepared: &[Statement],
    region: i32,
    (from, to): (i32, i32),
    amount: i64,
) -> Result<(), AttemptError> {
    // The statement autocommits, so a lost connection leaves its outcome unknown.
    client.execute(&prepared[1], &[&region, &to, &from, &amount]).await.map_err(at_commit)?;
    Ok(())
}

/// The results of one region's clients.
#[derive(Clone, Debug, Serialize)]
pub struct RegionReport {
    pub region: String,
    #[serde(flatten)]
    pub report: Report,
}

/// The results of all regions.
#[derive(Clone, Debug, Serialize)]
pub struct RegionsReport {
    pub workload: &'static str,
    pub regions: Vec<RegionReport>,
    pub checks: u64,
    pub violations: Vec<String>,
}

/// The name and connection options of each region.
type RegionTargets = Vec<(String, BenchOptions)>;

/// Finds the server to connect to in each region. If several URLs are given, each stands for one
/// region. Otherwise the first node of each of the cluster's regions is used.
async fn targets(options: &BenchOptions) -> Result<RegionTargets, BenchError> {
    if options.url.len() > 1 {
        let mut targets = RegionTargets::new();
        for url in &options.url {
            let at = BenchOptions { url: vec![url.clone()], quiet: true, ..options.clone() };
            let session = open_with_retries(&at).await?;
            let nodes = nodes(&session.client).await?;
            let own = nodes.iter().find(|(_, address)| *address == session.address);
            let name = own.map_or_else(|| session.address.clone(), |(region, _)| region.clone());
            targets.push((unique_name(&targets, name, &session.address), at));
        }
        return Ok(targets);
    }
    let session = open_with_retries(options).await?;
    let mut targets = RegionTargets::new();
    for (region, address) in nodes(&session.client).await? {
        if targets.iter().all(|(known, _)| *known != region) {
            targets.push((region, with_address(options, &address)));
        }
    }
    if targets.is_empty() {
        targets.push((session.address.clone(), with_address(options, &session.address)));
    }
    Ok(targets)
}

/// Returns a copy of `options` that connects to `address` and has `quiet` set.
fn with_address(options: &BenchOptions, address: &str) -> BenchOptions {
    let mut moved = BenchOptions { quiet: true, ..options.clone() };
    if let Some(url) = moved.url.first_mut() {
        *url = url_at(url, address);
    } else if let Some((host, port)) = address.rsplit_once(':') {
        moved.host = Some(host.trim_matches(['[', ']']).to_owned());
        moved.port = port.parse().ok();
    }
    moved
}

fn url_at(url: &str, address: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    match authority.rsplit_once('@') {
        Some((user, _)) => format!("{scheme}://{user}@{address}{path}"),
        None => format!("{scheme}://{address}{path}"),
    }
}

/// Returns `name`, with `address` appended if one of `targets` already has that name.
fn unique_name(targets: &RegionTargets, name: String, address: &str) -> String {
    match targets.iter().any(|(known, _)| *known == name) {
        true => format!("{name} {address}"),
        false => name,
    }
}

/// The region and address of each node. Empty on a server without `sys.nodes`, such as PostgreSQL.
async fn nodes(client: &Client) -> Result<Vec<(String, String)>, BenchError> {
    const QUERY: &str = "select coalesce(nullif(substring(locality from 'region=([^,]*)'), ''), \
         address), address from sys.nodes order by node_id";
    match client.query(QUERY, &[]).await {
        Ok(rows) => rows
            .iter()
            .map(|row| Ok((row.try_get(0)?, row.try_get(1)?)))
            .collect::<Result<_, tokio_postgres::Error>>()
            .map_err(while_doing("reading sys.nodes")),
        Err(error) if error.code().is_some() => Ok(Vec::new()),
        Err(error) => Err(while_doing("reading sys.nodes")(error)),
    }
}

/// The DDL for the workload's table. If each of the benchmark's regions is the home region of a
/// shard, the table gets one partition per region. Each partition is placed on its region's shard.
pub(crate) async fn definitions(options: &BenchOptions) -> Result<Vec<String>, BenchError> {
    let whole = DEFINITIONS.iter().map(|text| (*text).to_owned());
    let targets = targets(options).await?;
    let session = open_with_retries(options).await?;
    let query = "select home_region from sys.shards where home_region is not null";
    let homes: Vec<String> = match session.client.query(query, &[]).await {
        Ok(rows) => rows.iter().filter_map(|row| row.try_get(0).ok()).collect(),
        // The server has no such view or column: it is PostgreSQL, or a Quorate release without
        // home regions.
        Err(error) if error.code().is_some() => Vec::new(),
        Err(error) => return Err(while_doing("reading sys.shards")(error)),
    };
    if !targets.iter().all(|(region, _)| homes.contains(region)) {
        return Ok(whole.collect());
    }
    let partition = |(number, (region, _)): (usize, &(String, BenchOptions))| {
        format!(
            "create table bench_regions_{number} partition of bench_regions for values in ({number}) \
             with (home_region = '{region}')"
        )
    };
    let partitions = targets.iter().enumerate().map(partition);
    Ok(whole.map(|text| text + " partition by list (region)").chain(partitions).collect())
}

/// The number of regions to load rows for.
pub(crate) async fn count(options: &BenchOptions) -> Result<usize, BenchError> {
    Ok(targets(options).await?.len())
}

/// Runs all regions concurrently, then verifies the sums.
pub(crate) async fn run(options: &BenchOptions) -> Result<RegionsReport, BenchError> {
    let targets = targets(options).await?;
    let count = targets.len();
    let session = open_with_retries(options).await?;
    let before = totals(&session.client).await?;
    if before.len() < count {
        return Err(BenchError::NotInitialized(format!(
            "found rows for {} regions, expected {count}; reload with: quorate bench \
             multi-region init",
            before.len()
        )));
    }
    // Use the number of rows per region that were actually loaded, and ignore `--keys`.
    let rows = before.iter().map(|one| one.rows).min().unwrap_or_default();
    let runs = targets.into_iter().enumerate().map(|(own, (region, mut at))| async move {
        at.keys = rows;
        at.rate = at.rate.map(|rate| rate / count as f64);
        let workload = Workload::Regions(Regions::new(&at, own, count));
        let (report, counts) = drive(&at, &workload).await?;
        Ok::<_, BenchError>((RegionReport { region, report }, counts))
    });
    let ended = futures::future::try_join_all(runs).await?;
    let mut counts = RunCounts::default();
    let mut regions = Vec::new();
    for (report, one) in ended {
        counts.changed += one.changed;
        counts.unknown += one.unknown;
        regions.push(report);
    }
    let session = open_with_retries(options).await?;
    let after = totals(&session.client).await?;
    Ok(RegionsReport {
        workload: "multi-region",
        regions,
        checks: 1 + after.len() as u64,
        violations: check(&before, &after, counts),
    })
}

/// The sums over one region's rows.
#[derive(Clone, Copy, Debug)]
struct Total {
    region: i32,
    amount: i64,
    changes: i64,
    rows: u64,
}

async fn totals(client: &Client) -> Result<Vec<Total>, BenchError> {
    const QUERY: &str = "select region, sum(amount)::bigint, sum(changes)::bigint, count(*) \
         from bench_regions group by region order by region";
    let doing = while_doing("reading the sums");
    let rows = client.query(QUERY, &[]).await.map_err(doing)?;
    let totals = rows.iter().map(|row| {
        Ok(Total {
            region: row.try_get(0)?,
            amount: row.try_get(1)?,
            changes: row.try_get(2)?,
            rows: row.try_get::<_, i64>(3)?.unsigned_abs(),
        })
    });
    totals.collect::<Result<_, tokio_postgres::Error>>().map_err(doing)
}

/// Returns the violations of the workload's two invariants: each region's amounts sum to zero, and
/// every acknowledged write has changed two rows.
fn check(before: &[Total], after: &[Total], counts: RunCounts) -> Vec<String> {
    let mut violations = Vec::new();
    for Total { region, amount, .. } in after.iter().filter(|one| one.amount != 0) {
        violations.push(format!("the amounts of region {region} add up to {amount}, not to 0"));
    }
    let changes = |totals: &[Total]| totals.iter().map(|one| one.changes).sum::<i64>();
    let found = changes(after) - changes(before);
    let least = 2 * counts.changed.cast_signed();
    let most = least + 2 * counts.unknown.cast_signed();
    if !(least..=most).contains(&found) {
        violations.push(format!(
            "found {found} row changes; with {} acknowledged and {} unknown writes, expected {least} to {most}",
            counts.changed, counts.unknown
        ));
    }
    violations
}

impl RegionsReport {
    pub(crate) fn text(&self) -> String {
        let mut lines = vec![format!(
            "{:22} {:12} {:>8} {:>8} {:>8} {:>8} {:>8} {:>8}",
            "region", "latency ms", "count", "p50", "p90", "p99", "p99.9", "max"
        )];
        for RegionReport { region, report } in &self.regions {
            for (operation, latency) in &report.latencies {
                lines.push(row(region, operation, latency));
            }
        }
        lines.push(String::new());
        for RegionReport { region, report } in &self.regions {
            let tries = (report.committed + report.conflicts).max(1) as f64;
            lines.push(format!(
                "{region:22} {:.1}/s, {:.2} % of attempts conflicted, {} retries, {} gave up, \
                 {} unknown, {} not started",
                report.committed_per_second,
                100.0 * report.conflicts as f64 / tries,
                report.retries,
                report.gave_up,
                report.unknown_outcomes,
                report.not_begun
            ));
            for (code, number) in &report.errors_by_sqlstate {
                lines.push(format!("{region:22} error {code}: {number}"));
            }
        }
        let verdict = if self.violations.is_empty() { "all checks passed" } else { "VIOLATED" };
        lines.push(format!("\n{verdict} ({} checks)", self.checks));
        lines.extend(self.violations.iter().map(|violation| format!("  {violation}")));
        lines.join("\n") + "\n"
    }

    /// Writes the latency plot to a file.
    pub(crate) fn plot(
        &self,
        file: &std::path::Path,
        options: &BenchOptions,
    ) -> Result<(), BenchError> {
        let picture = crate::plot::draw(self, options);
        let mut written = std::fs::File::create(file).map_err(BenchError::Output)?;
        written.write_all(picture.as_bytes()).map_err(BenchError::Output)
    }
}

fn row(region: &str, operation: &str, latency: &Latency) -> String {
    format!(
        "{region:22} {operation:12} {:>8} {:>8.2} {:>8.2} {:>8.2} {:>8.2} {:>8.2}",
        latency.count,
        latency.p50_ms,
        latency.p90_ms,
        latency.p99_ms,
        latency.p999_ms,
        latency.maximum_ms
    )
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn multi_region_workload_uses_other_regions_rows_at_the_given_percentage() {
        let regions = Regions { own: 1, count: 3, rows: 10, read_percent: 50, foreign_percent: 20 };
        let mut random = StdRng::seed_from_u64(1);
        let mut foreign = 0;
        for _ in 0..10_000 {
            let (region, is_home) = match regions.plan(&mut random) {
                Plan::RegionRead { region, is_home, .. } => (region, is_home),
                Plan::RegionWrite { region, from, to, is_home, .. } => {
                    assert_ne!(from, to);
                    (region, is_home)
                }
                other => panic!("{other:?}"),
            };
            assert!((0..3).contains(&region) && is_home == (region == 1));
            foreign += usize::from(!is_home);
        }
        assert!((1_800..2_200).contains(&foreign), "{foreign}");
    }

    #[test]
    fn changing_the_host_and_port_preserves_the_rest_of_a_url() {
        let url = "postgresql://admin:p%40ss@127.0.0.1:5432/postgres?sslmode=require";
        let moved = "postgresql://admin:p%40ss@[::1]:7/postgres?sslmode=require";
        assert_eq!(url_at(url, "[::1]:7"), moved);
        assert_eq!(url_at("postgresql://a:1", "b:2"), "postgresql://b:2");
    }

    #[test]
    fn multi_region_check_reports_lost_and_partial_writes() {
        let counts = RunCounts { committed: 9, changed: 2, unknown: 1 };
        let totals = |amount, first, second| {
            let total = |region, amount, changes| Total { region, amount, changes, rows: 5 };
            [total(0, amount, first), total(1, 0, second)]
        };
        let found = |amount, first, second| {
            check(&totals(0, 10, 10), &totals(amount, first, second), counts).len()
        };
        assert_eq!(
            (found(0, 12, 12), found(0, 14, 12)),
            (0, 0),
            "an unknown write may have committed"
        );
        assert_eq!((found(0, 12, 10), found(1, 12, 12)), (1, 1));
    }
}
