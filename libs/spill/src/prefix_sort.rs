//! Sorts byte strings by 8 bytes at a time, so that most comparisons read no key.

use protocol::threshold::Threshold;

/// A group of at most this many keys is sorted by comparing whole keys.
const SMALL_GROUP: Threshold = Threshold::new(16, 1..=4);

/// A key to sort.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot {
    /// The 8 bytes that follow the common prefix of the key's group, padded with zeros.
    prefix: u64,
    /// Identifies the key, and orders equal keys.
    pub offset: u32,
}

impl Slot {
    pub fn new(offset: u32) -> Slot {
        Slot { prefix: 0, offset }
    }
}

#[inline]
fn prefix_of(rest: &[u8]) -> u64 {
    if let Some(bytes) = rest.first_chunk() {
        return u64::from_be_bytes(*bytes);
    }
    let mut bytes = [0; 8];
    bytes[..rest.len()].copy_from_slice(rest);
    u64::from_be_bytes(bytes)
}

#[inline]
fn common_prefix<'a>(left: &'a [u8], right: &[u8]) -> &'a [u8] {
    if right.starts_with(left) {
        return left;
    }
    &left[..left.iter().zip(right).take_while(|(left, right)| left == right).count()]
}

/// Sorts `all` by key, and equal keys by offset. The offsets must be ascending on entry.
pub(crate) fn sort<'a>(all: &mut [Slot], key_at: impl Fn(u32) -> &'a [u8]) {
    let key = |slot: &Slot| key_at(slot.offset);
    let small = SMALL_GROUP.get();
    // The offsets within each of these groups are ascending.
    let mut groups = vec![all];
    while let Some(slots) = groups.pop() {
        if slots.is_sorted_by(|left, right| key(left) <= key(right)) {
            continue;
        }
        let count = slots.len();
        let common = slots.iter().map(&key).reduce(common_prefix).map_or(0, <[u8]>::len);
        for slot in slots.iter_mut() {
            slot.prefix = prefix_of(&key(slot)[common..]);
        }
        slots.sort_unstable();
        for tied in slots.chunk_by_mut(|left, right| left.prefix == right.prefix) {
            // All keys of a group are tied if a short key equals the others after padding.
            if tied.len() > small && tied.len() < count {
                groups.push(tied);
            } else if tied.len() > 1 {
                tied.sort_unstable_by_key(|slot| (key(slot), slot.offset));
            }
        }
    }
}
