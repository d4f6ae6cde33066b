//! Builds and starts programs for `xtask`, the differential tester and the benchmarks.
//!
//! Errors are messages for the terminal, because every caller only prints them.

pub mod ports;
pub mod process;
pub mod workspace;
