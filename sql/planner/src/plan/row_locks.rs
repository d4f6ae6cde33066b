//! The parts of a [LockRows](super::Operator::LockRows) node.

use std::sync::Arc;

use catalog::Relation;

use super::{LockStrength, LockWait, Plan, ScanColumn};

#[derive(Clone)]
pub struct LockTarget {
    pub relation: Arc<Relation>,
    /// The input column that holds the row's key. If it is NULL, as for an unmatched row of an
    /// outer join, nothing is locked.
    pub key_column: usize,
    pub strength: LockStrength,
    pub wait: LockWait,
}

/// Computes the node's input again for given versions of the locked rows.
#[derive(Clone)]
pub struct Recheck {
    /// The input, with working tables in place of its tables. It returns at most one row.
    pub plan: Plan,
    pub sources: Vec<RecheckSource>,
    pub carried: Vec<CarriedSide>,
}

/// A working table of a [`Recheck`] that stands for a side of a join without a locked table.
#[derive(Clone)]
pub struct CarriedSide {
    pub working_table: usize,
    /// The positions of its values in the row that is rechecked.
    pub columns: Vec<usize>,
}

/// A working table of a [`Recheck`]. It holds the locked row if that belongs to `relation`.
#[derive(Clone)]
pub struct RecheckSource {
    /// The position of the [`LockTarget`]. A partitioned table has a source for each partition.
    pub target: usize,
    pub working_table: usize,
    pub relation: Arc<Relation>,
    pub columns: Vec<ScanColumn>,
    /// If one of these columns has changed, the plan's result is not valid.
    pub fixed: Vec<ScanColumn>,
}
