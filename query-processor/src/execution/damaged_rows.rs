//! The table scans of a read-only transaction under `quorate.skip_damaged_rows`.
//!
//! Such a scan reads as usual until it fails at a bad block. It then asks the node which key range is
//! unreadable, raises a warning, returns the rows of that range that point reads still find, and continues
//! after it. A row whose large value is unreadable is left out too, with a warning of its own.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::Relation;
use executor::Environment;
use executor::environment::ReadRequest;
use executor::large_values::{LargeValues, Wanted};
use protocol::Timestamp;
use protocol::key::{PREFIX_BYTES, PRIMARY_INDEX, prefix, table_of};
use protocol::storage::{Direction, Filtered, ReadError, ScanCursor, StoredRow};
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions::describe_key;
use crate::execution::session_cell::SessionCell;
use crate::services::node::Unreadable;
use crate::services::{Services, interruptible};
use crate::settings::Settings;
use crate::transaction::Transaction;
use crate::transaction::read_view::{ReadView, View};

/// How long a scan waits for the node to find out what a bad block held, and how often it asks.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);
const SURVEY_POLL: Duration = Duration::from_millis(50);

enum Step {
    Scan(Bytes, Bytes),
    /// The rest of an unreadable range, whose warning was raised.
    Search(Bytes, Bytes),
    Get(Bytes),
}

struct Skipping {
    services: Arc<Services>,
    session: Arc<SessionCell>,
    transaction: Arc<Transaction>,
    catalog: Arc<catalog::Catalog>,
    relation: Arc<Relation>,
    view: (Option<ReadView>, Timestamp),
    large_values: LargeValues,
    request: ReadRequest,
    /// The next step is the last.
    steps: Vec<Step>,
    /// The cursor of the next step.
    cursor: Option<Box<dyn ScanCursor>>,
}

/// `None` if the scan must fail at a bad block. So it is for all scans that a write may depend on.
pub(super) fn scan(
    environment: &StatementEnvironment,
    view: View<'_>,
    request: &ReadRequest,
) -> Option<Box<dyn ScanCursor>> {
    if !environment.modes.is_read_only()
        || !environment.session.with_settings(Settings::skips_damaged_rows)
        || environment.transaction.has_effects()
        || request.direction != Direction::Ascending
    {
        return None;
    }
    let table = table_of(&request.start)?;
    let relation = environment.catalog.relation_of_table(table)?;
    request.start.starts_with(&prefix(table, PRIMARY_INDEX)).then(|| {
        Box::new(Skipping {
            services: Arc::clone(&environment.services),
            session: Arc::clone(&environment.session),
            transaction: Arc::clone(&environment.transaction),
            catalog: Arc::clone(&environment.catalog),
            relation: Arc::clone(relation),
            view: (view.cursor.cloned(), view.snapshot),
            large_values: environment.large_values(false),
            request: request.clone(),
            steps: vec![Step::Scan(request.start.clone(), request.end.clone())],
            cursor: None,
        }) as Box<dyn ScanCursor>
    })
}

fn is_damage(error: &SqlError) -> bool {
    error.sqlstate() == sqlstate::DATA_CORRUPTED
}

fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

impl Skipping {
    fn view(&self) -> View<'_> {
        View { cursor: self.view.0.as_ref(), snapshot: self.view.1 }
    }

    fn describe(&self, key: &[u8]) -> String {
        let text = describe_key(&self.catalog, &self.relation, key, &Default::default());
        text.unwrap_or_else(|| format!("key {:x}", Bytes::copy_from_slice(&key[PREFIX_BYTES..])))
    }

    fn warn(&self, what: &str, detail: String) {
        let message = format!("skipped {what} of table \"{}\"", self.relation.name);
        // pg_dump shows warnings only with --verbose.
        tracing::warn!("{message}");
        self.session.notice(errors::warning(sqlstate::DATA_CORRUPTED, &message).detail(detail));
    }

    /// Reads one row at a time, so that an error loses none. Returns `None` at the end.
    fn next_row(&mut self) -> SqlResult<Option<StoredRow>> {
        while let Some(step) = self.steps.pop() {
            limits::check();
            let found = match step {
                Step::Scan(start, end) => match self.scan_row(&start, &end) {
                    Err(error) if is_damage(&error) => {
                        self.divide(start, end, error).map(|()| None)
                    }
                    read => read,
                }?,
                Step::Search(start, end) => self.search(start, end).map(|()| None)?,
                Step::Get(key) => match self.transaction.get_in(self.view(), &key) {
                    Err(error) if is_damage(&error) => None,
                    read => read?.map(|value| StoredRow { key, value }),
                },
            };
            let Some(row) = found else { continue };
            let live_columns = Wanted::whole_rows(&self.relation, |_| true);
            match self.large_values.load(&row.key, row.value.clone(), &live_columns) {
                Err(error) if is_damage(&error) => {
                    let detail =
                        format!("A large value of {} is unreadable.", self.describe(&row.key));
                    self.warn("a damaged row", detail);
                }
                loaded => return loaded.map(|_| Some(row)),
            }
        }
        Ok(None)
    }

    fn scan_row(&mut self, start: &Bytes, end: &Bytes) -> SqlResult<Option<StoredRow>> {
        let mut cursor = match self.cursor.take() {
            Some(cursor) => cursor,
            None => {
                let (start, end, direction) = (start.clone(), end.clone(), Direction::Ascending);
                let request = ReadRequest { start, end, direction, filter: None, limit: None };
                self.transaction.scan_in(self.view(), request, false)?
            }
        };
        let mut rows = Vec::new();
        if cursor.next_batch(&mut rows, 1).map_err(errors::from_read)? {
            let next = rows.last().map_or_else(|| start.clone(), |row| after(&row.key));
            self.steps.push(Step::Scan(next, end.clone()));
            self.cursor = Some(cursor);
        }
        Ok(rows.pop())
    }

    /// Plans how to go on after the scan of `start..end` has failed. Another replica may have a range
    /// that this node lacks, so a range is skipped only after its own scan has failed.
    fn divide(&mut self, start: Bytes, end: Bytes, error: SqlError) -> SqlResult<()> {
        let begun = Instant::now();
        let gap = loop {
            match self.services.node.unreadable_rows((start.clone(), end.clone()))? {
                Unreadable::Range { start, end, .. } => break (start, end),
                Unreadable::NotYetKnown if begun.elapsed() < SURVEY_TIMEOUT => {
                    let pause = async {
                        tokio::time::sleep(SURVEY_POLL).await;
                        Ok(())
                    };
                    interruptible::block_on(&self.services, pause)?;
                }
                Unreadable::NotYetKnown | Unreadable::Nothing => return Err(error),
            }
        };
        if (&gap.0, &gap.1) == (&start, &end) {
            let bound = |key: &Bytes, open: &str| match key.len() > PREFIX_BYTES {
                true => self.describe(key),
                false => open.to_owned(),
            };
            let (from, to) = (bound(&start, "the start"), bound(&end, "the end"));
            self.warn("damaged rows", format!("Rows from {from} up to {to} are in a bad block."));
            self.steps.push(Step::Search(start, end));
            return Ok(());
        }
        let parts = [(gap.1.clone(), end), gap.clone(), (start, gap.0)].into_iter();
        self.steps
            .extend(parts.filter(|(start, end)| start < end).map(|it| Step::Scan(it.0, it.1)));
        Ok(())
    }

    /// Plans the point reads of the next rows that an unreadable range still has.
    fn search(&mut self, start: Bytes, end: Bytes) -> SqlResult<()> {
        match self.services.node.unreadable_rows((start.clone(), end.clone()))? {
            Unreadable::Range { start: first, end: last, keys }
                if first == start && last == end =>
            {
                let next = keys.last().map(|key| after(key)).filter(|next| *next < end);
                self.steps.extend(next.map(|next| Step::Search(next, end)));
                self.steps.extend(keys.into_iter().rev().map(Step::Get));
            }
            // A repair has run meanwhile.
            Unreadable::Range { .. } | Unreadable::NotYetKnown | Unreadable::Nothing => {
                self.steps.push(Step::Scan(start, end));
            }
        }
        Ok(())
    }
}

impl ScanCursor for Skipping {
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, limit: usize) -> Result<bool, ReadError> {
        const BATCH_BYTES: usize = 4 << 20;
        let (before, mut bytes) = (rows.len(), 0);
        while rows.len() - before < limit && bytes < BATCH_BYTES && self.request.limit != Some(0) {
            let row = self.next_row().map_err(|error| ReadError::Filter(Box::new(error)))?;
            let Some(StoredRow { key, value }) = row else { return Ok(false) };
            let filtered = self.request.filter.as_ref().map(|filter| filter.apply(&key, &value));
            let value = match filtered.transpose().map_err(ReadError::Filter)? {
                Some(Filtered::Drop) => continue,
                Some(Filtered::Keep) | None => value,
                Some(Filtered::Replace(other)) => other,
            };
            bytes += value.len();
            self.request.limit = self.request.limit.map(|left| left - 1);
            rows.push(StoredRow { key, value });
        }
        Ok(self.request.limit != Some(0))
    }

    fn split(self: Box<Self>, _parts: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        Ok(vec![self])
    }
}
