//! Buffers the metrics of a query processor process and forwards them to the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use limits::shared::Mutex;
use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Label, Level, Metadata, Recorder,
    SharedString, Unit,
};
use serde::{Deserialize, Serialize};

use crate::governor::counted_map::CountedMap;
use crate::process::messages::AsyncRequest;
use crate::process::rpc::RpcClient;
use crate::statistics::usage::Usage;

/// How often the buffer is sent. A killed process loses the metrics of at most this period.
const PERIOD: Duration = Duration::from_millis(250);
/// The samples that one histogram buffers per period. Further ones are dropped.
const MAXIMUM_SAMPLES: usize = 4_096;

#[derive(Default)]
struct Samples(Mutex<Vec<f64>>);

impl HistogramFn for Samples {
    fn record(&self, value: f64) {
        let mut samples = self.0.lock();
        if samples.len() < MAXIMUM_SAMPLES {
            samples.push(value);
        }
    }
}

#[derive(Default)]
struct Inner {
    counters: CountedMap<Key, Arc<AtomicU64>>,
    histograms: CountedMap<Key, Arc<Samples>>,
}

/// The metrics recorder of a query processor process. It buffers metrics until they are sent to the
/// node.
#[derive(Clone, Default)]
pub struct MetricsBuffer(Arc<Inner>);

/// The buffered increments or samples of one metric.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    name: String,
    labels: Vec<(String, String)>,
    count: u64,
    samples: Vec<f64>,
}

impl Recorder for MetricsBuffer {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.0.counters.held().entry(key.clone()).or_default().clone())
    }

    /// Gauges are ignored in a query processor process, because only the node sets them.
    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.0.histograms.held().entry(key.clone()).or_default().clone())
    }
}

impl MetricsBuffer {
    /// Removes and returns the metrics recorded since the last call.
    fn take(&self) -> Vec<Entry> {
        let entry = |key: &Key, count, samples| {
            let label = |label: &Label| (label.key().to_owned(), label.value().to_owned());
            let labels = key.labels().map(label).collect();
            Entry { name: key.name().to_owned(), labels, count, samples }
        };
        let (counters, histograms) = (self.0.counters.held(), self.0.histograms.held());
        let counted = counters.iter().filter_map(|one| {
            let count = one.value().swap(0, Ordering::Relaxed);
            (count > 0).then(|| entry(one.key(), count, Vec::new()))
        });
        let measured = histograms.iter().filter_map(|one| {
            let samples = std::mem::take(&mut *one.value().0.lock());
            (!samples.is_empty()).then(|| entry(one.key(), 0, samples))
        });
        counted.chain(measured).collect()
    }

    pub async fn send(self, rpc: Arc<RpcClient>, usage: Arc<Usage>) {
        loop {
            tokio::time::sleep(PERIOD).await;
            count_allocations();
            let entries = self.take();
            if !entries.is_empty()
                && rpc.call_async::<()>(&AsyncRequest::Metrics { entries }).await.is_err()
            {
                return;
            }
            if rpc.usage_reports.send(&rpc, &usage).await.is_err() {
                return;
            }
        }
    }
}

/// Adds this process's allocations since the last call to the counter of the node and its children.
pub fn count_allocations() {
    static COUNTED: AtomicU64 = AtomicU64::new(0);
    let total = limits::allocations();
    let new = total.saturating_sub(COUNTED.fetch_max(total, Ordering::Relaxed));
    metrics::counter!("quorate_allocations_total").increment(new);
}

/// Adds a process's metrics to the node's recorder.
pub fn add(entries: Vec<Entry>) {
    for Entry { name, labels, count, samples } in entries {
        let labels: Vec<Label> =
            labels.into_iter().map(|(name, value)| Label::new(name, value)).collect();
        let key = Key::from_parts(name, labels);
        let metadata = Metadata::new(module_path!(), Level::INFO, None);
        metrics::with_recorder(|recorder| {
            if count > 0 {
                recorder.register_counter(&key, &metadata).increment(count);
            }
            if !samples.is_empty() {
                let histogram = recorder.register_histogram(&key, &metadata);
                samples.iter().for_each(|sample| histogram.record(*sample));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_buffer_returns_recorded_metrics_only_once() {
        let buffer = MetricsBuffer::default();
        metrics::with_local_recorder(&buffer, || {
            metrics::counter!("a", "kind" => "x").increment(2);
            metrics::counter!("a", "kind" => "x").increment(1);
            metrics::histogram!("b").record(0.5);
        });
        let entry = |name: &str, labels, count, samples| Entry {
            name: name.to_owned(),
            labels,
            count,
            samples,
        };
        let labels = vec![("kind".to_owned(), "x".to_owned())];
        let expected = [entry("a", labels, 3, vec![]), entry("b", vec![], 0, vec![0.5])];
        assert_eq!(buffer.take(), expected);
        assert!(buffer.take().is_empty());
    }
}
