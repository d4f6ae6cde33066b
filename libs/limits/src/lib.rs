//! Stack, memory and time limits of a running statement.
//!
//! [`check`] is PostgreSQL's `CHECK_FOR_INTERRUPTS` and `check_stack_depth` in one call, and it
//! enforces the memory budgets too. It takes no context and returns nothing, so a comparator, a
//! tree walk or a `Clone` can call it. When a limit is exceeded it unwinds to the nearest
//! [`catch`], which returns an ordinary error.
//!
//! ```text
//! Account::enter    allocations on this thread are charged to a session's statement
//! └─ catch          checks may unwind, up to here
//!    └─ check       two comparisons; the slow path runs every 10 ms and every 64 KiB allocated
//! ```
//!
//! Rules:
//! - Call [`check`] in every recursive function, and in every loop whose cost the input controls.
//! - Call [`reserve`] before a single allocation that can be much larger than its inputs. An
//!   allocator cannot unwind.
//! - A loop that builds a tree must bound its height, for example with [`check_depth`]. `Drop`
//!   cannot check.
//! - Never check while holding a lock that other sessions need; see [`shared`].
//! - Code that must clean up after an error wraps the failing call in [`catch`], or cleans up in
//!   `Drop`.
//!
//! Outside of [`catch`] nothing unwinds. Commit and replication code contains no checks. Storage has
//! one, where it copies large values for a reader.
//!
//! A `Result` and a context in every function is impossible in `Ord` and `Clone`. Estimates of
//! memory would miss every unlisted allocation, and if the allocator refused, Rust would abort the
//! process. So the allocator counts bytes per thread, and a thread's net growth is charged to its
//! statement. That is approximate when one thread frees what another has allocated.

mod account;
mod allocator;
mod budget;
mod checks;
mod retention;
pub mod shared;
mod ticker;

pub use account::{Account, Supervisor, ThreadKind, inherit, measure, release, uncharged};
pub use allocator::{CountingAllocator, allocations, heap_bytes};
pub use budget::{Budget, memory_is_short, node_bytes, set_other_processes_bytes};
pub use checks::{
    Checked, Exceeded, STACK_BYTES, catch, check, check_depth, reserve, unrelated, with_stack,
};
pub use retention::{Retained, retain};
