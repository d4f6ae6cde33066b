//! Black-box consistency tests: workloads on real nodes under faults, with histories validated by
//! `clients/checkers`. The sessions and the list, register and bank workloads are those of
//! `clients/consistency`.
//!
//! ```text
//!  clients ──▶ proxy ──▶ quorate ◀── kill, torn write, pause, SIGTERM, recycling
//!     │          ▲
//!     │          └── cut, stall, responses lost
//!     │                            quorate ◀── proxies ──▶ quorate: partitioned, one-way, slow
//!     ▼
//!  one log ──▶ checkers: isolation, durability, invariants and minimum coverage
//! ```
//!
//! All clients share one process and one clock, so the order of events in the log is real time. A
//! transaction is logged before its first byte is sent, and again when its outcome is known.
//! *Failed* means that it certainly had no effect: an error before COMMIT was sent, or an SQLSTATE
//! other than those for an unknown outcome. A failed transaction whose writes are seen later is
//! reported as an anomaly.
//!
//! A workload's *minimum coverage*, called its *floors* in the code, is the required number of
//! commits, conflicts and dependencies. A run with fewer is invalid, because it could have missed
//! anomalies.
//!
//! | module | contents |
//! | --- | --- |
//! | [`layout`] | the nodes of a cluster, their localities and latencies |
//! | [`cluster`] | the running nodes, and process faults |
//! | `members` | maintenance, replacement and upgrade of serving nodes |
//! | [`proxy`] | faults on client connections |
//! | [`faults`] | clock and disk faults inside a node's process |
//! | [`nemesis`], [`injection`] | the kinds of faults; the loop that injects them |
//! | [`scenarios`] | lasting faults, each with a required reaction |
//! | `link_cuts` | a cut link between two leaders, during which writes must resume |
//! | `switchovers` | a primary and a standby behind an endpoint, which swap roles |
//! | `scaling` | a cluster that grows and shrinks under a backup and a standby |
//! | `authority` | node certificates, including short-lived ones |
//! | [`connections`] | how sessions connect to the nodes |
//! | `coverage` | the minimum coverage of the list, register and bank workloads |
//! | [`unique`], [`indexes`], [`migrations`], [`advisory`], [`sequences`], [`row_locks`], [`bulk_updates`] | the other workloads, each with its checker |
//! | [`workload`], [`mod@run`] | concurrent workloads under one kind of fault |
//! | [`progress`] | when a run ends: after a time, or once required counts are reached |
//! | [`stale_reads`] | the negative control: stale reads that the checkers must find |
//! | [`gauges`] | resource use and its limits |
//! | `errors`, [`verdict`] | the SQLSTATEs that a fault explains; the result of a run |
//! | [`campaign`], `summary` | all runs on all layouts; their table and HTML report |
//!
//! Not covered: clocks slightly beyond their bound, and disks that acknowledge an fsync without
//! writing.
//!
//! Checks: L1, I1, I2, I3, D1, D2, A1

pub mod advisory;
mod authority;
pub mod bulk_updates;
pub mod campaign;
pub mod cluster;
pub mod connections;
mod coverage;
mod errors;
pub mod faults;
pub mod gauges;
pub mod indexes;
pub mod injection;
pub mod layout;
mod link_cuts;
mod members;
pub mod migrations;
pub mod nemesis;
pub mod progress;
pub mod proxy;
pub mod row_locks;
pub mod run;
mod scaling;
pub mod scenarios;
pub mod sequences;
pub mod stale_reads;
mod summary;
mod switchovers;
pub mod unique;
pub mod verdict;
pub mod workload;

use ::tests::network;
use consistency_check::{Isolation, concurrency, session, timeline};

pub use cluster::Cluster;
pub use concurrency::Concurrency;
pub use layout::Layout;
pub use nemesis::Nemesis;
pub use network::Wiring;
pub use progress::Length;
pub use run::{Plan, run};
pub use scaling::ScalingPlan;
pub use verdict::Report;
pub use workload::Workload;
