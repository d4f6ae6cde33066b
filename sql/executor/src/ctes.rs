//! The results of WITH queries, computed on demand and shared by all readers.

use std::sync::Arc;

use planner::plan::Plan;
use types::{SqlError, SqlResult};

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
    chunks: Vec<Arc<RowBuffer>>,
    rows: u64,
    /// The memory of `chunks`, counted only while they are single batches.
    bytes: usize,
    producer: Producer,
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
    /// Returns chunk `number` of a WITH query's rows; `None` after the last. Each reader requests
    /// the chunks in order.
    pub(crate) fn cte_chunk(&self, id: usize, number: usize) -> SqlResult<Option<Arc<RowBuffer>>> {
        let cte = self
            .statement()
            .ctes
            .get(id)
            .ok_or_else(|| internal("the plan names an unknown WITH query"))?;
        let (mut node, rows, bytes) = {
            let state = &mut self.ctes.borrow_mut()[id];
            if number < state.chunks.len() || matches!(state.producer, Producer::Done) {
                return Ok(state.chunks.get(number).cloned());
            }
            match std::mem::replace(&mut state.producer, Producer::Running) {
                Producer::Unstarted => (Node::new(&cte.plan), 0, 0),
                Producer::Paused(node) => (node, state.rows, state.bytes),
                Producer::Failed(error) => {
                    state.producer = Producer::Failed(error.clone());
                    return Err(error);
                }
                Producer::Running | Producer::Done => {
                    return Err(internal("a WITH query reads itself"));
                }
            }
        };
        let may_stay_exact = self.statement().effects.calls_volatile
            && bytes < self.env().memory_budget() / EXACT_MEMORY_DIVISOR;
        let wanted = if rows < EXACT_ROWS || may_stay_exact { 1 } else { rows };
        self.cte_depth.set(self.cte_depth.get() + 1);
        let filled = self.fill_chunk(&mut node, &cte.plan, wanted);
        self.cte_depth.set(self.cte_depth.get() - 1);
        let state = &mut self.ctes.borrow_mut()[id];
        let (chunk, has_more) =
            filled.inspect_err(|error| state.producer = Producer::Failed(error.clone()))?;
        state.producer = if has_more { Producer::Paused(node) } else { Producer::Done };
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

    /// Reads at least `wanted` rows unless the input ends. Also returns whether more rows may
    /// follow.
    fn fill_chunk(
        &self,
        node: &mut Node,
        plan: &Plan,
        wanted: u64,
    ) -> SqlResult<(RowBuffer, bool)> {
        let mut chunk = RowBuffer::new(self);
        let mut rows = 0;
        while rows < wanted
            && let Some(batch) = node.next(plan, self)?
        {
            rows += batch.len() as u64;
            for row in batch {
                chunk.push(self, row)?;
            }
        }
        chunk.finish()?;
        Ok((chunk, rows >= wanted))
    }

    /// Discards the results of the given WITH queries, and all cached subquery results, which may
    /// depend on them.
    pub(crate) fn reset_ctes(&self, ids: &[usize]) {
        for id in ids {
            self.ctes.borrow_mut()[*id] = CteState::default();
            self.subplans.borrow_mut().clear();
        }
    }
}
