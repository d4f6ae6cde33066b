//! Checks that the databases, schemas and roles that replayed DDL names are still the same.
//!
//! The guard notices that an object was renamed only if the DDL changes that object. After a swap
//! of two schemas, `DROP TABLE live.orders` would drop another table, which is not newer.

use std::collections::BTreeSet;

use catalog::bound::{Reference, Tree, texts_mut};
use catalog::{Catalog, ConstraintKind, Descriptor, quote_identifier};
use types::{Oid, SqlResult};

use super::history::Redefinition;
use super::printer::{Printer, literal};
use super::script::{Replay, fail_if};

/// The schemas of the relations, routines and types that a definition names.
fn used_schemas(catalog: &Catalog, defined: &Descriptor) -> Vec<Oid> {
    let mut used = Vec::new();
    for text in texts_mut(&mut defined.clone()) {
        for reference in Tree::decode(text).into_iter().flat_map(|tree| tree.references) {
            if let Reference::Relation(oid)
            | Reference::Column(oid, _)
            | Reference::Routine(oid)
            | Reference::Type(oid) = reference
            {
                used.push(oid);
            }
        }
    }
    if let Descriptor::Relation(table) = defined {
        used.extend(table.live_columns().map(|column| column.type_oid));
        for constraint in &table.constraints {
            if let ConstraintKind::ForeignKey(key) = &constraint.kind {
                used.push(key.parent);
            }
        }
    }
    let schema_of = |oid| {
        let of_relation = catalog.relation(oid).map(|one| one.schema);
        let of_routine = catalog.routine(oid).map(|one| one.schema);
        of_relation.or(of_routine).or(catalog.user_type(oid).map(|one| one.schema))
    };
    used.into_iter().filter_map(schema_of).collect()
}

/// Makes the transaction fail if one of the names now stands for another object. `old` and `new`
/// print the catalog before and after `changes`.
pub fn check(
    old: &Printer,
    new: &Printer,
    changes: &[Redefinition],
    roles: &BTreeSet<Oid>,
    replay: &mut Replay<'_>,
) -> SqlResult<()> {
    let mut require = |oid: Oid, lookup: String, object: String| {
        // The replay, or the operator, gives a new object another OID.
        if replay.dependencies().was_created(oid) {
            return Ok(());
        }
        let differs = format!("{lookup}::oid IS DISTINCT FROM '{oid}'");
        replay.statements(old, &fail_if(&differs, &format!("{object} was dropped or renamed")))
    };
    if let Some(database) = old.catalog.own_database() {
        let lookup = "(SELECT oid FROM pg_database WHERE datname = current_database())";
        let name = quote_identifier(&database.name);
        require(database.oid, lookup.to_owned(), format!("database {name}"))?;
    }
    let changes = changes.iter().filter(|change| change.database == old.catalog.database);
    let objects = changes.clone().flat_map(|change| change.before.iter().chain(&change.after));
    let mut schemas: BTreeSet<Oid> = objects.filter_map(Descriptor::schema).collect();
    for defined in changes.filter_map(|change| change.after.as_ref()) {
        schemas.extend(used_schemas(&new.catalog, defined));
    }
    for schema in schemas.into_iter().filter_map(|oid| old.catalog.schema(oid)) {
        let name = quote_identifier(&schema.name);
        let lookup = format!("to_regnamespace({})", literal(&name));
        require(schema.oid, lookup, format!("schema {name}"))?;
    }
    for role in roles.iter().filter_map(|role| new.catalog.role(*role)) {
        let name = new.role(role.oid);
        require(role.oid, format!("to_regrole({})", literal(&name)), format!("role {name}"))?;
    }
    Ok(())
}
