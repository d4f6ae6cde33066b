//! Operating a node: startup, crashes, disks, clocks, recycling, consistency checks and upgrades.

mod access;
mod addresses;
mod certificates;
mod check;
mod clocks;
mod closed_output;
mod cold_reads;
mod configuration;
mod crash;
mod damaged_files;
mod debug_build;
mod definitions;
mod disk;
mod disk_space;
mod fake_kernel;
mod health;
mod initialization;
mod isolated_reads;
mod isolation;
mod open_files;
mod outcome_retention;
mod patching;
mod protections;
mod recycle;
mod recycled_sessions;
mod remote_commands;
mod safe_to_stop;
mod spill_files;
mod stalled_slot;
mod startup;
mod statistics;
mod support_bundle;
mod trimmed_fork;
mod tutorial;
mod versions;
mod work_counters;

/// The time limit for conditions that are expected to hold within seconds. It is generous because
/// the machine may be busy.
const LIMIT: std::time::Duration = std::time::Duration::from_secs(60);
