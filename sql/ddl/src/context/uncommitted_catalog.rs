//! The transaction's catalog, including the changes that the running statement has made so far.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use catalog::{Catalog, DescriptorChange};
use types::Oid;

use crate::uses::References;

/// A catalog, and the changes that the statement has made to it.
pub(super) struct UncommittedCatalog {
    current: Catalog,
    /// The last change to each object, in the order in which these changes were made.
    changes: Vec<DescriptorChange>,
    /// The objects in `changes`.
    changed: BTreeSet<Oid>,
    /// The references of the descriptors in `current` that have been asked for.
    references: RefCell<HashMap<Oid, Rc<References>>>,
}

impl UncommittedCatalog {
    pub fn new(catalog: Catalog) -> UncommittedCatalog {
        UncommittedCatalog {
            current: catalog,
            changes: Vec::new(),
            changed: BTreeSet::new(),
            references: RefCell::default(),
        }
    }

    pub fn current(&self) -> &Catalog {
        &self.current
    }

    pub fn changes(&self) -> &[DescriptorChange] {
        &self.changes
    }

    /// The references in a descriptor's stored definitions. Calls `find` unless they are cached.
    pub fn references_in(&self, oid: Oid, find: impl FnOnce() -> References) -> Rc<References> {
        let known = self.references.borrow().get(&oid).cloned();
        known.unwrap_or_else(|| {
            let found = Rc::new(find());
            self.references.borrow_mut().insert(oid, Rc::clone(&found));
            found
        })
    }

    /// Applies the changes. Each replaces an earlier change of the same object.
    pub fn apply(&mut self, changes: Vec<DescriptorChange>) {
        limits::check();
        self.current = self.current.with_changes(&changes);
        self.references.take();
        for change in changes {
            let oid = change.oid();
            if !self.changed.insert(oid) {
                self.changes.retain(|earlier| earlier.oid() != oid);
            }
            self.changes.push(change);
        }
    }

    pub fn into_parts(self) -> (Catalog, Vec<DescriptorChange>) {
        (self.current, self.changes)
    }
}
