//! Nodes on ordinary machines: imperfect clocks, low open-file limits, upgrades.

mod clocks;
mod fake_kernel;
mod open_files;
mod outcome_retention;
mod versions;

/// For conditions that are expected to hold within seconds, on a machine that may be busy.
const LIMIT: std::time::Duration = std::time::Duration::from_secs(60);
