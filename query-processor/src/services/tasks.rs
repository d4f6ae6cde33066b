//! Background tasks, parallel scan workers and the signals of the job worker.

use std::sync::Arc;

use tokio::sync::{Notify, Semaphore};

use crate::services::Services;

/// Wakes the node's worker, and who waits for it.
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
    helpers: Arc<Semaphore>,
}

impl Tasks {
    pub fn on_current_runtime() -> Tasks {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Tasks {
            runtime: tokio::runtime::Handle::current(),
            helpers: Arc::new(Semaphore::new(cores)),
        }
    }
}

impl Services {
    /// Has another thread run something, unless as many are at that as the machine has cores.
    pub fn help(&self, task: impl FnOnce() + Send + 'static) -> bool {
        let Ok(permit) = Arc::clone(&self.tasks.helpers).try_acquire_owned() else {
            return false;
        };
        self.tasks.runtime.spawn_blocking(move || {
            task();
            drop(permit);
        });
        true
    }

    /// Runs something beside the sessions.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        // Boxed, so that tokio's task code is compiled once for all callers.
        self.tasks.runtime.spawn(Box::pin(work) as futures::future::BoxFuture<'static, ()>);
    }

    /// Waits for a future from code that runs a statement on a thread. Statements run on threads that may block, or on
    /// a worker of the runtime that others then take over from.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        tokio::task::block_in_place(|| self.tasks.runtime.block_on(future))
    }
}
