//! The catalog, role and search path under which a statement resolves names.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use catalog::{Catalog, DescriptorChange};
use types::{Oid, SqlResult};

use super::uncommitted_catalog::UncommittedCatalog;
use crate::DdlEnvironment;
use crate::uses::References;

/// The state for resolving names, checking privileges and binding expressions. Only
/// [`DdlContext`](super::DdlContext) can change its catalog.
pub(crate) struct Scope<'a> {
    environment: &'a dyn DdlEnvironment,
    catalog: UncommittedCatalog,
    new_schema: Option<NewSchema>,
    in_stored_text: Cell<bool>,
    /// The objects that the statement's expressions and queries reference.
    references: RefCell<BTreeSet<Oid>>,
}

/// The schema that CREATE SCHEMA has just created, while the statements nested in it are running.
#[derive(Clone, Copy)]
pub(super) struct NewSchema {
    pub oid: Oid,
    pub owner: Oid,
}

impl<'a> Scope<'a> {
    /// Creates a scope that resolves names in the session's own catalog.
    pub fn new(environment: &'a dyn DdlEnvironment) -> Scope<'a> {
        Scope::with_catalog(environment, environment.catalog().clone())
    }

    pub fn with_catalog(environment: &'a dyn DdlEnvironment, catalog: Catalog) -> Scope<'a> {
        Scope {
            environment,
            catalog: UncommittedCatalog::new(catalog),
            new_schema: None,
            in_stored_text: Cell::new(false),
            references: RefCell::default(),
        }
    }

    /// The session's environment. The environment's catalog does not include the changes of the
    /// current statement.
    pub fn environment(&self) -> &'a dyn DdlEnvironment {
        self.environment
    }

    /// The catalog with the statement's changes so far.
    pub fn catalog(&self) -> &Catalog {
        self.catalog.current()
    }

    /// The statement's descriptor changes so far.
    pub fn changes(&self) -> &[DescriptorChange] {
        self.catalog.changes()
    }

    /// The references in a descriptor's stored definitions. Calls `find` unless they are cached.
    pub fn references_in(&self, oid: Oid, find: impl FnOnce() -> References) -> Rc<References> {
        self.catalog.references_in(oid, find)
    }

    /// The role whose privileges apply, and which owns new objects.
    pub fn role(&self) -> Oid {
        self.new_schema.map_or(self.environment.current_role(), |schema| schema.owner)
    }

    /// The search path without the implicit `pg_temp` and `pg_catalog`.
    pub fn explicit_search_path(&self) -> Vec<Oid> {
        let first = self.new_schema.map(|schema| schema.oid);
        first.into_iter().chain(self.environment.search_path()).collect()
    }

    /// The search path with the implicit `pg_temp` and `pg_catalog`.
    pub fn search_path(&self) -> Vec<Oid> {
        self.catalog().complete_path(&self.explicit_search_path())
    }

    /// Allocates the OID of an object that is never temporary.
    pub fn allocate_oid(&self) -> SqlResult<Oid> {
        self.environment.allocate_oid(crate::Lifetime::Permanent)
    }

    /// Allocates the OID of an object in `schema`, or of a part of one.
    pub fn allocate_oid_in(&self, schema: Oid) -> SqlResult<Oid> {
        self.environment.allocate_oid(crate::Lifetime::in_schema(schema))
    }

    /// Runs `analyze` with schema USAGE checks turned off. Use it for SQL text that comes from the
    /// catalog, whose schemas were checked when the text was stored.
    pub fn with_stored_text<T>(&self, analyze: impl FnOnce() -> T) -> T {
        let before = self.in_stored_text.replace(true);
        let result = analyze();
        self.in_stored_text.set(before);
        result
    }

    /// Whether the caller runs inside [`Scope::with_stored_text`].
    pub fn is_in_stored_text(&self) -> bool {
        self.in_stored_text.get()
    }

    /// Records objects that must not be dropped or redefined before the statement commits.
    pub fn record_references(&self, objects: impl IntoIterator<Item = Oid>) {
        self.references.borrow_mut().extend(objects);
    }

    pub(super) fn apply(&mut self, changes: Vec<DescriptorChange>) {
        self.catalog.apply(changes);
    }

    pub(super) fn set_new_schema(&mut self, schema: Option<NewSchema>) {
        self.new_schema = schema;
    }

    /// Returns the catalog with the statement's changes, and the OIDs of the objects that the
    /// statement refers to.
    pub(super) fn into_parts(self) -> (UncommittedCatalog, BTreeSet<Oid>) {
        (self.catalog, self.references.into_inner())
    }
}
