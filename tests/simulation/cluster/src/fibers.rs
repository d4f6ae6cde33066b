//! Runs blocking production code on the simulator's single thread.
//!
//! A *fiber* is a task with a stack of its own. Where the server would block a thread, [`block_on`]
//! suspends the fiber, and the simulation goes on. Killing a process unwinds the stacks of its fibers.
#![allow(unsafe_code, reason = "a suspended stack is neither Send nor reachable by a reference")]

use std::cell::Cell;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use corosensei::{Coroutine, CoroutineResult, Yielder};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// What [`block_on`] needs of the fiber that calls it.
struct Running<'a> {
    yielder: &'a Yielder<(), ()>,
    /// Wakes the fiber's task.
    waker: Waker,
}

thread_local! {
    /// The running fiber's [`Running`], which is on its stack. Null outside a fiber.
    static RUNNING: Cell<*const ()> = const { Cell::new(std::ptr::null()) };
}

struct Fiber(Coroutine<(), (), ()>);

// SAFETY: a simulation has one thread, on which all its runtimes run and are dropped.
unsafe impl Send for Fiber {}

impl Future for Fiber {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        struct Leave;
        impl Drop for Leave {
            fn drop(&mut self) {
                RUNNING.set(std::ptr::null());
            }
        }
        let _leave = Leave;
        match self.0.resume(()) {
            CoroutineResult::Yield(()) => Poll::Pending,
            CoroutineResult::Return(()) => Poll::Ready(()),
        }
    }
}

/// Runs `work` in a new fiber of `runtime`.
pub fn spawn(runtime: &Handle, work: impl FnOnce() + Send + 'static) {
    // A coroutine copies its closure to the new stack, and refuses a large one.
    let work = Box::new(work);
    runtime::spawn_on(runtime, async {
        let waker = std::future::poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let run = move |yielder: &Yielder<(), ()>, ()| {
            let running = Running { yielder, waker };
            RUNNING.set((&raw const running).cast());
            work();
        };
        let fiber = Fiber(Coroutine::new(run));
        fiber.await;
    });
}

/// Starts `work` in a new fiber of the current runtime. The future gives its result.
pub fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> + Send {
    let (sender, result) = oneshot::channel();
    spawn(&Handle::current(), move || drop(sender.send(work())));
    async { result.await.expect("the fiber ends only with its process") }
}

/// Suspends the calling fiber until `future` completes. Calls may be nested.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let pointer = RUNNING.get();
    // SAFETY: the pointer is set only while its fiber runs, and points into a frame below this one.
    let running =
        unsafe { pointer.cast::<Running<'_>>().as_ref() }.expect("only a fiber may block");
    let (mut future, mut has_waited) = (pin!(future), false);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&running.waker))
        {
            // This call may have consumed a wake-up that was meant for an enclosing one.
            if has_waited {
                running.waker.wake_by_ref();
            }
            return output;
        }
        running.yielder.suspend(());
        RUNNING.set(pointer);
        has_waited = true;
    }
}
