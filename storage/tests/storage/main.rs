//! Tests of MVCC storage through its public interface.

mod contract;
mod large_commits;
mod model;
mod paused_scans;
mod scattered;
mod support;
