//! Remembers which descriptors the last refreshes changed, so that two recent snapshots can be
//! compared without visiting the other descriptors.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::threshold::Threshold;
use types::Oid;

use super::Catalog;

const REFRESHES_MAX: Threshold = Threshold::new(64, 1..=4);

/// The descriptors that each refresh changed, oldest first. The address of an entry identifies the
/// snapshot that it led to.
#[derive(Clone, Default)]
pub(super) struct Refreshes(Arc<[Arc<BTreeSet<Oid>>]>);

impl Refreshes {
    fn followed_by(&self, changed: BTreeSet<Oid>) -> Refreshes {
        if changed.is_empty() {
            return self.clone();
        }
        let kept = &self.0[(self.0.len() + 1).saturating_sub(REFRESHES_MAX.get())..];
        Refreshes(kept.iter().cloned().chain([Arc::new(changed)]).collect())
    }

    /// What either has changed since the last snapshot that both were made from.
    fn difference<'r>(&'r self, other: &'r Refreshes) -> Option<impl Iterator<Item = Oid> + 'r> {
        let (own, others) = other.0.iter().enumerate().rev().find_map(|(place, entry)| {
            Some((self.0.iter().rposition(|own| Arc::ptr_eq(own, entry))?, place))
        })?;
        let later = self.0[own + 1..].iter().chain(&other.0[others + 1..]);
        Some(later.flat_map(|entry| entry.iter().copied()))
    }
}

/// How a catalog was made from stored rows. It is empty in a catalog that was made otherwise.
#[derive(Clone, Default)]
pub(super) struct History {
    own: Refreshes,
    /// The changes of roles and databases.
    pub shared: Refreshes,
}

impl History {
    /// The history of a catalog that was loaded in full.
    pub fn start() -> History {
        let start = || Refreshes(Arc::new([Arc::default()]));
        History { own: start(), shared: start() }
    }

    pub fn followed_by(&self, own: BTreeSet<Oid>, shared: BTreeSet<Oid>) -> History {
        History { own: self.own.followed_by(own), shared: self.shared.followed_by(shared) }
    }

    /// This history, or `other` if this one is empty.
    pub fn or<'h>(&'h self, other: &'h History) -> &'h History {
        if self.own.0.is_empty() { other } else { self }
    }

    /// The descriptors in which the two catalogs may differ. `None` if that is not known.
    pub fn difference(&self, other: &History) -> Option<BTreeSet<Oid>> {
        Some(
            self.own
                .difference(&other.own)?
                .chain(self.shared.difference(&other.shared)?)
                .collect(),
        )
    }
}

impl Catalog {
    /// The descriptors that may have been created, changed or dropped between `earlier` and this
    /// catalog.
    pub fn changed_since(&self, earlier: &Catalog) -> BTreeSet<Oid> {
        self.changed_since_history(earlier, &earlier.history)
    }

    /// As [`Catalog::changed_since`], for the committed catalog that `copy` was made from. It may
    /// leave out what only the copy has changed.
    pub(crate) fn changed_since_base_of(&self, copy: &Catalog) -> BTreeSet<Oid> {
        self.changed_since_history(copy, copy.history.or(&copy.base_history))
    }

    fn changed_since_history(&self, earlier: &Catalog, history: &History) -> BTreeSet<Oid> {
        self.history.difference(history).unwrap_or_else(|| {
            let dropped = earlier.own_changes.keys().copied();
            self.all_oids().chain(earlier.all_oids()).chain(dropped).collect()
        })
    }
}
