//! The search path of a `BEGIN ATOMIC` or `RETURN` body that is stored as text.
//!
//! Such a body is bound by the catalog migration if a tree can represent it. Until then its names
//! are resolved at each call, along a path that the session cannot influence. Other roles may
//! create objects in the schemas of that path, so only trusted functions and operators count.

use types::Oid;

use super::is_bound;
use crate::operators::Operator;
use crate::privileges::has_privileges_of;
use crate::{Catalog, PG_CATALOG, PUBLIC, Routine, TEMPORARY_SCHEMA};

/// Whether the routine has an SQL-standard body that is not bound.
pub fn has_text_body(routine: &Routine) -> bool {
    routine.standard_body.is_some() && !is_bound(&routine.body)
}

/// The schemas in which the names of a text body are looked up: those of the objects that the body
/// used when it was created, the routine's own, and the owner's default path.
pub fn text_body_path(catalog: &Catalog, routine: &Routine) -> Vec<Oid> {
    let used = routine.depends_on.iter().filter_map(|oid| {
        let of_relation = catalog.relation(*oid).map(|relation| relation.schema);
        of_relation.or_else(|| Some(catalog.routine(*oid)?.schema))
    });
    let of_owner = catalog.role(routine.owner).and_then(|role| catalog.schema_by_name(&role.name));
    let usual = [routine.schema].into_iter().chain(of_owner.map(|one| one.oid)).chain([PUBLIC]);
    let mut path = vec![PG_CATALOG];
    for schema in used.chain(usual) {
        if schema != TEMPORARY_SCHEMA && !path.contains(&schema) {
            path.push(schema);
        }
    }
    path.retain(|schema| catalog.schema(*schema).is_some());
    // A path without the temporary schema would have it first.
    path.push(TEMPORARY_SCHEMA);
    path
}

/// Whether a name in the routine's text body may resolve to the function or operator `object`. It
/// may if the body used its function when it was created, if no other operator on the path has its
/// name, or if its owner has the privileges of the routine's owner or of its own schema's owner.
pub fn text_body_trusts(catalog: &Catalog, routine: &Routine, object: Oid) -> bool {
    let of_operator = catalog.operator(object).map(|one| (one.function, one.owner, one.schema));
    let of_routine = || catalog.routine(object).map(|one| (one.oid, one.owner, one.schema));
    // The constructors of range types have no descriptor.
    let Some((function, owner, schema)) = of_operator.or_else(of_routine) else { return true };
    routine.depends_on.contains(&function)
        || catalog.operator(object).is_some_and(|one| has_unique_name(catalog, routine, one))
        || has_privileges_of(catalog, owner, routine.owner)
        || catalog.schema(schema).is_some_and(|one| has_privileges_of(catalog, owner, one.owner))
}

fn has_unique_name(catalog: &Catalog, routine: &Routine, operator: &Operator) -> bool {
    let is_built_in = functions::tables::all_operators().any(|one| one.name == operator.name);
    let path = text_body_path(catalog, routine);
    let visible = catalog.operators().filter(|one| path.contains(&one.schema));
    !is_built_in && visible.filter(|one| one.name == operator.name).count() == 1
}
