//! A list of row keys without their table prefix, in one buffer.

use std::iter::Peekable;

#[derive(Default)]
pub(super) struct RowKeys {
    bytes: Vec<u8>,
    /// The offset after each key.
    ends: Vec<usize>,
}

impl RowKeys {
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub fn push(&mut self, key: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.ends.push(self.bytes.len());
    }

    pub fn append(&mut self, other: &RowKeys) {
        self.ends.extend(other.ends.iter().map(|end| self.bytes.len() + end));
        self.bytes.extend_from_slice(&other.bytes);
    }

    pub fn last(&self) -> Option<&[u8]> {
        let (_, earlier) = self.ends.split_last()?;
        Some(&self.bytes[earlier.last().copied().unwrap_or(0)..])
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |end| &self.bytes[std::mem::replace(&mut start, *end)..*end])
    }

    /// The distinct keys, in order.
    pub fn sorted(&self) -> RowKeys {
        self.occurring(1)
    }

    /// The distinct keys that occur at least `times` times, in order.
    pub fn occurring(&self, times: usize) -> RowKeys {
        let mut keys: Vec<&[u8]> = self.iter().collect();
        // This sort merges the runs of keys that are already in order.
        keys.sort();
        let distinct = keys.chunk_by(PartialEq::eq).filter(|copies| copies.len() >= times);
        distinct.map(|copies| copies[0]).collect()
    }

    /// The keys that two sorted lists have in common.
    pub fn intersection(&self, other: &RowKeys) -> RowKeys {
        let mut shared = RowKeys::default();
        shared.add_shared(self, &mut other.iter().peekable());
        shared
    }

    /// Adds the keys that two sorted lists have in common. Consumes `others` up to the last key of
    /// `list`.
    pub fn add_shared<'k>(
        &mut self,
        list: &RowKeys,
        others: &mut Peekable<impl Iterator<Item = &'k [u8]>>,
    ) {
        let mut keys = list.iter().peekable();
        while let (Some(&key), Some(&other)) = (keys.peek(), others.peek()) {
            let order = key.cmp(other);
            if order.is_eq() {
                self.push(key);
            }
            if order.is_le() {
                keys.next();
            }
            if order.is_ge() {
                others.next();
            }
        }
    }
}

impl<'k> FromIterator<&'k [u8]> for RowKeys {
    fn from_iter<I: IntoIterator<Item = &'k [u8]>>(keys: I) -> RowKeys {
        let mut list = RowKeys::default();
        keys.into_iter().for_each(|key| list.push(key));
        list
    }
}
