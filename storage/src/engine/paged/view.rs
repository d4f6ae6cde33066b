//! Snapshot reads of the page trees.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::Direction;

use super::aside::Parts;
use super::read_counts::counted;
use super::records::Loader;
use super::scan::TreeScan;
use super::{Roots, Shared, Stage};
use crate::engine::{EngineError, KeyRange, KvView, Pair, PairStream, Pairs, Space, half_open};

/// One state of the trees, with a view of the base engine that holds their clean nodes.
pub(super) struct Snapshot {
    pub shared: Arc<Shared>,
    pub roots: Arc<Roots>,
    /// `None` if the roots have their own view.
    base: Option<(Box<dyn KvView>, u64)>,
}

impl Snapshot {
    /// `roots` must stay the current state during this call.
    pub fn new(shared: &Arc<Shared>, roots: &Arc<Roots>) -> Snapshot {
        let through_writes = shared.through_writes.load(Ordering::SeqCst);
        let base = roots.frozen.is_none().then(|| (shared.base.view(), through_writes));
        Snapshot { shared: Arc::clone(shared), roots: Arc::clone(roots), base }
    }

    /// The view of the base engine, and `Shared::through_writes` when it was opened.
    fn base(&self) -> (&dyn KvView, u64) {
        match (&self.base, &self.roots.frozen) {
            (Some((view, through_writes)), _) => (view.as_ref(), *through_writes),
            (None, Some((view, through_writes))) => (view.as_ref(), *through_writes),
            (None, None) => unreachable!("a snapshot opens a view unless its roots have one"),
        }
    }

    pub fn loader(&self) -> Loader<'_> {
        Loader { view: Some(self.base()), ..self.shared.loader(&self.roots) }
    }

    pub fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.roots.hole_at(space, key) {
            Some(contents) => self.get_in_hole((space, key), contents),
            None => self.get_in_tree(space, key),
        }
    }

    /// Like [`Snapshot::get`], whatever holes there are.
    pub fn get_in_tree(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if !self.roots.stage.is_paged(space, key) {
            return self.base().0.get(space, key);
        }
        let Some(tree) = &self.roots.trees[space.index()] else { return Ok(None) };
        counted(space, key, 1, || self.loader().get(&tree.root, tree.place(space), key))
    }
}

pub(super) struct PagedView(pub Arc<Snapshot>);

impl PagedView {
    fn pairs(
        &self,
        space: Space,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        direction: Direction,
        live_at: Option<Timestamp>,
    ) -> Pairs {
        if let Some(holes) = &self.0.roots.holes {
            let (start, end) = half_open(bounds);
            let range = KeyRange { space, start: start.into(), end: end.map(Bytes::from) };
            if !holes.overlapping(&range).is_empty() {
                return Box::new(Parts::new(Arc::clone(&self.0), holes.divide(&range), direction));
            }
        }
        let rows = |start| self.0.base().0.range(space, start, bounds.1, direction);
        let pages = || -> Pairs {
            Box::new(TreeScan::new(
                Arc::clone(&self.0),
                space,
                half_open(bounds),
                direction,
                live_at,
            ))
        };
        match &self.0.roots.stage {
            Stage::Rows => rows(bounds.0),
            Stage::Converting { space: next, .. } if space > *next => rows(bounds.0),
            Stage::Converting { space: next, key } if space == *next => {
                let start = half_open(bounds).0.max(key.to_vec());
                let (pages, rows) = (pages(), rows(Bound::Included(&start)));
                let (first, second) = match direction {
                    Direction::Ascending => (pages, rows),
                    Direction::Descending => (rows, pages),
                };
                Box::new(Chain { first, second, is_second: false, has_failed: false })
            }
            Stage::Converting { .. } | Stage::Cleaning | Stage::Pages => pages(),
        }
    }
}

impl KvView for PagedView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.0.get(space, key)
    }

    fn range(
        &self,
        space: Space,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        direction: Direction,
    ) -> Pairs {
        self.pairs(space, (start, end), direction, None)
    }

    fn live_range(&self, start: &[u8], end: &[u8], direction: Direction, tau: Timestamp) -> Pairs {
        let bounds = (Bound::Included(start), Bound::Excluded(end));
        self.pairs(Space::Latest, bounds, direction, Some(tau))
    }
}

/// The pairs of one stream and then those of another. An error ends both.
struct Chain {
    first: Pairs,
    second: Pairs,
    is_second: bool,
    has_failed: bool,
}

impl PairStream for Chain {
    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError> {
        if self.has_failed {
            return Ok(None);
        }
        if !self.is_second {
            match self.first.next().inspect_err(|_| self.has_failed = true)? {
                Some(pair) => return Ok(Some(pair)),
                None => self.is_second = true,
            }
        }
        self.second.next()
    }
}
