//! The cluster simulator: runs whole nodes deterministically, with the production code below SQL.
//!
//! ```text
//!  clients ══ simulated TCP ══▶ session ─▶ adjudicators, coordinators ─▶ openraft ─▶ write-ahead log ─▶ simulated disk
//!                                  ▲                 ║                     ║
//!                                  │       transport ══ frames, links ══ simulated TCP ══▶ other nodes
//!                                  └── storage ◀── crossbar ◀── deliveries
//! ```
//!
//! The `membership` crate starts the nodes as it does in the server. The production code includes
//! join, placement, trimming and recovery; openraft with the WAL and state machine; the transport;
//! the adjudicators and coordinators; the crossbar; and storage. The simulated parts are
//! connections ([`net`]), disks ([`disk`], and `runtime`'s files, which lose, tear and reorder
//! unsynced writes), clocks ([`clock`]), and processes and machines ([`world`]). In place of SQL,
//! clients scan ranges and commit writes (`session`). The `commit` crate takes their snapshots, and
//! runs the [`large`] workload. Code that blocks a thread in the server runs in `fibers`.
//!
//! The seed determines the whole run. [`entropy`] replaces the system's random numbers, and each
//! process is a single-threaded runtime whose time is paused between ticks. Events are written to a
//! [`trace`], whose digest is the same in every run of a seed.
//! `docs/internals/decisions/testing.md` gives the rationale.
//!
//! ```text
//! cargo xtask sim --seeds 100      many, each in a process of its own
//! cargo xtask sim --seed 17        one, every event
//! cargo xtask sim --plan disks     one mix of faults (tests/simulation/plans)
//! cargo xtask sim --plan large     large and long transactions, in every mix
//! ```
//!
//! Each run has its own process, because libraries keep static counters. Simulated streams are
//! ordered and, as in TCP, duplicate nothing. A full disk is only partly simulated: the WAL task
//! exits instead of waiting for space.
//!
//! Checks: I1, I2, L1, D1, D2, F1, A1

pub mod campaign;
mod client;
pub mod clock;
mod committer;
pub mod coordination;
mod damage;
mod delivered;
pub mod disk;
pub mod entropy;
pub mod fault_injection;
mod faults;
mod fibers;
mod hooks;
pub mod large;
mod mutants;
pub mod net;
mod node;
pub mod operator;
mod placement;
pub mod plan;
mod platform;
pub mod random;
pub mod regions;
mod repair;
mod session;
mod sick_leader;
mod streams;
pub mod tenants;
pub mod trace;
pub mod transit;
mod trap;
pub mod uncertain_reads;
mod verdict;
pub mod world;

pub use client::history;
pub use plan::{Mutant, Plan};
pub use verdict::{Outcome, run};
