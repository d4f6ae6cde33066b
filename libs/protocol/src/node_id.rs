//! Successor ids, under which a node that has lost its data rejoins with the same certificate.
//!
//! A node id is never reused, and a certificate names one id. So the certificate of node 3 is also
//! valid for its successors 1000003, 2000003 and so on. To Raft, each of these is a new node.

/// The amount that is added to a node's id to get its successor id. An original id is below this
/// number.
pub const SUCCESSOR_STEP: u32 = 1_000_000;
/// The largest node id. SQL shows node ids as `integer`, so they must fit into an `i32`.
const LARGEST_ID: u32 = i32::MAX.cast_unsigned();

/// How many of the lowest bits of an original id are part of the node's transaction ids.
pub const TRANSACTION_ID_BITS: u32 = 12;
/// The number of ranges into which the sessions' process ids are divided; each node uses one range.
/// No more ranges fit into a positive `i32`, given that the highest ids are reserved for background
/// workers.
pub const PROCESS_ID_RANGES: u32 = 2_146;

/// Whether two different nodes would give out the same transaction ids or process ids, and so must not be
/// members at the same time.
pub fn clash(one: u32, other: u32) -> bool {
    let distance = original(one).abs_diff(original(other));
    let periods = [1 << TRANSACTION_ID_BITS, PROCESS_ID_RANGES];
    distance != 0 && periods.into_iter().any(|period| distance.is_multiple_of(period))
}

/// The id under which the node first joined. Each time that a node loses its data and rejoins, its
/// id grows by a million; this function undoes that. The node's certificate names the original id.
pub fn original(node: u32) -> u32 {
    match node % SUCCESSOR_STEP {
        0 => node,
        original => original,
    }
}

pub fn is_successor(node: u32) -> bool {
    original(node) != node
}

/// The id under which `node` rejoins after it has lost its data. The new id uses the same
/// certificate. Returns `None` if no such ids are left.
pub fn successor(node: u32) -> Option<u32> {
    let next = node.checked_add(SUCCESSOR_STEP)?;
    (next <= LARGEST_ID && original(next) == original(node)).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every such id also fits in an SQL integer.
    #[test]
    fn replacement_node_id_encodes_the_original_id() {
        let ids: Vec<u32> = std::iter::successors(Some(3), |node| successor(*node)).collect();
        assert_eq!(ids[..3], [3, 1_000_003, 2_000_003]);
        assert!(ids.iter().all(|node| original(*node) == 3 && i32::try_from(*node).is_ok()));
        assert!(!is_successor(3) && is_successor(ids[1]));
        assert!(!is_successor(1_000_000) && successor(0).is_none(), "0 is not a node id");
    }
}
