//! Reads from a node's `/metrics` the number of allocations, the number of keys written to the
//! storage engine, and the progress of garbage collection.

use std::cell::Cell;
use std::net::SocketAddr;

use ::tests::server::http_get;

const ALLOCATIONS: &str = "quorate_allocations_total";
const ENGINE_KEYS: &str = "quorate_storage_written_keys_total";
/// Scraping `/metrics` itself causes allocations in the node. Their number is averaged over this
/// many scrapes, because the node's threads update the allocation counter in batches.
const CALIBRATION_SCRAPES: u32 = 20;

pub struct NodeMetrics {
    address: SocketAddr,
    scrapes: Cell<u32>,
}

/// The progress of garbage collection.
pub struct Collection {
    pub collected_versions: f64,
    pub watermark_seconds: f64,
    pub horizon_seconds: f64,
}

/// The counters of work that a node reports. A count is `None` if the binary does not export it.
#[derive(Default)]
pub struct NodeWork {
    pub allocations: Option<f64>,
    pub engine_keys: Option<f64>,
}

/// The counter values at the start of a measurement, and the allocations that one scrape causes.
pub struct Start {
    work: NodeWork,
    scrapes: u32,
    allocations_per_scrape: f64,
}

impl NodeMetrics {
    pub fn new(http_port: u16) -> NodeMetrics {
        NodeMetrics {
            address: SocketAddr::from(([127, 0, 0, 1], http_port)),
            scrapes: Cell::new(0),
        }
    }

    fn scrape(&self) -> Result<String, String> {
        self.scrapes.set(self.scrapes.get() + 1);
        match http_get(self.address, "/metrics") {
            Ok((200, text)) => Ok(text),
            Ok((status, _)) => Err(format!("/metrics: status {status}")),
            Err(error) => Err(format!("/metrics: {error}")),
        }
    }

    pub fn collection(&self) -> Result<Collection, String> {
        let text = self.scrape()?;
        let read = |name: &str| value(&text, name).ok_or_else(|| format!("/metrics lacks {name}"));
        Ok(Collection {
            collected_versions: read("quorate_storage_collected_versions_total")?,
            watermark_seconds: read("quorate_storage_watermark_seconds")?,
            horizon_seconds: read("quorate_storage_horizon_seconds")?,
        })
    }

    fn work(&self) -> Result<NodeWork, String> {
        let text = self.scrape()?;
        Ok(NodeWork {
            allocations: value(&text, ALLOCATIONS),
            engine_keys: value(&text, ENGINE_KEYS),
        })
    }

    /// Reads the counters, and measures the allocations of a scrape. The node must be idle.
    pub fn start_counting(&self) -> Result<Start, String> {
        let mut work = self.work()?;
        let first = work.allocations;
        for _ in 0..CALIBRATION_SCRAPES {
            work = self.work()?;
        }
        let allocations_per_scrape =
            increase(first, work.allocations).unwrap_or(0.0) / f64::from(CALIBRATION_SCRAPES);
        Ok(Start { work, scrapes: self.scrapes.get(), allocations_per_scrape })
    }

    /// The node's work since `start`. Allocations caused by scraping `/metrics` are subtracted.
    pub fn work_since(&self, start: &Start) -> Result<NodeWork, String> {
        let now = self.work()?;
        let scraping = f64::from(self.scrapes.get() - start.scrapes) * start.allocations_per_scrape;
        let allocations = increase(start.work.allocations, now.allocations);
        Ok(NodeWork {
            allocations: allocations.map(|all| (all - scraping).max(0.0)),
            engine_keys: increase(start.work.engine_keys, now.engine_keys),
        })
    }
}

fn increase(before: Option<f64>, after: Option<f64>) -> Option<f64> {
    Some(after? - before?)
}

/// The value of a metric that has no labels.
fn value(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_is_matched_by_its_whole_name() {
        let text = "# TYPE keys counter\nkeys_total 7\nkeys 12\n";
        assert_eq!(value(text, "keys"), Some(12.0));
        assert_eq!(value(text, "key"), None);
    }
}
