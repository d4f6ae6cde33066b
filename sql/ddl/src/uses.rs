//! Finds what depends on an object: the stored definitions that reference it and, for a function,
//! operator or type, the triggers, routines, operators and casts that use it.

use catalog::Catalog;
use catalog::bound::{self, Owner, Reference, Site, Stored, Tree, Usage};
use planner::bind::stored::{Context, Input};
use types::{Oid, SqlResult};

use crate::context::Scope;
use crate::dependents::Object;
use crate::descriptors::constraint_index;
use crate::stored;

/// The references in one descriptor's stored definitions, each with the object that the definition
/// belongs to. The flag is true if that object is dropped automatically, without CASCADE.
pub(crate) type References = Vec<(Reference, Object, bool)>;

fn needing_cascade(objects: Vec<Object>) -> Vec<(Object, bool)> {
    objects.into_iter().map(|object| (object, false)).collect()
}

/// Returns the object, such as a default or a constraint, that the stored definition belongs to.
/// This object must be dropped if something that the definition references is dropped.
fn owning_object(stored: &Stored<'_>) -> Object {
    let table = stored.owner.relation();
    let oid = table.map_or(stored.descriptor, |table| table.oid);
    match stored.site {
        Site::Default(column) => Object::Default(oid, column),
        Site::Generated(column) => Object::Column(oid, column),
        Site::Check(constraint) => Object::Constraint(oid, constraint),
        Site::Index(index) => {
            let mut constraints = table.iter().flat_map(|table| &table.constraints);
            let owning = constraints.find(|one| constraint_index(one) == Some(index));
            owning.map_or(Object::Index(oid, index), |one| Object::Constraint(oid, one.oid))
        }
        Site::PartitionKey | Site::View => Object::Relation(oid),
        Site::Trigger(trigger) => Object::Trigger(oid, trigger),
        Site::Policy(policy) => Object::Policy(oid, policy),
        Site::DomainDefault => Object::Type(oid),
        Site::DomainCheck(position) => Object::DomainCheck(oid, position),
        Site::Statistics => Object::Statistics(stored.descriptor),
        Site::Routine => Object::Routine(oid),
        Site::RowFilter => Object::PublicationMember(stored.descriptor),
    }
}

fn references_in(scope: &Scope<'_>, descriptor: Oid) -> References {
    let mut found = References::new();
    for stored in bound::stored_in(scope.catalog(), descriptor) {
        let bind = |context: Context<'_>| {
            let (owner, usage) = (stored.owner, stored.usage);
            Context { owner, usage, input: Input::Stored, ..context }.text(stored.text)
        };
        let tree = Tree::decode(stored.text).or_else(|| {
            Some(stored::with_binder(scope, Owner::None, Usage::Query, bind).ok()?.tree)
        });
        let table = stored.owner.relation();
        let own = table.map_or(stored.descriptor, |table| table.oid);
        for reference in tree.iter().flat_map(|tree| tree.dependencies(scope.catalog(), table)) {
            let is_own_column = matches!(reference, Reference::Column(table, _) if table == own);
            // Skip a relation's references to itself. Also skip the columns of its partition key,
            // because the `inheritance` module already prevents changes to them.
            if reference != Reference::Relation(own)
                && !(is_own_column && stored.site == Site::PartitionKey)
            {
                let is_automatic = is_own_column
                    && matches!(stored.site, Site::Check(_) | Site::Index(_) | Site::Statistics);
                found.push((reference, owning_object(&stored), is_automatic));
            }
        }
    }
    found
}

/// Returns the objects whose stored definitions, such as view queries, contain `reference`. Each
/// comes with a flag that is true if it is dropped automatically, without CASCADE, when the
/// referenced object is dropped.
pub(crate) fn users_of(scope: &Scope<'_>, reference: Reference) -> Vec<(Object, bool)> {
    let Some(object) = stored::oid_of(&reference) else { return Vec::new() };
    let catalog = scope.catalog();
    let mut candidates = catalog.mentioning(object);
    // A tree may name a table's column as a field of the table's row type.
    if let (Reference::Column(..), Some(table)) = (reference, catalog.relation(object))
        && table.type_oid != 0
    {
        candidates.extend(catalog.mentioning(table.type_oid));
    }
    // An error names the first user, which is a view or table if there is one.
    let mut candidates = Vec::from_iter(candidates);
    candidates
        .sort_by_key(|oid| (catalog.relation(*oid).is_none(), catalog.routine(*oid).is_some()));
    let mut users = Vec::new();
    for descriptor in candidates {
        let references = scope.references_in(descriptor, || references_in(scope, descriptor));
        let matching = references.iter().filter(|(found, ..)| *found == reference);
        users.extend(matching.map(|(_, user, is_automatic)| (*user, *is_automatic)));
    }
    users
}

/// The objects whose stored definitions reference `object`. The flag is true for those that are
/// dropped with it automatically.
pub(crate) fn definitions_using(scope: &Scope<'_>, object: Object) -> Vec<(Object, bool)> {
    users_of(
        scope,
        match object {
            Object::Relation(oid) | Object::Index(_, oid) => Reference::Relation(oid),
            Object::Column(of, number) | Object::Attribute(of, number) => {
                Reference::Column(of, number)
            }
            Object::Constraint(_, oid) => Reference::Constraint(oid),
            Object::Type(oid) => Reference::Type(oid),
            Object::Routine(oid) => Reference::Routine(oid),
            Object::Operator(oid) => Reference::Operator(oid),
            Object::Collation(oid) => Reference::Collation(oid),
            Object::Cast(oid) => Reference::Cast(oid),
            Object::Schema(oid) | Object::Extension(oid) | Object::TextSearch(oid) => {
                Reference::Object(oid)
            }
            Object::Default(..)
            | Object::DomainCheck(..)
            | Object::Trigger(..)
            | Object::Policy(..)
            | Object::Publication(_)
            | Object::PublicationMember(_)
            | Object::Statistics(_) => return Vec::new(),
        },
    )
}

/// Returns the views that read the relation. It uses their recorded dependencies, so it also finds
/// a view whose query can no longer be bound.
pub(crate) fn views_of(catalog: &Catalog, relation: Oid) -> Vec<Oid> {
    let reads = |view: &catalog::View| view.depends_on.contains(&relation);
    catalog
        .relations_mentioning(relation)
        .filter(|one| one.view.as_ref().is_some_and(reads))
        .map(|view| view.oid)
        .collect()
}

/// The triggers, routines, operators and casts that use the routine directly, for example as a
/// trigger's function. Calls in stored expressions are not included.
pub(crate) fn routine_dependents(catalog: &Catalog, oid: Oid) -> SqlResult<Vec<(Object, bool)>> {
    let mut found = Vec::new();
    for relation in catalog.relations_mentioning(oid) {
        let triggers = relation.triggers.iter().filter(|known| known.function == oid);
        found.extend(triggers.map(|trigger| Object::Trigger(relation.oid, trigger.oid)));
    }
    for other in catalog.routines_mentioning(oid) {
        let in_aggregate = other.aggregate.iter().any(|parts| parts.functions().any(|f| f == oid));
        if in_aggregate || other.depends_on.contains(&oid) {
            found.push(Object::Routine(other.oid));
        }
    }
    let operators = catalog.operators().filter(|known| known.function == oid);
    found.extend(operators.map(|operator| Object::Operator(operator.oid)));
    let casts = catalog.casts().filter(|known| known.function == oid);
    found.extend(casts.map(|cast| Object::Cast(cast.oid)));
    Ok(needing_cascade(found))
}

/// The objects that depend on the operator: the aggregates that have it as their sort operator.
pub(crate) fn operator_dependents(catalog: &Catalog, oid: Oid) -> SqlResult<Vec<(Object, bool)>> {
    let sorted = |parts: &catalog::AggregateParts| parts.sort_operator == oid;
    let aggregates = catalog
        .routines_mentioning(oid)
        .filter(|known| known.aggregate.as_deref().is_some_and(sorted));
    Ok(needing_cascade(aggregates.map(|aggregate| Object::Routine(aggregate.oid)).collect()))
}

/// The operators and casts that take or return one of the types.
pub(crate) fn operators_and_casts_of_type(catalog: &Catalog, types: &[Oid]) -> Vec<(Object, bool)> {
    let operators = catalog.operators().filter(|known| {
        [known.left, known.right, known.result].iter().any(|ty| types.contains(ty))
    });
    let mut found: Vec<Object> = operators.map(|operator| Object::Operator(operator.oid)).collect();
    let casts = catalog
        .casts()
        .filter(|known| types.contains(&known.source) || types.contains(&known.target));
    found.extend(casts.map(|cast| Object::Cast(cast.oid)));
    needing_cascade(found)
}
