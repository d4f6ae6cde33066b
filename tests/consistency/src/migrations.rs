//! Runs schema migrations while clients write. Checks that no acknowledged write is lost, and that
//! the migrations finish.
//!
//! Clients insert, increment and delete rows. Only one client writes a row at a time, so the model
//! knows each row's value. If a write has an unknown outcome, its row may hold the old or the new
//! value, and is never written again. About twice a second, one client runs a migration instead of
//! a write. A migration leaves the table with the same column names, so the next migration can run
//! even if the outcome of the previous one is unknown.

mod model;

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::Client;

use self::model::{Model, ROWS};
use crate::session::{Failure, Outcome, Row, Session, rows};

const MIGRATION_GAP: Duration = Duration::from_millis(500);
/// The response timeout during a migration. It is long, because a migration may span several
/// faults.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Writers pause for a random time of up to this many milliseconds, so that they do not all commit
/// at the same moments.
const THINK_TIME_MS: u64 = 30;
/// Sets the minimum rate of migrations. At least one must finish per `SECONDS_PER_MIGRATION`
/// seconds of fault-free time.
const SECONDS_PER_MIGRATION: u64 = 15;
/// The workload replaces the table after this many column-copy migrations. Each of them drops a
/// column, and dropped columns count towards the limit of 1,600 columns per table.
const COPIES_PER_TABLE: u64 = 100;
/// The workload rolls back one large index build for every this many ordinary index builds.
const BUILDS_PER_ROLLBACK: u64 = 200;
/// The padding per row, in bytes, for an index whose build the workload rolls back. The padding
/// makes the index larger than the 8 MiB that a transaction buffers in memory. Some index entries
/// have therefore already been written when the build is rolled back.
const PADDING_BYTES: usize = 9_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migration {
    CopyColumn,
    SwapTable,
    AlterType,
    BuildIndex,
}

impl Migration {
    fn table(self) -> &'static str {
        match self {
            Migration::CopyColumn => "copied",
            Migration::SwapTable => "swapped",
            Migration::AlterType => "retyped",
            Migration::BuildIndex => "indexed",
        }
    }

    pub fn schema(self) -> String {
        let table = self.table();
        let mut sql = format!(
            "drop table if exists {table};
             create table {table} (id bigint primary key, v int);
             insert into {table} select i, 0 from generate_series(1, {ROWS}) i;"
        );
        if self == Migration::AlterType {
            sql += &format!("create index {table}_v on {table} (v)");
        }
        sql
    }
}

/// The workload for one kind of migration.
pub struct Migrations {
    kind: Migration,
    model: RefCell<Model>,
    /// When the next migration is due. `None` while a migration is running.
    next_migration: Cell<Option<Instant>>,
    attempted: Cell<u64>,
    finished: Cell<u64>,
    longest: Cell<Duration>,
    writes: Cell<u64>,
    findings: RefCell<Vec<String>>,
}

impl Migrations {
    pub fn new(kind: Migration) -> Migrations {
        Migrations {
            kind,
            model: RefCell::new(Model::initial()),
            next_migration: Cell::new(Some(Instant::now())),
            attempted: Cell::default(),
            finished: Cell::default(),
            longest: Cell::default(),
            writes: Cell::default(),
            findings: RefCell::default(),
        }
    }

    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        let begun = Instant::now();
        if self.writes.get() == 0 || self.next_migration.get().is_none_or(|due| begun < due) {
            return self.write(session, random).await;
        }
        self.next_migration.set(None);
        let usual = std::mem::replace(&mut session.timeout, MIGRATION_TIMEOUT);
        let has_finished = self.migrate(session, random).await;
        session.timeout = usual;
        if has_finished {
            self.finished.update(|count| count + 1);
            self.longest.update(|longest| longest.max(begun.elapsed()));
            if matches!(self.kind, Migration::AlterType | Migration::BuildIndex) {
                self.compare_index(session).await;
            }
        }
        self.attempted.update(|count| count + 1);
        self.next_migration.set(Some(Instant::now() + MIGRATION_GAP));
    }

    async fn write(&self, session: &mut Session, random: &mut StdRng) {
        let write = self.model.borrow_mut().begin(random);
        let sql = write.sql(self.kind.table());
        let (outcome, returned) = match random.random_bool(0.5) {
            true => session.autocommit(&sql).await,
            false => session.transact("begin", async |client| rows(client, &sql).await).await,
        };
        self.writes.update(|count| count + u64::from(outcome == Outcome::Committed));
        let finding = self.model.borrow_mut().end(write, &outcome, &returned.unwrap_or_default());
        self.findings.borrow_mut().extend(finding);
        tokio::time::sleep(Duration::from_millis(random.random_range(0..THINK_TIME_MS))).await;
    }

    /// Runs one migration. Returns whether the server acknowledged it.
    async fn migrate(&self, session: &mut Session, random: &mut StdRng) -> bool {
        let (table, finished) = (self.kind.table(), self.finished.get());
        match self.kind {
            Migration::CopyColumn if !(finished + 1).is_multiple_of(COPIES_PER_TABLE) => {
                let script = format!(
                    "alter table {table} add w int; update {table} set w = v;
                     alter table {table} drop v; alter table {table} rename w to v"
                );
                in_transaction(session, &script).await
            }
            Migration::CopyColumn | Migration::SwapTable => {
                let script = format!(
                    "alter table {table} rename to {table}_old;
                     create table {table} (id bigint primary key, v int);
                     insert into {table} select id, v from {table}_old; drop table {table}_old"
                );
                in_transaction(session, &script).await
            }
            Migration::AlterType => {
                // Look up the column's current type. An earlier attempt with an unknown outcome may
                // have changed it, and altering it to the same type would do nothing.
                let current = format!("select pg_typeof(v) from {table} limit 1");
                let Some(current) = session.autocommit(&current).await.1 else { return false };
                let to = if current == [[Some("integer".to_owned())]] { "bigint" } else { "int" };
                autocommit(session, &format!("alter table {table} alter v type {to}")).await
            }
            Migration::BuildIndex => self.build_index(session, random).await,
        }
    }

    async fn build_index(&self, session: &mut Session, random: &mut StdRng) -> bool {
        let table = self.kind.table();
        if self.finished.get().is_multiple_of(BUILDS_PER_ROLLBACK) {
            let padding = "x".repeat(PADDING_BYTES);
            let sql = format!(
                "alter table {table} add padding text default '{padding}';
                 create index on {table} (v) include (padding)"
            );
            let body = async |client: &Client| {
                client.batch_execute(&sql).await?;
                Err::<(), _>(Failure::Client("rolled back on purpose"))
            };
            session.transact("begin", body).await;
        }
        if !autocommit(session, &format!("drop index if exists {table}_v")).await {
            return false;
        }
        let index = format!("if not exists {table}_v on {table}");
        match random.random_range(0..4) {
            0 => in_transaction(session, &format!("create index {index} (v)")).await,
            1 => autocommit(session, &format!("create index concurrently {index} (v)")).await,
            2 => autocommit(session, &format!("create unique index {index} (v, id)")).await,
            _ => {
                autocommit(session, &format!("create index {index} (v)")).await
                    && autocommit(session, &format!("reindex index {table}_v")).await
            }
        }
    }

    /// Reads all rows through the index and through the table, in one snapshot. Records a finding
    /// if the results differ.
    async fn compare_index(&self, session: &mut Session) {
        let table = self.kind.table();
        let body = async |client: &Client| {
            let scanned =
                rows(client, &format!("select id, v from {table} where v + 0 >= 0")).await?;
            client.batch_execute("set local enable_seqscan = off").await?;
            let indexed = format!("select id, v from {table} where v >= 0 order by v");
            Ok((scanned, rows(client, &indexed).await?))
        };
        let begin = "begin isolation level repeatable read read only";
        if let (_, Some((mut scanned, mut indexed))) = session.transact(begin, body).await {
            scanned.sort();
            indexed.sort();
            if scanned != indexed {
                let (scanned, indexed) = (scanned.len(), indexed.len());
                let finding =
                    format!("the index ({indexed} rows) differs from the table ({scanned})");
                self.findings.borrow_mut().push(finding);
            }
        }
    }

    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        let sql = format!("select id, v from {}", self.kind.table());
        let stored: Vec<Row> = session.read(&sql).await?;
        self.findings.borrow_mut().extend(self.model.borrow().differences(&stored));
        Ok(())
    }

    pub fn has_enough(&self, seconds: u64) -> bool {
        self.finished.get() > seconds / SECONDS_PER_MIGRATION && self.writes.get() > seconds
    }

    pub fn evaluate(self, seconds: u64) -> (String, Vec<String>) {
        let summary = format!(
            "{} of {} migrations finished (longest {:.1?}) beside {} writes",
            self.finished.get(),
            self.attempted.get(),
            self.longest.get(),
            self.writes.get()
        );
        let starved = (!self.has_enough(seconds)).then(|| format!("starved: {summary}"));
        (summary, self.findings.into_inner().into_iter().chain(starved).collect())
    }
}

async fn autocommit(session: &mut Session, sql: &str) -> bool {
    session.is_connected() && session.autocommit(sql).await.0 == Outcome::Committed
}

/// Runs `script` in one transaction, and sends its statements one by one, as migration tools do.
/// The server cannot retry such a transaction by itself.
async fn in_transaction(session: &mut Session, script: &str) -> bool {
    let body = async |client: &Client| {
        for statement in script.split(';') {
            client.batch_execute(statement).await?;
        }
        Ok(())
    };
    session.transact("begin", body).await.0 == Outcome::Committed
}
