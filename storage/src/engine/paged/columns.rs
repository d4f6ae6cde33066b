//! The *column layout*, in which a page is stored if all its keys have one size, and all its values too.
//!
//! ```text
//! u32 size of a key │ u32 size of a value │ byte 0 of each pair │ byte 1 of each pair │ …     little endian
//! ```
//!
//! It has no table of offsets, and the bytes that neighbouring pairs share form long runs. So after
//! compression, little more than the random bytes remains. Loading such a page takes longer, which suits
//! only pages that are rarely read.

use super::page::{Entry, Page};

/// Returns `None` if the pairs differ in size.
pub(super) fn encode(page: &Page) -> Option<Vec<u8>> {
    let (key, value) = page.entries().next()?;
    let sizes = [key.len(), value?.len()];
    let mut stored = Vec::from_iter(sizes.iter().flat_map(|size| (*size as u32).to_le_bytes()));
    let header_bytes = stored.len();
    stored.resize(header_bytes + (sizes[0] + sizes[1]).checked_mul(page.len())?, 0);
    for (row, (key, value)) in page.entries().enumerate() {
        let value = value.filter(|value| [key.len(), value.len()] == sizes)?;
        for (column, byte) in key.iter().chain(value).enumerate() {
            stored[header_bytes + column * page.len() + row] = *byte;
        }
    }
    (stored.len() > header_bytes).then_some(stored)
}

/// Returns `None` if `stored` is invalid.
pub(super) fn decode(stored: &[u8]) -> Option<Page> {
    let (key_bytes, rest) = stored.split_first_chunk()?;
    let (value_bytes, columns) = rest.split_first_chunk()?;
    let key_bytes = u32::from_le_bytes(*key_bytes) as usize;
    let width = key_bytes + u32::from_le_bytes(*value_bytes) as usize;
    let count = columns.len().checked_div(width).filter(|count| count * width == columns.len())?;
    let pair = |row: usize| columns[row..].iter().step_by(count).copied();
    let pairs = Vec::from_iter((0..count).flat_map(pair));
    let split = pairs.chunks(width).map(|pair| (&pair[..key_bytes], Some(&pair[key_bytes..])));
    let entries: Vec<Entry<'_>> = split.collect();
    entries.is_sorted_by(|left, right| left.0 < right.0).then(|| Page::pack(&entries))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_of_equal_sizes_round_trips_and_no_damage_causes_a_panic() {
        let entries: [Entry<'_>; 3] =
            [(b"aa", Some(b"123")), (b"ab", Some(b"456")), (b"ba", Some(b"789"))];
        let page = Page::pack(&entries);
        let stored = encode(&page).expect("the sizes are equal");
        assert_eq!(&stored[8..], b"aababa147258369");
        assert_eq!(decode(&stored).expect("valid").bytes(), page.bytes());
        for bit in 0..stored.len() * 8 {
            let mut damaged = stored.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&damaged).is_none_or(|other| other.bytes() != page.bytes()));
        }
        let others: [Entry<'_>; 3] = [(b"c", Some(b"1234")), (b"cc", Some(b"")), (b"cc", None)];
        for other in others {
            assert!(encode(&Page::pack(&[entries[0], other])).is_none(), "{other:?}");
        }
    }
}
