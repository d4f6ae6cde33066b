//! The key space: which table and which shard a key belongs to.
//!
//! A key is `table (4 bytes, big endian) ‖ index (2 bytes, big endian) ‖ encoded columns`. Index 1
//! is the primary index, whose values are rows, and index 65535 has their large values. The others
//! are secondary indexes. Keys are ordered bytewise.

mod system_tables;

pub use self::system_tables::*;
use crate::identity::{ShardId, TableId};
use crate::key_placement::Placement;

/// Length of the table and index prefix.
pub const PREFIX_BYTES: usize = 6;
/// The longest key that a transaction may store, with its prefix.
pub const MAXIMUM_ENCODED_KEY_BYTES: usize = 65_534;
/// The number of the index that holds the rows.
pub const PRIMARY_INDEX: u16 = 1;
/// The number of the index that holds the large values of the rows. No secondary index has it.
pub const LARGE_VALUE_INDEX: u16 = u16::MAX;
/// Ids below this are system tables, such as [`DESCRIPTOR_TABLE`].
pub const FIRST_USER_TABLE: u32 = 1_000;
/// Holds the contents of the staged blocks of large transactions. Unlike a system table, it is
/// divided into slots. No relation can get this id, because it is a system OID.
pub const STAGED_CONTENT_TABLE: TableId = TableId(1_020);
/// Table ids from this value upwards are temporary tables, which belong to one session and have no
/// stored descriptor. The upper half of such an id identifies the node process that allocated it,
/// so that the table's rows can be found after that process crashes.
pub const FIRST_TEMPORARY_TABLE: u32 = 0x8000_0000;
/// Table ids from this value up to `FIRST_TEMPORARY_TABLE` belong to tables that are assigned to
/// one region, their home region. That region's shard owns all keys of such a table. The id encodes
/// the region in the [`HOME_BITS`] bits above its lowest 24 bits. So changing a table's home region
/// rewrites the table under a new id.
pub const FIRST_HOMED_TABLE: u32 = 0x4000_0000;
/// In a table whose id is from this value up to [`FIRST_HOMED_TABLE`], a key's shard is chosen by a
/// hash of the whole key except its last 12 bits. In a table with a lower id, only the key's
/// leading bits are hashed; see [`ShardMap`].
pub const FIRST_SPREAD_TABLE: u32 = 0x2000_0000;
/// Table ids from this value up to [`FIRST_SPREAD_TABLE`] name a [`Placement`]. Their shards are chosen
/// as for the ids above them.
pub const FIRST_PLACED_TABLE: u32 = 0x1000_0000;
/// The bits that number the tables of one home region.
pub const NUMBER_BITS: u32 = 24;
/// The number of bits in a table id that identify the table's home region, the region to which the
/// table is assigned. Six bits allow 64 home regions.
pub const HOME_BITS: u32 = 6;

/// The prefix that starts every key of `index` of `table`.
pub fn prefix(table: TableId, index: u16) -> [u8; PREFIX_BYTES] {
    let mut prefix = [0; PREFIX_BYTES];
    prefix[..4].copy_from_slice(&table.0.to_be_bytes());
    prefix[4..].copy_from_slice(&index.to_be_bytes());
    prefix
}

/// Returns the key of a range tombstone. A commit that writes a value to this key deletes all
/// previously committed rows whose keys start with `rows`, the prefix of a table or an index.
pub fn range_deletion_key(rows: &[u8]) -> Vec<u8> {
    [&prefix(RANGE_DELETION_TABLE, PRIMARY_INDEX)[..], rows].concat()
}

/// The prefix that a [`range_deletion_key`] deletes; `None` for any other key.
pub fn deleted_range(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&prefix(RANGE_DELETION_TABLE, PRIMARY_INDEX))
}

/// The table a key belongs to; `None` for a key shorter than a prefix.
pub fn table_of(key: &[u8]) -> Option<TableId> {
    let bytes: [u8; 4] = key.get(..4)?.try_into().ok()?;
    Some(TableId(u32::from_be_bytes(bytes)))
}

/// Whether the key belongs to a temporary table.
pub fn is_temporary(key: &[u8]) -> bool {
    table_of(key).is_some_and(|table| table.0 >= FIRST_TEMPORARY_TABLE)
}

/// Builds the id of a table that is assigned to a region, from the region's index `home` and the
/// table's `number`. Returns `None` if either is out of range.
pub fn homed_table(home: u32, number: u32) -> Option<TableId> {
    let fits = home < 1 << HOME_BITS && number < 1 << NUMBER_BITS;
    fits.then_some(TableId(FIRST_HOMED_TABLE | home << NUMBER_BITS | number))
}

/// Builds a table id at or above [`FIRST_SPREAD_TABLE`] from `number`. A `number` that is already
/// at least that large becomes the id unchanged. In a table with such an id, all bits of a key
/// except the last 12 determine the key's shard. So even keys with a common prefix are spread over
/// the shards.
pub fn spread_table(number: u32) -> TableId {
    TableId(if number < FIRST_SPREAD_TABLE { FIRST_SPREAD_TABLE | number } else { number })
}

fn is_spread(table: TableId) -> bool {
    (FIRST_PLACED_TABLE..FIRST_HOMED_TABLE).contains(&table.0)
}

/// The index of the region that a table is assigned to (its home region), if there is one.
pub fn home_of(table: TableId) -> Option<u32> {
    let has_home = (FIRST_HOMED_TABLE..FIRST_TEMPORARY_TABLE).contains(&table.0);
    has_home.then_some(table.0 >> NUMBER_BITS & ((1 << HOME_BITS) - 1))
}

/// Builds the id for a rewritten copy of `table`, given the copy's new table number. The copy is
/// assigned to the same region as `table`, and its keys are hashed to shards and slots in the same way.
pub fn renumbered(table: TableId, number: u32) -> Option<TableId> {
    match home_of(table) {
        Some(home) => homed_table(home, number),
        None if is_spread(table) || number >= FIRST_PLACED_TABLE => {
            Placement::of_table(table).table_id(number)
        }
        None => Some(TableId(number)),
    }
}

/// The first key that does not start with `prefix`; `None` if there is none.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            return Some(end);
        }
        end.pop();
    }
    None
}

/// Maps keys to shards. The key space is cut into stripes of adjacent keys, and each stripe is
/// hashed to a shard.
///
/// A stripe consists of all keys of one index that differ only in their last 12 bits, such as 4,096
/// consecutive integers. Tables with ids below [`FIRST_PLACED_TABLE`] use another rule: a stripe
/// consists of all keys of one index whose encoded columns start with the same [`STRIPE_BITS`]
/// bits. That rule puts composite keys or strings that begin alike into one stripe.
///
/// A table can also be assigned to one region, its home region. Each home region has an additional
/// shard, which owns exactly the keys of that region's tables. These shards are numbered after the
/// shards that stripes are hashed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardMap {
    /// The number of shards among which keys are distributed by hash. It excludes the `homes`
    /// additional shards, each of which holds the tables of one region.
    shards: u32,
    homes: u32,
}

/// The number of leading bits of a key's encoded columns that identify its stripe. A stripe is a
/// block of adjacent keys that is hashed to one shard. An encoded integer is one tag byte and eight
/// value bytes, so these bits cover all but the lowest 12 bits of an integer.
pub const STRIPE_BITS: u32 = 60;

/// The hash by which a key is assigned to a shard. It is the same for all keys of a stripe, a block
/// of adjacent keys. It decides where data is stored, so it must never change.
pub(crate) fn stripe_hash(table: TableId, key: &[u8]) -> u64 {
    if is_spread(table) {
        return whole_key_hash(key);
    }
    let table = table.0;
    let columns = key.get(PREFIX_BYTES..).unwrap_or_default();
    let mut window = [0u8; 9];
    let taken = columns.len().min(window.len());
    window[..taken].copy_from_slice(&columns[..taken]);
    // Hash the first nine bytes without their lowest 12 bits. For an integer column, that is the
    // tag byte and the upper 52 bits of the value.
    let tag = u64::from(window[0]);
    let rest = u64::from_be_bytes(window[1..].try_into().expect("eight bytes")) >> 12;
    let index = u64::from(key.get(5).copied().unwrap_or_default());
    (rest ^ (tag << 52) ^ (u64::from(table) << 20) ^ (index << 56))
        .wrapping_mul(0x9E37_79B9_7F4A_7C15)
        .rotate_left(29)
        .wrapping_mul(0xBF58_476D_1CE4_E5B9)
}

/// Hashes all of a key but its last 12 bits.
fn whole_key_hash(key: &[u8]) -> u64 {
    let mix = |state: u64, word: u64| {
        let state = (state ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (state ^ state >> 32).wrapping_mul(0xBF58_476D_1CE4_E5B9)
    };
    let Some((body, last)) = key.split_last_chunk::<2>() else { return 0 };
    let words =
        body.chunks(8).map(|word| word.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)));
    mix(words.fold(key.len() as u64, mix), u64::from(last[0] >> 4))
}

impl ShardMap {
    /// Creates a map with `shards` shards and no home regions.
    ///
    /// # Panics
    /// If `shards` is zero: a database without an adjudicator cannot commit.
    pub fn new(shards: u32) -> ShardMap {
        assert!(shards > 0, "at least one adjudicator shard");
        ShardMap { shards, homes: 0 }
    }

    /// Adds `homes` shards, one for each region to which tables can be assigned (a home region).
    pub fn with_homes(self, homes: u32) -> ShardMap {
        ShardMap { homes, ..self }
    }

    pub fn shard_count(&self) -> u32 {
        self.shards + self.homes
    }

    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.shard_count()).map(ShardId)
    }

    /// The index of the region whose tables `shard` holds; `None` for a shard whose keys are
    /// assigned by hash.
    pub fn home_of_shard(&self, shard: ShardId) -> Option<u32> {
        shard.0.checked_sub(self.shards)
    }

    /// The shard that owns `key`.
    pub fn shard_of(&self, key: &[u8]) -> ShardId {
        let table = table_of(key).unwrap_or(TableId(0));
        if self.homes > 0
            && let Some(home) = home_of(table)
        {
            return ShardId(self.shards + home % self.homes);
        }
        if self.shards == 1 {
            return ShardId(0);
        }
        ShardId(((stripe_hash(table, key) >> 32) as u32) % self.shards)
    }

    /// Returns the shards that may own a key in `start..end`. Keys are hashed to shards in blocks
    /// of adjacent keys, called stripes. A range has a single shard if it lies within one stripe,
    /// or within a table that is assigned to one region. For any other range, the result is every
    /// shard to which one of the range's stripes could be hashed.
    pub fn shards_of_range(&self, start: &[u8], end: &[u8]) -> Vec<ShardId> {
        let table = table_of(start).filter(|table| table_of(end) == Some(*table));
        if self.homes > 0
            && let Some(table) = table
        {
            return match home_of(table) {
                Some(_) => vec![self.shard_of(start)],
                None => ShardMap::new(self.shards).shards_of_range(start, end),
            };
        }
        let stripe = PREFIX_BYTES + 7;
        let is_by_prefix = !table.is_some_and(is_spread);
        if is_by_prefix
            && start.len() > stripe
            && end.len() > stripe
            && start[..stripe] == end[..stripe]
        {
            let (low, high) = (start[stripe] >> 4, end[stripe] >> 4);
            if low == high {
                return vec![self.shard_of(start)];
            }
        }
        self.shards().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn integer_key(table: u32, value: i64) -> Vec<u8> {
        let mut key = prefix(TableId(table), PRIMARY_INDEX).to_vec();
        key.push(1);
        key.extend_from_slice(&((value as u64) ^ (1 << 63)).to_be_bytes());
        key
    }

    #[test]
    fn integer_keys_are_distributed_over_shards_in_stripes() {
        let map = ShardMap::new(4);
        let mut used = std::collections::BTreeSet::new();
        for value in 0..100_000i64 {
            let shard = map.shard_of(&integer_key(2_000, value));
            assert_eq!(shard, map.shard_of(&integer_key(2_000, value & !0xFFF)));
            used.insert(shard);
        }
        assert_eq!(used.len(), 4);
    }

    #[test]
    fn shards_of_range_covers_every_key_in_the_range() {
        let map = ShardMap::new(16);
        let (start, end) = (integer_key(7, -20_000), integer_key(7, 20_000));
        let named = map.shards_of_range(&start, &end);
        for value in -20_000..20_000 {
            assert!(named.contains(&map.shard_of(&integer_key(7, value))));
        }
        let (start, end) = (integer_key(7, 4096), integer_key(7, 4100));
        assert_eq!(map.shards_of_range(&start, &end), vec![map.shard_of(&start)]);
    }

    #[test]
    fn region_shards_hold_only_the_tables_assigned_to_their_region() {
        let (plain, map) = (ShardMap::new(4), ShardMap::new(4).with_homes(3));
        assert_eq!((map.shard_count(), map.home_of_shard(ShardId(3))), (7, None));
        for home in 0..3 {
            let table = homed_table(home, 16_400).expect("a number");
            assert_eq!((home_of(table), home_of(TableId(16_400))), (Some(home), None));
            let shard = ShardId(4 + home);
            assert_eq!(map.home_of_shard(shard), Some(home));
            for value in (-100_000..100_000).step_by(1_000) {
                assert_eq!(map.shard_of(&integer_key(table.0, value)), shard);
                let key = integer_key(16_400, value);
                assert_eq!(map.shard_of(&key), plain.shard_of(&key));
            }
            let (start, end) = (prefix(table, 1), prefix(table, 2));
            assert_eq!(map.shards_of_range(&start, &end), [shard]);
        }
        let (start, end) = (prefix(TableId(16_400), 1), prefix(TableId(16_400), 2));
        assert_eq!(map.shards_of_range(&start, &end), plain.shards_of_range(&start, &end));
        assert_eq!(map.shards_of_range(&start, &[255]).len(), 7, "other tables may be in it");
        assert_eq!((homed_table(64, 1), homed_table(1, 1 << 24)), (None, None));
        assert_eq!(home_of(TableId(FIRST_TEMPORARY_TABLE)), None);
    }

    /// Keys with a common prefix are distributed evenly over the shards if their table's id comes
    /// from `spread_table`. A table with an id below `FIRST_SPREAD_TABLE` keeps them on one shard.
    #[test]
    fn keys_with_a_common_prefix_span_shards_only_in_spread_tables() {
        let map = ShardMap::new(4);
        let composite = |table: TableId, n: i64| {
            [integer_key(table.0, n), integer_key(0, 7).split_off(PREFIX_BYTES)].concat()
        };
        let text = |table: TableId, n: i64| {
            [&prefix(table, 1)[..], format!("https://example.com/{n}\0\0").as_bytes()].concat()
        };
        let (old, new) = (TableId(2_000), spread_table(2_000));
        for key in [composite, text] {
            let counts = |table| {
                let mut counts = [0; 4];
                (0..4_000).for_each(|n| counts[map.shard_of(&key(table, n)).0 as usize] += 1);
                counts
            };
            assert!(counts(old).contains(&4_000));
            assert!(counts(new).iter().all(|count| (850..1_150).contains(count)));
            assert_eq!(map.shards_of_range(&key(new, 1), &key(new, 2)).len(), 4);
        }
        let hash = |n| stripe_hash(new, &integer_key(new.0, n));
        assert!(hash(4_096) == hash(8_191) && hash(4_096) != hash(8_192));
        assert_eq!(renumbered(new, 9), Some(spread_table(9)));
    }

    #[test]
    fn prefix_end_is_above_all_keys_with_the_prefix() {
        assert_eq!(prefix_end(&[1, 2]), Some(vec![1, 3]));
        assert_eq!(prefix_end(&[1, 255]), Some(vec![2]));
        assert_eq!(prefix_end(&[255, 255]), None);
    }
}
