//! Spawns boxed tokio tasks, to reduce code size.
//!
//! tokio compiles its task code, some 25 KB without optimization, once for each type of future or
//! closure. Through these functions it is compiled once for each type of result, at the cost of an
//! allocation per task. Tasks that start for every request use [`spawn_unboxed`] or [`spawn_on`].
//!
//! Code that the simulator runs never spawns directly, so that it can [delay](delay_start) each task.

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::fault_injection::{delay_start, start_yields};

/// Spawns a task like [`tokio::spawn`], but boxes the future to reduce code size.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(delay_start(Box::pin(task)))
}

/// In a release build, this is [`tokio::spawn`].
#[inline]
pub fn spawn_unboxed<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    if start_yields() == 0 { tokio::spawn(task) } else { spawn(task) }
}

/// In a release build, this is [`Handle::spawn`].
#[inline]
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    match start_yields() {
        0 => runtime.spawn(task),
        _ => runtime.spawn(delay_start(Box::pin(task))),
    }
}

/// Runs `work` like [`tokio::task::spawn_blocking`], but boxes the closure to reduce code size.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking(Box::new(work) as Box<dyn FnOnce() -> T + Send>)
}
