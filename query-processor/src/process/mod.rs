//! Process isolation: runs query processors as child processes of the node.
//!
//! ```text
//!  client ══ gateway ══ relay ═══════ channel ═══════ session         (one per session)
//!                         │                              │
//!                  node: host ───── control socket ─── child          (one per process)
//!                         │                              │
//!            storage, commits, locks … ═══ RPC ═══ remote services    (one socket per concurrent call)
//! ```
//!
//! The node keeps all state that is shared or must survive a crash of the child: storage, commits,
//! advisory locks, sequences and listeners. The child parses, plans and executes. It inherits the
//! control socket, and all other sockets are passed over that one, so there is no address to
//! connect to.
//!
//! - Every message from the node carries [`messages::NodeProgress`]. A snapshot is never older than
//!   the progress that arrived with its statement. So the snapshot includes every commit that was
//!   acknowledged before the client sent the statement.
//! - A session is *idle* when no transaction is open and every message is answered. The end of a
//!   response and the changes of the session state travel in one frame, so the node can resume an
//!   idle session in another process even if the previous process is gone.
//! - The node keeps an incomplete client message and replays it to the next process.
//! - A session that is never idle, because its client pipelines, leaves a draining process by itself.
//! - Only the node commits, so it knows whether a crashed child's transaction may have committed.
//!
//! Example: a process with three sessions is killed. The idle one resumes elsewhere. The one in a
//! transaction gets 57P02 (crash shutdown). The one that waits for COMMIT gets 08007 (outcome
//! unknown), or 57P02 if the commit was refused.
//!
//! The child does not get the client's socket, because TLS state would have to move and a crash
//! would lose buffered input. Pipelined input is not kept for replay, because one transaction's
//! input has no bound. Resident memory is polled, because `setrlimit` counts unused address space.
//! Shared memory for the watermark would need unsafe code.
//!
//! Copying rows costs more than filtering them, so the child sends the node the same programs as it
//! would send a holder of remote rows. Only immutable built-in functions run in the node, under
//! limits of time and memory; user-defined functions or joins there would defeat the isolation. A
//! page that exceeds the limits or panics is returned as stored.
//!
//! Upholds: S1, S2, A1.

mod attached_rows;
mod channel;
pub mod child;
mod control_socket;
pub mod host;
mod interrupts;
mod local_reads;
mod messages;
mod metrics_buffer;
mod pushed_scans;
mod relay;
mod remote_commit;
mod remote_locks;
mod remote_sequences;
mod remote_services;
mod remote_storage;
mod rpc;
mod rpc_server;
mod stream;
mod usage_reports;

pub use host::Host;
pub use metrics_buffer::count_allocations;
