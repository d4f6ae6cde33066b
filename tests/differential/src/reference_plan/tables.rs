//! Generates the tables for one round of the test, with their partitions, rows and indexes.
//!
//! Every table has the column `id`, the columns `a` and `b` with types from one group of comparable
//! types, and the column `c` with a type from another group. The boolean column `ok` depends only
//! on `id`. In rows where `ok` is true, the column `word` holds the text of the column `number`. In
//! other rows, `word` is not numeric.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::types::{self, Group, Type};

const TABLES: usize = 5;
/// The maximum number of rows per table. It is small, because the reference plan for a join of
/// three tables reads their whole cross product.
const MAXIMUM_ROWS: u32 = 10;
pub const COLUMNS: [&str; 3] = ["a", "b", "c"];

pub struct Step {
    pub sql: String,
    /// Whether the statement is allowed to fail. A new partition's bounds may overlap another
    /// partition's, and a column's type may not support the chosen index method. Such a failure
    /// does not change the tables' rows.
    pub may_fail: bool,
}

pub struct Table {
    pub name: String,
    /// For each of [`COLUMNS`], its type and the group of types that it can be compared with.
    pub types: [(&'static Group, &'static Type); 3],
}

#[derive(Default)]
pub struct Schema {
    pub tables: Vec<Table>,
    pub steps: Vec<Step>,
}

pub fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).expect("there is a choice")
}

pub fn pick_type(random: &mut StdRng, group: &'static Group) -> &'static Type {
    group.types.choose(random).expect("a group has a type")
}

/// The server refuses a row whose partition depends on the trailing blanks of a `bpchar`.
fn as_partition_key<'a>(ty: &Type, value: &'a str) -> &'a str {
    if ty.name == "bpchar" { value.trim_end_matches(' ') } else { value }
}

impl Schema {
    /// Generates a random schema for one round. Consecutive rounds cycle through the groups of
    /// column types, so that a short test covers most groups.
    pub fn draw(round: u64, random: &mut StdRng) -> Schema {
        let in_turn = |count: usize| (round % count as u64) as usize;
        let other = &types::OTHERS[in_turn(types::OTHERS.len())];
        let mixed = types::MIXED[in_turn(types::MIXED.len())];
        let (main, second) = if random.random_bool(0.2) { (other, mixed) } else { (mixed, other) };
        // Use only a few types in each round, so that many different queries combine the same pair
        // of types.
        let main_types = [(); 3].map(|()| pick_type(random, main));
        let mut schema = Schema::default();
        schema.require(types::DEFINITIONS.to_owned());
        for number in 0..TABLES {
            let [a, b] = [(); 2].map(|()| (main, pick(random, &main_types)));
            let types = [a, b, (second, pick_type(random, second))];
            let table = Table { name: format!("t{number}"), types };
            schema.create(&table, number < 2, random);
            schema.index(&table, random);
            schema.tables.push(table);
        }
        schema
    }

    fn require(&mut self, sql: String) {
        self.steps.push(Step { sql, may_fail: false });
    }

    fn attempt(&mut self, sql: String) {
        self.steps.push(Step { sql, may_fail: true });
    }

    fn create(&mut self, table: &Table, is_partitioned: bool, random: &mut StdRng) {
        let name = &table.name;
        let not_null = [(); 3].map(|()| random.random_bool(0.4));
        let mut columns = "id int not null, ok bool, word text, number int".to_owned();
        for ((column, (_, ty)), not_null) in COLUMNS.iter().zip(table.types).zip(not_null) {
            let constraint = if not_null { " not null" } else { "" };
            columns += &format!(", {column} {}{constraint}", ty.name);
        }
        let key_position = is_partitioned.then(|| pick(random, &[0, 0, 0, 1, 2]));
        if let Some(position) = key_position {
            self.create_partitioned(table, &columns, position, random);
        } else {
            let by_value = if not_null[0] { ", primary key (a, id)" } else { "" };
            let key = pick(random, &["", ", primary key (id)", by_value]);
            self.require(format!("create table {name} ({columns}{key})"));
        }
        let count =
            if random.random_bool(0.05) { 0 } else { random.random_range(5..=MAXIMUM_ROWS) };
        let row = |id: u32| {
            let mut values = match id % 3 {
                0 => format!("{id}, false, 'none', null"),
                _ => format!("{id}, true, '{0}', {0}", id % 4),
            };
            for (position, (_, ty)) in table.types.into_iter().enumerate() {
                if !not_null[position] && random.random_bool(0.15) {
                    values += ", null";
                } else if key_position == Some(position) {
                    values += &format!(", '{}'", as_partition_key(ty, pick(random, ty.values)));
                } else {
                    values += &format!(", '{}'", pick(random, ty.values));
                }
            }
            format!("({values})")
        };
        let rows: Vec<String> = (1..=count).rev().map(row).collect();
        if !rows.is_empty() {
            self.require(format!("insert into {name} values {}", rows.join(", ")));
        }
    }

    fn create_partitioned(
        &mut self,
        table: &Table,
        columns: &str,
        position: usize,
        random: &mut StdRng,
    ) {
        let name = &table.name;
        let (key, ty) = (COLUMNS[position], table.types[position].1);
        let mut points: Vec<String> =
            ty.values.iter().map(|value| format!("'{}'", as_partition_key(ty, value))).collect();
        points.retain(|_| random.random_bool(0.6));
        let is_hashable = types::can_partition_by_hash(table.types[position]);
        let ranges = |points: Vec<String>, least: &str| -> Vec<String> {
            let starts = std::iter::once(least).chain(points.iter().map(String::as_str));
            starts.zip(&points).map(|(from, to)| format!("from ({from}) to ({to})")).collect()
        };
        let (method, bounds): (String, Vec<String>) = match random.random_range(0..6) {
            0 if is_hashable => {
                self.require(format!("create table {name} ({columns}) partition by hash ({key})"));
                return self.hash_partitions(name);
            }
            0..=2 => {
                points.extend(random.random_bool(0.5).then(|| "null".to_owned()));
                let lists = points.chunks(2).map(|list| format!("in ({})", list.join(", ")));
                (format!("list ({key})"), lists.collect())
            }
            3 => {
                let pairs = points.iter().map(|point| format!("{point}, 4")).collect();
                (format!("range ({key}, id)"), ranges(pairs, "minvalue, minvalue"))
            }
            _ => (format!("range ({key})"), ranges(points, "minvalue")),
        };
        self.require(format!("create table {name} ({columns}) partition by {method}"));
        for (number, bound) in bounds.iter().enumerate() {
            let partition = format!("{name}_{number} partition of {name}");
            self.attempt(format!("create table {partition} for values {bound}"));
        }
        let rest = format!("create table {name}_rest partition of {name} default");
        if random.random_bool(0.25) {
            self.require(format!("{rest} partition by hash (id)"));
            self.hash_partitions(&format!("{name}_rest"));
        } else {
            self.require(rest);
        }
    }

    fn hash_partitions(&mut self, name: &str) {
        for remainder in 0..3 {
            self.require(format!(
                "create table {name}_{remainder} partition of {name} \
                 for values with (modulus 3, remainder {remainder})"
            ));
        }
    }

    fn index(&mut self, table: &Table, random: &mut StdRng) {
        for _ in 0..random.random_range(0..=2) {
            let position: usize = pick(random, &[0, 0, 1, 2]);
            let (key, other) = (COLUMNS[position], pick(random, &["a", "b", "c", "id"]));
            let (group, ty) = table.types[position];
            let order = pick(random, &["", "", " desc", " nulls first", " desc nulls last"]);
            let definition = match random.random_range(0..9) {
                0 => format!("using hash ({key})"),
                1 | 2 if !group.operators.is_empty() && group.patterns.is_empty() => {
                    let method = if ty.name.contains("range") { "gist" } else { "gin" };
                    format!("using {method} ({key})")
                }
                1 => format!("({key}{order}) include ({other})"),
                2 if group.has_total_casts => {
                    format!("(({key}::{}))", pick_type(random, group).name)
                }
                3 => {
                    let operator = pick(random, &["=", "<>", "<", ">="]);
                    format!("({other}) where {key} {operator} '{}'", pick(random, ty.values))
                }
                4 => format!("({key}{order}) where {other} is not null"),
                5 | 6 => format!("({key}{order}, {other})"),
                _ => format!("({key}{order})"),
            };
            self.attempt(format!("create index on {} {definition}", table.name));
        }
        if random.random_bool(0.5) {
            self.require(format!("analyze {}", table.name));
        }
    }
}
