//! A model checker for the commit protocol: all interleavings within small bounds, and long random
//! walks beyond them.
//!
//! It runs the production [`adjudicator::Adjudicator`] and [`adjudicator::coordinator::Coordinator`]. The
//! environment is a model: one abstract journal per shard, a network with unbounded delays, clocks,
//! and a budget of faults. In any state, the next step may be:
//!
//! - A message is delivered, in any order. Loss needs no action, because every other step may
//!   happen first. A duplicated message is delivered and also stays in the network.
//! - An append becomes durable, or its result arrives. As a fault, the result is *unknown*, and the
//!   append later becomes durable or is lost.
//! - An adjudicator crashes, any prefix of its appends survives, and a successor takes over. Or the
//!   old one keeps running as a *stale leader*, which still answers messages and closes timestamps.
//! - Time passes, a clock steps, a timestamp is closed, the crossbar reports a delivery, or a
//!   coordinator times out.
//! - A coordinator's node delivers the transaction's durable entry, which acknowledges the commit
//!   if its commit wait is over.
//!
//! The [`properties`] are checked after every step. The search is breadth-first over state
//! fingerprints, so the first counterexample is a shortest one. It is printed as a list of steps. A
//! delivery that changes nothing is not explored, because it is equivalent to losing the message.
//!
//! Separate models cover the choice of rows that are committed ahead of their transaction ([`ahead`]),
//! row locks ([`locks`], [`early_release`]), exclusion constraints ([`announcements`]), advisory locks
//! ([`advisory`]) and validation in storage ([`read_committed`]).
//!
//! # Limits
//!
//! Eviction and range checks in the conflict history are left to the adjudicator's property tests.
//! The network may duplicate a request, possibly to another leader. The refusals `Unavailable` and
//! `TooOld` then apply to one copy only, so guarantee A1 (an abort is distinguishable from an
//! unknown outcome) is not checked for them. The coordinator's own retries are covered.

pub mod advisory;
pub mod ahead;
pub mod announcements;
mod digest;
pub mod early_release;
pub mod locks;
pub mod properties;
pub mod read_committed;
pub mod scenarios;
pub mod search;
pub mod world;

pub use properties::{Property, Violation};
pub use scenarios::Scenario;
pub use search::{Report, explore, walk};
pub use world::{Action, Budget, Bug, World};
