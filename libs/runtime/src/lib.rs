//! Clock and file system traits, fault injection, task spawning and aligned timers.
//!
//! Production code uses these traits, so that tests can substitute simulated implementations.
//! `clippy.toml` bans the standard library's equivalents elsewhere.

pub mod clock;
pub mod fault_injection;
pub mod files;
pub mod inline;
mod tasks;
pub mod ticks;

pub use clock::{Clock, ManualClock, SystemClock, kernel_clock_error};
pub use tasks::{spawn, spawn_blocking, spawn_on, spawn_unboxed};
