//! Applies a transaction's uncommitted schema changes to a newer catalog.
//!
//! | a descriptor was changed by | result |
//! | --- | --- |
//! | one side | that side's version |
//! | both, and it is a table whose two changes commute (see `tables`) | both changes |
//! | both, otherwise | a conflict |
//!
//! A conflict between two different descriptors, such as a DROP against a new dependent, is left to
//! the checks of the commit. So is a conflict with the transaction's rows; see [`RowRules`].

mod row_rules;
mod tables;

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::own_changes::{self, OwnChange};
use catalog::{Catalog, Descriptor, Relation, UserTypeKind};
use types::Oid;

use crate::partition::bounds;

pub use row_rules::RowRules;
pub use tables::is_additive;

/// The object that both sides have changed, or whose name both have taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conflict(pub Oid);

/// The relation of `descriptor`, if it is of a kind whose changes can be merged.
pub fn table_of(descriptor: Option<&Descriptor>) -> Option<&Relation> {
    let Descriptor::Relation(table) = descriptor? else { return None };
    catalog::is_stored(table.kind).then_some(&**table)
}

/// Returns the committed catalog `now`, with the own changes of a transaction's catalog `own`.
pub fn rebase(own: &Catalog, now: &Arc<Catalog>) -> Result<Catalog, Conflict> {
    let changed = own_changes::changed_by_others(own, now);
    let (mut merged, mut taken_names, mut parents) = (Vec::new(), BTreeSet::new(), Vec::new());
    for oid in changed.iter().copied() {
        let theirs = now.descriptor(oid);
        let Some(change) = own_changes::get(own, oid) else {
            taken_names.extend(theirs.iter().flat_map(Descriptor::name_keys));
            continue;
        };
        if change.has_foreign_access {
            return Err(Conflict(oid));
        }
        if change.before.as_deref() == theirs.as_ref() {
            continue;
        }
        let versions = table_of(change.before.as_deref()).zip(table_of(theirs.as_ref()));
        let (base, their_table) = versions.ok_or(Conflict(oid))?;
        let after = match table_of(change.after.as_ref()) {
            Some(own) => Some(tables::merge(base, own, their_table).ok_or(Conflict(oid))?),
            None if tables::has_only_finished_jobs(base, their_table) => None,
            None => return Err(Conflict(oid)),
        };
        if base.partitions != their_table.partitions {
            parents.push((oid, BTreeSet::from_iter(base.partitions.iter().copied())));
        }
        let after = after.map(|table| Descriptor::Relation(Box::new(table)));
        let before = theirs.map(Arc::new);
        merged.push((oid, OwnChange { before, after, has_foreign_access: false }));
    }
    for (oid, change) in own_changes::all(own) {
        if change.after.iter().flat_map(Descriptor::name_keys).any(|key| taken_names.contains(&key))
        {
            return Err(Conflict(oid));
        }
    }
    let catalog = own_changes::move_to(own, now, &changed, merged);
    match parents.iter().find(|(oid, known)| !bounds::fit_together(&catalog, *oid, known)) {
        Some((oid, _)) => Err(Conflict(*oid)),
        None => Ok(catalog),
    }
}

/// Whether an object that was defined against `old` is also valid against `new`. Such a change need
/// not conflict with the creation of dependents.
pub(crate) fn keeps_dependents(old: &Descriptor, new: &Descriptor) -> bool {
    if let Some((old, new)) = table_of(Some(old)).zip(table_of(Some(new))) {
        // A statement that writes a table unchanged does so in order to conflict.
        old != new
            && is_additive(old, new)
            && old.indexes.iter().all(|index| new.index_by_oid(index.oid).is_some())
    } else if let (Descriptor::Routine(old), Descriptor::Routine(new)) = (old, new) {
        (old.schema, &old.name, old.volatility) == (new.schema, &new.name, new.volatility)
    } else if let (Descriptor::Schema(old), Descriptor::Schema(new)) = (old, new) {
        old.name == new.name
    } else if let (Descriptor::Type(old), Descriptor::Type(new)) = (old, new)
        && let (UserTypeKind::Enum(before), UserTypeKind::Enum(after)) = (&old.kind, &new.kind)
    {
        let mut later = after.iter();
        (old.schema, &old.name) == (new.schema, &new.name)
            && before.iter().all(|label| later.any(|kept| kept == label))
    } else {
        false
    }
}
