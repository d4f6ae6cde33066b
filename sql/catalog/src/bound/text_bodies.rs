//! The search path of a `BEGIN ATOMIC` or `RETURN` body that an earlier release stored as text.
//!
//! Such a body is bound by the catalog migration if a tree can represent it. Until then its names
//! are resolved at each call, along a path that the session cannot influence.

use types::Oid;

use super::is_bound;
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
