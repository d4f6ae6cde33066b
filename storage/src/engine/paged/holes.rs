//! The *holes*: key ranges whose nodes cannot be read, and whose writes are therefore [kept aside](super::aside).
//!
//! ```text
//! stored form   u32 count │ per hole: space, kind, timestamp (8), start, has end, end │ per node: space, height, name
//! ```
//!
//! Integers are big endian, and each key follows its length (4).

use bytes::{Buf, BufMut, Bytes};
use protocol::Timestamp;

use crate::engine::{EngineError, KeyRange, Space};

/// What the unreadable node has within a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    /// Unknown pairs of the commits up to `at`. Only the keys that were written since can be read.
    Lost { at: Timestamp },
    /// Nothing that a read from `since` on needs. The pairs that were written since are all there is.
    Vacant { since: Timestamp },
}

impl Contents {
    /// For keys that the node has never had.
    pub const EMPTY: Contents = Contents::Vacant { since: Timestamp::ZERO };
}

/// A node that holes were made for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeName {
    pub space: Space,
    pub height: u8,
    pub name: Bytes,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holes {
    /// Disjoint, and ordered by space and key.
    list: Vec<(KeyRange, Contents)>,
    pub(super) nodes: Vec<NodeName>,
}

impl Holes {
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub fn all(&self) -> &[(KeyRange, Contents)] {
        &self.list
    }

    /// The holes with lost pairs, each with the last commit that may have written one.
    pub fn lost(&self) -> impl Iterator<Item = (&KeyRange, Timestamp)> {
        self.list.iter().filter_map(|(range, contents)| match contents {
            Contents::Lost { at } => Some((range, *at)),
            Contents::Vacant { .. } => None,
        })
    }

    /// The index of the first hole that ends after `key`.
    fn first_from(&self, space: Space, key: &[u8]) -> usize {
        self.list.partition_point(|(range, _)| {
            range.space < space
                || range.space == space && range.end.as_ref().is_some_and(|end| end[..] <= *key)
        })
    }

    pub fn at(&self, space: Space, key: &[u8]) -> Option<Contents> {
        let (range, contents) = self.list.get(self.first_from(space, key))?;
        (range.space == space && range.contains(key)).then_some(*contents)
    }

    pub fn overlapping(&self, range: &KeyRange) -> &[(KeyRange, Contents)] {
        let rest = &self.list[self.first_from(range.space, &range.start)..];
        &rest[..rest.partition_point(|(hole, _)| hole.overlaps(range))]
    }

    /// Divides `range` at the ends of the holes. The parts outside of holes have no contents.
    pub fn divide(&self, range: &KeyRange) -> Vec<(KeyRange, Option<Contents>)> {
        let (mut parts, mut rest) = (Vec::new(), Some(range.clone()));
        for (hole, contents) in self.overlapping(range) {
            let Some(own) = rest else { break };
            parts.push((own.clone().within(&[], Some(&hole.start)), None));
            parts.push((own.clone().within(&hole.start, hole.end.as_deref()), Some(*contents)));
            rest = hole.end.as_ref().map(|end| own.within(end, None));
        }
        parts.extend(rest.map(|rest| (rest, None)));
        parts.retain(|(part, _)| !part.is_empty());
        parts
    }

    /// Makes `range` one hole, or with `None` takes it out of the holes.
    pub(super) fn set(&mut self, range: &KeyRange, contents: Option<Contents>) {
        let (first, old) = (self.first_from(range.space, &range.start), self.overlapping(range));
        let before =
            old.first().map(|(hole, it)| (hole.clone().within(&[], Some(&range.start)), *it));
        let after = old.last().zip(range.end.as_ref());
        let after = after.map(|((hole, it), end)| (hole.clone().within(end, None), *it));
        let new = [before, contents.map(|contents| (range.clone(), contents)), after];
        let replaced = first..first + old.len();
        self.list.splice(replaced, new.into_iter().flatten().filter(|(hole, _)| !hole.is_empty()));
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let put_key = |bytes: &mut Vec<u8>, key: &[u8]| {
            bytes.put_u32(key.len() as u32);
            bytes.put_slice(key);
        };
        let mut bytes = (self.list.len() as u32).to_be_bytes().to_vec();
        for (KeyRange { space, start, end }, contents) in &self.list {
            let (kind, tau) = match *contents {
                Contents::Lost { at } => (0, at),
                Contents::Vacant { since } => (1, since),
            };
            bytes.put_slice(&[*space as u8, kind]);
            bytes.put_u64(tau.0);
            put_key(&mut bytes, start);
            bytes.put_u8(end.is_some().into());
            put_key(&mut bytes, end.as_deref().unwrap_or_default());
        }
        for NodeName { space, height, name } in &self.nodes {
            bytes.put_slice(&[*space as u8, *height]);
            put_key(&mut bytes, name);
        }
        bytes
    }

    pub(super) fn decode(mut bytes: Bytes) -> Result<Holes, EngineError> {
        let key = |bytes: &mut Bytes| {
            let length = bytes.try_get_u32().ok()? as usize;
            (length <= bytes.len()).then(|| bytes.split_to(length))
        };
        let head = |bytes: &mut Bytes| {
            Some((Space::from_byte(bytes.try_get_u8().ok()?)?, bytes.try_get_u8().ok()?))
        };
        let mut decode = || {
            let mut holes = Holes::default();
            for _ in 0..bytes.try_get_u32().ok()? {
                let (space, kind) = head(&mut bytes)?;
                let tau = Timestamp(bytes.try_get_u64().ok()?);
                let kinds = [Contents::Lost { at: tau }, Contents::Vacant { since: tau }];
                let (start, has_end) = (key(&mut bytes)?, bytes.try_get_u8().ok()? != 0);
                let end = has_end.then_some(key(&mut bytes)?);
                holes.list.push((KeyRange { space, start, end }, *kinds.get(usize::from(kind))?));
            }
            while !bytes.is_empty() {
                let (space, height) = head(&mut bytes)?;
                holes.nodes.push(NodeName { space, height, name: key(&mut bytes)? });
            }
            Some(holes)
        };
        decode().ok_or_else(|| EngineError::Corrupt("invalid list of holes".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn holes_agree_with_a_map_of_all_keys() {
        const KEYS: u8 = 12;
        let (mut random, mut holes) = (StdRng::seed_from_u64(0), Holes::default());
        let mut expected = [[None; KEYS as usize]; 2];
        for round in 0..2_000 {
            let (index, start) = (random.random_range(0..2), random.random_range(0..KEYS));
            let (space, end) =
                ([Space::Latest, Space::Undo][index], random.random_range(start..KEYS) + 1);
            let range = KeyRange::all(space).within(&[start], (end < KEYS).then_some(&[end][..]));
            let (parts, keys) = (holes.divide(&range), start as usize..end as usize);
            for key in 0..KEYS {
                let found = Vec::from_iter(parts.iter().filter(|(part, _)| part.contains(&[key])));
                let wanted = expected[index][key as usize];
                assert_eq!(holes.at(space, &[key]), wanted);
                assert!(
                    found.iter().map(|part| part.1).eq(range.contains(&[key]).then_some(wanted))
                );
            }
            let contents =
                random.random_bool(0.6).then_some(Contents::Lost { at: Timestamp(round) });
            holes.set(&range, contents);
            expected[index][keys].fill(contents);
            assert_eq!(Holes::decode(holes.encode().into()).as_ref(), Ok(&holes));
        }
    }
}
