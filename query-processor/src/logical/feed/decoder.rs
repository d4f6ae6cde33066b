//! Decodes the commits after a slot's position, in small steps. All methods block.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use catalog::Catalog;
use change_feed::applied::{self, FeedTransaction};
use change_feed::lsn;
use change_feed::record::{CommitPosition, FeedPosition, Slot};
use commit::outcome::{Xid, records};
use pgoutput::Lsn;
use protocol::Timestamp;
use protocol::key::{SUBSCRIPTION_TABLE, table_of};
use protocol::transaction::DecidedTransaction;
use session::SessionHandle;
use types::{Oid, SqlResult, sqlstate};

use super::changes::{Change, Changes, Reader, moves_staged_rows, written_descriptors};
use super::messages::{self, LogicalMessage};
use super::plugin::{self, Header, Options, Output, Record};
use super::row_filter;
use super::tables::{Selection, Table, Tables};
use crate::errors::warning;
use crate::execution::audit::Auditor;
use crate::execution::environment::{StatementEnvironment, StatementScope};
use crate::execution::session_cell::SessionCell;
use crate::logical::slots::{CommitBatch, HeldSlot};
use crate::services::catalogs::CatalogHistory;
use crate::services::{Services, interruptible};
use crate::transaction::Transaction;
use crate::transaction::state::TransactionState;

/// The most journal positions that a [`Cursor`] remembers for a consumer that does not confirm.
const MAXIMUM_CHECKPOINTS: usize = 1_024;
/// How often, and at which interval, a journal that cannot be read yet is tried.
const READ_TRIES: usize = 100;
const READ_PAUSE: Duration = Duration::from_millis(100);
/// Lower transaction ids have special meanings in PostgreSQL.
const FIRST_XID: u32 = 3;

/// Reads batches of transactions from a slot that the session holds. Its times are feed times.
pub struct Cursor {
    services: Arc<Services>,
    pub held: HeldSlot,
    /// The ends of the batches that are not confirmed yet, after the last one that is. Never empty.
    checkpoints: VecDeque<FeedPosition>,
}

impl Cursor {
    /// Starts after the commits up to `start`, or at the slot's position if that is later.
    pub fn new(services: &Arc<Services>, held: HeldSlot, slot: &Slot, start: Timestamp) -> Cursor {
        let checkpoints = VecDeque::from([slot.feed_position()]);
        let mut cursor = Cursor { services: Arc::clone(services), held, checkpoints };
        if start > slot.time {
            cursor.checkpoints.push_back(cursor.moved(cursor.end(), start));
        }
        cursor
    }

    /// `from`, moved on to `time` without reading. In another cluster's term the watermark stays.
    fn moved(&self, from: &FeedPosition, time: Timestamp) -> FeedPosition {
        let tau = self.held.lineage.timestamp(time).unwrap_or_default();
        let local =
            CommitPosition { watermark: from.local.watermark.max(tau), ..from.local.clone() };
        FeedPosition { local, time: from.time.max(time) }
    }

    fn end(&self) -> &FeedPosition {
        self.checkpoints.back().expect("never empty")
    }

    /// The time up to which all transactions have been returned or are skipped.
    pub fn time(&self) -> Timestamp {
        self.end().time
    }

    /// The next transactions, which are all in the past. `None` if storage has applied no more. Those
    /// of another cluster's term may begin before [`Cursor::time`].
    pub fn read(&mut self) -> SqlResult<Option<Vec<FeedTransaction>>> {
        let CommitBatch { commits, end } = self.read_with_retries()?;
        if end.watermark <= self.end().local.watermark {
            return Ok(None);
        }
        let services = &self.services;
        interruptible::block_on(services, async {
            services.committer.wait_for_storage(end.watermark).await?;
            services.committer.wait_until_past(end.watermark).await;
            Ok(())
        })?;
        self.held.check_owned()?;
        if self.checkpoints.len() >= MAXIMUM_CHECKPOINTS {
            self.checkpoints = self.checkpoints.drain(..).step_by(2).collect();
        }
        let transactions = applied::transactions(commits, &self.held.lineage)?;
        let last = transactions.last().map(|transaction| transaction.time);
        let time = self.held.lineage.feed_time(end.watermark).max(last).unwrap_or_default();
        self.checkpoints.push_back(FeedPosition { local: end, time: time.max(self.time()) });
        Ok(Some(transactions))
    }

    fn read_with_retries(&self) -> SqlResult<CommitBatch> {
        let mut tries = 1;
        loop {
            match self.services.node.read_commits(&self.end().local) {
                Ok(batch) => return Ok(batch),
                Err(error) if error.sqlstate() != sqlstate::CANNOT_CONNECT_NOW => {
                    // If the slot was invalidated, that is the cause.
                    return self.held.check_owned().and(Err(error));
                }
                Err(error) if tries >= READ_TRIES => return Err(error),
                Err(_) => tries += 1,
            }
            self.services.pause(READ_PAUSE);
            interruptible::check_thread()?;
        }
    }

    /// The position after the transactions up to `time`, which must have been read.
    pub fn position_at(&mut self, time: Timestamp) -> FeedPosition {
        while self.checkpoints.get(1).is_some_and(|next| next.time <= time) {
            self.checkpoints.pop_front();
        }
        self.moved(&self.checkpoints[0], time)
    }
}

struct OpenTransaction {
    header: Header,
    changes: Changes,
    /// The number of changes that were sent, apart from increments.
    sent: u64,
    has_begun: bool,
    /// The transactional messages that are still to be sent, before the first change.
    messages: Vec<LogicalMessage>,
    /// The other messages of this timestamp, which follow the commit.
    lone_messages: Vec<LogicalMessage>,
}

pub struct Decoder {
    pub cursor: Cursor,
    session: (Arc<SessionCell>, SessionHandle),
    output: Box<dyn Output>,
    catalogs: CatalogHistory,
    tables: Tables,
    waiting: VecDeque<FeedTransaction>,
    open: Option<OpenTransaction>,
    decoded: Timestamp,
    last_sent: [Timestamp; 2],
    /// The publications whose absence was reported.
    reported: BTreeSet<String>,
    /// The tables of this batch for which the audit log has been consulted.
    audited: BTreeSet<Oid>,
    /// The context in which values are formatted. It pins a snapshot, so it lasts for one batch.
    environment: Option<Arc<StatementEnvironment>>,
}

/// The low bits of `pg_current_xact_id()` if the transaction called it, or else of its timestamp.
fn xid_of(commits: &[DecidedTransaction], tau: Timestamp) -> u32 {
    let mut writes = commits.iter().flat_map(|commit| commit.writes.system_writes());
    let assigned = writes.find_map(|write| {
        let xid = Xid(i64::from_be_bytes(*write.key.last_chunk()?));
        (write.value.is_some() && records::key(xid) == write.key).then_some(xid.0 as u32)
    });
    assigned.unwrap_or(tau.0 as u32).max(FIRST_XID)
}

/// A subscription stores its progress in each transaction that it applies.
fn is_from_subscription(commit: &DecidedTransaction) -> bool {
    commit.writes.system_writes().any(|write| table_of(write.key) == Some(SUBSCRIPTION_TABLE))
}

/// The catalog from which decoding begins, and the transactions after it that were read to find it.
/// On a former standby, a slot's journal position can be from before its database was created.
fn starting_catalog(
    cursor: &mut Cursor,
    database: Oid,
) -> SqlResult<(Arc<Catalog>, VecDeque<FeedTransaction>)> {
    let services = Arc::clone(&cursor.services);
    let (start, tau) = (cursor.time(), cursor.end().local.watermark);
    interruptible::block_on(&services, services.committer.wait_for_storage(tau))?;
    let mut catalog = services.catalog_of(database, tau);
    let mut waiting = VecDeque::<FeedTransaction>::new();
    while catalog.as_ref().is_err_and(|error| error.sqlstate() == sqlstate::INVALID_CATALOG_NAME) {
        match waiting.pop_front() {
            Some(next) if next.time > start => break,
            Some(next) if written_descriptors(&next.commits).is_empty() => {}
            Some(next) => catalog = services.catalog_of(database, next.stored_at),
            None => {
                let Some(transactions) = cursor.read()? else { break };
                waiting = transactions.into();
            }
        }
    }
    Ok((catalog?, waiting))
}

impl Decoder {
    pub fn new(
        mut cursor: Cursor,
        slot: &Slot,
        options: &Options,
        session: (Arc<SessionCell>, SessionHandle),
    ) -> SqlResult<Decoder> {
        let (output, decoded) = (plugin::open(slot.plugin, options)?, cursor.time());
        let (catalog, waiting) = starting_catalog(&mut cursor, slot.database)?;
        let mut tables = Tables::new(&cursor.services, output.selection(), catalog);
        tables.publications()?;
        tables.missing.clear();
        Ok(Decoder {
            cursor,
            session,
            output,
            catalogs: CatalogHistory::default(),
            tables,
            waiting,
            open: None,
            decoded,
            last_sent: [Timestamp::ZERO; 2],
            reported: BTreeSet::new(),
            audited: BTreeSet::new(),
            environment: None,
        })
    }

    /// The feed time up to which all transactions have been decoded.
    pub fn decoded(&self) -> Timestamp {
        self.decoded
    }

    /// The feed times of the last two transactions that had output, in order; zero if there are fewer.
    pub fn last_sent(&self) -> [Timestamp; 2] {
        self.last_sent
    }

    /// Whether the plugin's options leave out no change and no message of the database.
    pub fn sends_everything(&self) -> bool {
        matches!(self.output.selection(), Selection::All)
            && self.output.sends_messages()
            && !self.output.is_local_only()
    }

    pub fn is_in_transaction(&self) -> bool {
        self.open.is_some()
    }

    /// Does a bounded amount of work, and appends the resulting messages. Returns `false` if there
    /// is nothing to do: storage has no more commits, or the next one is after `until`. After an
    /// error, only the cursor may be used.
    pub fn advance(&mut self, until: Timestamp, records: &mut Vec<Record>) -> SqlResult<bool> {
        if let Some(open) = self.open.take() {
            self.open = self.continue_transaction(open, records)?;
        } else if self.waiting.front().is_some_and(|next| next.time > until) {
            self.decoded = self.decoded.max(until);
            return Ok(false);
        } else if let Some(next) = self.waiting.pop_front() {
            let before = self.follow_catalog(&next)?;
            if next.time > self.decoded {
                self.open = Some(self.begin_transaction(next, before)?);
            }
        } else {
            (self.decoded, self.environment) = (self.cursor.time(), None);
            self.audited.clear();
            if self.decoded >= until {
                return Ok(false);
            }
            let Some(transactions) = self.cursor.read()? else { return Ok(false) };
            self.waiting = transactions.into();
        }
        Ok(true)
    }

    /// Moves to the catalog as of `transaction`. If that changes it, returns the earlier tables.
    fn follow_catalog(&mut self, transaction: &FeedTransaction) -> SqlResult<Option<Tables>> {
        let written = written_descriptors(&transaction.commits);
        if written.is_empty() {
            return Ok(None);
        }
        let (services, database) = (&self.cursor.services, self.tables.catalog.database);
        let catalog = self.catalogs.advance(services, database, transaction.stored_at, written)?;
        let after = self.tables.with_catalog(catalog);
        Ok(Some(std::mem::replace(&mut self.tables, after)))
    }

    fn begin_transaction(
        &mut self,
        transaction: FeedTransaction,
        mut before: Option<Tables>,
    ) -> SqlResult<OpenTransaction> {
        let reader = Reader::new(&self.cursor.services.storage, &transaction);
        let FeedTransaction { time, committed_at, mut commits, .. } = transaction;
        let is_local_only = self.output.is_local_only();
        commits
            .retain(|one| !(moves_staged_rows(one) || is_local_only && is_from_subscription(one)));
        let changes = reader.changes(&commits, before.as_mut(), &mut self.tables)?;
        self.report_missing_publications();
        let emitted = match self.output.sends_messages() {
            true => messages::read(&commits, self.tables.catalog.database)?,
            false => Vec::new(),
        };
        let (messages, lone_messages) = emitted.into_iter().partition(|one| one.is_transactional);
        let header = Header { time, committed_at, xid: xid_of(&commits, committed_at) };
        Ok(OpenTransaction { header, changes, sent: 0, has_begun: false, messages, lone_messages })
    }

    fn report_missing_publications(&mut self) {
        for name in std::mem::take(&mut self.tables.missing) {
            let message = format!("skipped changes from before publication \"{name}\" was created");
            if self.reported.insert(name) {
                tracing::warn!("a replication slot {message}");
                self.session.0.notice(warning(sqlstate::WARNING, &message));
            }
        }
    }

    /// Sends one chunk of changes, or the commit. A transaction without changes is left out.
    fn continue_transaction(
        &mut self,
        mut open: OpenTransaction,
        records: &mut Vec<Record>,
    ) -> SqlResult<Option<OpenTransaction>> {
        if let Some(chunk) = open.changes.chunks.next() {
            chunk?.into_iter().try_for_each(|change| self.send(&mut open, change, records))?;
            return Ok(Some(open));
        }
        self.send_messages(&mut open, records);
        let Header { time, xid, .. } = open.header;
        if open.has_begun || !open.lone_messages.is_empty() {
            let environment = self.environment(&Arc::clone(&self.tables.catalog));
            let lsn = lsn::end(time);
            if open.has_begun {
                let data = self.output.commit(open.header, &environment)?;
                records.push(Record { lsn, xid, is_definition: false, data });
            }
            for message in &open.lone_messages {
                let data = self.output.message(message, lsn, &environment);
                records.push(Record { lsn, xid: 0, is_definition: false, data });
            }
            self.last_sent = [self.last_sent[1], time];
        }
        self.decoded = time;
        Ok(None)
    }

    /// Sends BEGIN, with the LSN of the first change or message, unless it was sent.
    fn begin_output(&self, open: &mut OpenTransaction, lsn: Lsn, records: &mut Vec<Record>) {
        if !std::mem::replace(&mut open.has_begun, true) {
            let data = self.output.begin(open.header);
            records.push(Record { lsn, xid: open.header.xid, is_definition: false, data });
        }
    }

    /// The messages are dated before all changes, whose LSNs are the same with and without them.
    fn send_messages(&mut self, open: &mut OpenTransaction, records: &mut Vec<Record>) {
        let messages = std::mem::take(&mut open.messages);
        for (message, left) in messages.iter().zip((1..=messages.len() as u64).rev()) {
            let environment = self.environment(&Arc::clone(&self.tables.catalog));
            let lsn = lsn::change(open.header.time, open.changes.first_lead() + left);
            self.begin_output(open, lsn, records);
            let data = self.output.message(message, lsn, &environment);
            records.push(Record { lsn, xid: open.header.xid, is_definition: false, data });
        }
    }

    fn send(
        &mut self,
        open: &mut OpenTransaction,
        change: Change,
        records: &mut Vec<Record>,
    ) -> SqlResult<()> {
        let Some(table) = plugin::table_of(&change) else { return Ok(()) };
        let environment = self.environment(&table.catalog);
        match &change {
            Change::Truncate(tables) => tables.iter().try_for_each(|table| self.audit(table))?,
            Change::Delete { .. } | Change::Insert { .. } | Change::Update { .. } => {
                self.audit(table)?;
            }
        }
        let own_lead = match &change {
            Change::Update { lead, .. } => lead.filter(|_| open.changes.has_counters),
            Change::Truncate(_) | Change::Delete { .. } | Change::Insert { .. } => None,
        };
        let Some(change) = row_filter::apply(change, &environment)? else { return Ok(()) };
        let encoded = self.output.change(&change, &environment)?;
        self.send_messages(open, records);
        let lead = own_lead.unwrap_or(open.changes.first_lead().saturating_sub(open.sent));
        let (lsn, xid) = (lsn::change(open.header.time, lead), open.header.xid);
        self.begin_output(open, lsn, records);
        let record = |is_definition, data| Record { lsn, xid, is_definition, data };
        records.extend(encoded.definitions.into_iter().map(|data| record(true, data)));
        records.push(record(false, encoded.change));
        open.sent += u64::from(own_lead.is_none());
        Ok(())
    }

    fn audit(&mut self, table: &Table) -> SqlResult<()> {
        if self.audited.insert(table.stored().oid)
            && let Some(auditor) = Auditor::of_session(&self.cursor.services, &self.session.0, None)
        {
            auditor.decoded(&table.catalog, table.stored())?;
        }
        Ok(())
    }

    /// A context with the session's settings and the given catalog.
    fn environment(&mut self, catalog: &Arc<Catalog>) -> Arc<StatementEnvironment> {
        self.environment.take_if(|known| !Arc::ptr_eq(&known.catalog, catalog));
        let (services, (cell, handle)) = (&self.cursor.services, &self.session);
        Arc::clone(self.environment.get_or_insert_with(|| {
            let (storage, limits) = (Arc::clone(&services.storage), services.config.limits);
            let (tau, now) = (storage.watermark(), services.now());
            let state = TransactionState::new(now, (false, true), None);
            let scope = StatementScope {
                transaction: Arc::new(Transaction::new(state, tau, false, storage, limits)),
                catalog: Arc::clone(catalog),
                statement_time: now,
                may_flush: false,
                may_commit: false,
                block: Default::default(),
            };
            let (services, cell) = (Arc::clone(services), Arc::clone(cell));
            let mut environment = StatementEnvironment::new(services, cell, handle.clone(), scope);
            environment.interrupts.set_statement_timeout(None);
            Arc::new(environment)
        }))
    }
}
