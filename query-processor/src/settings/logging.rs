//! The `log_*` and `auto_explain.*` parameters: which statements go to the log.

use std::time::Duration;

use planner::ExplainFormat;
use types::Severity;

use crate::settings::Settings;

/// The values of `log_statement`. Each includes the ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StatementClass {
    #[default]
    None,
    Ddl,
    Modification,
    All,
}

/// Which plans are logged, and how.
#[derive(Clone, Copy, Debug)]
pub struct PlanSettings {
    pub slow_millis: u32,
    pub sample_rate: f32,
    pub analyze: bool,
    pub timing: bool,
    pub verbose: bool,
    pub format: ExplainFormat,
}

impl PlanSettings {
    fn read(settings: &Settings) -> Option<PlanSettings> {
        Some(PlanSettings {
            slow_millis: settings.get("auto_explain.log_min_duration")?.parse().ok()?,
            sample_rate: settings.get("auto_explain.sample_rate")?.parse().ok()?,
            analyze: settings.is_on("auto_explain.log_analyze"),
            timing: settings.is_on("auto_explain.log_timing"),
            verbose: settings.is_on("auto_explain.log_verbose"),
            format: match settings.get("auto_explain.log_format") {
                Some("json") => ExplainFormat::Json,
                Some("yaml") => ExplainFormat::Yaml,
                Some("xml") => ExplainFormat::Xml,
                _ => ExplainFormat::Text,
            },
        })
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct LogSettings {
    pub statements: StatementClass,
    pub durations: bool,
    pub plans: Option<PlanSettings>,
    slow_millis: Option<u32>,
    sampled_millis: Option<u32>,
    sample_rate: f64,
    errors: bool,
    fatal_errors: bool,
}

impl LogSettings {
    pub fn read(settings: &Settings) -> LogSettings {
        let millis = |name| u32::try_from(settings.integer(name)).ok();
        let minimum_severity = settings.get("log_min_error_statement").unwrap_or_default();
        LogSettings {
            statements: match settings.get("log_statement") {
                Some("ddl") => StatementClass::Ddl,
                Some("mod") => StatementClass::Modification,
                Some("all") => StatementClass::All,
                _ => StatementClass::None,
            },
            durations: settings.is_on("log_duration"),
            plans: PlanSettings::read(settings),
            slow_millis: millis("log_min_duration_statement"),
            sampled_millis: millis("log_min_duration_sample"),
            sample_rate: settings
                .get("log_statement_sample_rate")
                .and_then(|rate| rate.parse().ok())
                .unwrap_or(1.0),
            errors: !matches!(minimum_severity, "log" | "fatal" | "panic"),
            fatal_errors: minimum_severity != "panic",
        }
    }

    pub fn times_statements(&self) -> bool {
        self.durations || self.slow_millis.is_some() || self.sampled_millis.is_some()
    }

    /// Whether a statement that took this long is logged with its text.
    pub fn logs_slow(&self, took: Duration) -> bool {
        let exceeds =
            |limit: Option<u32>| limit.is_some_and(|limit| took.as_millis() >= u128::from(limit));
        exceeds(self.slow_millis)
            || exceeds(self.sampled_millis) && rand::random::<f64>() < self.sample_rate
    }

    pub fn logs_error(&self, severity: Severity) -> bool {
        self.errors || self.fatal_errors && severity != Severity::Error
    }
}
