//! Automatic ANALYZE, as in PostgreSQL's autovacuum.
//!
//! Every ten seconds, the node analyzes each table whose number of changed rows exceeds
//! `autovacuum_analyze_threshold + autovacuum_analyze_scale_factor * rows`. The node counts only
//! the changes of its own commits. The job conflicts with no transaction and uses at most a fifth
//! of a core. A restart loses the counts, so the job also analyzes any large table that has no
//! statistics. It visits only the tables that were written, created or altered.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use catalog::{Catalog, Relation};
use executor::large_values::LargeValues;
use protocol::storage::{Direction, ScanRequest};
use protocol::{TableId, Timestamp};
use rustix::time::{ClockId, clock_gettime};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::services::{Services, statistics_cache};
use crate::statistics::analyzed::Cause;
use crate::statistics::changes::Follower;
use crate::statistics::sample::{self, Sampler};
use crate::{errors, settings};

/// Sampling works for this long, then sleeps `REST_FACTOR` times the CPU time that it used. Waits for
/// the disk do not count: the job's snapshot delays garbage collection, and the older it gets, the more
/// old versions the job must load.
const TIME_SLICE: Duration = Duration::from_millis(20);
const REST_FACTOR: u32 = 4;
/// Automatic ANALYZE skips a table that any node has analyzed within this interval.
const MINIMUM_INTERVAL_MICROSECONDS: i64 = 30_000_000;
/// In one round, the automatic ANALYZE job checks the size of at most this many relations, the newest
/// first.
const SIZE_CHECKS_PER_ROUND: usize = 100;
/// The automatic ANALYZE job deletes the statistics of dropped relations every `CLEANUP_ROUNDS`
/// rounds.
const CLEANUP_ROUNDS: u64 = 60;

/// Starts the background task that runs ANALYZE automatically. It runs until `services` is dropped.
pub fn start(services: &Arc<Services>) {
    let weak: Weak<Services> = Arc::downgrade(services);
    services.spawn_job(async move {
        let mut job = Job::default();
        loop {
            tokio::time::sleep(statistics_cache::AGE).await;
            let Some(services) = weak.upgrade() else { return };
            if let Err(error) = job.round(&services).await {
                tracing::warn!(%error, "automatic analyze failed");
            }
        }
    });
}

#[derive(Default)]
struct Job {
    /// Rounds are skipped while this is the latest change in storage. That holds after a failed
    /// round too, so that a node that cannot commit does not sample a table again and again.
    idle_at: Option<Timestamp>,
    rounds: u64,
    /// The relations that may have enough changed rows.
    written: BTreeSet<Oid>,
    /// The relations that may be large and have no statistics.
    unchecked: BTreeSet<Oid>,
    /// The relations that are in no catalog, and may have statistics.
    missing: BTreeSet<Oid>,
}

impl Job {
    async fn round(&mut self, services: &Arc<Services>) -> SqlResult<()> {
        self.follow_changes(services)?;
        if self.rounds.is_multiple_of(CLEANUP_ROUNDS) {
            services.with_relations(|all| self.missing.retain(|oid| all.by_oid(*oid).is_none()))?;
            match services.statistics.remove(services, &self.missing).await {
                Ok(kept) => self.missing = kept,
                Err(error) => tracing::warn!(%error, "could not delete unused statistics"),
            }
        }
        self.rounds += 1;
        let changed = services.storage.changed_at();
        if self.idle_at == Some(changed)
            || services.node.is_standby()
            || configured(services, "autovacuum") == "off"
        {
            return Ok(());
        }
        self.idle_at = Some(changed);
        let unchecked = self.unchecked.iter().rev().take(SIZE_CHECKS_PER_ROUND);
        for oid in BTreeSet::from_iter(self.written.iter().chain(unchecked).copied()) {
            let must_wait = visit(services, oid, self.unchecked.contains(&oid)).await?;
            self.unchecked.remove(&oid);
            if !must_wait {
                self.written.remove(&oid);
            }
        }
        if !self.written.is_empty() || !self.unchecked.is_empty() {
            // These tables need a later round, even if no commit follows.
            self.idle_at = None;
        }
        Ok(())
    }

    /// Notes the tables whose rows, definitions or statistics have changed since the last round.
    fn follow_changes(&mut self, services: &Services) -> SqlResult<()> {
        let monitor = &services.shared.monitor;
        let analyzed = match services.statistics.compare(services)? {
            Some(changed) => changed,
            None => statistics_cache::analyzed_relations(services)?,
        };
        services.with_relations(|all| {
            for (oid, old_table) in std::mem::take(&mut all.changed_relations) {
                if let Some(table) = old_table.filter(|table| all.by_table(*table).is_none()) {
                    monitor.forget_changed_rows(table, u64::MAX);
                }
                match all.by_oid(oid) {
                    Some(relation) if relation.is_analyzed_automatically => {
                        self.unchecked.insert(oid);
                        self.written
                            .extend((monitor.changed_rows(relation.table) > 0).then_some(oid));
                    }
                    Some(_) => {}
                    None => {
                        self.written.remove(&oid);
                        self.unchecked.remove(&oid);
                        self.missing.insert(oid);
                    }
                }
            }
            let written = monitor.take_written_tables(Follower::Analyze).into_iter();
            self.written.extend(written.filter_map(|table| Some(all.by_table(table)?.oid)));
            for oid in analyzed {
                // New statistics lower or raise the number of changes that a table needs.
                match all.by_oid(oid).map(|relation| monitor.changed_rows(relation.table)) {
                    Some(changes) => self.written.extend((changes > 0).then_some(oid)),
                    None => self.missing.extend([oid]),
                }
            }
        })
    }
}

/// Analyzes the relation if it is due. Returns whether it is outdated, but was analyzed too recently.
async fn visit(services: &Arc<Services>, oid: Oid, checks_size: bool) -> SqlResult<bool> {
    let found = services.with_relations(|all| all.by_oid(oid).cloned())?;
    let Some(found) = found.filter(|found| found.is_analyzed_automatically) else {
        return Ok(false);
    };
    let threshold = number(services, "autovacuum_analyze_threshold");
    let changes = services.shared.monitor.changed_rows(found.table) as f64;
    let is_changed = changes > threshold;
    let may_be_due = is_changed
        || checks_size
            && !statistics_cache::is_analyzed(services, oid)?
            && table_has_rows(services, found.table, threshold as u64 + 1)?;
    if !may_be_due {
        return Ok(false);
    }
    let known = services.statistics.of(services, oid);
    if let Some(known) = &known {
        let scale = number(services, "autovacuum_analyze_scale_factor");
        if changes <= threshold + scale * known.statistics.rows {
            return Ok(false);
        }
        let last = known.times.last.max(known.times.last_automatic);
        if services.now() - last <= MINIMUM_INTERVAL_MICROSECONDS.min(last) {
            return Ok(true);
        }
    }
    if services.latest_shared_catalog()?.database_by_oid(found.database).is_none() {
        return Ok(false);
    }
    let catalog = services.latest_catalog(found.database)?;
    if let Some(relation) = catalog.relation(oid) {
        let cause = Cause::Automatic { replaces: known.map(|known| known.stamp) };
        analyze_throttled(services, relation, &catalog, cause).await?;
    }
    Ok(false)
}

/// The node-wide value of a setting.
fn configured<'a>(services: &'a Services, name: &str) -> &'a str {
    let own = services.config.settings.iter().find(|(setting, _)| setting == name);
    own.map_or_else(
        || settings::find(name).map_or("", |setting| setting.default),
        |(_, value)| value,
    )
}

fn number(services: &Services, setting: &str) -> f64 {
    configured(services, setting).parse().unwrap_or(0.0)
}

/// Whether a relation has at least `rows` rows.
pub fn has_rows(services: &Services, relation: &Relation, rows: u64) -> SqlResult<bool> {
    table_has_rows(services, relation.table_id, rows)
}

fn table_has_rows(services: &Services, table: TableId, rows: u64) -> SqlResult<bool> {
    let request = table_scan(table, services.storage.watermark(), Some(rows));
    let mut cursor = services.storage.scan(request).map_err(errors::from_read)?;
    let mut found = 0;
    while cursor
        .visit(1_000, &mut |_, _| {
            found += 1;
            Ok(())
        })
        .map_err(errors::from_read)?
        .more
    {}
    Ok(found >= rows)
}

fn table_scan(table: TableId, tau: Timestamp, limit: Option<u64>) -> ScanRequest {
    let (start, end) = sample::rows_of(table);
    ScanRequest { start, end, tau, direction: Direction::Ascending, filter: None, limit }
}

async fn analyze_throttled(
    services: &Arc<Services>,
    relation: &Arc<Relation>,
    catalog: &Catalog,
    cause: Cause,
) -> SqlResult<()> {
    let changes = services.shared.monitor.changed_rows(relation.table_id);
    let tau = services.storage.watermark();
    let _pin = services.storage.pin_snapshot(tau);
    let (storage, table) = (Arc::clone(&services.storage), relation.table_id);
    let open = Box::new(move |(start, end)| {
        storage
            .scan(ScanRequest { start, end, ..table_scan(table, tau, None) })
            .map_err(errors::from_read)
    });
    let (own, target) = (Arc::clone(services), number(services, "default_statistics_target"));
    let pages = runtime::spawn_blocking(move || {
        sample::pages_of(table, target as usize, |range, wanted| {
            own.node.sample_pages(range, wanted)
        })
    });
    let pages = pages.await.map_err(sampling_failed)?;
    let values = LargeValues::in_storage(&services.storage, tau);
    let mut sampler = Sampler::new(relation, catalog, values, open, pages)?;
    loop {
        let slice = runtime::spawn_blocking(move || {
            let (more, worked) = with_cpu_time(|| read_time_slice(&mut sampler));
            Ok((sampler, more?, worked))
        });
        let read: SqlResult<_> = slice.await.map_err(sampling_failed)?;
        let (read, more, worked) = read?;
        sampler = read;
        if !more {
            break;
        }
        tokio::time::sleep(worked * REST_FACTOR).await;
    }
    let before = services.statistics.of(services, relation.oid);
    let before = before.as_ref().map(|before| &*before.statistics);
    let statistics = sampler.sample.statistics(relation, catalog, before);
    let rows = statistics.rows;
    // Another ANALYZE may have read an older snapshot, so its result does not settle the changes.
    if services.statistics.keep(services, (relation.oid, table), statistics, cause).await? {
        services.shared.monitor.forget_changed_rows(table, changes);
        tracing::info!(table = %relation.name, rows, "analyzed");
    }
    Ok(())
}

fn sampling_failed(error: impl std::fmt::Display) -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, format!("could not sample the table: {error}"))
}

/// Reads for one time slice. Returns whether rows remain.
fn read_time_slice(sampler: &mut Sampler) -> SqlResult<bool> {
    let begun = Instant::now();
    while sampler.read()? {
        if begun.elapsed() >= TIME_SLICE {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Runs `work`, and also returns the CPU time that this thread has used for it.
fn with_cpu_time<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let before = used();
    (work(), used().saturating_sub(before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_does_not_count_as_cpu_time() {
        let ((), used) = with_cpu_time(|| std::thread::sleep(5 * TIME_SLICE));
        assert!(used > Duration::ZERO && used < TIME_SLICE, "{used:?}");
    }
}
