//! Merges inputs that have the same sort order, such as the partitions of a table. If rows have
//! equal sort keys, the row from the earlier input comes first.

use planner::expression::SortKey;
use planner::partitions::Pruning;
use planner::plan::Plan;
use types::SqlResult;

use super::sort::Keyed;
use crate::batch::Batch;
use crate::context::Context;
use crate::evaluate::evaluate;
use crate::keys::SortOrder;
use crate::node::{BatchSize, Input};

pub struct MergeAppendState {
    inputs: Vec<Input>,
    order: SortOrder,
    /// The next row of each input, paired with the input's position. The list is sorted in reverse,
    /// so the next row to return is the last.
    heads: Vec<(Keyed, usize)>,
    /// The inputs whose next row must be read into `heads` before the merge can continue. `None`
    /// until the first row is requested.
    to_read: Option<Vec<usize>>,
    size: BatchSize,
}

impl MergeAppendState {
    pub fn new(inputs: &[Plan], keys: &[SortKey]) -> MergeAppendState {
        MergeAppendState {
            inputs: inputs.iter().map(Input::new).collect(),
            order: SortOrder::new(keys),
            heads: Vec::new(),
            to_read: None,
            size: BatchSize::default(),
        }
    }

    pub fn expect_rows(&mut self, plans: &[Plan], rows: usize) {
        self.size = BatchSize::expecting(rows);
        let share = rows.div_ceil(plans.len().max(1));
        for (input, plan) in self.inputs.iter_mut().zip(plans) {
            input.node.expect_rows(plan, share);
        }
    }

    pub fn next(
        &mut self,
        plans: &[Plan],
        pruning: Option<&Pruning>,
        keys: &[SortKey],
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let scope = context.scope();
        let to_read = match &mut self.to_read {
            Some(to_read) => to_read,
            absent @ None => {
                let value = |value: &_| evaluate(value, &[], &scope).map(Some);
                let kept = pruning.map(|pruning| pruning.kept(&value)).transpose()?;
                let is_kept = |input: &usize| kept.as_ref().is_none_or(|kept| kept[*input]);
                absent.insert((0..plans.len()).filter(is_kept).collect())
            }
        };
        let (mut batch, size) = (Batch::new(), self.size.take());
        while batch.has_room(size) {
            for input in to_read.drain(..) {
                let Some(row) = self.inputs[input].next_row(&plans[input], context)? else {
                    continue;
                };
                let key = self.order.keys(keys, &row, &scope)?;
                let place = self.heads.partition_point(|((other_key, other), position)| {
                    let order = self.order.compare_keyed((other_key, other), (&key, &row));
                    order.then(position.cmp(&input)).is_gt()
                });
                self.heads.insert(place, ((key, row), input));
            }
            let Some(((_, row), input)) = self.heads.pop() else { break };
            batch.push(row);
            to_read.push(input);
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}
