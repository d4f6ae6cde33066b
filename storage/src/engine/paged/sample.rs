//! Chooses a random sample of the leaves in a key range, for ANALYZE.
//!
//! The tree is descended level by level. Where a level has more nodes than are wanted, each is kept with
//! the same probability, and only the kept ones are loaded. So every leaf has the same chance, and the
//! work depends on the size of the sample and the height of the tree. No leaf is loaded.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::PagedEngine;
use super::cache::Admission;
use super::node::{Child, Node, Place};
use super::records::Loader;
use crate::engine::{EngineError, KeyRange, Space};

/// The number of nodes on the next level is estimated from this many nodes.
const PROBED_NODES: usize = 64;

/// Some of the pages of a key range.
#[derive(Clone, Debug)]
pub struct PageSample {
    /// The keys of each page, from a start up to an exclusive end, in key order.
    pub ranges: Vec<(Bytes, Bytes)>,
    /// The probability with which any one key is in `ranges`.
    pub share: f64,
}

/// A node of the sample. It owns its keys, so that it keeps no page in memory.
struct Chosen {
    child: Child,
    name: Bytes,
    /// The node's part of the sampled range.
    range: KeyRange,
}

impl Chosen {
    /// The node, and those of its children that have keys of `range`.
    fn load(
        &self,
        loader: &Loader<'_>,
        height: u8,
    ) -> Result<(Arc<Node>, Range<usize>), EngineError> {
        let node =
            loader.node(&self.child, Place { space: Space::Latest, height, name: &self.name })?;
        let end = node.page.between(&[], self.range.end.as_deref()).end.max(1);
        let children = node.child_at(&self.range.start)..end;
        Ok((node, children))
    }

    fn child(&self, node: &Node, index: usize) -> Chosen {
        let KeyRange { start, end, .. } = node.range_of(index, &self.range);
        let range = self.range.clone().within(&start, end.as_deref());
        let name = Bytes::copy_from_slice(node.page.key(index));
        Chosen { child: node.children[index].clone(), name, range }
    }
}

impl PagedEngine {
    /// About `wanted` leaves of the rows in `start..end`; `None` if the range does not have more.
    pub fn sample_leaves(
        &self,
        (start, end): (&[u8], &[u8]),
        wanted: usize,
    ) -> Result<Option<PageSample>, EngineError> {
        let snapshot = self.snapshot();
        let tree = snapshot.roots.trees[Space::Latest.index()].as_ref();
        let Some(tree) = tree.filter(|_| !snapshot.roots.stage.has_rows()) else { return Ok(None) };
        let loader = Loader { admission: Admission::Probation, ..snapshot.loader() };
        let range = KeyRange::all(Space::Latest).within(start, Some(end));
        let mut level = vec![Chosen { child: tree.root.clone(), name: Bytes::new(), range }];
        let (mut share, mut draws) = (1.0, 0);
        for height in (1..=tree.height).rev() {
            let probed = level.iter().step_by(level.len().div_ceil(PROBED_NODES).max(1));
            let count = probed.len().max(1);
            let children = probed.map(|one| Ok(one.load(&loader, height)?.1.len()));
            let children = children.sum::<Result<usize, EngineError>>()? * level.len() / count;
            let kept = (wanted as f64 / children.max(1) as f64).min(1.0);
            let mut is_kept = |_: &usize| {
                draws += 1;
                protocol::splitmix::nth(0, draws) as f64 <= kept * u64::MAX as f64
            };
            let mut below = Vec::new();
            for one in level {
                let (node, children) = one.load(&loader, height)?;
                below.extend(children.filter(&mut is_kept).map(|index| one.child(&node, index)));
            }
            (level, share) = (below, share * kept);
        }
        let bounds = |Chosen { range, .. }| (range.start, range.end.expect("the range has an end"));
        Ok((share < 1.0)
            .then(|| PageSample { ranges: level.into_iter().map(bounds).collect(), share }))
    }
}
