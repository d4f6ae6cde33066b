//! The results of WITH queries, computed on demand and shared by all readers.
//!
//! The ids of [`Statement::ctes`](planner::plan::Statement::ctes) come first. A query that is computed
//! again for each outer row gets a further id when it is first [started](Context::start_rows).

use std::sync::Arc;

use planner::expression::SubPlan;
use planner::plan::Plan;
use types::{Datum, SqlError, SqlResult};

use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::memory::row_bytes;
use crate::node::Node;
use crate::spill::RowBuffer;

/// The result of a WITH query is computed on demand, in chunks. Until this many rows are buffered,
/// each chunk is a single batch, so that no rows are computed before they are needed. After that,
/// each new chunk is as large as all earlier chunks together. A chunk can have its own spill file,
/// so this limits the number of files.
const EXACT_ROWS: u64 = 1024;

/// In a statement that calls a volatile function, a row that is computed but not read may have
/// effects. Its chunks stay single batches until they fill this fraction of the statement's memory.
const EXACT_MEMORY_DIVISOR: usize = 8;

/// The runtime state of a WITH query.
#[derive(Default)]
pub struct CteState {
    correlated: Option<Correlated>,
    chunks: Vec<Arc<RowBuffer>>,
    rows: u64,
    /// The memory of `chunks`, counted only while they are single batches.
    bytes: usize,
    /// The first rows of the next chunk, which a reader has taken batch by batch.
    open: Option<RowBuffer>,
    producer: Producer,
}

/// A WITH query that uses outer values.
struct Correlated {
    plan: Arc<Plan>,
    starts: u32,
    /// The origins of its parameters at its last start. `None` if a working table has changed since.
    origins: Option<Vec<u64>>,
}

#[derive(Default)]
enum Producer {
    #[default]
    Unstarted,
    Running,
    Paused(Node),
    Done,
    /// A join may have ignored this error, so another reader can still ask for the rows.
    Failed(SqlError),
}

impl Context {
    /// Starts a [`SubPlanKind::Rows`](planner::expression::SubPlanKind::Rows) query, whose parameters
    /// have been set. It keeps its rows if they all come from the same outer rows as before. Returns a handle
    /// for [`id_of`], which changes with the rows, so that no reader takes a memoized result for it.
    pub(crate) fn start_rows(&self, query: &SubPlan) -> Datum {
        let mut ctes = self.ctes.borrow_mut();
        let is_own = |state: &CteState| {
            state.correlated.as_ref().is_some_and(|known| Arc::ptr_eq(&known.plan, &query.plan))
        };
        let id = ctes.iter().position(is_own).unwrap_or(ctes.len());
        if id == ctes.len() {
            ctes.push(CteState::default());
        }
        let all = self.parameter_origins.borrow();
        let origins = Some(query.parameters.iter().map(|(slot, _)| all[*slot]).collect());
        let known = ctes[id].correlated.as_ref();
        let mut starts = known.map_or(0, |known| known.starts);
        if known.is_none_or(|known| known.origins != origins) {
            starts = starts.wrapping_add(1);
            let correlated = Some(Correlated { plan: Arc::clone(&query.plan), starts, origins });
            ctes[id] = CteState { correlated, ..CteState::default() };
        }
        Datum::Int8((i64::from(starts) << 32) | id as i64)
    }

    /// Returns chunk `number` of a WITH query's rows; `None` after the last. Each reader requests
    /// the chunks in order.
    pub(crate) fn cte_chunk(&self, id: usize, number: usize) -> SqlResult<Option<Arc<RowBuffer>>> {
        let (rows, bytes) = {
            let ctes = self.ctes.borrow();
            let state = ctes.get(id).ok_or_else(unknown_query)?;
            if number < state.chunks.len() || matches!(state.producer, Producer::Done) {
                return Ok(state.chunks.get(number).cloned());
            }
            (state.rows, state.bytes)
        };
        let may_stay_exact = self.statement().effects.calls_volatile
            && bytes < self.env().memory_budget() / EXACT_MEMORY_DIVISOR;
        let wanted = if rows < EXACT_ROWS || may_stay_exact { 1 } else { rows };
        let (chunk, has_more) = self.produce(id, |node, plan, open| {
            let mut chunk = open.take().unwrap_or_else(|| RowBuffer::new(self));
            while chunk.rows() < wanted
                && let Some(batch) = node.next(plan, self)?
            {
                batch.into_iter().try_for_each(|row| chunk.push(self, row))?;
            }
            chunk.finish()?;
            let has_more = chunk.rows() >= wanted;
            Ok((chunk, has_more))
        })?;
        let state = &mut self.ctes.borrow_mut()[id];
        if !has_more {
            state.producer = Producer::Done;
        }
        state.rows += chunk.rows();
        if may_stay_exact {
            state.bytes = match chunk.in_memory() {
                Some(rows) => {
                    let values: usize = rows.iter().map(|row| row_bytes(row)).sum();
                    bytes + 2 * size_of::<RowBuffer>() + values
                }
                None => usize::MAX,
            };
        }
        state.chunks.push(Arc::new(chunk));
        Ok(state.chunks.last().cloned())
    }

    /// Computes one batch for a reader that has the first `taken` rows of chunk `number`, if no other
    /// reader is further. Returns `None` if the reader must continue with [`Context::cte_chunk`].
    pub(crate) fn cte_batch(
        &self,
        id: usize,
        number: usize,
        taken: usize,
    ) -> SqlResult<Option<Batch>> {
        let is_first = self.ctes.borrow().get(id).is_some_and(|state| {
            number == state.chunks.len()
                && taken as u64 == state.open.as_ref().map_or(0, RowBuffer::rows)
                && !matches!(state.producer, Producer::Done)
        });
        if !is_first {
            return Ok(None);
        }
        self.produce(id, |node, plan, open| {
            let (batch, open) =
                (node.next(plan, self)?, open.get_or_insert_with(|| RowBuffer::new(self)));
            batch.iter().flatten().try_for_each(|row| open.push(self, row.to_vec()))?;
            Ok(batch)
        })
    }

    /// Runs `work` with the root node, the plan and the open chunk of an unfinished WITH query.
    fn produce<T>(
        &self,
        id: usize,
        work: impl FnOnce(&mut Node, &Plan, &mut Option<RowBuffer>) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let correlated = self
            .ctes
            .borrow()
            .get(id)
            .and_then(|state| Some(Arc::clone(&state.correlated.as_ref()?.plan)));
        let plan: &Plan = match &correlated {
            Some(plan) => plan,
            None => &self.statement().ctes.get(id).ok_or_else(unknown_query)?.plan,
        };
        let (mut node, mut open) = {
            let state = &mut self.ctes.borrow_mut()[id];
            match std::mem::replace(&mut state.producer, Producer::Running) {
                Producer::Unstarted => (Node::new(plan), None),
                Producer::Paused(node) => (node, state.open.take()),
                Producer::Failed(error) => {
                    state.producer = Producer::Failed(error.clone());
                    return Err(error);
                }
                Producer::Running | Producer::Done => {
                    return Err(internal("a WITH query reads itself"));
                }
            }
        };
        self.cte_depth.set(self.cte_depth.get() + 1);
        let result = work(&mut node, plan, &mut open);
        self.cte_depth.set(self.cte_depth.get() - 1);
        let state = &mut self.ctes.borrow_mut()[id];
        state.open = open;
        state.producer = match &result {
            Ok(_) => Producer::Paused(node),
            Err(error) => Producer::Failed(error.clone()),
        };
        result
    }

    /// Discards the results of the given WITH queries, and all cached subquery results, which may
    /// depend on them.
    pub(crate) fn reset_ctes(&self, ids: &[usize]) {
        for state in self.ctes.borrow_mut().iter_mut() {
            state.correlated.iter_mut().for_each(|query| query.origins = None);
        }
        for id in ids {
            self.ctes.borrow_mut()[*id] = CteState::default();
            self.subplans.borrow_mut().clear();
        }
    }
}

/// The id of the WITH query for which [`Context::start_rows`] has returned `handle`.
pub(crate) fn id_of(handle: &Datum) -> SqlResult<usize> {
    let Datum::Int8(handle) = handle else { return Err(unknown_query()) };
    Ok(*handle as u32 as usize)
}

fn unknown_query() -> SqlError {
    internal("the plan names an unknown WITH query")
}
