//! Aggregates sorted input, of which other nodes have already aggregated parts.
//!
//! A partial group arrives in the place of one of its rows, so the parts of a group are adjacent.

use std::collections::VecDeque;

use planner::plan::AggregateNode;
use types::{Row, SqlResult};

use super::{AggregateState, Group, Grouping, keys_of_set};
use crate::batch::Batch;
use crate::context::Context;
use crate::keys::{borrowed_keys, same};
use crate::operators::partial_aggregate::PartialGroup;
use crate::operators::pipeline::Pipeline;

pub(super) struct SortedParts {
    pipeline: Pipeline,
    queue: VecDeque<Part>,
}

enum Part {
    Row(Row),
    Group(PartialGroup),
    End,
}

impl SortedParts {
    pub fn new(pipeline: Pipeline) -> SortedParts {
        SortedParts { pipeline, queue: VecDeque::new() }
    }
}

impl AggregateState {
    pub(super) fn next_of_parts(
        &mut self,
        parts: &mut SortedParts,
        node: &AggregateNode,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let (grouping, scope) = (Grouping::of(node), context.scope());
        let (mut batch, size) = (Batch::new(), self.size.take());
        while batch.len() < size && !self.done {
            let Some(part) = parts.queue.pop_front() else {
                self.read_parts(parts, node, context)?;
                continue;
            };
            let keys = match &part {
                Part::Row(row) => {
                    keys_of_set(&node.sets[0], &borrowed_keys(&node.keys, row, &scope)?)
                }
                Part::Group(partial) => partial.keys.clone(),
                Part::End => Row::new(),
            };
            self.done = matches!(part, Part::End);
            let is_over = |group: &mut Group| {
                self.done || !group.keys.iter().zip(&keys).all(|(left, right)| same(left, right))
            };
            if let Some(group) = self.open.take_if(is_over) {
                batch.push(group.finish(node, context)?);
            }
            let open = || Group::new(&grouping, 0, 0, keys);
            // The states that can be merged do not grow with the number of rows.
            match part {
                Part::Row(row) => {
                    self.open.get_or_insert_with(open).add(&grouping, &row, &scope)?
                }
                Part::Group(partial) => {
                    self.open.get_or_insert_with(open).merge(&grouping, &partial.states, &scope)?
                }
                Part::End => break,
            };
        }
        Ok(if batch.is_empty() { None } else { Some(batch) })
    }

    fn read_parts(
        &mut self,
        SortedParts { pipeline, queue }: &mut SortedParts,
        node: &AggregateNode,
        context: &Context,
    ) -> SqlResult<()> {
        let (groups, rows) = self.input.node.next_scanned(&node.input, context)?;
        queue.extend(groups.into_iter().map(Part::Group));
        let Some(rows) = rows else {
            pipeline.report(context);
            queue.push_back(Part::End);
            return Ok(());
        };
        let scope = context.scope();
        let mut run = pipeline.run(&scope, u64::MAX);
        for row in &rows {
            run.push(row, &mut |row| {
                queue.push_back(Part::Row(row.to_vec()));
                Ok(true)
            })?;
        }
        run.finish();
        Ok(())
    }
}
