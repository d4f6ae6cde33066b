//! The workload and checker for delivery of notifications.

use std::sync::Arc;

use protocol::transaction::DecidedTransaction;

use super::{Bug, Subject, Workload};
use crate::node::{Node, Setup};
use crate::trace::Trace;

pub const SUBJECT: Subject =
    Subject { name: "notifications", bugs: BUGS, marks: &[], new: || Arc::new(Record) };

const BUGS: &[Bug] = &[];

struct Record;

impl Workload for Record {
    fn start(self: Arc<Self>, _: &Arc<Node>, _: &Setup) {}

    fn is_finished(&self, _: &[u64]) -> bool {
        true
    }

    fn judge(&self, _: &[DecidedTransaction], _: &Trace) {}
}
