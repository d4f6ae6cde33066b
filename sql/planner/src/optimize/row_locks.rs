//! Plans a locking clause, and its [`Recheck`] if the statement locks at its fetches.
//!
//! The recheck is the clause's input for one combination of rows:
//!
//! | part of the input | in the recheck |
//! | --- | --- |
//! | a locked table | the version of its row that the executor chooses |
//! | the other side of an inner or outer join | the values that it had in the first result, which carries them |
//! | a LATERAL side that reads no table | is computed again |
//! | a subquery, or the right side of a semi-join or anti-join | runs again |
//! | such a right side that is volatile or locks rows, or a plain LATERAL subquery over a table | keeps its first result |
//!
//! A part that keeps its first result is valid only while the columns that it reads are unchanged. Those are
//! the [fixed columns](RecheckSource::fixed) of the locked tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::Relation;
use types::{SqlError, SqlResult, sqlstate};

use super::join_order::free_columns;
use super::physical::{Need, Physical, Planner};
use crate::expression::Expr;
use crate::logical::{ColumnId, Join, Logical, Table};
use crate::plan::{
    CarriedSide, JoinKind, LockStrength, LockTarget, LockWait, Operator, Recheck, RecheckSource,
};
use crate::{tree, walk};

/// A recheck plans its subqueries again, with their own rechecks. Deeper ones get none.
const RECHECK_DEPTH_MAX: u8 = 3;
/// A recheck is planned for this many runs, so that it keeps the hash table of a semi-join.
const RECHECK_RUNS: f64 = 100.0;

pub(super) fn plan_lock(
    planner: &mut Planner<'_>,
    input: Logical,
    tables: Vec<(Arc<Relation>, ColumnId, LockStrength, LockWait)>,
    need: &Need,
) -> SqlResult<Physical> {
    let keys = Vec::from_iter(tables.iter().map(|table| table.1));
    let mut inner = need.clone();
    inner.columns.extend(&keys);
    let mut copy = None;
    if planner.columns.effects.locks_at_fetch && planner.recheck_depth < RECHECK_DEPTH_MAX {
        copy = RecheckInput::of(planner, input.clone(), &keys, &inner.columns);
    }
    inner.columns.extend(copy.iter().flat_map(|copy| &copy.carried).flat_map(|side| &side.1));
    inner.columns.sort_unstable();
    inner.columns.dedup();
    let mut input = planner.plan(input, &inner)?;
    let mut recheck = None;
    if let Some(copy) = copy {
        // A plan may return further columns, which the recheck need not have.
        let columns = Vec::from_iter(input.layout.iter().copied().filter(|id| inner.has(*id)));
        input = planner.project_to(input, &columns)?;
        recheck = Some(Box::new(copy.plan(planner, &columns)?));
    }
    let target = |(relation, key, strength, wait)| {
        Ok(LockTarget { relation, key_column: position(&input.layout, key)?, strength, wait })
    };
    let tables = tables.into_iter().map(target).collect::<SqlResult<_>>()?;
    let mut estimate = input.plan.estimate;
    estimate.total_cost += estimate.rows * planner.settings.cpu_row;
    let (layout, order) = (input.layout, input.order);
    let (input, is_limited) = (Box::new(input.plan), need.limit.is_some());
    let operator = Operator::LockRows { input, tables, is_limited, recheck };
    Ok(planner.physical(operator, layout, estimate, order))
}

fn position(layout: &[ColumnId], id: ColumnId) -> SqlResult<usize> {
    layout.iter().position(|other| *other == id).ok_or_else(|| {
        SqlError::new(sqlstate::INTERNAL_ERROR, "a column of a locking clause is not available")
    })
}

/// The input of a locking clause, with working tables in place of its tables.
struct RecheckInput {
    tree: Logical,
    /// For each column that holds a locked row's key, the position of its table in the clause.
    targets: BTreeMap<ColumnId, usize>,
    sources: Vec<RecheckSource>,
    /// The working table and the columns of each side that is not locked.
    carried: Vec<(usize, Vec<ColumnId>)>,
    /// The columns of enclosing queries, which a recheck does not change.
    outer: Vec<ColumnId>,
    /// The columns read by the parts that keep their first result.
    fixed: BTreeSet<ColumnId>,
    /// For each computed column, the columns that it is computed from.
    origins: BTreeMap<ColumnId, Vec<ColumnId>>,
    /// The ids of each source's columns.
    source_columns: Vec<Vec<ColumnId>>,
}

impl RecheckInput {
    /// `keys` are the row keys of the locked tables. Returns `None` if the input cannot be rechecked.
    fn of(
        planner: &mut Planner<'_>,
        mut tree: Logical,
        keys: &[ColumnId],
        needed: &[ColumnId],
    ) -> Option<RecheckInput> {
        let targets = keys.iter().copied().zip(0..).collect();
        let mut this = RecheckInput {
            tree: Logical::one_row(),
            targets,
            sources: Vec::new(),
            carried: Vec::new(),
            outer: Vec::new(),
            fixed: BTreeSet::new(),
            origins: BTreeMap::new(),
            source_columns: Vec::new(),
        };
        free_columns(&mut tree, &mut this.outer);
        this.replace(planner, &mut tree, needed.to_vec())?;
        this.find_fixed_columns();
        let has_source = |target| this.sources.iter().any(|source| source.target == target);
        (0..keys.len()).all(has_source).then_some(RecheckInput { tree, ..this })
    }

    fn find_fixed_columns(&mut self) {
        let mut pending = Vec::from_iter(self.fixed.iter().copied());
        while let Some(id) = pending.pop() {
            let origins = self.origins.get(&id).into_iter().flatten();
            pending.extend(origins.filter(|origin| self.fixed.insert(**origin)));
        }
        for (source, ids) in self.sources.iter_mut().zip(&self.source_columns) {
            let columns = source.columns.iter().zip(ids).filter(|(_, id)| self.fixed.contains(id));
            source.fixed = columns.map(|(column, _)| *column).collect();
        }
    }

    /// Records the origins of the columns of `node`, for which [`is_one_row`] holds.
    fn note_computed(&mut self, node: &mut Logical) {
        let (mut free, mut made, mut node) = (Vec::new(), Vec::new(), node);
        free_columns(node, &mut free);
        while let Logical::Project { .. } | Logical::Filter { .. } = node {
            if let Logical::Project { items, .. } = node {
                made.extend(items.iter().map(|(id, _)| *id));
            }
            node = node.inputs_mut().remove(0);
        }
        if let Logical::Values { columns, .. } = node {
            made.extend(&*columns);
        }
        made.into_iter().for_each(|id| self.origins.entry(id).or_default().extend(&free));
    }

    /// Records that the `used` columns of a nullable side depend on the columns that `join` tests.
    fn note_nullable(&mut self, join: &mut Join, mut tested: Vec<ColumnId>, used: &[ColumnId]) {
        free_columns(&mut join.right, &mut tested);
        let is_nullable = |id: &&ColumnId| match join.kind {
            JoinKind::Left => join.right.makes(**id),
            JoinKind::Right => join.left.makes(**id),
            JoinKind::Full => true,
            JoinKind::Inner | JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => false,
        };
        for id in used.iter().filter(is_nullable) {
            self.origins.entry(*id).or_default().extend(&tested);
        }
    }

    fn plan(self, planner: &mut Planner<'_>, layout: &[ColumnId]) -> SqlResult<Recheck> {
        let side = |(working_table, ids): (usize, Vec<ColumnId>)| {
            let columns = ids.iter().map(|id| position(layout, *id)).collect::<SqlResult<_>>()?;
            Ok(CarriedSide { working_table, columns })
        };
        let carried = self.carried.into_iter().map(side).collect::<SqlResult<_>>()?;
        planner.recheck_depth += 1;
        let planned =
            planner.repeating(RECHECK_RUNS, |planner| planner.plan(self.tree, &Need::of(layout)));
        planner.recheck_depth -= 1;
        Ok(Recheck {
            plan: planner.project_to(planned?, layout)?.plan,
            sources: self.sources,
            carried,
        })
    }

    /// Rewrites `node`, which has a locked table. The nodes above it read the columns `used`.
    fn replace(
        &mut self,
        planner: &mut Planner<'_>,
        node: &mut Logical,
        mut used: Vec<ColumnId>,
    ) -> Option<()> {
        limits::check();
        let mut own = Vec::new();
        node.expressions_mut(&mut |value| walk::columns(value, &mut |id| own.push(id)));
        used.extend(&own);
        match node {
            Logical::Table(table) => {
                *node = self.locked_table(planner, table)?;
                Some(())
            }
            Logical::Join(join) => match join.kind {
                JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => {
                    free_columns(&mut join.right, &mut own);
                    used.extend(&own);
                    self.replace(planner, &mut join.left, used)?;
                    if tree::is_volatile(&mut join.right) {
                        self.fixed.extend(own);
                        *node = std::mem::replace(&mut join.left, Logical::one_row());
                    }
                    Some(())
                }
                JoinKind::Inner | JoinKind::Left | JoinKind::Right | JoinKind::Full => {
                    self.note_nullable(join, own, &used);
                    self.replace_sides(planner, join, used)
                }
            },
            Logical::Project { input, items } => {
                for (output, value) in items.iter() {
                    let origins = self.origins.entry(*output).or_default();
                    walk::columns(value, &mut |id| origins.push(id));
                    if let Expr::Column { index, .. } = value {
                        self.follow(*output, *index);
                    }
                }
                self.replace(planner, input, used)
            }
            Logical::Filter { input, .. }
            | Logical::Barrier { input }
            | Logical::Sort { input, .. } => self.replace(planner, input, used),
            Logical::SetOperation(operation) => {
                // Pruning expects tables, and only the partition of the row has any input.
                operation.partitions = None;
                let carried = self.carried.len();
                for (input, columns) in &mut operation.inputs {
                    for (to, from) in operation.columns.iter().zip(&*columns) {
                        self.origins.entry(*to).or_default().push(*from);
                        self.follow(*to, *from);
                    }
                    self.replace(planner, input, columns.clone())?;
                }
                // The columns of one branch cannot be carried.
                (self.carried.len() == carried).then_some(())
            }
            Logical::Values { .. }
            | Logical::Function { .. }
            | Logical::Cte { .. }
            | Logical::WorkingTable { .. }
            | Logical::ProjectSet { .. }
            | Logical::Aggregate(_)
            | Logical::Window { .. }
            | Logical::Distinct { .. }
            | Logical::DistinctOn { .. }
            | Logical::Limit(_)
            | Logical::Recursive(_)
            | Logical::Lock { .. } => None,
        }
    }

    fn replace_sides(
        &mut self,
        planner: &mut Planner<'_>,
        join: &mut Join,
        mut used: Vec<ColumnId>,
    ) -> Option<()> {
        let Join { left, right, .. } = join;
        let is_locked =
            [&*left, &*right].map(|side| self.targets.keys().any(|key| side.makes(*key)));
        free_columns(right, &mut used);
        for (side, is_locked) in [left, right].into_iter().zip(is_locked) {
            if is_locked {
                self.replace(planner, side, used.clone())?;
            } else if is_one_row(side) && self.is_lateral(side) {
                self.note_computed(side);
            } else {
                if !self.keeps_its_rows(side) {
                    let mut free = Vec::new();
                    free_columns(side, &mut free);
                    self.fixed.extend(free);
                }
                *side = self.carried_side(planner, side, used.clone());
            }
        }
        Some(())
    }

    fn is_lateral(&self, side: &mut Logical) -> bool {
        let mut free = Vec::new();
        free_columns(side, &mut free);
        free.iter().any(|id| !self.outer.contains(id))
    }

    /// Whether PostgreSQL would use the old row of `side`. It merges a plain LATERAL subquery into the query
    /// instead, and so computes its expressions again.
    fn keeps_its_rows(&self, side: &mut Logical) -> bool {
        let mut own = Vec::new();
        side.expressions_mut(&mut |value| walk::columns(value, &mut |id| own.push(id)));
        own.retain(|id| !self.outer.contains(id) && !side.makes(*id));
        match side {
            Logical::Function { .. }
            | Logical::Cte { .. }
            | Logical::WorkingTable { .. }
            | Logical::ProjectSet { .. }
            | Logical::Aggregate(_)
            | Logical::Window { .. }
            | Logical::Distinct { .. }
            | Logical::DistinctOn { .. }
            | Logical::Limit(_)
            | Logical::Recursive(_)
            | Logical::Lock { .. } => true,
            Logical::Project { input, .. }
            | Logical::Filter { input, .. }
            | Logical::Barrier { input }
            | Logical::Sort { input, .. } => own.is_empty() && self.keeps_its_rows(input),
            Logical::Values { .. }
            | Logical::Table(_)
            | Logical::Join(_)
            | Logical::SetOperation(_) => !self.is_lateral(side),
        }
    }

    fn follow(&mut self, output: ColumnId, input: ColumnId) {
        if let Some(&target) = self.targets.get(&output) {
            self.targets.insert(input, target);
        }
    }

    fn locked_table(&mut self, planner: &mut Planner<'_>, table: &mut Table) -> Option<Logical> {
        let target = *self.targets.get(&table.row_key())?;
        let is_dropped = |id: &ColumnId| {
            table.relation.columns.get(id - table.first).is_some_and(|column| column.dropped)
        };
        let ids = Vec::from_iter((table.first..table.end()).filter(|id| !is_dropped(id)));
        let columns = ids.iter().map(|id| table.scan_column(*id)).collect();
        let (id, relation) = (new_working_table(planner), table.relation.clone());
        let fixed = Vec::new();
        self.sources.push(RecheckSource { target, working_table: id, relation, columns, fixed });
        self.source_columns.push(ids.clone());
        Some(Logical::WorkingTable { id, columns: ids }.filtered(std::mem::take(&mut table.filter)))
    }

    fn carried_side(
        &mut self,
        planner: &mut Planner<'_>,
        side: &Logical,
        mut columns: Vec<ColumnId>,
    ) -> Logical {
        columns.sort_unstable();
        columns.dedup();
        columns.retain(|id| side.makes(*id));
        let id = new_working_table(planner);
        self.carried.push((id, columns.clone()));
        Logical::WorkingTable { id, columns }
    }
}

/// Whether `node` computes at most one row from no table.
fn is_one_row(mut node: &Logical) -> bool {
    while let Logical::Project { input, .. } | Logical::Filter { input, .. } = node {
        node = input;
    }
    matches!(node, Logical::Values { rows, .. } if rows.len() == 1)
}

fn new_working_table(planner: &mut Planner<'_>) -> usize {
    let id = planner.columns.working_tables;
    planner.columns.working_tables += 1;
    planner.expect_working_rows(id, 1.0);
    id
}
