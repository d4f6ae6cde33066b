//! Tables that are built at their first use, and that all sessions of a process share.
//!
//! Building holds no lock, so it may check limits; threads that race each build a copy, and the first
//! is kept. The table's memory is not charged to the statement that happens to build it, and does
//! not count in the size of that statement's plan.

use std::ops::Deref;
use std::sync::OnceLock;

use limits::shared::Publish;

/// Fills a [`OnceLock`] that lives as long as the process.
pub trait BuildOnce<T> {
    fn get_or_build(&self, build: impl FnOnce() -> T) -> &T;
}

impl<T> BuildOnce<T> for OnceLock<T> {
    #[inline]
    fn get_or_build(&self, build: impl FnOnce() -> T) -> &T {
        self.get().unwrap_or_else(|| {
            let (table, bytes) = limits::measure(|| self.get_or_publish(build));
            limits::release(bytes);
            table
        })
    }
}

/// A static that is built when it is first dereferenced.
pub struct StaticTable<T> {
    table: OnceLock<T>,
    build: fn() -> T,
}

impl<T> StaticTable<T> {
    pub const fn new(build: fn() -> T) -> StaticTable<T> {
        StaticTable { table: OnceLock::new(), build }
    }
}

impl<T> Deref for StaticTable<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.table.get_or_build(self.build)
    }
}
