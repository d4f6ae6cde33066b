//! What depends on what: the objects that a DROP takes with it.

use catalog::{ConstraintKind, IndexKey, Relation, RelationKind, UserTypeKind};
use types::{Oid, SqlResult};

use crate::names::kind_word;
use crate::run::Run;
use crate::sequence::is_identity;
use crate::table::constraints::constraint_index;

/// Anything that a DROP may concern. Parts of a table come with the table's oid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Object {
    Relation(Oid),
    Column(Oid, i16),
    Default(Oid, i16),
    Index(Oid, Oid),
    Constraint(Oid, Oid),
    Type(Oid),
    /// By its position among the checks of the domain.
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
}

/// A dependent: `true` if it goes without being asked for.
type Dependent = (Object, bool);

/// An object that a DROP takes with it.
pub(crate) struct Reached {
    pub object: Object,
    /// What it was found to depend on first; `None` for what was named.
    pub on: Option<Object>,
    /// Something that goes too takes it along without being asked to.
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

    /// Sorts objects by when they were made, and the parts of one from the last to the first.
    pub fn age(self) -> (Oid, std::cmp::Reverse<i16>) {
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
            | Object::Cast(oid)
            | Object::TextSearch(oid)
            | Object::Index(_, oid)
            | Object::Constraint(_, oid)
            | Object::Trigger(_, oid)
            | Object::Policy(_, oid) => (oid, 0),
            Object::Column(table, number) | Object::Default(table, number) => (table, number),
        };
        (oid, std::cmp::Reverse(part))
    }
}

enum Step {
    Enter(Object, Option<Dependent>),
    Leave(Object, Option<Dependent>),
}

impl Run<'_> {
    /// The objects and all that depends on them, in the order in which PostgreSQL's `findDependentObjects` leads messages to
    /// name them: an object before what depends on it, older dependents before younger ones.
    pub fn reached_from(&self, targets: &[Object]) -> SqlResult<Vec<Reached>> {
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
                    let mut dependents = self.dependents(object)?;
                    dependents.sort_by_key(|(dependent, _)| dependent.age());
                    for (dependent, is_automatic) in dependents {
                        if is_automatic {
                            automatic.push(dependent);
                        }
                        steps.push(Step::Enter(dependent, Some((object, is_automatic))));
                    }
                }
            }
        }
        let reached = left.into_iter().rev().map(|(object, on)| Reached {
            object,
            on: on.map(|(on, _)| on),
            is_automatic: automatic.contains(&object),
        });
        Ok(reached.collect())
    }

    /// The object as PostgreSQL describes it in messages.
    pub fn described(&self, object: Object) -> String {
        let table = |oid: Oid| {
            self.catalog.relation(oid).map_or_else(
                || format!("table {oid}"),
                |relation| {
                    format!("{} {}", kind_word(relation.kind), self.shown_relation(relation))
                },
            )
        };
        let part = |table: Oid, find: &dyn Fn(&Relation) -> Option<String>| {
            self.catalog.relation(table).and_then(|table| find(table)).unwrap_or_default()
        };
        let column = |oid: Oid, number: i16| {
            part(oid, &|table| table.column_by_number(number).map(|column| column.name.clone()))
        };
        match object {
            Object::Relation(oid) => table(oid),
            Object::Column(oid, number) => {
                format!("column {} of {}", column(oid, number), table(oid))
            }
            Object::Default(oid, number) => {
                format!("default value for column {} of {}", column(oid, number), table(oid))
            }
            Object::Index(oid, index) => {
                let name = part(oid, &|table| {
                    table.index_by_oid(index).map(|index| self.shown(table.schema, &index.name))
                });
                format!("index {name}")
            }
            Object::Constraint(oid, constraint) => {
                let name = part(oid, &|table| {
                    let mut all = table.constraints.iter();
                    all.find(|known| known.oid == constraint).map(|known| known.name.clone())
                });
                format!("constraint {name} on {}", table(oid))
            }
            Object::Trigger(oid, trigger) => {
                let name = part(oid, &|table| {
                    let mut all = table.triggers.iter();
                    all.find(|known| known.oid == trigger).map(|known| known.name.clone())
                });
                format!("trigger {name} on {}", table(oid))
            }
            Object::Policy(oid, policy) => {
                let policies = self.catalog.row_security(oid).map(|known| &known.policies);
                let found = policies.into_iter().flatten().find(|known| known.oid == policy);
                let name = found.map_or("", |found| found.name.as_str());
                format!("policy {name} on {}", table(oid))
            }
            Object::Routine(oid) => match self.catalog.routine(oid) {
                Some(routine) if routine.procedure => {
                    format!("procedure {}", self.routine_text(routine))
                }
                Some(routine) => format!("function {}", self.routine_text(routine)),
                None => functions::tables::function(oid).map_or_else(
                    || format!("function {oid}"),
                    |known| {
                        format!(
                            "function {}",
                            catalog::objects::function_signature(&self.catalog, known)
                        )
                    },
                ),
            },
            Object::Statistics(oid) => {
                let found = self.catalog.statistics(oid);
                let shown = found.map(|found| self.shown(found.schema, &found.name));
                format!("statistics object {}", shown.unwrap_or_default())
            }
            Object::Operator(oid) => {
                let found = self.catalog.operator(oid);
                let shown = found.map(|found| self.operator_text(found));
                format!("operator {}", shown.unwrap_or_default())
            }
            Object::Cast(oid) => self.catalog.cast(oid).map_or_else(
                || format!("cast {oid}"),
                |cast| {
                    let (source, target) = (cast.source, cast.target);
                    format!("cast from {} to {}", self.type_name(source), self.type_name(target))
                },
            ),
            Object::Collation(oid) => {
                let (schema, name) = self.catalog.collation_parts(oid);
                format!("collation {}", self.shown(schema, name))
            }
            Object::TextSearch(oid) => self.text_search_described(oid),
            Object::Type(oid) => format!("type {}", self.type_name(oid)),
            Object::DomainCheck(oid, position) => {
                match self.catalog.user_type(oid).map(|domain| &domain.kind) {
                    Some(UserTypeKind::Domain { checks, .. }) => {
                        format!("constraint {}", checks[position].0)
                    }
                    _ => format!("constraint of type {oid}"),
                }
            }
            Object::Schema(oid) => format!("schema {}", self.schema_name(oid)),
            Object::Extension(oid) => {
                let found = self.catalog.extensions().find(|extension| extension.oid == oid);
                format!("extension {}", found.map_or("", |extension| &extension.name))
            }
        }
    }

    pub fn dependents(&self, object: Object) -> SqlResult<Vec<Dependent>> {
        let mut found = self.hierarchy_dependents(object)?;
        found.extend(self.own_dependents(object)?);
        found.extend(self.definitions_using(object));
        Ok(found)
    }

    fn own_dependents(&self, object: Object) -> SqlResult<Vec<Dependent>> {
        match object {
            Object::Schema(schema) => Ok(self.in_schema(schema)),
            Object::Extension(oid) => {
                let members = self.extension_members(oid).into_iter().map(|member| (member, true));
                Ok(members
                    .chain(self.indexes_of_extension(oid).into_iter().map(|index| (index, false)))
                    .collect())
            }
            Object::TextSearch(oid) => Ok(self
                .text_search_where(|known| known.needs().contains(&oid))
                .map(|found| (found, false))
                .collect()),
            Object::Collation(oid) => Ok(self.on_collation(oid)),
            Object::Relation(oid) => self.on_relation(oid),
            Object::Column(table, number) => self.on_column(table, number),
            Object::Type(oid) => self.on_type(oid),
            Object::Index(_, index) => Ok(self.on_key(index)),
            Object::Constraint(table, constraint) => {
                let table = self.known_relation(table)?;
                let found = table.constraints.iter().find(|known| known.oid == constraint);
                Ok(found
                    .and_then(constraint_index)
                    .map(|index| self.on_key(index))
                    .unwrap_or_default())
            }
            Object::Routine(oid) => self.on_routine(oid),
            Object::Operator(oid) => self.on_operator(oid),
            Object::Cast(_)
            | Object::DomainCheck(..)
            | Object::Default(..)
            | Object::Trigger(..)
            | Object::Policy(..)
            | Object::Statistics(_) => Ok(Vec::new()),
        }
    }

    fn in_schema(&self, schema: Oid) -> Vec<Dependent> {
        let mut found: Vec<Dependent> = Vec::new();
        for relation in self.catalog.relations().filter(|relation| relation.schema == schema) {
            let owned = relation.sequence.as_ref().is_some_and(|sequence| {
                sequence.owned_by.is_some_and(|(table, _)| self.catalog.relation(table).is_some())
            });
            found.push((Object::Relation(relation.oid), owned));
        }
        for user_type in self.catalog.user_types().filter(|known| known.schema == schema) {
            found.push((Object::Type(user_type.oid), false));
        }
        for routine in self.catalog.routines().filter(|known| known.schema == schema) {
            found.push((Object::Routine(routine.oid), false));
        }
        for collation in self.catalog.collations().filter(|known| known.schema == schema) {
            found.push((Object::Collation(collation.oid), false));
        }
        for operator in self.catalog.operators().filter(|known| known.schema == schema) {
            found.push((Object::Operator(operator.oid), false));
        }
        for statistics in self.catalog.extended_statistics() {
            if statistics.schema == schema {
                found.push((Object::Statistics(statistics.oid), false));
            }
        }
        found.extend(
            self.text_search_where(|known| known.schema == schema).map(|object| (object, false)),
        );
        for extension in self.catalog.extensions().filter(|known| known.schema == schema) {
            found.push((Object::Extension(extension.oid), false));
        }
        found
    }

    fn foreign_keys_to(&self, is_meant: impl Fn(&catalog::ForeignKey) -> bool) -> Vec<(Oid, Oid)> {
        let mut found = Vec::new();
        for relation in self.catalog.relations() {
            for constraint in &relation.constraints {
                if let ConstraintKind::ForeignKey(key) = &constraint.kind
                    && is_meant(key)
                {
                    found.push((relation.oid, constraint.oid));
                }
            }
        }
        found
    }

    fn on_key(&self, index: Oid) -> Vec<Dependent> {
        self.foreign_keys_to(|key| key.parent_index == index)
            .into_iter()
            .map(|(table, constraint)| (Object::Constraint(table, constraint), false))
            .collect()
    }

    fn on_relation(&self, oid: Oid) -> SqlResult<Vec<Dependent>> {
        let relation = self.known_relation(oid)?;
        let mut found: Vec<Dependent> = Vec::new();
        for other in self.catalog.relations() {
            let owner = other.sequence.as_ref().and_then(|sequence| sequence.owned_by);
            if owner.is_some_and(|(table, _)| table == oid) {
                found.push((Object::Relation(other.oid), true));
            }
        }
        for statistics in self.catalog.extended_statistics().filter(|known| known.table == oid) {
            found.push((Object::Statistics(statistics.oid), true));
        }
        for view in self.views_of(oid) {
            found.push((Object::Relation(view), false));
        }
        for table in self.catalog.relations() {
            for trigger in table.triggers.iter().filter(|trigger| trigger.other_table == oid) {
                found.push((Object::Trigger(table.oid, trigger.oid), true));
            }
        }
        for (table, constraint) in self.foreign_keys_to(|key| key.parent == oid) {
            if table != oid {
                found.push((Object::Constraint(table, constraint), false));
            }
        }
        if relation.type_oid != 0 {
            found.push((Object::Type(relation.type_oid), true));
        }
        for routine in self.catalog.routines().filter(|known| known.depends_on.contains(&oid)) {
            found.push((Object::Routine(routine.oid), false));
        }
        Ok(found)
    }

    fn columns_of_type(&self, types: &[Oid]) -> Vec<Dependent> {
        let mut found = Vec::new();
        for relation in self.catalog.relations().filter(|relation| !relation.is_virtual()) {
            for column in relation.live_columns() {
                if types.contains(&column.type_oid) {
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

    fn on_type(&self, oid: Oid) -> SqlResult<Vec<Dependent>> {
        let types = [oid];
        let mut found = self.columns_of_type(&types);
        found.extend(self.routines_of_type(&types));
        found.extend(self.operators_of_type(&types));
        let array = functions::type_catalog::array_type(&self.catalog, oid);
        if array != 0 {
            found.push((Object::Type(array), true));
        }
        for other in self.catalog.user_types() {
            let uses = match &other.kind {
                UserTypeKind::Domain { base, .. } => *base == oid,
                UserTypeKind::Composite(fields) => fields.iter().any(|(_, ty, _)| *ty == oid),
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
            self.catalog.user_type(oid).map(|domain| &domain.kind)
        {
            found.extend(
                (0..checks.len()).map(|position| (Object::DomainCheck(oid, position), true)),
            );
        }
        Ok(found)
    }

    fn on_column(&self, oid: Oid, number: i16) -> SqlResult<Vec<Dependent>> {
        let table = self.known_relation(oid)?;
        let Some(column) = table.column_by_number(number) else {
            return Ok(Vec::new());
        };
        let mut found: Vec<Dependent> = Vec::new();
        let constrained: Vec<Oid> = table.constraints.iter().filter_map(constraint_index).collect();
        for index in &table.indexes {
            let uses = index.include.contains(&number)
                || index.columns.iter().any(|key| key.key == IndexKey::Column(number));
            if uses && !constrained.contains(&index.oid) {
                found.push((Object::Index(oid, index.oid), true));
            }
            if uses {
                let behind = table
                    .constraints
                    .iter()
                    .filter(|known| constraint_index(known) == Some(index.oid));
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
        for (child, constraint) in
            self.foreign_keys_to(|key| key.parent == oid && key.parent_columns.contains(&number))
        {
            if child != oid {
                found.push((Object::Constraint(child, constraint), false));
            }
        }
        for statistics in self.catalog.extended_statistics().filter(|known| known.table == oid) {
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
        for sequence in self.catalog.relations() {
            let owner = sequence.sequence.as_ref().and_then(|sequence| sequence.owned_by);
            if owner == Some((oid, number)) {
                found.push((Object::Relation(sequence.oid), true));
            }
        }
        Ok(found)
    }

    /// The column that cannot be without the sequence, if it is one of an identity column.
    pub fn identity_of(&self, sequence: &Relation) -> Option<(Oid, i16)> {
        let (table, number) = sequence.sequence.as_ref()?.owned_by?;
        let column = self.catalog.relation(table)?.column_by_number(number)?;
        (is_identity(column) && column.owned_sequence == Some(sequence.oid))
            .then_some((table, number))
    }
}
