//! Rewrites a join with a LATERAL subquery as an ordinary join, if only the subquery's filter
//! conditions refer to the left row. In an inner join, its select list may do so too. The optimizer
//! can then choose any order and algorithm.

use super::join_keys::key_of;
use super::postpone;
use super::sublinks::{extract, may_fail_within, uses_any_of, uses_outer};
use crate::logical::{Join, Logical};
use crate::plan::JoinKind;
use crate::{tree, walk};

pub fn flatten(node: &mut Logical) {
    for input in node.inputs_mut() {
        flatten(input);
    }
    let Logical::Join(join) = node else { return };
    let Join { kind: kind @ (JoinKind::Inner | JoinKind::Left), left, right, on } = &mut **join
    else {
        return;
    };
    let is_left = |id| left.makes(id);
    if !only_filters(right) || !uses_outer(right, &is_left) || tree::is_volatile(right) {
        return;
    }
    let (mut plain, mut correlation) = (right.clone(), Vec::new());
    extract(&mut plain, &|term| uses_any_of(term, &is_left), &mut correlation);
    let (is_outer, mut lifted) = (*kind == JoinKind::Left, Vec::new());
    if !is_outer && uses_outer(&mut plain, &is_left) {
        while let Logical::Project { input, items } = plain {
            lifted.push(items);
            plain = *input;
        }
    }
    if uses_outer(&mut plain, &is_left) {
        return;
    }
    if is_outer || may_fail_within(&mut plain) {
        // Only plain keys can search an index through the projections that may stay in the
        // subquery. The others are computed above the join, for the matching rows.
        let mut rest = plain.clone();
        postpone::remove_postponed(&mut rest, is_outer);
        if may_fail_within(&mut rest) || correlation.iter().any(|on| key_of(on, &plain).is_none()) {
            return;
        }
    }
    *right = plain;
    on.iter_mut().for_each(|term| postpone::inline(term, &lifted));
    on.extend(correlation);
    for items in lifted.into_iter().rev() {
        *node = std::mem::replace(node, Logical::one_row()).projected(items);
    }
}

/// Whether the tree consists only of table scans, inner joins, filters and projections. Such a tree
/// has no row order that must be kept.
fn only_filters(node: &Logical) -> bool {
    limits::check();
    match node {
        Logical::Table(_) => true,
        Logical::Filter { input, .. } => only_filters(input),
        Logical::Project { input, items } => {
            !items.iter().any(|item| walk::has_correlated_subplan(&item.1)) && only_filters(input)
        }
        Logical::Join(join) => {
            join.kind == JoinKind::Inner && only_filters(&join.left) && only_filters(&join.right)
        }
        // A subquery with any other node is not turned into an ordinary join: it stays LATERAL and
        // runs once per left row.
        _ => false,
    }
}
