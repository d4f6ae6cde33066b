//! The `information_schema` views that list privileges and enabled roles.

use std::collections::HashMap;

use functions::extensions::{is_usable, of_function};
use types::{Datum, Oid};

use super::{Builder, collations, shown_relations, yes_or_no};
use crate::built_in_functions::all_changes;
use crate::calls::WORDS;
use crate::descriptor::{Grant, UserTypeKind};
use crate::facts::text;
use crate::pg_catalog::routines::function_schema;
use crate::privileges::{self, default_grant};
use crate::snapshot::BOOTSTRAP_ROLE;

fn role_name(builder: &Builder<'_>, role: Oid) -> Datum {
    if role == 0 { text("PUBLIC") } else { text(&builder.scope.role_name(role)) }
}

fn concerns(builder: &Builder<'_>, grant: &Grant) -> bool {
    let scope = builder.scope;
    let role = scope.context.current_role();
    // The `role_*` views show only privileges granted to or by an enabled role. The other views
    // also show privileges granted to PUBLIC.
    let public = grant.grantee == 0 && !scope.relation.name.starts_with("role_");
    public
        || privileges::has_privileges_of(scope.catalog, role, grant.grantee)
        || privileges::has_privileges_of(scope.catalog, role, grant.grantor)
}

fn each_privilege(grant: &Grant, owner: Oid) -> Vec<(&'static str, bool)> {
    grant
        .privileges
        .chars()
        .filter(|letter| *letter != privileges::MAINTAIN)
        .filter_map(|letter| {
            let (_, word) = WORDS.iter().find(|(known, _)| *known == letter)?;
            Some((*word, grant.grantable.contains(letter) || grant.grantee == owner))
        })
        .collect()
}

pub(super) fn table_privileges(builder: &mut Builder<'_>) {
    for relation in shown_relations(builder.scope) {
        for grant in privileges::relation_grants(relation) {
            if !concerns(builder, &grant) {
                continue;
            }
            for (word, grantable) in each_privilege(&grant, relation.owner) {
                builder.row(&[
                    ("grantor", role_name(builder, grant.grantor)),
                    ("grantee", role_name(builder, grant.grantee)),
                    ("table_catalog", builder.database()),
                    ("table_schema", builder.schema(relation.schema)),
                    ("table_name", text(&relation.name)),
                    ("privilege_type", text(word)),
                    ("is_grantable", yes_or_no(grantable)),
                    ("with_hierarchy", yes_or_no(word == "SELECT")),
                ]);
            }
        }
    }
}

pub(super) fn column_privileges(builder: &mut Builder<'_>) {
    for relation in shown_relations(builder.scope) {
        let of_table = privileges::relation_grants(relation);
        for column in relation.live_columns() {
            for grant in of_table.iter().chain(column.grants.iter().flatten()) {
                if !concerns(builder, grant) {
                    continue;
                }
                for (word, grantable) in each_privilege(grant, relation.owner) {
                    if !matches!(word, "SELECT" | "INSERT" | "UPDATE" | "REFERENCES") {
                        continue;
                    }
                    builder.row(&[
                        ("grantor", role_name(builder, grant.grantor)),
                        ("grantee", role_name(builder, grant.grantee)),
                        ("table_catalog", builder.database()),
                        ("table_schema", builder.schema(relation.schema)),
                        ("table_name", text(&relation.name)),
                        ("column_name", text(&column.name)),
                        ("privilege_type", text(word)),
                        ("is_grantable", yes_or_no(grantable)),
                    ]);
                }
            }
        }
    }
}

/// The default grants on a routine or a type.
fn public_grants(owner: Oid, letter: &str) -> [Grant; 2] {
    [default_grant(0, owner, letter), default_grant(owner, owner, letter)]
}

/// Adds a row for each of `grants` that has the privilege `letter`, which the view calls `word`.
/// `object` holds the columns that name the object.
fn object_privileges(
    builder: &mut Builder<'_>,
    object: &[(&str, Datum)],
    (owner, grants): (Oid, &[Grant]),
    (letter, word): (char, &str),
) {
    for grant in grants.iter().filter(|grant| grant.privileges.contains(letter)) {
        if concerns(builder, grant) {
            let is_owner = grant.grantee != 0
                && privileges::has_privileges_of(builder.scope.catalog, grant.grantee, owner);
            let privilege = [
                ("grantor", role_name(builder, grant.grantor)),
                ("grantee", role_name(builder, grant.grantee)),
                ("privilege_type", text(word)),
                ("is_grantable", yes_or_no(is_owner || grant.grantable.contains(letter))),
            ];
            builder.row(&[object, &privilege].concat());
        }
    }
}

pub(super) fn routine_privileges(builder: &mut Builder<'_>) {
    let (catalog, wanted) = (builder.scope.catalog, builder.scope.equal_text("routine_name"));
    let mut add = |schema, name: &str, number: Oid, owner, grants: &[Grant]| {
        if wanted.is_none_or(|wanted| wanted == name) {
            let object = [
                ("specific_catalog", builder.database()),
                ("specific_schema", builder.schema(schema)),
                ("specific_name", text(&format!("{name}_{number}"))),
                ("routine_catalog", builder.database()),
                ("routine_schema", builder.schema(schema)),
                ("routine_name", text(name)),
            ];
            object_privileges(builder, &object, (owner, grants), ('X', "EXECUTE"));
        }
    };
    let changed: HashMap<Oid, &[Grant]> = all_changes(catalog)
        .filter_map(|(function, change)| Some((function.oid, change.grants.as_deref()?)))
        .collect();
    let unchanged = public_grants(BOOTSTRAP_ROLE, "X");
    for function in functions::tables::all_functions() {
        if is_usable(catalog, of_function(function.oid)) {
            let grants = changed.get(&function.oid).copied().unwrap_or(&unchanged);
            add(function_schema(function), &function.name, function.oid, BOOTSTRAP_ROLE, grants);
        }
    }
    for routine in catalog.routines() {
        let grants = privileges::routine_grants(routine);
        add(routine.schema, &routine.name, routine.oid, routine.owner, &grants);
    }
}

pub(super) fn usage_privileges(builder: &mut Builder<'_>) {
    let scope = builder.scope;
    let mut add = |kind: &str, schema, name: &str, owner, grants: &[Grant]| {
        let object = [
            ("object_catalog", builder.database()),
            ("object_schema", builder.schema(schema)),
            ("object_name", text(name)),
            ("object_type", text(kind)),
        ];
        object_privileges(builder, &object, (owner, grants), ('U', "USAGE"));
    };
    for (schema, name, owner) in collations(scope) {
        add("COLLATION", schema, name, owner, &[default_grant(0, owner, "U")]);
    }
    for one in scope.catalog.user_types() {
        if matches!(one.kind, UserTypeKind::Domain { .. }) {
            add("DOMAIN", one.schema, &one.name, one.owner, &privileges::type_grants(one));
        }
    }
    for one in scope.user_relations().filter(|relation| relation.sequence.is_some()) {
        add("SEQUENCE", one.schema, &one.name, one.owner, &privileges::relation_grants(one));
    }
}

/// The privileges on composite types, including the row types of relations.
pub(super) fn udt_privileges(builder: &mut Builder<'_>) {
    let scope = builder.scope;
    let mut add = |schema, name: &str, owner, grants: &[Grant]| {
        let object = [
            ("udt_catalog", builder.database()),
            ("udt_schema", builder.schema(schema)),
            ("udt_name", text(name)),
        ];
        object_privileges(builder, &object, (owner, grants), ('U', "TYPE USAGE"));
    };
    for one in scope.catalog.user_types() {
        if matches!(one.kind, UserTypeKind::Composite(_)) {
            add(one.schema, &one.name, one.owner, &privileges::type_grants(one));
        }
    }
    for one in scope.relations().filter(|relation| relation.type_oid != 0) {
        add(one.schema, &one.name, one.owner, &public_grants(one.owner, "U"));
    }
}

pub(super) fn enabled_roles(builder: &mut Builder<'_>) {
    let scope = builder.scope;
    for role in scope.catalog.roles() {
        if privileges::has_privileges_of(scope.catalog, scope.context.current_role(), role.oid) {
            builder.row(&[("role_name", text(&role.name))]);
        }
    }
}

pub(super) fn applicable_roles(builder: &mut Builder<'_>) {
    let scope = builder.scope;
    let only_administrable = scope.relation.name != "applicable_roles";
    for role in scope.catalog.roles() {
        if !privileges::has_privileges_of(scope.catalog, scope.context.current_role(), role.oid) {
            continue;
        }
        for membership in role.member_of.iter().filter(|m| m.admin || !only_administrable) {
            builder.row(&[
                ("grantee", text(&role.name)),
                ("role_name", role_name(builder, membership.role)),
                ("is_grantable", yes_or_no(membership.admin)),
            ]);
        }
    }
}
