//! Copies of the few live rows among many tombstones, which scans read instead of the nodes.
//!
//! A tombstone stays in `Latest` until the horizon passes it, and a stalled replication slot or an old
//! snapshot can hold the horizon for days. With random keys, each leaf then has a few live rows, so no
//! node is [deleted](super::node::Deleted) as a whole.
//!
//! A scan that passes all of such a leaf packs its live rows into a page. A scan that passes all of an
//! inner node joins the pages of its children, if the result fits one page. So a later scan costs about
//! as much as the live rows and the leaves that have changed since.
//!
//! # Rules
//!
//! 1. The copy of a node has every pair below it that is not a tombstone. A scan uses it only if its
//!    timestamp has reached the last of those tombstones, and would therefore omit them all.
//! 2. A node that changes loses its copy, and so do the nodes above it.
//! 3. Copies are only in memory. They count towards the page cache, and leave it with the node's parent.

use protocol::Timestamp;

use super::cache::{Cache, Charge};
use super::node::{Child, Leaf};
use super::page::{Entry, Page, entry_bytes};
use crate::layout::deleted_at;

/// A leaf gets a copy if at most one in this many of its bytes is live.
const BYTES_PER_LIVE_BYTE: usize = 8;
/// The memory that a copy takes in addition to its page.
const OVERHEAD_BYTES: usize = 128;

/// The live rows below a node of `Latest`.
pub(super) struct LiveRows {
    /// The timestamp of the last tombstone below the node.
    pub since: Timestamp,
    pub page: Page,
    _charge: Charge,
}

impl LiveRows {
    fn pack(since: Timestamp, rows: &[Entry<'_>], cache: &Cache) -> Option<LiveRows> {
        let bytes: usize = rows.iter().map(entry_bytes).sum();
        let _charge = cache.charge_copy(OVERHEAD_BYTES + bytes)?;
        Some(LiveRows { since, page: Page::pack(rows), _charge })
    }

    /// `None` if too much of the leaf is live, or the cache has no room.
    fn of_leaf(leaf: &Leaf, cache: &Cache) -> Option<LiveRows> {
        let room = (leaf.page.bytes().len() + leaf.delta.bytes().len()) / BYTES_PER_LIVE_BYTE;
        let is_live = |(_, stored): &Entry<'_>| stored.and_then(deleted_at).is_none();
        leaf.pairs()
            .filter(is_live)
            .try_fold(room, |room, row| room.checked_sub(entry_bytes(&row)))?;
        let since = leaf.pairs().filter_map(|(_, stored)| deleted_at(stored?)).max()?;
        LiveRows::pack(since, &Vec::from_iter(leaf.pairs().filter(is_live)), cache)
    }
}

/// Makes the copy of `child`, which is `leaf`, unless a scan has tried that before.
pub(super) fn copy_leaf(child: &Child, leaf: &Leaf, cache: &Cache) {
    if child.deleted().since().is_none() {
        child.deleted().copy_once(|| LiveRows::of_leaf(leaf, cache));
    }
}

/// Makes the copy of the inner node `parent`, if all its `children` are deleted or have copies, and
/// those have at most `room` bytes.
pub(super) fn join(parent: &Child, children: &[Child], mut room: usize, cache: &Cache) {
    if parent.deleted().since().is_some() || parent.deleted().live_rows().is_some() {
        return;
    }
    let mut since = Timestamp::ZERO;
    for deleted in children.iter().map(Child::deleted) {
        match (deleted.since(), deleted.live_rows()) {
            (Some(all), _) => since = since.max(all),
            (None, Some(live)) if live.page.bytes().len() <= room => {
                (since, room) = (since.max(live.since), room - live.page.bytes().len());
            }
            (None, Some(_) | None) => return,
        }
    }
    parent.deleted().copy_once(|| {
        let copies = children.iter().filter_map(|child| child.deleted().live_rows());
        LiveRows::pack(since, &Vec::from_iter(copies.flat_map(|live| live.page.entries())), cache)
    });
}
