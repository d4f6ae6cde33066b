//! Row and table locks across a cluster.
//!
//! ```text
//!  session ── Handle ──▶ Router ──┬─ row lock ──────────▶ Server of the node that leads the key's shard
//!               │                 ├─ weak table lock ───▶ Server of this node
//!            Client               └─ strong table lock ─▶ Server of every node
//!        (renews leases)
//! ```
//!
//! Locks are in memory and leased. They decide who waits, never who commits: every transaction is still validated at
//! COMMIT, so a lost lock costs at most a serialization failure. See `docs/using/locking.md`.
//!
//! In a planned leader transfer, the shard's row locks and their queues move to the successor.
//!
//! [`LockTable`] and [`deadlock`] do no I/O and read no clock.

mod client;
pub mod deadlock;
mod departures;
mod message;
mod mode;
mod router;
mod server;
mod table;

pub use client::{Client, Handle};
pub use message::{Acquire, Entry, Grant, Owner, Request, Response, Status, Wait, Waiting};
pub use mode::{Mode, ModeSet};
pub use router::{Departing, Network, NodeRouter, Routed, Router, Target};
pub use server::{POLL, Server, TICK};
pub use table::{LEASE_TICKS, LockTable, RowLocks};
