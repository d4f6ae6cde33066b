//! The `xmin` of recent results of `pg_current_snapshot()`. An id that had finished at one snapshot
//! has also finished at every later one, so the next call need not read its outcome record.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::threshold::Threshold;

use super::Xid;

/// How many snapshots are remembered. A call with an older snapshot reads all outcome records.
const REMEMBERED: Threshold = Threshold::new(1_024, 1..=2);

#[derive(Default)]
pub struct FinishedIds(Mutex<BTreeMap<Timestamp, Xid>>);

impl FinishedIds {
    /// An id below which every transaction had finished at `tau`.
    pub fn bound_at(&self, tau: Timestamp) -> Xid {
        self.0.lock().range(..=tau).next_back().map_or(Xid(0), |(_, xmin)| *xmin)
    }

    pub fn record(&self, tau: Timestamp, xmin: Xid) {
        let mut bounds = self.0.lock();
        bounds.insert(tau, xmin);
        while bounds.len() > REMEMBERED.get() {
            bounds.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bound_applies_only_to_the_same_and_later_snapshots() {
        let finished = FinishedIds::default();
        finished.record(Timestamp(10), Xid(7));
        let bounds = [9, 10, 11].map(|tau| finished.bound_at(Timestamp(tau)));
        assert_eq!(bounds, [Xid(0), Xid(7), Xid(7)]);
    }
}
