//! Refuses keys over composite values that have a field with a nondeterministic collation.
//!
//! `=` follows the collations of the fields, but the stored key of a composite value does not. So a
//! unique index would admit equal values, and a partition key would separate them. An index that
//! enforces nothing is harmless, because the planner does not search it by such a comparison.
//!
//! A domain over `bpchar` without a length is refused for the same reason: its stored key has the
//! trailing blanks that `=` ignores. Foreign keys and hash partitioning do ignore them.
//!
//! The check looks at a statement's result, and so also covers a type that gains such a field.

use std::collections::BTreeSet;

use catalog::partitions::Strategy;
use catalog::user_values::under_domain;
use catalog::{
    Catalog, ConstraintKind, Descriptor, DescriptorChange, IndexColumn, IndexKey, Relation,
};
use functions::{TypeCatalog, collations};
use types::{Oid, SqlResult, oid};

use crate::context::Scope;
use crate::errors::unsupported;
use crate::table::retype::{contained_types, tables_storing};
use crate::{display, type_names};

/// A key that would not be enforced under `=`.
struct UnenforcedKey {
    /// The index, the foreign key, or the partitioned table.
    owner: Oid,
    kind: &'static str,
    type_oid: Oid,
}

/// Fails if the statement has made such a key. One that is already stored stays usable,
/// and is still inherited by new partitions.
pub(crate) fn refuse_new_unenforced_keys(scope: &Scope<'_>) -> SqlResult<()> {
    let (before, catalog) = (scope.environment().catalog(), scope.catalog());
    for table in affected_tables(scope).into_iter().filter_map(|oid| catalog.relation(oid)) {
        let old = before.relation(table.oid).map(|old| unenforced_keys(before, old));
        let is_new = |key: &UnenforcedKey| {
            table.parent_object(key.owner).is_none()
                && old.iter().flatten().all(|known| known.owner != key.owner)
        };
        if let Some(key) = unenforced_keys(catalog, table).into_iter().find(is_new) {
            let (kind, shown) = (key.kind, display::type_name(scope, key.type_oid));
            let name = &table.name;
            let error =
                unsupported(format!("{kind} of table \"{name}\" cannot contain type {shown}"));
            return Err(match has_unsized_domain(catalog, key.type_oid) {
                true => error
                    .detail("The type is or contains a domain over bpchar without a length.")
                    .hint("Define the domain over character(n) or text."),
                false => error
                    .detail("The type has a field with a nondeterministic collation.")
                    .hint("Use the fields as separate parts of the key."),
            });
        }
    }
    Ok(())
}

/// The relations that the statement has changed, and the tables that use a changed type with such a
/// field.
fn affected_tables(scope: &Scope<'_>) -> BTreeSet<Oid> {
    let (catalog, mut tables) = (scope.catalog(), BTreeSet::new());
    for change in scope.changes() {
        let ty = if let DescriptorChange::Put(Descriptor::Relation(relation)) = change {
            tables.insert(relation.oid);
            relation.type_oid
        } else if let DescriptorChange::Put(Descriptor::Type(user_type)) = change {
            user_type.oid
        } else {
            continue;
        };
        if has_nondeterministic_field(catalog, ty) || has_unsized_domain(catalog, ty) {
            tables.extend(tables_storing(catalog, ty).map(|table| table.oid));
        }
    }
    tables
}

fn unenforced_keys(catalog: &Catalog, table: &Relation) -> Vec<UnenforcedKey> {
    let column_type = |number| table.column_by_number(number).map_or(0, |one| one.type_oid);
    let types_of = |parts: &[IndexColumn]| -> Vec<Oid> {
        let type_of = |part: &IndexColumn| match &part.key {
            IndexKey::Column(number) => column_type(*number),
            IndexKey::Expression { type_oid, .. } => *type_oid,
        };
        parts.iter().map(type_of).collect()
    };
    let mut keys = Vec::new();
    let mut check = |owner: Oid, kind: &'static str, types: Vec<Oid>, keeps_blanks: bool| {
        let found = types.into_iter().find(|ty| {
            has_nondeterministic_field(catalog, *ty)
                || keeps_blanks && has_unsized_domain(catalog, *ty)
        });
        keys.extend(found.map(|type_oid| UnenforcedKey { owner, kind, type_oid }));
    };
    if let Some(partitioning) = &table.partitioning {
        check(
            table.oid,
            "partition key",
            types_of(&partitioning.keys),
            partitioning.strategy != Strategy::Hash,
        );
    }
    for index in table.indexes.iter().filter(|index| table.is_key(index)) {
        check(index.oid, "unique key", types_of(&index.columns), true);
    }
    for constraint in &table.constraints {
        match &constraint.kind {
            ConstraintKind::ForeignKey(key) => {
                let types = key.columns.iter().map(|number| column_type(*number));
                check(constraint.oid, "foreign key", types.collect(), false);
            }
            ConstraintKind::Exclude(exclusion) => {
                let columns = table.index_by_oid(exclusion.index).map(|one| &one.columns[..]);
                check(
                    exclusion.index,
                    "exclusion constraint",
                    types_of(columns.unwrap_or(&[])),
                    true,
                );
            }
            ConstraintKind::Check { .. }
            | ConstraintKind::PrimaryKey { .. }
            | ConstraintKind::Unique { .. } => {}
        }
    }
    keys
}

/// Whether the type is or contains a domain over `bpchar` without a length.
fn has_unsized_domain(catalog: &Catalog, ty: Oid) -> bool {
    let is_unsized = |part| matches!(under_domain(catalog, part, -1), (oid::BPCHAR, ..0));
    contained_types(catalog, ty).into_iter().any(is_unsized)
}

/// Looks through domains, arrays, ranges and other composite types.
fn has_nondeterministic_field(catalog: &Catalog, ty: Oid) -> bool {
    if !catalog.collations().any(|collation| collation.is_nondeterministic) {
        return false;
    }
    contained_types(catalog, ty).into_iter().any(|composite| {
        let declared = |field: &str| match catalog.relation_of_row_type(composite) {
            Some(table) => table.column(field)?.collation.as_deref(),
            None => catalog.user_type(composite)?.collation_of(field),
        };
        let fields = type_names::composite_fields(catalog, composite);
        fields.into_iter().flatten().any(|(name, field)| {
            let stored = declared(&name).or_else(|| domain_collation(catalog, field.oid));
            let found = stored.and_then(|one| catalog.collation(collations::by_name(one)?));
            found.is_some_and(|collation| collation.is_nondeterministic)
        })
    })
}

/// The collation of the outermost domain that declares one, among `ty` and the types below it.
fn domain_collation(catalog: &Catalog, mut ty: Oid) -> Option<&str> {
    while ty >= oid::FIRST_USER_OID {
        limits::check();
        if let Some(stored) = catalog.user_type(ty).and_then(|domain| domain.collation_of("")) {
            return Some(stored);
        }
        let facts = catalog.facts(ty)?;
        ty = if facts.base == 0 { facts.element } else { facts.base };
    }
    None
}
