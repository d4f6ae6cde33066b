//! Collects the status and metrics of all nodes, and shares them among the browsers that use one
//! console.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

pub use super::resources::ResourcePoint;
pub use super::series::Point;
use super::{MAXIMUM_NODES, Ring};
use super::{resources, series};
use crate::host::{Host, Report};

/// How long fetched node reports are reused. Browsers share them, so more browsers cause no more
/// traffic between nodes.
const MAXIMUM_AGE: Duration = Duration::from_millis(900);
/// How many sampling intervals the charts wait for a node whose samples are late.
const MAXIMUM_DELAY_SLOTS: u64 = 2;

#[derive(Default)]
pub struct Collector {
    rings: BTreeMap<u32, Ring>,
    reports: Vec<NodeReport>,
    refreshed: Option<Instant>,
}

#[derive(Serialize)]
pub struct NodeReport {
    node: u32,
    #[serde(flatten)]
    report: Report,
}

impl Collector {
    pub async fn refresh(&mut self, host: &dyn Host) {
        if self.refreshed.is_some_and(|at| at.elapsed() < MAXIMUM_AGE) {
            return;
        }
        let known = self.rings.iter().filter_map(|(node, ring)| Some((*node, ring.newest_slot()?)));
        let known = known.collect();
        self.absorb(host.reports(&known).await);
        self.refreshed = Some(Instant::now());
    }

    fn absorb(&mut self, reports: Vec<(u32, Report)>) {
        self.reports.clear();
        for (node, mut report) in reports.into_iter().take(MAXIMUM_NODES) {
            if self.rings.len() == MAXIMUM_NODES && !self.rings.contains_key(&node) {
                let stalest = self.rings.iter().min_by_key(|(_, ring)| ring.newest_slot());
                let stalest = *stalest.expect("the map is full").0;
                self.rings.remove(&stalest);
            }
            let ring = self.rings.entry(node).or_default();
            std::mem::take(&mut report.samples).into_iter().for_each(|sample| ring.push(sample));
            self.reports.push(NodeReport { node, report });
        }
    }

    pub fn reports(&self) -> &[NodeReport] {
        &self.reports
    }

    /// The chart points for the last `seconds` seconds, summed over all nodes.
    pub fn points(&self, seconds: u64) -> Vec<Point> {
        series::points(self.rings.values(), self.end(), seconds)
    }

    /// The resource use in the last `seconds` seconds, separately for each node.
    pub fn resources(&self, seconds: u64) -> Vec<ResourcePoint> {
        resources::points(&self.rings, self.end(), seconds)
    }

    /// The last sampling interval that the charts show. This is the newest interval that every
    /// responding node has reported. However, the charts never lag more than `MAXIMUM_DELAY_SLOTS`
    /// intervals behind the newest sample of any node.
    fn end(&self) -> u64 {
        let newest = self.rings.values().filter_map(Ring::newest_slot).max().unwrap_or(0);
        let answering = self.reports.iter().filter_map(|one| self.rings.get(&one.node));
        let complete = answering.filter_map(Ring::newest_slot).min().unwrap_or(newest);
        complete.max(newest.saturating_sub(MAXIMUM_DELAY_SLOTS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{COUNTERS, Sample};
    use crate::host::Survives;

    fn report(node: u32, newest: u64) -> (u32, Report) {
        let samples = (1..=newest)
            .map(|slot| Sample { slot, counts: [0.0; COUNTERS], resources: None, refusals: 0.0 })
            .collect();
        let status = serde_json::value::to_raw_value(&()).unwrap();
        (node, Report { status, topology: None, survives: Survives::default(), samples })
    }

    #[test]
    fn charts_wait_for_late_nodes_but_not_for_unreachable_ones() {
        let mut collector = Collector::default();
        collector.absorb(vec![report(1, 10), report(2, 9)]);
        assert_eq!(collector.points(300).len(), 9);
        collector.absorb(vec![report(1, 20), report(2, 9)]);
        assert_eq!(collector.points(300).len(), 18);
        collector.absorb(vec![report(1, 20)]);
        assert_eq!(collector.points(300).len(), 20);
    }

    #[test]
    fn console_metrics_history_stays_bounded_when_nodes_are_replaced() {
        let mut collector = Collector::default();
        for node in 1..=MAXIMUM_NODES as u32 + 5 {
            collector.absorb(vec![report(node, node.into())]);
        }
        assert_eq!(collector.rings.len(), MAXIMUM_NODES);
        assert_eq!(collector.rings.keys().next(), Some(&6));
    }
}
