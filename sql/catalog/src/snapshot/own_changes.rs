//! The uncommitted changes in a transaction's catalog, and how they move to a newer catalog.
//!
//! The changes are part of the catalog, so a savepoint restores them with it. Those of temporary
//! objects are not listed, because no other session can conflict with them.

use std::collections::BTreeSet;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use types::Oid;

use super::{Catalog, DescriptorChange};
use crate::descriptor::Descriptor;
use crate::present_access::PresentAccess;

pub(super) type OwnChanges = RedBlackTreeMapSync<Oid, Arc<OwnChange>>;

/// What all statements of a transaction have done to one descriptor.
#[derive(Clone)]
pub struct OwnChange {
    /// The committed version that the transaction has changed; `None` if it created the object.
    pub before: Option<Arc<Descriptor>>,
    /// The version to commit; `None` if the transaction dropped the object.
    pub after: Option<Descriptor>,
    /// Whether `after` also differs from `before` by another transaction's change of privileges,
    /// which arrived between two statements. Such a change cannot be merged.
    pub has_foreign_access: bool,
}

pub fn all(catalog: &Catalog) -> impl Iterator<Item = (Oid, &OwnChange)> {
    catalog.own_changes.iter().map(|(oid, change)| (*oid, &**change))
}

pub fn exist(catalog: &Catalog) -> bool {
    !catalog.own_changes.is_empty()
}

pub fn get(catalog: &Catalog, oid: Oid) -> Option<&OwnChange> {
    catalog.own_changes.get(&oid).map(|change| &**change)
}

/// Records in `new` that `changes` have made it from `old`.
pub(crate) fn record(old: &Catalog, new: &mut Catalog, changes: &[DescriptorChange]) {
    for oid in changes.iter().map(DescriptorChange::oid) {
        if old.is_temporary(oid) || new.is_temporary(oid) {
            continue;
        }
        let (seen, after) = (old.descriptor(oid), new.descriptor(oid));
        let change = match get(old, oid) {
            None => OwnChange { before: seen.map(Arc::new), after, has_foreign_access: false },
            Some(earlier) => OwnChange {
                before: earlier.before.clone(),
                after,
                has_foreign_access: earlier.has_foreign_access || earlier.after != seen,
            },
        };
        new.own_changes.insert_mut(oid, Arc::new(change));
    }
}

/// The permanent objects that other transactions may have changed between the snapshot of a
/// transaction's catalog `own` and the committed catalog `now`.
pub fn changed_by_others(own: &Catalog, now: &Catalog) -> BTreeSet<Oid> {
    let mut changed = now.changed_since_base_of(own);
    // The privileges in `own` may be from a catalog that is later than `now`.
    changed.extend(now.changed_since(own.committed()));
    changed.retain(|oid| !own.is_temporary(*oid));
    changed
}

/// Returns `now` with the own changes and the temporary objects of `own`. `changed` is the result of
/// [`changed_by_others`], and `merged` replaces some of the own changes. The cost depends only on
/// the size of `changed`.
pub fn move_to(
    own: &Catalog,
    now: &Arc<Catalog>,
    changed: &BTreeSet<Oid>,
    merged: Vec<(Oid, OwnChange)>,
) -> Catalog {
    let mut catalog = own.with_changes(&[]);
    for (oid, change) in merged {
        catalog.own_changes.insert_mut(oid, Arc::new(change));
    }
    // Remove all before adding any, because a name may have moved from one object to another.
    let mut added = Vec::new();
    for oid in changed.iter().copied() {
        let wanted =
            get(&catalog, oid).map_or_else(|| now.descriptor(oid), |one| one.after.clone());
        if wanted != own.descriptor(oid) {
            catalog.remove(oid);
            added.extend(wanted);
        }
    }
    added.into_iter().for_each(|descriptor| catalog.link(descriptor));
    (catalog.version, catalog.base_history) = (now.version, now.history.clone());
    (catalog.gaps, catalog.present_access) = (Arc::clone(&now.gaps), PresentAccess::of(now));
    catalog
}
