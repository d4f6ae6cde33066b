//! The dependency graph: finds the objects that a DROP cascades to.

use catalog::{Catalog, ConstraintKind, IndexKey, Relation, RelationKind, UserTypeKind};
use types::{Oid, SqlResult};

use crate::context::Scope;
use crate::descriptors::{constraint_index, is_identity};
use crate::inheritance::cascade;
use crate::{
    collation, extension, index_method, lookup, publication, routine_alter, text_search, uses,
};

/// An object that can be dropped. For a part of a table, the first field is the table's OID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Object {
    Relation(Oid),
    Column(Oid, i16),
    Default(Oid, i16),
    Index(Oid, Oid),
    Constraint(Oid, Oid),
    Type(Oid),
    /// A field of a standalone composite type, by its 1-based number.
    Attribute(Oid, i16),
    /// A domain's check constraint, by its position in the domain's list.
    DomainCheck(Oid, usize),
    Schema(Oid),
    Extension(Oid),
    Routine(Oid),
    Trigger(Oid, Oid),
    Policy(Oid, Oid),
    Statistics(Oid),
    Operator(Oid),
    Collation(Oid),
    Cast(Oid),
    TextSearch(Oid),
    Publication(Oid),
    PublicationMember(Oid),
}

/// A dependent object, and whether it is dropped automatically, without CASCADE.
type Dependent = (Object, bool);

/// A target of a DROP, or an object that depends on one.
pub(crate) struct DropEntry {
    pub object: Object,
    /// The object that this one depends on, through which the cascade first reached it. `None` if
    /// the DROP statement names this object itself.
    pub on: Option<Object>,
    /// Whether the object is dropped automatically with another, without CASCADE.
    pub is_automatic: bool,
}

impl Object {
    /// The table that the object is a part of.
    pub fn table(self) -> Option<Oid> {
        match self {
            Object::Column(table, _)
            | Object::Default(table, _)
            | Object::Index(table, _)
            | Object::Constraint(table, _)
            | Object::Trigger(table, _)
            | Object::Policy(table, _) => Some(table),
            _ => None,
        }
    }

    /// A sort key: objects in order of creation, and a table's columns from last to first.
    pub fn creation_order(self) -> (Oid, std::cmp::Reverse<i16>) {
        let (oid, part) = match self {
            Object::Relation(oid)
            | Object::Type(oid)
            | Object::DomainCheck(oid, _)
            | Object::Schema(oid)
            | Object::Extension(oid)
            | Object::Routine(oid)
            | Object::Statistics(oid)
            | Object::Operator(oid)
            | Object::Collation(oid)
            | Object::Publication(oid)
            | Object::PublicationMember(oid)
            | Object::Cast(oid)
            | Object::TextSearch(oid)
            | Object::Index(_, oid)
            | Object::Constraint(_, oid)
            | Object::Trigger(_, oid)
            | Object::Policy(_, oid) => (oid, 0),
            Object::Column(oid, number)
            | Object::Default(oid, number)
            | Object::Attribute(oid, number) => (oid, number),
        };
        (oid, std::cmp::Reverse(part))
    }
}

enum Step {
    Enter(Object, Option<Dependent>),
    Leave(Object, Option<Dependent>),
}

/// The targets and all their transitive dependents, in the order of PostgreSQL's messages (see its
/// `findDependentObjects`): an object before its dependents, and older dependents before newer
/// ones.
pub(crate) fn find_all(scope: &Scope<'_>, targets: &[Object]) -> SqlResult<Vec<DropEntry>> {
    let mut steps: Vec<Step> =
        targets.iter().rev().map(|target| Step::Enter(*target, None)).collect();
    let (mut entered, mut automatic) = (Vec::new(), Vec::new());
    let mut left = Vec::new();
    while let Some(step) = steps.pop() {
        match step {
            Step::Leave(object, on) => left.push((object, on)),
            Step::Enter(object, _) if entered.contains(&object) => {}
            Step::Enter(object, on) => {
                entered.push(object);
                steps.push(Step::Leave(object, on));
                let mut dependents = direct_dependents(scope, object)?;
                dependents.sort_by_key(|(dependent, _)| dependent.creation_order());
                for (dependent, is_automatic) in dependents {
                    if is_automatic {
                        automatic.push(dependent);
                    }
                    steps.push(Step::Enter(dependent, Some((object, is_automatic))));
                }
            }
        }
    }
    let reached = left.into_iter().rev().map(|(object, on)| DropEntry {
        object,
        on: on.map(|(on, _)| on),
        is_automatic: automatic.contains(&object),
    });
    Ok(reached.collect())
}

fn direct_dependents(scope: &Scope<'_>, object: Object) -> SqlResult<Vec<Dependent>> {
    let mut found = cascade::hierarchy_dependents(scope.catalog(), object)?;
    found.extend(declared_dependents(scope.catalog(), object)?);
    found.extend(uses::definitions_using(scope, object));
    // A member of an extension is dropped only with the whole extension.
    for dependent in &mut found {
        if let Some(whole) =
            extension::protecting(scope, dependent.0).filter(|whole| *whole != object)
        {
            *dependent = (whole, false);
        }
    }
    Ok(found)
}

fn declared_dependents(catalog: &Catalog, object: Object) -> SqlResult<Vec<Dependent>> {
    match object {
        Object::Schema(schema) => Ok(schema_members(catalog, schema)),
        Object::Extension(oid) => {
            let members = extension::members(catalog, oid).into_iter().map(|member| (member, true));
            Ok(members
                .chain(
                    index_method::indexes_of_extension(catalog, oid)
                        .into_iter()
                        .chain(extension::requiring(catalog, oid))
                        .map(|dependent| (dependent, false)),
                )
                .collect())
        }
        Object::TextSearch(oid) => {
            Ok(text_search::objects_where(catalog, |known| known.needs().contains(&oid))
                .map(|found| (found, false))
                .collect())
        }
        Object::Collation(oid) => Ok(collation::collation_dependents(catalog, oid)),
        Object::Relation(oid) => relation_dependents(catalog, oid),
        Object::Column(table, number) => column_dependents(catalog, table, number),
        Object::Type(oid) => type_dependents(catalog, oid),
        Object::Index(_, index) => Ok(index_dependents(catalog, index)),
        Object::Constraint(table, constraint) => {
            let table = lookup::relation_by_oid(catalog, table)?;
            let found = table.constraints.iter().find(|known| known.oid == constraint);
            Ok(found
                .and_then(constraint_index)
                .map(|index| index_dependents(catalog, index))
                .unwrap_or_default())
        }
        Object::Routine(oid) => uses::routine_dependents(catalog, oid),
        Object::Operator(oid) => uses::operator_dependents(catalog, oid),
        Object::Publication(oid) => Ok(catalog::publications::members(catalog, oid)
            .map(|member| (Object::PublicationMember(member.oid), true))
            .collect()),
        Object::Cast(_)
        | Object::PublicationMember(_)
        | Object::Attribute(..)
        | Object::DomainCheck(..)
        | Object::Default(..)
        | Object::Trigger(..)
        | Object::Policy(..)
        | Object::Statistics(_) => Ok(Vec::new()),
    }
}

fn schema_members(catalog: &Catalog, schema: Oid) -> Vec<Dependent> {
    let mut found = publication::members_of_object(catalog, schema);
    for relation in
        catalog.relations_mentioning(schema).filter(|relation| relation.schema == schema)
    {
        let owned = relation.sequence.as_ref().is_some_and(|sequence| {
            sequence.owned_by.is_some_and(|(table, _)| catalog.relation(table).is_some())
        });
        found.push((Object::Relation(relation.oid), owned));
    }
    for user_type in catalog.types_mentioning(schema).filter(|known| known.schema == schema) {
        found.push((Object::Type(user_type.oid), false));
    }
    for routine in catalog.routines_mentioning(schema).filter(|known| known.schema == schema) {
        found.push((Object::Routine(routine.oid), false));
    }
    for collation in catalog.collations().filter(|known| known.schema == schema) {
        found.push((Object::Collation(collation.oid), false));
    }
    for operator in catalog.operators().filter(|known| known.schema == schema) {
        found.push((Object::Operator(operator.oid), false));
    }
    for statistics in catalog.extended_statistics() {
        if statistics.schema == schema {
            found.push((Object::Statistics(statistics.oid), false));
        }
    }
    found.extend(
        text_search::objects_where(catalog, |known| known.schema == schema)
            .map(|object| (object, false)),
    );
    for extension in catalog.extensions().filter(|known| known.schema == schema) {
        found.push((Object::Extension(extension.oid), false));
    }
    found
}

/// The foreign keys that reference `target`, a table or an index, and satisfy `is_match`.
fn foreign_keys_to(
    catalog: &Catalog,
    target: Oid,
    is_match: impl Fn(&catalog::ForeignKey) -> bool,
) -> Vec<(Oid, Oid)> {
    let mut found = Vec::new();
    for relation in catalog.relations_mentioning(target) {
        for constraint in &relation.constraints {
            if let ConstraintKind::ForeignKey(key) = &constraint.kind
                && is_match(key)
            {
                found.push((relation.oid, constraint.oid));
            }
        }
    }
    found
}

fn index_dependents(catalog: &Catalog, index: Oid) -> Vec<Dependent> {
    foreign_keys_to(catalog, index, |key| key.parent_index == index)
        .into_iter()
        .map(|(table, constraint)| (Object::Constraint(table, constraint), false))
        .collect()
}

fn relation_dependents(catalog: &Catalog, oid: Oid) -> SqlResult<Vec<Dependent>> {
    let relation = lookup::relation_by_oid(catalog, oid)?;
    let mut found = publication::members_of_object(catalog, oid);
    for other in catalog.relations_mentioning(oid) {
        let owner = other.sequence.as_ref().and_then(|sequence| sequence.owned_by);
        if owner.is_some_and(|(table, _)| table == oid) {
            found.push((Object::Relation(other.oid), true));
        }
    }
    for statistics in catalog.statistics_of(oid) {
        found.push((Object::Statistics(statistics.oid), true));
    }
    for view in uses::views_of(catalog, oid) {
        found.push((Object::Relation(view), false));
    }
    for table in catalog.relations_mentioning(oid) {
        for trigger in table.triggers.iter().filter(|trigger| trigger.other_table == oid) {
            found.push((Object::Trigger(table.oid, trigger.oid), true));
        }
    }
    for (table, constraint) in foreign_keys_to(catalog, oid, |key| key.parent == oid) {
        if table != oid {
            found.push((Object::Constraint(table, constraint), false));
        }
    }
    if relation.type_oid != 0 {
        found.push((Object::Type(relation.type_oid), true));
    }
    for routine in catalog.routines_mentioning(oid).filter(|known| known.depends_on.contains(&oid))
    {
        found.push((Object::Routine(routine.oid), false));
    }
    Ok(found)
}

fn columns_of_type(catalog: &Catalog, ty: Oid) -> Vec<Dependent> {
    let mut found = Vec::new();
    for relation in catalog.relations_mentioning(ty).filter(|relation| !relation.is_virtual()) {
        for column in relation.live_columns() {
            if column.type_oid == ty {
                let object = match relation.kind {
                    RelationKind::View | RelationKind::MaterializedView => {
                        Object::Relation(relation.oid)
                    }
                    _ => Object::Column(relation.oid, column.number),
                };
                found.push((object, false));
            }
        }
    }
    found
}

fn type_dependents(catalog: &Catalog, oid: Oid) -> SqlResult<Vec<Dependent>> {
    let mut found = columns_of_type(catalog, oid);
    found.extend(routine_alter::routines_of_type(catalog, oid));
    found.extend(uses::operators_and_casts_of_type(catalog, &[oid]));
    let array = functions::type_catalog::array_type(catalog, oid);
    if array != 0 {
        found.push((Object::Type(array), true));
    }
    for other in catalog.types_mentioning(oid) {
        let uses = match &other.kind {
            UserTypeKind::Domain { base, .. } => *base == oid,
            UserTypeKind::Composite(fields) => {
                let typed = fields.iter().zip(1..).filter(|((_, ty, _), _)| *ty == oid);
                found
                    .extend(typed.map(|(_, number)| (Object::Attribute(other.oid, number), false)));
                false
            }
            UserTypeKind::Range(parts) => parts.subtype == oid,
            UserTypeKind::Enum(_) | UserTypeKind::Multirange { .. } => false,
        };
        if uses {
            found.push((Object::Type(other.oid), false));
        }
        if matches!(other.kind, UserTypeKind::Multirange { range } if range == oid) {
            found.push((Object::Type(other.oid), true));
        }
    }
    if let Some(UserTypeKind::Domain { checks, .. }) =
        catalog.user_type(oid).map(|domain| &domain.kind)
    {
        found.extend((0..checks.len()).map(|position| (Object::DomainCheck(oid, position), true)));
    }
    Ok(found)
}

fn column_dependents(catalog: &Catalog, oid: Oid, number: i16) -> SqlResult<Vec<Dependent>> {
    let table = lookup::relation_by_oid(catalog, oid)?;
    let Some(column) = table.column_by_number(number) else {
        return Ok(Vec::new());
    };
    let mut found = publication::members_of_column(catalog, oid, number);
    let constrained: Vec<Oid> = table.constraints.iter().filter_map(constraint_index).collect();
    for index in &table.indexes {
        let uses = index.include.contains(&number)
            || index.columns.iter().any(|key| key.key == IndexKey::Column(number));
        if uses && !constrained.contains(&index.oid) {
            found.push((Object::Index(oid, index.oid), true));
        }
        if uses {
            let behind =
                table.constraints.iter().filter(|known| constraint_index(known) == Some(index.oid));
            found.extend(behind.map(|known| (Object::Constraint(oid, known.oid), true)));
        }
    }
    for constraint in &table.constraints {
        let uses = match &constraint.kind {
            ConstraintKind::Check { columns, .. } => columns.contains(&number),
            ConstraintKind::ForeignKey(key) => {
                key.columns.contains(&number)
                    || key.parent == oid && key.parent_columns.contains(&number)
            }
            _ => false,
        };
        if uses {
            found.push((Object::Constraint(oid, constraint.oid), true));
        }
    }
    for (child, constraint) in foreign_keys_to(catalog, oid, |key| {
        key.parent == oid && key.parent_columns.contains(&number)
    }) {
        if child != oid {
            found.push((Object::Constraint(child, constraint), false));
        }
    }
    for statistics in catalog.statistics_of(oid) {
        if statistics.columns.contains(&number) {
            found.push((Object::Statistics(statistics.oid), true));
        }
    }
    for trigger in &table.triggers {
        if trigger.columns.contains(&number) {
            found.push((Object::Trigger(oid, trigger.oid), false));
        }
    }
    found.extend(column.default.iter().map(|_| (Object::Default(oid, number), true)));
    for sequence in catalog.relations_mentioning(oid) {
        let owner = sequence.sequence.as_ref().and_then(|sequence| sequence.owned_by);
        if owner == Some((oid, number)) {
            found.push((Object::Relation(sequence.oid), true));
        }
    }
    Ok(found)
}

/// The table and column number of the identity column that owns the sequence, if any.
pub(crate) fn owning_identity_column(catalog: &Catalog, sequence: &Relation) -> Option<(Oid, i16)> {
    let (table, number) = sequence.sequence.as_ref()?.owned_by?;
    let column = catalog.relation(table)?.column_by_number(number)?;
    (is_identity(column) && column.owned_sequence == Some(sequence.oid)).then_some((table, number))
}
