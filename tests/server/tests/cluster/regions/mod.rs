//! What statements cost in regions that are apart, and that no region starves.

mod clock_uncertainty;
mod fairness;
mod large_commits;
mod local_reads;
mod migrations;
mod needs_setup;
mod reference_clock;
mod row_locks;
mod short_lead;
mod temporary_tables;
