//! The metrics of a WAL sync. Their handles are registered once and reused, because recording them
//! is on the path of every commit.

use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};

pub(crate) struct WriterMetrics {
    fsync_seconds: Histogram,
    fsyncs: Counter,
    written_bytes: Counter,
    batch_bytes: Histogram,
    batch_records: Histogram,
}

impl Default for WriterMetrics {
    fn default() -> WriterMetrics {
        WriterMetrics {
            fsync_seconds: histogram!("quorate_journal_fsync_seconds"),
            fsyncs: counter!("quorate_journal_fsyncs_total"),
            written_bytes: counter!("quorate_journal_written_bytes_total"),
            batch_bytes: histogram!("quorate_journal_batch_bytes"),
            batch_records: histogram!("quorate_journal_batch_records"),
        }
    }
}

impl WriterMetrics {
    pub fn record_sync(&self, took: Duration, bytes: u64, records: u64) {
        self.fsync_seconds.record(took);
        self.fsyncs.increment(1);
        self.written_bytes.increment(bytes);
        self.batch_bytes.record(bytes as f64);
        self.batch_records.record(records as f64);
    }
}
