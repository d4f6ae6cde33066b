//! The state of one DDL statement while it runs.
//!
//! A function takes the narrowest part of this state that it needs:
//!
//! | parameter | the function can |
//! | --- | --- |
//! | `&Catalog` | read descriptors, including the statement's own changes |
//! | `&dyn DdlEnvironment` | allocate ids, read settings and check the cluster version |
//! | [`&Scope`](Scope) | do both, resolve names, check privileges and bind expressions |
//! | [`&mut EffectLog`](EffectLog) | record notices, schema uses and work on rows |
//! | [`&mut DdlContext`](DdlContext) | do all of that, and change descriptors |

mod effect_log;
mod scope;
mod uncommitted_catalog;

use catalog::{Catalog, Descriptor, DescriptorChange, Relation, UserType};
use syntax::ast::Statement;
use types::{Oid, SqlResult};

use crate::locks::Locks;
use crate::{DdlEffects, DdlEnvironment, default_privileges, lookup};

pub(crate) use effect_log::{EffectLog, Rows};
use scope::NewSchema;
pub(crate) use scope::Scope;

/// The uncommitted catalog changes and other effects of one DDL statement.
pub(crate) struct DdlContext<'a> {
    scope: Scope<'a>,
    effects: EffectLog,
}

impl<'a> DdlContext<'a> {
    pub fn new(environment: &'a dyn DdlEnvironment) -> DdlContext<'a> {
        DdlContext { scope: Scope::new(environment), effects: EffectLog::default() }
    }

    pub fn scope(&self) -> &Scope<'a> {
        &self.scope
    }

    pub fn effects(&self) -> &EffectLog {
        &self.effects
    }

    pub fn effects_mut(&mut self) -> &mut EffectLog {
        &mut self.effects
    }

    /// The catalog with the statement's changes so far.
    pub fn catalog(&self) -> &Catalog {
        self.scope.catalog()
    }

    pub fn environment(&self) -> &'a dyn DdlEnvironment {
        self.scope.environment()
    }

    /// The role whose privileges apply, and which owns new objects.
    pub fn role(&self) -> Oid {
        self.scope.role()
    }

    pub fn allocate_oid(&self) -> SqlResult<Oid> {
        self.scope.allocate_oid()
    }

    pub fn allocate_oid_in(&self, schema: Oid) -> SqlResult<Oid> {
        self.scope.allocate_oid_in(schema)
    }

    /// Applies descriptor changes to the statement's catalog. A newly created object also gets the
    /// default privileges of its owner.
    pub fn apply(&mut self, mut changes: Vec<DescriptorChange>) {
        for change in &mut changes {
            if let DescriptorChange::Put(descriptor) = change
                && !self.catalog().has_descriptor(descriptor.oid())
            {
                default_privileges::set_initial_acl(self.catalog(), descriptor);
            }
        }
        self.scope.apply(changes);
    }

    /// Creates or replaces one descriptor.
    pub fn put(&mut self, descriptor: Descriptor) {
        self.apply(vec![DescriptorChange::Put(descriptor)]);
    }

    pub fn put_relation(&mut self, relation: Relation) {
        self.put(Descriptor::Relation(Box::new(relation)));
    }

    pub fn put_type(&mut self, user_type: UserType) {
        self.put(Descriptor::Type(user_type));
    }

    /// Applies `change` to the descriptor of an existing relation.
    pub fn update_relation(
        &mut self,
        relation: Oid,
        change: impl FnOnce(&mut Relation),
    ) -> SqlResult<()> {
        let mut changed = (*lookup::relation_by_oid(self.catalog(), relation)?).clone();
        change(&mut changed);
        self.put_relation(changed);
        Ok(())
    }

    /// Runs the elements of CREATE SCHEMA as the schema's owner, with the schema first in the
    /// search path.
    pub fn in_new_schema<T>(
        &mut self,
        oid: Oid,
        owner: Oid,
        run: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.scope.set_new_schema(Some(NewSchema { oid, owner }));
        let result = run(self);
        self.scope.set_new_schema(None);
        result
    }

    /// Collects the effects of work that is no statement, and takes no locks.
    pub fn finish_without_locks(self) -> DdlEffects {
        self.effects.finish(self.scope.into_parts().0.into_parts().1)
    }

    /// Collects the effects of the finished statement, and derives its locks from them.
    pub fn finish(self, statement: &Statement) -> DdlEffects {
        let before = self.environment().catalog();
        let (catalog, references) = self.scope.into_parts();
        let (after, changes) = catalog.into_parts();
        let mut effects = self.effects.finish(changes);
        effects.locks = Locks::of(statement, (before, &after), &effects, references);
        effects
    }
}
