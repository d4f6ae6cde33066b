//! The results of WITH queries, computed as far as they are read and shared by all readers.

use std::sync::Arc;

use planner::plan::Plan;
use types::SqlResult;

use crate::context::{Context, internal};
use crate::node::Node;
use crate::spill::RowBuffer;

/// Up to so many rows nothing is computed ahead. Then chunks grow with the result, which keeps spill files few.
const EXACT_ROWS: u64 = 1024;

/// A WITH query while the statement runs.
#[derive(Default)]
pub struct CteState {
    chunks: Vec<Arc<RowBuffer>>,
    rows: u64,
    producer: Producer,
}

#[derive(Default)]
enum Producer {
    #[default]
    Unstarted,
    Running,
    Paused(Node),
    Done,
}

impl Context {
    /// A chunk of the rows of a WITH query; `None` after the last. Each reader asks for them in order.
    pub(crate) fn cte_chunk(&self, id: usize, number: usize) -> SqlResult<Option<Arc<RowBuffer>>> {
        let cte = self
            .statement()
            .ctes
            .get(id)
            .ok_or_else(|| internal("the plan names an unknown WITH query"))?;
        let (mut node, rows) = {
            let state = &mut self.ctes.borrow_mut()[id];
            if number < state.chunks.len() || matches!(state.producer, Producer::Done) {
                return Ok(state.chunks.get(number).cloned());
            }
            match std::mem::replace(&mut state.producer, Producer::Running) {
                Producer::Unstarted => (Node::new(&cte.plan), 0),
                Producer::Paused(node) => (node, state.rows),
                Producer::Running | Producer::Done => {
                    return Err(internal("a WITH query reads itself"));
                }
            }
        };
        self.cte_depth.set(self.cte_depth.get() + 1);
        let filled =
            self.fill_chunk(&mut node, &cte.plan, if rows < EXACT_ROWS { 1 } else { rows });
        self.cte_depth.set(self.cte_depth.get() - 1);
        let (chunk, has_more) = filled?;
        let state = &mut self.ctes.borrow_mut()[id];
        state.producer = if has_more { Producer::Paused(node) } else { Producer::Done };
        state.rows += chunk.rows();
        state.chunks.push(Arc::new(chunk));
        Ok(state.chunks.last().cloned())
    }

    /// At least `wanted` rows, and whether more may follow.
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

    /// Drops the results of these WITH queries, and of subqueries, which may have read them.
    pub(crate) fn reset_ctes(&self, ids: &[usize]) {
        for id in ids {
            self.ctes.borrow_mut()[*id] = CteState::default();
            self.subplans.borrow_mut().clear();
        }
    }
}
