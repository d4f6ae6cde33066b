//! Transaction ids as clients see them: `pg_current_xact_id()` and its UUID form.

use std::sync::atomic::{AtomicI64, Ordering};

use protocol::{Timestamp, node_id};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const NODE_BITS: u32 = node_id::TRANSACTION_ID_BITS;
const NODE_MASK: i64 = (1 << NODE_BITS) - 1;
/// Selects the lowest bits of a transaction id's time field. These bits hold the low bits of the
/// replication epoch instead of the time. The epoch increases with each switchover or failover. A
/// new primary therefore does not repeat the ids of its recent predecessors, even if its clock is
/// behind theirs.
const EPOCH_MASK: i64 = 0b11;
/// The smallest numeric difference between two transaction ids that the same node assigns.
const STEP: i64 = (EPOCH_MASK + 1) << NODE_BITS;
/// 2020-01-01 in Unix microseconds. An id has 51 bits for the time since then.
const EPOCH_MICROS: u64 = 1_577_836_800_000_000;
/// 2040-01-01, in microseconds since 2020. From then on, the time in an id counts two microseconds as
/// one, so that it lasts until 2142 and not 2091.
const SLOWER_FROM_MICROS: u64 = 631_152_000_000_000;
/// The UUID bits for version 8 (custom) and the RFC 9562 variant.
const UUID_TAG: u128 = (0x8 << 76) | (0x2 << 62);

/// A transaction id: the time since 2020 in the high bits, and the assigning node's id in the
/// low bits. Ids are unique without coordination, and their age can be read from them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Xid(pub i64);

impl Xid {
    /// The smallest id that can be assigned at `time`.
    pub fn first_at(time: Timestamp) -> Xid {
        let micros = (time.0 / 1_000).saturating_sub(EPOCH_MICROS);
        let ticks = (micros - micros.saturating_sub(SLOWER_FROM_MICROS) / 2) as i64;
        Xid(ticks.min(i64::MAX >> NODE_BITS) << NODE_BITS)
    }

    pub fn is_from(self, node: u32) -> bool {
        self.0 & NODE_MASK == node_bits(node)
    }

    /// Converts the id to a UUID. The upper 32 bits of the id become the UUID's first four bytes,
    /// and the lower 32 bits become its last four.
    pub fn to_uuid(self) -> Uuid {
        let (high, low) = ((self.0 >> 32) as u32, self.0 as u32);
        Uuid::from_u128((u128::from(high) << 96) | UUID_TAG | u128::from(low))
    }

    /// `None` for any UUID that [`Xid::to_uuid`] did not make.
    pub fn from_uuid(uuid: Uuid) -> Option<Xid> {
        let (high, low) = ((uuid.as_u128() >> 96) as u32, uuid.as_u128() as u32);
        Some(Xid((i64::from(high) << 32) | i64::from(low))).filter(|xid| xid.to_uuid() == uuid)
    }
}

/// The bits of a transaction id that identify the node. They come from the node's original id,
/// under which it first joined. The current id is unsuitable: it grows by a million each time that
/// the node loses its data and rejoins, so its low bits could equal those of another live node.
fn node_bits(node: u32) -> i64 {
    i64::from(node_id::original(node)) & NODE_MASK
}

/// Allocates increasing transaction ids on one node.
#[derive(Default)]
pub struct XidAllocator {
    next: AtomicI64,
}

impl XidAllocator {
    pub fn next(&self, now: Timestamp, node: u32, epoch: u64) -> Xid {
        self.next.fetch_max(
            Xid::first_at(now).0.saturating_add(STEP - 1) / STEP * STEP,
            Ordering::Relaxed,
        );
        let origin = (epoch.cast_signed() & EPOCH_MASK) << NODE_BITS | node_bits(node);
        Xid(self.next.fetch_add(STEP, Ordering::Relaxed) | origin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);

    #[test]
    fn xids_increase_with_a_stalled_clock_and_differ_between_nodes() {
        let allocator = XidAllocator::default();
        let ids = [NOW, NOW, NOW.minus_nanos(1_000_000)].map(|now| allocator.next(now, 3, 1));
        assert!(Xid::first_at(NOW) <= ids[0] && ids[0] < ids[1] && ids[1] < ids[2]);
        assert!(ids.iter().all(|xid| xid.is_from(3) && !xid.is_from(4)));
        assert!(!ids.contains(&XidAllocator::default().next(NOW, 4, 1)));
        let successor = XidAllocator::default();
        assert!((0..8).all(|_| !ids.contains(&successor.next(NOW, 3, 2))));
    }

    #[test]
    fn xids_of_a_rejoined_node_do_not_collide_with_those_of_other_nodes() {
        let first_xid = |node| XidAllocator::default().next(NOW, node, 1);
        assert!(first_xid(1_000_003).is_from(1_000_003));
        assert!((4..4096).all(|node| first_xid(node) != first_xid(1_000_003)));
    }

    #[test]
    fn xids_continue_those_of_earlier_releases_and_rise_until_2142() {
        assert_eq!(Xid::first_at(NOW), Xid((NOW.0 / 1_000 - EPOCH_MICROS).cast_signed() << 12));
        let first_at = |micros: u64| Xid::first_at(Timestamp((EPOCH_MICROS + micros) * 1_000));
        let change = SLOWER_FROM_MICROS - 4..SLOWER_FROM_MICROS + 4;
        assert!(change.map(first_at).is_sorted());
        let year_micros = 31_556_952_000_000;
        for micros in (0..=122).map(|years| years * year_micros) {
            assert!(first_at(micros) < first_at(micros + 2), "{micros}");
        }
    }

    /// A commit id is a version 7 UUID, and is not accepted as an xid.
    #[test]
    fn xid_round_trips_through_a_version_8_uuid() {
        for xid in [Xid(0), Xid::first_at(NOW), Xid(i64::MAX)] {
            assert_eq!(Xid::from_uuid(xid.to_uuid()), Some(xid));
            assert_eq!(xid.to_uuid().get_version_num(), 8);
        }
        assert_eq!(Xid::from_uuid(Uuid::now_v7()), None);
    }
}
