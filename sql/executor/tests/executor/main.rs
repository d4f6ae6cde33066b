//! Tests that execute query plans over in-memory tables, and tests of the executor's parts.

mod array_sets;
mod batch;
mod fast_paths;
mod integer_columns;
mod joins;
mod key_filter;
mod memory;
mod modifications;
mod parallel_scan;
mod pipelines;
mod queries;
mod spilling;
mod sql;
mod support;
mod survey;
mod windows;
