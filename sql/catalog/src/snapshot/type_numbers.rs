//! Converts descriptors between the type OIDs that clients see and the numbers in [`STORED_AS`].

use types::oid::STORED_AS;

use crate::descriptor::Descriptor;
use crate::renumber::renumbered;

/// Swaps the client-visible OID and the stored number of each type in `STORED_AS`. The same swap
/// converts a descriptor in either direction. Returns `None` if the descriptor is shared, or if
/// `encoded`, its serialized form, contains none of these numbers.
pub(super) fn swapped(descriptor: &Descriptor, encoded: &[u8]) -> Option<Descriptor> {
    let swaps = || STORED_AS.into_iter().flat_map(|(oid, stored)| [(oid, stored), (stored, oid)]);
    // Cheap pre-check on the bytes: postcard encodes each of these numbers as a two-byte varint.
    let is_swapped = |pair: &[u8]| {
        pair[0] > 0x7F && swaps().any(|(oid, _)| pair == [oid as u8 | 0x80, (oid >> 7) as u8])
    };
    (!descriptor.is_shared() && encoded.windows(2).any(is_swapped))
        .then(|| renumbered(descriptor, &swaps().collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn citext_is_stored_under_first_release_oid() {
        let with_type = |type_oid| {
            let mut relation = crate::system_relations().swap_remove(0);
            relation.columns[0].type_oid = type_oid;
            Descriptor::Relation(Box::new(relation))
        };
        let stored = with_type(types::oid::CITEXT).encode();
        assert_eq!(postcard::from_bytes(&stored[1..]), Ok(with_type(9870)));
        assert_eq!(Descriptor::decode(&stored), Some(with_type(types::oid::CITEXT)));
    }
}
