//! Lock queues, leases and deadlock detection for all of Quorate's locks, and the service for row
//! and table locks.
//!
//! | part | job | used by |
//! | --- | --- | --- |
//! | `lock` | the stored holders and queue of one lock | [`advisory`] |
//! | [`lease`] | leases by owner, and their expiry | [`LockTable`]; the stored leases of advisory locks and of DDL |
//! | [`deadlock`] | the search for a cycle of waits | row, table and advisory locks; hot-key queues |
//!
//! These parts and [`LockTable`] do no I/O and read no clock. The query processor stores advisory
//! locks and DDL leases in system rows. Row and table locks are served from memory:
//!
//! ```text
//!  session ── Handle ──▶ Router ──┬─ row lock ──────────▶ Server of the node that leads the key's shard
//!               │                 ├─ weak table lock ───▶ Server of this node
//!            Client               └─ strong table lock ─▶ Server of every node
//!        (renews leases)
//! ```
//!
//! Row and table locks are leased. They decide who waits, never who commits: every transaction is
//! still validated at COMMIT, so a lost lock costs at most a serialization failure. See
//! `docs/using/locking.md`.
//!
//! A waiter is woken by a message, and a released request is refused however late it arrives.
//! In a planned leader transfer, the shard's row locks and their queues move to the successor.

pub mod advisory;
pub mod announcement;
mod client;
pub mod deadlock;
mod departures;
pub mod lease;
mod listing;
mod lock;
mod message;
mod mode;
mod mutation;
mod released;
mod router;
mod server;
mod table;

pub use client::{Awaited, Client, Handle};
pub use message::{
    Acquire, Choice, Chosen, Entry, Grant, Owner, Queue, Queued, Request, Response, RowLock,
    Status, Ticket, Verdict, Wait, Waiting,
};
pub use mode::{Mode, ModeSet};
pub use mutation::Mutation;
pub use router::{CopiedLocks, Departing, Network, NodeRouter, Routed, Router, Target};
pub use server::{Server, TICK};
pub use table::{LEASE_TICKS, LockTable, RowLocks};
