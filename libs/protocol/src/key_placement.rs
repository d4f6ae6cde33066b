//! Which part of a key decides its slot.
//!
//! Journal streams, storage and slot moves have no catalog, so the rule is part of the key:
//!
//! ```text
//! table id       0001 │ rule (2 bits) │ number (26 bits)     for the rows and their large values
//! index number   1111 │ rule (2 bits) │ number (10 bits)     for the entries of one secondary index
//! ```
//!
//! Every other id or number places by the whole key. A table that is on every node has its indexes
//! there too. To change a rule, the rows or entries are written again under another id.
//!
//! All of this decides where rows are stored, so it must never change.

use crate::identity::TableId;
use crate::key::{
    FIRST_PLACED_TABLE, FIRST_SPREAD_TABLE, LARGE_VALUE_INDEX, PREFIX_BYTES, PRIMARY_INDEX,
};

/// Index numbers from this value on name a rule.
pub const FIRST_PLACED_INDEX: u16 = 0xF000;
/// The bits that number the tables of one rule.
pub const TABLE_NUMBER_BITS: u32 = 26;
const INDEX_NUMBER_BITS: u32 = 10;
const EVERY_NODE_RULE: u8 = 3;
/// The tag of a key column that is not NULL.
const VALUE_TAG: u8 = 1;
/// The tags of a collation's sort key. It ends with 00 01, or with FF FE in a descending column.
const SORT_KEY_TAGS: [u8; 2] = [2, 3];
/// The key of a large value has a column position before the key of its row.
const LARGE_VALUE_COLUMN_BYTES: usize = 2;

/// How the leading column of a key is encoded, which says where it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadingType {
    /// Eight bytes, for integers of every width.
    Integer = 0,
    Uuid = 1,
    /// UTF-8 with a terminator. That begins with 00, or with FF in a descending column. Under a
    /// collation, a sort key.
    Text = 2,
}

/// The rule that gives the keys of a table or an index their slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    WholeKey,
    /// Keys with equal leading columns share a slot, in all tables and indexes.
    LeadingColumn(LeadingType),
    /// The keys have no slot, like those of system tables.
    EveryNode,
}

impl LeadingType {
    pub const ALL: [LeadingType; 3] = [LeadingType::Integer, LeadingType::Uuid, LeadingType::Text];

    /// The number of a secondary index that is placed by such a column, from a number that the table
    /// has not used. The results repeat after 1,024 numbers.
    pub fn index_number(self, number: u16) -> u16 {
        FIRST_PLACED_INDEX
            | (self as u16) << INDEX_NUMBER_BITS
            | (number % (1 << INDEX_NUMBER_BITS))
    }

    /// The slot of the keys that begin like `key`, and the length of that beginning. `None` if `key`
    /// ends within its leading column, or if that is NULL, which is often far more common than any value.
    pub(crate) fn slot_of(self, index: u16, key: &[u8]) -> Option<(u8, usize)> {
        let skipped = if index == LARGE_VALUE_INDEX { LARGE_VALUE_COLUMN_BYTES } else { 0 };
        let (tag, rest) = key.get(PREFIX_BYTES + skipped..)?.split_first()?;
        let length = match (self, *tag) {
            (LeadingType::Integer, VALUE_TAG) => 8,
            (LeadingType::Uuid, VALUE_TAG) => 16,
            (LeadingType::Text, VALUE_TAG) => {
                1 + rest.iter().position(|byte| matches!(*byte, 0 | u8::MAX))?
            }
            (LeadingType::Text, tag) if SORT_KEY_TAGS.contains(&tag) => {
                2 + rest.windows(2).position(|pair| matches!(pair, [0, 1] | [0xFF, 0xFE]))?
            }
            _ => return None,
        };
        let value = rest.get(..length)?;
        // A descending column has its bytes inverted, so a value and its inverse get the same hash.
        let inversion = if value[length - 1] & 1 == 1 { u8::MAX } else { 0 };
        let add = |hash: u64, byte: &u8| {
            (hash ^ u64::from(byte ^ inversion)).wrapping_mul(0x0100_0000_01B3)
        };
        let mix = |hash: u64| (hash ^ hash >> 32).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let hash = mix(mix(value.iter().fold(0xCBF2_9CE4_8422_2325, add)));
        Some((hash.to_be_bytes()[0], key.len() - rest.len() + length))
    }
}

impl Placement {
    /// The rule for the rows of a table.
    #[inline]
    pub fn of_table(table: TableId) -> Placement {
        if !(FIRST_PLACED_TABLE..FIRST_SPREAD_TABLE).contains(&table.0) {
            return Placement::WholeKey;
        }
        let rule =
            LeadingType::ALL.get(((table.0 - FIRST_PLACED_TABLE) >> TABLE_NUMBER_BITS) as usize);
        rule.copied().map_or(Placement::EveryNode, Placement::LeadingColumn)
    }

    /// The rule for the keys that begin with `table` and `index`.
    #[inline]
    pub fn of_index(table: TableId, index: u16) -> Placement {
        let of_table = Placement::of_table(table);
        if of_table == Placement::EveryNode || matches!(index, PRIMARY_INDEX | LARGE_VALUE_INDEX) {
            return of_table;
        }
        let rule = index.checked_sub(FIRST_PLACED_INDEX).map(|rest| rest >> INDEX_NUMBER_BITS);
        let leading = rule.and_then(|rule| LeadingType::ALL.get(usize::from(rule)));
        leading.copied().map_or(Placement::WholeKey, Placement::LeadingColumn)
    }

    /// The id of a table with this rule, from a number that no other table has. `None` if the number
    /// is too large.
    pub fn table_id(self, number: u32) -> Option<TableId> {
        let rule = match self {
            Placement::WholeKey => return Some(crate::key::spread_table(number)),
            Placement::LeadingColumn(leading) => leading as u8,
            Placement::EveryNode => EVERY_NODE_RULE,
        };
        let id = FIRST_PLACED_TABLE | u32::from(rule) << TABLE_NUMBER_BITS | number;
        (number < 1 << TABLE_NUMBER_BITS).then_some(TableId(id))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::key::{FIRST_TEMPORARY_TABLE, NODE_TABLE, prefix, prefix_end, renumbered};
    use crate::slots::{SlotSet, slot_of, slots_of_range};

    const RULES: [Placement; 5] = [
        Placement::WholeKey,
        Placement::LeadingColumn(LeadingType::Integer),
        Placement::LeadingColumn(LeadingType::Uuid),
        Placement::LeadingColumn(LeadingType::Text),
        Placement::EveryNode,
    ];

    fn table(rule: Placement, number: u32) -> TableId {
        rule.table_id(number).expect("a small number")
    }

    /// The encoding of a tenant as a key column.
    fn column(leading: LeadingType, tenant: u64, is_descending: bool) -> Vec<u8> {
        let value = match leading {
            LeadingType::Integer => (tenant ^ 1 << 63).to_be_bytes().to_vec(),
            LeadingType::Uuid => u128::from(tenant).to_be_bytes().to_vec(),
            LeadingType::Text => format!("é{tenant}\0\x01").into_bytes(),
        };
        let bytes = value.into_iter().map(|byte| if is_descending { !byte } else { byte });
        [VALUE_TAG].into_iter().chain(bytes).collect()
    }

    #[test]
    fn ids_keep_their_rule_when_they_are_renumbered() {
        for rule in RULES {
            let copy = renumbered(table(rule, 20_000), (1 << 26) - 1).expect("it fits");
            assert_eq!(
                (Placement::of_table(copy), Some(copy)),
                (rule, rule.table_id((1 << 26) - 1))
            );
            assert_eq!(rule.table_id(1 << 26).is_some(), rule == Placement::WholeKey);
        }
        let late = renumbered(TableId(20_000), FIRST_PLACED_TABLE + 5).expect("it fits");
        assert_eq!(Placement::of_table(late), Placement::WholeKey);
    }

    #[test]
    fn tenant_has_one_slot_in_rows_large_values_and_indexes_of_either_order() {
        for leading in LeadingType::ALL {
            let placed = table(Placement::LeadingColumn(leading), 20_000);
            let (other, index) = (table(Placement::WholeKey, 20_001), leading.index_number(1_030));
            let mut counts = [0; 4];
            for tenant in 0..2_000 {
                let [up, down] = [false, true].map(|order| column(leading, tenant, order));
                let starts = [
                    [&prefix(placed, PRIMARY_INDEX)[..], &up].concat(),
                    [&prefix(placed, LARGE_VALUE_INDEX)[..], &[0, 7], &up].concat(),
                    [&prefix(placed, index)[..], &down].concat(),
                    [&prefix(other, index)[..], &up].concat(),
                ];
                let slot = slot_of(&starts[0]).expect("a user row");
                counts[usize::from(slot / 64)] += 1;
                for start in starts {
                    let end = prefix_end(&start).expect("not the last key");
                    assert_eq!(slot_of(&[&start[..], b"any rest"].concat()), Some(slot));
                    assert_eq!(slots_of_range(&start, &end), SlotSet::single(slot));
                }
            }
            assert!(
                counts.iter().all(|count| (430..570).contains(count)),
                "{leading:?}: {counts:?}"
            );
        }
    }

    #[test]
    fn sort_key_decides_the_slot_up_to_its_terminator() {
        let rows =
            prefix(table(Placement::LeadingColumn(LeadingType::Text), 20_000), PRIMARY_INDEX);
        let slot = |tenant: u8| {
            let sort_key = [0x2A, 0xFF, 0, 0xFF, tenant, 0, 1];
            let starts = [sort_key, sort_key.map(|byte| !byte)]
                .map(|bytes| [&rows[..], &SORT_KEY_TAGS[..1], &bytes].concat());
            let slot = slot_of(&[&starts[0][..], b"any rest"].concat()).expect("a user row");
            for start in starts {
                let end = prefix_end(&start).expect("not the last key");
                assert_eq!(slots_of_range(&start, &end), SlotSet::single(slot));
            }
            slot
        };
        assert!((2..100).map(slot).collect::<BTreeSet<_>>().len() > 60);
    }

    #[test]
    fn slots_of_stored_keys_never_change() {
        let slots = LeadingType::ALL.map(|leading| {
            let start = prefix(table(Placement::LeadingColumn(leading), 20_000), PRIMARY_INDEX);
            [1, 2].map(|tenant| slot_of(&[&start[..], &column(leading, tenant, false)].concat()))
        });
        assert_eq!(
            slots.map(|pair| pair.map(|slot| slot.expect("a user row"))),
            [[19, 91], [52, 16], [97, 254]]
        );
    }

    #[test]
    fn table_on_every_node_needs_no_slot_and_null_tenants_are_spread() {
        let shared = table(Placement::EveryNode, 20_000).0.to_be_bytes();
        let end = prefix_end(&shared).expect("not the last key");
        assert_eq!(slots_of_range(&shared, &end), SlotSet::NONE);
        assert_eq!(slots_of_range(&shared, &[u8::MAX]), SlotSet::ALL);
        let index = prefix(table(Placement::WholeKey, 20_001), LeadingType::Uuid.index_number(2));
        let null =
            |row: u64| slot_of(&[&index[..], &[u8::MAX], &(row << 12).to_be_bytes()].concat());
        assert!((0..500).map(null).collect::<BTreeSet<_>>().len() > 150);
    }

    /// Keys and bounds are drawn from few bytes, so that they often share a prefix, end within a column
    /// or carry into the byte before.
    ///
    /// Checks: I2
    #[test]
    fn slots_of_a_range_contain_the_slot_of_each_of_its_keys() {
        let mut tables = vec![NODE_TABLE, TableId(20_000), TableId(FIRST_TEMPORARY_TABLE)];
        tables.extend(RULES.iter().flat_map(|rule| [255, 256].map(|number| table(*rule, number))));
        let mut indexes = vec![PRIMARY_INDEX, 2, LARGE_VALUE_INDEX - 1, LARGE_VALUE_INDEX];
        indexes.extend(LeadingType::ALL.map(|leading| leading.index_number(255)));
        let mut narrowed = 0;
        for seed in 0..600_u64 {
            let mut state = seed;
            let mut below = |end: usize| {
                state =
                    state.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(0x1405_7B7E_F767_814F);
                (state >> 33) as usize % end
            };
            let first = prefix(tables[below(tables.len())], indexes[below(indexes.len())]);
            let mut keys = vec![
                [&first[..], &[[VALUE_TAG, VALUE_TAG, SORT_KEY_TAGS[0]][below(3)]; 3], &[b'a'; 20]]
                    .concat(),
            ];
            while keys.len() < 40 {
                let mut key = keys[below(keys.len())].clone();
                key.truncate(below(key.len() + 1).max(below(key.len() + 1)));
                keys.extend(prefix_end(&key));
                key.extend((0..below(12)).map(|_| [0, 1, 1, 2, 0xFE, u8::MAX][below(6)]));
                keys.push(key);
            }
            keys.sort();
            keys.dedup();
            let slots: Vec<Option<u8>> = keys.iter().map(|key| slot_of(key)).collect();
            for (from, start) in keys.iter().enumerate() {
                let mut needed = SlotSet::NONE;
                for to in from + 1..keys.len() {
                    needed |= slots[to - 1].into_iter().collect();
                    let found = slots_of_range(start, &keys[to]);
                    assert!(found.includes(needed), "seed {seed}: {start:x?}..{:x?}", keys[to]);
                    narrowed += usize::from(found != SlotSet::ALL && !needed.is_empty());
                }
            }
        }
        assert!(narrowed > 2_000, "only {narrowed} ranges had a single slot");
    }
}
