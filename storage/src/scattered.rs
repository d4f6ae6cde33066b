//! Reading rows that other replicas keep, each a [`StorageShard`] of them.
//!
//! ```text
//!  get(key, τ) ──▶ the nearest replica whose share has the key
//!  scan(a..z, τ) ─┬▶ slots   0..128 of a..z at replica 2 ─┬─ merged by key ──▶ rows
//!                 └▶ slots 128..256 of a..z at replica 5 ─┘
//! ```
//!
//! The replica here keeps the system's own tables and follows the journals, so watermark, catalog, outcomes and watches need no
//! other node. A replica that is asked waits until it has got to τ, and then answers as every other would. So nothing has to be
//! agreed on when one fails: replica 5 dies in the middle of the scan above, after the rows up to `m` were handed on; its slots
//! are divided among those that have them, and these are asked for what lies behind `m`. A replica refuses slots that it does
//! not have, so a wrong idea of who has what loses no row.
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

/// Keys in one question.
const KEYS_MAX: Threshold = Threshold::new(1_024, 1..=8);

/// What a replica is asked for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Wanted {
    Keys(Vec<Bytes>),
    /// The first rows of a range that are in the share. The system's own count as in the first slot.
    Range {
        start: Bytes,
        end: Bytes,
        direction: Direction,
        share: StorageShard,
        rows: u32,
    },
    /// The same, without most of the rows that fail one of the tests. Since cluster version 2.
    Filtered {
        range: Range,
        tests: Vec<ColumnTest>,
    },
}

impl Wanted {
    /// The slots that a replica must have to answer.
    pub fn shares(&self) -> Vec<StorageShard> {
        match self {
            Wanted::Keys(keys) => keys.iter().map(|key| StorageShard::of(key)).collect(),
            Wanted::Range { share, .. } => vec![*share],
            Wanted::Filtered { range, .. } => vec![range.share],
        }
    }
}

/// The fields of [`Wanted::Range`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Range {
    start: Bytes,
    end: Bytes,
    direction: Direction,
    share: StorageShard,
    rows: u32,
}

/// What it answers.
#[derive(Debug, Serialize, Deserialize)]
pub enum Found {
    /// Of the first keys, as many as fit into a page; at least one.
    Values(Vec<Option<Bytes>>),
    Page(Page),
}

/// The way to the replicas of other nodes.
pub trait Replicas: Send + Sync {
    /// Who keeps what, in the order in which they should be asked.
    fn holders(&self) -> Vec<(u32, StorageShard)>;

    /// Whether all replicas understand [`Wanted::Filtered`].
    fn can_filter(&self) -> bool;

    /// Asks all at the same time, and blocks for a bounded time until each has answered or failed. In the order of the questions.
    fn ask(&self, tau: Timestamp, questions: Vec<(u32, Wanted)>) -> Vec<Result<Found, ReadError>>;
}

impl Storage {
    /// Answers another node, as of a timestamp that this replica has reached.
    pub fn find(&self, tau: Timestamp, wanted: Wanted) -> Result<Found, ReadError> {
        let own = self.options().share;
        match wanted {
            Wanted::Keys(keys) if keys.iter().all(|key| own.has(key)) => {
                let (mut values, mut bytes) = (Vec::new(), 0);
                while let Some(key) = keys.get(values.len()).filter(|_| bytes < PAGE_BYTES.get()) {
                    let value = self.get(key, tau)?;
                    bytes += value.as_ref().map_or(0, Bytes::len);
                    values.push(value);
                }
                Ok(Found::Values(values))
            }
            Wanted::Range { start, end, direction, share, rows } if own.includes(share) => {
                self.page(tau, Range { start, end, direction, share, rows }, Vec::new())
            }
            Wanted::Filtered { range, tests } if own.includes(range.share) => {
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
    ) -> Result<Found, ReadError> {
        let Range { start, end, direction, share, rows } = range;
        let filter: Option<Arc<dyn RowFilter>> = Some(Arc::new(ReplicaFilter::new(share, tests)?));
        let request = ScanRequest { start, end, tau, direction, filter, limit: None };
        Page::read(self, request, rows as usize).map(Found::Page)
    }
}

/// The reason in [`ReadError::Unreachable`] when a replica has not failed, but others should be asked first.
pub const LATE: &str = "the replica did not answer in time";

/// Those that one read may still ask, and why the last of the others failed.
struct Candidates {
    holders: Vec<(u32, StorageShard)>,
    /// Those that have been moved to the end of `holders`.
    late: Vec<u32>,
    failure: Option<ReadError>,
}

impl Candidates {
    fn new(replicas: &dyn Replicas) -> Candidates {
        Candidates { holders: replicas.holders(), late: Vec::new(), failure: None }
    }

    fn divide(&mut self, share: StorageShard) -> Result<Vec<(u32, StorageShard)>, ReadError> {
        let nobody =
            || ReadError::Unreachable("the cluster has no replica of these rows".to_owned());
        share.divide(&self.holders).ok_or_else(|| self.failure.take().unwrap_or_else(nobody))
    }

    fn strike(&mut self, node: u32, answer: Result<Found, ReadError>) {
        let is_late = matches!(&answer, Err(ReadError::Unreachable(reason)) if reason == LATE);
        if is_late && !self.late.contains(&node) {
            // The others may turn out to be dead.
            self.late.push(node);
            self.holders.sort_by_key(|(holder, _)| *holder == node);
            return;
        }
        self.holders.retain(|(holder, _)| *holder != node);
        let unfit = || ReadError::Engine(format!("unexpected response from node {node}"));
        self.failure = Some(answer.err().unwrap_or_else(unfit));
    }
}

/// All rows, for a node that keeps only the system's own.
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
            let question = |(node, places): (&u32, &Vec<usize>)| {
                (*node, Wanted::Keys(places.iter().map(|place| keys[*place].clone()).collect()))
            };
            let answers = self.replicas.ask(tau, asked.iter().map(question).collect());
            for ((node, places), answer) in asked.into_iter().zip(answers) {
                let mut places = places.into_iter();
                match answer {
                    Ok(Found::Values(found)) if !found.is_empty() => {
                        for (value, place) in found.into_iter().zip(&mut places) {
                            values[place] = value;
                        }
                    }
                    other => candidates.strike(node, other),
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
        Ok(Box::new(PagedCursor::new(Gathering::new(self.replicas.clone()), request)))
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

    /// The others hear of it by [`Storage::oldest_hold`], long before their retention is over.
    fn pin_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.here.pin_snapshot(tau)
    }

    fn watch(&self, start: Bytes, end: Bytes) -> Option<Arc<dyn ChangeWatch>> {
        self.here.watch(start, end)
    }
}

/// One scan. Each slot is in `dry`, in `flowing`, or exhausted.
struct Gathering {
    replicas: Arc<dyn Replicas>,
    /// Slots whose next row is not known.
    dry: Vec<StorageShard>,
    /// Slots with rows that are not handed on yet.
    flowing: Vec<(StorageShard, Rows)>,
}

impl Gathering {
    fn new(replicas: Arc<dyn Replicas>) -> Gathering {
        Gathering { replicas, dry: vec![StorageShard::ALL], flowing: Vec::new() }
    }

    fn refill(&mut self, rest: &ScanRequest, rows: u32) -> Result<(), ReadError> {
        let mut candidates = Candidates::new(&*self.replicas);
        let filter = rest.filter.as_ref().filter(|_| self.replicas.can_filter());
        let tests = filter.map(|filter| filter.column_tests()).unwrap_or_default();
        while let Some(share) = self.dry.last() {
            let parts = candidates.divide(*share)?;
            self.dry.pop();
            let question = |&(node, share): &(u32, StorageShard)| {
                let (start, end, direction) =
                    (rest.start.clone(), rest.end.clone(), rest.direction);
                if tests.is_empty() {
                    return (node, Wanted::Range { start, end, direction, share, rows });
                }
                let range = Range { start, end, direction, share, rows };
                (node, Wanted::Filtered { range, tests: tests.clone() })
            };
            let answers = self.replicas.ask(rest.tau, parts.iter().map(question).collect());
            for ((node, share), answer) in parts.into_iter().zip(answers) {
                match answer {
                    Ok(Found::Page(page)) => self.flowing.push((share, page.unpack()?)),
                    other => {
                        candidates.strike(node, other);
                        self.dry.push(share);
                    }
                }
            }
        }
        self.flowing.retain(|(_, page)| !page.rows.is_empty());
        Ok(())
    }
}

impl PageSource for Gathering {
    fn next(&mut self, rest: &ScanRequest, rows: u32) -> Result<Rows, ReadError> {
        self.refill(rest, rows)?;
        let mut rows = VecDeque::new();
        // The next row of dry slots may come before all that are here.
        while self.dry.is_empty() {
            let fronts = self.flowing.iter().map(|(_, page)| &page.rows[0].key).enumerate();
            let first = match rest.direction {
                Direction::Ascending => fronts.min_by_key(|(_, key)| *key),
                Direction::Descending => fronts.min_by_key(|(_, key)| Reverse(*key)),
            };
            let Some((place, _)) = first else { break };
            let (share, page) = &mut self.flowing[place];
            rows.extend(page.rows.pop_front());
            if page.rows.is_empty() {
                self.dry.extend(page.more.then_some(*share));
                self.flowing.swap_remove(place);
            }
        }
        Ok(Rows { more: !self.dry.is_empty(), rows })
    }

    fn cut(&self, _rest: &ScanRequest, _parts: u32) -> Result<Vec<Bytes>, ReadError> {
        Ok(Vec::new())
    }

    fn duplicate(&self) -> Gathering {
        Gathering::new(self.replicas.clone())
    }
}
