//! Rewrites an inner join with a LATERAL subquery as an ordinary join, if only the subquery's
//! filter conditions refer to the left row. The optimizer can then choose either join order.

use super::sublinks::{extract, may_fail_within, uses_any_of, uses_outer};
use crate::logical::{Join, Logical};
use crate::plan::JoinKind;
use crate::tree;

pub fn flatten(node: &mut Logical) {
    for input in node.inputs_mut() {
        flatten(input);
    }
    let Logical::Join(join) = node else { return };
    let Join { kind: JoinKind::Inner, left, right, on } = &mut **join else { return };
    let is_left = |id| left.makes(id);
    if !only_filters(right) || !uses_outer(right, &is_left) || tree::is_volatile(right) {
        return;
    }
    let (mut plain, mut correlation) = (right.clone(), Vec::new());
    extract(&mut plain, &|term| uses_any_of(term, &is_left), &mut correlation);
    if !uses_outer(&mut plain, &is_left) && !may_fail_within(&mut plain) {
        *right = plain;
        on.extend(correlation);
    }
}

/// Whether the tree consists only of table scans, inner joins, filters and projections. Such a tree
/// has no row order that must be kept.
fn only_filters(node: &Logical) -> bool {
    limits::check();
    match node {
        Logical::Table(_) => true,
        Logical::Filter { input, .. } | Logical::Project { input, .. } => only_filters(input),
        Logical::Join(join) => {
            join.kind == JoinKind::Inner && only_filters(&join.left) && only_filters(&join.right)
        }
        // A subquery with any other node is not turned into an ordinary join: it stays LATERAL and
        // runs once per left row.
        _ => false,
    }
}
