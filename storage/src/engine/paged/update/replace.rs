//! The changes by which a [repair](crate::engine::paged::repair) gives a node new records.

use std::sync::Arc;

use super::{Named, Replacement, Updater, named};
use crate::engine::paged::Roots;
use crate::engine::paged::node::{Child, Node, Place};
use crate::engine::paged::page::{Entry, entry_bytes};
use crate::engine::{EngineError, KeyRange};

#[derive(Clone, Copy)]
pub(in crate::engine::paged) enum Renewal<'a> {
    /// The next checkpoint stores the node again, as it is. Fails if it cannot be loaded.
    Rewrite,
    /// The inner node is made again above the stored nodes of this height, if it still has this range.
    Relink { range: &'a KeyRange, height: u8, names: &'a [Vec<u8>] },
    /// New nodes with these pairs take the place of the node, if it still has this range.
    Replace(&'a KeyRange, &'a [Entry<'a>]),
}

impl Updater<'_> {
    /// Returns `false` if the tree no longer has the node `target`. `roots` must then be discarded.
    pub fn renew(
        &mut self,
        roots: &mut Roots,
        target: Place<'_>,
        renewal: Renewal<'_>,
    ) -> Result<bool, EngineError> {
        let stored = &mut roots.trees[target.space.index()];
        let Some(tree) = stored.as_mut().filter(|tree| tree.height >= target.height) else {
            return Ok(false);
        };
        let (place, range) = (tree.place(target.space), KeyRange::all(target.space));
        let Some(nodes) = self.renew_below(&mut tree.root, place, &range, target, renewal)? else {
            return Ok(false);
        };
        if let Some(nodes) = nodes {
            *stored = self.tree_of(nodes, place);
        }
        Ok(true)
    }

    fn renew_below(
        &mut self,
        child: &mut Child,
        place: Place<'_>,
        range: &KeyRange,
        target: Place<'_>,
        renewal: Renewal<'_>,
    ) -> Result<Option<Replacement>, EngineError> {
        if place.height > target.height {
            let node = self.make_dirty(child, place)?;
            let index = node.child_at(target.name);
            let (below, range) = (place.child(node.page.key(index)), node.range_of(index, range));
            let found =
                self.renew_below(&mut node.children[index], below, &range, target, renewal)?;
            let replaced = found.map(|nodes| Vec::from_iter(nodes.map(|nodes| (index, nodes))));
            return Ok(replaced.map(|replaced| self.replace_children(node, place, replaced)));
        }
        match renewal {
            _ if place.name != target.name => Ok(None),
            Renewal::Rewrite => {
                let node = self.make_dirty(child, place)?;
                node.page = self.loader.page(node, place)?;
                (node.separate, node.packed) = (None, self.epoch);
                node.may_have_stored_delta = place.height == 0;
                self.changes.written_bytes += node.page.bytes().len();
                Ok(Some(None))
            }
            Renewal::Replace(expected, _) | Renewal::Relink { range: expected, .. }
                if expected != range =>
            {
                Ok(None)
            }
            Renewal::Relink { height, names, .. } => {
                self.free(place);
                // The sizes of the children are only estimates.
                let stored = |name: &Vec<u8>| Named {
                    name: name.clone().into(),
                    entries: [0; 4],
                    child: Child::Clean(Arc::default()),
                };
                Ok(Some(Some(self.nodes_above(names.iter().map(stored).collect(), height, place))))
            }
            Renewal::Replace(_, pairs) => {
                self.free(place);
                self.changes.written_bytes += pairs.iter().map(entry_bytes).sum::<usize>();
                let leaf = |pairs| Node { may_have_stored_delta: true, ..self.new_leaf(pairs) };
                let cuts = self.cuts(pairs, place).into_iter();
                let leaves = cuts.map(|(name, pairs)| named((name, leaf(pairs)))).collect();
                Ok(Some(Some(self.nodes_above(leaves, 0, place))))
            }
        }
    }

    /// Builds the inner nodes above `nodes`, which have this `height`, up to the height of `place`.
    fn nodes_above(&self, nodes: Vec<Named>, height: u8, place: Place<'_>) -> Vec<Named> {
        (height..place.height)
            .fold(nodes, |nodes, _| self.inner_nodes(nodes, place).into_iter().map(named).collect())
    }
}
