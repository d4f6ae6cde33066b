//! Plans DISTINCT and DISTINCT ON.

use types::SqlResult;

use super::order::grouping_order;
use super::physical::{Need, Physical, Planner};
use crate::expression::{Expr, SortKey};
use crate::logical::{ColumnId, Logical};
use crate::plan::Operator;

impl Planner<'_> {
    pub(super) fn distinct(
        &mut self,
        input: Logical,
        columns: Vec<ColumnId>,
        need: &Need,
    ) -> SqlResult<Physical> {
        let keys: Vec<Expr> = columns.iter().map(|id| self.columns.column(*id)).collect();
        let mut inner = Need::of(&columns);
        inner.order.clone_from(&need.order);
        inner.limit = self.goal_before_grouping(need.limit, &input, keys.iter());
        let mut input = self.plan(input, &inner)?;
        // Hashing yields rows early too, but loses their order when it spills.
        if need.limit.is_some() && !need.order.is_empty() {
            let (order, serves) = grouping_order(&keys, &need.order);
            let order: Vec<SortKey> = order.into_iter().map(|(_, key)| key).collect();
            if serves && self.presorted(&input, &order).streams() {
                input = self.sorted(input, &order)?;
                let input = self.project_to(input, &columns)?;
                return self.first_of_groups(input, keys);
            }
        }
        let input = self.project_to(input, &columns)?;
        let mut estimate = input.plan.estimate;
        estimate.total_cost += estimate.rows * self.settings.cpu_operator * 2.0;
        estimate.rows = self.estimator(estimate.rows).groups(keys.iter());
        let operator = Operator::Distinct { input: Box::new(input.plan) };
        Ok(self.physical(operator, columns, estimate, Vec::new()))
    }

    /// Plans DISTINCT ON. The binder has already put a sort into `input`.
    pub(super) fn distinct_on(
        &mut self,
        input: Logical,
        keys: Vec<Expr>,
        need: &Need,
    ) -> SqlResult<Physical> {
        let mut inner = need.clone().with(&keys);
        inner.limit = self.goal_before_grouping(need.limit, &input, keys.iter());
        let input = self.plan(input, &inner)?;
        self.first_of_groups(input, keys)
    }

    /// Keeps the first row of each group. Rows with equal keys must be adjacent in the input.
    fn first_of_groups(&mut self, input: Physical, mut keys: Vec<Expr>) -> SqlResult<Physical> {
        let mut estimate = input.plan.estimate;
        estimate.rows = self.estimator(estimate.rows).groups(keys.iter());
        for key in &mut keys {
            self.finish(key, &input.layout)?;
        }
        let operator = Operator::DistinctOn { input: Box::new(input.plan), keys };
        Ok(self.physical(operator, input.layout, estimate, input.order))
    }
}
