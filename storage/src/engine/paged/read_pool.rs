//! The threads that load pages for [`read_ahead`](super::read_ahead).
//!
//! A thread starts when there is work for it, and ends after some idle time. The caller works too, so
//! its reads finish even if all threads serve others.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::engine::disk::guarded;

/// Below this average time of a load, the pages are in the kernel's cache, and handing a load to another
/// thread costs more than it saves.
const SLOW_LOAD_NANOS: u64 = 80_000;
/// A longer load counts as this long, so that one descheduled thread changes the average little.
const LOAD_NANOS_MAX: u64 = 3 * SLOW_LOAD_NANOS;
/// Each load has this fraction of the weight in the average.
const LOADS_IN_AVERAGE: u64 = 8;
/// After a slow load, this many operations [expect](ReadPool::expects_loads) to need loads too.
const EXPECTING_OPERATIONS: u32 = 16;
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

/// The loads of one caller.
struct Task {
    load: Box<dyn Fn(usize) + Send + Sync>,
    count: usize,
    next: AtomicUsize,
    finished: Mutex<usize>,
    has_finished: Condvar,
}

impl Task {
    /// Runs one load. Returns `false` if all have begun.
    fn step(&self) -> bool {
        let index = self.next.fetch_add(1, Ordering::Relaxed);
        if index >= self.count {
            return false;
        }
        // The caller repeats a load that has failed, and gets the error then.
        let _ = guarded(|| {
            (self.load)(index);
            Ok(())
        });
        let mut finished = self.finished.lock();
        *finished += 1;
        if *finished == self.count {
            self.has_finished.notify_one();
        }
        true
    }
}

#[derive(Default)]
struct Queue {
    /// One task for each waiting caller. They take turns, so a long task does not delay a short one.
    tasks: VecDeque<Arc<Task>>,
    threads: usize,
    idle_threads: usize,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    has_tasks: Condvar,
}

pub(super) struct ReadPool {
    threads_max: usize,
    load_nanos: AtomicU64,
    expecting_operations: AtomicU32,
    shared: Arc<Shared>,
}

impl ReadPool {
    pub fn new(threads_max: usize) -> ReadPool {
        ReadPool {
            threads_max,
            load_nanos: LOAD_NANOS_MAX.into(),
            expecting_operations: 0.into(),
            shared: Arc::default(),
        }
    }

    /// Whether recent loads were slow enough to be worth overlapping.
    pub fn is_useful(&self) -> bool {
        self.threads_max > 0 && self.load_nanos.load(Ordering::Relaxed) >= SLOW_LOAD_NANOS
    }

    /// Whether an operation that begins now will probably wait for the disk. Each call counts as one
    /// operation, so the answer becomes `false` once the pages are cached.
    pub fn expects_loads(&self) -> bool {
        let count_down = |left: u32| left.checked_sub(1);
        self.expecting_operations
            .try_update(Ordering::Relaxed, Ordering::Relaxed, count_down)
            .is_ok()
    }

    /// Runs one load on this thread, and records its duration.
    pub fn timed<T>(&self, load: impl FnOnce() -> T) -> T {
        if self.threads_max == 0 {
            return load();
        }
        let (began, loaded) = (Instant::now(), load());
        let nanos = (began.elapsed().as_nanos() as u64).min(LOAD_NANOS_MAX);
        let earlier = self.load_nanos.load(Ordering::Relaxed) * (LOADS_IN_AVERAGE - 1);
        self.load_nanos.store((earlier + nanos) / LOADS_IN_AVERAGE, Ordering::Relaxed);
        if self.is_useful() {
            self.expecting_operations.store(EXPECTING_OPERATIONS, Ordering::Relaxed);
        }
        loaded
    }

    /// Calls `load` with each number below `count`, concurrently, and waits for all calls.
    pub fn run(&self, count: usize, load: impl Fn(usize) + Send + Sync + 'static) {
        let (next, finished, has_finished) = Default::default();
        let task = Arc::new(Task { load: Box::new(load), count, next, finished, has_finished });
        let mut queue = self.shared.queue.lock();
        queue.tasks.push_back(Arc::clone(&task));
        let wanted = count.saturating_sub(1);
        let woken = wanted.min(queue.idle_threads);
        let started = (wanted - woken).min(self.threads_max - queue.threads);
        queue.threads += started;
        drop(queue);
        for _ in 0..woken {
            self.shared.has_tasks.notify_one();
        }
        for _ in 0..started {
            let shared = Arc::clone(&self.shared);
            let thread = std::thread::Builder::new().name("storage-read".to_owned());
            if thread.spawn(move || shared.serve()).is_err() {
                self.shared.queue.lock().threads -= 1;
            }
        }
        while task.step() {}
        self.shared.queue.lock().tasks.retain(|other| !Arc::ptr_eq(other, &task));
        task.has_finished.wait_while(&mut task.finished.lock(), |finished| *finished < count);
    }
}

impl Shared {
    fn serve(&self) {
        let mut queue = self.queue.lock();
        loop {
            if let Some(task) = queue.tasks.pop_front() {
                if task.next.load(Ordering::Relaxed) < task.count {
                    queue.tasks.push_back(Arc::clone(&task));
                }
                MutexGuard::unlocked(&mut queue, move || task.step());
                continue;
            }
            queue.idle_threads += 1;
            let is_unused = self.has_tasks.wait_for(&mut queue, IDLE_TIME_MAX).timed_out();
            queue.idle_threads -= 1;
            if is_unused && queue.tasks.is_empty() {
                queue.threads -= 1;
                return;
            }
        }
    }
}
