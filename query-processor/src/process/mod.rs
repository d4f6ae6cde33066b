//! A query processor as a process of its own.
//!
//! ```text
//!  client ══ gateway ══ relay ═════ channel ═════ session      (one for each session)
//!                         │                          │
//!                  node: host ─────── door ──────── child      (one for each processor)
//!                         │                          │
//!            storage, commits, locks … ══ lines ══ questions   (as many as threads ask at the same time)
//! ```
//!
//! The node keeps whatever sessions share and whatever must outlive a processor: storage, commits, advisory locks,
//! sequences, who listens. The child parses, plans and executes, and asks the node over *lines* for the rest. Its door is a
//! socket that both sides inherit from each other at the start; all other sockets are handed through it, so there is no
//! address that somebody else could connect to.
//!
//! Rules:
//!
//! - Everything the node says carries [`messages::Stamps`]: how far storage is. A session's snapshot is never older than
//!   the stamps that came with its statement, so it has all that was acknowledged before the client sent it.
//! - A session *rests* while no transaction is open and every message is answered. With the last bytes of an answer comes
//!   what changed in the session's state, in one frame. So the node always knows a resting session as the client knows it,
//!   and goes on with another processor without asking the one before, whether that one drains or is dead.
//! - What a client sent since the last rest is kept while it is no whole message. It goes to the next processor.
//! - Only the node commits. When a processor dies, the node has seen every commit that it asked for, and can tell a client
//!   whether its transaction may have happened.
//!
//! Example: a processor is killed while it serves three sessions. One rests and goes on elsewhere. One has a transaction
//! open: it is told 57P02. One waits for its COMMIT: it is told 08007, or 57P02 if the commit was refused meanwhile.
//!
//! Upholds: S1, S2, A1.

mod answers;
mod channel;
pub mod child;
mod door;
mod far_commit;
pub mod far_locks;
pub mod far_sequences;
mod far_storage;
pub mod host;
pub(crate) mod interrupts;
pub mod lines;
pub mod messages;
mod relay;
pub mod rest;
mod tally;

pub use host::Host;
