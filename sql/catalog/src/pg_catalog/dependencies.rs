//! `pg_depend`: what cannot be without what. pg_dump writes objects in this order.

use types::{Datum, Oid, Row, oid};

use super::constraints::{
    ATTRDEF_CATALOG, CLASS_CATALOG, CONSTRAINT_CATALOG, EXTENSION_CATALOG, NAMESPACE_CATALOG,
    POLICY_CATALOG, PROC_CATALOG, REWRITE_CATALOG, STATISTICS_CATALOG, TRIGGER_CATALOG,
    TYPE_CATALOG,
};
use super::routines::PLPGSQL_EXTENSION;
use crate::definitions::{relations_of, routines_of};
use crate::descriptor::{
    Constraint, ConstraintKind, Exclusion, Generated, IndexKey, Relation, Routine, UserType,
    UserTypeKind,
};
use crate::partitions::Partition;
use crate::scope::{Scope, letter, part_oid};
use crate::snapshot::SYS;

/// A catalog, an object in it, and a part of that object or 0.
type Object = (Oid, Oid, i32);

/// `kind` is as in `pg_depend.deptype`: `n` normal, `a` automatic, `i` internal, `e` member of an extension.
pub(super) fn dependency(object: Object, on: Object, kind: char) -> Row {
    vec![
        Datum::Oid(object.0),
        Datum::Oid(object.1),
        Datum::Int4(object.2),
        Datum::Oid(on.0),
        Datum::Oid(on.1),
        Datum::Int4(on.2),
        letter(kind),
    ]
}

fn on_type(object: Object, type_oid: Oid, rows: &mut Vec<Row>) {
    if type_oid >= oid::FIRST_USER_OID && types::builtin::type_info(type_oid).is_none() {
        rows.push(dependency(object, (TYPE_CATALOG, type_oid, 0), 'n'));
    }
}

fn on_routines_of(scope: &Scope<'_>, object: Object, sql: &str, rows: &mut Vec<Row>) {
    for routine in routines_of(scope, sql) {
        rows.push(dependency(object, (PROC_CATALOG, routine, 0), 'n'));
    }
}

pub fn pg_depend(scope: &Scope<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for user_type in scope.catalog.user_types() {
        of_type(scope, user_type, &mut rows);
    }
    for routine in scope.catalog.routines() {
        of_routine(scope, routine, &mut rows);
    }
    for relation in scope.user_relations() {
        of_relation(scope, relation, &mut rows);
    }
    for statistics in scope.catalog.extended_statistics() {
        let object = (STATISTICS_CATALOG, statistics.oid, 0);
        rows.push(dependency(object, (NAMESPACE_CATALOG, statistics.schema, 0), 'n'));
        for number in &statistics.columns {
            let on = (CLASS_CATALOG, statistics.table, i32::from(*number));
            rows.push(dependency(object, on, 'a'));
        }
    }
    for security in scope.catalog.all_row_security() {
        for policy in &security.policies {
            let object = (POLICY_CATALOG, policy.oid, 0);
            rows.push(dependency(object, (CLASS_CATALOG, security.table, 0), 'a'));
            for (relation, column) in &policy.columns {
                let on = (CLASS_CATALOG, *relation, i32::from(*column));
                rows.push(dependency(object, on, 'n'));
            }
            for routine in &policy.routines {
                rows.push(dependency(object, (PROC_CATALOG, *routine, 0), 'n'));
            }
        }
    }
    super::operators::dependencies(scope, &mut rows);
    own_dependencies(scope, &mut rows);
    of_text_search(scope.catalog, &mut rows);
    rows
}

fn of_type(scope: &Scope<'_>, user_type: &UserType, rows: &mut Vec<Row>) {
    let own = (TYPE_CATALOG, user_type.oid, 0);
    rows.push(dependency(own, (NAMESPACE_CATALOG, user_type.schema, 0), 'n'));
    if user_type.array_oid != 0 {
        rows.push(dependency((TYPE_CATALOG, user_type.array_oid, 0), own, 'i'));
    }
    match &user_type.kind {
        UserTypeKind::Domain { base, default, checks, .. } => {
            on_type(own, *base, rows);
            on_routines_of(scope, own, default.as_deref().unwrap_or_default(), rows);
            for ((_, sql), part) in checks.iter().zip(0..) {
                let check = (CONSTRAINT_CATALOG, part_oid(user_type.oid, part), 0);
                rows.push(dependency(check, own, 'a'));
                on_routines_of(scope, check, sql, rows);
            }
        }
        UserTypeKind::Composite(fields) => {
            let relation = part_oid(user_type.oid, 0);
            rows.push(dependency((CLASS_CATALOG, relation, 0), own, 'i'));
            for ((_, type_oid, _), number) in fields.iter().zip(1..) {
                on_type((CLASS_CATALOG, relation, number), *type_oid, rows);
            }
        }
        UserTypeKind::Enum(_) => {}
        UserTypeKind::Range(parts) => on_type(own, parts.subtype, rows),
        UserTypeKind::Multirange { range } => {
            rows.push(dependency(own, (TYPE_CATALOG, *range, 0), 'i'));
        }
    }
}

fn of_routine(scope: &Scope<'_>, routine: &Routine, rows: &mut Vec<Row>) {
    let own = (PROC_CATALOG, routine.oid, 0);
    rows.push(dependency(own, (NAMESPACE_CATALOG, routine.schema, 0), 'n'));
    on_type(own, routine.result, rows);
    for argument in &routine.arguments {
        on_type(own, argument.type_oid, rows);
        on_routines_of(scope, own, argument.default.as_deref().unwrap_or_default(), rows);
    }
    for used in &routine.depends_on {
        let class =
            if scope.catalog.routine(*used).is_some() { PROC_CATALOG } else { CLASS_CATALOG };
        rows.push(dependency(own, (class, *used, 0), 'n'));
    }
}

fn of_relation(scope: &Scope<'_>, relation: &Relation, rows: &mut Vec<Row>) {
    let own = (CLASS_CATALOG, relation.oid, 0);
    rows.push(dependency(own, (NAMESPACE_CATALOG, relation.schema, 0), 'n'));
    if relation.type_oid != 0 {
        let row_type = (TYPE_CATALOG, relation.type_oid, 0);
        rows.push(dependency(row_type, own, 'i'));
        if relation.array_type_oid != 0 {
            rows.push(dependency((TYPE_CATALOG, relation.array_type_oid, 0), row_type, 'i'));
        }
    }
    if let Some((owner, number)) = relation.sequence.as_ref().and_then(|s| s.owned_by) {
        let is_identity = scope.catalog.relation(owner).is_some_and(|owner| {
            owner.column_by_number(number).is_some_and(|column| {
                matches!(column.generated, Generated::IdentityAlways | Generated::IdentityByDefault)
            })
        });
        let on = (CLASS_CATALOG, owner, number.into());
        rows.push(dependency(own, on, if is_identity { 'i' } else { 'a' }));
    }
    for parent in &relation.inheritance.parents {
        rows.push(dependency(own, (CLASS_CATALOG, *parent, 0), 'n'));
    }
    on_type(own, relation.of_type, rows);
    if let Some(partition) = &relation.partition {
        rows.push(dependency(own, (CLASS_CATALOG, partition.parent, 0), 'a'));
        of_partition(relation, partition, rows);
    }
    for column in relation.live_columns() {
        let own = (CLASS_CATALOG, relation.oid, i32::from(column.number));
        on_type(own, column.type_oid, rows);
        let Some(expression) = &column.default else { continue };
        let default = (ATTRDEF_CATALOG, part_oid(relation.oid, column.number as u32), 0);
        let is_generated = column.is_generated();
        rows.push(dependency(default, own, if is_generated { 'i' } else { 'a' }));
        let mut named = relations_of(scope, expression);
        named.extend(column.owned_sequence.filter(|owned| !named.contains(owned)));
        for sequence in named {
            rows.push(dependency(default, (CLASS_CATALOG, sequence, 0), 'n'));
        }
        on_routines_of(scope, default, expression, rows);
    }
    for constraint in &relation.constraints {
        of_constraint(scope, relation, constraint, rows);
    }
    of_indexes(scope, relation, rows);
    for trigger in &relation.triggers {
        let trigger_object = (TRIGGER_CATALOG, trigger.oid, 0);
        rows.push(dependency(trigger_object, own, 'a'));
        if scope.catalog.routine(trigger.function).is_some() {
            rows.push(dependency(trigger_object, (PROC_CATALOG, trigger.function, 0), 'n'));
        }
    }
    if let Some(view) = &relation.view {
        let rule = (REWRITE_CATALOG, part_oid(relation.oid, 0), 0);
        rows.push(dependency(rule, own, 'i'));
        for used in &view.depends_on {
            rows.push(dependency(rule, (CLASS_CATALOG, *used, 0), 'n'));
        }
        on_routines_of(scope, rule, &view.query, rows);
    }
}

/// What a partition has because its parent has it: it cannot be without either (`P`, `S`).
fn of_partition(relation: &Relation, partition: &Partition, rows: &mut Vec<Row>) {
    let table = (CLASS_CATALOG, relation.oid, 0);
    let mut both = |own: Object, parent: Object| {
        rows.push(dependency(own, parent, 'P'));
        rows.push(dependency(own, table, 'S'));
    };
    let owner =
        |index: Oid| relation.constraints.iter().find(|known| index_of(known) == Some(index));
    for (own, parent) in &partition.indexes {
        // An index that a constraint owns depends on that alone.
        if owner(*own).is_none() {
            both((CLASS_CATALOG, *own, 0), (CLASS_CATALOG, *parent, 0));
        }
    }
    for (own, parent) in &partition.inherited {
        let of_constraint = relation.constraints.iter().find(|known| known.oid == *own);
        if of_constraint.is_some_and(|known| !matches!(known.kind, ConstraintKind::Check { .. })) {
            both((CONSTRAINT_CATALOG, *own, 0), (CONSTRAINT_CATALOG, *parent, 0));
        }
        if relation.triggers.iter().any(|known| known.oid == *own) {
            both((TRIGGER_CATALOG, *own, 0), (TRIGGER_CATALOG, *parent, 0));
        }
    }
}

/// The index that a constraint owns.
fn index_of(constraint: &Constraint) -> Option<Oid> {
    match &constraint.kind {
        ConstraintKind::PrimaryKey { index }
        | ConstraintKind::Unique { index }
        | ConstraintKind::Exclude(Exclusion { index, .. }) => Some(*index),
        _ => None,
    }
}

/// Indexes that belong to no constraint.
fn of_indexes(scope: &Scope<'_>, relation: &Relation, rows: &mut Vec<Row>) {
    for index in &relation.indexes {
        if relation.constraints.iter().any(|known| index_of(known) == Some(index.oid)) {
            continue;
        }
        let own = (CLASS_CATALOG, index.oid, 0);
        for column in &index.columns {
            match &column.key {
                IndexKey::Column(number) => {
                    let on = (CLASS_CATALOG, relation.oid, i32::from(*number));
                    rows.push(dependency(own, on, 'a'));
                }
                IndexKey::Expression { sql, .. } => on_routines_of(scope, own, sql, rows),
            }
        }
    }
}

/// The schema `sys` and what is in it come with the server, as PL/pgSQL does: as that extension's, pg_dump leaves them out.
fn own_dependencies(scope: &Scope<'_>, rows: &mut Vec<Row>) {
    let relations = scope.catalog.relations().filter(|relation| relation.schema == SYS);
    let functions = functions::tables::all_functions()
        .filter(|function| super::routines::function_schema(function) == SYS);
    let objects = relations
        .map(|relation| (CLASS_CATALOG, relation.oid, 0))
        .chain(functions.map(|function| (PROC_CATALOG, function.oid, 0)))
        .chain([(NAMESPACE_CATALOG, SYS, 0)]);
    rows.extend(objects.map(|own| dependency(own, (EXTENSION_CATALOG, PLPGSQL_EXTENSION, 0), 'e')));
}

fn of_constraint(
    scope: &Scope<'_>,
    relation: &Relation,
    constraint: &Constraint,
    rows: &mut Vec<Row>,
) {
    let table = relation.oid;
    let own = (CONSTRAINT_CATALOG, constraint.oid, 0);
    let on_columns = |numbers: &[i16], table: Oid, kind: char, rows: &mut Vec<Row>| {
        for number in numbers {
            rows.push(dependency(own, (CLASS_CATALOG, table, i32::from(*number)), kind));
        }
    };
    match &constraint.kind {
        ConstraintKind::Check { columns, sql, .. } => {
            on_columns(columns, table, 'a', rows);
            on_columns(columns, table, 'n', rows);
            on_routines_of(scope, own, sql, rows);
        }
        ConstraintKind::PrimaryKey { index }
        | ConstraintKind::Unique { index }
        | ConstraintKind::Exclude(Exclusion { index, .. }) => {
            rows.push(dependency((CLASS_CATALOG, *index, 0), own, 'i'));
            let columns = relation.index_by_oid(*index).map_or(&[][..], |index| &index.columns);
            for column in columns {
                if let IndexKey::Column(number) = column.key {
                    on_columns(&[number], table, 'a', rows);
                }
            }
        }
        ConstraintKind::ForeignKey(key) => {
            on_columns(&key.columns, table, 'a', rows);
            on_columns(&key.parent_columns, key.parent, 'n', rows);
            rows.push(dependency(own, (CLASS_CATALOG, key.parent_index, 0), 'n'));
        }
    }
}

fn of_text_search(catalog: &crate::Catalog, rows: &mut Vec<Row>) {
    use crate::pg_catalog::text_search::{TextSearchObject, by_oid, members};
    let address = |object: &TextSearchObject| (object.class() as Oid, object.oid, 0);
    for object in catalog.text_search_objects() {
        let needed = object
            .needs()
            .into_iter()
            .filter_map(|needed| by_oid(catalog, needed))
            .map(|needed| address(&needed));
        rows.extend(
            needed
                .chain([(NAMESPACE_CATALOG, object.schema, 0)])
                .map(|on| dependency(address(object), on, 'n')),
        );
    }
    for extension in catalog.extensions() {
        rows.extend(
            members(extension).iter().map(|member| {
                dependency(address(member), (EXTENSION_CATALOG, extension.oid, 0), 'e')
            }),
        );
    }
}
