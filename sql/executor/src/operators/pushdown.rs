//! Programs that a scan sends to the nodes that hold its rows.
//!
//! ```text
//!  reading node                          each holder, for one page of its slots
//!  Program::compile ──────────────────▶  filter ──▶ without a reduction: the needed columns of each row
//!                                           └─────▶ with one: the first N rows, the distinct rows,
//!  scan ◀── entries, merged by key ◀──                        or partial aggregates
//! ```
//!
//! The answer is the same as without a program, down to the order of groups and of ties:
//!
//! - The reader treats every row that it receives as a stored row, and filters it again.
//! - A row on which an expression fails is returned as stored. The reader then raises the error
//!   itself, if it reads that far.
//! - A partial group is returned under the key of its first row, and so arrives in that row's place.
//!   A minimum or maximum whose equals may look different, such as `1.0` and `1.00`, is returned
//!   under the key of the row that it came from.
//! - A holder declines a program that needs a session or the catalog, or is from another release.

mod expression;
mod groups;
mod program;
mod reducers;
mod serve;
mod session;
mod summary;
pub mod survey;

pub(crate) use self::program::{Program, Reduction};
pub use self::serve::serve;
pub(crate) use self::summary::{Summary, is_summary};
