//! Checks that this node's key file or command still gives the archive's key.
//!
//! A running node keeps the key in memory. Without this check, it would go on writing an archive that
//! nobody can restore. The object store is asked only when the key or the key ring has changed.

use std::sync::Arc;
use std::time::Duration;

use super::{BackupService, blocking, monotonic};
use crate::envelope::Objects;
use crate::key::Secret;
use crate::{Error, Key, KeySource, Location, Result};

const FILE_INTERVAL: Duration = Duration::from_secs(1);
const COMMAND_INTERVAL: Duration = Duration::from_secs(30);
/// Applies to both, after a check that has failed or was undecided.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the source's key if it opens the archive, and `None` if the store cannot tell.
fn check(source: &KeySource, location: &Location, known: Option<Secret>) -> Result<Option<Secret>> {
    let key = source.read()?;
    if known.is_some_and(|known| known.0 == key.0) {
        return Ok(known);
    }
    let Ok(store) = location.connect() else { return Ok(None) };
    match Objects::open(store, Some(Key::fixed(key)), None) {
        Ok(_) => Ok(Some(key)),
        Err(Error::Invalid(_)) => {
            let name = match source {
                KeySource::File(path) => format!("key file {}", path.display()),
                KeySource::Command { .. } => "the key command's output".to_owned(),
            };
            Err(Error::Invalid(format!("{name} no longer opens the archive")))
        }
        Err(_) => Ok(None),
    }
}

pub(super) async fn run(service: Arc<BackupService>) {
    let (mut checked, mut known, mut due) = ((None, None), None, Duration::ZERO);
    loop {
        tokio::time::sleep(FILE_INTERVAL).await;
        let (subject, is_wanted, is_in_use) = {
            let mut state = service.state.lock();
            let generation = state.report.as_ref().map(|report| report.summary.key_generation);
            let is_in_use = generation.is_some() || state.error.is_some();
            let subject = (state.settings.destination.clone(), generation);
            (subject, std::mem::take(&mut state.wants_key_check), is_in_use)
        };
        if subject != checked {
            (checked, known, due) = (subject, None, Duration::ZERO);
        }
        let Some(destination) = checked.0.clone() else { continue };
        if !is_in_use || !is_wanted && monotonic() < due {
            continue;
        }
        let own = service.config.key.clone();
        let result = blocking(move || {
            let Some(source) = destination.key_source(own.as_ref())? else { return Ok(None) };
            let interval = match source {
                KeySource::File(_) => Duration::ZERO,
                KeySource::Command { .. } => COMMAND_INTERVAL,
            };
            Ok(check(&source, &destination.location, known)?.map(|key| (key, interval)))
        })
        .await;
        let opened = result.as_ref().ok().copied().flatten();
        known = opened.map(|(key, _)| key).or(known);
        due = monotonic() + opened.map_or(RETRY_INTERVAL, |(_, interval)| interval);
        let mut state = service.state.lock();
        if state.settings.destination == checked.0 && !matches!(result, Ok(None)) {
            state.key_error = result.err();
        }
    }
}
