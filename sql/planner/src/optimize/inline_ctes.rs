//! Inlines WITH queries that are referenced only once, and drops those that are never referenced.

use crate::expression::Expr;
use crate::logical::{Bound, BoundCte, Columns, Logical};
use crate::tree;

/// Inlines the WITH queries that are referenced only once, unless they are MATERIALIZED or
/// volatile, and drops those that are never referenced. A query that modifies data is always kept.
/// An inlined or dropped query is replaced by an empty, unnamed entry, so that the ids of the
/// others do not change.
pub fn inline_ctes(root: &mut Bound, columns: &mut Columns) {
    let Columns { ctes, subqueries, facts, .. } = columns;
    if ctes.is_empty() {
        return;
    }
    // The number of references to each WITH query. A WITH query can refer only to WITH queries with
    // lower ids. The loop below visits them by descending id, so each count is final when the loop
    // reaches it.
    let mut reads = vec![0_usize; ctes.len()];
    let count = |node: &Logical, reads: &mut [usize]| {
        if let Logical::Cte { id, .. } = node {
            reads[*id] += 1;
        }
    };
    tree::each_statement_node(root, subqueries, &mut |node| count(node, &mut reads));
    let mut inlined: Vec<Option<Bound>> = ctes.iter().map(|_| None).collect();
    for (id, cte) in ctes.iter_mut().enumerate().rev() {
        if reads[id] == 0 && !cte.modifies {
            take(cte);
            continue;
        }
        tree::each_statement_node(&mut cte.bound, subqueries, &mut |node| count(node, &mut reads));
        if reads[id] == 1
            && !cte.modifies
            && !cte.materialized
            && !tree::is_volatile(cte.bound.input_mut())
        {
            inlined[id] = Some(take(cte));
        }
    }
    let mut replace = |node: &mut Logical| {
        while let Logical::Cte { id, columns } = node
            && let Some(Bound::Query { input, outputs }) = inlined[*id].take()
        {
            let values = outputs
                .iter()
                .map(|output| Expr::Column { index: output.id, ty: facts[output.id].ty });
            let items = columns.iter().copied().zip(values).collect();
            *node = input.projected(items);
        }
    };
    for bound in ctes.iter_mut().map(|cte| &mut cte.bound).chain([root]) {
        tree::each_statement_node(bound, subqueries, &mut replace);
    }
}

fn take(cte: &mut BoundCte) -> Bound {
    cte.name.clear();
    let input = Logical::Values { rows: Vec::new(), columns: Vec::new() };
    std::mem::replace(&mut cte.bound, Bound::Query { input, outputs: Vec::new() })
}
