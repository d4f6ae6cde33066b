//! Tests of MVCC storage through its public interface.

mod buffer;
mod contract;
mod large_commits;
mod model;
mod outcomes;
mod parallel_merge;
mod paused_scans;
mod scattered;
mod support;
mod table_horizons;
