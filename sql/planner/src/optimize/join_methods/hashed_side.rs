//! Chooses the side of a hash join that is put into the hash table.

use protocol::threshold::Threshold;

use super::{LAZY_RIGHT_ROWS_MAX, Pair};
use crate::expression::Expr;
use crate::optimize::cost;
use crate::optimize::physical::{Need, Physical, Planner};
use crate::plan::{HashJoinMode, JoinKind};

/// An outer join, a semi- or anti-join, or a join with further conditions hashes its left side only
/// if the right side has at least this many rows. A smaller join keeps its left order.
pub(super) const SWAPPED_FROM_ROWS: Threshold = Threshold::new(5_000, 1..=16);

/// Hashing a large side costs up to this many times as much as reading it. A smaller left side is not
/// hashed if a LIMIT saves more than that by leaving its later rows unread.
const HASHING_COST_FACTOR: f64 = 4.0;
/// The right side that is hashed instead has at most this many bytes.
const SMALL_SIDE_BYTES: f64 = 8e6;

/// The side with more repeated values probes a hash table if each key has `REPEATED_KEY_ROWS` rows, and
/// the join then does less work by the factor `REPEATS_GAIN`.
const REPEATED_KEY_ROWS: f64 = 64.0;
const REPEATS_GAIN: f64 = 4.0;

/// Whether `side` has few rows and bytes. A computed string or document may have any size.
fn is_known_small(planner: &Planner<'_>, side: &Physical) -> bool {
    let widths = side.layout.iter().map(|id| {
        let facts = &planner.columns.facts[*id];
        let statistics = (facts.table != 0).then(|| planner.statistics(facts.table)).flatten();
        let measured = statistics.and_then(|table| Some(table.column(facts.attribute)?.width));
        measured.or(cost::is_narrow(facts.ty).then(|| f64::from(cost::type_width(facts.ty))))
    });
    let rows = side.plan.estimate.rows;
    rows <= LAZY_RIGHT_ROWS_MAX
        && widths.sum::<Option<f64>>().is_some_and(|width| rows * width <= SMALL_SIDE_BYTES)
}

impl Pair {
    /// If a hash join should hash its left side, because that is the smaller one, returns the kind
    /// and the mode of the join with exchanged sides.
    pub(super) fn swapped(
        &self,
        planner: &Planner<'_>,
        right: &Physical,
    ) -> Option<(JoinKind, HashJoinMode)> {
        let is_right_small = || is_known_small(planner, right);
        let (left, right) = (self.left.plan.estimate, right.plan.estimate);
        let unread_share = self.left_goal.map_or(0.0, |goal| 1.0 - goal / left.rows);
        let unread_cost = (left.total_cost - left.startup_cost) * unread_share;
        // The cost may be overestimated, so it does not justify a hash table of any size.
        if unread_cost > right.total_cost * HASHING_COST_FACTOR && is_right_small() {
            return None;
        }
        let (left_rows, right_rows) = (left.rows, right.rows);
        let is_large = right_rows >= SWAPPED_FROM_ROWS.get() as f64
            && right_rows > left_rows * 2.0
            && (self.left_goal.is_none() || right_rows > left_rows * 10.0);
        // With a further condition, a semi- or anti-join could not stop at a row's first match.
        let has_only_keys = self.residual.is_empty();
        let (is_better, kind, mode) = match self.kind {
            JoinKind::Inner => {
                let is_better = is_large || has_only_keys && right_rows > left_rows * 1.5;
                (is_better, JoinKind::Inner, HashJoinMode::Plain)
            }
            JoinKind::Left => (is_large, JoinKind::Right, HashJoinMode::Plain),
            JoinKind::Right => (is_large, JoinKind::Left, HashJoinMode::Plain),
            JoinKind::Semi => (is_large && has_only_keys, JoinKind::Right, HashJoinMode::RightSemi),
            JoinKind::Anti => (is_large && has_only_keys, JoinKind::Right, HashJoinMode::RightAnti),
            JoinKind::Full => (is_large, JoinKind::Full, HashJoinMode::Plain),
            JoinKind::NullAwareAnti => return None,
        };
        is_better.then_some((kind, mode))
    }

    /// An inner hash join tests its further conditions once for probing rows that are alike in them.
    /// Returns whether the right side should probe, if that decides the cost of the join.
    pub(super) fn probes_with_repeats(
        &self,
        planner: &Planner<'_>,
        right: &Physical,
    ) -> Option<bool> {
        if self.kind != JoinKind::Inner || self.residual.is_empty() || self.left_goal.is_some() {
            return None;
        }
        let rows = [&self.left, right].map(|side| side.plan.estimate.rows);
        let estimator = planner.estimator(rows[0].max(rows[1]));
        let keys = estimator.groups(self.keys.iter().map(|key| &key.0));
        let keys = keys.max(estimator.groups(self.keys.iter().map(|key| &key.1)));
        let used = Need::default().with(&self.on).columns;
        let tested = |side: &Physical, other_rows: f64| {
            let own = used.iter().filter(|id| side.layout.contains(id));
            let own: Vec<Expr> = own.map(|id| planner.columns.column(*id)).collect();
            planner.estimator(side.plan.estimate.rows).groups(own.iter()) * other_rows / keys
        };
        let (by_left, by_right) = (tested(&self.left, rows[1]), tested(right, rows[0]));
        let is_decisive = rows[0].min(rows[1]) >= keys * REPEATED_KEY_ROWS
            && by_left.max(by_right) > (by_left.min(by_right) + rows[0] + rows[1]) * REPEATS_GAIN;
        is_decisive.then_some(by_right < by_left)
    }
}
