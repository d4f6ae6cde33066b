//! Finds a transaction's conflicts in storage, for an interval that the adjudicators can no longer
//! check.
//!
//! An adjudicator refuses a snapshot that is older than its conflict history, than the start of its
//! leadership, or than the time when a large transaction was prepared on one of the transaction's
//! tables. The snapshot pins all later versions, so storage can answer instead. If nothing
//! conflicts up to some recent timestamp, the request is submitted again with that timestamp as its
//! snapshot.
//!
//! | what the transaction wrote, locked or read | conflicts with |
//! | --- | --- |
//! | a key, with a key-share lock | the deletion of the key |
//! | a key, in any other conflict class | a change of the key, even one that was undone: see [`ReadStorage::changed_keys`] |
//! | a range | rows that differ between the start and the end of the interval |
//! | a gap that an exclusion constraint checked, under READ COMMITTED | a new index entry: see [`gaps`] |
//! | any of the above, or a table's definition | the locks of other commits in the [`lock_log`], and those of the large transactions that the log names |
//!
//! Upholds: I1

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use protocol::key::{PRIMARY_INDEX, is_temporary, prefix, prefix_end};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanCursor, ScanRequest, StoredRow};
use protocol::transaction::{CommitRequest, ConflictClass, Gap, RangeCheck, Refusal, SchemaUse};
use protocol::{TableId, Timestamp, TransactionId};

use crate::claim::{Claim, data_conflict};
use crate::gaps;
use crate::lock_log::{self, Lock};
use crate::probe::{Persistence, Probed};
use crate::snapshots::SNAPSHOT_TIMEOUT;
use crate::staged::blocks::BlockReader;
use crate::staged::inserts::standby_key;
use crate::staged::state::{Phase, State, decided_by, is_fence};
use crate::{Committer, Mutation};

/// Why a transaction cannot commit.
#[derive(Debug)]
pub enum Invalid {
    Refused(Refusal),
    Read(ReadError),
}

impl From<ReadError> for Invalid {
    fn from(error: ReadError) -> Invalid {
        Invalid::Read(error)
    }
}

impl Invalid {
    pub fn into_refusal(self) -> Refusal {
        match self {
            Invalid::Refused(refusal) => refusal,
            Invalid::Read(ReadError::TooOld { oldest }) => Refusal::TooOld { floor: oldest },
            Invalid::Read(error) => Refusal::unavailable(error.to_string()),
        }
    }
}

fn conflict<T>(key: &Bytes, winner: Option<TransactionId>) -> Result<T, Invalid> {
    Err(Invalid::Refused(data_conflict(key, winner)))
}

/// Waits until storage has reached `tau`, for at most [`SNAPSHOT_TIMEOUT`].
pub async fn catch_up(storage: &dyn ReadStorage, tau: Timestamp) -> Result<(), ReadError> {
    let reached = tokio::time::timeout(SNAPSHOT_TIMEOUT, storage.wait_for(tau)).await;
    reached.unwrap_or_else(|_| Err(ReadError::NotYet { watermark: storage.watermark() }))
}

/// If the commit at `tau` published a large transaction, and `lock` identifies that transaction,
/// returns the transaction's state. `lock` must be one of the commit's locks. A commit that
/// publishes or aborts a large transaction locks a special key, which contains the large
/// transaction's id.
pub fn published_by(
    storage: &Arc<dyn ReadStorage>,
    lock: &Claim,
    tau: Timestamp,
) -> Result<Option<State>, ReadError> {
    let Some(large) = decided_by(&lock.key) else { return Ok(None) };
    Ok(State::read(&**storage, large, tau)?.filter(|state| state.phase == Phase::Published))
}

/// Checks a transaction's writes and locks for conflicts with the commits of one time interval.
/// Call [`Validator::check_locks`] first, because it finds the large transactions that the other
/// checks must consider.
pub struct Validator<'a> {
    storage: &'a Arc<dyn ReadStorage>,
    interval: (Timestamp, Timestamp),
    /// The key prefixes of the tables and indexes that the transaction has created. No other
    /// transaction has written there.
    private: &'a [Vec<u8>],
    /// Readers of the staged writes and locks of other large transactions. The validator checks for
    /// conflicts with these as well.
    others: Vec<BlockReader>,
}

impl<'a> Validator<'a> {
    pub fn new(
        storage: &'a Arc<dyn ReadStorage>,
        interval: (Timestamp, Timestamp),
        private: &'a [Vec<u8>],
    ) -> Validator<'a> {
        debug_assert!(private.is_sorted(), "private prefixes are found by binary search");
        Validator { storage, interval, private, others: Vec::new() }
    }

    fn is_shared(&self, key: &[u8]) -> bool {
        let is_private = |length| {
            let found = |start: &[u8]| self.private.binary_search_by(|known| known[..].cmp(start));
            key.get(..length).is_some_and(|start| found(start).is_ok())
        };
        !is_temporary(key)
            && !is_private(size_of::<TableId>())
            && !is_private(protocol::key::PREFIX_BYTES)
    }

    /// Makes the validator also check for conflicts with the large transaction `state`, which is
    /// prepared but not yet committed at the end of `self.interval`.
    pub fn add_prepared(&mut self, state: &State) {
        assert!(state.phase.is_prepared(), "only a prepared transaction has all its blocks");
        self.others.push(BlockReader::new(self.storage, state, self.interval.1));
    }

    /// Makes the validator also check for conflicts with the large transaction `state`, which was
    /// published (committed) at `tau`.
    pub fn add_published(&mut self, state: &State, tau: Timestamp) {
        self.others.push(BlockReader::new(self.storage, state, tau));
    }

    /// Fails unless this cluster was the primary throughout the checked interval, because only a
    /// primary records what each commit locked. The check compares only the replication table's
    /// `state` row, which changes whenever the cluster becomes a primary or a standby. It ignores
    /// the table's other rows, because they also change with a standby's nodes or settings.
    pub fn check_stayed_primary(&self) -> Result<(), Invalid> {
        let role = standby_key();
        let end = prefix_end(&role).expect("not the last key").into();
        self.check_range(&RangeCheck { start: role, end })
    }

    /// Checks for conflicts with the locks that other commits took in the validated time interval.
    /// Storage keeps a list of each commit's locks. The callback `conflicts` returns whether this
    /// transaction conflicts with one such lock.
    pub fn check_locks(
        &mut self,
        mut conflicts: impl FnMut(TransactionId, &Lock) -> Result<bool, ReadError>,
    ) -> Result<(), Invalid> {
        lock_log::visit(&**self.storage, self.interval, |tau, id, lock| {
            match (conflicts(id, &lock)?, lock) {
                (true, Lock::Key(claim)) => return conflict(&claim.key, Some(id)),
                (true, Lock::Definition(table)) => {
                    return Err(Invalid::Refused(Refusal::Schema { table }));
                }
                (false, Lock::Key(_)) if Mutation::IgnorePublishedLocks.is_active() => {}
                (false, Lock::Key(claim)) => {
                    if let Some(state) = published_by(self.storage, &claim, tau)? {
                        self.others.push(BlockReader::new(self.storage, &state, tau));
                    }
                }
                (false, Lock::Definition(_)) => {}
            }
            Ok(())
        })
    }

    /// Checks the transaction's writes and locks in `claims` for conflicts with other transactions
    /// between the two timestamps of `self.interval`. `claims` must be in key order.
    pub fn check_claims(&mut self, claims: &[Claim]) -> Result<(), Invalid> {
        debug_assert!(claims.is_sorted_by_key(|claim| &claim.key), "claims are in key order");
        for other in &mut self.others {
            for claim in claims {
                if other.get(&claim.key)?.is_some_and(|staged| staged.conflicts_with(claim)) {
                    return conflict(&claim.key, None);
                }
            }
        }
        let is_checked = |claim: &&Claim| claim.class.is_some() && self.is_shared(&claim.key);
        let checked: Vec<&Claim> = claims.iter().filter(is_checked).collect();
        let keys: Vec<Bytes> = checked.iter().map(|claim| claim.key.clone()).collect();
        for changed in self.storage.changed_keys(&keys, self.interval.0, self.interval.1)? {
            let claim = checked[changed.position];
            let conflicts = match claim.class {
                Some(ConflictClass::KeyShare) => {
                    changed.is_deleted && !Mutation::IgnoreDeletedKeys.is_active()
                }
                Some(_) | None => !Mutation::IgnoreChangedKeys.is_active(),
            };
            if conflicts {
                return conflict(&claim.key, None);
            }
        }
        Ok(())
    }

    pub fn check_range(&self, RangeCheck { start, end }: &RangeCheck) -> Result<(), Invalid> {
        if start >= end || !self.is_shared(start) {
            return Ok(());
        }
        for other in &self.others {
            if let Some(staged) = other.conflict_in(start, end)? {
                return conflict(&staged.key, None);
            }
        }
        let rows = |tau| {
            let (start, end, direction) = (start.clone(), end.clone(), Direction::Ascending);
            let limit = Some(u64::MAX);
            let cursor = self.storage.scan(ScanRequest {
                start,
                end,
                tau,
                direction,
                filter: None,
                limit,
            })?;
            let is_shared = |row: &Result<StoredRow, _>| {
                row.as_ref().map_or(true, |row| self.is_shared(&row.key))
            };
            Ok::<_, ReadError>(rows_of(cursor, 64).filter(is_shared))
        };
        let (mut before, mut after) = (rows(self.interval.0)?, rows(self.interval.1)?);
        loop {
            match (before.next().transpose()?, after.next().transpose()?) {
                (None, None) => return Ok(()),
                (Some(old), Some(new)) if old == new => {}
                (Some(old), Some(new)) => return conflict(&old.key.min(new.key), None),
                (Some(row), None) | (None, Some(row)) => return conflict(&row.key, None),
            }
        }
    }
}

pub(crate) fn rows_of(
    mut cursor: Box<dyn ScanCursor>,
    batch: usize,
) -> impl Iterator<Item = Result<StoredRow, ReadError>> {
    let (mut rows, mut more) = (Vec::new(), true);
    std::iter::from_fn(move || {
        while rows.is_empty() && more {
            match cursor.next_batch(&mut rows, batch) {
                Ok(has_more) => more = has_more,
                Err(error) => return Some(Err(error)),
            }
            rows.reverse();
        }
        rows.pop().map(Ok)
    })
}

/// What revalidation needs to know about a transaction in addition to its commit request.
/// Revalidation reads storage to check for conflicts when the snapshot is too old for an
/// adjudicator.
#[derive(Clone, Default)]
pub struct Scope {
    /// Whether the transaction holds row locks on the keys that it writes. If so, a
    /// `Refusal::Fenced` for one of those keys means that the lock's previous holder has not
    /// finished its commit. That need not be a real conflict.
    pub is_locking: bool,
    /// The key prefixes of the tables and indexes that the transaction has created, in ascending
    /// order.
    pub private: Vec<Vec<u8>>,
    /// The tables whose rows the transaction's DDL may depend on. Revalidation uses this list when
    /// it checks the request's [`SchemaUse::DefinitionAndRows`] entries by reading storage instead
    /// of asking the adjudicators.
    pub tables: Vec<TableId>,
    /// The index ranges that exclusion constraints have checked, as a map from each range's end key
    /// to the lowest key that could conflict.
    pub gap_floors: BTreeMap<Bytes, Bytes>,
    /// The ids of the probes: commit requests without writes, each of which checked part of the
    /// transaction for conflicts before the real commit. Shards that voted for a probe may still
    /// have its keys fenced.
    pub probes: Vec<TransactionId>,
}

/// Moves a refused commit request to a later snapshot, so that it can be submitted again. Before it
/// does so, it reads storage to check that no commit up to the later snapshot conflicts with the
/// request.
#[derive(Clone)]
pub(crate) struct Revalidation {
    pub committer: Arc<Committer>,
    pub scope: Scope,
}

impl Revalidation {
    /// Whether the refusal might not be a real conflict, so that it is worth reading storage to
    /// check for conflicts.
    ///
    /// `TooOld` only means that the adjudicator could not check the snapshot.
    ///
    /// `Schema` may name a fence id instead of a table id. One fence id represents several tables
    /// in conflict checks against large transactions. So this transaction and the large transaction
    /// may have used different tables.
    ///
    /// `Data` may name a key in a range that an exclusion constraint checked. In such a range,
    /// adjudicators cannot tell a removed index entry from an added one.
    ///
    /// `Fenced` may be spurious if it names no key, or if the transaction is in locking mode (see
    /// [`Scope::is_locking`]).
    pub fn may_be_spurious(&self, refusal: &Refusal) -> bool {
        match refusal {
            Refusal::TooOld { .. } => true,
            Refusal::Schema { table } => is_fence(*table),
            Refusal::Data { key, .. } => {
                self.scope.gap_floors.iter().any(|(end, floor)| floor <= key && key < end)
            }
            Refusal::Fenced { key, .. } => key.is_empty() || self.scope.is_locking,
            _ => false,
        }
    }

    /// Reads storage to check `request` for conflicts, after the adjudicators have refused the
    /// request. If nothing conflicts, returns the request with a later snapshot; otherwise returns
    /// the conflict. Table-level checks may need a separate commit without writes, whose id is then
    /// added to `probes`.
    pub async fn advance(
        &self,
        mut request: CommitRequest,
        refusal: &Refusal,
        probes: &mut Vec<TransactionId>,
    ) -> Result<CommitRequest, Refusal> {
        metrics::counter!("quorate_txn_revalidations_total").increment(1);
        let probe = self.probe_rows(&request, probes).await?;
        let floor =
            if let Refusal::TooOld { floor } = refusal { *floor } else { request.tau_start };
        let Committer { storage, clock, .. } = &*self.committer;
        let tau = probe.map_or_else(|| clock.now().latest.max(floor), |(_, tau)| tau);
        let tau = tau.max(request.tau_start);
        catch_up(&**storage, tau).await.map_err(|_| refusal.clone())?;
        let this = self.clone();
        let validating = self.committer.run_blocking(move || {
            this.validate(&mut request, tau, probe.map(|(id, _)| id))
                .map_err(Invalid::into_refusal)?;
            request.tau_start = tau;
            Ok(request)
        });
        validating.await.unwrap_or_else(|| Err(refusal.clone()))
    }

    /// Submits a *probe*: a separate commit without writes. Some table-level checks in `request`,
    /// such as those of DDL, depend on a table's rows. The probe asks the adjudicators to run only
    /// these checks. Reading storage cannot replace them, because storage does not record a table's
    /// readers. The probe succeeds only if the adjudicators' conflict history reaches back to the
    /// request's snapshot.
    ///
    /// Returns the probe's id and commit timestamp. Returns `None` if no probe was needed, if its
    /// outcome is unknown, or if it was refused for a reason other than a table-level conflict.
    async fn probe_rows(
        &self,
        request: &CommitRequest,
        probes: &mut Vec<TransactionId>,
    ) -> Result<Option<(TransactionId, Timestamp)>, Refusal> {
        let mut probe = self.committer.new_probe(request.tau_start);
        let id = probe.id;
        probe.schema.extend(request.schema.iter().filter(|used| depends_on_rows(used)));
        if probe.schema.is_empty() {
            return Ok(None);
        }
        probes.push(id);
        match self.committer.probe(probe, Persistence::Once).await {
            Probed::FreeUntil(tau) => Ok(Some((id, tau))),
            Probed::Refused(refusal @ Refusal::Schema { .. }) => Err(refusal),
            Probed::Refused(_) | Probed::Unknown => Ok(None),
        }
    }

    fn validate(
        &self,
        request: &mut CommitRequest,
        tau: Timestamp,
        probe: Option<TransactionId>,
    ) -> Result<(), Invalid> {
        let (storage, claims) = (&self.committer.storage, Claim::all_of(request));
        debug_assert!(
            storage.watermark() >= tau,
            "storage has the whole interval that is validated"
        );
        let mut validator = Validator::new(storage, (request.tau_start, tau), &self.scope.private);
        validator.check_locks(|id, lock| {
            Ok(match lock {
                Lock::Key(_) if Mutation::IgnoreLoggedLocks.is_active() => false,
                Lock::Definition(_) if Mutation::IgnoreLoggedDefinitions.is_active() => false,
                Lock::Key(lock) => conflicts_with_lock(&claims, &request.ranges, lock),
                Lock::Definition(table) => {
                    Some(id) != probe && request.schema.iter().any(|used| used.table() == *table)
                }
            })
        })?;
        validator.check_claims(&claims)?;
        if !Mutation::IgnoreRoleChange.is_active() {
            validator.check_stayed_primary()?;
        }
        for range in &mut request.ranges {
            match self.scope.gap_floors.get(&range.end).filter(|floor| **floor <= range.start) {
                Some(_) if Mutation::IgnoreGaps.is_active() => {}
                None if Mutation::IgnoreRanges.is_active() => {}
                Some(floor) => {
                    let gap = Gap { floor: floor.clone(), range: range.clone() };
                    range.start = gaps::validate(&**storage, &gap, (request.tau_start, tau))?;
                }
                None => validator.check_range(range)?,
            }
        }
        if probe.is_none() && request.schema.iter().any(depends_on_rows) {
            for table in self.scope.tables.iter().filter(|_| !Mutation::IgnoreTableRows.is_active())
            {
                let start = prefix(*table, PRIMARY_INDEX).to_vec();
                let end = prefix_end(&start).expect("not the last key").into();
                validator.check_range(&RangeCheck { start: start.into(), end })?;
            }
        }
        Ok(())
    }
}

pub fn depends_on_rows(used: &SchemaUse) -> bool {
    matches!(used, SchemaUse::DefinitionAndRows(_))
}

fn conflicts_with_lock(claims: &[Claim], ranges: &[RangeCheck], lock: &Claim) -> bool {
    let from_key = &claims[claims.partition_point(|claim| claim.key < lock.key)..];
    let mut on_key = from_key.iter().take_while(|claim| claim.key == lock.key);
    on_key.any(|claim| claim.conflicts_with(lock))
        || lock.class != Some(ConflictClass::KeyShare)
            && ranges.iter().any(|range| range.start <= lock.key && lock.key < range.end)
}
