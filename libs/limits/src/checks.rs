//! The stack, memory and interrupt checks, and `catch`, which turns a failed check into an error.

use std::cell::Cell;
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::allocator::Mapped;
use crate::{Budget, account, node_bytes, ticker};

/// The stack size of threads that run statements. Recursion that calls [`check`] may use half of
/// it. The other half is for recursion that cannot call it, such as dropping a tree of bounded
/// height.
pub const STACK_BYTES: usize = 32 << 20;

/// If less stack space than this is left, the work continues on a new stack.
const MINIMUM_STACK_BYTES: usize = STACK_BYTES / 4;

/// The smallest allocation that `reserve` checks against the memory budgets in advance. A smaller
/// allocation is counted after it is made, by a later limit check.
const RESERVE_THRESHOLD_BYTES: usize = 1 << 20;

/// The value that the stack limit [`STACK_FLOOR`] has outside of [`catch`]. While it has this
/// value, a failed check does not unwind.
const DISARMED: usize = 0;

/// Why a statement has to stop.
#[derive(Debug)]
pub enum Exceeded {
    Depth,
    StatementMemory {
        limit_bytes: usize,
    },
    NodeMemory {
        limit_bytes: usize,
    },
    /// The statement was interrupted. Holds the error that [`crate::Supervisor::poll`] returned.
    Interrupted(Box<dyn Error + Send + Sync>),
}

thread_local! {
    /// The lowest address that checked recursion may reach. Stacks grow downwards on all supported
    /// targets.
    static STACK_FLOOR: Cell<usize> = const { Cell::new(DISARMED) };
    /// The timer tick at which `check` last checked for interrupts and memory use on this thread.
    static CHECKED_TICK: Cell<u64> = const { Cell::new(ticker::NEVER) };
}

#[inline(always)]
fn stack_position() -> usize {
    let marker = 0_u8;
    (&raw const marker).addr()
}

pub(crate) fn request_slow_path() {
    CHECKED_TICK.set(ticker::NEVER);
}

/// Unwinds to the nearest [`catch`] if the statement uses too much stack or memory, was cancelled,
/// or has timed out.
// Debug builds do not inline this function. This crate is optimized even in debug builds, but a
// copy that was inlined into an unoptimized caller would not be.
#[cfg_attr(debug_assertions, inline(never))]
#[cfg_attr(not(debug_assertions), inline)]
pub fn check() {
    crate::shared::assert_none_held();
    if stack_position() < STACK_FLOOR.get() || CHECKED_TICK.get() != ticker::now() {
        slow_path(0);
    }
}

/// Checks the statement's limits like [`check`], and also unwinds if allocating `bytes` more would
/// exceed a memory budget. It allocates nothing.
#[inline]
pub fn reserve(bytes: usize) {
    if bytes >= RESERVE_THRESHOLD_BYTES { slow_path(bytes) } else { check() }
}

/// Checks the statement's limits like [`check`], and also unwinds if `depth` exceeds `maximum`.
#[inline]
pub fn check_depth(depth: usize, maximum: usize) {
    if depth > maximum { raise(Exceeded::Depth) } else { check() }
}

#[cold]
#[inline(never)]
fn slow_path(planned_bytes: usize) {
    crate::shared::assert_none_held();
    if stack_position() < STACK_FLOOR.get() {
        return raise(Exceeded::Depth);
    }
    CHECKED_TICK.set(ticker::observe());
    let verdict = account::supervise(planned_bytes).and_then(|charged| {
        let with_planned = |bytes: usize| bytes.saturating_add(planned_bytes);
        Budget::installed().admit(with_planned(charged), with_planned(node_bytes()))
    });
    if let Err(exceeded) = verdict {
        raise(exceeded);
    }
}

#[cold]
fn raise(exceeded: Exceeded) {
    if STACK_FLOOR.get() != DISARMED && !std::thread::panicking() {
        // `resume_unwind` unwinds like a panic, but does not run the panic hook.
        resume_unwind(Box::new(exceeded));
    }
}

/// Runs `work` that does not belong to the thread's statement. The statement is not charged for it,
/// and no check in it fails because of the statement's limits or its cancellation.
pub fn unrelated<T>(work: impl FnOnce() -> T) -> T {
    let _disarmed = Armed(STACK_FLOOR.replace(DISARMED));
    account::uncharged(|| account::detached(work))
}

/// A guard that enables stack depth checks by setting the stack limit `STACK_FLOOR`. It restores
/// the previous limit when dropped.
struct Armed(usize);

impl Armed {
    fn new(remaining_bytes: usize) -> Armed {
        Armed(STACK_FLOOR.replace(stack_position() - remaining_bytes / 2))
    }
}

impl Drop for Armed {
    fn drop(&mut self) {
        STACK_FLOOR.set(self.0);
    }
}

fn on_new_stack<T>(work: impl FnOnce() -> T) -> T {
    stacker::grow(STACK_BYTES, || {
        let _armed = Armed::new(STACK_BYTES);
        work()
    })
}

/// Runs `work`. If a limit check fails inside it, catches the unwinding and returns the failure as
/// an error. Panics pass through. Calls may nest.
pub fn catch<T, E: From<Exceeded>>(work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let armed = || {
        let mut _armed = None;
        if STACK_FLOOR.get() == DISARMED {
            account::start_unattached_work();
            match stacker::remaining_stack() {
                Some(bytes) if bytes >= MINIMUM_STACK_BYTES => _armed = Some(Armed::new(bytes)),
                _ => return on_new_stack(work),
            }
        }
        work()
    };
    catch_unwind(AssertUnwindSafe(armed)).unwrap_or_else(|payload| {
        match payload.downcast::<Exceeded>() {
            Ok(exceeded) => Err(E::from(*exceeded)),
            Err(panic) => resume_unwind(panic),
        }
    })
}

/// Like [`catch`], but runs `work` on a new stack if little of the current stack is left. The new
/// stack is charged to the statement. Use it only for recursion that enforces its own depth limit.
pub fn with_stack<T, E: From<Exceeded>>(work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    catch(|| {
        if stack_position().saturating_sub(STACK_FLOOR.get()) >= MINIMUM_STACK_BYTES {
            return work();
        }
        let _mapped = Mapped::new(STACK_BYTES / 2);
        check();
        on_new_stack(work)
    })
}

/// Adds [`Checked::checked`] to iterators.
pub trait Checked: Iterator + Sized {
    /// Calls [`check`] for each item.
    fn checked(self) -> impl Iterator<Item = Self::Item> {
        self.inspect(|_| check())
    }
}

impl<I: Iterator> Checked for I {}
