//! Clients that write to one table during DDL, and a model of the table's expected contents.
//!
//! The clients are numbered, and each owns the rows where `id % clients` equals its number. Only
//! the owner writes a row, so it knows the row's value. The exception is row 0, which all clients
//! increment. The [`Model`] records acknowledged writes. If a crash leaves a write's outcome
//! unknown, the row is read afterwards to find out.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::{StreamExt, pin_mut};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Error};

use crate::connect::{connect, rows, sqlstate};
use crate::server::Server;

/// The number of rows in `parents`.
pub const PARENTS: i64 = 1_000;
/// Rows written by one statement when the table is filled.
const FILL_BATCH_ROWS: i64 = 50_000;

/// The expected contents of the table.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// The table started with the ids `0..=rows`.
    rows: i64,
    /// The value of column `n` for each row that was written after the initial load, or `None` if
    /// the row was deleted.
    changed: HashMap<i64, Option<i64>>,
    /// Rows whose last write has an unknown outcome.
    in_doubt: BTreeSet<i64>,
    /// The increments of row 0, which all writers update. The first number covers the acknowledged
    /// increments, and the second covers those with an unknown outcome.
    added: (i64, i64),
}

/// Commit counts, errors and latencies of all writers.
#[derive(Clone, Debug)]
pub struct WriteStats {
    pub commits: u64,
    /// Statements that failed with 40001.
    pub conflicts: u64,
    /// The errors other than 40001.
    pub errors: Vec<String>,
    /// The longest interval without an acknowledged commit.
    pub longest_gap: Duration,
    pub longest_statement: Duration,
    /// The text of the longest statement.
    pub slowest: String,
    last: Instant,
}

impl WriteStats {
    fn begun() -> WriteStats {
        WriteStats {
            commits: 0,
            conflicts: 0,
            errors: Vec::new(),
            longest_gap: Duration::ZERO,
            longest_statement: Duration::ZERO,
            slowest: String::new(),
            last: Instant::now(),
        }
    }

    fn note(&mut self, statement: &str, began: Instant, result: &Result<(), Error>) {
        let took = began.elapsed();
        if took > self.longest_statement {
            (self.longest_statement, self.slowest) = (took, statement.to_owned());
        }
        match result {
            Ok(()) => {
                self.commits += 1;
                self.longest_gap = self.longest_gap.max(self.last.elapsed());
                self.last = Instant::now();
            }
            Err(error) if sqlstate(error) == "40001" => self.conflicts += 1,
            Err(error) => self.errors.push(format!("{error:?}")),
        }
    }
}

/// The running writer tasks.
pub struct Writers {
    stop: Arc<AtomicBool>,
    stats: Arc<Mutex<WriteStats>>,
    tasks: Vec<JoinHandle<Model>>,
    model: Model,
}

fn first_n(id: i64) -> i64 {
    id % 1_000
}

/// Creates and fills `t (id, n, u, p, note)`. `id` and `u` are unique and `p` refers to `parents`,
/// but no constraint enforces that.
pub async fn fill(client: &Client, count: i64) -> Model {
    let run = async |sql: &str| {
        client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"))
    };
    run("create table parents (id int primary key)").await;
    run(&format!("insert into parents select generate_series(0, {})", PARENTS - 1)).await;
    run("create table t (id int not null, n int not null, u bigint not null, p int, note text)")
        .await;
    run("create index t_by_id on t (id)").await;
    let mut first = 0;
    while first <= count {
        let last = (first + FILL_BATCH_ROWS - 1).min(count);
        run(&format!(
            "insert into t select i, i % 1000, i * 2, i % {PARENTS}, 'row ' || i \
             from generate_series({first}, {last}) i"
        ))
        .await;
        first = last + 1;
    }
    run("analyze t").await;
    Model { rows: count, ..Model::default() }
}

impl Writers {
    pub async fn start(server: &Server, model: Model, clients: i64) -> Writers {
        let stop = Arc::new(AtomicBool::new(false));
        let stats = Arc::new(Mutex::new(WriteStats::begun()));
        let mut tasks = Vec::new();
        for number in 0..clients {
            // Each client gets the part of the model that covers its own rows.
            let of_client = |id: &i64| *id != 0 && id % clients == number;
            let changed = model.changed.iter().filter(|(id, _)| of_client(id));
            let own = Model {
                rows: model.rows,
                changed: changed.map(|(id, n)| (*id, *n)).collect(),
                ..Model::default()
            };
            let client = connect(server).await;
            let (stop, stats) = (Arc::clone(&stop), Arc::clone(&stats));
            tasks.push(tokio::spawn(write(client, own, (number, clients), stop, stats)));
        }
        Writers { stop, stats, tasks, model }
    }

    /// Resets the statistics.
    pub async fn reset(&self) {
        *self.stats.lock().await = WriteStats::begun();
    }

    pub async fn stats(&self) -> WriteStats {
        let mut stats = self.stats.lock().await.clone();
        stats.longest_gap = stats.longest_gap.max(stats.last.elapsed());
        stats
    }

    /// Stops the writers, and returns the updated model and the statistics.
    pub async fn stop(self) -> (Model, WriteStats) {
        let stats = self.stats().await;
        self.stop.store(true, Ordering::Relaxed);
        let mut model = self.model;
        for task in self.tasks {
            let own = task.await.expect("a writer does not panic");
            model.changed.extend(own.changed);
            model.in_doubt.extend(own.in_doubt);
            model.added.0 += own.added.0;
            model.added.1 += own.added.1;
        }
        (model, stats)
    }
}

async fn write(
    client: Client,
    mut model: Model,
    (number, clients): (i64, i64),
    stop: Arc<AtomicBool>,
    stats: Arc<Mutex<WriteStats>>,
) -> Model {
    // Any seed works, because the table is checked against a model of the writes that were actually
    // made.
    let mut random = StdRng::seed_from_u64(number.cast_unsigned());
    let known = model.changed.keys().max().copied().unwrap_or(0).max(model.rows);
    let mut next = (known / clients + 1) * clients + number;
    while !stop.load(Ordering::Relaxed) {
        let mut id = random.random_range(0..=model.rows / clients) * clients + number;
        let n = random.random_range(0..1_000_000);
        let (statement, after) = match random.random_range(0..8) {
            0 => ("update t set n = n + 1 where id = 0".to_owned(), None),
            1 | 2 => {
                id = next;
                next += clients;
                let row = format!("{id}, {n}, {}, {}", id * 2, id % PARENTS);
                (format!("insert into t (id, n, u, p) values ({row})"), Some(Some(n)))
            }
            3 => (format!("delete from t where id = {id}"), Some(None)),
            _ if model.n(id).is_some() => {
                (format!("update t set n = {n} where id = {id}"), Some(Some(n)))
            }
            _ => continue,
        };
        if id == 0 && after.is_some() {
            continue;
        }
        let began = Instant::now();
        let result = client.batch_execute(&statement).await;
        stats.lock().await.note(&statement, began, &result);
        let is_in_doubt =
            result.as_ref().is_err_and(|error| error.code().is_none() || client.is_closed());
        match (after, &result) {
            (None, Ok(())) => model.added.0 += 1,
            (None, Err(_)) if is_in_doubt => model.added.1 += 1,
            (Some(after), Ok(())) => drop(model.changed.insert(id, after)),
            (Some(_), Err(_)) if is_in_doubt => drop(model.in_doubt.insert(id)),
            _ => {}
        }
        if is_in_doubt {
            break;
        }
    }
    model
}

impl Model {
    fn n(&self, id: i64) -> Option<i64> {
        match self.changed.get(&id) {
            Some(known) => *known,
            None => (id <= self.rows).then(|| first_n(id)),
        }
    }

    /// Resolves writes with an unknown outcome by reading the table.
    pub async fn settle(&mut self, client: &Client) {
        for id in std::mem::take(&mut self.in_doubt) {
            let found = rows(client, &format!("select n from t where id = {id}")).await;
            let n = found.first().map(|n| n.parse().expect("a number"));
            self.changed.insert(id, n);
        }
        let found = rows(client, "select n from t where id = 0").await;
        let n: i64 = found[0].parse().expect("a number");
        let (least, most) = (self.added.0, self.added.0 + self.added.1);
        assert!((least..=most).contains(&n), "row 0 holds {n}, not {least} to {most}");
        self.added = (n, 0);
    }

    /// Compares every row with the model, and every index with the table. Returns the mismatches.
    pub async fn check(&self, client: &Client) -> Vec<String> {
        let mut wrong = Vec::new();
        let mut expected = i64::try_from(self.changed.values().flatten().count()).expect("few");
        expected += self.rows + 1;
        expected -=
            i64::try_from(self.changed.keys().filter(|id| **id <= self.rows).count()).expect("few");
        let query = "select id::bigint, n::bigint, u::bigint, p::bigint from t";
        let stream = client.query_raw(query, Vec::<i32>::new()).await.expect("read");
        pin_mut!(stream);
        let mut found = 0;
        while let Some(row) = stream.next().await {
            let row = row.expect("a row");
            let values: [i64; 4] = std::array::from_fn(|column| row.get(column));
            let id = values[0];
            let n = if id == 0 { Some(self.added.0) } else { self.n(id) };
            found += 1;
            if Some(values[1]) != n || values[2] != id * 2 || values[3] != id % PARENTS {
                wrong.push(format!("row {values:?} should have n {n:?}"));
            }
        }
        if found != expected {
            wrong.push(format!("{found} rows, not {expected}"));
        }
        wrong.truncate(10);
        let indexes = "select a.attname from pg_index i join pg_attribute a on a.attrelid = i.indrelid \
                       and a.attnum = i.indkey[0] where i.indrelid = 't'::regclass and i.indisvalid";
        for column in rows(client, indexes).await {
            let sums = format!("select count(*), sum({column}), sum(n) from t where {column} >= 0");
            let run = async |settings: &str| client.batch_execute(settings).await.expect("set");
            run("set enable_seqscan = off").await;
            let by_index = rows(client, &sums).await;
            run(
                "reset enable_seqscan; set enable_indexscan = off; set enable_indexonlyscan = off; \
                 set enable_bitmapscan = off",
            )
            .await;
            let by_table = rows(client, &sums).await;
            run("reset enable_indexscan; reset enable_indexonlyscan; reset enable_bitmapscan")
                .await;
            if by_index != by_table {
                wrong.push(format!("index on {column}: {by_index:?}, table: {by_table:?}"));
            }
        }
        wrong
    }
}
