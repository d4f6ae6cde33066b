//! Planner statistics and cumulative statistics, as data structures without I/O of their own.

pub(crate) mod activity;
pub(crate) mod analyzed;
pub(crate) mod changes;
mod extended;
pub(crate) mod sample;
pub(crate) mod usage;
