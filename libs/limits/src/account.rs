//! Tracks the memory of a statement across the threads that work for it, and lets those threads
//! notice its cancellation.
//!
//! A statement is charged for what those threads allocated minus what they freed. Memory that is
//! meant to outlive the statement (caches, committed writes) is excluded with [`release`] or
//! [`uncharged`].

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::allocator::thread_bytes;
use crate::{Exceeded, Retained, ticker};

/// Work counts as long-running after this many ticks of the coarse timer. Two ticks guarantee that
/// at least one whole tick period has passed.
const LONG_TICKS: u64 = 2;
/// A statement that has allocated this many bytes is expected to run for a long time. The other
/// connections that share its thread are then moved to another thread at once, without waiting for
/// `LONG_TICKS` timer ticks.
const LONG_BYTES: usize = 4 << 20;

/// The interface through which an [`Account`] calls back into the session that runs the statement.
/// Any call of `limits::check` may call these methods, so they must not take a lock that a
/// statement may hold.
pub trait Supervisor: Send + Sync {
    /// Fails if the statement was cancelled or has timed out.
    fn poll(&self) -> Result<(), Box<dyn Error + Send + Sync>>;

    /// Moves the other connections that this thread serves to another thread. It is called when the
    /// statement has occupied a shared thread ([`ThreadKind::Shared`]) for too long.
    fn unblock_thread(&self);
}

/// Whether the current thread also serves other connections (`Shared`) or only this statement
/// (`Dedicated`). On a shared thread, the other connections wait while a statement runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ThreadKind {
    Shared,
    Dedicated,
}

/// The memory charged to the current statement of one session.
pub struct Account {
    charged: AtomicUsize,
    supervisor: Arc<dyn Supervisor>,
    retained: Retained,
}

/// Links the current thread to the memory account of the statement that it works for.
struct Attachment {
    account: Arc<Account>,
    kind: Cell<ThreadKind>,
    start_tick: u64,
    start_bytes: isize,
}

thread_local! {
    static ATTACHED: RefCell<Option<Attachment>> = const { RefCell::new(None) };
    /// The value of [`thread_bytes`] when this thread's allocations were last added to a
    /// statement's memory account. The bytes allocated since then have not been charged to any
    /// statement yet.
    static SETTLED: Cell<isize> = const { Cell::new(0) };
    /// The sum of all bytes that [`release`] and [`uncharged`] have excluded on this thread.
    static EXCLUDED: Cell<isize> = const { Cell::new(0) };
}

impl Account {
    pub fn new(supervisor: Arc<dyn Supervisor>) -> Arc<Account> {
        Account::with_retained(supervisor, Retained::default())
    }

    /// Creates a memory account for a session's statements. Values that the statements pass to
    /// `retain` are stored in the existing set `retained`, so the session can keep them alive after
    /// the account is dropped.
    pub fn with_retained(supervisor: Arc<dyn Supervisor>, retained: Retained) -> Arc<Account> {
        ticker::start();
        Arc::new(Account { charged: AtomicUsize::new(0), supervisor, retained })
    }

    /// Runs `work`, and charges this thread's allocations during that time to this account.
    pub fn enter<T>(self: &Arc<Self>, kind: ThreadKind, work: impl FnOnce() -> T) -> T {
        let _entered = Entered::new(self, kind);
        work()
    }

    /// Resets the charge to zero for the next statement. Call it within [`Account::enter`].
    pub fn reset(&self) {
        SETTLED.set(thread_bytes());
        self.charged.store(0, Ordering::Relaxed);
    }

    /// Charges this account for the thread's allocations since the last call. Returns the total
    /// bytes charged.
    fn settle(&self) -> usize {
        let now = thread_bytes();
        let growth = now.wrapping_sub(SETTLED.replace(now));
        let add = |charged: usize| Some(charged.saturating_add_signed(growth));
        let (Ok(before) | Err(before)) =
            self.charged.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        before.saturating_add_signed(growth)
    }
}

/// A guard that attaches an account to the current thread, and restores the thread's previous
/// account when dropped.
struct Entered(Option<Attachment>);

impl Entered {
    fn new(account: &Arc<Account>, kind: ThreadKind) -> Entered {
        Entered(switch(Some(Attachment {
            account: Arc::clone(account),
            kind: Cell::new(kind),
            start_tick: ticker::observe(),
            start_bytes: thread_bytes(),
        })))
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        switch(self.0.take());
    }
}

fn switch(next: Option<Attachment>) -> Option<Attachment> {
    let previous = ATTACHED.replace(next);
    if let Some(previous) = &previous {
        previous.account.settle();
    }
    SETTLED.set(thread_bytes());
    previous
}

/// Wraps `work`, which will run on a dedicated thread, so that it is charged to the current
/// statement's account.
pub fn inherit<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let account = ATTACHED.with_borrow(|attached| Some(Arc::clone(&attached.as_ref()?.account)));
    move || match account {
        Some(account) => account.enter(ThreadKind::Dedicated, work),
        None => work(),
    }
}

/// Returns the set of values that `retain` keeps alive for the current session. Returns `None` if
/// this thread is not working for a session.
pub(crate) fn retained() -> Option<Retained> {
    ATTACHED.with_borrow(|attached| Some(attached.as_ref()?.account.retained.clone()))
}

/// Removes `bytes` from the current statement's memory usage. It is for memory that will outlive
/// the statement, such as a cache entry.
pub fn release(bytes: usize) {
    exclude(bytes.cast_signed());
}

#[inline]
fn exclude(bytes: isize) {
    SETTLED.set(SETTLED.get().wrapping_add(bytes));
    EXCLUDED.set(EXCLUDED.get().wrapping_add(bytes));
}

/// Runs `work`, and returns the bytes that it allocated on this thread and did not free. For work
/// that builds a value, that is the value's size. Uncharged memory does not count.
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let charged = || thread_bytes().wrapping_sub(EXCLUDED.get());
    let before = charged();
    let result = work();
    (result, usize::try_from(charged().wrapping_sub(before)).unwrap_or(0))
}

/// Runs `work` without charging the statement for what it allocates or frees. `work` must not call
/// `limits::check`.
#[inline]
pub fn uncharged<T>(work: impl FnOnce() -> T) -> T {
    let before = thread_bytes();
    let result = work();
    exclude(thread_bytes().wrapping_sub(before));
    result
}

/// Runs `work` while no statement supervises this thread.
pub(crate) fn detached<T>(work: impl FnOnce() -> T) -> T {
    struct Detached(Option<Attachment>);
    impl Drop for Detached {
        fn drop(&mut self) {
            ATTACHED.set(self.0.take());
        }
    }
    let _detached = Detached(ATTACHED.take());
    work()
}

/// Restarts the count of this thread's allocated memory from zero, for work outside a session, such
/// as a step of a background job. Does nothing if the thread is running a session's statement.
pub(crate) fn start_unattached_work() {
    if ATTACHED.with_borrow(Option::is_none) {
        SETTLED.set(thread_bytes());
    }
}

/// Returns the bytes of memory charged to the statement. If the statement is long-running, also
/// checks whether it was cancelled. If it is long-running or has allocated much memory, also moves
/// the other connections on its thread to another thread.
pub(crate) fn supervise(planned_bytes: usize) -> Result<usize, Exceeded> {
    let since = |mark: isize| usize::try_from(thread_bytes().wrapping_sub(mark)).unwrap_or(0);
    ATTACHED.with_borrow(|attached| {
        let Some(attached) = attached else { return Ok(since(SETTLED.get())) };
        let supervisor = &attached.account.supervisor;
        let is_long = ticker::now() >= attached.start_tick + LONG_TICKS;
        let is_large = since(attached.start_bytes).saturating_add(planned_bytes) >= LONG_BYTES;
        if (is_long || is_large)
            && !crate::shared::is_any_held()
            && attached.kind.replace(ThreadKind::Dedicated) == ThreadKind::Shared
        {
            supervisor.unblock_thread();
        }
        if is_long {
            supervisor.poll().map_err(Exceeded::Interrupted)?;
        }
        Ok(attached.account.settle())
    })
}
