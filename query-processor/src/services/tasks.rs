//! Background tasks, parallel scan workers and the signals of the job worker.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore};
use types::SqlResult;

use crate::errors::guarded;
use crate::services::Services;
use crate::services::distance::blocking;
use crate::shortcuts::Shortcut;

/// Wakes the node's job worker, and the sessions that wait for a job.
#[derive(Default)]
pub struct JobSignals {
    wanted: Notify,
    ended: Notify,
}

impl JobSignals {
    pub fn wake(&self) {
        self.wanted.notify_one();
    }

    pub async fn woken(&self) {
        self.wanted.notified().await;
    }

    pub fn notify_ended(&self) {
        self.ended.notify_waiters();
    }

    /// Resolves when this node's worker next finishes a job.
    pub async fn any_ended(&self) {
        self.ended.notified().await;
    }
}

/// The runtime for background work, and the budget of parallel scan workers.
pub struct Tasks {
    runtime: tokio::runtime::Handle,
    scan_workers: Arc<Semaphore>,
}

impl Tasks {
    pub fn on_current_runtime() -> Tasks {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Tasks {
            runtime: tokio::runtime::Handle::current(),
            scan_workers: Arc::new(Semaphore::new(cores)),
        }
    }

    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.runtime
    }
}

impl Services {
    /// Runs `task` on a parallel worker thread. There is one worker per core; if all are busy,
    /// returns `false` without running `task`.
    pub fn try_spawn_worker(&self, task: impl FnOnce() + Send + 'static) -> bool {
        if !Shortcut::ParallelWorkers.is_on() {
            return false;
        }
        let Ok(permit) = Arc::clone(&self.tasks.scan_workers).try_acquire_owned() else {
            return false;
        };
        self.tasks.runtime.spawn_blocking(move || {
            task();
            drop(permit);
        });
        true
    }

    /// Calls `work` for each number below `count`, on this thread and on at most `workers` free
    /// worker threads. Returns the results in order, or the error of the lowest number.
    pub fn map_in_parallel<T: Send + 'static>(
        &self,
        count: usize,
        workers: usize,
        work: impl Fn(usize) -> SqlResult<T> + Send + Sync + 'static,
    ) -> SqlResult<Vec<T>> {
        let (sender, receiver) = mpsc::channel();
        let shared = Arc::new((work, AtomicUsize::new(0)));
        let run = move || {
            let (work, next) = &*shared;
            let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            for number in numbers.take_while(|number| *number < count) {
                // The receiver is dropped only after it has all results.
                let _ = sender.send((number, guarded(|| work(number))));
            }
        };
        for _ in 0..workers.min(count.saturating_sub(1)) {
            if !self.try_spawn_worker(limits::inherit(run.clone())) {
                break;
            }
        }
        run();
        let mut results: Vec<_> = receiver.iter().take(count).collect();
        results.sort_unstable_by_key(|(number, _)| *number);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// Spawns a background task.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        // Boxed, so that tokio's task code is compiled once for all callers.
        self.tasks.runtime.spawn(Box::pin(work) as futures::future::BoxFuture<'static, ()>);
    }

    /// Runs a background job on a thread of its own, so that its computations and reads do not delay
    /// the runtime's workers, which also run Raft.
    pub fn spawn_job(&self, job: impl Future<Output = ()> + Send + 'static) {
        let (runtime, job) =
            (self.tasks.runtime.clone(), Box::pin(job) as futures::future::BoxFuture<'static, ()>);
        self.tasks.runtime.spawn_blocking(move || runtime.block_on(job));
    }

    /// Blocks a statement's thread until `future` completes. If the thread is a tokio worker, tokio
    /// first moves its other tasks to another thread.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        blocking(|| tokio::task::block_in_place(|| self.tasks.runtime.block_on(future)))
    }

    /// Like [`Services::block_on`], but keeps the thread's other tasks if `future` is ready at once.
    pub fn block_on_unless_ready<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        let ready = {
            let _runtime = self.tasks.runtime.enter();
            futures::FutureExt::now_or_never(future.as_mut())
        };
        ready.unwrap_or_else(|| self.block_on(future))
    }

    /// Blocks like [`Services::block_on`] for `time`, which does not count as a wait for another region.
    pub fn pause(&self, time: Duration) {
        self.block_on_uncounted(async { tokio::time::sleep(time).await });
    }

    /// Like [`Services::block_on`], for a wait that does not count as one for another region.
    pub fn block_on_uncounted<T>(&self, future: impl Future<Output = T>) -> T {
        tokio::task::block_in_place(|| self.tasks.runtime.block_on(future))
    }
}
