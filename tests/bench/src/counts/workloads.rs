//! The workloads of `cargo xtask bench counts`, all on the rows of pgbench's accounts table.

use clap::{Args, ValueEnum, value_parser};

use super::session::Session;

const SCANS: u32 = 50;
const ACCOUNTS_PER_BRANCH: u32 = 100_000;
const ROWS_PER_CHUNK: u32 = 1_000;
/// The distance between successive keys. It is a prime above the largest table size, so the keys
/// visit every row before they repeat.
const KEY_STRIDE: u64 = 2_654_435_761;

const UPDATE: &str = "update pgbench_accounts set abalance = abalance + 1 where aid = $1";
const SELECT: &str = "select abalance from pgbench_accounts where aid = $1";
const SCAN: &str = "select count(*) from pgbench_accounts where abalance >= 0";
const COPY: &str = "copy pgbench_accounts from stdin with (freeze on)";

#[derive(Args, Clone, Copy)]
pub struct Size {
    /// Rows in the table, which the bulk workloads copy, scan, insert or delete.
    #[arg(long, default_value_t = 200_000, value_parser = value_parser!(u32).range(1..=1_000_000_000))]
    pub rows: u32,
    /// Statements of the workloads update and select.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..))]
    pub statements: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// A one-row UPDATE and its commit, on one client.
    Update,
    /// A SELECT by primary key.
    Select,
    /// A row of a COPY into a table without a key, as in pgbench -i.
    Copy,
    /// A scanned row.
    Scan,
    /// A row of one large INSERT.
    Insert,
    /// A row of one large DELETE.
    Delete,
}

impl Workload {
    pub fn name(self) -> &'static str {
        match self {
            Workload::Update => "update",
            Workload::Select => "select",
            Workload::Copy => "copy",
            Workload::Scan => "scan",
            Workload::Insert => "insert",
            Workload::Delete => "delete",
        }
    }

    pub fn writes(self) -> bool {
        match self {
            Workload::Update | Workload::Copy | Workload::Insert | Workload::Delete => true,
            Workload::Select | Workload::Scan => false,
        }
    }

    pub fn operations(self, size: Size) -> u64 {
        match self {
            Workload::Update | Workload::Select => size.statements.into(),
            Workload::Copy | Workload::Insert | Workload::Delete => size.rows.into(),
            Workload::Scan => u64::from(size.rows) * u64::from(SCANS),
        }
    }

    /// Creates the table, and fills it if the workload needs existing rows. Automatic vacuum and
    /// analyze are off, because they are triggered by timers and would affect some runs but not
    /// others.
    pub fn set_up(self, session: &Session, size: Size) -> Result<(), String> {
        let key = if self == Workload::Copy { "not null" } else { "primary key" };
        session.batch(&format!(
            "create table pgbench_accounts (aid int {key}, bid int, abalance int, filler char(84)) \
             with (autovacuum_enabled = off)"
        ))?;
        match self {
            Workload::Copy | Workload::Insert => Ok(()),
            Workload::Update | Workload::Select | Workload::Scan | Workload::Delete => {
                insert(session, size.rows)?;
                session.batch("analyze pgbench_accounts")?;
                // This scan fills the caches.
                session.sum_of_counts(SCAN, 1).map(drop)
            }
        }
    }

    /// Runs the operations, and checks that each of them found or wrote one row.
    pub fn execute(self, session: &Session, size: Size) -> Result<(), String> {
        let rows = match self {
            Workload::Update => session.for_each_key(UPDATE, keys(size)),
            Workload::Select => session.for_each_key(SELECT, keys(size)),
            Workload::Copy => copy(session, size.rows),
            Workload::Scan => session.sum_of_counts(SCAN, SCANS),
            Workload::Insert => insert(session, size.rows),
            Workload::Delete => session.execute("delete from pgbench_accounts"),
        }?;
        let expected = self.operations(size);
        if rows == expected { Ok(()) } else { Err(format!("{rows} rows instead of {expected}")) }
    }
}

/// One key for each statement. The keys are spread over the table, and are the same in every run.
fn keys(size: Size) -> impl Iterator<Item = i32> {
    let rows = u64::from(size.rows);
    (0..u64::from(size.statements)).map(move |number| (number * KEY_STRIDE % rows + 1) as i32)
}

fn insert(session: &Session, rows: u32) -> Result<u64, String> {
    session.execute(&format!(
        "insert into pgbench_accounts (aid, bid, abalance, filler) \
         select aid, (aid - 1) / {ACCOUNTS_PER_BRANCH} + 1, 0, '' \
         from generate_series(1, {rows}) as aid"
    ))
}

/// Loads the table with the statements of `pgbench -i`.
fn copy(session: &Session, rows: u32) -> Result<u64, String> {
    session.batch("begin")?;
    session.batch("truncate table pgbench_accounts")?;
    let copied = session.copy(COPY, copy_chunks(rows))?;
    session.batch("commit")?;
    Ok(copied)
}

fn copy_chunks(rows: u32) -> impl Iterator<Item = String> {
    let line = |aid: u32| format!("{aid}\t{}\t0\t\n", (aid - 1) / ACCOUNTS_PER_BRANCH + 1);
    let chunk = move |first: u32| -> String {
        (first..=rows.min(first + ROWS_PER_CHUNK - 1)).map(line).collect()
    };
    (1..=rows).step_by(ROWS_PER_CHUNK as usize).map(chunk)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workload_keys_cover_every_row_without_repeats() {
        let mut visited: Vec<i32> = keys(Size { rows: 1_000, statements: 1_000 }).collect();
        visited.sort_unstable();
        assert_eq!(visited, (1..=1_000).collect::<Vec<i32>>());
    }

    #[test]
    fn copy_input_has_one_line_for_each_row() {
        let input: String = copy_chunks(2_001).collect();
        assert_eq!(input.lines().count(), 2_001);
        assert!(input.starts_with("1\t1\t0\t\n") && input.ends_with("\n2001\t1\t0\t\n"));
    }
}
