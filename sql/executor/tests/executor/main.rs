//! Tests that execute query plans over in-memory tables.

mod joins;
mod modifications;
mod parallel_scan;
mod pipelines;
mod queries;
mod spilling;
mod sql;
mod support;
mod windows;
