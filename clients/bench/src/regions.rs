//! The multi-region workload: each region's clients connect to a local node and mostly use that
//! region's rows.
//!
//! All rows are in one table. A write moves an amount between two rows of one region and increments
//! `changes` in both, in one statement. So each region's amounts sum to zero, and `changes` sums to
//! twice the number of writes. `--foreign-percent` of the transactions use another region's rows.
//!
//! If the cluster has home regions, each region's rows are homed there.

use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::{Client, Statement};

use crate::checks::Tally;
use crate::error::{BenchError, while_doing};
use crate::options::BenchOptions;
use crate::sites::read_sys_view;
use crate::workload::{AttemptError, Plan, at_commit, before_commit};

pub(crate) const TABLES: &[&str] = &["bench_regions"];

pub(crate) const DEFINITIONS: &[&str] = &["create table bench_regions (region int, id int, \
     amount bigint not null default 0, changes bigint not null default 0, primary key (region, id))"];

pub(crate) const STATEMENTS: &[&str] = &[
    "select amount from bench_regions where region = $1 and id = $2",
    "update bench_regions set amount = amount + case id when $2 then $4::bigint else -($4::bigint) end, \
     changes = changes + 1 where region = $1 and id in ($2, $3)",
];

pub(crate) const TALLIES: &[Tally] = &[Tally {
    name: "the number of row changes",
    query: "select coalesce(sum(changes), 0)::bigint from bench_regions",
    operations: &["write home", "write foreign"],
    step: 2,
}];

pub(crate) const INVARIANTS: &str = "select 'the amounts of region ' || region || ' add up to ' \
     || nullif(sum(amount), 0) || ', not to 0' from bench_regions group by region order by region";

#[derive(Clone, Debug)]
pub(crate) struct Regions {
    pub(crate) count: i32,
    /// The number of rows per region.
    pub(crate) rows: i32,
    read_percent: u8,
    foreign_percent: u8,
}

impl Regions {
    pub(crate) fn new(options: &BenchOptions, count: usize) -> Self {
        Self {
            count: i32::try_from(count).unwrap_or(i32::MAX),
            rows: i32::try_from(options.keys).unwrap_or(i32::MAX),
            read_percent: options.read_percent,
            foreign_percent: options.foreign_percent,
        }
    }

    /// Uses the number of rows per region that were loaded, whatever `--keys` says.
    pub(crate) async fn with_loaded_scale(&self, client: &Client) -> Result<Self, BenchError> {
        const QUERY: &str = "select count(*)::int, coalesce(min(size), 0)::int \
             from (select count(*) as size from bench_regions group by region) sizes";
        let row = client.query_one(QUERY, &[]).await.map_err(while_doing("reading the scale"))?;
        let (loaded, rows): (i32, i32) = (row.get(0), row.get(1));
        if loaded < self.count || rows < 2 {
            return Err(BenchError::NotInitialized(format!(
                "found rows for {loaded} regions, expected {}; reload with: quorate bench \
                 multi-region init",
                self.count
            )));
        }
        Ok(Self { rows, ..*self })
    }

    pub(crate) fn plan(&self, random: &mut StdRng, client: usize) -> Plan {
        let own = i32::try_from(client).expect("the number of clients is limited") % self.count;
        let is_foreign = self.count > 1 && random.random_range(0..100) < self.foreign_percent;
        let region = match is_foreign {
            true => (own + random.random_range(1..self.count)) % self.count,
            false => own,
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

/// The DDL for the workload's table. If each of the benchmark's regions is the home region of a
/// shard, the table gets one partition per region. Each partition is placed on its region's shard.
pub(crate) async fn definitions(
    client: &Client,
    regions: &[String],
) -> Result<Vec<String>, BenchError> {
    let whole = DEFINITIONS.iter().map(|text| (*text).to_owned());
    let query = "select home_region from sys.shards where home_region is not null";
    let rows = read_sys_view(client, query).await.map_err(while_doing("reading sys.shards"))?;
    let homes: Vec<String> = rows.iter().filter_map(|row| row.try_get(0).ok()).collect();
    if !regions.iter().all(|region| homes.contains(region)) {
        return Ok(whole.collect());
    }
    let partition = |(number, region): (usize, &String)| {
        let region = region.replace('\'', "''");
        format!(
            "create table bench_regions_{number} partition of bench_regions for values in ({number}) \
             with (home_region = '{region}')"
        )
    };
    let partitions = regions.iter().enumerate().map(partition);
    Ok(whole.map(|text| text + " partition by list (region)").chain(partitions).collect())
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn multi_region_workload_uses_other_regions_rows_at_the_given_percentage() {
        let regions = Regions { count: 3, rows: 10, read_percent: 50, foreign_percent: 20 };
        let mut random = StdRng::seed_from_u64(1);
        let mut foreign = 0;
        for _ in 0..10_000 {
            let (region, is_home) = match regions.plan(&mut random, 4) {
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
}
