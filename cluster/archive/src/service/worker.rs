//! The backup tasks that make requests to the object store: becoming the archiver, uploading new
//! commits, and maintenance.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::long_timers;
use protocol::storage::ReadStorage;
use tokio::time::timeout;

use super::settings::Settings;
use super::{BackupService, State, blocking, monotonic};
use crate::{Archiver, Error, ExpiryClock, Location, OnGap, Result, Scrubber, Tuning};

const SHIP_INTERVAL: Duration = Duration::from_secs(1);
/// While nothing is committed, the archiver checks at this interval whether it must advance the
/// archive's latest restorable time.
const IDLE_NANOS: u64 = 2_500_000_000;
/// In an idle cluster, the archiver makes a dummy commit (a heartbeat commit) at this interval.
/// That lets the journals be trimmed, and keeps the last archived commit recent.
const HEARTBEAT_COMMIT_NANOS: u64 = 600 * 1_000_000_000;
/// How often a node that is not the archiver checks that it could open the archive.
/// `S3_PROBE_INTERVAL` applies instead for S3, and `PROBE_RETRY` after a failed check.
const PROBE_INTERVAL: Duration = Duration::from_mins(10);
const S3_PROBE_INTERVAL: Duration = Duration::from_hours(6);
const PROBE_RETRY: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Stores in `slot` the error of the latest backup operation, or clears it after a success. Logs
/// only the first error of a series.
fn note(slot: &mut Option<String>, error: Option<&Error>) {
    if let Some(error) = error {
        metrics::counter!("quorate_backup_errors_total").increment(1);
        if slot.is_none() {
            tracing::warn!(%error, "backup failed on this node; retrying");
        }
    }
    *slot = error.map(ToString::to_string);
}

pub(super) async fn run(service: Arc<BackupService>) {
    let node = service.config.node;
    let (mut probed, mut probed_at) = ((None, 0), Duration::ZERO);
    loop {
        let wants_edit = std::mem::take(&mut service.state.lock().wants_edit);
        if wants_edit {
            service.commit_heartbeat().await;
        }
        let (begun, candidates) = (monotonic(), service.config.cluster.candidates());
        let (settings, archiver, claim_with, probe_interval) = {
            let state = service.state.lock();
            let previous = state.report.as_ref().map(|report| report.node);
            let claim_with = state.election.should_claim(begun, node, &candidates, previous);
            let probe_interval = match state.settings.destination.as_ref().map(|one| &one.location)
            {
                _ if state.error.is_some() => PROBE_RETRY,
                Some(Location::S3(_)) => S3_PROBE_INTERVAL,
                Some(Location::Directory(_)) | None => PROBE_INTERVAL,
            };
            (state.settings.clone(), state.archiver.clone(), claim_with, probe_interval)
        };
        // After each step of a key rotation, check that this node's key still opens the archive.
        let generation = |state: &State| Some(state.report.as_ref()?.summary.key_generation);
        let subject =
            (settings.destination.clone(), generation(&service.state.lock()).unwrap_or(0));
        let result = match (archiver, claim_with) {
            _ if settings.destination.is_none() || !candidates.contains(&node) => None,
            (Some(archiver), _) => Some(advance(&service, &archiver).await),
            (None, Some(on_gap)) => Some(claim(&service, &settings, on_gap).await),
            (None, None) if probed != subject || begun >= probed_at + probe_interval => {
                (probed, probed_at) = (subject, begun);
                Some(service.open(&settings).await.map(|_| false))
            }
            (None, None) => None,
        };
        if let Some(result) = &result {
            conclude(&service, &settings, result.as_ref().err());
        }
        if result != Some(Ok(true)) {
            let pause = (begun + SHIP_INTERVAL).saturating_sub(monotonic());
            let _ = timeout(pause, service.wake_worker.notified()).await;
        }
    }
}

fn conclude(service: &BackupService, settings: &Settings, error: Option<&Error>) {
    let mut state = service.state.lock();
    if state.settings.destination != settings.destination {
        return;
    }
    match error {
        None if state.archiver.is_some() => state.election.saw_progress(monotonic()),
        None | Some(Error::Unavailable(_) | Error::NotReady(_)) => {}
        Some(Error::Fenced) => {
            state.election.saw_progress(monotonic());
            state.resign();
        }
        Some(Error::Trimmed) => {
            state.election.found_trimmed(monotonic());
            state.resign();
        }
        Some(_) => state.resign(),
    }
    note(&mut state.error, error.filter(|error| **error != Error::Fenced));
    service.report(&mut state);
    service.wake_maintenance.notify_waiters();
}

/// Makes this node the archiver and archives the first batch. Returns whether more commits are
/// waiting, as [`ship`] does.
async fn claim(service: &Arc<BackupService>, settings: &Settings, on_gap: OnGap) -> Result<bool> {
    let archive = service.open(settings).await?;
    // Confirm that this node can reach a quorum before it takes over the archive from the node that
    // is currently archiving.
    service.reach_now().await?;
    let source = service.config.source.clone();
    let (shape, offset) = (service.config.cluster.shape(), service.config.clock.ahead_of_wall());
    let claimed =
        blocking(move || Archiver::claim(archive, source, Tuning::default(), on_gap)).await;
    if matches!(claimed, Err(Error::NotReady(_))) {
        // This node's journals end before the position that the archive has reached. Either the
        // node lags, or it runs on an old copy of the cluster's data. Make a dummy commit: a
        // lagging node catches up in order to apply it, whereas an old copy stays different from
        // the archive. The next attempt can then tell the two cases apart. Make the commit now,
        // because the journals of an old copy could later grow past the archived positions.
        service.commit_heartbeat().await;
    }
    let archiver = Arc::new(claimed?);
    let describing = archiver.clone();
    blocking(move || describing.describe(shape, offset)).await?;
    if let Some(write) = settings.mark_created() {
        service.commit(vec![write]).await?;
    } else {
        // Make a dummy commit, so that the archive ends with a new commit. No existing copy of this
        // cluster's data directories contains that commit. If a cluster is later started from one
        // of those copies, the missing commit identifies it as a copy, and it cannot append to the
        // archive.
        service.commit_heartbeat().await;
    }
    {
        let mut state = service.state.lock();
        if state.settings.destination != settings.destination {
            return Ok(false);
        }
        // Setting `state.archiver` makes this node report its progress as the archiver to the other
        // nodes. Set it before the first upload. On a slow link, another node would otherwise see
        // no progress during that upload and become the archiver.
        tracing::info!(archive = %archiver.archive(), "this node archives");
        state.archiver = Some(archiver.clone());
    }
    let shipped = ship(service, &archiver).await;
    // The journals have the archive's last entry, but a later one is lost.
    if shipped == Err(Error::Trimmed) && on_gap == OnGap::Skip {
        return blocking(move || archiver.skip_gap()).await.and(shipped);
    }
    runtime::spawn(maintain(service.clone(), archiver));
    shipped
}

async fn advance(service: &BackupService, archiver: &Arc<Archiver>) -> Result<bool> {
    let tip = archiver.archive().manifest().tip().ok_or(Error::Fenced)?.watermark;
    let (now, changed_at) =
        (service.config.clock.now().latest, service.config.source.storage.changed_at());
    let is_urgent = {
        let state = service.state.lock();
        // After an error, force a write to the archive even if the database is idle, because the
        // reported error is cleared only by a successful request.
        state.wanted > tip || state.error.is_some()
    };
    let checked = archiver.checked_until().max(tip);
    if !is_urgent && changed_at <= checked && now.nanos_since(checked) < IDLE_NANOS {
        return Ok(false);
    }
    if now.nanos_since(changed_at) >= HEARTBEAT_COMMIT_NANOS {
        service.commit_heartbeat().await;
    }
    let reached = service.reach_now().await;
    let step = if is_urgent { Archiver::ship } else { Archiver::ship_if_due };
    let has_more = describe_and(step, service, archiver).await?;
    reached.map(|_| has_more)
}

pub(super) async fn ship(service: &BackupService, archiver: &Arc<Archiver>) -> Result<bool> {
    describe_and(Archiver::ship, service, archiver).await
}

async fn describe_and(
    step: fn(&Archiver) -> Result<bool>,
    service: &BackupService,
    archiver: &Arc<Archiver>,
) -> Result<bool> {
    let (shape, offset) = (service.config.cluster.shape(), service.config.clock.ahead_of_wall());
    let archiver = archiver.clone();
    blocking(move || archiver.describe(shape, offset).and_then(|()| step(&archiver))).await
}

/// The archive's background maintenance loop, which includes expiry and scrubbing. Runs until
/// `archiver` is replaced.
async fn maintain(service: Arc<BackupService>, archiver: Arc<Archiver>) {
    let (clock, scrubber): (Arc<Mutex<ExpiryClock>>, Arc<Mutex<Scrubber>>) = Default::default();
    let (mut backoff, mut scrub_at, mut scrub_error) = (SHIP_INTERVAL, Duration::ZERO, None);
    loop {
        let retention = long_timers::duration(service.state.lock().settings.retention());
        let (clock, working) = (clock.clone(), archiver.clone());
        let result = blocking(move || {
            let cutoff = clock.lock().cutoff(working.archive(), retention, monotonic())?;
            working.maintain(cutoff)
        })
        .await;
        if monotonic() >= scrub_at && archiver.epoch().is_ok() {
            let (scrubber, working) = (scrubber.clone(), archiver.clone());
            let pause = blocking(move || scrubber.lock().run(working.archive())).await;
            scrub_at = monotonic() + *pause.as_ref().unwrap_or(&SHIP_INTERVAL);
            scrub_error = pause.err();
        }
        if archiver.epoch().is_err() {
            return;
        }
        {
            let mut state = service.state.lock();
            if result.is_err() || !archiver.has_failed_job() {
                let lasting = scrub_error.clone().or(archiver.deletion_error());
                let error = result.as_ref().err().or(lasting.as_ref());
                note(&mut state.maintenance_error, error);
            }
            if result != Ok(false) {
                service.report(&mut state);
            }
        }
        match result {
            Ok(true) => {}
            Ok(false) => {
                backoff = SHIP_INTERVAL;
                let _ = timeout(SHIP_INTERVAL, service.wake_maintenance.notified()).await;
            }
            Err(_) => {
                tokio::time::sleep(backoff).await;
                // Increase the backoff only if the object store is reachable, that is, if archiving
                // reports no error. The failed maintenance job may then have uploaded a lot of
                // data, and each retry would upload that data again. During an outage of the store,
                // retries fail at once and cost little.
                if service.state.lock().error.is_none() {
                    backoff = (backoff * 2).min(MAX_BACKOFF);
                }
            }
        }
    }
}
