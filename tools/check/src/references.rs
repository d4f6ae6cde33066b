//! Checks the catalog of one database: every OID refers to an existing object, links between two
//! objects are recorded in both, and the names in stored SQL resolve.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use catalog::{
    AttributeNumber, BOOTSTRAP_DATABASE, Catalog, ConstraintKind, Descriptor, Grant, IndexKey,
    Relation, RelationKind, UserTypeKind, quote_identifier,
};
use functions::TypeCatalog;
use query_processor::errors::guarded;
use query_processor::inspection::StatementEnvironment;
use query_processor::inspection::SystemSession;
use types::{Oid, SqlResult, oid};

use crate::{ProblemKind, Reporter, is_operational, qualified, restore};

/// An object that a descriptor refers to. OID 0 means no object, or PUBLIC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reference {
    Schema(Oid),
    Role(Oid),
    Type(Oid),
    Function(Oid),
    Relation(Oid),
    Index(Oid),
    Column(Oid, AttributeNumber),
    /// A dependency on an object of any kind: the descriptor stores only its OID.
    Object(Oid),
}

impl Reference {
    fn resolves(self, catalog: &Catalog) -> bool {
        let is_built_in = |oid| oid < oid::FIRST_USER_OID;
        match self {
            Reference::Schema(oid) => oid == 0 || catalog.schema(oid).is_some(),
            Reference::Role(oid) => is_built_in(oid) || catalog.role(oid).is_some(),
            Reference::Type(oid) => is_built_in(oid) || catalog.facts(oid).is_some(),
            Reference::Function(oid) => {
                is_built_in(oid) || catalog::routines::by_oid(catalog, oid).is_some()
            }
            Reference::Relation(oid) => oid == 0 || catalog.relation(oid).is_some(),
            Reference::Index(oid) => catalog.table_of_index(oid).is_some(),
            // If the whole table is missing, treat the column as present. The missing table is then
            // reported once, not again for each of its columns.
            Reference::Column(table, number) => catalog.relation(table).is_none_or(|table| {
                number <= 0 || table.column_by_number(number).is_some_and(|one| !one.dropped)
            }),
            Reference::Object(oid) => {
                let kinds = [Self::Relation, Self::Function, Self::Type, Self::Index];
                kinds.iter().any(|kind| kind(oid).resolves(catalog))
                    || catalog.descriptor(oid).is_some()
            }
        }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, oid) = match self {
            Reference::Schema(oid) => ("schema", oid),
            Reference::Role(oid) => ("role", oid),
            Reference::Type(oid) => ("type", oid),
            Reference::Function(oid) => ("function", oid),
            Reference::Relation(oid) => ("relation", oid),
            Reference::Index(oid) => ("index", oid),
            Reference::Object(oid) => ("object", oid),
            Reference::Column(oid, number) => {
                return write!(formatter, "column {number} of relation with OID {oid}");
            }
        };
        write!(formatter, "{kind} with OID {oid}")
    }
}

pub fn check(system: &SystemSession, reporter: &mut Reporter) -> SqlResult<()> {
    let environment = system.services.block_on(system.begin())?;
    let catalog = &environment.catalog;
    for descriptor in descriptors(&environment)? {
        reporter.progress("catalog")?;
        reporter.totals().catalog_objects += 1;
        let parts = parts(catalog, &descriptor);
        for part in &parts {
            for reference in part.missing(catalog) {
                let example = format!("{reference} does not exist");
                let repair = part.repair_for(reference);
                reporter.violation(&part.object, ProblemKind::BrokenReference, &repair, &example);
            }
        }
        if let Some(relation) = catalog.relation(descriptor.oid()) {
            check_links(catalog, relation, reporter);
            check_stored_sql(&environment, relation, &parts[0], reporter)?;
        }
        reporter.flush()?;
    }
    super::old_collations::check(&environment, reporter)?;
    super::hidden_functions::check(catalog, reporter)
}

/// Returns the descriptors of all objects in the current database. Roles and databases belong to
/// the whole cluster, so their descriptors are included only if the current database is `postgres`.
pub fn descriptors(environment: &StatementEnvironment) -> SqlResult<Vec<Descriptor>> {
    let catalog = &environment.catalog;
    let tau = environment.transaction.tau_start();
    let mut all = environment.services.own_descriptors(catalog.database, tau)?;
    if catalog.database == BOOTSTRAP_DATABASE {
        all.extend(catalog.roles().filter_map(|role| catalog.descriptor(role.oid)));
        all.extend(catalog.databases().filter_map(|database| catalog.descriptor(database.oid)));
    }
    Ok(all)
}

/// The objects that `descriptor` refers to but that do not exist in `catalog`.
pub fn missing(catalog: &Catalog, descriptor: &Descriptor) -> Vec<Reference> {
    parts(catalog, descriptor).iter().flat_map(|part| part.missing(catalog)).collect()
}

/// An object, or a part of an object that can be dropped separately, such as a trigger.
struct Part {
    object: String,
    repair: String,
    references: BTreeSet<Reference>,
}

impl Part {
    fn new(kind: &str, name: &str) -> Part {
        let repair = format!("DROP {} {name}", kind.to_uppercase());
        Part { object: format!("{kind} {name}"), repair, references: BTreeSet::new() }
    }

    fn repaired_by(self, repair: impl Into<String>) -> Part {
        Part { repair: repair.into(), ..self }
    }

    fn needs<T>(
        mut self,
        kind: impl Fn(T) -> Reference,
        targets: impl IntoIterator<Item = T>,
    ) -> Part {
        self.references.extend(targets.into_iter().map(kind));
        self
    }

    fn columns(self, table: Oid, numbers: impl IntoIterator<Item = AttributeNumber>) -> Part {
        self.needs(Reference::Relation, [table]).needs(|one| Reference::Column(table, one), numbers)
    }

    fn owned(self, owner: Oid, grants: &Option<Vec<Grant>>) -> Part {
        self.needs(Reference::Role, [owner]).granted(grants.iter().flatten())
    }

    fn granted<'a>(self, grants: impl Iterator<Item = &'a Grant>) -> Part {
        self.needs(Reference::Role, grants.flat_map(|grant| [grant.grantee, grant.grantor]))
    }

    fn missing(&self, catalog: &Catalog) -> impl Iterator<Item = Reference> {
        self.references.iter().copied().filter(|reference| !reference.resolves(catalog))
    }

    fn repair_for(&self, reference: Reference) -> String {
        let placeholder = match reference {
            Reference::Schema(oid) => format!("schema {}", restore::schema_name(oid)),
            Reference::Role(oid) => format!("role {}", restore::role_name(oid)),
            _ => return self.repair.clone(),
        };
        format!("quorate check --restore-missing, which creates {placeholder}")
    }
}

/// Lists the object that `descriptor` defines, followed by those of its parts that can be dropped
/// separately, such as triggers. Each entry also lists the objects that it refers to.
fn parts(catalog: &Catalog, descriptor: &Descriptor) -> Vec<Part> {
    use Reference::{Function, Object, Role, Schema, Type};
    let global = |kind, name| Part::new(kind, &quote_identifier(name));
    let in_schema = |kind, schema, name| {
        Part::new(kind, &qualified(catalog, schema, name)).needs(Schema, [schema])
    };
    let type_name = |oid: Oid| catalog.type_name(oid).unwrap_or_else(|| oid.to_string());
    vec![match descriptor {
        Descriptor::Relation(relation) => return relation_parts(catalog, relation),
        Descriptor::RowSecurity(security) => return policy_parts(catalog, security),
        Descriptor::Database(one) => global("database", &one.name).owned(one.owner, &one.grants),
        Descriptor::Schema(one) => global("schema", &one.name)
            .owned(one.owner, &one.grants)
            .granted(one.built_ins.values().flat_map(|change| change.grants.iter().flatten())),
        Descriptor::Subscription(one) => global("subscription", &one.name).needs(Role, [one.owner]),
        Descriptor::Extension(one) => {
            global("extension", &one.name).needs(Schema, [one.schema]).needs(
                Object,
                one.sql.iter().flat_map(|sql| sql.members.iter().chain(&sql.requires).copied()),
            )
        }
        Descriptor::Role(role) => {
            let elsewhere = role.default_privileges_elsewhere.iter().flat_map(|(_, all)| all);
            global("role", &role.name)
                .needs(Role, role.member_of.iter().map(|membership| membership.role))
                .granted(
                    role.default_privileges.iter().chain(elsewhere).flat_map(|one| &one.grants),
                )
        }
        Descriptor::Type(one) => {
            let types = match &one.kind {
                UserTypeKind::Enum(_) => Vec::new(),
                UserTypeKind::Domain { base, .. } => vec![*base],
                UserTypeKind::Composite(fields) => fields.iter().map(|field| field.1).collect(),
                UserTypeKind::Range(range) => vec![range.subtype, range.multirange],
                UserTypeKind::Multirange { range } => vec![*range],
            };
            in_schema("type", one.schema, &one.name)
                .owned(one.owner, &one.grants)
                .needs(Type, types)
        }
        Descriptor::Routine(one) => in_schema(one.kind_word(), one.schema, &one.name)
            .owned(one.owner, &one.grants)
            .needs(Type, one.arguments.iter().map(|argument| argument.type_oid).chain([one.result]))
            .needs(Object, one.depends_on.iter().copied())
            .needs(Type, one.aggregate.iter().map(|parts| parts.state))
            .needs(Function, one.aggregate.iter().flat_map(|parts| parts.functions())),
        Descriptor::Statistics(one) => in_schema("statistics", one.schema, &one.name)
            .needs(Role, [one.owner])
            .columns(one.table, one.columns.iter().copied()),
        Descriptor::Collation(one) => {
            in_schema("collation", one.schema, &one.name).needs(Role, [one.owner])
        }
        Descriptor::TextSearch(one) => in_schema(one.class().word(), one.schema, &one.name)
            .needs(Role, [one.owner])
            .needs(Object, one.needs().into_iter().filter(|needed| *needed >= oid::FIRST_USER_OID)),
        Descriptor::Operator(one) => in_schema("operator", one.schema, &one.name)
            .repaired_by("drop the operator")
            .needs(Role, [one.owner])
            .needs(Type, [one.left, one.right, one.result])
            .needs(Function, [one.function]),
        Descriptor::Publication(one) => global("publication", &one.name).needs(Role, [one.owner]),
        Descriptor::PublicationMember(one) => {
            let name = catalog.publication(one.publication).map_or("", |found| &found.name);
            let part = Part::new("publication", &quote_identifier(name));
            let part = part.needs(Object, [one.publication]);
            match one.is_schema {
                true => part.needs(Schema, [one.object]),
                false => part.columns(one.object, one.columns.iter().copied()),
            }
        }
        Descriptor::Cast(one) => {
            Part::new("cast", &format!("({} AS {})", type_name(one.source), type_name(one.target)))
                .needs(Type, [one.source, one.target])
                .needs(Function, [one.function])
        }
    }]
}

fn policy_parts(catalog: &Catalog, security: &catalog::row_security::RowSecurity) -> Vec<Part> {
    // If the table has been dropped, its policies are never read again, so there is nothing to
    // check.
    let Some(table) = catalog.relation(security.table) else { return Vec::new() };
    let table = qualified(catalog, table.schema, &table.name);
    let parts = security.policies.iter().map(|policy| {
        let part = Part::new("policy", &format!("{} on {table}", quote_identifier(&policy.name)))
            .needs(Reference::Role, policy.roles.iter().copied())
            .needs(Reference::Object, policy.routines.iter().copied());
        policy.columns.iter().fold(part, |part, (table, column)| part.columns(*table, [*column]))
    });
    parts.collect()
}

fn relation_parts(catalog: &Catalog, relation: &Relation) -> Vec<Part> {
    let (own, name) = (relation.oid, qualified(catalog, relation.schema, &relation.name));
    let whole = match relation.kind {
        RelationKind::Table | RelationKind::Virtual => {
            Part::new("table", &name).repaired_by(RECREATE_TABLE)
        }
        RelationKind::View | RelationKind::VirtualView => Part::new("view", &name),
        RelationKind::MaterializedView => Part::new("materialized view", &name),
        RelationKind::Sequence => {
            let owner = relation.sequence.as_ref().and_then(|sequence| sequence.owned_by);
            let (table, column) = owner.unwrap_or_default();
            let repair = format!("ALTER SEQUENCE {name} OWNED BY NONE");
            Part::new("sequence", &name).repaired_by(repair).columns(table, [column])
        }
    };
    let whole = whole
        .needs(Reference::Schema, [relation.schema])
        .owned(relation.owner, &relation.grants)
        .granted(relation.live_columns().flat_map(|column| column.grants.iter().flatten()))
        .needs(Reference::Type, relation.live_columns().map(|column| column.type_oid))
        .needs(Reference::Relation, relation.live_columns().filter_map(|one| one.owned_sequence))
        .needs(Reference::Object, relation.view.iter().flat_map(|view| view.depends_on.clone()))
        .needs(Reference::Relation, relation.parents())
        .needs(Reference::Type, Some(relation.of_type).filter(|oid| *oid != 0))
        .needs(Reference::Relation, relation.partitions.iter().copied());
    let mut parts = vec![whole];
    for index in &relation.indexes {
        let keys = index.columns.iter().filter_map(|column| match column.key {
            IndexKey::Column(number) => Some(number),
            IndexKey::Expression { .. } => None,
        });
        let part = Part::new("index", &qualified(catalog, relation.schema, &index.name));
        parts.push(part.columns(own, keys.chain(index.include.iter().copied())));
    }
    for constraint in &relation.constraints {
        let quoted = quote_identifier(&constraint.name);
        let part = Part::new("constraint", &format!("{quoted} on {name}"))
            .repaired_by(format!("ALTER TABLE {name} DROP CONSTRAINT {quoted}"));
        parts.push(match &constraint.kind {
            ConstraintKind::Check { columns, .. } => part.columns(own, columns.iter().copied()),
            ConstraintKind::PrimaryKey { index } | ConstraintKind::Unique { index } => {
                part.needs(Reference::Index, [*index])
            }
            ConstraintKind::Exclude(exclusion) => part.needs(Reference::Index, [exclusion.index]),
            ConstraintKind::ForeignKey(key) => part
                .columns(own, key.columns.iter().copied())
                .columns(key.parent, key.parent_columns.iter().copied())
                .needs(Reference::Index, [key.parent_index]),
        });
    }
    parts.extend(relation.triggers.iter().map(|trigger| {
        Part::new("trigger", &format!("{} on {name}", quote_identifier(&trigger.name)))
            .needs(Reference::Function, [trigger.function])
            .columns(own, trigger.columns.iter().copied())
    }));
    parts
}

const RECREATE_TABLE: &str = "copy the rows to a new table and drop this one";

/// Checks that each foreign key, and each link between a partition and its parent, is recorded in
/// the descriptors of both tables.
fn check_links(catalog: &Catalog, relation: &Relation, reporter: &mut Reporter) {
    let name = |table: &Relation| qualified(catalog, table.schema, &table.name);
    let kind = ProblemKind::BrokenReference;
    for constraint in &relation.constraints {
        if let ConstraintKind::ForeignKey(key) = &constraint.kind
            && let Some(parent) = catalog.relation(key.parent)
            && parent.oid != relation.oid
            && !parent.referenced_by.contains(&relation.oid)
        {
            let object = super::constraints::object(&constraint.name, &name(relation));
            let example = format!("{} does not enforce it", name(parent));
            reporter.violation(&object, kind, "drop the constraint and add it again", &example);
        }
    }
    let parent_of = |table: &Relation| table.partition.as_ref().map(|partition| partition.parent);
    let parent = parent_of(relation).and_then(|parent| catalog.relation(parent));
    let parent = parent.filter(|parent| !parent.partitions.contains(&relation.oid));
    let partitions = relation.partitions.iter().filter_map(|oid| catalog.relation(*oid));
    for other in partitions.filter(|one| parent_of(one) != Some(relation.oid)).chain(parent) {
        let example = format!("{} does not record their partition link", name(other));
        reporter.violation(&format!("table {}", name(relation)), kind, RECREATE_TABLE, &example);
    }
}

/// Checks that the stored SQL of views and column defaults still resolves against the catalog.
/// `table::check` does the same for a table's other expressions.
fn check_stored_sql(
    environment: &StatementEnvironment,
    relation: &Arc<Relation>,
    whole: &Part,
    reporter: &mut Reporter,
) -> SqlResult<()> {
    // Bind the stored SQL as the relation's owner, because planning can run user code: it evaluates
    // calls of user-defined functions whose arguments are constant.
    let owner =
        SystemSession::with_role(&environment.services, &environment.catalog, relation.owner)?;
    let tau = environment.transaction.tau_start();
    let environment = &*owner.begin_over(tau, Arc::clone(&environment.catalog));
    let mut report = |object: &str, repair: &str, bound: SqlResult<()>| match bound {
        Err(error) if is_operational(&error) => Err(error),
        Err(error) if is_unresolved(error.sqlstate()) => {
            let kind = ProblemKind::BrokenReference;
            reporter.violation(object, kind, repair, error.message());
            Ok(())
        }
        _ => Ok(()),
    };
    if let Some(view) = &relation.view {
        report(&whole.object, &whole.repair, guarded(|| plan(environment, &view.query)))?;
    }
    let table = qualified(&environment.catalog, relation.schema, &relation.name);
    for column in relation.live_columns() {
        let Some(sql) = &column.default else { continue };
        let name = quote_identifier(&column.name);
        let what = if column.is_generated() { "EXPRESSION" } else { "DEFAULT" };
        let repair = format!("ALTER TABLE {table} ALTER {name} DROP {what}");
        let bind = || planner::bind_expression_for_relation(relation, sql, None, environment);
        report(&format!("column {table}.{name}"), &repair, guarded(bind).map(drop))?;
    }
    Ok(())
}

/// Whether the SQLSTATE means that a name or an enum label did not resolve. A missing privilege or
/// a division by zero is not corruption.
fn is_unresolved(state: &str) -> bool {
    use types::sqlstate::{
        INSUFFICIENT_PRIVILEGE, INVALID_SCHEMA_NAME, INVALID_TEXT_REPRESENTATION,
    };
    state.starts_with("42") && state != INSUFFICIENT_PRIVILEGE
        || [INVALID_SCHEMA_NAME, INVALID_TEXT_REPRESENTATION].contains(&state)
}

fn plan(environment: &StatementEnvironment, query: &str) -> SqlResult<()> {
    let options = planner::PlanOptions { ignores_policies: true, ..Default::default() };
    let query = syntax::ast::Statement::Query(catalog::bound::query(&environment.catalog, query)?);
    planner::plan_statement(&query, environment, &options)?;
    Ok(())
}
