//! Filter pushdown to a storage replica. The gateway node applies the whole filter again to the
//! rows that it receives. So if the replica cannot evaluate the filter for a row, it can safely
//! return the row.

use std::error::Error;
use std::mem::discriminant;
use std::sync::Arc;

use encoding::{RowView, read_datum};
use protocol::slots::{SlotSet, slot_of};
use protocol::storage::{ColumnTest, Filtered, ReadError, RowFilter};
use protocol::threshold::Threshold;
use types::Datum;
use types::compare::compare_as;

/// The maximum number of rows that a replica tests against the pushed-down filter in one request.
/// The replica returns all further rows untested. The response then reaches its size limit even if
/// few rows match, so the request ends in bounded time.
const ROWS_PER_REQUEST: Threshold = Threshold::new(200_000, 1..=16);

/// The filter that a replica applies to a remote scan. It keeps a row if the row is in the
/// requested slots and is not known to fail any of the pushed-down column tests.
pub struct ReplicaFilter {
    slots: SlotSet,
    tests: Vec<(ColumnTest, Vec<Datum>)>,
    tested: usize,
}

impl ReplicaFilter {
    pub fn new(slots: SlotSet, tests: Vec<ColumnTest>) -> Result<ReplicaFilter, ReadError> {
        let decode = |test: ColumnTest| {
            let values = test.values.iter().map(|value| read_datum(&mut &value[..]));
            let values = values.collect::<Result<_, _>>();
            Ok((test, values.map_err(|error| ReadError::Engine(error.to_string()))?))
        };
        let tests = tests.into_iter().map(decode).collect::<Result<_, ReadError>>()?;
        Ok(ReplicaFilter { slots, tests, tested: 0 })
    }

    /// A system row counts as part of the first slot, so that one replica returns it.
    pub fn keeps(&mut self, key: &[u8], value: &[u8]) -> bool {
        if self.slots != SlotSet::ALL && !self.slots.contains(slot_of(key).unwrap_or(0)) {
            return false;
        }
        self.tested += 1;
        self.tests.is_empty() || self.tested > ROWS_PER_REQUEST.get() || self.may_pass(value)
    }

    fn may_pass(&self, row: &[u8]) -> bool {
        let Ok(row) = RowView::new(row) else { return true };
        self.tests.iter().filter(|(test, _)| row.has(test.column)).all(|(test, values)| {
            let Ok(stored) = row.get(test.column, test.type_oid) else { return true };
            let may_accept = |value: &Datum| {
                discriminant(value) != discriminant(&stored)
                    || test.accepts(compare_as(test.type_oid, &stored, value))
            };
            !stored.is_null() && values.iter().any(may_accept)
        })
    }
}

/// Drops the rows outside `slots`, and passes the others to `inner`.
pub struct HeldFilter {
    pub slots: SlotSet,
    pub inner: Option<Arc<dyn RowFilter>>,
}

impl RowFilter for HeldFilter {
    fn apply(&self, key: &[u8], value: &[u8]) -> Result<Filtered, Box<dyn Error + Send + Sync>> {
        match &self.inner {
            _ if !self.slots.has(key) => Ok(Filtered::Drop),
            Some(inner) => inner.apply(key, value),
            None => Ok(Filtered::Keep),
        }
    }
}
