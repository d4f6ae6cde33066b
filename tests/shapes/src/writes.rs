//! The writes of a shape, in the order of its steps: many tables, the load, a second wave, and the
//! change.

use std::ops::Range;

use tokio_postgres::Client;

use crate::costs::Work;
use crate::finding::Outcome;
use crate::shape::{Change, Keys, Load, Shape, Size};
use crate::table::{Questions, Table, Width};

/// The number of small tables at size N, the rows of each, and an upper bound on its bytes with those
/// of the catalog.
const SMALL_TABLES: u64 = 60;
const SMALL_TABLE_ROWS: i64 = 20;
const SMALL_TABLE_BYTES: u64 = 4 << 10;
const HOT_ROWS: u64 = 8;
/// The commits that update the hot rows at size N: this many, or as many as there are rows.
const HOT_COMMITS: u64 = 200;
const RELOADS: usize = 3;
/// A queue's consumer deletes this many batches for each one that its producer inserts.
const DELETES_PER_INSERT: u64 = 4;

#[derive(Clone, Copy)]
pub enum Step {
    Tables,
    Load,
    /// Short rows among the loaded ones, or updates of the hot rows.
    SecondWave,
    Change,
}

pub struct Writer {
    client: Client,
    shape: Shape,
    size: Size,
    items: Table,
    /// The table that a reload leaves alone.
    untouched: Option<Table>,
    small_tables: u64,
}

impl Writer {
    pub fn new(client: Client, shape: Shape, size: Size) -> Writer {
        let items = Table::new("items", shape, size.of(shape.rows()));
        Writer { client, shape, size, items, untouched: None, small_tables: 0 }
    }

    pub async fn run(&mut self, step: Step) -> Outcome {
        let rows = self.size.of(self.shape.rows());
        match step {
            Step::Tables => self.create_small_tables().await,
            Step::Load => {
                let definition = self.items.definition();
                load(&self.client, self.shape, &mut self.items, &definition, rows).await
            }
            Step::SecondWave => self.second_wave().await,
            Step::Change => self.change(rows).await,
        }
    }

    /// Creates and fills the tables. Of each three, one is dropped and one is truncated.
    async fn create_small_tables(&mut self) -> Outcome {
        self.small_tables = self.size.of(SMALL_TABLES);
        for table in 0..self.small_tables {
            let sql = format!(
                "create table small{table} (id int primary key, name text unique);
                 insert into small{table} select i, i::text from generate_series(1, {SMALL_TABLE_ROWS}) i"
            );
            self.client.batch_execute(&sql).await?;
        }
        for table in 0..self.small_tables {
            match table % 3 {
                1 => self.client.batch_execute(&format!("drop table small{table}")).await?,
                2 => self.client.batch_execute(&format!("truncate small{table}")).await?,
                _ => {}
            }
        }
        Ok(())
    }

    async fn second_wave(&mut self) -> Outcome {
        let (client, items) = (&self.client, &mut self.items);
        if self.shape.keys == Keys::Hot {
            let hot = HOT_ROWS.min(self.shape.rows_per_commit()).min(items.end());
            for _ in 0..self.size.of(HOT_COMMITS.min(self.shape.rows())) {
                items.update(client, Some(0..hot)).await?;
            }
            return Ok(());
        }
        match self.shape.load {
            Load::Copy => items.copy(client, items.groups(), Width::Short).await,
            Load::Insert | Load::Commits => {
                items.insert(client, items.groups(), Width::Short).await
            }
        }
    }

    /// Changes the table, into which `rows` rows were loaded.
    async fn change(&mut self, rows: u64) -> Outcome {
        let (client, items, shape) = (&self.client, &mut self.items, self.shape);
        let (batch, tenth) = (shape.rows_per_commit(), self.size.of(shape.rows() / 10));
        match shape.change {
            Change::None => {}
            Change::Update => {
                items.update(client, None).await?;
                for numbers in batches(0..tenth, batch) {
                    items.update(client, Some(numbers)).await?;
                }
            }
            Change::Purge | Change::Queue => {
                let (mut oldest, mut deletes) = (0, 0);
                while oldest < items.end() {
                    let end = items.end().min(oldest + batch);
                    items.delete(client, oldest..end).await?;
                    (oldest, deletes) = (end, deletes + 1);
                    let is_producing = shape.change == Change::Queue && oldest < rows;
                    if is_producing && deletes % DELETES_PER_INSERT == 0 {
                        items.insert(client, batch, Width::Full).await?;
                    }
                }
            }
            Change::Reload => {
                let untouched = self.untouched.insert(Table::new("untouched", shape, tenth));
                let definition = untouched.definition();
                load(client, shape, untouched, &definition, tenth).await?;
                for _ in 0..RELOADS {
                    let truncation = items.truncation();
                    load(client, shape, items, &truncation, tenth).await?;
                }
            }
        }
        Ok(())
    }

    fn tables(&self) -> impl Iterator<Item = &Table> {
        std::iter::once(&self.items).chain(&self.untouched)
    }

    /// The floor of the cost of all writes so far.
    pub fn floor(&self) -> Work {
        // A small table has rows in several trees of the catalog, and is created and dropped.
        let (pages, bytes) = (self.small_tables * 4, self.small_tables * SMALL_TABLE_BYTES);
        let small_tables = Work::floor(pages as f64, bytes as f64, 2.0);
        self.tables().fold(small_tables, |sum, table| sum + table.floor)
    }

    pub fn has_retried(&self) -> bool {
        self.tables().any(|table| table.has_retried)
    }

    pub fn live_bytes(&self) -> u64 {
        self.tables().map(Table::live_bytes).sum::<u64>() + self.small_tables * SMALL_TABLE_BYTES
    }

    /// Queries over everything that was written so far.
    pub fn questions(&self) -> Questions {
        let mut questions: Vec<_> = self.tables().flat_map(|table| table.questions().0).collect();
        for table in (0..self.small_tables).filter(|table| table % 3 != 1) {
            let count = if table % 3 == 0 { SMALL_TABLE_ROWS } else { 0 };
            questions.push((format!("select count(*) from small{table}"), vec![count]));
        }
        Questions(questions)
    }
}

/// Runs `preparation`, which leaves the table empty, and loads `rows` rows in the shape's way.
pub async fn load(
    client: &Client,
    shape: Shape,
    table: &mut Table,
    preparation: &str,
    rows: u64,
) -> Outcome {
    match shape.load {
        Load::Copy => {
            client.batch_execute(&format!("begin; {preparation}")).await?;
            table.copy(client, rows, Width::Full).await?;
            client.batch_execute("commit").await?;
        }
        Load::Insert => {
            client.batch_execute(preparation).await?;
            table.insert(client, rows, Width::Full).await?;
        }
        Load::Commits => {
            client.batch_execute(preparation).await?;
            for numbers in batches(0..rows, shape.rows_per_commit()) {
                table.insert(client, numbers.end - numbers.start, Width::Full).await?;
            }
        }
    }
    Ok(())
}

pub fn batches(numbers: Range<u64>, size: u64) -> impl Iterator<Item = Range<u64>> {
    let end = numbers.end;
    numbers.step_by(size as usize).map(move |first| first..end.min(first + size))
}
