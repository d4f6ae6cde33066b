//! Black-box tests of the quorate program: what they start it with, and how they talk to it.
//!
//! Nothing here knows the program's insides. A test starts a node on free ports and a directory of its own, talks to it
//! as any client would, and judges what it sees against PostgreSQL's behaviour.
//!
//! | module | what it holds |
//! | --- | --- |
//! | [`server`] | a node: start, kill, restart, stop, its log, its memory |
//! | [`forming`] | several nodes that form one cluster |
//! | [`global`] | standby clusters, switchover and failover |
//! | [`connect`] | connections of tokio-postgres, plain and with TLS |
//! | [`wire`] | the protocol by hand, for messages that no driver would send |
//! | [`script`] | interleaved steps of several sessions as a table |
//! | [`bank`] | transfers with a ledger, and the checks of what must hold after a crash |
//! | [`disk`] | file systems that can be filled |
//! | [`namespace`] | networks of their own, whose packets a test carries |
//! | [`writers`] | clients that write a table while its definition changes, and know what must be in it |
//! | [`changes`] | such changes, made under these clients, also through a kill |
//! | [`golden`] | data directories of earlier releases, and the scripts that write and read them |
//! | [`command`] | other subcommands of the program, run against a node |
//! | [`endpoint`] | a `quorate endpoint` process |
//! | [`pgbench`] | pgbench through restarts, and that all it counted is stored |
//! | [`upgrades`] | other binaries, nodes that the program starts, and a load that reconnects |
//! | [`wait`] | polling with a deadline |
//!
//! `QUORATE_BIN` names the program; without it, cargo builds it. `QUORATE_TEST_URL=HOST:PORT` lets those tests that only
//! talk run against another server, such as a real PostgreSQL that trusts role `admin`.

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

pub mod bank;
pub mod changes;
pub mod command;
pub mod connect;
pub mod disk;
pub mod endpoint;
pub mod forming;
pub mod global;
pub mod golden;
pub mod namespace;
pub mod pgbench;
mod ports;
pub mod rollback;
pub mod script;
pub mod server;
pub mod setup;
pub mod upgrades;
pub mod wait;
pub mod waits;
pub mod wire;
pub mod writers;

pub use server::{Options, Server};
