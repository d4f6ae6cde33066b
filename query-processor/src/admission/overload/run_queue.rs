//! Measures how long a thread waits in the kernel's run queue.

use std::io::Read;
use std::time::{Duration, Instant};

use super::limit::Sample;

/// The nanoseconds that this thread has waited for a CPU, and the number of its time slices. `None`
/// if the kernel does not count them.
fn totals() -> Option<(u64, u64)> {
    let mut text = [0; 96];
    let length = std::fs::File::open("/proc/thread-self/schedstat").ok()?.read(&mut text).ok()?;
    let mut fields = str::from_utf8(&text[..length]).ok()?.split_ascii_whitespace().skip(1);
    Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}

/// Runs `work`, which has been ready to run since `ready_at`. Sleeps and lock waits do not count.
pub fn measure<T>(ready_at: Instant, work: impl FnOnce() -> T) -> (T, Sample) {
    let mut sample = Sample { waited: ready_at.elapsed(), turns: 1 };
    let before = totals();
    let result = work();
    if let Some((before, after)) = before.zip(totals()) {
        sample.waited += Duration::from_nanos(after.0.saturating_sub(before.0));
        sample.turns = u32::try_from(1 + after.1.saturating_sub(before.1)).unwrap_or(u32::MAX);
    }
    (result, sample)
}
