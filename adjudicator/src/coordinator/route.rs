//! Splits a transaction among its participating shards, and chooses the deciding shard.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use protocol::ShardId;
use protocol::adjudication::{DecidingPart, Part, Prepare, ShardMessage};
use protocol::key::{PRIMARY_INDEX, ShardMap, prefix};
use protocol::run::CheckRunBuilder;
use protocol::transaction::{CommitRequest, RangeCheck};

use crate::index_entries::{self, ENTRY_CLASS, indexed_table, is_entry};

/// The participants of a transaction, each with the keys that it validates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub deciding_shard: ShardId,
    /// May be empty if the only participant is the deciding shard, which gets the whole request.
    parts: BTreeMap<ShardId, Part>,
}

impl Route {
    /// Splits the request among its shards and chooses the deciding shard. Returns `None` for an
    /// empty transaction.
    pub fn new(request: &CommitRequest, map: &ShardMap, nearest: Option<ShardId>) -> Option<Route> {
        let mut parts: BTreeMap<ShardId, Part> = BTreeMap::new();
        if let Some(deciding_shard) = only_shard(request, map) {
            return Some(Route { deciding_shard, parts });
        }
        for (shard, keys) in keys_by_shard(request, map) {
            parts.insert(
                shard,
                Part { keys: keys.finish(), ranges: Vec::new(), schema: Vec::new() },
            );
        }
        for range in &request.ranges {
            for shard in shards_of_range(range, map) {
                parts.entry(shard).or_default().ranges.push(range.clone());
            }
        }
        if request.schema.iter().any(|used| used.concerns_all_shards()) {
            for shard in map.shards() {
                parts.entry(shard).or_default();
            }
        }
        if parts.is_empty() {
            // Nothing needs validation, but one shard must still append the transaction.
            let shard = match (request.writes.get(0), request.schema.first()) {
                (Some(write), _) => map.shard_of(write.key),
                (None, Some(used)) => map.shard_of(&prefix(used.table(), PRIMARY_INDEX)),
                (None, None) => return None,
            };
            parts.entry(shard).or_default();
        }
        for part in parts.values_mut() {
            part.schema.clone_from(&request.schema);
        }
        let deciding_shard = choose_deciding_shard(&parts, nearest)?;
        assert!(parts.contains_key(&deciding_shard), "the deciding shard is a participant");
        debug_assert_eq!(
            parts.values().map(checked_keys).sum::<usize>(),
            request.checked_keys().count(),
            "one shard validates each key"
        );
        Some(Route { deciding_shard, parts })
    }

    /// The messages that submit the transaction, one for each participating shard. The deciding
    /// shard's message comes first, so that it usually arrives before the other shards' votes.
    pub fn messages(&self, request: &CommitRequest) -> Vec<(ShardId, ShardMessage)> {
        if self.parts.len() <= 1 {
            return vec![(self.deciding_shard, ShardMessage::Commit(request.clone()))];
        }
        let participants: Vec<ShardId> =
            self.parts.keys().copied().filter(|shard| *shard != self.deciding_shard).collect();
        let writes = request.writes.clone().into();
        let row_deltas = request.row_deltas.clone();
        let mut deciding_part =
            Some(DecidingPart { participants: participants.clone(), writes, row_deltas });
        std::iter::once(self.deciding_shard)
            .chain(participants)
            .map(|shard| {
                let prepare = Prepare {
                    id: request.id,
                    tau_start: request.tau_start,
                    deciding_shard: self.deciding_shard,
                    part: self.parts[&shard].clone(),
                    deciding_part: deciding_part.take(),
                };
                (shard, ShardMessage::Prepare(prepare))
            })
            .collect()
    }
}

/// The shard of all checked keys, if there is one and no range or schema change involves another.
fn only_shard(request: &CommitRequest, map: &ShardMap) -> Option<ShardId> {
    let mut shards = request.checked_keys().map(|(key, _)| map.shard_of(key));
    shards.next().filter(|first| {
        request.ranges.is_empty()
            && !request.schema.iter().any(|used| used.concerns_all_shards())
            && shards.all(|shard| shard == *first)
    })
}

/// The shards that may have seen a write in `range`. An index entry goes to the shard of a row.
fn shards_of_range(range: &RangeCheck, map: &ShardMap) -> Vec<ShardId> {
    match indexed_table(&range.start) {
        Some(table) => {
            map.shards_of_range(&prefix(table, PRIMARY_INDEX), &prefix(table, PRIMARY_INDEX + 1))
        }
        None => map.shards_of_range(&range.start, &range.end),
    }
}

fn checked_keys(part: &Part) -> usize {
    part.keys.iter().filter(|key| !is_entry(key)).count()
}

/// The keys and index entries that each shard validates. They are measured first, so that no buffer
/// has to grow.
fn keys_by_shard(request: &CommitRequest, map: &ShardMap) -> BTreeMap<ShardId, CheckRunBuilder> {
    let checked = request.checked_keys().map(|(key, class)| (map.shard_of(key), key, class));
    let entries = index_entries::of_request(request);
    let all = checked.chain(entries.map(|(entry, row)| (map.shard_of(row), entry, ENTRY_CLASS)));
    let mut sizes: BTreeMap<ShardId, (usize, usize)> = BTreeMap::new();
    for (shard, key, _) in all.clone() {
        let (count, bytes) = sizes.entry(shard).or_default();
        (*count, *bytes) = (*count + 1, *bytes + key.len());
    }
    let mut keys = BTreeMap::new();
    for (shard, key, class) in all {
        let builder = keys.entry(shard).or_insert_with_key(|shard| {
            let (count, bytes) = sizes[shard];
            CheckRunBuilder::with_capacity(count, bytes)
        });
        builder.push(key, class);
    }
    keys
}

fn choose_deciding_shard(
    parts: &BTreeMap<ShardId, Part>,
    nearest: Option<ShardId>,
) -> Option<ShardId> {
    if let Some(nearest) = nearest.filter(|shard| parts.contains_key(shard)) {
        return Some(nearest);
    }
    parts.iter().min_by_key(|(_, part)| Reverse(checked_keys(part))).map(|(shard, _)| *shard)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use protocol::transaction::{ConflictClass, RangeCheck, SchemaUse, Write};
    use protocol::{TableId, Timestamp, TransactionId};

    fn key(map: &ShardMap, shard: u32, number: u64) -> Bytes {
        let mut found = 0;
        for value in 0u64.. {
            let mut key = prefix(TableId(2_000), 1).to_vec();
            key.push(1);
            key.extend_from_slice(&(value << 12).to_be_bytes());
            if map.shard_of(&key) == ShardId(shard) {
                if found == number {
                    return key.into();
                }
                found += 1;
            }
        }
        unreachable!("every shard owns stripes")
    }

    fn request(keys: &[Bytes]) -> CommitRequest {
        let write = |key: &Bytes| Write {
            key: key.clone(),
            value: None,
            class: Some(ConflictClass::Exclusive),
        };
        CommitRequest {
            id: TransactionId(uuid::Uuid::from_u128(1)),
            tau_start: Timestamp(1),
            writes: keys.iter().map(write).collect(),
            row_deltas: Vec::new(),
            checks: vec![],
            ranges: vec![],
            schema: vec![],
        }
    }

    #[test]
    fn deciding_shard_is_chosen_by_proximity_then_key_count_then_id() {
        let map = ShardMap::new(3);
        let even = request(&[key(&map, 2, 0), key(&map, 1, 0)]);
        assert_eq!(Route::new(&even, &map, None).expect("a route").deciding_shard, ShardId(1));
        let uneven = request(&[key(&map, 2, 0), key(&map, 1, 0), key(&map, 2, 1)]);
        assert_eq!(Route::new(&uneven, &map, None).expect("a route").deciding_shard, ShardId(2));
        let near = Route::new(&uneven, &map, Some(ShardId(1))).expect("a route");
        assert_eq!(near.deciding_shard, ShardId(1));
        let far = Route::new(&uneven, &map, Some(ShardId(0))).expect("a route");
        assert_eq!(far.deciding_shard, ShardId(2));
    }

    #[test]
    fn request_for_one_shard_is_sent_whole_without_a_copy_of_its_keys() {
        let map = ShardMap::new(3);
        let request = request(&[key(&map, 2, 0), key(&map, 2, 1)]);
        let route = Route::new(&request, &map, Some(ShardId(0))).expect("a route");
        assert!(route.parts.is_empty());
        assert_eq!(route.messages(&request), [(ShardId(2), ShardMessage::Commit(request))]);
    }

    /// Each shard also receives only its own keys to check for conflicts.
    #[test]
    fn only_the_deciding_shard_receives_a_transactions_writes() {
        let map = ShardMap::new(3);
        let request = request(&[key(&map, 0, 0), key(&map, 1, 0), key(&map, 0, 1)]);
        let route = Route::new(&request, &map, None).expect("a route");
        let messages = route.messages(&request);
        assert_eq!(messages.len(), 2);
        assert_eq!(messages[0].0, ShardId(0));
        for (shard, message) in messages {
            let ShardMessage::Prepare(prepare) = message else { panic!("a prepare") };
            assert!(prepare.part.keys.iter().all(|(key, _)| map.shard_of(key) == shard));
            assert_eq!(prepare.deciding_part.is_some(), shard == ShardId(0));
            if let Some(part) = prepare.deciding_part {
                assert_eq!(part.writes.len(), 3);
                assert_eq!(part.participants, [ShardId(1)]);
            }
        }
    }

    #[test]
    fn schema_changes_and_wide_ranges_involve_all_shards() {
        let map = ShardMap::new(4);
        let mut change = request(&[key(&map, 1, 0)]);
        change.schema.push(SchemaUse::Definition(TableId(2_000)));
        let route = Route::new(&change, &map, None).expect("a route");
        assert_eq!(route.parts.len(), 4);
        assert!(route.parts.values().all(|part| part.schema.len() == 1));
        let mut serializable = request(&[key(&map, 1, 0)]);
        let range = RangeCheck { start: Bytes::from_static(b"a"), end: Bytes::from_static(b"b") };
        serializable.ranges.push(range);
        assert_eq!(Route::new(&serializable, &map, None).expect("a route").parts.len(), 4);
    }

    /// Checks: I3
    #[test]
    fn index_entries_add_no_participant_and_reach_a_shard_that_checks_their_range() {
        let map = ShardMap::new(4).with_homes(2);
        let homed = protocol::key::homed_table(1, 2_001).expect("an id");
        let in_index = |table, index, value: u8| -> Bytes {
            [&prefix(table, index)[..], &[1; 9], &[value]].concat().into()
        };
        let mut writer = request(&[key(&map, 2, 0), in_index(homed, PRIMARY_INDEX, 0)]);
        let plain = Route::new(&writer, &map, None).expect("a route");
        for table in [TableId(2_000), TableId(2_002), homed] {
            writer.writes.insert(&Write { key: in_index(table, 2, 5), value: None, class: None });
        }
        let route = Route::new(&writer, &map, None).expect("a route");
        assert!(route.parts.keys().eq(plain.parts.keys()));
        assert_eq!(route.deciding_shard, plain.deciding_shard);
        for (table, shard, readers) in [(TableId(2_000), 2, 4), (homed, 5, 1)] {
            let keys = &route.parts[&ShardId(shard)].keys;
            let entries: Vec<_> = keys.iter().filter(is_entry).map(|(key, _)| key).collect();
            assert_eq!(entries, [in_index(table, 2, 5)]);
            let range = RangeCheck { start: in_index(table, 2, 5), end: in_index(table, 2, 6) };
            let shards = shards_of_range(&range, &map);
            assert!(shards.contains(&ShardId(shard)) && shards.len() == readers);
        }
    }

    #[test]
    fn commit_without_conflict_checks_is_routed_unless_it_is_empty() {
        let map = ShardMap::new(4);
        let mut unchecked = request(&[]);
        unchecked.writes.insert(&Write { key: key(&map, 3, 0), value: None, class: None });
        assert_eq!(Route::new(&unchecked, &map, None).expect("a route").deciding_shard, ShardId(3));
        assert_eq!(Route::new(&request(&[]), &map, None), None);
    }
}
