//! Black-box consistency runs: workloads over real connections to real nodes, under faults, judged by `tests/simulation/checkers`.
//!
//! ```text
//!  clients ──▶ proxy ──▶ quorate ◀── kill, torn write, pause, SIGTERM, recycling
//!     │          ▲
//!     │          └── cut, stall, answers lost
//!     │                            quorate ◀── proxies ──▶ quorate: parted, one way only, slow
//!     ▼
//!  one log ──▶ checkers: isolation, durability, invariants, and floors that say whether the silence means something
//! ```
//!
//! One process and one clock: the order of the events in the log is real time. A transaction is noted before its first
//! byte is sent and again when its end is known. *Failed* means that it surely has no effect: an error before COMMIT was
//! sent, or an answer with an SQLSTATE that is not of the unknown kind. That is taken at its word: what was called failed
//! and is seen later is a finding.
//!
//! | module | what it holds |
//! | --- | --- |
//! | [`layout`] | which nodes there are, where they stand, how far apart |
//! | [`cluster`] | the nodes: own processes, or addresses of nodes that somebody else runs |
//! | [`members`] | maintenance, replacement and upgrades of nodes that serve |
//! | [`proxy`] | the way from clients to a node: cut, stalled, answers held back |
//! | [`network`] | the ways between nodes: blocked, slow, reset, each direction on its own; by proxies, or packet by packet |
//! | [`faults`] | inside a node's process: clocks that are off, disks that are slow or fail |
//! | [`nemesis`], [`disturb`] | the kinds of faults; who does them |
//! | [`bad_days`] | faults that last, the reaction that each must have, and that the survivors go on |
//! | `links` | one cut link between two leaders, and that writes resume |
//! | `switchovers` | a primary and a standby behind an endpoint, which swap roles |
//! | `authority` | certificates of nodes, also such that expire |
//! | [`concurrency`] | which sessions are optimistic and which lock |
//! | [`session`] | one client's connection, and what an end of a transaction means |
//! | [`lists`], [`registers`], [`bank`], [`unique`], [`indexes`], [`migrations`], [`advisory`], [`sequences`], [`row_locks`] | the workloads, each with its judge |
//! | [`workload`], [`run`] | workloads at the same time under one nemesis, from start to verdict |
//! | [`progress`] | when a run ends: after a time, or on counts |
//! | [`stale_reads`] | the negative control: stale reads that the checkers must find |
//! | [`gauges`] | what nodes use, and when it is too much |
//! | [`timeline`], [`verdict`] | what clients felt and were told; what came out |
//! | [`campaign`], [`page`] | all runs, one after the other on each layout; the report as a page |
//! | [`edn`] | histories in the form that Jepsen's Elle reads |
//!
//! What it does not show: clocks a little beyond their bound, disks that lie.
//!
//! Checks: L1, I1, I2, I3, D1, D2, A1,

pub mod advisory;
mod authority;
pub mod bad_days;
pub mod bank;
pub mod campaign;
pub mod cluster;
pub mod concurrency;
pub mod disturb;
pub mod edn;
pub mod faults;
pub mod gauges;
pub mod indexes;
pub mod layout;
mod links;
pub mod lists;
mod members;
pub mod migrations;
pub mod nemesis;
pub mod network;
pub mod page;
pub mod progress;
pub mod proxy;
pub mod registers;
pub mod row_locks;
pub mod run;
pub mod sequences;
pub mod session;
pub mod stale_reads;
mod switchovers;
pub mod timeline;
pub mod unique;
pub mod verdict;
pub mod workload;

pub use cluster::Cluster;
pub use concurrency::Concurrency;
pub use layout::Layout;
pub use nemesis::Nemesis;
pub use network::Wiring;
pub use progress::Length;
pub use run::{Plan, run};
pub use verdict::Report;
pub use workload::Workload;
