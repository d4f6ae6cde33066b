//! The workloads: what each kind of transaction reads, and what it then writes.

use std::collections::BTreeMap;

use bytes::Bytes;
use encoding::{RowView, encode_row};
use protocol::TableId;
use protocol::key::{PRIMARY_INDEX, prefix};
use protocol::transaction::{ConflictClass, SchemaUse};
use types::{Datum, oid};

use crate::random::Random;

/// The inclusive key range of each workload's rows: lists, registers (single values), bank
/// accounts, people on duty (for write skew), unique names and counters.
pub const LISTS: (u64, u64) = (0, 4);
pub const REGISTERS: (u64, u64) = (100, 103);
pub const ACCOUNTS: (u64, u64) = (200, 203);
pub const DUTIES: (u64, u64) = (300, 303);
pub const NAMES: (u64, u64) = (400, 403);
pub const COUNTERS: (u64, u64) = (500, 503);
/// The key that represents the table's schema. A transaction that uses a key in the `NAMES` range
/// also depends on this key.
pub const DEFINITION: u64 = 600;
pub const OPENING_BALANCE: u64 = 100;
pub const OPENING_COUNT: i64 = 1_000;
/// The table that contains all keys of the simulation.
pub const TABLE: TableId = TableId(2_000);

/// One operation on a list or a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Read { key: u64 },
    Write { key: u64, value: u64 },
}

/// The kind of a transaction, with its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    Lists(Vec<Step>),
    Registers(Vec<Step>),
    /// Moves money if the balance suffices.
    Transfer {
        from: u64,
        to: u64,
        amount: u64,
    },
    /// The write skew test, under SERIALIZABLE. A person who is on duty goes off duty if the other
    /// person of the pair is on duty. A person who is off duty returns to duty.
    Duty {
        person: u64,
    },
    /// Inserts the row of a unique name if it does not exist, and deletes the row otherwise.
    Name {
        key: u64,
        owner: u64,
    },
    /// Adds a delta to each counter in `amounts`. With `reads_first`, the transaction first reads
    /// those counters.
    Add {
        amounts: Vec<(u64, i64)>,
        reads_first: bool,
    },
    /// Adds to a counter by reading it and writing the sum.
    ReadAndAdd {
        key: u64,
        amount: i64,
    },
    /// Changes the table's definition. With `by_rows`, the change also depends on the table's rows,
    /// as when a constraint is validated.
    Define {
        value: u64,
        by_rows: bool,
    },
    /// Reads all keys, at a snapshot `age` milliseconds in the past.
    ReadAll {
        age: u64,
    },
}

impl Kind {
    pub fn random(random: &mut Random, value: &mut u64) -> Kind {
        match random.below(21) {
            0..=4 => Kind::Lists(steps(random, LISTS, value)),
            5..=7 => Kind::Registers(steps(random, REGISTERS, value)),
            8..=9 => {
                let from = random.between(ACCOUNTS.0, ACCOUNTS.1);
                let to = random.between(ACCOUNTS.0, ACCOUNTS.1);
                Kind::Transfer { from, to, amount: random.between(1, 60) }
            }
            10..=11 => Kind::Duty { person: random.between(DUTIES.0, DUTIES.1) },
            12..=13 => {
                *value += 1;
                Kind::Name { key: random.between(NAMES.0, NAMES.1), owner: *value }
            }
            14 => Kind::ReadAll { age: 0 },
            15..=17 => {
                let mut amounts = vec![(counter(random), amount(random))];
                let other = (counter(random), amount(random));
                if random.per_mille(400) && other.0 != amounts[0].0 {
                    amounts.push(other);
                }
                Kind::Add { amounts, reads_first: random.per_mille(300) }
            }
            18 => Kind::ReadAndAdd { key: counter(random), amount: amount(random) },
            19 if random.per_mille(400) => {
                *value += 1;
                Kind::Define { value: *value, by_rows: random.per_mille(500) }
            }
            _ => Kind::ReadAll { age: random.between(1, 500) },
        }
    }

    /// The key ranges that the transaction reads before it decides what to write.
    pub fn reads(&self) -> Vec<(u64, u64)> {
        match self {
            Kind::Lists(steps) | Kind::Registers(steps) => {
                let mut keys: Vec<u64> = steps
                    .iter()
                    .map(|step| match step {
                        Step::Read { key } | Step::Write { key, .. } => *key,
                    })
                    .collect();
                keys.sort_unstable();
                keys.dedup();
                keys.into_iter().map(|key| (key, key)).collect()
            }
            Kind::Transfer { .. } => vec![ACCOUNTS],
            Kind::Duty { .. } => vec![DUTIES],
            Kind::Name { key, .. } => vec![(*key, *key)],
            Kind::Add { reads_first: true, .. } => vec![COUNTERS],
            Kind::ReadAndAdd { key, .. } => vec![(*key, *key)],
            Kind::Add { .. } | Kind::Define { .. } => Vec::new(),
            Kind::ReadAll { .. } => vec![(LISTS.0, COUNTERS.1)],
        }
    }

    /// Decides the transaction's writes and conflict checks from the rows that it has read
    /// (`seen`).
    pub fn intents(&self, seen: &BTreeMap<u64, Bytes>, random: &mut Random) -> Intents {
        let mut intents = Intents::default();
        let update = random.pick(&[ConflictClass::Exclusive, ConflictClass::NonKeyUpdate]);
        match self {
            Kind::Lists(steps) => {
                for step in steps {
                    let Step::Write { key, value } = step else { continue };
                    let mut list = intents.latest(*key, seen);
                    list.extend_from_slice(&value.to_be_bytes());
                    intents.write(*key, Some(list.into()), update);
                }
            }
            Kind::Registers(steps) => {
                for step in steps {
                    if let Step::Write { key, value } = step {
                        intents.write(*key, Some(number(*value)), update);
                    }
                }
            }
            Kind::Transfer { from, to, amount } => {
                let balance = |key: &u64| seen.get(key).map_or(0, |value| decode(*key, value));
                if from != to && balance(from) >= *amount {
                    intents.write(*from, Some(number(balance(from) - amount)), update);
                    intents.write(*to, Some(number(balance(to) + amount)), update);
                }
            }
            Kind::Duty { person } => {
                let other = person ^ 1;
                let on = |key: &u64| seen.get(key).is_some_and(|value| decode(*key, value) == 1);
                if !on(person) {
                    intents.write(*person, Some(number(1)), update);
                } else if on(&other) {
                    intents.write(*person, Some(number(0)), update);
                    intents.checks.push((other, ConflictClass::Read));
                }
            }
            Kind::Name { key, owner } => {
                let value = if seen.contains_key(key) { None } else { Some(number(*owner)) };
                intents.write(*key, value, ConflictClass::Exclusive);
                intents.schema.push(SchemaUse::Rows(TABLE));
            }
            Kind::Add { amounts, .. } => intents.row_deltas.extend(amounts.iter().copied()),
            Kind::ReadAndAdd { key, amount } => {
                if let Some(value) = seen.get(key) {
                    let sum = decode(*key, value) as i64 + amount;
                    intents.write(*key, Some(count(sum)), update);
                }
            }
            Kind::Define { value, by_rows } => {
                intents.write(DEFINITION, Some(number(*value)), ConflictClass::Exclusive);
                intents.schema.push(match by_rows {
                    true => SchemaUse::DefinitionAndRows(TABLE),
                    false => SchemaUse::Definition(TABLE),
                });
            }
            Kind::ReadAll { .. } => {}
        }
        intents
    }
}

fn steps(random: &mut Random, keys: (u64, u64), value: &mut u64) -> Vec<Step> {
    let count = random.between(1, 4);
    (0..count)
        .map(|_| {
            let key = random.between(keys.0, keys.1);
            if random.per_mille(500) {
                *value += 1;
                Step::Write { key, value: *value }
            } else {
                Step::Read { key }
            }
        })
        .collect()
}

fn counter(random: &mut Random) -> u64 {
    random.between(COUNTERS.0, COUNTERS.1)
}

/// A small amount of either sign, never zero.
fn amount(random: &mut Random) -> i64 {
    let amount = random.between(1, 9) as i64;
    if random.per_mille(250) { -amount } else { amount }
}

/// A transaction's writes, deltas, conflict checks and schema dependencies. The keys are numbers,
/// which `encode_key` converts to storage keys.
#[derive(Clone, Debug, Default)]
pub struct Intents {
    pub writes: BTreeMap<u64, (Option<Bytes>, ConflictClass)>,
    pub row_deltas: Vec<(u64, i64)>,
    pub checks: Vec<(u64, ConflictClass)>,
    pub schema: Vec<SchemaUse>,
}

impl Intents {
    fn write(&mut self, key: u64, value: Option<Bytes>, class: ConflictClass) {
        self.writes.insert(key, (value, class));
    }

    fn latest(&self, key: u64, seen: &BTreeMap<u64, Bytes>) -> Vec<u8> {
        match self.writes.get(&key) {
            Some((Some(own), _)) => own.to_vec(),
            _ => seen.get(&key).map(|list| list.to_vec()).unwrap_or_default(),
        }
    }

    /// Whether there is nothing to commit.
    pub fn only_reads(&self) -> bool {
        self.writes.is_empty() && self.row_deltas.is_empty()
    }

    /// The keys that the transaction depends on. No other transaction may change them between its
    /// snapshot and its commit.
    pub fn dependencies(&self) -> Vec<u64> {
        let reads = self.checks.iter().filter(|(_, class)| *class == ConflictClass::Read);
        let mut keys: Vec<u64> = reads.map(|(key, _)| *key).collect();
        for used in &self.schema {
            match used {
                SchemaUse::Rows(_) => keys.push(DEFINITION),
                SchemaUse::DefinitionAndRows(_) => keys.extend(NAMES.0..=NAMES.1),
                SchemaUse::Definition(_) => {}
            }
        }
        keys
    }
}

/// The rows that exist when a simulation starts.
pub fn opening_rows() -> Vec<(u64, Bytes)> {
    let accounts = (ACCOUNTS.0..=ACCOUNTS.1).map(|key| (key, number(OPENING_BALANCE)));
    let duties = (DUTIES.0..=DUTIES.1).map(|key| (key, number(1)));
    let counters = (COUNTERS.0..=COUNTERS.1).map(|key| (key, count(OPENING_COUNT)));
    accounts.chain(duties).chain(counters).collect()
}

/// Encodes a key number as a storage key. Consecutive numbers are placed far enough apart to be
/// spread over the shards.
pub fn encode_key(key: u64) -> Bytes {
    let mut bytes = prefix(TABLE, PRIMARY_INDEX).to_vec();
    bytes.push(1);
    bytes.extend_from_slice(&(key << 12).to_be_bytes());
    bytes.into()
}

pub fn decode_key(key: &[u8]) -> u64 {
    let last = key.len().checked_sub(8).and_then(|start| key[start..].try_into().ok());
    u64::from_be_bytes(last.expect("keys of this simulator end with a number")) >> 12
}

pub fn number(value: u64) -> Bytes {
    value.to_be_bytes().to_vec().into()
}

/// Decodes a stored value as a list of numbers. A value that is a single number gives a list with
/// one element.
pub fn elements(value: &[u8]) -> Vec<u64> {
    value.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect()
}

/// Encodes a counter with `value` as a row in the production row format, so that the production
/// code can apply deltas to it.
pub fn count(value: i64) -> Bytes {
    let mut row = Vec::new();
    let (values, types) = ([Datum::Int8(value), Datum::text("counter")], [oid::INT8, oid::TEXT]);
    encode_row(&values, &types, &mut row).expect("a short row is encoded");
    row.into()
}

fn decode_count(row: &[u8]) -> i64 {
    match RowView::new(row).and_then(|row| row.get(0, oid::INT8)) {
        Ok(Datum::Int8(value)) => value,
        other => panic!("a counter's row holds {other:?}"),
    }
}

/// Reduces a value to one number: a plain number to itself, a counter to its value, and a list to
/// its hash.
pub fn decode(key: u64, value: &[u8]) -> u64 {
    if (COUNTERS.0..=COUNTERS.1).contains(&key) {
        return decode_count(value) as u64;
    }
    match elements(value)[..] {
        [one] => one,
        ref all => all.iter().fold(0xCBF2_9CE4_8422_2325, |hash, one| {
            (hash ^ one).wrapping_mul(0x0000_0100_0000_01B3).rotate_left(17)
        }),
    }
}
