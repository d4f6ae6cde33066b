//! Counts the page cache's hits and misses by table, for `pg_stat_database`.
//!
//! Like metrics, the counts belong to the process. Each thread adds to one of several maps, so that
//! readers of one table rarely share a lock.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use protocol::TableId;
use protocol::key::table_of;

use crate::engine::Space;

const MAPS: usize = 32;
/// The most tables in one map. Further tables are not counted until [`take_page_reads`] empties it.
const MAXIMUM_TABLES: usize = 4_096;

/// How the pages of one table and its indexes were found.
#[derive(Clone, Copy, Debug, Default)]
pub struct PageReads {
    /// The accesses that found their page in memory.
    pub hits: u64,
    /// The pages that were loaded from the base engine.
    pub loads: u64,
}

#[repr(align(128))]
struct Counts(Mutex<BTreeMap<TableId, PageReads>>);

static COUNTS: [Counts; MAPS] = [const { Counts(Mutex::new(BTreeMap::new())) }; MAPS];
static NEXT_MAP: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static OWN_MAP: usize = NEXT_MAP.fetch_add(1, Ordering::Relaxed) % MAPS;
    /// The pages that this thread has loaded.
    static LOADS: Cell<u64> = const { Cell::new(0) };
}

/// Returns the counts since the last call. A table may be listed more than once.
pub fn take_page_reads() -> Vec<(TableId, PageReads)> {
    COUNTS.iter().flat_map(|counts| std::mem::take(&mut *counts.0.lock())).collect()
}

pub(super) fn note_load() {
    LOADS.set(LOADS.get() + 1);
}

/// Runs `read`, which accesses `pages` pages, and counts them for the table of `key`.
pub(super) fn counted<T>(space: Space, key: &[u8], pages: usize, read: impl FnOnce() -> T) -> T {
    let before = LOADS.get();
    let result = read();
    let loads = LOADS.get() - before;
    add(space, key, PageReads { hits: (pages as u64).saturating_sub(loads), loads });
    result
}

pub(super) fn note_hit(space: Space, key: &[u8]) {
    add(space, key, PageReads { hits: 1, loads: 0 });
}

fn add(space: Space, key: &[u8], more: PageReads) {
    let is_counted = space == Space::Latest && more.hits + more.loads > 0;
    let Some(table) = table_of(key).filter(|_| is_counted) else { return };
    let mut counts = COUNTS[OWN_MAP.with(|own| *own)].0.lock();
    if let Some(known) = counts.get_mut(&table) {
        known.hits += more.hits;
        known.loads += more.loads;
    } else if counts.len() < MAXIMUM_TABLES {
        limits::uncharged(|| counts.insert(table, more));
    }
}
