//! The outside world behind traits: clock, files, randomness. Background tasks also start here.
//!
//! Everything that a test wants to break is here. Production code takes these traits; `clippy.toml` bans the standard
//! library's own ways elsewhere.

pub mod clock;
pub mod files;
pub mod mischief;
mod tasks;

pub use clock::{Clock, ManualClock, SystemClock, kernel_clock_error};
pub use tasks::{spawn, spawn_blocking};
