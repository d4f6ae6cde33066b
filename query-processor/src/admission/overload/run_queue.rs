//! Measures how long a thread waits in the kernel's run queue.

use std::io::Read;
use std::time::{Duration, Instant};

use super::limit::Sample;

/// The nanoseconds that this thread has run and has waited for a CPU, and the number of its time
/// slices. `None` if the kernel does not count them.
fn totals() -> Option<[u64; 3]> {
    let mut text = [0; 96];
    let length = std::fs::File::open("/proc/thread-self/schedstat").ok()?.read(&mut text).ok()?;
    let mut fields = str::from_utf8(&text[..length]).ok()?.split_ascii_whitespace();
    let mut next = || fields.next()?.parse::<u64>().ok();
    Some([next()?, next()?, next()?])
}

/// Runs `work`, which has been ready to run since `ready_at`. Sleeps and lock waits do not count.
pub fn measure<T>(ready_at: Instant, work: impl FnOnce() -> T) -> (T, Sample) {
    let mut sample = Sample { waited: ready_at.elapsed(), turns: 1, ran: Duration::ZERO };
    let before = totals();
    let result = work();
    if let Some((before, after)) = before.zip(totals()) {
        let [ran, waited, slices] = [0, 1, 2].map(|at| after[at].saturating_sub(before[at]));
        sample.ran = Duration::from_nanos(ran);
        sample.waited += Duration::from_nanos(waited);
        sample.turns = u32::try_from(1 + slices).unwrap_or(u32::MAX);
    }
    (result, sample)
}
