//! Enforces the table locks of DDL and LOCK TABLE against optimistic writers. Validation at COMMIT
//! makes the locks safe, and DDL leases let the lock holder commit despite steady writes.
//!
//! Each relation has two lock ids, which the adjudicators check for conflicts as they check table
//! definitions ([`access`]). At COMMIT, a writing transaction reports the *write id* of each
//! relation that it wrote, and the *read id* of each that it only read. A lock in SHARE mode or
//! stronger claims the write id, and ACCESS EXCLUSIVE claims both ids. If one transaction claims an
//! id that a concurrent one reports, the second to commit gets 40001.
//!
//! Under steady writers the DDL transaction would always be the second to commit. So DDL also takes a
//! [`lease`] on the ids, and commits a [barrier](coordination::barriers).

mod access;
mod lease;

pub use access::{TableAccess, TableLock};
pub use lease::Lease;
