//! The harness for black-box tests of the `quorate` binary: process control, clients and workloads.
//!
//! Nothing here depends on server internals. A test starts a node on free ports and a temporary
//! directory, connects as an ordinary client, and compares the results with PostgreSQL's behaviour.
//!
//! | module | contents |
//! | --- | --- |
//! | [`server`] | a node: start, kill, restart, stop, its log, its memory |
//! | [`recycling`] | nodes of both isolations whose query processors a test replaces |
//! | [`forming`] | several nodes that form one cluster |
//! | [`global`] | standby clusters, switchover and failover |
//! | [`copies`] | comparison of a database with a standby or a restore |
//! | [`connect`] | connections of tokio-postgres, plain and with TLS |
//! | [`wire`] | raw protocol messages, including those that no driver sends |
//! | [`script`] | interleaved steps of several sessions as a table |
//! | [`audit`] | reads a node's audit log |
//! | [`bank`] | a transfer workload and its invariants |
//! | [`disk`] | file systems that can be filled |
//! | [`namespace`] | network namespaces whose packets a test forwards |
//! | [`network`] | delay and faults on the links between nodes, through proxies or a packet switch |
//! | [`regions`] | a cluster whose regions are apart |
//! | [`writers`] | clients that write a table during DDL, and a model of its contents |
//! | [`changes`] | online schema changes under those clients, with and without a crash |
//! | [`oversized`] | a generator of oversized arguments for every function, type and setting |
//! | [`golden`] | data directories of earlier releases, and the scripts that write and read them |
//! | [`command`] | other subcommands of the program, run against a node |
//! | [`endpoint`] | a `quorate endpoint` process |
//! | [`pgbench`] | pgbench through restarts, and a check that its commits are stored |
//! | [`postgres`] | a PostgreSQL server |
//! | [`upgrades`] | for upgrade tests: other binaries, nodes that `quorate` itself starts, and clients that reconnect |
//! | [`rollback`] | disk snapshots of a running node, and rollbacks to them |
//! | [`seed()`] | the seed of a randomized test |
//! | [`setup`] | external programs and root privileges |
//! | [`wait`] | polling with a deadline |
//! | [`waits`] | scripts whose steps wait for locks |
//! | [`wal`] | damage to the WAL of a stopped node |
//!
//! `QUORATE_BIN` names the binary; without it, cargo builds one. `QUORATE_TEST_URL=HOST:PORT` runs
//! the tests that need only a connection against another server, such as a PostgreSQL that trusts
//! role `admin`.

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

pub mod arrivals;
pub mod audit;
pub mod bank;
pub mod changes;
pub mod command;
pub mod connect;
pub mod copies;
pub mod disk;
pub mod endpoint;
pub mod forming;
pub mod global;
pub mod golden;
pub mod namespace;
pub mod network;
pub mod oversized;
pub mod pgbench;
pub mod postgres;
pub mod recycling;
pub mod regions;
pub mod rollback;
pub mod script;
mod seed;
pub mod server;
pub mod setup;
pub mod upgrades;
pub mod wait;
pub mod waits;
pub mod wal;
pub mod wire;
pub mod writers;

pub use seed::seed;
pub use server::{Options, Server};
