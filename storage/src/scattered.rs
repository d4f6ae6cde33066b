//! Reads of all rows on a node that may hold only some slots.
//!
//! ```text
//!  get(key, τ) ──▶ this replica if it holds the key's slot, else the nearest one that does
//!  scan(a..z, τ) ─┬▶ this replica's slots of a..z ──────┬─ merged by key ──▶ rows
//!                 ├▶ some other slots, at replica 2 ────┤
//!                 └▶ the rest, at replica 5 ────────────┘
//! ```
//!
//! A scan asks only for the [slots of its range](protocol::slots::slots_of_range).
//!
//! The local replica stores the system tables and follows the journals, so the watermark, catalog,
//! outcomes and watches need no other node. A remote replica waits until its watermark reaches τ,
//! and all replicas then return the same rows. Failover therefore needs no coordination. If replica
//! 5 fails during the scan above, after the rows up to `m` were returned, its slots are divided among
//! the other replicas that hold them, and the scan resumes there after `m`.
//!
//! The same happens if replica 5 has dropped a slot. It answers with the slots that it does hold, so an
//! outdated map costs a retry and loses no rows. A replica that meets a bad block, also this one, returns
//! the rows before it, and the next request goes to another holder.
//!
//! Without a quorum, watermarks stop at different timestamps. So if the local replica has applied no
//! commit after `c ≤ τ`, a remote one waits only for `c`. The rows are the same from `c` to τ.
//!
//! Upholds: I2

mod attached;
mod candidates;
mod merged_scan;
mod pushdown;
mod ranges;
mod serve;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::paging::PagedCursor;
use protocol::pushdown::{Columns, EvaluatedPage, Pushdown, RangeReads, RangeRows};
use protocol::slots::{SlotSet, slot_of};
use protocol::storage::{
    ChangeWatch, Changed, ColumnTest, Direction, ExpectedReads, ReadError, ReadStorage, ScanCursor,
    ScanRequest, SnapshotPin, SomeValues, read_ahead_by_sample,
};
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};

pub(crate) use self::attached::AttachedRows;
use self::candidates::{Candidates, HERE};
use self::merged_scan::MergedScan;
use crate::cursor::Cursor;
use crate::storage::Storage;

/// The most keys in one request.
const KEYS_MAX: Threshold = Threshold::new(1_024, 1..=8);

/// The reason given in [`ReadError::Unreachable`] when a replica is slow but has not failed. The
/// caller should try other replicas before it tries this one again.
pub const LATE: &str = "the replica did not answer in time";

/// A read request to a remote replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReplicaRequest {
    Keys(Vec<Bytes>),
    /// These two keep the numbers of the later variants. No node sends them.
    Unused1,
    Unused2,
    /// Requests the first rows of a key range that belong to some slots. Rows of system tables
    /// count as those of the first slot. The replica omits most of the rows that fail one of the
    /// tests, and may stop before it has found a row.
    Scan(SlotScan),
    /// Asks which of `keys` changed after `before`.
    Changes {
        keys: Vec<Bytes>,
        before: Timestamp,
    },
    /// Like `Scan`, but the replica runs a program on the rows if it can.
    Evaluate(SlotScan, Pushdown),
    /// Requests the rows that some slots have in short ranges.
    Ranges(RangeReads, SlotSet),
    /// Says that nothing has committed after `since` and up to the timestamp of `request`.
    Unchanged {
        since: Timestamp,
        request: Box<ReplicaRequest>,
    },
    /// Says that the reader decodes only `columns` of the rows that `request` finds, or that its index
    /// entries point to. The reader holds the slots `local` itself.
    ForColumns {
        columns: Columns,
        local: SlotSet,
        request: Box<ReplicaRequest>,
    },
    /// Asks which of `keys` have a version after `since`. This request exists since cluster
    /// version 7.
    WrittenAfter {
        keys: Vec<Bytes>,
        since: Timestamp,
    },
}

impl ReplicaRequest {
    /// The watermark that a replica needs to answer this request for the timestamp `tau`.
    pub fn needed_watermark(&self, tau: Timestamp) -> Timestamp {
        if let ReplicaRequest::Unchanged { since, .. } = self { tau.min(*since) } else { tau }
    }

    /// The keys whose values are requested.
    pub fn keys(&self) -> Option<&[Bytes]> {
        match self {
            ReplicaRequest::Keys(keys) => Some(keys),
            ReplicaRequest::Unchanged { request, .. }
            | ReplicaRequest::ForColumns { request, .. } => request.keys(),
            _ => None,
        }
    }

    /// A request for no rows that needs the same watermark.
    pub fn probe(&self) -> ReplicaRequest {
        match self {
            ReplicaRequest::Unchanged { since, request } => {
                ReplicaRequest::Unchanged { since: *since, request: Box::new(request.probe()) }
            }
            _ => ReplicaRequest::Keys(Vec::new()),
        }
    }

    /// The slots that a replica must hold to answer this request.
    pub fn slots(&self) -> SlotSet {
        match self {
            ReplicaRequest::Keys(keys)
            | ReplicaRequest::Changes { keys, .. }
            | ReplicaRequest::WrittenAfter { keys, .. } => {
                keys.iter().filter_map(|key| slot_of(key)).collect()
            }
            ReplicaRequest::Unused1 | ReplicaRequest::Unused2 => SlotSet::NONE,
            ReplicaRequest::Scan(scan) | ReplicaRequest::Evaluate(scan, _) => scan.slots,
            ReplicaRequest::Ranges(_, slots) => *slots,
            ReplicaRequest::Unchanged { request, .. }
            | ReplicaRequest::ForColumns { request, .. } => request.slots(),
        }
    }
}

/// The fields of [`ReplicaRequest::Scan`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlotScan {
    start: Bytes,
    end: Bytes,
    direction: Direction,
    slots: SlotSet,
    rows: u32,
    tests: Vec<ColumnTest>,
}

/// A replica's response.
#[derive(Debug, Serialize, Deserialize)]
pub enum ReplicaResponse {
    /// The values of the requested keys, in order. If they do not all fit into one response, only
    /// the first ones are returned, but always at least one.
    Values(Vec<Option<Bytes>>),
    /// Keeps the numbers of the later variants. No node sends it.
    Unused,
    /// The rows that a [`ReplicaRequest::Scan`] has found, encoded as in a `Page`.
    Scanned {
        rows: Bytes,
        /// The last key examined; `None` if the scan has reached the end of its range.
        last: Option<Bytes>,
    },
    Changes(Vec<Changed>),
    /// The replica cannot read all the requested slots at the timestamp.
    NotHeld {
        /// The slots that it can read at the timestamp.
        held: SlotSet,
        /// The timestamp from which it can read those of the requested slots that it holds.
        since: Timestamp,
    },
    Evaluated(EvaluatedPage),
    /// The rows of the first requested ranges, encoded as in a `Page`; `None` for a long range.
    Ranges(Vec<Option<Bytes>>),
    /// A response with index entries, and the keys and values of some of their rows.
    WithRows {
        response: Box<ReplicaResponse>,
        rows: Vec<(Bytes, Bytes)>,
    },
    /// The answer to [`ReplicaRequest::WrittenAfter`], for each key.
    Written(Vec<bool>),
}

/// The client for the replicas on other nodes.
pub trait Replicas: Send + Sync {
    /// The other nodes that may hold rows, in order of preference, each with the slots that it is known
    /// to hold. `seed` decides the order of equally good ones.
    fn holders(&self, seed: u64) -> Vec<(u32, SlotSet)>;

    /// The watermark that `node` has reported last; `None` if it does not answer.
    fn watermark_of(&self, _node: u32) -> Option<Timestamp> {
        None
    }

    /// Sends the requests in parallel, and blocks for a bounded time until each has a result. The
    /// results are in request order.
    fn ask(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>>;

    /// Like [`Replicas::ask`], and runs `work` once, if possible while the requests are under way.
    /// A long wait calls `check` regularly, which unwinds if the statement is interrupted.
    fn ask_during(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
        work: &mut dyn FnMut(),
        _check: &dyn Fn(),
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        work();
        self.ask(tau, requests)
    }
}

/// Reads the rows that this node holds locally, and the others from remote replicas.
#[derive(Clone)]
pub struct Scattered {
    pub here: Arc<Storage>,
    pub replicas: Arc<dyn Replicas>,
}

impl Scattered {
    /// A scan that reads each slot from a replica that holds it.
    pub(crate) fn merged_scan(self, request: ScanRequest) -> Box<dyn ScanCursor> {
        Box::new(PagedCursor::new(MergedScan::new(self), request))
    }

    /// Lets a replica answer `request` as soon as it has the last commit at or before `tau`.
    fn with_last_commit(&self, tau: Timestamp, request: ReplicaRequest) -> ReplicaRequest {
        // `changed_at` covers the commits up to a watermark that was read before it.
        let (watermark, since) = (self.here.watermark(), self.here.changed_at());
        let is_possible = !matches!(request, ReplicaRequest::Changes { .. });
        match is_possible && since < tau && tau <= watermark {
            true => ReplicaRequest::Unchanged { since, request: Box::new(request) },
            false => request,
        }
    }

    /// Like [`Replicas::ask`], but serves the requests for [`HERE`] locally. Their errors fail the read,
    /// unless another replica may have the rows intact. With `columns`, the others are sent as [`ReplicaRequest::ForColumns`].
    fn ask(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
        columns: Option<&Columns>,
    ) -> Result<Vec<Result<ReplicaResponse, ReadError>>, ReadError> {
        let for_columns = |request| match columns {
            Some(columns) => ReplicaRequest::ForColumns {
                columns: columns.clone(),
                local: self.here.slots().held_at(tau),
                request: Box::new(request),
            },
            None => request,
        };
        let (mut local, mut remote) = (Vec::new(), Vec::new());
        for (place, (node, request)) in requests.into_iter().enumerate() {
            match node {
                HERE => local.push((place, request)),
                node => remote.push((node, self.with_last_commit(tau, for_columns(request)))),
            }
        }
        let mut answers: Vec<(usize, Result<ReplicaResponse, ReadError>)> = Vec::new();
        let mut answer = || {
            let answer = |(place, request)| (place, self.here.find(tau, request));
            answers.extend(local.drain(..).map(answer));
        };
        let responses = if remote.is_empty() {
            answer();
            Vec::new()
        } else {
            self.replicas.ask_during(tau, remote, &mut answer, &limits::check)
        };
        let detach = |response| match (response, columns) {
            (Ok(ReplicaResponse::WithRows { response, rows }), Some(columns)) => {
                self.here.attached_rows.add(tau, columns, rows);
                Ok(*response)
            }
            (response, _) => response,
        };
        let mut responses: Vec<_> = responses.into_iter().map(detach).collect();
        for (place, answer) in answers {
            let is_damaged = matches!(answer, Err(ReadError::Corrupt(_)));
            responses.insert(place, if is_damaged { answer } else { Ok(answer?) });
        }
        Ok(responses)
    }

    /// Sends each of `keys` to a replica that holds it from `oldest` to `tau`. `take` gets each response
    /// with the indexes of its keys, and returns how many of those keys the response covers.
    fn ask_for_keys(
        &self,
        keys: &[Bytes],
        (oldest, tau): (Timestamp, Timestamp),
        columns: Option<&Columns>,
        request: impl Fn(Vec<Bytes>) -> ReplicaRequest,
        mut take: impl FnMut(&[usize], &mut ReplicaResponse) -> usize,
    ) -> Result<(), ReadError> {
        let Some(first) = keys.first() else { return Ok(()) };
        let mut candidates = Candidates::new(self, oldest, first);
        let mut open: Vec<usize> = (0..keys.len()).collect();
        while !open.is_empty() {
            let mut asked = BTreeMap::<u32, (Vec<usize>, SlotSet)>::new();
            for place in open.split_off(open.len().saturating_sub(KEYS_MAX.get())) {
                // Every replica has the rows without a slot, so any holder can stand in for this one.
                let slot = slot_of(&keys[place]).or(candidates.has_met_damage.then_some(0));
                let node = slot.map_or(Ok(HERE), |slot| candidates.holder_of(slot))?;
                let (places, slots) = asked.entry(node).or_default();
                places.push(place);
                slot.into_iter().for_each(|slot| slots.insert(slot));
            }
            let requests = asked.iter().map(|(node, (places, _))| {
                (*node, request(places.iter().map(|place| keys[*place].clone()).collect()))
            });
            let responses = self.ask(tau, requests.collect(), columns)?;
            let mut has_progressed = false;
            for ((node, (places, slots)), mut response) in asked.into_iter().zip(responses) {
                let taken = response.as_mut().map_or(0, |response| take(&places, response));
                if taken == 0 {
                    candidates.record_failure(node, slots, response);
                }
                has_progressed |= taken > 0;
                open.extend(places.into_iter().skip(taken));
            }
            // A replica that has a bad block at one key may be the only one to have the next.
            if has_progressed && candidates.has_met_damage {
                candidates = Candidates::new(self, oldest, first);
            }
        }
        Ok(())
    }

    /// Reads `keys`, and leaves out the rest once the values have `bytes_max`.
    fn gather_some(
        &self,
        keys: &[Bytes],
        columns: Option<&Columns>,
        tau: Timestamp,
        bytes_max: usize,
    ) -> Result<SomeValues, ReadError> {
        let attached = self.here.attached_rows.take(keys, columns.unwrap_or(&Columns::All), tau);
        let (mut values, missing): (SomeValues, SomeValues) =
            attached.into_iter().enumerate().partition(|(_, row)| row.is_some());
        let mut bytes = 0;
        for missing in missing.chunks(KEYS_MAX.get()) {
            if bytes >= bytes_max {
                break;
            }
            let keys: Vec<Bytes> = missing.iter().map(|(at, _)| keys[*at].clone()).collect();
            let take = |places: &[usize], response: &mut ReplicaResponse| {
                let ReplicaResponse::Values(found) = response else { return 0 };
                bytes += found.iter().flatten().map(Bytes::len).sum::<usize>();
                let positions = places.iter().map(|place| missing[*place].0);
                values.extend(positions.zip(found.iter_mut().map(Option::take)));
                if bytes < bytes_max { found.len() } else { places.len() }
            };
            self.ask_for_keys(&keys, (tau, tau), columns, ReplicaRequest::Keys, take)?;
        }
        Ok(values)
    }

    fn gather(
        &self,
        keys: &[Bytes],
        columns: Option<&Columns>,
        tau: Timestamp,
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        let mut found = self.gather_some(keys, columns, tau, usize::MAX)?;
        assert_eq!(found.len(), keys.len(), "without a limit, every key is read once");
        found.sort_unstable_by_key(|(position, _)| *position);
        Ok(found.into_iter().map(|(_, value)| value).collect())
    }
}

impl ReadStorage for Scattered {
    fn watermark(&self) -> Timestamp {
        self.here.watermark()
    }

    fn watermark_of_holders(&self) -> Timestamp {
        let (watermark, changed_at) = (self.here.watermark(), self.here.changed_at());
        if !self.is_remote() {
            return watermark;
        }
        let needed = changed_at.min(watermark);
        let reported = |(node, slots)| Some((self.replicas.watermark_of(node)?, slots));
        let mut holders: Vec<(Timestamp, SlotSet)> =
            self.replicas.holders(0).into_iter().filter_map(reported).collect();
        holders.sort_by_key(|(reached, _)| Reverse(*reached));
        let mut covered = self.here.slots().held();
        let complete = holders.into_iter().find(|(_, slots)| {
            covered |= *slots;
            covered == SlotSet::ALL
        });
        complete
            .map(|(reached, _)| reached)
            .filter(|reached| *reached < needed)
            .unwrap_or(watermark)
    }

    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), ReadError>> {
        self.here.wait_for(tau)
    }

    fn get(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError> {
        match self.here.get(key, tau) {
            Err(ReadError::NotHeld | ReadError::Corrupt(_)) => {
                Ok(self.gather(&[Bytes::copy_from_slice(key)], None, tau)?.pop().flatten())
            }
            local => local,
        }
    }

    fn multi_get(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        match self.here.multi_get(keys, tau) {
            Err(ReadError::NotHeld | ReadError::Corrupt(_)) => self.gather(keys, None, tau),
            local => local,
        }
    }

    fn multi_get_columns(
        &self,
        keys: &[Bytes],
        columns: &Columns,
        tau: Timestamp,
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        match self.here.multi_get(keys, tau) {
            Err(ReadError::NotHeld | ReadError::Corrupt(_)) => {
                self.gather(keys, Some(columns), tau)
            }
            local => local,
        }
    }

    fn read_ahead(
        &self,
        keys: &[Bytes],
        tau: Timestamp,
        bytes_max: usize,
    ) -> Result<SomeValues, ReadError> {
        match self.is_remote() {
            true => self.gather_some(keys, None, tau, bytes_max),
            false => read_ahead_by_sample(self, keys, tau, bytes_max),
        }
    }

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        let pin = match self.here.admit_scan(&request, SlotSet::ALL) {
            Err(ReadError::NotHeld) => return Ok(self.clone().merged_scan(request)),
            local => local?,
        };
        let local = Cursor::new(Arc::clone(&self.here), request, SlotSet::ALL, pin);
        Ok(Box::new(local.continuing_on(Arc::clone(&self.replicas))))
    }

    fn written_after(
        &self,
        keys: &[Bytes],
        since: Timestamp,
        tau: Timestamp,
    ) -> Result<Vec<bool>, ReadError> {
        match self.here.written_after(keys, since, tau) {
            Err(ReadError::NotHeld | ReadError::Corrupt(_)) => {}
            local => return local,
        }
        let mut written = vec![false; keys.len()];
        let request = |keys| ReplicaRequest::WrittenAfter { keys, since };
        let take = |places: &[usize], response: &mut ReplicaResponse| match response {
            ReplicaResponse::Written(found) if found.len() == places.len() => {
                for (place, is_written) in places.iter().zip(found) {
                    written[*place] = *is_written;
                }
                places.len()
            }
            _ => 0,
        };
        self.ask_for_keys(keys, (tau, tau), None, request, take)?;
        Ok(written)
    }

    fn changed_keys(
        &self,
        keys: &[Bytes],
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Changed>, ReadError> {
        match self.here.changed_keys(keys, before, after) {
            Err(ReadError::NotHeld | ReadError::Corrupt(_)) => {}
            local => return local,
        }
        let (mut changed, request) = (Vec::new(), |keys| ReplicaRequest::Changes { keys, before });
        self.ask_for_keys(
            keys,
            (before, after),
            None,
            request,
            |places, response| match response {
                ReplicaResponse::Changes(found)
                    if found.iter().all(|one| one.position < places.len()) =>
                {
                    let placed = |one: &Changed| Changed { position: places[one.position], ..*one };
                    changed.extend(found.iter().map(placed));
                    places.len()
                }
                _ => 0,
            },
        )?;
        changed.sort_unstable_by_key(|one| one.position);
        Ok(changed)
    }

    fn catalog_changed_at(&self) -> Timestamp {
        self.here.catalog_changed_at()
    }

    fn changed_at(&self) -> Timestamp {
        self.here.changed_at()
    }

    fn locks_logged_at(&self) -> Timestamp {
        self.here.locks_logged_at()
    }

    fn staged_changed_at(&self) -> Timestamp {
        self.here.staged_changed_at()
    }

    fn load_pages(&self, reads: ExpectedReads<'_>) {
        if !self.is_remote() {
            self.here.load_pages(reads);
        }
    }

    fn is_remote(&self) -> bool {
        !self.here.holds_all_slots()
    }

    fn is_scattered(&self) -> bool {
        self.is_remote()
    }

    fn remote_nodes(&self) -> usize {
        let parts = Candidates::new(self, self.here.watermark(), &[]).divide(SlotSet::ALL);
        parts.map_or(0, |parts| parts.iter().filter(|(node, _)| *node != HERE).count())
    }

    fn read_ranges(&self, reads: &RangeReads, tau: Timestamp) -> Result<RangeRows, ReadError> {
        if self.is_scattered() { ranges::read(self, reads, tau) } else { Ok(Vec::new()) }
    }

    fn oldest_snapshot(&self) -> Option<Timestamp> {
        self.here.oldest_snapshot()
    }

    /// Pins the snapshot on this node only. Heartbeats report [`Storage::oldest_local_pin`] to the
    /// remote replicas, which then also keep the row versions that the snapshot needs. The delay is
    /// safe, because a heartbeat arrives long before the retention period of those versions ends.
    fn pin_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.here.pin_snapshot(tau)
    }

    fn watch(&self, start: Bytes, end: Bytes) -> Option<Arc<dyn ChangeWatch>> {
        self.here.watch(start, end)
    }

    fn pin_past_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.here.pin_past_snapshot(tau)
    }
}
