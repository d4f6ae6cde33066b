//! The table of a shape: the statements that write it, a model of its rows, and the floor of their
//! cost.
//!
//! A row is a function of its *number*, which counts the rows in the order of their insertion. So the
//! server can generate the rows of an INSERT, and the model keeps only what updates change.

use std::io::Write;
use std::ops::Range;

use bytes::Bytes;
use futures::SinkExt;
use md5::{Digest, Md5};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use crate::costs::{PAGE_BYTES, Work};
use crate::finding::{Outcome, expect_answer};
use crate::nodes::numbers;
use crate::shape::{Keys, Shape};

/// The bytes of the columns `id`, `n` and `v`. The column `body` has the rest of a row.
const FIXED_BYTES: u64 = 20;
/// An upper bound on what storage adds to a row, and on the size of an index entry.
const ENTRY_BYTES: u64 = 64;
/// One part in this many of a body does not compress.
const NOISE_PARTS: u64 = 2;
/// The noise repeats after this many bytes, which is more than a compressor looks back.
const NOISE_PERIOD: u64 = 1 << 20;
/// An indexed column is the row's number times its factor, modulo [`MODULUS`].
const FACTORS: [u64; 8] = [
    1_327_217_885,
    889_516_853,
    1_572_067_139,
    506_952_113,
    1_386_740_203,
    679_949_237,
    1_300_523_179,
    264_323_069,
];
const MODULUS: u64 = (1 << 31) - 1;
/// An update adds this to the first indexed column.
const INDEX_STEP: u64 = 700_000_001;
const COPY_CHUNK_BYTES: usize = 256 << 10;
/// How often a statement is tried that fails with 40001.
const TRIES: usize = 3;
/// How often a load may read the pages that it touches, and how often a change of a loaded table
/// may. A change also reads the old rows, validates them, and later collects them.
const LOAD_PASSES: f64 = 1.0;
const CHANGE_PASSES: f64 = 3.0;

#[derive(Clone, Copy)]
struct Row {
    updates: u64,
    body_bytes: u64,
}

/// How many bytes the new rows have.
#[derive(Clone, Copy)]
pub enum Width {
    Full,
    /// Without a body. Only the second wave has such rows.
    Short,
}

pub struct Table {
    name: &'static str,
    shape: Shape,
    /// The number of groups of scattered keys.
    groups: u64,
    noise: Vec<u8>,
    /// By number; `None` if the row was deleted.
    rows: Vec<Option<Row>>,
    pub floor: Work,
    /// Whether a statement was repeated, so that its cost says nothing.
    pub has_retried: bool,
}

impl Table {
    pub fn new(name: &'static str, shape: Shape, rows: u64) -> Table {
        let mut noise = vec![0; (NOISE_PERIOD + shape.row_bytes) as usize];
        StdRng::seed_from_u64(rows).fill_bytes(&mut noise);
        // These characters need no escape in COPY.
        noise.iter_mut().for_each(|byte| *byte = b'0' + *byte % 43);
        let groups = rows.div_ceil(shape.rows_per_group());
        let floor = Work::default();
        Table { name, shape, groups, noise, rows: Vec::new(), floor, has_retried: false }
    }

    pub fn groups(&self) -> u64 {
        self.groups
    }

    /// The number of the next row.
    pub fn end(&self) -> u64 {
        self.rows.len() as u64
    }

    pub fn definition(&self) -> String {
        let (name, indexed) = (self.name, 0..self.shape.indexes);
        let key = if self.shape.keys == Keys::Random { "uuid" } else { "bigint" };
        let columns: String = indexed.clone().map(|at| format!("c{at} int, ")).collect();
        let indexes: String =
            indexed.map(|at| format!("create index on {name} (c{at});")).collect();
        format!(
            "create table {name} (id {key} primary key, n bigint, v int, {columns} body bytea);
             {indexes}"
        )
    }

    /// Forgets all bodies, and returns the statement that replaces their column with an empty one.
    pub fn removal_of_bodies(&mut self) -> String {
        self.rows.iter_mut().flatten().for_each(|row| row.body_bytes = 0);
        format!("alter table {} drop body, add body bytea", self.name)
    }

    /// Forgets all rows, and returns the statement that removes them.
    pub fn truncation(&mut self) -> String {
        self.rows.fill(None);
        format!("truncate {}", self.name)
    }

    fn key(&self, number: u64) -> String {
        match self.shape.keys {
            Keys::Sequential | Keys::Hot => number.to_string(),
            Keys::Scattered => (((number % self.groups) << 32) + number / self.groups).to_string(),
            Keys::Random => {
                format!("{:032x}", u128::from_be_bytes(Md5::digest(number.to_string()).into()))
            }
        }
    }

    /// [`Table::key`] in SQL, for the number `i`.
    fn key_expression(&self) -> String {
        match self.shape.keys {
            Keys::Sequential | Keys::Hot => "i".to_owned(),
            Keys::Scattered => format!("((i % {0}) << 32) + i / {0}", self.groups),
            Keys::Random => "md5(i::text)::uuid".to_owned(),
        }
    }

    fn body_bytes(&self, width: Width) -> u64 {
        match width {
            Width::Full => self.shape.row_bytes - FIXED_BYTES,
            Width::Short => 0,
        }
    }

    /// Adds `count` rows by one INSERT.
    pub async fn insert(&mut self, client: &Client, count: u64, width: Width) -> Outcome {
        let (first, body_bytes) = (self.end(), self.body_bytes(width));
        let length = body_bytes / NOISE_PARTS;
        // A small statement gets only the noise that it uses.
        let noise = match count * length {
            bytes if bytes <= self.shape.row_bytes.max(NOISE_PERIOD / 16) => {
                let start = (first * length % (self.noise.len() as u64 - bytes)) as usize;
                &self.noise[start..start + bytes as usize]
            }
            _ => &self.noise[..],
        };
        let indexed = FACTORS.iter().take(self.shape.indexes as usize);
        let indexed: String = indexed.map(|factor| format!("i * {factor} % {MODULUS}, ")).collect();
        let sql = format!(
            "insert into {} select {}, i, 0, {indexed}
               substr($3, ((i - $1) * {length} % {NOISE_PERIOD})::int + 1, {length}) || $4
             from generate_series($1, $2) i",
            self.name,
            self.key_expression(),
        );
        let (first, last) = (first as i64, (first + count) as i64 - 1);
        let filler = vec![b'x'; (body_bytes - length) as usize];
        let run = async || {
            let numbers = [(&first as _, Type::INT8), (&last as _, Type::INT8)];
            let body = [(&noise as _, Type::BYTEA), (&filler as _, Type::BYTEA)];
            client.query_typed(&sql, &[numbers, body].concat()).await
        };
        let (_, has_retried) = retry(run).await?;
        self.has_retried |= has_retried;
        self.add(count, width);
        Ok(())
    }

    /// Adds `count` rows by one COPY.
    pub async fn copy(&mut self, client: &Client, count: u64, width: Width) -> Outcome {
        let body_bytes = self.body_bytes(width);
        let length = body_bytes / NOISE_PARTS;
        let filler = vec![b'x'; (body_bytes - length) as usize];
        let sink = client.copy_in::<_, Bytes>(&format!("copy {} from stdin", self.name)).await?;
        let (mut sink, mut chunk) = (std::pin::pin!(sink), Vec::new());
        for number in self.end()..self.end() + count {
            write!(chunk, "{}\t{number}\t0\t", self.key(number)).expect("a vector grows");
            for index in 0..self.shape.indexes {
                write!(chunk, "{}\t", indexed_value(index, number, 0)).expect("a vector grows");
            }
            let start = (number * length % NOISE_PERIOD) as usize;
            chunk.extend_from_slice(&self.noise[start..start + length as usize]);
            chunk.extend_from_slice(&filler);
            chunk.push(b'\n');
            if chunk.len() >= COPY_CHUNK_BYTES {
                sink.send(std::mem::take(&mut chunk).into()).await?;
            }
        }
        sink.send(chunk.into()).await?;
        expect_answer("rows copied", &[sink.finish().await? as i64], &[count as i64])?;
        self.add(count, width);
        Ok(())
    }

    fn add(&mut self, count: u64, width: Width) {
        let body_bytes = self.body_bytes(width);
        let passes = match width {
            Width::Full => LOAD_PASSES,
            Width::Short => CHANGE_PASSES,
        };
        let row = Some(Row { updates: 0, body_bytes });
        self.rows.resize((self.end() + count) as usize, row);
        self.charge(count, body_bytes, self.shape.indexes, passes);
    }

    /// Updates the rows with these numbers by their keys, or all rows by a scan.
    pub async fn update(&mut self, client: &Client, numbers: Option<Range<u64>>) -> Outcome {
        let indexes = self.shape.indexes.min(1);
        let mut sql = format!("update {} set v = v + 1", self.name);
        if indexes > 0 {
            sql += &format!(", c0 = (c0::bigint + {INDEX_STEP}) % {MODULUS}");
        }
        // An update deletes one index entry and inserts another.
        let rows = self.change(client, sql, numbers, 2 * indexes).await?;
        rows.iter_mut().flatten().for_each(|row| row.updates += 1);
        Ok(())
    }

    pub async fn delete(&mut self, client: &Client, numbers: Range<u64>) -> Outcome {
        let sql = format!("delete from {}", self.name);
        self.change(client, sql, Some(numbers), self.shape.indexes).await?.fill(None);
        Ok(())
    }

    /// Runs an UPDATE or DELETE that writes `entries` index entries per row. Returns its rows.
    async fn change(
        &mut self,
        client: &Client,
        mut sql: String,
        numbers: Option<Range<u64>>,
        entries: u64,
    ) -> Outcome<&mut [Option<Row>]> {
        if let Some(numbers) = numbers.clone() {
            let keys: Vec<String> = numbers.map(|number| self.key(number)).collect();
            sql += &format!(" where id = any('{{{}}}')", keys.join(","));
        }
        let (changed, has_retried) = retry(async || client.execute(&sql, &[]).await).await?;
        self.has_retried |= has_retried;
        let numbers = numbers.unwrap_or(0..self.end());
        let numbers = numbers.start as usize..numbers.end as usize;
        let count = self.rows[numbers.clone()].iter().flatten().count();
        expect_answer("rows changed", &[changed as i64], &[count as i64])?;
        self.charge(changed, self.body_bytes(Width::Full), entries, CHANGE_PASSES);
        Ok(&mut self.rows[numbers])
    }

    /// Raises the floor by the cost of one statement. In a tree whose keys it writes in no order, it
    /// may touch a page for each key, but not more pages than the tree has.
    fn charge(&mut self, count: u64, body_bytes: u64, entries: u64, passes: f64) {
        let pages = |bytes: u64| bytes as f64 / PAGE_BYTES as f64;
        let row_bytes = FIXED_BYTES + body_bytes + ENTRY_BYTES;
        let mut touched = pages(count * row_bytes).max(1.0);
        if matches!(self.shape.keys, Keys::Random | Keys::Scattered) {
            let tree = pages(self.end() * (self.shape.row_bytes + ENTRY_BYTES));
            // A row that is larger than a page is loaded whole to insert its neighbour.
            touched = touched.max(tree.min(count as f64 * pages(self.shape.row_bytes).max(1.0)));
        }
        touched += entries as f64 * pages(self.end() * ENTRY_BYTES).min(count as f64);
        let bytes = count * (row_bytes + entries * ENTRY_BYTES);
        self.floor = self.floor + Work::floor(touched, bytes as f64, passes);
    }

    /// An upper bound on the uncompressed size of the rows and their index entries.
    pub fn live_bytes(&self) -> u64 {
        let fixed = FIXED_BYTES + ENTRY_BYTES * (1 + self.shape.indexes);
        self.rows.iter().flatten().map(|row| fixed + row.body_bytes).sum()
    }

    /// Queries over the table and over a part of each index, with their answers by the model.
    pub fn questions(&self) -> Questions {
        let live = || (0..).zip(&self.rows).filter_map(|(number, row)| Some((number, (*row)?)));
        let mut totals = [0; 4];
        for (number, row) in live() {
            let [count, numbers, updates, bytes] = totals;
            totals = [count + 1, numbers + number, updates + row.updates, bytes + row.body_bytes];
        }
        let sums = ["n", "v", "length(body)"].map(|of| format!("coalesce(sum({of}), 0)::bigint"));
        let sql = format!("select count(*), {} from {}", sums.join(", "), self.name);
        let mut questions = vec![(sql, totals.map(|total| total as i64).to_vec())];
        // The range is narrow enough for the planner to choose the index.
        let (low, high) = (MODULUS / 2, MODULUS / 2 + MODULUS / 200);
        for index in 0..self.shape.indexes {
            let values = live().map(|(number, row)| indexed_value(index, number, row.updates));
            let count = values.filter(|value| (low..=high).contains(value)).count();
            let condition = format!("c{index} between {low} and {high}");
            let sql = format!("select count(*) from {} where {condition}", self.name);
            questions.push((sql, vec![count as i64]));
        }
        Questions(questions)
    }
}

/// Queries with their expected answers.
pub struct Questions(pub Vec<(String, Vec<i64>)>);

impl Questions {
    pub async fn ask(&self, client: &Client) -> Outcome {
        for (sql, expected) in &self.0 {
            expect_answer(sql, &numbers(client, sql).await?, expected)?;
        }
        Ok(())
    }
}

fn indexed_value(index: u64, number: u64, updates: u64) -> u64 {
    let moved = if index == 0 { updates * INDEX_STEP } else { 0 };
    (number * FACTORS[index as usize] + moved) % MODULUS
}

/// Runs a statement again if it conflicts, which an election can cause. Says whether it had to.
async fn retry<T>(run: impl AsyncFn() -> Result<T, Error>) -> Result<(T, bool), Error> {
    let mut tries = 1;
    loop {
        match run().await {
            Err(error)
                if tries < TRIES && error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) =>
            {
                tries += 1;
            }
            result => return result.map(|answer| (answer, tries > 1)),
        }
    }
}
