//! Finds what DROP must also remove in an inheritance or partition hierarchy: the children of a
//! dropped table, and the children's inherited copies of a dropped column, constraint or other
//! object.

use std::collections::BTreeSet;

use catalog::{Catalog, Relation};
use types::{Oid, SqlResult};

use crate::dependents::Object;
use crate::table::typed;
use crate::{lookup, partition};

/// Returns the copy of the parent's `object`, such as a column or constraint, that `child`
/// inherits. Returns `None` if the child also defines that object itself.
fn inherited_copy(parent: &Relation, object: Object, child: &Relation) -> Option<Object> {
    match object {
        Object::Column(_, number) => {
            let own = child.column(&parent.column_by_number(number)?.name)?;
            (!child.is_local_column(own)).then_some(Object::Column(child.oid, own.number))
        }
        Object::Constraint(_, oid) => {
            let own = child.copy_of(parent.constraints.iter().find(|known| known.oid == oid)?)?;
            (!child.is_local_constraint(own.oid)).then_some(Object::Constraint(child.oid, own.oid))
        }
        Object::Index(_, oid) => Some(Object::Index(child.oid, child.child_object(oid)?)),
        Object::Trigger(_, oid) => Some(Object::Trigger(child.oid, child.child_object(oid)?)),
        _ => None,
    }
}

/// The objects that depend on `object` through inheritance or partitioning. Each is paired with a
/// flag that is true if it is dropped automatically, without CASCADE.
pub(crate) fn hierarchy_dependents(
    catalog: &Catalog,
    object: Object,
) -> SqlResult<Vec<(Object, bool)>> {
    let mut found: Vec<_> =
        inherited_copies(catalog, object).into_iter().map(|copy| (copy, true)).collect();
    match object {
        Object::Relation(oid) => {
            let table = lookup::relation_by_oid(catalog, oid)?;
            found.extend(table.children().map(|of| (Object::Relation(of), table.is_partitioned())));
            for (referencing, key) in catalog.foreign_keys_into(oid) {
                if table.partition.is_some() && referencing.is_local_constraint(key.oid) {
                    found.push((Object::Constraint(referencing.oid, key.oid), false));
                }
            }
        }
        Object::Column(oid, number) => {
            let table = lookup::relation_by_oid(catalog, oid)?;
            let keys = partition::key_column_names(catalog, &table)?;
            if table.column_by_number(number).is_some_and(|column| keys.contains(&column.name)) {
                found.push((Object::Relation(oid), false));
            }
        }
        Object::Type(oid) => {
            found.extend(
                typed::typed_tables(catalog, oid)
                    .into_iter()
                    .map(|of| (Object::Relation(of), false)),
            );
        }
        _ => {}
    }
    Ok(found)
}

/// The inherited copies of `object` in descendant tables that must be dropped with it, because no
/// other parent supplies them.
pub(crate) fn inherited_copies(catalog: &Catalog, object: Object) -> Vec<Object> {
    let mut losing: BTreeSet<Oid> = object.table().into_iter().collect();
    let (mut pending, mut found) = (vec![object], Vec::new());
    while let Some(object) = pending.pop() {
        let Some(parent) = object.table().and_then(|oid| catalog.relation(oid)) else {
            continue;
        };
        for child in parent.children().filter_map(|oid| catalog.relation(oid)) {
            let Some(copy) = inherited_copy(parent, object, child) else { continue };
            let is_orphan =
                inherited_from(catalog, child, copy).iter().all(|oid| losing.contains(oid));
            if is_orphan && losing.insert(child.oid) {
                pending.push(copy);
                found.push(copy);
            }
        }
    }
    found
}

fn inherited_from(catalog: &Catalog, child: &Relation, copy: Object) -> Vec<Oid> {
    let sources = match copy {
        Object::Column(_, number) => {
            let column = child.column_by_number(number);
            column.map(|column| catalog.column_parents(child, &column.name))
        }
        Object::Constraint(_, oid) => {
            let constraint = child.constraints.iter().find(|known| known.oid == oid);
            constraint.map(|constraint| catalog.constraint_parents(child, constraint))
        }
        _ => None,
    };
    sources.unwrap_or_default()
}
