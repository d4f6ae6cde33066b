//! The core simulator: the commit state machines of a whole cluster on one deterministic message
//! bus.
//!
//! ```text
//!   clients ──▶ coordinator ──▶ bus ──▶ adjudicators ──append──▶ journals (terms, elections)
//!      ▲                         │  drops, duplicates, delays, reorders    │
//!      └── replica ◀── merge ◀───┴─────── closed timestamps, entries ◀─────┘
//! ```
//!
//! It runs the production [`adjudicator::Adjudicator`], [`adjudicator::coordinator::Coordinator`] and
//! [`crossbar::Merge`]. The rest are models: journals, whose appends become durable, end as unknown
//! or are lost in an election; storage, which loses unflushed versions in a crash; and clocks, with
//! offset, drift and steps within or far beyond their error bound.
//!
//! A seed determines the cluster's size, the fault rates, the adjudicators' limits and every event
//! ([`plan`]). Faults are injected for the first few seconds. After that, every node must be able
//! to read all keys and to commit. Finally all checkers run ([`verdict`]).
//!
//! ```text
//!   cargo run -p simulation-core -- --seeds 1000        many runs, in parallel
//!   cargo run -p simulation-core -- --seed 17 --trace   one run, with every event
//!   cargo run -p simulation-core -- --mutants           each injected bug, and the checkers that detect it
//! ```
//!
//! It does not cover openraft, the transport, the disk code or SQL. The cluster simulator and the
//! black-box tests do.
//!
//! Checks: I1, I2, I3, L1, D1, D2, F1, F2, A1

pub mod campaign;
mod client;
pub mod fault_injection;
mod journal;
mod locking;
pub mod mutants;
pub mod plan;
pub mod random;
mod replica;
pub mod request;
mod shards;
pub mod verdict;
pub mod work;
mod world;

pub use campaign::{Campaign, campaign};
pub use plan::{Mutant, Plan};
pub use verdict::{Checker, Fault, Outcome, run};
