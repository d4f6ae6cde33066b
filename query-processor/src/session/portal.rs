//! Portals: bound statements and their execution state.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use executor::memory::row_bytes;
use executor::{Batch, Execution};
use parking_lot::Mutex;
use planner::plan::{OutputColumn, StatementKind};
use protocol::Timestamp;
use syntax::ast::Statement;
use types::{Datum, Oid, Row, SqlResult};

use crate::admission::memory::{Charge, Kept, SessionMemory, UNCOUNTED_BYTES};
use crate::execution::current_of::CursorPosition;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{self, Prepared};
use crate::execution::routines::queries::EarlyWrite;
use crate::execution::session_cell::SessionCell;
use crate::session::plan_log::WatchedPlan;
use crate::session::stale_reads::only_reads;
use crate::session::thread_choice::ThreadChoice;
use crate::wire::Format;

/// The memory of a started plan's operators and scans, beside the rows that they hold.
const EXECUTION_BYTES: usize = 32 << 10;

/// A bound statement.
pub struct Portal {
    pub prepared: Arc<Prepared>,
    pub parameters: Vec<Datum>,
    pub formats: Vec<i16>,
    pub state: PortalState,
    /// When the portal was created, in microseconds since 2000-01-01 UTC.
    pub created_at: i64,
    /// Whether the portal was created by DECLARE CURSOR.
    pub is_cursor: bool,
    /// The number of rows returned so far, which is the cursor's position.
    pub position: u64,
    /// The rows that a cursor has fetched so far.
    pub buffer: Option<CursorRows>,
    /// For `WHERE CURRENT OF`: the tables whose row keys are appended, as hidden columns, to each
    /// row of the cursor.
    pub tables: Vec<Oid>,
    /// How many savepoints were open when the portal was created. A rollback to one of them closes
    /// the portal.
    pub savepoint_depth: usize,
    /// Set once the portal counts against its session's memory.
    pub charge: Option<Charge>,
}

impl Portal {
    /// The portal's memory without its statement, which has a charge of its own.
    fn bytes(&self) -> usize {
        let running = match &self.state {
            PortalState::Running(running) => running.source.bytes(),
            _ => 0,
        };
        let rows = self.buffer.as_ref().map_or(0, |buffer| buffer.bytes);
        size_of::<Portal>()
            + row_bytes(&self.parameters)
            + size_of_val(&*self.formats)
            + rows
            + running
    }

    /// The portal's charge and the size that it should have. `None` for a small unnamed portal.
    fn charge(&mut self, name: &str, memory: &Arc<SessionMemory>) -> Option<(&mut Charge, usize)> {
        let bytes = self.bytes() + name.len();
        if name.is_empty() && bytes < UNCOUNTED_BYTES && self.charge.is_none() {
            return None;
        }
        let is_held = self.buffer.as_ref().is_some_and(|buffer| buffer.hold);
        let kept = if is_held { Kept::Lasting } else { Kept::Transient };
        Some((self.charge.get_or_insert_with(|| memory.charge(kept)), bytes))
    }
}

/// The portals of a session, by name. The unnamed portal is kept outside the map, because nearly
/// every statement uses it.
pub struct Portals {
    memory: Arc<SessionMemory>,
    unnamed: Option<Box<Portal>>,
    named: BTreeMap<String, Box<Portal>>,
    /// The name of the portal that an Execute message has taken out to run it, unless that is the
    /// unnamed one.
    active: Option<String>,
    generated_names: u64,
}

impl Portals {
    pub fn new(memory: Arc<SessionMemory>) -> Portals {
        Portals { memory, unnamed: None, named: BTreeMap::new(), active: None, generated_names: 0 }
    }

    /// Counts a new or grown portal against the session's memory. Fails with 53200 if the session's
    /// role may not keep it.
    pub fn admit(&self, name: &str, portal: &mut Portal) -> SqlResult<()> {
        portal.charge(name, &self.memory).map_or(Ok(()), |(charge, bytes)| charge.resize(bytes))
    }

    pub fn get(&self, name: &str) -> Option<&Portal> {
        if name.is_empty() { self.unnamed.as_deref() } else { self.named.get(name).map(|it| &**it) }
    }

    pub fn contains(&self, name: &str) -> bool {
        self.get(name).is_some() || self.is_active(name)
    }

    /// Reserves the name of a portal while it runs.
    pub fn set_active(&mut self, name: Option<&str>) {
        self.active = name.filter(|name| !name.is_empty()).map(str::to_owned);
    }

    pub fn is_active(&self, name: &str) -> bool {
        self.active.as_deref() == Some(name)
    }

    /// Adds a portal, replacing any of the same name. Its memory is counted regardless of limits.
    pub fn insert(&mut self, name: String, mut portal: Box<Portal>) {
        if let Some((charge, bytes)) = portal.charge(&name, &self.memory) {
            charge.set(bytes);
        }
        if name.is_empty() {
            self.unnamed = Some(portal);
        } else {
            self.named.insert(name, portal);
        }
    }

    pub fn remove(&mut self, name: &str) -> Option<Box<Portal>> {
        if name.is_empty() { self.unnamed.take() } else { self.named.remove(name) }
    }

    /// Iterates in name order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Portal)> {
        let unnamed = self.unnamed.iter().map(|portal| ("", &**portal));
        unnamed.chain(self.named.iter().map(|(name, portal)| (name.as_str(), &**portal)))
    }

    /// The `WITH HOLD` cursors with their rows.
    pub fn held(&self) -> impl Iterator<Item = (&str, &Portal, &CursorRows)> {
        self.iter().filter_map(|(name, portal)| {
            Some((name, portal, portal.buffer.as_ref().filter(|buffer| buffer.hold)?))
        })
    }

    /// The name of a `WITH HOLD` cursor of this transaction that has not read all its rows.
    pub fn unfinished_held(&self) -> Option<String> {
        let is_unfinished = |(_, portal, buffer): &(&str, &Portal, &CursorRows)| {
            !buffer.committed
                && matches!(portal.state, PortalState::Running(_) | PortalState::Failed)
        };
        self.held().find(is_unfinished).map(|(name, ..)| name.to_owned())
    }

    fn retain(&mut self, mut keep: impl FnMut(&str, &mut Portal) -> bool) {
        if self.unnamed.as_mut().is_some_and(|portal| !keep("", portal)) {
            self.unnamed = None;
        }
        if !self.named.is_empty() {
            self.named.retain(|name, portal| keep(name, portal));
        }
    }

    /// Whether a suspended portal still reads from the transaction's snapshot.
    pub fn has_running(&self) -> bool {
        self.iter().any(|(_, portal)| matches!(portal.state, PortalState::Running(_)))
    }

    /// The names of the portals whose query only reads, and has not started.
    pub fn bound_queries(&self) -> impl Iterator<Item = &str> {
        let is_bound = |portal: &Portal| match portal.prepared.statement.as_deref() {
            Some(Statement::Query(query)) => {
                matches!(portal.state, PortalState::Ready) && only_reads(query)
            }
            _ => false,
        };
        self.iter().filter(move |(_, portal)| is_bound(portal)).map(|(name, _)| name)
    }

    pub fn close(&mut self, name: &str, cell: &SessionCell) {
        self.remove(name);
        cell.set_cursor_position(name, None);
    }

    /// Closes the portals that `keep` rejects.
    fn close_unless(&mut self, cell: &SessionCell, keep: impl Fn(&Portal) -> bool) {
        self.retain(|name, portal| {
            let is_kept = keep(portal);
            if !is_kept {
                cell.set_cursor_position(name, None);
            }
            is_kept
        });
    }

    pub fn close_cursors(&mut self, cell: &SessionCell) {
        self.close_unless(cell, |portal| !portal.is_cursor);
    }

    /// Closes the cursors that were opened after [`SessionCell::cursor_uses`] returned `uses`.
    pub fn close_opened_since(&mut self, uses: u64, cell: &SessionCell) {
        self.close_unless(cell, |portal| {
            portal.buffer.as_ref().is_none_or(|rows| rows.opened <= uses)
        });
    }

    pub fn has_moved_since(&self, uses: u64) -> bool {
        self.iter().any(|(_, portal)| portal.buffer.as_ref().is_some_and(|rows| rows.moved > uses))
    }

    /// After ROLLBACK TO, closes the portals created since the savepoint at `depth`.
    pub fn roll_back_to_savepoint(&mut self, depth: usize, cell: &SessionCell) {
        self.close_unless(cell, |portal| portal.savepoint_depth < depth);
    }

    /// After RELEASE, assigns the portals of the released savepoints to the enclosing savepoint,
    /// which is at `depth`.
    pub fn release_savepoint(&mut self, depth: usize) {
        self.retain(|_, portal| {
            portal.savepoint_depth = portal.savepoint_depth.min(depth);
            true
        });
    }

    /// Closes all portals except WITH HOLD cursors. A rollback also closes the WITH HOLD cursors
    /// that the transaction itself has declared.
    pub fn end_transaction(&mut self, committed: bool, cell: &SessionCell) {
        self.retain(|name, portal| match &mut portal.buffer {
            Some(buffer) if buffer.hold && (committed || buffer.committed) => {
                buffer.committed = true;
                portal.savepoint_depth = 0;
                let position = cell.cursor_position(name).map(CursorPosition::into_held);
                cell.set_cursor_position(name, position);
                true
            }
            _ => {
                cell.set_cursor_position(name, None);
                false
            }
        });
    }

    pub fn clear(&mut self) {
        self.unnamed = None;
        self.named.clear();
    }

    /// An unused name for a cursor that a function opens.
    pub fn generate_name(&mut self) -> String {
        loop {
            self.generated_names += 1;
            let name = format!("<unnamed portal {}>", self.generated_names);
            if !self.contains(&name) {
                return name;
            }
        }
    }

    pub fn generated_names(&self) -> u64 {
        self.generated_names
    }

    /// Restores the counter for generated portal names after the session has moved from another
    /// query processor.
    pub fn restore_generated_names(&mut self, count: u64) {
        self.generated_names = count;
    }
}

/// The rows that a cursor has read so far.
#[derive(Default)]
pub struct CursorRows {
    pub rows: Vec<Row>,
    pub bytes: usize,
    pub scrolls: bool,
    pub hold: bool,
    /// Whether the transaction that declared the cursor has committed.
    pub committed: bool,
    /// Whether rows may be evicted once the cursor has moved past them. True if the cursor has
    /// neither SCROLL nor WITH HOLD.
    pub is_window: bool,
    /// The number of rows that were evicted from the front of `rows`.
    pub evicted: i64,
    /// The snapshot of the query.
    pub snapshot: Timestamp,
    /// Whether a PL/pgSQL FOR loop reads the cursor, which then outlives a COMMIT in the loop.
    pub is_in_loop: bool,
    /// The [`SessionCell::cursor_uses`] when the cursor was opened, and when it was last moved.
    pub opened: u64,
    pub moved: u64,
    /// Set until the first fetch, if a function has opened the cursor.
    pub early_write: Option<EarlyWrite>,
}

impl CursorRows {
    pub fn count(&self) -> i64 {
        self.evicted + self.rows.len() as i64
    }

    /// Evicts the rows before row number `row`. The cursor's first row has the number 1.
    pub fn evict_before(&mut self, row: i64) {
        let count = (row.min(self.count()).saturating_sub(1 + self.evicted)).max(0);
        self.bytes -= self.rows.drain(..count as usize).map(|row| row_bytes(&row)).sum::<usize>();
        self.evicted += count;
    }
}

/// The execution state of a portal.
pub enum PortalState {
    Ready,
    Running(Box<Running>),
    /// All rows have been returned.
    Finished,
    /// An Execute message has returned the last rows, with this command tag.
    Completed(String),
    /// The portal cannot be run: its statement has raised an error, or has ended without a result.
    Failed,
}

/// A statement that has started, and the formats of its result.
pub struct Running {
    pub columns: Arc<[OutputColumn]>,
    pub formats: Vec<Format>,
    pub environment: Arc<StatementEnvironment>,
    pub source: Source,
}

/// The source of a running statement's rows.
pub enum Source {
    /// The mutex is never contended. It only makes a portal `Sync`, which `Execution` is not.
    Plan {
        execution: Box<Mutex<Execution>>,
        kind: StatementKind,
        thread_choice: ThreadChoice,
        /// Set if the statement log wants the counts of the execution.
        watched: Option<Arc<WatchedPlan>>,
    },
    /// Rows that are already in memory, such as the result of SHOW, EXPLAIN or RETURNING. If
    /// `counts` is set, the row count is appended to `tag`.
    Rows { rows: VecDeque<Row>, tag: String, counts: bool },
}

/// One batch of a statement's result.
pub struct Step {
    pub rows: Batch,
    /// The command tag, set in the last batch.
    pub tag: Option<String>,
}

impl Running {
    /// Whether the statement is a query, which gets a RowDescription even if it has no columns.
    pub fn is_query(&self) -> bool {
        match &self.source {
            Source::Plan { kind, .. } => *kind == StatementKind::Select,
            Source::Rows { tag, .. } => tag.starts_with("SELECT ") || tag.starts_with("FETCH "),
        }
    }
}

impl Source {
    /// An estimate of the memory that the statement keeps until its next batch.
    fn bytes(&self) -> usize {
        match self {
            Source::Plan { execution, .. } => EXECUTION_BYTES + execution.lock().memory_bytes(),
            Source::Rows { rows, .. } => {
                let ends = rows.front().into_iter().chain(rows.back());
                ends.map(|row| row_bytes(row)).sum::<usize>() / 2 * rows.len()
            }
        }
    }

    /// Fetches up to `limit` rows; `limit` must be positive. `sent` is the number of rows already
    /// sent, for the command tag. This method must not be called again after it has returned the
    /// tag. A short batch is filled up for at most the time `gathering`.
    pub fn step(&mut self, limit: usize, sent: u64, gathering: Duration) -> SqlResult<Step> {
        match self {
            Source::Plan { execution, kind, thread_choice, watched } => {
                let (execution, began) = (execution.get_mut(), Instant::now());
                let mut batch = execution.fetch(limit);
                let is_last = match &mut batch {
                    Ok(Some(rows)) => {
                        !gathering.is_zero()
                            && execution.gather(rows, limit, || began.elapsed() < gathering)
                    }
                    ended => ended.is_ok(),
                };
                thread_choice.record_batch(began.elapsed(), is_last);
                if let Some(watched) = watched.as_ref().filter(|_| is_last || batch.is_err()) {
                    watched.execution_ended(execution, batch.as_ref().err());
                }
                let rows = batch?.unwrap_or_default();
                if !is_last {
                    return Ok(Step { rows, tag: None });
                }
                execution.finish()?;
                let count = match kind {
                    StatementKind::Select => sent + rows.len() as u64,
                    _ => execution.affected_rows(),
                };
                Ok(Step { rows, tag: Some(prepared::tag(*kind, count)) })
            }
            Source::Rows { rows, tag, counts } => {
                if rows.len() >= limit {
                    return Ok(Step { rows: rows.drain(..limit).collect(), tag: None });
                }
                let rows = Batch::from_iter(std::mem::take(rows));
                let tag = std::mem::take(tag);
                let tag = if *counts { format!("{tag} {}", sent + rows.len() as u64) } else { tag };
                Ok(Step { rows, tag: Some(tag) })
            }
        }
    }

    /// Whether the next batch of rows is computed on the connection's own task instead of a worker
    /// thread.
    pub fn is_inline(&self) -> bool {
        match self {
            Source::Plan { thread_choice, execution, .. } => {
                thread_choice.is_inline() || execution.lock().has_rows_ready()
            }
            Source::Rows { .. } => true,
        }
    }
}
