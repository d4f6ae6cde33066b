//! Compares the rows of both databases.
//!
//! A table's checksum is the sum of the hashes of its rows in COPY's text format. It needs no sort,
//! and so depends on neither row order nor collation.
//!
//! A table that is being written has the same rows in both databases only while its writers wait.
//! So it is locked until the stream is drained and both snapshots are taken, and read afterwards.

use std::convert::Infallible;
use std::time::Duration;

use serde::{Serialize, Serializer};
use sql_text::quote_literal;
use xxhash_rust::xxh3::xxh3_128;

use crate::database::{LOCK_TIMEOUT, Session, Side, with_backoff};
use crate::error::Error;
use crate::inventory::{self, Table, Tables};
use crate::report::Severity;
use crate::rows::{self, Layout, RowDifference};
use crate::stream::Stream;
use crate::{Import, fence};

/// A table of up to this size is first compared without a lock.
const SMALL_TABLE_BYTES: u64 = 4 << 20;
/// Quorate releases a table lock, and PostgreSQL is told to, if its session stays idle.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(200);
/// How often a difference must be found under Quorate's table lock, which a failure can release early.
const ATTEMPTS_UNDER_LEASE: usize = 3;
const ROWS_PER_PROGRESS: u64 = 10_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Checksum {
    rows: u64,
    #[serde(serialize_with = "hexadecimal")]
    checksum: u128,
}

fn hexadecimal<S: Serializer>(value: &u128, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{value:032x}"))
}

#[derive(Debug, Serialize)]
pub struct Comparison {
    name: String,
    equal: bool,
    source: Checksum,
    target: Checksum,
    differences: Vec<RowDifference>,
}

impl Checksum {
    fn add(&mut self, line: &[u8]) {
        self.rows += 1;
        self.checksum = self.checksum.wrapping_add(xxh3_128(line));
    }
}

/// Compares all tables, and fails if one differs, unless that is accepted. Without a stream, neither
/// database may be written.
pub async fn verify(
    import: &Import<'_>,
    tables: &Tables,
    stream: Option<&Stream<'_>>,
) -> Result<(), Error> {
    let is_large = format!("c.relkind = 'r' AND pg_table_size(c.oid) > {SMALL_TABLE_BYTES}");
    let large = inventory::names(&import.source, &is_large).await?;
    let unsafe_to_query = inventory::unsafe_to_query(&import.source).await?;
    let (mut count, mut rows, mut different, mut accepted) = (0, 0, 0, 0);
    for name in inventory::replicated(tables) {
        import.report.progress(&format!("comparing {name}"));
        let layout = layout(name, &tables[name], unsafe_to_query.contains(name));
        let mut attempts = match stream.map(|stream| stream.publisher.side) {
            None => Vec::new(),
            Some(Side::Source) => vec![stream],
            Some(Side::Target) => vec![stream; ATTEMPTS_UNDER_LEASE],
        };
        if attempts.is_empty() || !large.contains(name) {
            attempts.insert(0, None);
        }
        let mut found = None;
        for (done, locking) in attempts.iter().enumerate() {
            let is_last = done + 1 == attempts.len();
            let attempt = async || read_both(import, name, &layout, *locking, is_last).await;
            if found.insert(import.target.retry(attempt).await?).equal {
                break;
            }
        }
        let comparison = found.expect("there is an attempt");
        let Comparison { equal, source, target, differences, .. } = &comparison;
        if !equal {
            import.report.line(&format!(
                "table {name} differs: {} rows on the source, {} on the target",
                source.rows, target.rows
            ));
            differences.iter().for_each(|row| import.report.line(&format!("  {row}")));
            let object = format!("rows of {name}");
            if import.options.accepts(&object) {
                import.report.finding(Severity::Warning, &object, "accepted: they differ");
                accepted += 1;
            } else {
                different += 1;
            }
        }
        (count, rows) = (count + 1, rows + source.rows);
        import.report.record(|document| document.tables.push(comparison));
    }
    if different > 0 {
        return Err(Error::Failed(format!(
            "the checksums differ in {different} of {count} tables; correct the rows, or use --recopy \
             TABLE or --accept 'rows of TABLE'"
        )));
    }
    import.report.line(&match accepted {
        0 => format!("checksums are equal: {count} tables, {rows} rows"),
        _ => format!("checksums differ as accepted in {accepted} of {count} tables"),
    });
    Ok(())
}

/// How a table is read. The source's statement is a query only if it has to be, and if that is
/// [safe](inventory::unsafe_to_query); otherwise generated columns are left out.
fn layout(name: &str, table: &Table, is_unsafe_to_query: bool) -> Layout {
    let compared =
        table.columns.iter().filter(|one| !is_unsafe_to_query || !table.generated.contains(*one));
    let columns: Vec<String> = compared.cloned().collect();
    let list = columns.join(", ");
    let query = |list: &str| format!("COPY (SELECT {list} FROM ONLY {name}) TO STDOUT");
    let copies = match columns.is_empty() {
        true => [format!("COPY {name} TO STDOUT"), query("''")],
        false if is_unsafe_to_query || table.generated.is_empty() => {
            [format!("COPY {name} ({list}) TO STDOUT"), query(&list)]
        }
        false => [query(&list), query(&list)],
    };
    let has_key = !table.key.is_empty() && table.key.iter().all(|one| columns.contains(one));
    let key =
        (0..columns.len()).filter(|position| !has_key || table.key.contains(&columns[*position]));
    Layout { copies, key: key.collect(), columns }
}

/// The checksums on the source and on the target. With `locking`, they are of the same point of
/// that stream. With `explains`, a difference is searched for in the same snapshots.
async fn read_both(
    import: &Import<'_>,
    table: &str,
    layout: &Layout,
    locking: Option<&Stream<'_>>,
    explains: bool,
) -> Result<Comparison, Error> {
    if let Some(stream) = locking {
        stream.catch_up().await?;
        if stream.publisher.side == Side::Source {
            // Wait for long transactions first, so that no writer queues behind the lock meanwhile.
            let oid = format!("{}::regclass", quote_literal(table));
            let waiting = fence::wait_for_source_writers(&import.source, &oid, import.report);
            tokio::time::timeout(import.options.timeout, waiting).await.map_err(|_| {
                Error::Failed(format!("a transaction that has written {table} does not end"))
            })??;
        }
    }
    let (source, target) = (import.source.session().await?, import.target.session().await?);
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
    let on_source = format!("{begin}; LOCK TABLE ONLY {table} IN ACCESS SHARE MODE; SELECT 1");
    let on_target = format!("{begin}; SELECT FROM ONLY {table} LIMIT 1");
    let take_snapshots = async {
        if let Some(stream) = locking {
            stream.drain().await?;
        }
        tokio::try_join!(source.execute(&on_source), target.execute(&on_target)).map(drop)
    };
    match locking {
        Some(stream) => with_backoff(while_locked(import, stream, table, take_snapshots)).await?,
        None => take_snapshots.await?,
    }
    let show = |rows| import.report.progress(&format!("comparing {table}: {rows} rows"));
    let [source_copy, target_copy] = &layout.copies;
    let (one, other) =
        tokio::try_join!(sum(&source, source_copy, |_| {}), sum(&target, target_copy, show))?;
    let (name, equal) = (table.to_owned(), one == other);
    let mut comparison =
        Comparison { name, equal, source: one, target: other, differences: Vec::new() };
    if explains && !equal {
        import.report.progress(&format!("finding the rows of {table} that differ"));
        match Box::pin(layout.differences(&source, &target)).await {
            Ok(differences) => comparison.differences = differences,
            Err(error) => {
                let message = format!("its different rows could not be listed: {error}");
                import.report.finding(Severity::Warning, &format!("table {table}"), &message);
                return Ok(comparison);
            }
        }
    }
    for session in [source, target] {
        session.execute("ROLLBACK").await?;
        session.release();
    }
    Ok(comparison)
}

/// Runs `work` while the table's writers wait, for at most `--max-pause`.
async fn while_locked(
    import: &Import<'_>,
    stream: &Stream<'_>,
    table: &str,
    work: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    let (session, limit) = (stream.publisher.session().await?, import.options.max_pause);
    let wait = if stream.publisher.side == Side::Source { LOCK_TIMEOUT.min(limit) } else { limit };
    let lock = format!(
        "BEGIN; SET LOCAL lock_timeout = {}; SET LOCAL idle_in_transaction_session_timeout = {};
         LOCK TABLE ONLY {table} IN SHARE MODE",
        wait.as_millis(),
        limit.as_millis()
    );
    let locked = async {
        session.execute(&lock).await?;
        tokio::select! {
            outcome = work => outcome,
            lost = keep_alive(&session) => lost.map(|never| match never {}),
        }
    };
    tokio::time::timeout(limit, locked).await.unwrap_or_else(|_| {
        Err(Error::Unavailable(format!("the snapshots of {table} took longer than --max-pause")))
    })?;
    // This fails if the session, and so the lock, was lost meanwhile.
    session.execute("SELECT 1; ROLLBACK").await?;
    session.release();
    Ok(())
}

async fn keep_alive(session: &Session<'_>) -> Result<Infallible, Error> {
    loop {
        tokio::time::sleep(KEEP_ALIVE_INTERVAL).await;
        session.execute("SELECT 1").await?;
    }
}

async fn sum(session: &Session<'_>, copy: &str, show: impl Fn(u64)) -> Result<Checksum, Error> {
    let mut total = Checksum::default();
    let add = |line: &[u8]| {
        total.add(line);
        if total.rows.is_multiple_of(ROWS_PER_PROGRESS) {
            show(total.rows);
        }
    };
    rows::read(session, copy, add).await.map(|()| total)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checksum(text: &str, piece_bytes: usize) -> Checksum {
        let (mut lines, mut total) = (rows::Lines::default(), Checksum::default());
        for piece in text.as_bytes().chunks(piece_bytes) {
            lines.add(piece, &mut |line| total.add(line));
        }
        total
    }

    #[test]
    fn checksum_ignores_row_order_and_message_boundaries() {
        let long = "x".repeat(5_000);
        let expected = checksum(&format!("1\ta\n2\t{long}\n\n"), usize::MAX);
        assert_eq!(expected.rows, 3);
        for piece_bytes in [1, 3, 256, 4_096] {
            assert_eq!(checksum(&format!("\n2\t{long}\n1\ta\n"), piece_bytes), expected);
        }
    }

    #[test]
    fn checksum_keeps_a_byte_order_mark_however_it_is_written() {
        let expected = checksum("\u{feff}a\n", 64);
        assert_eq!(checksum("\\\u{feff}a\n", 1), expected);
        assert_ne!(checksum("a\n", 64), expected);
        assert_ne!(checksum("\\\\\u{feff}a\n", 64), expected);
    }

    #[test]
    fn checksum_detects_swapped_values_and_changed_duplicates() {
        assert_ne!(checksum("1\ta\n2\tb\n", 64), checksum("1\tb\n2\ta\n", 64));
        assert_ne!(checksum("a\na\n", 64), checksum("b\nb\n", 64));
    }
}
