//! The rows of `pg_shdepend`, which lists the roles that objects depend on.

use types::{Datum, Oid, Row, oid};

use super::constraints::{
    AUTHID_CATALOG, CLASS_CATALOG, DATABASE_CATALOG, NAMESPACE_CATALOG, POLICY_CATALOG,
    PROC_CATALOG, TYPE_CATALOG,
};
use super::publications::PUBLICATION_CATALOG;
use crate::descriptor::Grant;
use crate::scope::{Scope, letter};

/// The rows of `pg_shdepend`, which lists the roles that objects depend on. The objects covered are
/// the databases themselves, and the current database's schemas, relations, types, functions,
/// publications and policies.
pub fn pg_shdepend(scope: &Scope<'_>) -> Vec<Row> {
    let catalog = scope.catalog;
    let mut found = std::collections::BTreeSet::new();
    let mut add =
        |class: Oid, object: Oid, column: i16, owner: Oid, grants: &Option<Vec<Grant>>| {
            found.extend((column == 0).then_some((class, object, column, owner, 'o')));
            let named = grants.iter().flatten().flat_map(|grant| [grant.grantee, grant.grantor]);
            found.extend(
                named.filter(|role| *role != owner).map(|role| (class, object, column, role, 'a')),
            );
        };
    catalog.databases().for_each(|one| add(DATABASE_CATALOG, one.oid, 0, one.owner, &one.grants));
    catalog.schemas().for_each(|one| add(NAMESPACE_CATALOG, one.oid, 0, one.owner, &one.grants));
    catalog.user_types().for_each(|one| add(TYPE_CATALOG, one.oid, 0, one.owner, &one.grants));
    catalog.routines().for_each(|one| add(PROC_CATALOG, one.oid, 0, one.owner, &one.grants));
    for (function, change) in crate::built_in_functions::all_changes(catalog) {
        add(PROC_CATALOG, function.oid, 0, crate::BOOTSTRAP_ROLE, &change.grants);
    }
    catalog.publications().for_each(|one| add(PUBLICATION_CATALOG, one.oid, 0, one.owner, &None));
    for table in scope.user_relations() {
        add(CLASS_CATALOG, table.oid, 0, table.owner, &table.grants);
        table
            .live_columns()
            .for_each(|one| add(CLASS_CATALOG, table.oid, one.number, table.owner, &one.grants));
    }
    for policy in catalog.all_row_security().flat_map(|security| &security.policies) {
        found.extend(policy.roles.iter().map(|role| (POLICY_CATALOG, policy.oid, 0, *role, 'r')));
    }
    found.retain(|dependency| dependency.3 >= oid::FIRST_USER_OID);
    let rows = found.into_iter().map(|(class, object, column, role, kind)| {
        vec![
            Datum::Oid(if class == DATABASE_CATALOG { 0 } else { catalog.database }),
            Datum::Oid(class),
            Datum::Oid(object),
            Datum::Int4(column.into()),
            Datum::Oid(AUTHID_CATALOG),
            Datum::Oid(role),
            letter(kind),
        ]
    });
    rows.collect()
}
