//! The rows of `information_schema`.

pub(crate) mod columns;
mod constraints;
pub(crate) mod domains;
mod grants;
mod routines;
mod triggers;
mod usage;

use types::{Datum, Oid, Row, oid};

pub(crate) use self::constraints::table_of_not_null;
use crate::descriptor::{AttributeNumber, Relation, RelationKind, UserType, UserTypeKind};
use crate::facts::text;
use crate::objects;
use crate::privileges;
use crate::scope::{Scope, format_type, is_system_schema};
use crate::triggers::{DELETE, INSERT, UPDATE};

/// Builds rows from column names and values. Omitted columns are NULL.
struct Builder<'a> {
    scope: &'a Scope<'a>,
    rows: Vec<Row>,
}

impl Builder<'_> {
    fn row(&mut self, values: &[(&str, Datum)]) {
        let columns = &self.scope.relation.columns;
        let mut row = vec![Datum::Null; columns.len()];
        for (name, value) in values {
            let position = columns.iter().position(|column| column.name == *name);
            debug_assert!(position.is_some(), "{}.{name}", self.scope.relation.name);
            if let Some(place) = position.and_then(|position| row.get_mut(position)) {
                *place = value.clone();
            }
        }
        self.rows.push(row);
    }

    fn database(&self) -> Datum {
        text(&self.scope.context.current_database())
    }

    fn schema(&self, schema: Oid) -> Datum {
        text(&self.scope.schema_name(schema))
    }
}

fn yes_or_no(value: bool) -> Datum {
    text(if value { "YES" } else { "NO" })
}

/// Whether the current role has the privileges of an object's owner.
fn owns(scope: &Scope<'_>, owner: Oid) -> bool {
    privileges::has_privileges_of(scope.catalog, scope.context.current_role(), owner)
}

/// Whether the current role owns the relation, or holds one of the `wanted` privileges on the
/// relation or on any of its columns.
fn holds_any(scope: &Scope<'_>, relation: &Relation, wanted: &str) -> bool {
    let role = scope.context.current_role();
    owns(scope, relation.owner)
        || wanted.chars().any(|privilege| {
            privileges::has_any_column_privilege(scope.catalog, role, relation, privilege, false)
        })
}

/// Whether the current role owns the relation, or holds one of the `wanted` privileges on `column`.
fn holds_on_column(
    scope: &Scope<'_>,
    relation: &Relation,
    column: AttributeNumber,
    wanted: &str,
) -> bool {
    let role = scope.context.current_role();
    owns(scope, relation.owner)
        || wanted.chars().any(|privilege| {
            privileges::has_column_privilege(
                scope.catalog,
                role,
                relation,
                column,
                privilege,
                false,
            )
        })
}

/// Whether the current role owns the relation or has a privilege on it. `information_schema` shows
/// no other relations.
fn is_shown(scope: &Scope<'_>, relation: &Relation) -> bool {
    holds_any(scope, relation, "arwdDxtU")
}

fn is_column_shown(scope: &Scope<'_>, relation: &Relation, column: AttributeNumber) -> bool {
    holds_on_column(scope, relation, column, "arwx")
}

/// Whether the current role may see a table's constraints and triggers. It must own the table, or
/// hold a privilege other than SELECT.
fn may_change(scope: &Scope<'_>, relation: &Relation) -> bool {
    holds_any(scope, relation, "awdDxt")
}

/// The types that the current role owns or may use.
fn shown_types<'a>(scope: &Scope<'a>) -> Vec<&'a UserType> {
    let role = scope.context.current_role();
    let is_usable = |one: &&UserType| {
        owns(scope, one.owner) || privileges::has_type_privilege(scope.catalog, role, one, false)
    };
    scope.catalog.user_types().map(|one| &**one).filter(is_usable).collect()
}

/// The tables and views that the current role may see. If the query requires `table_name` or
/// `table_schema` to equal a value, returns only the matching ones.
fn shown_relations<'a>(scope: &Scope<'a>) -> Vec<&'a Relation> {
    let (name, schema) = (scope.equal_text("table_name"), scope.equal_text("table_schema"));
    scope
        .relations()
        .map(|relation| &**relation)
        .filter(|relation| {
            !matches!(relation.kind, RelationKind::Sequence | RelationKind::MaterializedView)
        })
        .filter(|relation| name.is_none_or(|name| name == relation.name))
        .filter(|relation| schema.is_none_or(|schema| schema == scope.schema_name(relation.schema)))
        .filter(|relation| is_shown(scope, relation))
        .collect()
}

fn is_view(relation: &Relation) -> bool {
    matches!(relation.kind, RelationKind::View | RelationKind::VirtualView)
}

pub fn rows(scope: &Scope<'_>) -> Vec<Row> {
    let mut builder = Builder { scope, rows: Vec::new() };
    match scope.relation.name.as_str() {
        "information_schema_catalog_name" => {
            let database = builder.database();
            builder.row(&[("catalog_name", database)]);
        }
        "schemata" => schemata(&mut builder),
        "tables" => tables(&mut builder),
        "views" => views(&mut builder),
        "triggers" => triggers::triggers(&mut builder),
        "triggered_update_columns" => triggers::triggered_update_columns(&mut builder),
        "sequences" => sequences(&mut builder),
        "columns" => columns::columns(&mut builder),
        "attributes" => columns::attributes(&mut builder),
        "domains" => columns::domains(&mut builder),
        "domain_udt_usage" => columns::domain_udt_usage(&mut builder),
        "element_types" => columns::element_types(&mut builder),
        "column_udt_usage" | "column_domain_usage" => columns::usage(&mut builder),
        "user_defined_types" => user_defined_types(&mut builder),
        "table_constraints" => constraints::table_constraints(&mut builder),
        "key_column_usage" => constraints::key_column_usage(&mut builder),
        "constraint_column_usage" => constraints::constraint_column_usage(&mut builder),
        "constraint_table_usage" => constraints::constraint_table_usage(&mut builder),
        "referential_constraints" => constraints::referential_constraints(&mut builder),
        "check_constraints" => constraints::check_constraints(&mut builder),
        "domain_constraints" => constraints::domain_constraints(&mut builder),
        "table_privileges" | "role_table_grants" => grants::table_privileges(&mut builder),
        "column_privileges" | "role_column_grants" => grants::column_privileges(&mut builder),
        "routine_privileges" | "role_routine_grants" => grants::routine_privileges(&mut builder),
        "usage_privileges" | "role_usage_grants" => grants::usage_privileges(&mut builder),
        "udt_privileges" | "role_udt_grants" => grants::udt_privileges(&mut builder),
        "enabled_roles" => grants::enabled_roles(&mut builder),
        "applicable_roles" | "administrable_role_authorizations" => {
            grants::applicable_roles(&mut builder);
        }
        "routines" => routines::routines(&mut builder),
        "parameters" => routines::parameters(&mut builder),
        "view_table_usage" => view_table_usage(&mut builder),
        "view_column_usage"
        | "view_routine_usage"
        | "column_column_usage"
        | "check_constraint_routine_usage"
        | "routine_column_usage"
        | "routine_routine_usage"
        | "routine_sequence_usage"
        | "routine_table_usage" => usage::rows(&mut builder),
        "character_sets" => {
            let database = builder.database();
            builder.row(&[
                ("character_set_name", text("UTF8")),
                ("character_repertoire", text("UCS")),
                ("form_of_use", text("UTF8")),
                ("default_collate_catalog", database),
                ("default_collate_schema", text("pg_catalog")),
                ("default_collate_name", text("C.UTF-8")),
            ]);
        }
        "collations" => collation_rows(&mut builder, ("pad_attribute", "NO PAD")),
        "collation_character_set_applicability" => {
            collation_rows(&mut builder, ("character_set_name", "UTF8"));
        }
        _ => {}
    }
    builder.rows
}

/// The schema, name and owner of each listed collation.
fn collations<'a>(scope: &Scope<'a>) -> impl Iterator<Item = (Oid, &'a str, Oid)> + use<'a> {
    let fixed = ["default", "C", "POSIX", "ucs_basic"];
    let fixed = fixed.map(|name| (crate::PG_CATALOG, name, crate::snapshot::BOOTSTRAP_ROLE));
    let own = scope.catalog.collations().map(|one| (one.schema, one.name.as_str(), one.owner));
    fixed.into_iter().chain(own)
}

fn collation_rows(builder: &mut Builder<'_>, (column, value): (&str, &str)) {
    for (schema, name, _) in collations(builder.scope) {
        builder.row(&[
            ("collation_catalog", builder.database()),
            ("collation_schema", builder.schema(schema)),
            ("collation_name", text(name)),
            (column, text(value)),
        ]);
    }
}

fn schemata(builder: &mut Builder<'_>) {
    let scope = builder.scope;
    let role = scope.context.current_role();
    for schema in scope.catalog.schemas() {
        let may = |privilege| {
            privileges::has_schema_privilege(scope.catalog, role, schema, privilege, false)
        };
        if may('U') || may('C') {
            builder.row(&[
                ("catalog_name", builder.database()),
                ("schema_name", text(&schema.name)),
                ("schema_owner", text(&scope.role_name(schema.owner))),
            ]);
        }
    }
}

/// Whether rows can be written into the relation, also through a view.
fn is_updatable(relation: &Relation) -> bool {
    match &relation.view {
        Some(view) => !view.updatable.is_empty(),
        None => true,
    }
}

fn tables(builder: &mut Builder<'_>) {
    for relation in shown_relations(builder.scope) {
        let kind = match (relation.is_temporary(), is_view(relation)) {
            (true, _) => "LOCAL TEMPORARY",
            (false, true) => "VIEW",
            (false, false) => "BASE TABLE",
        };
        builder.row(&[
            ("table_catalog", builder.database()),
            ("table_schema", builder.schema(relation.schema)),
            ("table_name", text(&relation.name)),
            ("table_type", text(kind)),
            ("is_insertable_into", yes_or_no(is_updatable(relation))),
            ("is_typed", yes_or_no(relation.of_type != 0)),
        ]);
    }
}

fn views(builder: &mut Builder<'_>) {
    let scope = builder.scope;
    for relation in shown_relations(scope).into_iter().filter(|relation| is_view(relation)) {
        let owned = owns(scope, relation.owner);
        let definition = crate::definitions::view(scope, relation, false).filter(|_| owned);
        let check = relation.view.as_ref().and_then(|view| view.check_option.clone());
        let instead = |event| relation.triggers.iter().any(|trigger| trigger.is_instead_of(event));
        builder.row(&[
            ("table_catalog", builder.database()),
            ("table_schema", builder.schema(relation.schema)),
            ("table_name", text(&relation.name)),
            ("view_definition", definition.map_or(Datum::Null, |sql| text(&sql))),
            ("check_option", text(&check.map_or("NONE".to_owned(), |c| c.to_uppercase()))),
            ("is_updatable", yes_or_no(is_updatable(relation))),
            ("is_insertable_into", yes_or_no(is_updatable(relation))),
            ("is_trigger_updatable", yes_or_no(instead(UPDATE))),
            ("is_trigger_deletable", yes_or_no(instead(DELETE))),
            ("is_trigger_insertable_into", yes_or_no(instead(INSERT))),
        ]);
    }
}

fn sequences(builder: &mut Builder<'_>) {
    let scope = builder.scope;
    for relation in scope.user_relations() {
        let Some(sequence) = &relation.sequence else { continue };
        let is_identity = sequence.owned_by.is_some_and(|(table, number)| {
            use crate::descriptor::Generated;
            let column = scope.catalog.relation(table).and_then(|t| t.column_by_number(number));
            column.is_some_and(|column| {
                matches!(column.generated, Generated::IdentityAlways | Generated::IdentityByDefault)
            })
        });
        if is_identity || !is_shown(scope, relation) {
            continue;
        }
        let bits = match sequence.type_oid {
            oid::INT2 => 16,
            oid::INT4 => 32,
            _ => 64,
        };
        builder.row(&[
            ("sequence_catalog", builder.database()),
            ("sequence_schema", builder.schema(relation.schema)),
            ("sequence_name", text(&relation.name)),
            ("data_type", text(&format_type(scope.catalog, sequence.type_oid, -1))),
            ("numeric_precision", Datum::Int4(bits)),
            ("numeric_precision_radix", Datum::Int4(2)),
            ("numeric_scale", Datum::Int4(0)),
            ("start_value", text(&sequence.start.to_string())),
            ("minimum_value", text(&sequence.minimum.to_string())),
            ("maximum_value", text(&sequence.maximum.to_string())),
            ("increment", text(&sequence.increment.to_string())),
            ("cycle_option", yes_or_no(sequence.cycle)),
        ]);
    }
}

fn user_defined_types(builder: &mut Builder<'_>) {
    for user_type in shown_types(builder.scope) {
        if matches!(user_type.kind, UserTypeKind::Composite(_)) {
            builder.row(&[
                ("user_defined_type_catalog", builder.database()),
                ("user_defined_type_schema", builder.schema(user_type.schema)),
                ("user_defined_type_name", text(&user_type.name)),
                ("user_defined_type_category", text("STRUCTURED")),
                ("is_instantiable", yes_or_no(true)),
            ]);
        }
    }
}

fn view_table_usage(builder: &mut Builder<'_>) {
    let scope = builder.scope;
    for relation in scope.user_relations() {
        let Some(view) = &relation.view else { continue };
        for used in &view.depends_on {
            let Some((schema, name)) = objects::relation_parts(scope.catalog, *used) else {
                continue;
            };
            let is_owned = scope.catalog.relation(*used).is_some_and(|one| owns(scope, one.owner));
            if is_system_schema(schema) || !is_owned {
                continue;
            }
            builder.row(&[
                ("view_catalog", builder.database()),
                ("view_schema", builder.schema(relation.schema)),
                ("view_name", text(&relation.name)),
                ("table_catalog", builder.database()),
                ("table_schema", builder.schema(schema)),
                ("table_name", text(name)),
            ]);
        }
    }
}
