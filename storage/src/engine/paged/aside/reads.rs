//! Reads of the key ranges that have holes.

use std::sync::Arc;

use bytes::Bytes;
use protocol::storage::Direction;

use super::{aside_key, aside_range, scan_tree, value_of};
use crate::engine::paged::holes::Contents;
use crate::engine::paged::scan::TreeScan;
use crate::engine::paged::view::Snapshot;
use crate::engine::{EngineError, KeyRange, Pair, PairStream, Space};
use crate::repair::Mutation;

impl Snapshot {
    /// The value of a key in a hole with these contents.
    pub(in crate::engine::paged) fn get_in_hole(
        &self,
        (space, key): (Space, &[u8]),
        contents: Contents,
    ) -> Result<Option<Bytes>, EngineError> {
        match (self.get_in_tree(Space::Aside, &aside_key(space, key))?, contents) {
            (Some(stored), _) => Ok(value_of(&stored).map(|value| stored.slice_ref(value))),
            (None, Contents::Vacant { .. }) => Ok(None),
            (None, Contents::Lost { .. }) => Err(EngineError::lost()),
        }
    }
}

/// A scan of a range, part by part, as its holes divide it.
pub(in crate::engine::paged) struct Parts {
    snapshot: Arc<Snapshot>,
    direction: Direction,
    /// The next part is the last.
    rest: Vec<(KeyRange, Option<Contents>)>,
    /// The scan of the current part, and whether it reads `Aside`.
    scan: Option<(TreeScan, bool)>,
    pair: (Vec<u8>, Vec<u8>),
    unread: Option<KeyRange>,
}

impl Parts {
    pub fn new(
        snapshot: Arc<Snapshot>,
        mut rest: Vec<(KeyRange, Option<Contents>)>,
        direction: Direction,
    ) -> Parts {
        if direction == Direction::Ascending {
            rest.reverse();
        }
        Parts { snapshot, direction, rest, scan: None, pair: Default::default(), unread: None }
    }

    /// Copies the next pair to `pair`. Returns `false` at the end.
    fn advance(&mut self) -> Result<bool, EngineError> {
        loop {
            let Some((scan, is_aside)) = &mut self.scan else {
                let open = |range| scan_tree(&self.snapshot, &range, self.direction);
                self.scan = Some(match self.rest.pop() {
                    None => return Ok(false),
                    Some((part, None)) => (open(part), false),
                    Some((part, Some(Contents::Lost { .. })))
                        if !Mutation::ScansLostHoles.is_active() =>
                    {
                        self.unread = Some(part);
                        return Err(EngineError::lost());
                    }
                    Some((part, Some(_))) => (open(aside_range(&part)), true),
                });
                continue;
            };
            let (key, value) = match scan.next() {
                Ok(Some((key, stored))) if *is_aside => (&key[1..], value_of(stored)),
                Ok(Some((key, value))) => (key, Some(value)),
                Ok(None) => {
                    self.scan = None;
                    continue;
                }
                Err(error) => {
                    self.unread = scan.unread().filter(|_| !*is_aside);
                    return Err(error);
                }
            };
            if let Some(value) = value {
                key.clone_into(&mut self.pair.0);
                value.clone_into(&mut self.pair.1);
                return Ok(true);
            }
        }
    }
}

impl PairStream for Parts {
    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError> {
        let has_pair =
            self.advance().inspect_err(|_| (self.rest, self.scan) = (Vec::new(), None))?;
        Ok(has_pair.then_some((&self.pair.0[..], &self.pair.1[..])))
    }

    fn unread(&self) -> Option<KeyRange> {
        self.unread.clone()
    }
}
