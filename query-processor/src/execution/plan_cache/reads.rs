//! Records what planning reads from its environment.
//!
//! The planner reaches the environment only through traits. Their methods call [`note`], which does
//! nothing unless the thread is inside [`record`].

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

use catalog::row_security::RowSecurity;
use catalog::{Catalog, Relation};
use types::Oid;

use crate::statistics::analyzed::Analyzed;

thread_local! {
    static RECORDING: RefCell<Option<Box<Reads>>> = const { RefCell::new(None) };
}

pub(super) fn is_same<T>(one: Option<&Arc<T>>, other: Option<&Arc<T>>) -> bool {
    one.map(Arc::as_ptr) == other.map(Arc::as_ptr)
}

/// A relation and its row security, as one catalog has them.
pub(super) struct Definition(Option<Arc<Relation>>, Option<Arc<RowSecurity>>);

impl Definition {
    pub fn is_in(&self, catalog: &Catalog, relation: Oid) -> bool {
        is_same(self.0.as_ref(), catalog.relation(relation))
            && is_same(self.1.as_ref(), catalog.row_security(relation))
    }

    /// The memory of the definition, measured on a copy. System relations are never dropped, and do
    /// not count.
    fn bytes(&self) -> usize {
        let relation = self.0.as_deref().filter(|relation| !relation.is_virtual());
        limits::measure(|| std::hint::black_box((relation.cloned(), self.1.as_deref().cloned()))).1
    }
}

/// What planning has read about the sizes of tables.
#[derive(Clone, Default)]
pub(super) struct Estimates {
    /// The references are weak, so that an unused plan keeps no old statistics alive.
    pub statistics: HashMap<Oid, Option<Weak<Analyzed>>>,
    /// The rows that ANALYZE counted, and those added since.
    pub rows: HashMap<Oid, (f64, f64)>,
}

/// What planning has read, besides the objects that are not relations.
#[derive(Default)]
pub struct Reads {
    pub(super) relations: HashMap<Oid, Definition>,
    /// The result of each lookup of a relation by schema and name.
    pub(super) names: HashMap<(Option<String>, String), Option<Arc<Relation>>>,
    /// The value of each literal of a type such as `regclass`.
    pub(super) objects: HashMap<(Oid, String), Option<Oid>>,
    pub(super) estimates: Estimates,
    /// The roles whose policies were applied. These can be the owners of views.
    pub policy_roles: HashSet<Oid>,
    /// The settings that are not part of the cache's key.
    pub(super) settings: HashMap<String, Option<String>>,
    /// The functions whose bodies are part of the plan.
    pub routines: HashSet<Oid>,
    /// Something was read from the catalog that the fields above do not describe.
    pub whole_catalog: bool,
    /// The transaction's time was read, usually for an estimate.
    pub clock: bool,
    /// A literal such as `'now'` was read.
    pub relative_literal: bool,
    /// Planning has run user-defined code or has sent a notice. It must then be repeated for each
    /// new statement.
    pub has_effects: bool,
}

impl Reads {
    /// The memory that a cached value keeps alive if its relations are dropped or altered.
    pub(super) fn definition_bytes(&self) -> usize {
        self.relations.values().map(Definition::bytes).sum()
    }

    pub(super) fn has_superseded_routine(&self, catalog: &Catalog) -> bool {
        self.routines.iter().any(|oid| catalog.is_superseded(*oid))
    }

    pub fn relation(&mut self, catalog: &Catalog, oid: Oid) {
        self.relations.entry(oid).or_insert_with(|| {
            Definition(catalog.relation(oid).cloned(), catalog.row_security(oid).cloned())
        });
    }

    /// Records the relation, if any, that defines a type or the type's elements.
    pub fn row_type(&mut self, catalog: &Catalog, type_oid: Oid) {
        if type_oid < types::oid::FIRST_USER_OID {
            return;
        }
        let element = functions::type_catalog::element_type(catalog, type_oid);
        for relation in [type_oid, element].map(|one| catalog.relation_of_row_type(one)) {
            relation.into_iter().for_each(|relation| self.relation(catalog, relation.oid));
        }
    }

    pub fn name(&mut self, schema: Option<&str>, name: &str, found: Option<&Arc<Relation>>) {
        self.names.insert((schema.map(str::to_owned), name.to_owned()), found.cloned());
    }

    pub fn object(&mut self, reg_type: Oid, text: &str, found: Option<Oid>) {
        self.objects.insert((reg_type, text.to_owned()), found);
    }

    pub fn setting(&mut self, name: &str, value: impl FnOnce() -> Option<String>) {
        if !crate::settings::planning::is_in_key(name) {
            self.settings.entry(name.to_owned()).or_insert_with(value);
        }
    }
}

/// Adds to the thread's recording, if it has one. `add` must not call this function.
#[inline]
pub fn note(add: impl FnOnce(&mut Reads)) {
    RECORDING.with_borrow_mut(|recording| recording.as_deref_mut().map(add));
}

/// A relation's statistics: the first that the recording has seen, while those still exist.
pub fn statistics(relation: Oid, mut found: Option<Arc<Analyzed>>) -> Option<Arc<Analyzed>> {
    note(|reads| {
        let first = reads.estimates.statistics.entry(relation);
        let first = first.or_insert_with(|| found.as_ref().map(Arc::downgrade));
        found = first.as_ref().and_then(|first| first.upgrade().or(found.take()));
    });
    found
}

/// The rows added to a relation since ANALYZE. Within one recording, the answer does not change.
pub fn added_rows(relation: Oid, analyzed: f64, mut added: f64) -> f64 {
    note(|reads| added = reads.estimates.rows.entry(relation).or_insert((analyzed, added)).1);
    added
}

/// Restores the enclosing recording, also when planning unwinds.
struct Enclosing(Option<Box<Reads>>);

impl Drop for Enclosing {
    fn drop(&mut self) {
        drop(RECORDING.replace(self.0.take()));
    }
}

/// Runs `work`, which is given `estimates` in place of the current ones, and returns what it read.
pub(super) fn record<T>(estimates: Estimates, work: impl FnOnce() -> T) -> (T, Reads) {
    let reads = Box::new(Reads { estimates, ..Reads::default() });
    let _enclosing = Enclosing(RECORDING.replace(Some(reads)));
    let result = work();
    (result, *RECORDING.take().expect("the thread is recording"))
}
