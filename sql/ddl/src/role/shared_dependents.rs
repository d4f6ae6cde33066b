//! Lists the objects, in all databases, that prevent DROP ROLE.

use types::{Oid, SqlResult};

use crate::context::Scope;
use crate::dependents::Object;
use crate::{default_privileges, display, large_object, text_search};

/// Builds the DETAIL lines of the error that a role cannot be dropped: one line for each dependent
/// object in this database, and a count of dependent objects for each other database.
pub(crate) fn describe_dependents(scope: &Scope<'_>, role: Oid) -> SqlResult<Vec<String>> {
    let mut uses = Vec::new();
    for database in scope.catalog().databases_mentioning(role) {
        let is_granted = |grant: &catalog::Grant| grant.grantee == role;
        if database.owner == role {
            uses.push(format!("owner of database {}", database.name));
        } else if database.grants.iter().flatten().any(is_granted) {
            uses.push(format!("privileges for database {}", database.name));
        }
    }
    uses.extend(describe_in_database(scope, role));
    uses.extend(large_object::dependents_of_role(scope, scope.catalog().database, role)?);
    for database in scope.catalog().databases().filter(|one| one.oid != scope.catalog().database) {
        let catalog = (*scope.environment().catalog_of(database.oid)?).clone();
        let other_database = Scope::with_catalog(scope.environment(), catalog);
        let count = describe_in_database(&other_database, role).len()
            + large_object::dependents_of_role(scope, database.oid, role)?.len();
        if count > 0 {
            let objects = if count == 1 { "object" } else { "objects" };
            uses.push(format!("{count} {objects} in database {}", database.name));
        }
    }
    Ok(uses)
}

fn describe_in_database(scope: &Scope<'_>, role: Oid) -> Vec<String> {
    let granted = |grants: &Option<Vec<catalog::Grant>>| {
        grants.iter().flatten().any(|grant| grant.grantee == role || grant.grantor == role)
    };
    let (catalog, mut uses) = (scope.catalog(), Vec::new());
    let mentioning = catalog.mentioning(role);
    let candidates = || mentioning.iter().copied();
    let mut note = |owner: Oid, grants: &Option<Vec<catalog::Grant>>, object: String| {
        if owner == role {
            uses.push(format!("owner of {object}"));
        } else if granted(grants) {
            uses.push(format!("privileges for {object}"));
        }
    };
    for schema in candidates().filter_map(|oid| catalog.schema(oid)) {
        note(schema.owner, &schema.grants, format!("schema {}", schema.name));
    }
    for (function, change) in catalog::built_in_functions::all_changes(scope.catalog()) {
        let shown = catalog::objects::function_signature(scope.catalog(), function);
        note(0, &change.grants, format!("function {shown}"));
    }
    for relation in
        candidates().filter_map(|oid| catalog.relation(oid)).filter(|one| !one.is_virtual())
    {
        let kind = display::relation_kind_name(relation.kind);
        let shown = display::relation_name(scope, relation);
        note(relation.owner, &relation.grants, format!("{kind} {shown}"));
        for column in relation.live_columns() {
            note(0, &column.grants, format!("column {} of table {shown}", column.name));
        }
    }
    for user_type in candidates().filter_map(|oid| catalog.user_type(oid)) {
        let shown = display::visible_name(scope, user_type.schema, &user_type.name);
        note(user_type.owner, &user_type.grants, format!("type {shown}"));
    }
    for routine in candidates().filter_map(|oid| catalog.routine(oid)) {
        let kind = if routine.procedure { "procedure" } else { "function" };
        let shown = display::routine_signature(scope, routine);
        note(routine.owner, &routine.grants, format!("{kind} {shown}"));
    }
    for collation in scope.catalog().collations() {
        note(
            collation.owner,
            &None,
            format!(
                "collation {}",
                display::visible_name(scope, collation.schema, &collation.name)
            ),
        );
    }
    for publication in scope.catalog().publications() {
        note(publication.owner, &None, format!("publication {}", publication.name));
    }
    for object in scope.catalog().text_search_objects() {
        note(object.owner, &None, text_search::describe(scope, object.oid));
    }
    for subscription in scope.catalog().subscriptions() {
        note(subscription.owner, &None, format!("subscription {}", subscription.name));
    }
    for operator in scope.catalog().operators() {
        note(
            operator.owner,
            &None,
            format!("operator {}", display::operator_signature(scope, operator)),
        );
    }
    for statistics in candidates().filter_map(|oid| catalog.statistics(oid)) {
        let shown = display::visible_name(scope, statistics.schema, &statistics.name);
        note(statistics.owner, &None, format!("statistics object {shown}"));
    }
    for security in candidates().filter_map(|oid| catalog.row_security_by_oid(oid)) {
        for policy in security.policies.iter().filter(|policy| policy.roles.contains(&role)) {
            let object = Object::Policy(security.table, policy.oid);
            uses.push(format!("target of {}", display::describe_object(scope, object)));
        }
    }
    for owner in candidates().filter_map(|oid| catalog.role(oid)) {
        for one in &owner.default_privileges {
            let schema = match one.schema {
                0 => String::new(),
                oid => match scope.catalog().schema(oid) {
                    Some(schema) => format!(" in schema {}", schema.name),
                    None => continue,
                },
            };
            let new = default_privileges::plural_kind_name(one.kind);
            let of = format!("new {new} belonging to role {}{schema}", owner.name);
            if owner.oid == role {
                uses.push(format!("owner of default privileges on {of}"));
            } else if granted(&Some(one.grants.clone())) {
                uses.push(format!("privileges for default privileges on {of}"));
            }
        }
    }
    uses
}
