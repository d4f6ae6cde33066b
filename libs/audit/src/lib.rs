//! A node's audit log: one JSON object per line, in a file or on standard error.
//!
//! Rules:
//!
//! - A line is handed to the operating system before the action that it records takes effect. So a
//!   killed node loses no line about an action that happened.
//! - The exception is a write that is blocked for [`PATIENCE`]. Later lines then wait in a bounded
//!   queue, and their actions go on or are refused, as after a failed write.
//! - A line in a deleted file counts as lost.
//! - Every line of a run has the next sequence number, also one that could not be written.
//! - Users' text appears only inside JSON strings, with all line breaks escaped.
//!
//! Example: the disk fills after line 40. Lines 41 to 45 fail, and part of line 41 is in the file.
//! When there is room again, the log ends that partial line and writes line 46, a `GAP` that
//! reports five lost lines.

mod classes;
mod event;
mod log;
#[cfg(test)]
mod log_tests;
mod output;
mod queue;

pub use classes::{Class, Classes, Floor};
pub use event::{Actor, Event, Line, Object};
pub use log::{Config, Destination, Log, MAINTENANCE_INTERVAL, OnFailure, PATIENCE, Unwritten};
