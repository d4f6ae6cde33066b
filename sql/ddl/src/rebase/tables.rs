//! Merges two concurrent changes of one table's descriptor.
//!
//! A change is *additive* if it keeps the table's name, columns, storage and constraints. It may add
//! indexes and constraints, drop non-unique indexes, add or remove partitions and referencing
//! tables, and set comments and the table's privileges. Two additive changes commute, unless one
//! changes the partitions and the other changes something that applies to all partitions. The end of
//! a background job commutes with every change.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{Constraint, ConstraintKind, Index, IndexState, Relation};
use types::Oid;

use crate::descriptors::constraint_index;

/// Whether the change from `old` to `new` is additive, or no change at all.
pub fn is_additive(old: &Relation, new: &Relation) -> bool {
    if (old.table_id, old.columns.len()) != (new.table_id, new.columns.len()) {
        return false;
    }
    let is_new_index = |oid: Oid| old.index_by_oid(oid).is_none();
    let known: BTreeSet<Oid> = old.constraints.iter().map(|one| one.oid).collect();
    let is_added = |constraint: &&Constraint| {
        // A child that is created concurrently would not inherit the constraint.
        let is_inherited = constraint.is_inheritable_check() && new.inheritance.had_children;
        !known.contains(&constraint.oid)
            && constraint_index(constraint).is_none_or(is_new_index)
            && !matches!(constraint.kind, ConstraintKind::PrimaryKey { .. })
            && !is_inherited
    };
    let added = new.indexes.iter().filter(|index| is_new_index(index.oid));
    let dropped =
        old.indexes.iter().filter(|one| !one.unique && new.index_by_oid(one.oid).is_none());
    let mut parts: BTreeSet<Oid> = added.chain(dropped).map(|index| index.oid).collect();
    parts.extend(new.constraints.iter().filter(is_added).map(|constraint| constraint.oid));
    fixed_part(old, &parts) == fixed_part(new, &parts)
}

/// The table without the indexes and constraints in `parts`, and without the other fields that
/// [`merge`] combines.
pub(super) fn fixed_part(table: &Relation, parts: &BTreeSet<Oid>) -> Relation {
    let mut table = table.clone();
    table.indexes.retain(|index| !parts.contains(&index.oid));
    table.index_builds.retain(|build| !parts.contains(&build.index));
    table.constraints.retain(|constraint| !parts.contains(&constraint.oid));
    if let Some(link) = &mut table.partition {
        link.indexes.retain(|(own, _)| !parts.contains(own));
        link.inherited.retain(|(own, _)| !parts.contains(own));
    }
    for index in table.indexes.iter_mut().filter(|index| index.state == IndexState::Building) {
        index.state = IndexState::Valid;
    }
    if !table.inheritance.had_children {
        table.constraints.iter_mut().for_each(|constraint| constraint.validated = true);
    }
    table.columns.iter_mut().for_each(|column| column.comment = None);
    (table.referenced_by, table.partitions) = (Vec::new(), Vec::new());
    (table.next_index, table.comment, table.grants) = (0, None, None);
    table
}

/// Returns `own`, with the indexes and constraints that are valid in `theirs` but not in `base`
/// marked as valid.
fn with_finished_jobs(base: &Relation, own: &Relation, theirs: &Relation) -> Relation {
    let mut own = own.clone();
    let is_valid = |index: &Index| index.state == IndexState::Valid;
    for index in own.indexes.iter_mut().filter(|index| index.state == IndexState::Building) {
        if theirs.index_by_oid(index.oid).is_some_and(is_valid) {
            index.state = IndexState::Valid;
        }
    }
    for constraint in own.constraints.iter_mut().filter(|constraint| !constraint.validated) {
        let oid = constraint.oid;
        let is_valid_in =
            |table: &Relation| table.constraints.iter().any(|one| one.oid == oid && one.validated);
        constraint.validated = is_valid_in(theirs) && !is_valid_in(base);
    }
    own
}

pub(super) fn has_only_finished_jobs(base: &Relation, theirs: &Relation) -> bool {
    with_finished_jobs(base, base, theirs) == *theirs
}

/// Returns the table with the changes that `own` and `theirs` have made to `base`, or `None` if they
/// do not commute. The caller checks the bounds of new partitions.
pub(super) fn merge(base: &Relation, own: &Relation, theirs: &Relation) -> Option<Relation> {
    let misses_partitions = |one: &Relation, other: &Relation| {
        one.partitions != base.partitions
            && (&other.indexes, &other.constraints, &other.referenced_by)
                != (&base.indexes, &base.constraints, &base.referenced_by)
    };
    // A validation covers neither rewritten rows nor those of a new child.
    let has_other_rows = own.table_id != base.table_id || own.inheritance.had_children;
    if misses_partitions(own, theirs)
        || misses_partitions(theirs, own)
        || has_other_rows && theirs.constraints != base.constraints
    {
        return None;
    }
    if has_only_finished_jobs(base, theirs) {
        return Some(with_finished_jobs(base, own, theirs));
    }
    if !is_additive(base, own) || !is_additive(base, theirs) {
        return None;
    }
    let all = [base, own, theirs];
    let mut table = Relation {
        columns: merge_lists(all.map(|one| &one.columns), |column| column.number)?,
        indexes: merge_lists(all.map(|one| &one.indexes), |index| index.oid)?,
        index_builds: merge_lists(all.map(|one| &one.index_builds), |build| build.index)?,
        constraints: merge_lists(all.map(|one| &one.constraints), |constraint| constraint.oid)?,
        referenced_by: merge_lists(all.map(|one| &one.referenced_by), |oid| *oid)?,
        partitions: merge_lists(all.map(|one| &one.partitions), |oid| *oid)?,
        comment: merge_values(all.map(|one| &one.comment))?.clone(),
        grants: merge_values(all.map(|one| &one.grants))?.clone(),
        next_index: own.next_index.max(theirs.next_index),
        ..theirs.clone()
    };
    if let Some(link) = &mut table.partition {
        let links = [base.partition.as_ref()?, own.partition.as_ref()?, theirs.partition.as_ref()?];
        link.indexes = merge_lists(links.map(|one| &one.indexes), |pair| *pair)?;
        link.inherited = merge_lists(links.map(|one| &one.inherited), |pair| *pair)?;
    }
    let is_consistent = are_distinct(table.indexes.iter().map(|index| index.number))
        && are_distinct(table.indexes.iter().map(|index| &index.name))
        && are_distinct(table.constraints.iter().map(|constraint| &constraint.name));
    is_consistent.then_some(table)
}

/// The value of the side that has changed it; `None` if both have.
fn merge_values<T: PartialEq>([base, own, theirs]: [T; 3]) -> Option<T> {
    if own == base { Some(theirs) } else { (theirs == base).then_some(own) }
}

/// Merges the items that have the same `key`. The own new items come last.
fn merge_lists<T: Clone + PartialEq, K: Ord>(
    lists: [&Vec<T>; 3],
    key: impl Fn(&T) -> K,
) -> Option<Vec<T>> {
    let mut versions = BTreeMap::<K, [Option<&T>; 3]>::new();
    for (side, list) in lists.into_iter().enumerate() {
        for item in list {
            versions.entry(key(item)).or_default()[side] = Some(item);
        }
    }
    let mut merged = Vec::new();
    for item in lists.into_iter().rev().flatten() {
        if let Some(versions) = versions.remove(&key(item)) {
            merged.extend(merge_values(versions)?.cloned());
        }
    }
    Some(merged)
}

fn are_distinct<T: Ord>(mut values: impl Iterator<Item = T>) -> bool {
    let mut seen = BTreeSet::new();
    values.all(|value| seen.insert(value))
}
