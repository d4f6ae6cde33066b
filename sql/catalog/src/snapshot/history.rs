//! Remembers which descriptors the last refreshes changed, so that two recent snapshots can be
//! compared without visiting the other descriptors.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::threshold::Threshold;
use types::Oid;

use super::Catalog;

const REFRESHES_MAX: Threshold = Threshold::new(64, 1..=4);

/// The descriptors that each refresh changed, oldest first. The address of the last entry
/// identifies the snapshot. A catalog that was not made by a refresh has no entries.
#[derive(Clone, Default)]
pub(super) struct History(Arc<[Arc<BTreeSet<Oid>>]>);

impl History {
    pub fn followed_by(&self, changed: BTreeSet<Oid>) -> History {
        let kept = &self.0[(self.0.len() + 1).saturating_sub(REFRESHES_MAX.get())..];
        History(kept.iter().cloned().chain([Arc::new(changed)]).collect())
    }

    /// This history, or `other` if this one has no entries.
    pub fn or<'h>(&'h self, other: &'h History) -> &'h History {
        if self.0.is_empty() { other } else { self }
    }

    pub fn since(&self, earlier: &History) -> Option<BTreeSet<Oid>> {
        let last = earlier.0.last()?;
        let position = self.0.iter().position(|entry| Arc::ptr_eq(entry, last))?;
        Some(self.0[position + 1..].iter().flat_map(|entry| entry.iter().copied()).collect())
    }
}

impl Catalog {
    /// The descriptors that may have been created, changed or dropped between `earlier` and this
    /// catalog.
    pub(crate) fn changed_since(&self, earlier: &Catalog) -> BTreeSet<Oid> {
        let known = self.history.since(&earlier.history);
        known.unwrap_or_else(|| self.all_oids().chain(earlier.all_oids()).collect())
    }
}
