//! Runs physical plans over an abstract source of rows, spilling when memory is short.
//!
//! Operators pull batches of rows from their inputs. Execution is synchronous: a statement runs on
//! the caller's thread, and reaches its transaction only through [`environment::Environment`].
//!
//! ```text
//! Execution ──▶ Node (one per operator) ──▶ Environment (transaction, catalog, spill directory)
//!                 │ expressions: evaluate      rows ↔ keys and values: rows, ranges
//!                 │ joins, sorts, groups: operators, spilling through spill
//!                 └ writes: modify (constraints, index entries, foreign keys)
//! ```
//!
//! [`memory::MemoryAccount`] tracks the memory of a statement. Above the budget, operators spill to
//! disk if they can, and otherwise fail with 53200.

pub mod batch;
pub mod bulk;
mod candidates;
pub mod context;
mod counted;
mod ctes;
mod early_rows;
pub mod environment;
pub mod evaluate;
pub mod execution;
pub mod inspect;
pub mod integer_columns;
pub mod keys;
pub mod large_values;
mod lock_at_fetch;
mod lock_pass;
pub mod locking;
mod lookahead;
pub mod memory;
pub mod modify;
pub mod node;
pub mod operators;
mod pace;
pub mod ranges;
mod row_versions;
pub mod rows;
pub mod sequence_demand;
pub mod spill;
mod tids;
mod trivial;
pub mod vector_lists;

pub use batch::Batch;
pub use bulk::{InsertPipeline, build_index_entries, sample_vectors};
pub use context::NodeActuals;
pub use counted::Reads;
pub use early_rows::EarlyWrites;
pub use environment::Environment;
pub use execution::{Execution, Outcome, execute_trivial};
pub use lock_at_fetch::locks_at_fetch;
pub use modify::foreign_keys::{run_all_deferred, run_deferred};
pub use rows::RowCodec;
