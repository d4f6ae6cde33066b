//! A session that takes row and table locks as a query processor's does.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commit::{SessionCommit, micros_of, new_commit_id, request_at};
use coordination::waits::{Detector, Failure, LockRequest, Outcome, Timeouts};
use locks::{
    Acquire, Awaited, Choice, Client, Handle, Mode, Owner, RowLock, Status, Verdict, Wait,
};
use protocol::transaction::Write;
use protocol::{JournalId, TableId, Timestamp};
use tokio::time::{sleep, timeout};

use super::history::{Answer, Claim, NEVER, Recorder};
use crate::clock::SECOND;
use crate::large::Stage;
use crate::large::work::key;
use crate::node::Node;
use crate::random::Random;
use crate::world::INITIAL_COMMIT;

const TABLE: TableId = TableId(5_100);
const FIRST_PROCESS_ID: i32 = 510_000_000;
/// The sessions move on to new keys at this interval, so that the locks of a dead one hide no others.
const EPOCH: u64 = 3 * SECOND;
const ROWS: u32 = 4;
const TABLES: u32 = 2;
/// Further rows for each epoch, for which hardly anybody waits.
const QUIET_ROWS: u32 = 60;
const RECENT_ROWS: usize = 6;
/// A commit whose outcome its session has not awaited may keep its locks for this long.
const UNKNOWN_COMMIT: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// The ways of requesting a lock.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Queue,
    /// The wait of an optimistic writer for a hot key.
    Permit,
    NoWait,
    SkipLocked,
    /// The request for all locks of a statement.
    Collected,
    /// The locking clause of an optimistic transaction.
    Background,
}

pub struct Session {
    pub node: Arc<Node>,
    pub recorder: Recorder,
    pub client: Arc<Client>,
    pub detector: Arc<Detector>,
    pub random: Random,
}

impl Session {
    fn millis(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(self.random.between(least, most))
    }

    fn connect(&mut self) -> Arc<Handle> {
        let process_id = FIRST_PROCESS_ID + self.random.below(1_000_000) as i32;
        self.client.handle(Owner { process_id, nonce: self.random.word(), database: 1 })
    }

    pub async fn run(&mut self) {
        let mut handle = self.connect();
        loop {
            sleep(self.millis(10, 300)).await;
            match self.recorder.setup.stage() {
                Stage::Forming => continue,
                Stage::Running => self.transaction(&handle).await,
                Stage::Ending | Stage::Auditing => return,
            }
            if self.random.per_mille(300) {
                handle = self.connect();
            }
        }
    }

    /// Tries each row that this node leads as soon as a request for it has ended, as a client does
    /// that has heard of a commit from another one.
    pub async fn probe(&mut self) {
        let (handle, mut seen) = (self.connect(), 0_usize);
        while matches!(self.recorder.setup.stage(), Stage::Forming | Stage::Running) {
            sleep(PROBE_INTERVAL).await;
            // Some probes return to an earlier row, which a late request may have locked since.
            let first = seen - if self.random.per_mille(150) { seen.min(RECENT_ROWS) } else { 0 };
            let mut rows = self.recorder.history.lock().ended_rows[first..].to_vec();
            let is_new = first + rows.len() > seen;
            seen = first + rows.len();
            if !is_new {
                rows.truncate(self.random.index(RECENT_ROWS) + 1);
            }
            let member = &self.node.member;
            let is_led = |row: &Bytes| {
                let journal = JournalId(member.shards().shard_of(row).0);
                member.journals().leader(journal) == Some(self.node.id())
            };
            let Some(row) = rows.into_iter().rfind(is_led) else { continue };
            let kind = self.random.pick(&[Kind::NoWait, Kind::SkipLocked]);
            let (claim, _) = self.statement(&handle, row, Mode::Update, kind).await;
            self.recorder.update(claim, |claim, now| claim.ending = now);
            handle.release(0..handle.next_sequence(), Timestamp::ZERO, Awaited::Always);
            handle.settled().await;
            self.recorder.update(claim, |claim, now| claim.ended = now);
        }
    }

    /// The requests of a transaction. A table is locked several times, so that locks are upgraded.
    fn plan(&mut self) -> Vec<(Bytes, Mode, Kind)> {
        let epoch = (self.recorder.now() / EPOCH) as u32;
        let (mut rows, mut plan) = (Vec::from_iter(0..ROWS), Vec::new());
        let is_brief = self.random.per_mille(500);
        let row_key = |row| key(TABLE, epoch * (ROWS + QUIET_ROWS) + row);
        let table_key =
            |table: u32| Bytes::copy_from_slice(&(TABLE.0 + epoch * TABLES + table).to_be_bytes());
        // These three transactions can deadlock through the order of the table's queue.
        if epoch % 3 == 1 && self.random.per_mille(800) {
            let row = (row_key(0), Mode::Update, Kind::Queue);
            let table = |mode| (table_key(0), mode, Kind::Queue);
            return match self.random.below(5) {
                0 | 1 => vec![table(Mode::RowExclusive), row],
                2 | 3 => vec![row, table(Mode::RowExclusive)],
                _ => vec![table(Mode::Exclusive)],
            };
        }
        if is_brief && self.random.per_mille(500) {
            rows = Vec::from_iter(ROWS..ROWS + QUIET_ROWS);
        }
        for _ in 0..if is_brief { 1 } else { self.random.between(2, 3) } {
            if !is_brief && self.random.per_mille(300) {
                let table = table_key(self.random.below(TABLES.into()) as u32);
                let mode =
                    self.random.pick(&[Mode::RowExclusive, Mode::RowExclusive, Mode::Exclusive]);
                plan.push((table, mode, Kind::Queue));
                continue;
            }
            let row = rows.swap_remove(self.random.index(rows.len()));
            let kind = match is_brief || self.random.per_mille(200) {
                true => self.random.pick(&[
                    Kind::Permit,
                    Kind::NoWait,
                    Kind::NoWait,
                    Kind::SkipLocked,
                    Kind::Collected,
                    Kind::Background,
                ]),
                false => Kind::Queue,
            };
            let mode = if kind != Kind::Permit && self.random.per_mille(150) {
                Mode::Share
            } else {
                Mode::Update
            };
            plan.push((row_key(row), mode, kind));
        }
        plan
    }

    async fn transaction(&mut self, handle: &Arc<Handle>) {
        let (mut held, mut commits) = (Vec::new(), self.random.per_mille(600));
        for (key, mode, kind) in self.plan() {
            let (claim, answer) = self.statement(handle, key, mode, kind).await;
            if answer == Answer::Granted || kind == Kind::Background {
                held.push(claim);
            } else {
                handle.settled().await;
                self.recorder.end(claim);
                // Only some transactions go on, as after ROLLBACK TO SAVEPOINT.
                if matches!(answer, Answer::Victim(_)) || self.random.per_mille(500) {
                    commits = false;
                    break;
                }
            }
            sleep(self.millis(0, 80)).await;
        }
        held.iter().for_each(|claim| self.recorder.update(*claim, |claim, now| claim.ending = now));
        let (horizon, awaited) = match commits && !held.is_empty() {
            true => self.commit(handle).await,
            false => (Some(Timestamp::ZERO), Awaited::Always),
        };
        let latest = || self.node.member.clock().now().latest;
        handle.release(0..handle.next_sequence(), horizon.unwrap_or_else(latest), awaited);
        handle.settled().await;
        if horizon.is_none() && awaited == Awaited::IfNear {
            sleep(UNKNOWN_COMMIT).await;
        }
        held.iter().for_each(|claim| self.recorder.end(*claim));
    }

    /// Requests one lock, and returns the number of its claim. The client may cancel the request.
    async fn statement(
        &mut self,
        handle: &Arc<Handle>,
        key: Bytes,
        mode: Mode,
        kind: Kind,
    ) -> (usize, Answer) {
        let (since, requested) =
            (micros_of(self.node.member.clock().time_of_day()), self.recorder.now());
        let claim = {
            let claims = &mut self.recorder.history.lock().claims;
            claims.push(Claim {
                node: self.node.number,
                owner: handle.owner(),
                key: key.clone(),
                mode,
                may_wait: matches!(kind, Kind::Queue | Kind::Permit),
                since,
                requested,
                queued: NEVER,
                answer: Answer::Unknown,
                answered: NEVER,
                ending: NEVER,
                ended: NEVER,
            });
            claims.len() - 1
        };
        let patience = match self.random.below(14) {
            0 | 1 => self.millis(0, 30),
            2 => self.millis(0, 600),
            _ => Duration::MAX,
        };
        let first = handle.next_sequence();
        let answer = timeout(patience, self.request(handle, (key, mode), kind, since)).await;
        if answer.is_err() {
            self.node.trace.mark("waits: cancelled");
        }
        let answer = answer.unwrap_or(Answer::Unknown);
        if matches!(kind, Kind::SkipLocked | Kind::Collected) && answer != Answer::Granted {
            handle.release(first..handle.next_sequence(), Timestamp::ZERO, Awaited::Always);
        }
        self.recorder
            .update(claim, |claim, now| (claim.answer, claim.answered) = (answer.clone(), now));
        self.node.trace.line(format_args!("waits: claim {claim} ends with {answer:?}"));
        (claim, answer)
    }

    async fn request(
        &mut self,
        handle: &Arc<Handle>,
        (key, mode): (Bytes, Mode),
        kind: Kind,
        since: i64,
    ) -> Answer {
        let owner = handle.owner();
        let row = |key| vec![RowLock { key, mode, sequence: handle.new_sequence(), is_kept: true }];
        let answer = |is_granted, is_busy| match (is_granted, is_busy) {
            (true, _) => Answer::Granted,
            (false, true) => Answer::Busy,
            (false, false) => Answer::Unknown,
        };
        match kind {
            Kind::Queue => self.queue(LockRequest::new(handle, vec![key], mode), since).await,
            Kind::Permit => {
                let mut request = LockRequest::new(handle, vec![key], mode);
                answer(request.wait_for_permit(Duration::ZERO, since).await.is_granted, false)
            }
            Kind::NoWait => {
                let outcome = LockRequest::new(handle, vec![key], mode).try_once().await;
                answer(outcome == Some(Outcome::Granted), outcome == Some(Outcome::Busy))
            }
            Kind::SkipLocked => {
                let (candidates, since) = (row(key), Timestamp::MAX);
                let choice = Choice { owner, candidates, count: 1, since, awaits_commits: true };
                let verdict = handle.choose(choice).await.map(|chosen| chosen.verdicts[0]);
                answer(verdict == Some(Verdict::Granted), verdict == Some(Verdict::Busy))
            }
            Kind::Collected => {
                let (grant, _) = handle.acquire_all(row(key)).await;
                answer(grant.status == Status::Granted, grant.status == Status::Busy)
            }
            Kind::Background => {
                let (sequence, keys, wait) = (handle.new_sequence(), vec![key], Wait::Skip);
                let request = Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 };
                handle.acquire_in_background(request, Awaited::IfNear);
                Answer::Unknown
            }
        }
    }

    async fn queue(&mut self, mut request: LockRequest<'_>, since: i64) -> Answer {
        let lock = self.random.per_mille(150).then(|| self.millis(1, 500));
        let timeouts = Timeouts { lock, deadlock: self.millis(20, 400) };
        if self.random.per_mille(500) && request.try_once().await == Some(Outcome::Granted) {
            return Answer::Granted;
        }
        match request.wait(Wait::Queue, timeouts, &self.detector, || since).await {
            Ok(Outcome::Granted) => Answer::Granted,
            Ok(Outcome::Busy | Outcome::NoRoom) | Err(Failure::Unavailable) => Answer::Unknown,
            Err(Failure::TimedOut) => {
                self.node.trace.mark("waits: timed out");
                Answer::Unknown
            }
            Err(Failure::Deadlock(cycle)) => {
                self.node.trace.mark("waits: deadlock");
                Answer::Victim(cycle)
            }
        }
    }

    /// Commits a write, and returns the arguments for the release that follows. The client may
    /// disconnect meanwhile. The horizon is `None` unless the commit is acknowledged.
    async fn commit(&mut self, handle: &Arc<Handle>) -> (Option<Timestamp>, Awaited) {
        let committer = self.node.committer.clone();
        let Ok(snapshot) = committer.fresh_snapshot(INITIAL_COMMIT).await else {
            return (Some(Timestamp::ZERO), Awaited::Always);
        };
        let (id, has_regions) = (new_commit_id(snapshot), self.node.plan.regions.is_some());
        if has_regions {
            self.node.trace.mark("waits: released with a commit");
            handle.release_with_commit(id);
        }
        let key = key(TABLE, u32::MAX - 1 - self.random.below(8) as u32);
        let write = Write { key, value: Some(Bytes::from_static(b"w")), class: None };
        let (session, request) =
            (Some(handle.owner().process_id), request_at(id, snapshot, vec![write]));
        let outcome = committer
            .submit(SessionCommit { session, request, scope: None, retries: true }, |_| {});
        let patience = if self.random.per_mille(50) { self.millis(0, 100) } else { Duration::MAX };
        let horizon = timeout(patience, outcome).await.ok().and_then(Result::ok);
        (horizon, if has_regions { Awaited::IfNear } else { Awaited::Always })
    }
}
