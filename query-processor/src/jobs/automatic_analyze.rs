//! Automatic ANALYZE, as in PostgreSQL's autovacuum.
//!
//! Every ten seconds, the node analyzes each table whose number of changed rows exceeds
//! `autovacuum_analyze_threshold + autovacuum_analyze_scale_factor * rows`. The node counts only
//! the changes of its own commits. The job conflicts with no transaction and uses at most a fifth
//! of a core. A restart loses the counts, so the job also analyzes any large table that has no
//! statistics.

use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use catalog::{Catalog, Relation, RelationKind};
use executor::large_values::LargeValues;
use protocol::storage::{Direction, ScanRequest};
use protocol::{TableId, Timestamp};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::services::{Services, statistics_cache};
use crate::statistics::analyzed::Cause;
use crate::statistics::sample::{self, Sampler};
use crate::{errors, settings};

/// Sampling works for this long, then sleeps `REST_FACTOR` times as long as it worked.
const TIME_SLICE: Duration = Duration::from_millis(20);
const REST_FACTOR: u32 = 4;
/// Automatic ANALYZE skips a table that any node has analyzed within this interval.
const MINIMUM_INTERVAL_MICROSECONDS: i64 = 30_000_000;
/// In one round, the automatic ANALYZE job checks the size of at most this many relations that have
/// no statistics.
const SIZE_CHECKS_PER_ROUND: usize = 100;
/// The automatic ANALYZE job deletes the statistics of dropped relations every `CLEANUP_ROUNDS`
/// rounds.
const CLEANUP_ROUNDS: u64 = 60;

/// Starts the background task that runs ANALYZE automatically. It runs until `services` is dropped.
pub fn start(services: &Arc<Services>) {
    let weak: Weak<Services> = Arc::downgrade(services);
    services.spawn(async move {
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
    /// Relations without statistics that are too small to analyze.
    small: HashSet<Oid>,
}

impl Job {
    async fn round(&mut self, services: &Arc<Services>) -> SqlResult<()> {
        // Even without a new commit: a session may have cached what it read before the last one.
        let analyzed = services.statistics.compare(services)?;
        let changed = services.storage.changed_at();
        if self.idle_at == Some(changed) || services.node.is_standby() {
            return Ok(());
        }
        self.idle_at = Some(changed);
        let tau = services.storage.watermark();
        let catalogs = services.all_catalogs(tau)?;
        if self.rounds.is_multiple_of(CLEANUP_ROUNDS) {
            let is_missing = |oid: &Oid| catalogs.iter().all(|one| one.relation(*oid).is_none());
            let missing = analyzed.into_iter().filter(is_missing).collect();
            services.statistics.remove(services, missing).await?;
        }
        self.rounds += 1;
        if configured(services, "autovacuum") == "off" {
            return Ok(());
        }
        let threshold = number(services, "autovacuum_analyze_threshold");
        let scale = number(services, "autovacuum_analyze_scale_factor");
        let (mut size_checks, mut has_outdated) = (0, false);
        let mut relations: Vec<(&Arc<Catalog>, &Arc<Relation>)> = Vec::new();
        for catalog in &catalogs {
            relations.extend(catalog.relations().map(|relation| (catalog, relation)));
        }
        for (catalog, relation) in relations {
            if !matches!(relation.kind, RelationKind::Table | RelationKind::MaterializedView)
                || relation.options.iter().any(turns_autovacuum_off)
            {
                continue;
            }
            let known = services.statistics.of(services, relation.oid);
            let changes = services.shared.monitor.changed_rows(relation.table_id);
            let is_due = match &known {
                Some(known) => {
                    let last = known.times.last.max(known.times.last_automatic);
                    let is_outdated = changes as f64 > threshold + scale * known.statistics.rows;
                    has_outdated |= is_outdated;
                    is_outdated && services.now() - last > MINIMUM_INTERVAL_MICROSECONDS.min(last)
                }
                None if changes as f64 > threshold => true,
                None if self.small.contains(&relation.oid)
                    || size_checks == SIZE_CHECKS_PER_ROUND =>
                {
                    false
                }
                None => {
                    size_checks += 1;
                    let is_large = has_rows(services, relation, threshold as u64 + 1)?;
                    if !is_large {
                        self.small.insert(relation.oid);
                    }
                    is_large
                }
            };
            if is_due {
                let cause = Cause::Automatic { replaces: known.map(|known| known.stamp) };
                analyze_throttled(services, relation, catalog, cause).await?;
            }
        }
        if has_outdated {
            // A table may have to wait for a later round, even if no commit follows.
            self.idle_at = None;
        }
        Ok(())
    }
}

fn turns_autovacuum_off((name, value): &(String, String)) -> bool {
    name == "autovacuum_enabled"
        && ["false", "off", "no", "0"].iter().any(|word| value.eq_ignore_ascii_case(word))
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
    let request = table_scan(relation.table_id, services.storage.watermark(), Some(rows));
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
            let begun = Instant::now();
            let more = read_time_slice(&mut sampler)?;
            Ok((sampler, more, begun.elapsed()))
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
