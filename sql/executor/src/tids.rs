//! Translates a `ctid` value that a client passes in a statement to the key of the row that it
//! identifies (see [`types::tid`]).
//!
//! If this session has returned that `ctid` for exactly one row, the result is that row's key.
//! Otherwise the statement's tables are scanned for a key with that `ctid`. It is an error if two
//! rows have the same `ctid`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use protocol::identity::TableId;
use protocol::key::{PRIMARY_INDEX, prefix, table_of};
use protocol::storage::Direction;
use types::{Array, Datum, SqlError, SqlResult, sqlstate, tid};

use crate::context::{Context, internal, read_error};
use crate::environment::ReadRequest;
use crate::node::BATCH_ROWS;

/// One statement searches a table for specific `ctid` values at most this many times. After that,
/// it caches the `ctid` of every row instead.
const SELECTIVE_SEARCHES: usize = 3;

/// A per-statement cache for one table, which maps `ctid` values to the keys of the rows that have
/// them.
#[derive(Default)]
pub struct TableHandles {
    keys: BTreeMap<u64, Vec<Arc<[u8]>>>,
    searches: usize,
}

impl TableHandles {
    fn search(
        &mut self,
        table: TableId,
        wanted: &BTreeSet<u64>,
        context: &Context,
    ) -> SqlResult<()> {
        if self.searches > SELECTIVE_SEARCHES
            || wanted.iter().all(|handle| self.keys.contains_key(handle))
        {
            return Ok(());
        }
        self.searches += 1;
        let keeps_all = self.searches > SELECTIVE_SEARCHES;
        if keeps_all {
            self.keys.clear();
        }
        self.keys.extend(wanted.iter().map(|handle| (*handle, Vec::new())));
        let [start, end] = [PRIMARY_INDEX, PRIMARY_INDEX + 1]
            .map(|index| Bytes::copy_from_slice(&prefix(table, index)));
        let mut cursor = context.scan(ReadRequest {
            start,
            end,
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        })?;
        loop {
            context.check_interrupts()?;
            let visited = cursor.visit(BATCH_ROWS.get(), &mut |key, _| {
                let handle = tid::handle(key);
                if keeps_all || wanted.contains(&handle) {
                    self.keys.entry(handle).or_default().push(key.into());
                }
                Ok(())
            });
            if !visited.map_err(read_error)?.more {
                return Ok(());
            }
        }
    }
}

/// Implements [`planner::intrinsics::RESOLVE_TID`], which translates `ctid` values to row keys.
pub fn resolve(arguments: &[Datum], context: Option<&Context>) -> SqlResult<Datum> {
    let [value, Datum::Bool(must_exist), tables @ ..] = arguments else {
        return Err(internal("resolve_tid has the wrong arguments"));
    };
    let values = match value {
        Datum::Array(array) => array.elements.as_slice(),
        single => std::slice::from_ref(single),
    };
    let mut wanted: BTreeSet<u64> = values.iter().filter_map(tid::unresolved).collect();
    let Some(context) = context.filter(|_| !wanted.is_empty()) else { return Ok(value.clone()) };
    let tables: BTreeSet<u32> = tables
        .iter()
        .filter_map(|table| match table {
            Datum::Oid(id) => Some(*id),
            _ => None,
        })
        .collect();
    let mut found = BTreeMap::new();
    for handle in &wanted {
        let key = context
            .env()
            .formats()
            .sent_tids
            .key(*handle)
            .filter(|key| table_of(key).is_some_and(|table| tables.contains(&table.0)));
        found.extend(key.map(|key| (*handle, key)));
    }
    wanted.retain(|handle| !found.contains_key(handle));
    let mut known = context.tid_handles.borrow_mut();
    for table in tables {
        let handles = known.entry(table).or_default();
        handles.search(TableId(table), &wanted, context)?;
        for handle in &wanted {
            for key in handles.keys.get(handle).into_iter().flatten() {
                if found.insert(*handle, Arc::clone(key)).is_some() {
                    return Err(ctid_error(
                        sqlstate::CARDINALITY_VIOLATION,
                        *handle,
                        "matches more than one row",
                    ));
                }
            }
        }
    }
    if *must_exist && let Some(handle) = wanted.iter().find(|handle| !found.contains_key(*handle)) {
        return Err(ctid_error(
            sqlstate::INVALID_PARAMETER_VALUE,
            *handle,
            "matches no row and cannot be used as a bound",
        ));
    }
    let resolved = |value: &Datum| {
        let key = tid::unresolved(value).and_then(|handle| found.get(&handle));
        key.map_or_else(|| value.clone(), |key| Datum::Bytea(Arc::clone(key)))
    };
    Ok(match value {
        Datum::Array(array) => Datum::Array(Arc::new(Array {
            element: array.element,
            dimensions: array.dimensions.clone(),
            elements: values.iter().map(resolved).collect(),
        })),
        single => resolved(single),
    })
}

fn ctid_error(code: &'static str, handle: u64, problem: &str) -> SqlError {
    SqlError::new(code, format!("ctid ({},{}) {problem}", handle >> 16, handle & 0xFFFF))
        .hint("Identify the row by its primary key.")
}
