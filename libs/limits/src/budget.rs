//! The memory budgets, and which statements fail when the node exceeds its budget.
//!
//! | node's memory | effect |
//! | --- | --- |
//! | above 7/8 of the budget | sorts and hash tables spill early |
//! | above the budget | statements that hold more than 16 MiB fail |
//! | above 9/8 of the budget | statements that hold more than 256 KiB fail |
//!
//! Smaller statements always run, so that an operator can still find and end the sessions that hold
//! the memory.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::{Exceeded, heap_bytes};

const LARGE_STATEMENT_BYTES: usize = 16 << 20;
const SMALL_STATEMENT_BYTES: usize = 256 << 10;

static STATEMENT_LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);
static NODE_LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);
static OTHER_PROCESSES: AtomicUsize = AtomicUsize::new(0);

/// Memory limits; `usize::MAX` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    pub statement_bytes: usize,
    /// The limit for all processes of the node together, caches included.
    pub node_bytes: usize,
}

impl Budget {
    /// Applies these limits to every statement of this process.
    pub fn install(self) {
        STATEMENT_LIMIT.store(self.statement_bytes, Ordering::Relaxed);
        NODE_LIMIT.store(self.node_bytes, Ordering::Relaxed);
    }

    pub fn installed() -> Budget {
        Budget {
            statement_bytes: STATEMENT_LIMIT.load(Ordering::Relaxed),
            node_bytes: NODE_LIMIT.load(Ordering::Relaxed),
        }
    }

    /// Checks whether a statement may use `statement` bytes of memory while the whole node uses
    /// `node` bytes.
    pub(crate) fn admit(self, statement: usize, node: usize) -> Result<(), Exceeded> {
        if statement > self.statement_bytes {
            return Err(Exceeded::StatementMemory { limit_bytes: self.statement_bytes });
        }
        let allowed = match node.saturating_sub(self.node_bytes) {
            0 => usize::MAX,
            excess if excess <= self.node_bytes / 8 => LARGE_STATEMENT_BYTES,
            _ => SMALL_STATEMENT_BYTES,
        };
        if statement > allowed {
            return Err(Exceeded::NodeMemory { limit_bytes: self.node_bytes });
        }
        Ok(())
    }
}

/// Records how much memory the node's other processes use.
pub fn set_other_processes_bytes(bytes: usize) {
    OTHER_PROCESSES.store(bytes, Ordering::Relaxed);
}

/// The memory that counts against [`Budget::node_bytes`].
pub fn node_bytes() -> usize {
    heap_bytes().saturating_add(OTHER_PROCESSES.load(Ordering::Relaxed))
}

/// Whether the node uses more than 7/8 of its memory budget. Operators that can spill to disk
/// should then do so.
pub fn memory_is_short() -> bool {
    node_bytes() > NODE_LIMIT.load(Ordering::Relaxed) / 8 * 7
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statement_memory_limit_shrinks_as_node_exceeds_its_budget() {
        let budget = Budget { statement_bytes: 100 << 20, node_bytes: 800 << 20 };
        for (statement_kib, node_mib, admitted) in [
            (100 << 10, 800, true),
            (101 << 10, 200, false),
            (17 << 10, 801, false),
            (16 << 10, 900, true),
            (257, 901, false),
            (256, 9_000, true),
        ] {
            let verdict = budget.admit(statement_kib << 10, node_mib << 20);
            assert_eq!(verdict.is_ok(), admitted, "{statement_kib} KiB of {node_mib} MiB");
        }
    }
}
