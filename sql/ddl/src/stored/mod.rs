//! Binds the expressions and queries of DDL statements with the planner's binder, and stores the
//! resulting trees.
//!
//! See [`catalog::bound`] for the format.

pub(crate) mod bodies;
pub(crate) mod expressions;
mod immutability;
mod indexes;
mod migration;
pub(crate) mod refresh;

use catalog::bound::{self, Owner, Reference, Stored, Tree, Usage};
use catalog::{Catalog, Descriptor, DescriptorChange, Relation};
use planner::bind::stored::{BoundDefinition, Context, Input};
use protocol::Feature;
use syntax::ast::Expr;
use types::{Oid, SqlResult, sqlstate};

use crate::DdlEnvironment;
use crate::context::Scope;
use crate::errors::error;

pub(crate) use indexes::adopt_collations;
pub use indexes::{StaleIndex, recorded_reindex_reason, stale_indexes};
pub use migration::{Migration, may_be_outdated, migrate, unmigrated};

/// Builds the context for binding a stored definition against the session's catalog.
pub(crate) fn context_of<'a>(
    session: &'a dyn DdlEnvironment,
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

pub(crate) fn oid_of(reference: &Reference) -> Option<Oid> {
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
        Reference::Field(_) | Reference::WholeRow | Reference::InheritedCollations => None,
    }
}

/// Encodes a definition, such as a view's query, for storage. This also parses and binds the SQL
/// generated from the definition. A bug in SQL generation then fails this DDL statement, instead of
/// every later use of the definition.
pub(crate) fn checked_text(context: Context<'_>, bound: &BoundDefinition) -> SqlResult<String> {
    let Context { catalog, owner, usage, .. } = context;
    let text = bound.tree.clone().encode(catalog, owner, usage)?;
    let again = Context { input: Input::Stored, ..context }.text(bound::sql(&text))?;
    let is_other_operator = |used: &Reference| {
        matches!(used, Reference::Operator(_)) && !bound.tree.references.contains(used)
    };
    if again.tree.references.iter().any(is_other_operator) {
        let message = "the implied operator of this comparison cannot be stored";
        return Err(error(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .detail("Several user-defined operators fit its operands.")
            .hint("Write the operator, as in JOIN ... ON."));
    }
    let types =
        |bound: &BoundDefinition| bound.outputs.iter().map(|one| one.1.oid).collect::<Vec<_>>();
    if usage == Usage::Query && types(bound) != types(&again) {
        let message = "the stored form of the query has other column types than the query";
        return Err(error(sqlstate::INTERNAL_ERROR, message).detail(bound::sql(&text)));
    }
    Ok(text)
}

/// Fails if the definition has SQL that some node of the cluster may not know.
pub(crate) fn require_decodable(
    environment: &dyn DdlEnvironment,
    bound: &BoundDefinition,
) -> SqlResult<()> {
    if bound.properties.calls_replay {
        environment
            .require_version(Feature::GuardedReplay, "this function in a stored definition")?;
    }
    if bound.properties.has_newer_write {
        environment.require_version(Feature::BoundBodies, "this SQL in a stored definition")?;
    }
    Ok(())
}

/// Runs `work` with a binder context whose catalog includes this statement's changes so far.
/// `owner`, the object that the definition belongs to, is used as given, even if the catalog has
/// another version of it.
pub(crate) fn with_binder<T>(
    scope: &Scope<'_>,
    owner: Owner<'_>,
    usage: Usage,
    work: impl FnOnce(Context<'_>) -> SqlResult<T>,
) -> SqlResult<T> {
    let is_known = |table: &&Relation| {
        scope.catalog().relation(table.oid).is_some_and(|known| **known == **table)
    };
    let pending = owner.relation().filter(|table| !is_known(table));
    let pending =
        pending.map(|table| DescriptorChange::Put(Descriptor::Relation(Box::new(table.clone()))));
    let is_changed = pending.is_some() || !scope.changes().is_empty();
    let changed: Option<Catalog> =
        is_changed.then(|| scope.catalog().with_changes(pending.as_slice()));
    let path = scope.explicit_search_path();
    let changed = changed.map(|catalog| scope.environment().with_catalog(catalog, path));
    let session = changed.as_deref().unwrap_or(scope.environment());
    let input = if scope.is_in_stored_text() { Input::Migration } else { Input::Statement };
    work(Context { view: session, catalog: session.catalog(), owner, usage, input })
}

/// Encodes a definition for storage, and records the objects that it references as dependencies of
/// the statement.
pub(crate) fn store(
    scope: &Scope<'_>,
    context: Context<'_>,
    bound: &BoundDefinition,
) -> SqlResult<String> {
    require_decodable(scope.environment(), bound)?;
    scope.record_references(bound.tree.references.iter().filter_map(oid_of));
    checked_text(context, bound)
}

pub(crate) fn bind(
    scope: &Scope<'_>,
    owner: Owner<'_>,
    usage: Usage,
    expr: &Expr,
) -> SqlResult<(String, BoundDefinition)> {
    with_binder(scope, owner, usage, |context| {
        let bound = context.expression(expr)?;
        let mut text = store(scope, context, &bound)?;
        if planner::bind::stored::has_stored_results(usage) {
            bound::set_inherits_collations(&mut text, true);
        }
        Ok((text, bound))
    })
}

/// Binds a stored definition, to learn its type or properties.
pub(crate) fn analyze(
    scope: &Scope<'_>,
    owner: Owner<'_>,
    usage: Usage,
    text: &str,
) -> SqlResult<BoundDefinition> {
    with_binder(scope, owner, usage, |context| {
        Context { input: Input::Stored, ..context }.text(text)
    })
}

pub(crate) fn decode_or_bind(
    scope: &Scope<'_>,
    table: &Relation,
    usage: Usage,
    text: &str,
) -> SqlResult<Tree> {
    Tree::decode(text)
        .map_or_else(|| Ok(analyze(scope, Owner::Relation(table), usage, text)?.tree), Ok)
}

/// Whether two stored expressions over the columns of `table` are the same. Each may be stored as
/// plain SQL text or as a name-resolved tree.
pub(crate) fn is_same_expression(
    scope: &Scope<'_>,
    table: &Relation,
    left: &str,
    right: &str,
) -> bool {
    let normalized = |text: &str| {
        let (owner, mut text) = (Owner::Relation(table), text.to_owned());
        // Convert the text to a tree and back to SQL twice. Parsing the generated SQL flattens
        // nested AND and OR conditions, so the text is stable only after the second conversion.
        for _ in 0..2 {
            let tree = decode_or_bind(scope, table, Usage::Expression, &text).ok()?;
            text = tree.to_portable_sql(scope.catalog(), owner).ok()?;
        }
        Some(text)
    };
    left == right || normalized(left).is_some_and(|left| Some(left) == normalized(right))
}

/// Converts a stored expression back to syntax, so that its functions and operators can be resolved
/// again. `table` is the table that it belongs to.
pub(crate) fn to_syntax(catalog: &Catalog, table: &Relation, text: &str) -> SqlResult<Expr> {
    bound::portable_expression(catalog, Owner::Relation(table), text).map_err(|failure| {
        let message = format!("invalid stored expression: {}", failure.message());
        error(sqlstate::DATA_CORRUPTED, message)
    })
}
