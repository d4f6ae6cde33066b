//! DDL leases and barriers, which let a schema change commit although its tables are being written.
//!
//! The adjudicators refuse the second to commit of a schema change and a concurrent writer of its
//! table. Under steady writers that would always be the schema change. So it first takes these steps:
//!
//! ```text
//!  1. lease      publish the tables' lock ids in a system row; other transactions wait for it at COMMIT
//!  2. barrier    claim the ids in a commit without writes; writers that missed the lease abort
//!  3. advance    move the snapshot to the barrier, which also validated everything read so far
//! ```
//!
//! Steps 1 and 2 are one commit. They are separate if that commit is refused, as it is when the row of
//! the leases has changed since the snapshot that the barrier must validate.
//!
//! Example with a crash: the node of a migration is killed after step 2. Its lease expires and the
//! writers go on. If the node was only paused, its COMMIT finds their writes and fails with 40001.
//! Correctness never depends on a lease.
//!
//! | module | job |
//! | --- | --- |
//! | `stored` | the row that lists a database's leases |
//! | `lease` | takes, renews and releases one lease |
//! | `barrier` | the commits that abort the writers which missed the lease |
//! | `waiters` | wakes the transactions that wait for a lease to end |
//!
//! Upholds: K6

mod barrier;
mod lease;
mod mutation;
mod stored;
mod waiters;

pub use barrier::{Validation, barrier};
pub use lease::{Lease, LeaseHolder, Reservation, Taken, Waiting};
pub use mutation::Mutation;
pub use stored::Leases;
pub use waiters::LeaseWaiters;
