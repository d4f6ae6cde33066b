//! The transaction's catalog, including the changes that the running statement has made so far.

use std::cell::OnceCell;

use catalog::{Catalog, DescriptorChange};
use types::Oid;

use crate::uses::UsageIndex;

/// A catalog, and the changes that the statement has made to it.
pub(super) struct UncommittedCatalog {
    current: Catalog,
    /// The last change to each object, in the order in which these changes were made.
    changes: Vec<DescriptorChange>,
    /// Maps each object to the stored definitions that reference it. It is computed from `current`
    /// on first use.
    usage_index: OnceCell<UsageIndex>,
}

impl UncommittedCatalog {
    pub fn new(catalog: Catalog) -> UncommittedCatalog {
        UncommittedCatalog { current: catalog, changes: Vec::new(), usage_index: OnceCell::new() }
    }

    pub fn current(&self) -> &Catalog {
        &self.current
    }

    pub fn changes(&self) -> &[DescriptorChange] {
        &self.changes
    }

    /// Returns the map from each object in the current catalog to the stored definitions that
    /// reference it. Calls `build` to compute the map unless it is cached.
    pub fn usage_index(&self, build: impl FnOnce() -> UsageIndex) -> &UsageIndex {
        self.usage_index.get_or_init(build)
    }

    /// Applies the changes. Each replaces an earlier change of the same object.
    pub fn apply(&mut self, changes: Vec<DescriptorChange>) {
        limits::check();
        self.current = self.current.with_changes(&changes);
        self.usage_index.take();
        for change in changes {
            let oid = changed_oid(&change);
            self.changes.retain(|earlier| changed_oid(earlier) != oid);
            self.changes.push(change);
        }
    }

    pub fn into_parts(self) -> (Catalog, Vec<DescriptorChange>) {
        (self.current, self.changes)
    }
}

fn changed_oid(change: &DescriptorChange) -> Oid {
    match change {
        DescriptorChange::Put(descriptor) => descriptor.oid(),
        DescriptorChange::Remove(oid) => *oid,
    }
}
