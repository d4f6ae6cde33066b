//! History checkers: pure functions that each check one property, wherever the history came from.
//!
//! | module | property | input |
//! | --- | --- | --- |
//! | [`isolation`] | read committed, snapshot isolation (plain, session, strong) and serializability (plain, strict) | a client-side history of list appends or registers |
//! | [`oracle`] | reads match a simple model; the first committer wins; acknowledged commits are visible | timestamps |
//! | [`durability`] | acknowledged transactions are in a journal once, and refused ones are not | the journals' contents |
//! | [`counts`] | no counter increment is lost or doubled | a client-side history |
//! | [`invariants`] | money is conserved, and rows that link to each other still form one ring | one snapshot |
//! | [`applications`] | rules under locks, job queues, ordered ids and notifications | a client-side history, and the final rows |
//! | [`brute`] | as [`isolation`], by trying all orders, to test that checker | a tiny history |
//!
//! # The dependency graph
//!
//! Each transaction has two nodes: its start `s` and its commit `c`. The history orders them:
//!
//! ```text
//!   T1 wrote the version before T2's         c1 ──▶ s2      (first committer wins: no overlap)
//!   T2 read what T1 wrote                    c1 ──▶ s2
//!   T1 read the version before T2's          s1 ──▶ c2
//!   T1 was acknowledged before T2 was sent   c1 ──▶ s2      (strong)
//!   always                                   s1 ──▶ c1
//! ```
//!
//! A cycle means that no timeline explains the history, which violates snapshot isolation. Write
//! skew gives `s1 → c2` and `s2 → c1`, which is no cycle. Merging `s` and `c` into one node makes
//! the same edges check serializability. Without the third kind of edge, they check read committed.
//!
//! # Limits
//!
//! Appends that were never read cannot be ordered, so a conflict between two of them goes
//! undetected. End each run by reading all keys.
//!
//! Checks: L1, I1, I2, I3

pub mod applications;
pub mod brute;
pub mod counts;
pub mod durability;
mod graph;
pub mod history;
pub mod invariants;
pub mod isolation;
pub mod oracle;
pub mod registers;
pub mod report;
mod versions;
mod witness;

pub use history::{History, Operation, Recorder, Status, Transaction};
pub use isolation::{Level, check};
pub use report::{Basis, Class, Counters, Dependency, Finding, MinimumCoverage, Report};
