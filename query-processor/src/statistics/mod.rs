//! Planner statistics and cumulative statistics, as data structures without I/O of their own.

pub(crate) mod activity;
pub(crate) mod analyzed;
pub(crate) mod changes;
pub(crate) mod conflicts;
pub(crate) mod database;
mod extended;
pub(crate) mod growth;
pub(crate) mod sample;
pub(crate) mod sizes;
pub(crate) mod trace;
pub(crate) mod usage;
