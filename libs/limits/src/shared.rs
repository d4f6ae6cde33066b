//! Locks that several sessions need. Nothing may wait, change threads or [`check`](crate::check) its
//! limits while it holds one.
//!
//! A limit check may move the other sessions of its thread to a new thread, and waits until that runs.
//! If one of them first blocks on a lock that the checking session holds, they all stand still. So
//! these locks count their holders for each thread. Debug builds assert that the count is zero at each
//! check and wait; release builds put the move off until it is.
//!
//! To fill a cache, compute the value first and take the lock afterwards, as [`Publish`] does.

use std::cell::Cell;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

thread_local! {
    static HELD: Cell<u32> = const { Cell::new(0) };
}

pub(crate) fn is_any_held() -> bool {
    HELD.get() > 0
}

/// In a debug build, panics if this thread holds a shared lock.
#[inline]
#[track_caller]
pub fn assert_none_held() {
    debug_assert!(
        !is_any_held() || std::thread::panicking(),
        "a limit check or a wait under a lock that other sessions need"
    );
}

/// The guard of a shared lock.
pub struct Held<G> {
    guard: G,
    /// The count is the thread's own.
    _not_send: PhantomData<*const ()>,
}

impl<G> Held<G> {
    /// Counts the guard of any lock, such as an entry of a concurrent map.
    #[inline]
    pub fn new(guard: G) -> Held<G> {
        HELD.set(HELD.get() + 1);
        Held { guard, _not_send: PhantomData }
    }
}

impl<G> Drop for Held<G> {
    #[inline]
    fn drop(&mut self) {
        HELD.set(HELD.get() - 1);
    }
}

impl<G: Deref> Deref for Held<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.guard
    }
}

impl<G: DerefMut> DerefMut for Held<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.guard
    }
}

/// Runs `work`, during which the caller holds a shared lock whose guard it cannot wrap.
pub fn while_held<T>(work: impl FnOnce() -> T) -> T {
    let _held = Held::new(());
    work()
}

pub type MutexGuard<'a, T> = Held<parking_lot::MutexGuard<'a, T>>;

#[derive(Debug, Default)]
pub struct Mutex<T>(parking_lot::Mutex<T>);

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Mutex<T> {
        Mutex(parking_lot::Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        Held::new(self.0.lock())
    }

    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock().map(Held::new)
    }

    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_mut()
    }
}

#[derive(Debug, Default)]
pub struct RwLock<T>(parking_lot::RwLock<T>);

impl<T> RwLock<T> {
    pub const fn new(value: T) -> RwLock<T> {
        RwLock(parking_lot::RwLock::new(value))
    }

    pub fn read(&self) -> Held<parking_lot::RwLockReadGuard<'_, T>> {
        Held::new(self.0.read())
    }

    pub fn write(&self) -> Held<parking_lot::RwLockWriteGuard<'_, T>> {
        Held::new(self.0.write())
    }
}

/// Fills a [`OnceLock`] without holding its lock meanwhile.
pub trait Publish<T> {
    /// Like `get_or_init`, but threads that race each compute a value, and the first one is kept.
    fn get_or_publish(&self, compute: impl FnOnce() -> T) -> &T;
}

impl<T> Publish<T> for OnceLock<T> {
    #[inline]
    fn get_or_publish(&self, compute: impl FnOnce() -> T) -> &T {
        self.get().unwrap_or_else(|| {
            let value = compute();
            self.get_or_init(|| value)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(debug_assertions)]
    fn limit_check_under_a_shared_lock_panics() {
        let mutex = Mutex::new(0);
        let checked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let _guard = mutex.lock();
            crate::check();
        }));
        assert!(checked.is_err() && !is_any_held());
        crate::check();
    }

    #[test]
    fn value_is_computed_while_another_thread_can_publish_its_own() {
        let once = OnceLock::new();
        let value = once.get_or_publish(|| {
            std::thread::scope(|scope| drop(scope.spawn(|| once.get_or_publish(|| 1))));
            2
        });
        assert_eq!(*value, 1);
    }
}
