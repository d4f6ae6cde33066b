//! Builds and starts programs for `xtask`, the black-box tests and the benchmarks.
//!
//! Errors are messages for the terminal, because every caller only prints them.

pub mod node;
pub mod ports;
pub mod postgres;
pub mod process;
pub mod wait;
pub mod workspace;
