//! Spawns boxed tokio tasks, to reduce code size.
//!
//! tokio compiles its task code, some 25 KB without optimization, once for each type of future or
//! closure. Through these functions it is compiled once for each type of result, at the cost of an
//! allocation per task. Tasks that start for every request use tokio directly.

use tokio::task::JoinHandle;

use crate::fault_injection::delay_start;

/// Spawns a task like [`tokio::spawn`], but boxes the future to reduce code size.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(delay_start(Box::pin(task)))
}

/// Runs `work` like [`tokio::task::spawn_blocking`], but boxes the closure to reduce code size.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking(Box::new(work) as Box<dyn FnOnce() -> T + Send>)
}
