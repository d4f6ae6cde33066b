//! Builds `pg_depend`, the dependencies between objects. pg_dump uses them to order its output.

use functions::static_tables::StaticTable;
use types::{Datum, Oid, Row, oid};

use super::constraints::{
    ATTRDEF_CATALOG, CLASS_CATALOG, CONSTRAINT_CATALOG, EXTENSION_CATALOG, NAMESPACE_CATALOG,
    OPERATOR_CATALOG, POLICY_CATALOG, PROC_CATALOG, REWRITE_CATALOG, STATISTICS_CATALOG,
    TRIGGER_CATALOG, TYPE_CATALOG,
};
use super::routines::PLPGSQL_EXTENSION;
use crate::bound::{self, Reference, Site, Stored};
use crate::collations::COLLATION_CATALOG;
use crate::descriptor::{
    Constraint, ConstraintKind, Exclusion, Generated, IndexKey, Relation, Routine, UserType,
    UserTypeKind,
};
use crate::partitions::Partition;
use crate::scope::{Scope, letter, part_oid};
use crate::snapshot::{PG_CATALOG, SYS};

/// An object address as in `pg_depend`: the OID of a system catalog, the OID of an object in it,
/// and a sub-id such as a column number, or 0.
type Object = (Oid, Oid, i32);

/// `kind` is as in `pg_depend.deptype`: `n` normal, `a` automatic, `i` internal, `e` member of an
/// extension.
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
    let is_users = type_oid >= oid::FIRST_USER_OID && types::builtin::type_info(type_oid).is_none();
    if is_users || functions::extensions::of_type(type_oid).is_some() {
        rows.push(dependency(object, (TYPE_CATALOG, type_oid, 0), 'n'));
    }
}

/// The dependencies of a stored expression or query.
fn of_definition(scope: &Scope<'_>, stored: &Stored<'_>) -> Vec<(Object, Object, char)> {
    let owner = stored.descriptor;
    let object = match stored.site {
        Site::Default(column) | Site::Generated(column) => {
            (ATTRDEF_CATALOG, part_oid(owner, column as u32), 0)
        }
        Site::Check(oid) => (CONSTRAINT_CATALOG, oid, 0),
        Site::Index(oid) => (CLASS_CATALOG, oid, 0),
        Site::PartitionKey => (CLASS_CATALOG, owner, 0),
        Site::Trigger(oid) => (TRIGGER_CATALOG, oid, 0),
        Site::View => (REWRITE_CATALOG, part_oid(owner, 0), 0),
        Site::Policy(oid) => (POLICY_CATALOG, oid, 0),
        Site::DomainDefault => (TYPE_CATALOG, owner, 0),
        Site::DomainCheck(position) => (CONSTRAINT_CATALOG, part_oid(owner, position as u32), 0),
        Site::Statistics => (STATISTICS_CATALOG, owner, 0),
        Site::Routine => (PROC_CATALOG, owner, 0),
        Site::RowFilter => (super::publications::PUBLICATION_REL_CATALOG, owner, 0),
    };
    let references = crate::definitions::dependencies(scope, stored);
    let reads_columns = |table| {
        references
            .range(Reference::Column(table, 0)..=Reference::Column(table, i16::MAX))
            .next()
            .is_some()
    };
    let dependencies = references.iter().filter_map(|reference| {
        let on = match *reference {
            Reference::Relation(oid) if !reads_columns(oid) => (CLASS_CATALOG, oid, 0),
            Reference::Column(oid, number) if scope.catalog.user_type(oid).is_some() => {
                (CLASS_CATALOG, part_oid(oid, 0), number.into())
            }
            Reference::Column(oid, number) => (CLASS_CATALOG, oid, number.into()),
            Reference::Type(oid) => (TYPE_CATALOG, oid, 0),
            Reference::Routine(oid) => (PROC_CATALOG, oid, 0),
            Reference::Operator(oid) => (OPERATOR_CATALOG, oid, 0),
            Reference::Cast(oid) => (PROC_CATALOG, scope.catalog.cast(oid)?.function, 0),
            Reference::Constraint(oid) => (CONSTRAINT_CATALOG, oid, 0),
            Reference::Object(oid) => match scope.catalog.descriptor(oid)? {
                crate::Descriptor::Schema(_) => (NAMESPACE_CATALOG, oid, 0),
                crate::Descriptor::Extension(_) => (EXTENSION_CATALOG, oid, 0),
                crate::Descriptor::TextSearch(object) => (object.class() as Oid, oid, 0),
                _ => return None,
            },
            Reference::Relation(_)
            | Reference::Field(_)
            | Reference::WholeRow
            | Reference::InheritedCollations => return None,
            Reference::Collation(oid) => (COLLATION_CATALOG, oid, 0),
        };
        (on.1 >= oid::FIRST_USER_OID).then_some(match stored.site {
            Site::Index(_) if on.1 == owner => (object, on, 'a'),
            Site::PartitionKey if on.1 == owner => (on, object, 'i'),
            _ => (object, on, 'n'),
        })
    });
    dependencies.collect()
}

pub fn pg_depend(scope: &Scope<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for user_type in scope.user_types() {
        of_type(user_type, &mut rows);
    }
    for routine in scope.routines() {
        of_routine(scope, routine, &mut rows);
    }
    for relation in scope.user_relations() {
        of_relation(scope, relation, &mut rows);
    }
    for collation in scope.catalog.collations() {
        let on = (NAMESPACE_CATALOG, collation.schema, 0);
        rows.push(dependency((COLLATION_CATALOG, collation.oid, 0), on, 'n'));
    }
    for extension in scope.catalog.extensions().filter(|one| one.schema != PG_CATALOG) {
        let on = (NAMESPACE_CATALOG, extension.schema, 0);
        rows.push(dependency((EXTENSION_CATALOG, extension.oid, 0), on, 'n'));
    }
    for statistics in scope.extended_statistics() {
        let object = (STATISTICS_CATALOG, statistics.oid, 0);
        rows.push(dependency(object, (NAMESPACE_CATALOG, statistics.schema, 0), 'n'));
        for number in &statistics.columns {
            let on = (CLASS_CATALOG, statistics.table, i32::from(*number));
            rows.push(dependency(object, on, 'a'));
        }
    }
    for security in scope.row_security() {
        for policy in &security.policies {
            let object = (POLICY_CATALOG, policy.oid, 0);
            rows.push(dependency(object, (CLASS_CATALOG, security.table, 0), 'a'));
        }
    }
    let stored: Vec<Stored<'_>> = match scope.descriptors() {
        Some(oids) => oids.iter().flat_map(|oid| bound::stored_in(scope.catalog, *oid)).collect(),
        None => bound::all_stored(scope.catalog).collect(),
    };
    let definitions = stored.iter().flat_map(|stored| of_definition(scope, stored));
    let definitions: std::collections::BTreeSet<_> = definitions.collect();
    rows.extend(definitions.into_iter().map(|(object, on, kind)| dependency(object, on, kind)));
    super::operators::dependencies(scope, &mut rows);
    super::publications::dependencies(scope.catalog, &mut rows);
    super::extensions::dependencies(scope, &mut rows);
    sys_dependencies(scope, &mut rows);
    of_text_search(scope.catalog, &mut rows);
    rows
}

fn of_type(user_type: &UserType, rows: &mut Vec<Row>) {
    let own = (TYPE_CATALOG, user_type.oid, 0);
    rows.push(dependency(own, (NAMESPACE_CATALOG, user_type.schema, 0), 'n'));
    if user_type.array_oid != 0 {
        rows.push(dependency((TYPE_CATALOG, user_type.array_oid, 0), own, 'i'));
    }
    match &user_type.kind {
        UserTypeKind::Domain { base, checks, .. } => {
            on_type(own, *base, rows);
            for (_, part) in checks.iter().zip(0..) {
                let check = (CONSTRAINT_CATALOG, part_oid(user_type.oid, part), 0);
                rows.push(dependency(check, own, 'a'));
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
        UserTypeKind::Range(parts) => {
            on_type(own, parts.subtype, rows);
            if parts.collation >= types::oid::FIRST_USER_OID {
                rows.push(dependency(own, (COLLATION_CATALOG, parts.collation, 0), 'n'));
            }
        }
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
    }
    for used in routine.depends_on.iter().filter(|_| !bound::is_bound(&routine.body)) {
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
        let collation = column.collation.as_deref().and_then(functions::collations::user_oid);
        rows.extend(collation.map(|oid| dependency(own, (COLLATION_CATALOG, oid, 0), 'n')));
        if column.default.is_none() {
            continue;
        }
        let default = (ATTRDEF_CATALOG, part_oid(relation.oid, column.number as u32), 0);
        let is_generated = column.is_generated();
        rows.push(dependency(default, own, if is_generated { 'i' } else { 'a' }));
    }
    for constraint in &relation.constraints {
        of_constraint(relation, constraint, rows);
    }
    of_indexes(relation, rows);
    for trigger in &relation.triggers {
        let trigger_object = (TRIGGER_CATALOG, trigger.oid, 0);
        rows.push(dependency(trigger_object, own, 'a'));
        for number in &trigger.columns {
            let column = (CLASS_CATALOG, relation.oid, i32::from(*number));
            rows.push(dependency(trigger_object, column, 'n'));
        }
        if scope.catalog.routine(trigger.function).is_some() {
            rows.push(dependency(trigger_object, (PROC_CATALOG, trigger.function, 0), 'n'));
        }
    }
    if relation.view.is_some() {
        let rule = (REWRITE_CATALOG, part_oid(relation.oid, 0), 0);
        rows.push(dependency(rule, own, 'i'));
    }
}

/// An object that was cloned to a partition depends on the parent's object (`P`) and on the
/// partition (`S`).
fn of_partition(relation: &Relation, partition: &Partition, rows: &mut Vec<Row>) {
    let table = (CLASS_CATALOG, relation.oid, 0);
    let mut both = |own: Object, parent: Object| {
        rows.push(dependency(own, parent, 'P'));
        rows.push(dependency(own, table, 'S'));
    };
    let owner =
        |index: Oid| relation.constraints.iter().find(|known| index_of(known) == Some(index));
    for (own, parent) in &partition.indexes {
        // Skip an index that belongs to a constraint: it depends only on that constraint.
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

/// Adds the dependencies of the relation's indexes on their columns. Indexes that belong to a
/// constraint are skipped.
fn of_indexes(relation: &Relation, rows: &mut Vec<Row>) {
    for index in &relation.indexes {
        if relation.constraints.iter().any(|known| index_of(known) == Some(index.oid)) {
            continue;
        }
        let own = (CLASS_CATALOG, index.oid, 0);
        for column in &index.columns {
            if let IndexKey::Column(number) = column.key {
                rows.push(dependency(own, (CLASS_CATALOG, relation.oid, i32::from(number)), 'a'));
            }
        }
        for number in &index.include {
            rows.push(dependency(own, (CLASS_CATALOG, relation.oid, i32::from(*number)), 'a'));
        }
    }
}

/// Lists the schema `sys` and its objects as members of the extension `plpgsql`, so that pg_dump
/// omits them.
fn sys_dependencies(scope: &Scope<'_>, rows: &mut Vec<Row>) {
    static FUNCTIONS: StaticTable<Vec<Oid>> = StaticTable::new(|| {
        let in_sys = functions::tables::all_functions()
            .filter(|function| super::routines::function_schema(function) == SYS);
        in_sys.map(|function| function.oid).collect()
    });
    let relations = scope.relations().filter(|relation| relation.schema == SYS);
    let objects = relations
        .map(|relation| (CLASS_CATALOG, relation.oid, 0))
        .chain(FUNCTIONS.iter().map(|function| (PROC_CATALOG, *function, 0)))
        .chain([(NAMESPACE_CATALOG, SYS, 0)]);
    rows.extend(objects.map(|own| dependency(own, (EXTENSION_CATALOG, PLPGSQL_EXTENSION, 0), 'e')));
}

fn of_constraint(relation: &Relation, constraint: &Constraint, rows: &mut Vec<Row>) {
    let table = relation.oid;
    let own = (CONSTRAINT_CATALOG, constraint.oid, 0);
    let on_columns = |numbers: &[i16], table: Oid, kind: char, rows: &mut Vec<Row>| {
        for number in numbers {
            rows.push(dependency(own, (CLASS_CATALOG, table, i32::from(*number)), kind));
        }
    };
    match &constraint.kind {
        ConstraintKind::Check { columns, .. } => {
            on_columns(columns, table, 'a', rows);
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
