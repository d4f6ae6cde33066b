//! Waiting for row and table locks: timeouts, cancellation and deadlocks.
//!
//! | module | job |
//! | --- | --- |
//! | `request` | one session's request, from its first try until it is granted or withdrawn |
//! | `detector` | one deadlock search for all waiters of a process |
//!
//! 1. A waiter sends its request once, and sleeps until the lock table wakes it. It repeats the request
//!    only if the lock table may have lost it.
//! 2. A [`LockRequest`] that is dropped before it is granted releases whatever it may have got. That is
//!    how a statement is cancelled. Lock tables refuse the request if it arrives after this release.
//! 3. `lock_timeout` and `deadlock_timeout` apply to each key separately.
//! 4. A waiter whose `deadlock_timeout` has passed is served by the [`Detector`]. It fails only if two
//!    listings in a row make it the victim of the same waits.
//!
//! Example with a crash: a session on node 1 waits at node 2, which is killed. Node 1 gets no answer
//! when it verifies its waiters, or sees that node 3 has become the leader. The session repeats its
//! request there, and gets the lock, since the old holder's has died with node 2. If both then commit,
//! validation refuses one of them.
//!
//! Upholds: K2, K4

mod detector;
mod mutation;
mod request;

pub use detector::{Detector, Host};
pub use mutation::Mutation;
pub use request::{Failure, LockRequest, Outcome, Permit, Timeouts};
