//! Converts the type OIDs in descriptors between the values that clients see and the values that
//! are stored. [`STORED_AS`] lists the types for which the two differ.

use types::oid::STORED_AS;

use crate::descriptor::Descriptor;
use crate::renumber::renumbered;

/// Some types are stored under a number other than the OID that clients see (`STORED_AS`). This
/// function swaps the two numbers throughout a descriptor, which converts it in either direction.
/// Returns `None` if the descriptor is shared by all databases, or if `encoded`, its serialized
/// form, contains none of these numbers.
pub(super) fn swapped(descriptor: &Descriptor, encoded: &[u8]) -> Option<Descriptor> {
    let swaps = || STORED_AS.into_iter().flat_map(|(oid, stored)| [(oid, stored), (stored, oid)]);
    // Most descriptors contain none of the type OIDs that need converting, so first search the
    // encoded bytes for them. Postcard encodes each of these OIDs as a two-byte varint.
    let is_swapped = |pair: &[u8]| {
        pair[0] > 0x7F && swaps().any(|(oid, _)| pair == [oid as u8 | 0x80, (oid >> 7) as u8])
    };
    (!descriptor.is_shared() && encoded.windows(2).any(is_swapped))
        .then(|| renumbered(descriptor, &swaps().collect()))
}
