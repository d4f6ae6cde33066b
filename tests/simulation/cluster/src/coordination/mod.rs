//! The workloads of the `coordination` plans. They run the production code of the `coordination`
//! and `locks` crates.
//!
//! Their sessions run inside the nodes, as a query processor's do, and die with them. They also time
//! out and disconnect at any step. Each [`Subject`] records what its sessions did and were told, and
//! checks its guarantees against the journals.

pub mod advisory;
pub mod barriers;
pub mod collection;
mod lock_rows;
pub mod lock_service;
pub mod notifications;
pub mod sequences;
pub mod waits;

use std::sync::Arc;

use protocol::transaction::DecidedTransaction;

use crate::node::{Node, Setup};
use crate::plan::Plan;
use crate::trace::Trace;

pub const SUBJECTS: [&Subject; 6] = [
    &waits::SUBJECT,
    &collection::SUBJECT,
    &advisory::SUBJECT,
    &barriers::SUBJECT,
    &notifications::SUBJECT,
    &sequences::SUBJECT,
];

/// One protocol with its workload. The plan `NAME` or `NAME:MIX` runs it alone.
pub struct Subject {
    pub name: &'static str,
    pub bugs: &'static [Bug],
    /// The events that a campaign must reach.
    pub marks: &'static [&'static str],
    /// Creates the record of one simulation, which all its nodes share.
    new: fn() -> Arc<dyn Workload>,
}

/// A deliberate bug in the production code.
pub struct Bug {
    pub description: &'static str,
    /// A plan that reaches the bug, such as `waits:calm`.
    pub plan: &'static str,
    /// The start of the fault that the checker must report.
    pub fault: &'static str,
    pub inject: fn(),
}

/// Every subject's bugs.
pub fn bugs() -> impl Iterator<Item = &'static Bug> {
    SUBJECTS.into_iter().flat_map(|subject| subject.bugs)
}

pub trait Workload: Send + Sync {
    /// Starts the services of a process that does not serve SQL, such as a witness.
    fn start_without_sessions(self: Arc<Self>, _node: &Arc<Node>, _setup: &Setup) {}

    /// Starts a process's services and sessions. The sessions follow [`Setup::stage`].
    fn start(self: Arc<Self>, node: &Arc<Node>, setup: &Setup);

    /// Whether the sessions have ended, and these nodes have made their final checks.
    fn is_finished(&self, nodes: &[u64]) -> bool;

    /// Reports each violated guarantee to `trace`.
    fn judge(&self, committed: &[DecidedTransaction], trace: &Trace);
}

/// The workloads that `plan` selects, each with the name of its subject.
pub fn workloads(plan: &Plan) -> Vec<(&'static str, Arc<dyn Workload>)> {
    let selected = SUBJECTS.into_iter().filter(|subject| plan.subjects.contains(&subject.name));
    selected.map(|subject| (subject.name, (subject.new)())).collect()
}

/// The subjects of the plan with this name: all for `coordination`, and none for a plain fault mix.
pub fn subjects_of(plan: &str) -> Vec<&'static str> {
    let names = SUBJECTS.into_iter().map(|subject| subject.name);
    names.filter(|name| plan == "coordination" || plan == *name).collect()
}
