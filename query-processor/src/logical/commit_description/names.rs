//! Checks that the databases, schemas and roles that replayed DDL names are still the same.
//!
//! The guard notices that an object was renamed only if the DDL changes that object. After a swap
//! of two schemas, `DROP TABLE live.orders` would drop another table, which is not newer.

use std::collections::BTreeSet;

use catalog::{Descriptor, quote_identifier};
use types::{Oid, SqlResult};

use super::history::Redefinition;
use super::printer::{Printer, literal};
use super::script::{Replay, fail_if};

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
    let objects = changes.flat_map(|change| change.before.iter().chain(&change.after));
    let schemas: BTreeSet<Oid> = objects.filter_map(Descriptor::schema).collect();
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
