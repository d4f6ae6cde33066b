//! Binds the expressions and queries of DDL statements with the planner's binder, and stores them.
//!
//! See [`catalog::bound`] for the format. Until the cluster version is 2, only the generated SQL is stored, and whoever needs
//! a tree binds that again.

mod expressions;
mod immutability;
mod indexes;
mod migration;
mod refresh;

use catalog::bound::{self, Owner, Reference, Stored, Tree, Usage};
use catalog::{Catalog, Descriptor, DescriptorChange, Relation};
use planner::bind::stored::{BoundDefinition, Context, Input};
use protocol::ClusterVersion;
use syntax::ast::Expr;
use types::{Oid, SqlResult, sqlstate};

pub use indexes::{StaleIndex, stale_indexes};
pub use migration::{Migration, migrate, unmigrated};

use crate::DefinitionContext;
use crate::run::{Run, error};

/// The context of a definition in the session's own catalog.
fn context_of<'a>(
    session: &'a dyn DefinitionContext,
    stored: &Stored<'a>,
    input: Input,
) -> Context<'a> {
    Context {
        view: session,
        catalog: session.catalog(),
        owner: stored.owner,
        usage: stored.usage,
        input,
    }
}

fn oid_of(reference: &Reference) -> Option<Oid> {
    match *reference {
        Reference::Relation(oid)
        | Reference::Column(oid, _)
        | Reference::Type(oid)
        | Reference::Routine(oid)
        | Reference::Operator(oid)
        | Reference::Cast(oid)
        | Reference::Constraint(oid)
        | Reference::Collation(oid)
        | Reference::Object(oid) => Some(oid),
        Reference::Field(_) | Reference::WholeRow => None,
    }
}

/// The string to store. Its SQL is bound once more, so that a fault in lowering or deparsing fails the DDL and not every later use.
fn checked_text(
    context: Context<'_>,
    bound: &BoundDefinition,
    with_tree: bool,
) -> SqlResult<String> {
    let Context { catalog, owner, usage, .. } = context;
    let text = match with_tree {
        true => bound.tree.clone().encode(catalog, owner, usage)?,
        false => bound.tree.to_portable_sql(catalog, owner)?,
    };
    let again = Context { input: Input::Stored, ..context }.text(bound::sql(&text))?;
    let types =
        |bound: &BoundDefinition| bound.outputs.iter().map(|one| one.1.oid).collect::<Vec<_>>();
    if usage == Usage::Query && types(bound) != types(&again) {
        let message = "the stored form of the query has other column types than the query";
        return Err(error(sqlstate::INTERNAL_ERROR, message).detail(bound::sql(&text)));
    }
    Ok(text)
}

impl Run<'_> {
    fn stores_trees(&self) -> bool {
        self.context.require_version(ClusterVersion::V2, "bound definitions").is_ok()
    }

    /// Runs the binder over the catalog as this statement has made it so far, with the owner as given.
    pub fn with_binder<T>(
        &self,
        owner: Owner<'_>,
        usage: Usage,
        work: impl FnOnce(Context<'_>) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let is_known = |table: &&Relation| {
            self.catalog.relation(table.oid).is_some_and(|known| **known == **table)
        };
        let pending = owner.relation().filter(|table| !is_known(table));
        let pending = pending
            .map(|table| DescriptorChange::Put(Descriptor::Relation(Box::new(table.clone()))));
        let is_changed = pending.is_some() || !self.done.changes.is_empty();
        let changed: Option<Catalog> =
            is_changed.then(|| self.catalog.with_changes(pending.as_slice()));
        let path = self.new_schema.iter().map(|schema| schema.0).chain(self.context.search_path());
        let changed = changed.map(|catalog| self.context.with_catalog(catalog, path.collect()));
        let session = changed.as_deref().unwrap_or(self.context);
        let input = if self.is_in_stored_text() { Input::Migration } else { Input::Statement };
        work(Context { view: session, catalog: session.catalog(), owner, usage, input })
    }

    /// The string to store for a definition. The statement now depends on what it refers to.
    pub fn store(&self, context: Context<'_>, bound: &BoundDefinition) -> SqlResult<String> {
        self.resolved.borrow_mut().extend(bound.tree.references.iter().filter_map(oid_of));
        checked_text(context, bound, self.stores_trees())
    }

    pub fn bind(
        &self,
        owner: Owner<'_>,
        usage: Usage,
        expr: &Expr,
    ) -> SqlResult<(String, BoundDefinition)> {
        self.with_binder(owner, usage, |context| {
            let bound = context.expression(expr)?;
            Ok((self.store(context, &bound)?, bound))
        })
    }

    /// Binds a stored definition, to learn its type or properties.
    pub fn analyze(
        &self,
        owner: Owner<'_>,
        usage: Usage,
        text: &str,
    ) -> SqlResult<BoundDefinition> {
        self.with_binder(owner, usage, |context| {
            Context { input: Input::Stored, ..context }.text(text)
        })
    }

    pub fn tree(&self, table: &Relation, usage: Usage, text: &str) -> SqlResult<Tree> {
        Tree::decode(text)
            .map_or_else(|| Ok(self.analyze(Owner::Relation(table), usage, text)?.tree), Ok)
    }

    /// Whether two stored expressions over the columns of `table` are the same, in whichever format they are.
    pub fn is_same_expression(&self, table: &Relation, left: &str, right: &str) -> bool {
        let normalized = |text: &str| {
            let (owner, mut text) = (Owner::Relation(table), text.to_owned());
            // Reading generated SQL flattens nested conditions, so the second round is the fixed point.
            for _ in 0..2 {
                let tree = self.tree(table, Usage::Expression, &text).ok()?;
                text = tree.to_portable_sql(&self.catalog, owner).ok()?;
            }
            Some(text)
        };
        left == right || normalized(left).is_some_and(|left| Some(left) == normalized(right))
    }

    /// A stored expression as syntax whose functions and operators are open to resolution again.
    pub fn stored_expression(&self, text: &str) -> SqlResult<Expr> {
        bound::portable_expression(&self.catalog, text).map_err(|failure| {
            let message = format!("invalid stored expression: {}", failure.message());
            error(sqlstate::DATA_CORRUPTED, message)
        })
    }
}
