//! Enforces the table locks of DDL and LOCK TABLE against optimistic writers. Validation at COMMIT
//! makes the locks safe, and DDL leases let the lock holder commit despite steady writes.
//!
//! Each relation has two lock ids, which the adjudicators check for conflicts as they check table
//! definitions ([`access`]). At COMMIT, a writing transaction reports the *write id* of each
//! relation that it wrote, and the *read id* of each that it only read. A lock in SHARE mode or
//! stronger claims the write id, and ACCESS EXCLUSIVE claims both ids. If one transaction claims an
//! id that a concurrent one reports, the second to commit gets 40001.
//!
//! Under steady writers the DDL transaction would always be the second to commit. So DDL also takes
//! these steps:
//!
//! ```text
//!  1. lease      publish the lock ids in a system row; other transactions wait for it at COMMIT
//!  2. barrier    claim the ids in a commit without writes; writers that missed the lease abort
//!  3. advance    move the snapshot to the barrier, which also validated everything read so far
//! ```
//!
//! Steps 1 and 2 are one commit. They are separate if that commit is refused, as it is when the row of
//! the leases has changed since the snapshot that the barrier must validate.
//!
//! Example with a crash: the node of a migration is killed after step 2. Its lease expires
//! ([`lease`]) and the writers go on. If the node was only paused, its COMMIT finds their writes
//! and fails with 40001. Correctness never depends on a lease.

mod access;
mod lease;

pub use access::{TableAccess, TableLock};
pub use lease::{Lease, Leases};
