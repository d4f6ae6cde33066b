//! A session of the `large` workload. It calls the `commit` crate in the order in which the query
//! processor's `session/commit.rs` does, and pauses between the steps.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commit::ahead::Fresh;
use commit::amend::{self, Additions};
use commit::claim::Claim;
use commit::outcome::{Status, Xid, abort_unless_decided, check_undecided};
use commit::probe::Persistence;
use commit::revalidation::Scope;
use commit::staged::inserts::{standby_check, standby_key};
use commit::staged::staging::{ClaimStream, LargeTransaction, StagedCommit};
use commit::{CommitFailure, SessionCommit, new_commit_id, reclaim, request_at};
use protocol::key::{REPLICATION_TABLE, STAGED_CONTENT_TABLE, STAGED_TABLE, prefix_end};
use protocol::run::Run;
use protocol::slots::SlotSet;
use protocol::storage::{Direction, ReadError, ScanRequest, SnapshotPin, StoredRow};
use protocol::transaction::{
    Check, CommitRequest, ConflictClass, RangeCheck, SchemaUse, TransactionStatus, Write,
};
use protocol::{TableId, Timestamp, TransactionId};

use super::work::{self, CATALOG, EXCLUSION, FIRST_NEW_TABLE, INDEXED_VALUES, ROWS, SHARED};
use super::{Intent, Read, Record, SharedRecord, Stage, Told, Transaction};
use crate::fibers::block_on;
use crate::node::Node;
use crate::random::Random;

pub struct Session {
    pub node: Arc<Node>,
    pub record: SharedRecord,
    pub random: Random,
}

/// An open transaction.
pub struct Open {
    pub number: u32,
    pub snapshot: Timestamp,
    _pin: SnapshotPin,
    pub intent: Intent,
    fresh: Fresh,
}

/// A step that returns `None` has failed, and its transaction is rolled back.
impl Session {
    pub fn run(&mut self) {
        let _running = self.record.lock().sessions.clone();
        loop {
            self.pause(1_000, 100);
            let stage = self.record.lock().stage;
            let _ = match (stage, self.random.below(100)) {
                (Stage::Forming, _) => None,
                (Stage::Ending | Stage::Auditing, _) => return,
                (Stage::Running, draw) if self.node.plan.has_index => self.write_indexed(draw < 25),
                (Stage::Running, 0..24) => self.write_rows(true),
                (Stage::Running, 24..58) => self.write_rows(false),
                (Stage::Running, 58..66) => self.write_index(),
                (Stage::Running, 66..70) => self.define(),
                (Stage::Running, 70..78) => self.load(),
                (Stage::Running, 78..86) => self.collect_garbage(),
                (Stage::Running, 86..92) => self.ask_status(),
                (Stage::Running, 92..95) if self.node.plan.seed % 3 == 2 => self.change_role(),
                (Stage::Running, _) => self.read_all(),
            };
        }
    }

    /// Waits until no session and no large transaction is left, and then reads all rows.
    pub fn audit(&mut self) {
        let [staged, contents] = [STAGED_TABLE, STAGED_CONTENT_TABLE].map(|table| {
            let start = table.0.to_be_bytes();
            let end = prefix_end(&start).expect("not the last key").into();
            RangeCheck { start: start.to_vec().into(), end }
        });
        loop {
            self.pause(1_000, 400);
            let is_due = |record: &Record| {
                record.stage == Stage::Auditing && Arc::strong_count(&record.sessions) == 1
            };
            let is_due = is_due(&self.record.lock());
            if is_due
                && let Some(open) = self.begin()
                && self.scan(&staged, open.snapshot).is_some_and(|rows| rows.is_empty())
                && self.scan(&contents, open.snapshot).is_some_and(|rows| rows.is_empty())
                && self.read_all().is_some()
            {
                self.record.lock().audited.insert(self.node.number);
                return;
            }
        }
    }

    fn pause(&mut self, per_mille: u64, most_ms: u64) {
        if self.random.per_mille(per_mille) {
            block_on(tokio::time::sleep(Duration::from_millis(self.random.between(1, most_ms))));
        }
    }

    pub fn new_id(&self) -> TransactionId {
        new_commit_id(self.node.member.clock().now().latest)
    }

    pub fn snapshot(&self) -> Option<Timestamp> {
        block_on(self.node.committer.fresh_snapshot(Timestamp::ZERO)).ok()
    }

    pub fn begin(&self) -> Option<Open> {
        let snapshot = self.snapshot()?;
        let (_pin, mut record) = (self.node.rows.pin_snapshot(snapshot), self.record.lock());
        record.last_number += 1;
        let (intent, fresh) = Default::default();
        Some(Open { number: record.last_number, snapshot, _pin, intent, fresh })
    }

    fn scan(&mut self, range: &RangeCheck, tau: Timestamp) -> Option<Vec<StoredRow>> {
        let RangeCheck { start, end } = range.clone();
        let direction = self.random.pick(&[Direction::Ascending, Direction::Descending]);
        let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
        let (mut cursor, mut rows) = (self.was_read(self.node.rows.scan(request))?, Vec::new());
        while self.was_read(cursor.next_batch(&mut rows, 16))? {}
        if direction == Direction::Descending {
            rows.reverse();
        }
        Some(rows)
    }

    /// A read may fail under faults, but no fault corrupts data.
    fn was_read<T>(&self, result: Result<T, ReadError>) -> Option<T> {
        if let Err(ReadError::Corrupt(what)) = &result {
            self.node.trace.fault(format!("Rows: node {}: {what}", self.node.number));
        }
        result.ok()
    }

    fn note_read(&self, range: RangeCheck, tau: Timestamp, rows: Vec<StoredRow>) -> Vec<StoredRow> {
        let read = Read { node: self.node.number, tau, range, rows: rows.clone() };
        self.record.lock().reads.push(read);
        rows
    }

    pub fn read(&mut self, range: RangeCheck, tau: Timestamp) -> Option<Vec<StoredRow>> {
        let rows = self.scan(&range, tau)?;
        Some(self.note_read(range, tau, rows))
    }

    /// Reads the rows `first..end` by key.
    fn look_up(
        &self,
        (table, first, end): (TableId, u32, u32),
        tau: Timestamp,
    ) -> Option<Vec<StoredRow>> {
        let keys: Vec<Bytes> = (first..end).map(|row| work::key(table, row)).collect();
        let values = match &keys[..] {
            [key] => vec![self.was_read(self.node.rows.get(key, tau))?],
            keys => self.was_read(self.node.rows.multi_get(keys, tau))?,
        };
        let found = keys.into_iter().zip(values);
        let rows = found.filter_map(|(key, value)| Some(StoredRow { key, value: value? }));
        Some(self.note_read(work::rows(table, first, end), tau, rows.collect()))
    }

    fn read_all(&mut self) -> Option<()> {
        let open = self.begin()?;
        let catalog = self.read(work::all_rows(CATALOG), open.snapshot)?;
        let listed = catalog.iter().filter_map(|row| row.key.last_chunk());
        let mut tables: Vec<_> = listed.map(|id| TableId(u32::from_be_bytes(*id))).collect();
        if self.record.lock().stage == Stage::Running {
            tables.clear();
        }
        for table in SHARED.into_iter().chain([EXCLUSION]).chain(tables) {
            self.read(work::all_rows(table), open.snapshot)?;
        }
        Some(())
    }

    fn draw_rows(&mut self, most: u64) -> (TableId, u32, u32) {
        let table = SHARED[usize::from(self.random.per_mille(250))];
        let count = self.random.between(1, most) as u32;
        let first = self.random.below(u64::from(ROWS - count + 1)) as u32;
        (table, first, first + count)
    }

    fn add_changes(&mut self, open: &mut Open, is_large: bool) -> Option<()> {
        let rows = self.draw_rows(if is_large { 12 } else { 3 });
        let seen = match self.random.per_mille(500) {
            true => self.look_up(rows, open.snapshot)?,
            false => self.read(work::rows(rows.0, rows.1, rows.2), open.snapshot)?,
        };
        open.intent.is_large = is_large;
        work::change(&mut open.intent, &mut self.random, open.number, rows, &seen);
        Some(())
    }

    fn write_rows(&mut self, is_large: bool) -> Option<()> {
        let mut open = self.begin()?;
        self.add_changes(&mut open, is_large)?;
        let (table, first, end) = self.draw_rows(6);
        match self.random.below(8) {
            0 | 1 => open.intent.ranges.push(work::rows(table, first, end)),
            2 => open.intent.read_keys.push(work::key(table, first)),
            _ => {}
        }
        (!open.intent.claims.is_empty()).then(|| self.commit(open))?
    }

    fn write_index(&mut self) -> Option<()> {
        let mut open = self.begin()?;
        let seen = self.read(work::all_rows(EXCLUSION), open.snapshot)?;
        work::change_index(&mut open.intent, &mut self.random, open.number, &seen);
        self.commit(open)
    }

    /// Reads the entries with one value of a non-unique index, and writes rows with any value.
    fn write_indexed(&mut self, is_large: bool) -> Option<()> {
        let mut open = self.begin()?;
        let seen = self.read(work::entries(0, INDEXED_VALUES), open.snapshot)?;
        let (_, first, end) = self.draw_rows(if is_large { 4 } else { 2 });
        open.intent.is_large = is_large;
        work::change_indexed(&mut open.intent, &mut self.random, open.number, (first, end), &seen);
        if self.random.per_mille(700) {
            let value = self.random.below(INDEXED_VALUES.into()) as u32;
            open.intent.ranges.push(work::entries(value, value + 1));
        }
        self.commit(open)
    }

    /// Commits like DDL, which may depend on the table's rows.
    fn define(&mut self) -> Option<()> {
        let (mut open, table) = (self.begin()?, SHARED[1]);
        let uses = [SchemaUse::Definition(table), SchemaUse::DefinitionAndRows(table)];
        open.intent.schema.push(self.random.pick(&uses));
        self.commit(open)
    }

    fn load(&mut self) -> Option<()> {
        let mut open = self.begin()?;
        let table = self.load_ahead(&mut open)?;
        // A statement under READ COMMITTED moves the snapshot.
        if self.random.per_mille(500) {
            self.pause(700, 1_000);
            open.snapshot = open.snapshot.max(self.snapshot()?);
        }
        let is_large = self.random.per_mille(300);
        if is_large {
            self.add_changes(&mut open, true)?;
        }
        let claims = &mut open.intent.claims;
        claims.push(work::insertion(work::key(CATALOG, table.0), work::value(open.number, 1)));
        claims.push(work::update(work::key(table, 0), work::value(open.number + 1, 0)));
        self.commit(open)
    }

    /// Creates a table, and commits its rows ahead in two steps.
    pub fn load_ahead(&mut self, open: &mut Open) -> Option<TableId> {
        let table = TableId(FIRST_NEW_TABLE + open.number);
        open.fresh.add(&table.0.to_be_bytes(), open.snapshot, 0);
        let mut first_step_rows = 0;
        for step in [1, 2] {
            first_step_rows = open.intent.ahead.len();
            let rows =
                first_step_rows as u32..first_step_rows as u32 + self.random.between(1, 6) as u32;
            let row = |row| StoredRow {
                key: work::key(table, row),
                value: work::value(open.number, row),
            };
            open.intent.ahead.extend(rows.map(row));
            let write = |row: &StoredRow| Write {
                key: row.key.clone(),
                value: Some(row.value.clone()),
                class: None,
            };
            let batch: Run = open.intent.ahead[first_step_rows..].iter().map(write).collect();
            open.fresh.begin_batch(&batch);
            let request = request_at(self.new_id(), self.node.rows.watermark(), batch);
            let tau = block_on(self.node.committer.commit_ahead(request)).ok()?;
            open.fresh.batch_committed(step, 0, tau);
            if step == 1 {
                self.record.lock().new_tables.push(table);
            }
        }
        self.check_own_rows(open, table, first_step_rows)?;
        Some(table)
    }

    /// Checks that a cursor that was opened before the second step sees only the rows of the first,
    /// and that the second step knows its own rows.
    fn check_own_rows(
        &mut self,
        open: &Open,
        table: TableId,
        first_step_rows: usize,
    ) -> Option<()> {
        let (rows, range) = (&open.intent.ahead, work::all_rows(table));
        let tau = open.fresh.read_at(&range.start, 2, open.snapshot)?;
        let mut is_right = self.scan(&range, tau)? == rows[..first_step_rows];
        for (row, expected) in [(&rows[0], false), (&rows[first_step_rows], true)] {
            is_right &=
                open.fresh.was_written(&*self.node.rows, &row.key, 2, |_| true).ok()? == expected;
        }
        if !is_right && !self.record.lock().reclaimed.contains(&table) {
            self.node.trace.fault(format!("Ahead: T{} sees wrong rows of its own", open.number));
        }
        Some(())
    }

    /// Takes the newest table for garbage if the catalog does not list it, as a node does that
    /// cannot see the open transaction.
    pub fn collect_garbage(&mut self) -> Option<()> {
        let table = *self.record.lock().new_tables.last()?;
        let open = self.begin()?;
        if self.look_up((CATALOG, table.0, table.0 + 1), open.snapshot)?.is_empty() {
            self.record.lock().reclaimed.insert(table);
            self.pause(500, 1_000);
            let prefix = table.0.to_be_bytes();
            block_on(reclaim::remove(&self.node.committer, &prefix, open.snapshot)).then_some(())?;
            self.node.trace.mark("large: rows reclaimed");
        }
        Some(())
    }

    /// Commits like a switchover: it conflicts with every open transaction, but is not in the lock log.
    pub fn change_role(&mut self) -> Option<()> {
        let mut open = self.begin()?;
        let value = work::value(open.number, 1);
        let write =
            |key| Write { key, value: Some(value.clone()), class: Some(ConflictClass::Exclusive) };
        let writes = [standby_check().key, standby_key()].map(write).to_vec();
        let mut request = request_at(self.new_id(), open.snapshot, writes);
        open.intent.schema.push(SchemaUse::Definition(REPLICATION_TABLE));
        request.schema.clone_from(&open.intent.schema);
        self.register(&open, request.id, None);
        block_on(self.node.member.commits().commit(request));
        Some(())
    }

    /// Asks for the status of a transaction whose client has no answer. It may still be running, as
    /// on a node that this one cannot reach.
    pub fn ask_status(&mut self) -> Option<()> {
        let (place, id, xid) = {
            let record = self.record.lock();
            let mut all = record.transactions.iter().enumerate();
            let (place, one) = all.rfind(|(_, one)| match one.told[..] {
                [] => one.xid.is_some(),
                // Such a query relies on the clock's bound.
                [Told::Unknown] => one.xid.is_some() || !self.node.plan.clocks_beyond,
                _ => false,
            })?;
            (place, one.id, one.xid)
        };
        let committer = &self.node.committer;
        let is_committed = match xid {
            Some(xid) => match block_on(abort_unless_decided(committer, xid)).ok()? {
                Status::Committed => true,
                Status::Aborted => false,
                Status::InProgress | Status::Unknown => return None,
            },
            None => match block_on(committer.status(id)) {
                TransactionStatus::Committed { .. } => true,
                TransactionStatus::NotCommitted => false,
                TransactionStatus::InProgress | TransactionStatus::Forgotten => return None,
            },
        };
        let (told, mark) = match is_committed {
            true => (Told::Committed, "large: found committed"),
            false => (Told::NotCommitted, "large: found aborted"),
        };
        self.node.trace.mark(mark);
        self.tell(place, told);
        Some(())
    }

    /// Records a transaction that is about to commit, and returns its place in the record.
    pub fn register(&self, open: &Open, id: TransactionId, xid: Option<Xid>) -> usize {
        let (Open { number, snapshot, intent, .. }, mut record) = (open, self.record.lock());
        let (node, place) = (self.node.number, record.transactions.len());
        self.node
            .trace
            .line(format_args!("node {node} L{place} T{number} {id} at {snapshot}: {intent:?}"));
        let (snapshot, intent) = (*snapshot, intent.clone());
        record.transactions.push(Transaction { id, xid, snapshot, intent, told: Vec::new() });
        place
    }

    pub fn tell(&self, place: usize, told: Told) {
        self.node.trace.line(format_args!("L{place} {told:?}"));
        self.record.lock().transactions[place].told.push(told);
    }

    fn commit(&mut self, mut open: Open) -> Option<()> {
        open.intent.schema.push(SchemaUse::Rows(REPLICATION_TABLE));
        let xid = self.random.per_mille(400).then_some(Xid(open.number.into()));
        let id = self.new_id();
        let place = self.register(&open, id, xid);
        // Outlast the adjudicators' conflict history.
        self.pause(400, 1_500);
        let told = self.try_commit(&open, id, xid).unwrap_or(Told::NotCommitted);
        self.tell(place, told);
        Some(())
    }

    pub fn stage(&mut self, open: &Open) -> Option<StagedCommit> {
        let transaction = LargeTransaction {
            snapshot: open.snapshot,
            writes: &|range| claims_in(&open.intent, range, true),
            locks: &|range| claims_in(&open.intent, range, false),
            private: &open.fresh.prefixes(),
            replaces_large_rows: self.random.per_mille(300),
        };
        StagedCommit::stage(&self.node.committer, &transaction).ok()?.ok()
    }

    /// Submits the final commit request, unless an earlier check fails.
    pub fn submit(
        &self,
        open: &Open,
        id: TransactionId,
        xid: Option<Xid>,
        staged: Option<&StagedCommit>,
    ) -> Option<Result<Timestamp, CommitFailure>> {
        let committer = &self.node.committer;
        let mut scope = scope_of(&open.intent, open.fresh.prefixes());
        if let Some(probe) = open.fresh.reclaim_probe(open.snapshot, || self.new_id()) {
            scope.probes.push(probe.id);
            let persistence = Persistence::Revalidate(Default::default());
            block_on(committer.probe(probe, persistence)).required().ok()?;
        }
        let xid = xid.map(|xid| check_undecided(committer, xid, open.snapshot)).transpose().ok()?;
        let mut request = request_of(open, id);
        amend::for_transaction(&mut request, Additions { staged, xid, lock_checks: None });
        let commit = SessionCommit { session: Some(1), request, scope: Some(scope), retries: true };
        Some(block_on(committer.submit(commit, |_| {})))
    }

    fn try_commit(&mut self, open: &Open, id: TransactionId, xid: Option<Xid>) -> Option<Told> {
        let mut staged = None;
        if open.intent.is_large {
            staged = Some(self.stage(open)?);
            // Other transactions meet the prepared one, and its lease may expire.
            self.pause(500, 1_500);
            // The statement is cancelled.
            (!self.random.per_mille(150)).then_some(())?;
        }
        match self.submit(open, id, xid, staged.as_ref())? {
            Ok(tau) => {
                if let Some(staged) = staged {
                    self.mark_published();
                    // Other transactions meet the unresolved blocks.
                    self.pause(600, 1_500);
                    // After a failure, the background job resolves them.
                    let _ = staged.resolve(tau);
                }
                Some(Told::CommittedAt(tau))
            }
            Err(CommitFailure::Refused(refusal)) => {
                self.node.trace.line(format_args!("{id} is refused: {refusal:?}"));
                staged?.abort();
                None
            }
            Err(CommitFailure::Unknown { .. }) => Some(Told::Unknown),
        }
    }

    fn mark_published(&self) {
        self.node.trace.mark("large: published");
        if self.node.member.storage().slots().held() != SlotSet::ALL {
            self.node.trace.mark("large: published by a node without all rows");
        }
    }
}

/// The writes, or else the locks, of `intent` in a key range.
fn claims_in(intent: &Intent, (start, end): (Bytes, Bytes), are_writes: bool) -> ClaimStream {
    let mut claims = intent.claims.clone();
    claims.retain(|claim| {
        claim.write.is_some() == are_writes && start <= claim.key && claim.key < end
    });
    Box::new(claims.into_iter().map(Ok))
}

/// The final commit request, which has everything that was not staged.
fn request_of(Open { snapshot, intent, fresh, .. }: &Open, id: TransactionId) -> CommitRequest {
    let (mut writes, mut checks) = (Vec::new(), Vec::new());
    for Claim { key, class, write } in intent.claims.iter().filter(|_| !intent.is_large).cloned() {
        match write {
            Some(value) => writes.push(Write { key, value, class }),
            None => checks.extend(class.map(|class| Check { key, class })),
        }
    }
    let read = |key: &Bytes| Check { key: key.clone(), class: ConflictClass::Read };
    checks.extend(intent.read_keys.iter().map(read).chain(fresh.commit_checks()));
    let gaps = intent.gaps.iter().map(|gap| &gap.range);
    let ranges = intent.ranges.iter().chain(gaps).cloned().collect();
    CommitRequest {
        checks,
        ranges,
        schema: intent.schema.clone(),
        ..request_at(id, *snapshot, writes)
    }
}

fn scope_of(intent: &Intent, private: Vec<Vec<u8>>) -> Scope {
    let defined = intent.schema.iter().filter(|used| used.concerns_all_shards());
    Scope {
        private,
        tables: defined.map(|used| used.table()).collect(),
        gap_floors: intent
            .gaps
            .iter()
            .map(|gap| (gap.range.end.clone(), gap.floor.clone()))
            .collect(),
        ..Scope::default()
    }
}
