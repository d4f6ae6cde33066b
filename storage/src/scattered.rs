//! Scatter-gather reads from remote replicas, each of which stores one [`StorageShard`].
//!
//! ```text
//!  get(key, τ) ──▶ the nearest replica whose storage shard has the key
//!  scan(a..z, τ) ─┬▶ slots   0..128 of a..z at replica 2 ─┬─ merged by key ──▶ rows
//!                 └▶ slots 128..256 of a..z at replica 5 ─┘
//! ```
//!
//! The local replica stores the system tables and follows the journals, so the watermark, catalog,
//! outcomes and watches need no other node. A remote replica waits until its watermark reaches τ,
//! and all replicas then return the same rows. Failover therefore needs no coordination. If replica
//! 5 fails during the scan above, after the rows up to `m` were returned, its hash slots are
//! divided among the other replicas that store them, and the scan resumes there after `m`. A
//! replica rejects slots that it does not store, so a stale shard map loses no rows.
//!
//! Upholds: I2

mod pushdown;

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::key::FIRST_USER_TABLE;
use protocol::paging::{PAGE_BYTES, Page, PageSource, PagedCursor, Rows};
use protocol::storage::{
    ChangeWatch, ColumnTest, Direction, ReadError, ReadStorage, RowFilter, ScanCursor, ScanRequest,
    SnapshotPin,
};
use protocol::storage_shard::StorageShard;
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};

use self::pushdown::ReplicaFilter;
use crate::storage::Storage;

/// The most keys in one request.
const KEYS_MAX: Threshold = Threshold::new(1_024, 1..=8);

/// A read request to a remote replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReplicaRequest {
    Keys(Vec<Bytes>),
    /// Requests the first `rows` rows in the key range that belong to the storage shard `share`, a
    /// range of hash slots. Rows of system tables are treated as belonging to the first hash slot.
    Range {
        start: Bytes,
        end: Bytes,
        direction: Direction,
        share: StorageShard,
        rows: u32,
    },
    /// Like `Range`, but the replica filters the rows: it omits most, though not necessarily all,
    /// of the rows that fail one of `tests`. This request exists since cluster version 2.
    Filtered {
        range: Range,
        tests: Vec<ColumnTest>,
    },
}

impl ReplicaRequest {
    /// The storage shards (ranges of hash slots) that a replica must store to answer this request.
    pub fn shares(&self) -> Vec<StorageShard> {
        match self {
            ReplicaRequest::Keys(keys) => keys.iter().map(|key| StorageShard::of(key)).collect(),
            ReplicaRequest::Range { share, .. } => vec![*share],
            ReplicaRequest::Filtered { range, .. } => vec![range.share],
        }
    }
}

/// The fields of [`ReplicaRequest::Range`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Range {
    start: Bytes,
    end: Bytes,
    direction: Direction,
    share: StorageShard,
    rows: u32,
}

/// A replica's response.
#[derive(Debug, Serialize, Deserialize)]
pub enum ReplicaResponse {
    /// The values of the requested keys, in order. If they do not all fit into one response, only
    /// the first ones are returned, but always at least one.
    Values(Vec<Option<Bytes>>),
    Page(Page),
}

/// The client for the replicas on other nodes.
pub trait Replicas: Send + Sync {
    /// Each replica's node and storage shard, in order of preference.
    fn holders(&self) -> Vec<(u32, StorageShard)>;

    /// Whether all replicas understand [`ReplicaRequest::Filtered`].
    fn can_filter(&self) -> bool;

    /// Sends the requests in parallel, and blocks for a bounded time until each has a result. The
    /// results are in request order.
    fn ask(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>>;
}

impl Storage {
    /// Serves another node's request. The watermark must have reached `tau`.
    pub fn find(
        &self,
        tau: Timestamp,
        wanted: ReplicaRequest,
    ) -> Result<ReplicaResponse, ReadError> {
        let own = self.options().share;
        match wanted {
            ReplicaRequest::Keys(keys) if keys.iter().all(|key| own.has(key)) => {
                let (mut values, mut bytes) = (Vec::new(), 0);
                while let Some(key) = keys.get(values.len()).filter(|_| bytes < PAGE_BYTES.get()) {
                    let value = self.get(key, tau)?;
                    bytes += value.as_ref().map_or(0, Bytes::len);
                    values.push(value);
                }
                Ok(ReplicaResponse::Values(values))
            }
            ReplicaRequest::Range { start, end, direction, share, rows } if own.includes(share) => {
                self.page(tau, Range { start, end, direction, share, rows }, Vec::new())
            }
            ReplicaRequest::Filtered { range, tests } if own.includes(range.share) => {
                self.page(tau, range, tests)
            }
            _ => Err(ReadError::Unreachable(format!("the replica holds only storage shard {own}"))),
        }
    }

    fn page(
        &self,
        tau: Timestamp,
        range: Range,
        tests: Vec<ColumnTest>,
    ) -> Result<ReplicaResponse, ReadError> {
        let Range { start, end, direction, share, rows } = range;
        let filter: Option<Arc<dyn RowFilter>> = Some(Arc::new(ReplicaFilter::new(share, tests)?));
        let request = ScanRequest { start, end, tau, direction, filter, limit: None };
        Page::read(self, request, rows as usize).map(ReplicaResponse::Page)
    }
}

/// The reason given in [`ReadError::Unreachable`] when a replica is slow but has not failed. The
/// caller should try other replicas before it tries this one again.
pub const LATE: &str = "the replica did not answer in time";

/// The replicas that one read may still try, and the last failure.
struct Candidates {
    holders: Vec<(u32, StorageShard)>,
    /// The slow replicas, which were moved to the end of `holders`.
    late: Vec<u32>,
    failure: Option<ReadError>,
}

impl Candidates {
    fn new(replicas: &dyn Replicas) -> Candidates {
        Candidates { holders: replicas.holders(), late: Vec::new(), failure: None }
    }

    fn divide(&mut self, share: StorageShard) -> Result<Vec<(u32, StorageShard)>, ReadError> {
        let no_replica =
            || ReadError::Unreachable("the cluster has no replica of these rows".to_owned());
        share.divide(&self.holders).ok_or_else(|| self.failure.take().unwrap_or_else(no_replica))
    }

    fn record_failure(&mut self, node: u32, response: Result<ReplicaResponse, ReadError>) {
        let is_late = matches!(&response, Err(ReadError::Unreachable(reason)) if reason == LATE);
        if is_late && !self.late.contains(&node) {
            // Keep the slow replica as a last resort, in case the others are down.
            self.late.push(node);
            self.holders.sort_by_key(|(holder, _)| *holder == node);
            return;
        }
        self.holders.retain(|(holder, _)| *holder != node);
        let unexpected = || ReadError::Engine(format!("unexpected response from node {node}"));
        self.failure = Some(response.err().unwrap_or_else(unexpected));
    }
}

/// Reads system tables locally and user rows from remote replicas.
pub struct Scattered {
    pub here: Arc<Storage>,
    pub replicas: Arc<dyn Replicas>,
}

impl ReadStorage for Scattered {
    fn watermark(&self) -> Timestamp {
        self.here.watermark()
    }

    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), ReadError>> {
        self.here.wait_for(tau)
    }

    fn get(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError> {
        if StorageShard::NONE.has(key) {
            return self.here.get(key, tau);
        }
        Ok(self.multi_get(&[Bytes::copy_from_slice(key)], tau)?.pop().flatten())
    }

    fn multi_get(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        let mut values = vec![None; keys.len()];
        let mut open: Vec<usize> = (0..keys.len()).collect();
        let mut candidates = Candidates::new(&*self.replicas);
        while !open.is_empty() {
            let mut asked = BTreeMap::<u32, Vec<usize>>::new();
            for place in open.split_off(open.len().saturating_sub(KEYS_MAX.get())) {
                match candidates.divide(StorageShard::of(&keys[place]))?.first() {
                    Some((node, _)) => asked.entry(*node).or_default().push(place),
                    None => values[place] = self.here.get(&keys[place], tau)?,
                }
            }
            let request = |(node, places): (&u32, &Vec<usize>)| {
                (
                    *node,
                    ReplicaRequest::Keys(places.iter().map(|place| keys[*place].clone()).collect()),
                )
            };
            let responses = self.replicas.ask(tau, asked.iter().map(request).collect());
            for ((node, places), response) in asked.into_iter().zip(responses) {
                let mut places = places.into_iter();
                match response {
                    Ok(ReplicaResponse::Values(found)) if !found.is_empty() => {
                        for (value, place) in found.into_iter().zip(&mut places) {
                            values[place] = value;
                        }
                    }
                    other => candidates.record_failure(node, other),
                }
                open.extend(places);
            }
        }
        Ok(values)
    }

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        if request.end[..] <= FIRST_USER_TABLE.to_be_bytes()[..] {
            return self.here.scan(request);
        }
        Ok(Box::new(PagedCursor::new(MergedScan::new(self.replicas.clone()), request)))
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

    fn is_remote(&self) -> bool {
        true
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
}

/// Merges the pages that several replicas return for one scan. Keys are partitioned among the
/// replicas by hash slot. A slot is in exactly one of `unfetched` and `buffered`, until it has no
/// more rows.
struct MergedScan {
    replicas: Arc<dyn Replicas>,
    /// The hash slot ranges whose next page of rows must be fetched from a replica.
    unfetched: Vec<StorageShard>,
    /// The hash slot ranges whose fetched rows have not all been returned yet, each with those
    /// rows.
    buffered: Vec<(StorageShard, Rows)>,
}

impl MergedScan {
    fn new(replicas: Arc<dyn Replicas>) -> MergedScan {
        MergedScan { replicas, unfetched: vec![StorageShard::ALL], buffered: Vec::new() }
    }

    fn refill(&mut self, rest: &ScanRequest, rows: u32) -> Result<(), ReadError> {
        let mut candidates = Candidates::new(&*self.replicas);
        let filter = rest.filter.as_ref().filter(|_| self.replicas.can_filter());
        let tests = filter.map(|filter| filter.column_tests()).unwrap_or_default();
        while let Some(share) = self.unfetched.last() {
            let parts = candidates.divide(*share)?;
            self.unfetched.pop();
            let request = |&(node, share): &(u32, StorageShard)| {
                let (start, end, direction) =
                    (rest.start.clone(), rest.end.clone(), rest.direction);
                if tests.is_empty() {
                    return (node, ReplicaRequest::Range { start, end, direction, share, rows });
                }
                let range = Range { start, end, direction, share, rows };
                (node, ReplicaRequest::Filtered { range, tests: tests.clone() })
            };
            let responses = self.replicas.ask(rest.tau, parts.iter().map(request).collect());
            for ((node, share), response) in parts.into_iter().zip(responses) {
                match response {
                    Ok(ReplicaResponse::Page(page)) => self.buffered.push((share, page.unpack()?)),
                    other => {
                        candidates.record_failure(node, other);
                        self.unfetched.push(share);
                    }
                }
            }
        }
        self.buffered.retain(|(_, page)| !page.rows.is_empty());
        Ok(())
    }
}

impl PageSource for MergedScan {
    fn next(&mut self, rest: &ScanRequest, rows: u32) -> Result<Rows, ReadError> {
        self.refill(rest, rows)?;
        let mut rows = VecDeque::new();
        // Stop merging as soon as a range of hash slots needs its next page. The first row of that
        // page may sort before all buffered rows.
        while self.unfetched.is_empty() {
            let fronts = self.buffered.iter().map(|(_, page)| &page.rows[0].key).enumerate();
            let first = match rest.direction {
                Direction::Ascending => fronts.min_by_key(|(_, key)| *key),
                Direction::Descending => fronts.min_by_key(|(_, key)| Reverse(*key)),
            };
            let Some((place, _)) = first else { break };
            let (share, page) = &mut self.buffered[place];
            rows.extend(page.rows.pop_front());
            if page.rows.is_empty() {
                self.unfetched.extend(page.more.then_some(*share));
                self.buffered.swap_remove(place);
            }
        }
        Ok(Rows { more: !self.unfetched.is_empty(), rows })
    }

    fn cut(&self, _rest: &ScanRequest, _parts: u32) -> Result<Vec<Bytes>, ReadError> {
        Ok(Vec::new())
    }

    fn duplicate(&self) -> MergedScan {
        MergedScan::new(self.replicas.clone())
    }
}
