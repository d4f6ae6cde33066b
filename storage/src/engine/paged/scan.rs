//! Scans a key range of one page tree, in either direction.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use protocol::Timestamp;
use protocol::storage::Direction;

use super::Shared;
use super::cache::Admission;
use super::live_rows;
use super::node::{Child, Leaf, Node, Place};
use super::page::Page;
use super::read_counts::counted;
use super::view::Snapshot;
use crate::engine::{EngineError, KeyRange, Pair, PairStream, Space};
use crate::key_order::compare;
use crate::layout::deleted_at;

/// A scan is long once it has passed this many leaves.
const SHORT_SCAN_LEAVES: usize = 2;

/// An inner node on the path to the current leaf.
struct Frame {
    child: Child,
    node: Arc<Node>,
    height: u8,
    /// The children that remain to be scanned.
    rest: Range<usize>,
    /// Whether the scan's range reaches all children.
    is_whole: bool,
}

enum Loaded {
    Leaf(Leaf),
    /// The copy of a node's [live rows](live_rows).
    LiveRows(Page),
    /// An inner node and its height.
    Inner(Arc<Node>, u8),
}

/// An entry of the current leaf.
#[derive(Clone, Copy)]
enum At {
    Page(usize),
    Delta(usize),
}

pub(super) struct TreeScan {
    snapshot: Arc<Snapshot>,
    space: Space,
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    direction: Direction,
    /// If set, the scan omits the rows that were deleted at or before this timestamp.
    live_at: Option<Timestamp>,
    has_begun: bool,
    path: Vec<Frame>,
    leaf: Option<Leaf>,
    passed_leaves: usize,
    /// The entries of the leaf's page and of its delta that remain to be scanned.
    page: Range<usize>,
    delta: Range<usize>,
    unread: Option<KeyRange>,
}

#[inline]
fn take(range: &mut Range<usize>, direction: Direction) -> Option<usize> {
    match direction {
        Direction::Ascending => range.next(),
        Direction::Descending => range.next_back(),
    }
}

/// The latest of some deletion timestamps; `None` if one is missing.
fn last_deletion(mut all: impl Iterator<Item = Option<Timestamp>>) -> Option<Timestamp> {
    all.try_fold(Timestamp::ZERO, |last, one| Some(last.max(one?)))
}

impl TreeScan {
    pub fn new(
        snapshot: Arc<Snapshot>,
        space: Space,
        (start, end): (Vec<u8>, Option<Vec<u8>>),
        direction: Direction,
        live_at: Option<Timestamp>,
    ) -> TreeScan {
        let has_begun = end.as_ref().is_some_and(|end| start >= *end);
        let (path, leaf, page, delta) = (Vec::new(), None, 0..0, 0..0);
        TreeScan {
            snapshot,
            space,
            start,
            end,
            direction,
            live_at,
            has_begun,
            path,
            leaf,
            passed_leaves: 0,
            page,
            delta,
            unread: None,
        }
    }

    fn is_skipped(&self, child: &Child) -> bool {
        self.live_at.is_some_and(|tau| child.deleted().since().is_some_and(|since| since <= tau))
    }

    /// Makes `child` the current leaf, or adds it to the path. Returns whether it is a leaf.
    fn enter(&mut self, child: Child, loaded: Loaded) -> bool {
        let (start, end) = (&self.start[..], self.end.as_deref());
        let (leaf, is_copy) = match loaded {
            Loaded::Leaf(leaf) => (leaf, false),
            Loaded::LiveRows(page) => (Leaf { page, delta: Page::default() }, true),
            Loaded::Inner(node, height) => {
                let first = node.child_at(start);
                let rest = first..node.page.range_end(first + 1, end);
                let is_whole = rest.len() == node.children.len();
                self.path.push(Frame { child, node, height, rest, is_whole });
                return false;
            }
        };
        (self.page, self.delta) = (leaf.page.between(start, end), leaf.delta.between(start, end));
        if self.live_at.is_some() && !is_copy {
            if !child.deleted().is_known() {
                let deletions = leaf.pairs().map(|(_, value)| value.and_then(deleted_at));
                child.deleted().set(last_deletion(deletions));
            }
            if self.page.len() == leaf.page.len() && self.snapshot.shared.copies_live_rows {
                live_rows::copy_leaf(&child, &leaf, &self.snapshot.shared.cache);
            }
        }
        self.leaf = Some(leaf);
        self.passed_leaves += 1;
        true
    }

    fn load(&self, child: &Child, place: Place<'_>) -> Result<Loaded, EngineError> {
        if let Some((tau, live)) = self.live_at.zip(child.deleted().live_rows())
            && live.since <= tau
        {
            return Ok(Loaded::LiveRows(live.page.clone()));
        }
        let mut loader = self.snapshot.loader();
        if place.height == 0 && self.passed_leaves >= SHORT_SCAN_LEAVES {
            loader.admission = Admission::Probation;
        }
        Ok(match place.height {
            0 => Loaded::Leaf(counted(self.space, &self.start, 1, || loader.leaf(child, place))?),
            height => Loaded::Inner(loader.node(child, place)?, height),
        })
    }

    /// Moves to the next leaf. Returns `false` at the end of the range.
    fn next_leaf(&mut self) -> Result<bool, EngineError> {
        if !std::mem::replace(&mut self.has_begun, true)
            && let Some(tree) = &self.snapshot.roots.trees[self.space.index()]
        {
            let loaded = self.load(&tree.root, tree.place(self.space))?;
            if self.enter(tree.root.clone(), loaded) {
                return Ok(true);
            }
        }
        while let Some(frame) = self.path.last_mut() {
            let next = take(&mut frame.rest, self.direction);
            let frame = &self.path[self.path.len() - 1];
            let Some(index) = next else {
                if self.live_at.is_some() && !frame.child.deleted().is_known() {
                    let deletions = frame.node.children.iter().map(|child| child.deleted().since());
                    // A child that no scan has visited leaves the result unknown.
                    if let Some(since) = last_deletion(deletions) {
                        frame.child.deleted().set(Some(since));
                    }
                }
                if self.live_at.is_some() && frame.is_whole {
                    let Shared { cache, page_bytes, .. } = &*self.snapshot.shared;
                    live_rows::join(&frame.child, &frame.node.children, *page_bytes, cache);
                }
                self.path.pop();
                continue;
            };
            let child = &frame.node.children[index];
            if self.is_skipped(child) {
                continue;
            }
            let (height, name) = (frame.height - 1, frame.node.page.key(index));
            let place = Place { space: self.space, height, name };
            let loaded = self.load(child, place)?;
            if self.enter(child.clone(), loaded) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Ends the scan at the node that [`TreeScan::next_leaf`] could not load.
    fn fail(&mut self) {
        let below = |range, Frame { node, rest, .. }| match self.direction {
            Direction::Ascending => node.range_of(rest.start - 1, &range),
            Direction::Descending => node.range_of(rest.end, &range),
        };
        let range = self.path.drain(..).fold(KeyRange::all(self.space), below);
        self.unread = Some(range.within(&self.start, self.end.as_deref()));
    }

    /// Takes the next entry of the current leaf that the scan returns.
    #[inline]
    fn next_entry(&mut self) -> Option<At> {
        let (leaf, direction) = (self.leaf.as_ref()?, self.direction);
        loop {
            let at = match take(&mut self.delta.clone(), direction) {
                None => At::Page(take(&mut self.page, direction)?),
                Some(changed) => {
                    let order = take(&mut self.page.clone(), direction).map(|index| {
                        let order = compare(leaf.page.key(index), leaf.delta.key(changed));
                        if direction == Direction::Ascending { order } else { order.reverse() }
                    });
                    match order {
                        Some(Ordering::Less) => At::Page(take(&mut self.page, direction)?),
                        Some(Ordering::Equal) => {
                            take(&mut self.page, direction);
                            At::Delta(take(&mut self.delta, direction)?)
                        }
                        Some(Ordering::Greater) | None => {
                            At::Delta(take(&mut self.delta, direction)?)
                        }
                    }
                }
            };
            let Some((_, value)) = pair_at(leaf, at) else { continue };
            if deleted_at(value).zip(self.live_at).is_none_or(|(deleted, tau)| deleted > tau) {
                return Some(at);
            }
        }
    }
}

#[inline]
fn pair_at(leaf: &Leaf, at: At) -> Option<Pair<'_>> {
    let (key, value) = match at {
        At::Page(index) => leaf.page.entry(index),
        At::Delta(index) => leaf.delta.entry(index),
    };
    Some((key, value?))
}

impl PairStream for TreeScan {
    fn unread(&self) -> Option<KeyRange> {
        self.unread.clone()
    }

    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError> {
        loop {
            if let Some(at) = self.next_entry() {
                return Ok(self.leaf.as_ref().and_then(|leaf| pair_at(leaf, at)));
            }
            if !self.next_leaf().inspect_err(|_| self.fail())? {
                return Ok(None);
            }
        }
    }
}
