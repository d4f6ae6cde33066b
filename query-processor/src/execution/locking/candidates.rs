//! The rows that a restarted statement may process: those that its first execution has matched.
//!
//! A restart evaluates the filter at a later snapshot, where PostgreSQL rechecks only the changed
//! rows. If the candidates then prove too few, the statement runs once more over all rows:
//!
//! - under a LIMIT, if they run out;
//! - with a filter that depends on other rows, if it now selects other rows instead of them.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use executor::locking::CandidatesEnd;
use protocol::key::table_of;
use protocol::{TableId, Timestamp};
use types::SqlResult;

use crate::transaction::held_locks::MAXIMUM_LOCKS;

/// Under a LIMIT, a restart gives up its candidates after skipping this many other rows.
const MAXIMUM_SKIPPED: usize = 1_000;

/// The keys of the rows that an earlier execution has matched.
pub(super) struct Candidates {
    /// The address of the plan node that has read them.
    node: usize,
    keys: HashSet<Bytes>,
    is_prefix: bool,
    snapshot: Timestamp,
}

/// What one execution of a statement knows about its candidates.
#[derive(Default)]
pub(super) struct CandidateScan {
    node: Option<usize>,
    /// The keys that have matched in this execution. `None` if it does not collect them.
    seen: Option<Vec<Bytes>>,
    end: Option<CandidatesEnd>,
    earlier: Option<Candidates>,
    /// The keys of `earlier` that have matched again.
    matched: HashSet<Bytes>,
    skipped: usize,
    /// The tables in which a primary key was updated since the snapshot of `earlier`. The set is
    /// loaded when it is first needed.
    key_changes: Option<BTreeSet<TableId>>,
}

impl CandidateScan {
    pub fn after(earlier: Option<Candidates>) -> CandidateScan {
        CandidateScan { earlier, ..CandidateScan::default() }
    }

    pub fn begin(&mut self) {
        self.seen = self.earlier.is_none().then(Vec::new);
    }

    /// The candidates for the next execution. `snapshot` is that of this execution. Without it, this
    /// execution's rows do not count.
    pub fn finish(self, snapshot: Option<Timestamp>) -> Option<Candidates> {
        self.earlier.or_else(|| {
            let (keys, is_prefix) =
                (HashSet::from_iter(self.seen?), self.end? == CandidatesEnd::Prefix);
            Some(Candidates { node: self.node?, keys, is_prefix, snapshot: snapshot? })
        })
    }

    /// Makes the next execution consider all rows.
    pub fn discard(&mut self) {
        (self.seen, self.earlier) = (None, None);
    }

    /// The first node to ask has the candidates. If it runs a second time, the statement has none.
    pub fn claim(&mut self, node: usize) -> bool {
        if let Some(first) = self.node {
            self.seen.take_if(|_| first == node);
            return false;
        }
        self.node = Some(node);
        self.earlier.as_ref().map_or(self.seen.is_some(), |earlier| earlier.node == node)
    }

    pub fn is_collecting(&self) -> bool {
        self.seen.is_some() && self.end.is_none()
    }

    /// Whether the statement may process the row at `key`. A candidate may have moved to a new key,
    /// and such moves are tracked only per table. So all rows of a table are allowed if any of its
    /// primary keys has been updated.
    ///
    /// `key_changes` finds the tables with such updates, given the snapshot of the candidates.
    pub fn allows(
        &mut self,
        key: &Bytes,
        key_changes: impl FnOnce(Timestamp) -> SqlResult<BTreeSet<TableId>>,
    ) -> SqlResult<bool> {
        self.seen.take_if(|seen| seen.len() >= MAXIMUM_LOCKS);
        self.seen.iter_mut().for_each(|seen| seen.push(key.clone()));
        let Some(earlier) = &self.earlier else { return Ok(true) };
        if let Some(known) = earlier.keys.get(key) {
            self.matched.insert(known.clone());
            return Ok(true);
        }
        let tables = match &mut self.key_changes {
            Some(tables) => tables,
            unknown => unknown.insert(key_changes(earlier.snapshot)?),
        };
        let may_have_moved = table_of(key).is_some_and(|table| tables.contains(&table));
        self.skipped += usize::from(!may_have_moved);
        Ok(may_have_moved)
    }

    pub fn end(&mut self, end: CandidatesEnd) {
        self.end = Some(end);
    }

    /// Whether the statement has skipped rows that it must consider after all.
    pub fn has_too_few(&self) -> bool {
        self.earlier.as_ref().filter(|_| self.skipped > 0).is_some_and(|earlier| match self.end {
            None => earlier.is_prefix && self.skipped > MAXIMUM_SKIPPED,
            Some(CandidatesEnd::DependentFilter) if self.matched.len() < earlier.keys.len() => true,
            Some(_) => earlier.is_prefix,
        })
    }
}
