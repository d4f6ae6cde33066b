//! The backup status as this node sees it, for the status document and the metrics.

use std::fmt;
use std::sync::Weak;

use metrics::gauge;
use serde::{Deserialize, Serialize};

use super::State;
use crate::{Location, Summary, WallTime};

/// Backup is reported as lagging if the archive is more than this far behind the present.
const LAG_LIMIT_SECONDS: f64 = 10.0;

pub const OVER_BUDGET: &str = "unarchived commits exceed --max-journal-retention or the free disk space; the backup will have a gap";

const END_DAMAGED: &str =
    "the archive is damaged; the latest times cannot be restored until a new snapshot is complete";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    #[default]
    Off,
    /// Backup is still starting: no node has become the archiver yet, or the first snapshot is not
    /// finished.
    Starting,
    Ok,
    Lagging,
    Failing,
}

impl Health {
    pub fn name(self) -> &'static str {
        match self {
            Health::Off => "off",
            Health::Starting => "starting",
            Health::Ok => "ok",
            Health::Lagging => "lagging",
            Health::Failing => "failing",
        }
    }
}

/// The `backup` field of the status document. It displays as one line.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub enabled: bool,
    pub state: Health,
    pub archive: Option<Location>,
    pub retention_seconds: u64,
    /// The node that is the archiver, or was the last one.
    pub archiver: Option<u32>,
    /// The backup's lag: the number of seconds since the latest time up to which all commits are
    /// archived.
    pub lag_seconds: Option<f64>,
    /// If set, nothing was committed between the latest restorable time and this time.
    pub unchanged_until: Option<WallTime>,
    pub error: Option<String>,
    pub warnings: Vec<String>,
    #[serde(flatten)]
    pub summary: Summary,
}

impl Status {
    pub(super) fn of_node(state: &mut State, node: u32, now: WallTime) -> Status {
        let retention_seconds = state.settings.retention().as_secs();
        let Some(destination) = &state.settings.destination else {
            return Status { retention_seconds, ..Status::default() };
        };
        let report = state.report.as_ref();
        let mut summary = report.map(|report| report.summary.clone()).unwrap_or_default();
        summary.encrypted = destination.key_file.is_some();
        let unchanged_until = report.and_then(|report| report.unchanged_until);
        let complete_until =
            summary.latest_restorable.map(|latest| unchanged_until.unwrap_or(latest));
        let lag_seconds = complete_until.map(|time| now.seconds_since(time).max(0.0));
        let is_current = lag_seconds.is_some_and(|lag| lag <= LAG_LIMIT_SECONDS);
        let (mut error, mut warnings) =
            (report.and_then(|report| report.error.clone()), Vec::new());
        let opened = state.opened.as_ref().and_then(Weak::upgrade);
        match state.error.clone().or_else(|| opened?.activity().failure()) {
            Some(own) if is_current && report.is_some_and(|report| report.node != node) => {
                warnings.push(format!("node {node} cannot take over archiving: {own}"));
            }
            own => error = own.or(error),
        }
        let error = error.or_else(|| summary.is_end_damaged.then(|| END_DAMAGED.to_owned()));
        let health = match lag_seconds {
            _ if error.is_some() => Health::Failing,
            None => Health::Starting,
            Some(_) if is_current => Health::Ok,
            Some(_) => Health::Lagging,
        };
        state.is_over_budget &= health != Health::Ok;
        warnings.extend(state.is_over_budget.then(|| OVER_BUDGET.to_owned()));
        warnings.extend(summary.warnings());
        Status {
            enabled: true,
            state: health,
            archive: Some(destination.location.clone()),
            retention_seconds,
            archiver: report.map(|report| report.node),
            lag_seconds,
            unchanged_until,
            error,
            warnings,
            summary,
        }
    }

    pub(super) fn record_metrics(&self) {
        let seconds = |time: Option<WallTime>| time.map_or(0.0, |time| time.nanos() as f64 / 1e9);
        gauge!("quorate_backup_enabled").set(u8::from(self.enabled));
        gauge!("quorate_backup_healthy").set(u8::from(self.state == Health::Ok));
        gauge!("quorate_backup_lag_seconds").set(self.lag_seconds.unwrap_or(0.0));
        gauge!("quorate_backup_earliest_restorable_timestamp_seconds")
            .set(seconds(self.summary.earliest_restorable));
        gauge!("quorate_backup_latest_restorable_timestamp_seconds")
            .set(seconds(self.summary.latest_restorable));
        gauge!("quorate_backup_size_bytes").set(self.summary.size_bytes as f64);
        gauge!("quorate_backup_gaps").set(self.summary.windows.len().saturating_sub(1) as f64);
    }
}

impl fmt::Display for Status {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(archive) = &self.archive else { return formatter.write_str("off") };
        let days = (self.retention_seconds as f64 / 864.0).round() / 100.0;
        write!(formatter, "on ({}), to {archive}, retention {days}d", self.state.name())?;
        self.error.iter().try_for_each(|error| write!(formatter, ": {error}"))
    }
}
