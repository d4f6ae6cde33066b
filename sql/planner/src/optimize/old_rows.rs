//! Finds the locking WITH queries that must be read before their statement writes.
//!
//! A locking clause skips the rows that its statement has already changed. So in
//! `WITH old AS (SELECT … FOR UPDATE), new AS (UPDATE …) SELECT … FROM old JOIN new …`, PostgreSQL
//! returns all rows, one row or none, depending on which side of the join it reads first. Here the result
//! is always that of reading `old` first. A correlated subquery counts as a join.

use std::collections::BTreeMap;

use crate::expression::{Expr, SubPlanKind};
use crate::logical::{Bound, Columns, Logical, Subquery};
use crate::{tree, walk};

/// For the id of each locking WITH query, how many of its chunks are read.
type Chunks = BTreeMap<usize, usize>;

fn add(all: &mut Chunks, more: &Chunks) {
    for (id, chunks) in more {
        let known = all.entry(*id).or_default();
        *known = (*known).max(*chunks);
    }
}

/// What reading a tree involves.
#[derive(Clone, Default)]
struct Reads {
    locking: Chunks,
    has_lock: bool,
    /// Whether it reads a data-modifying WITH query.
    writes: bool,
}

struct Search<'a> {
    subqueries: &'a mut [Option<Subquery>],
    /// By the id of the WITH query.
    ctes: Vec<Reads>,
    found: Chunks,
}

/// The locking WITH queries that are joined with a data-modifying one.
pub(super) fn joined_with_writes(root: &mut Bound, columns: &mut Columns) -> Chunks {
    let Columns { ctes, subqueries, effects, .. } = columns;
    if !effects.is_volatile || !ctes.iter().any(|cte| cte.modifies) {
        return Chunks::new();
    }
    let mut search = Search { subqueries, ctes: Vec::new(), found: Chunks::new() };
    let has_several_writers = ctes.iter().filter(|cte| cte.modifies).count() > 1;
    for (id, cte) in ctes.iter_mut().enumerate() {
        let mut reads = search.visit(cte.bound.input_mut());
        // Another writer may run first, as when one query archives the rows that the other deletes.
        if cte.modifies && has_several_writers {
            add(&mut search.found, &reads.locking);
        }
        if cte.modifies || reads.writes {
            reads = Reads { writes: true, ..Reads::default() };
        } else if std::mem::take(&mut reads.has_lock) {
            reads.locking.insert(id, usize::MAX);
        }
        search.ctes.push(reads);
    }
    search.visit(root.input_mut());
    search.found
}

impl Search<'_> {
    fn visit(&mut self, node: &mut Logical) -> Reads {
        limits::check();
        if let Logical::Cte { id, .. } = node {
            return self.ctes.get(*id).cloned().unwrap_or_default();
        }
        let is_join = !matches!(node, Logical::SetOperation(_) | Logical::Recursive(_));
        let mut sides: Vec<Reads> =
            node.inputs_mut().into_iter().map(|input| self.visit(input)).collect();
        let (mut joined, mut others) = (Vec::new(), Vec::new());
        node.expressions_mut(&mut |expr| {
            let ids = if walk::any(expr, &acts_as_join) { &mut joined } else { &mut others };
            tree::subquery_ids(expr, ids);
        });
        sides.extend(joined.into_iter().map(|id| self.visit_subquery(id)));
        let writers = sides.iter().filter(|side| side.writes).count();
        for side in sides.iter().filter(|side| is_join && writers > usize::from(side.writes)) {
            add(&mut self.found, &side.locking);
        }
        sides.extend(others.into_iter().map(|id| self.visit_subquery(id)));
        let mut all = Reads { has_lock: matches!(node, Logical::Lock { .. }), ..Reads::default() };
        for side in sides {
            add(&mut all.locking, &side.locking);
            (all.has_lock, all.writes) = (all.has_lock || side.has_lock, all.writes || side.writes);
        }
        // The rows beyond a reader's LIMIT must stay unlocked. The first chunk has one row.
        if matches!(node, Logical::Limit(limit) if limit.limit.is_some()) {
            all.locking.values_mut().for_each(|chunks| *chunks = 1);
        }
        all
    }

    fn visit_subquery(&mut self, id: usize) -> Reads {
        let Some(mut subquery) = self.subqueries[id].take() else { return Reads::default() };
        let reads = self.visit(&mut subquery.input);
        self.subqueries[id] = Some(subquery);
        reads
    }
}

/// Whether this is a subquery whose rows are matched with those of the outer query.
fn acts_as_join(part: &Expr) -> bool {
    matches!(part, Expr::SubPlan(plan)
        if !plan.parameters.is_empty() || matches!(plan.kind, SubPlanKind::Quantified { .. }))
}
