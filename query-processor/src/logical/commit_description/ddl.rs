//! Reconstructs the DDL of a commit that a failover lost, for the SQL script that replays lost
//! commits. The journals do not hold SQL statements, so the DDL is derived from the catalog
//! descriptors before and after the commit.
//!
//! Each new descriptor is compared with the descriptor that the reconstructed statements would
//! produce. If they differ, the script sets that commit aside.

mod columns;
mod relations;
mod renames;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::built_in_functions;
use catalog::privileges::{relation_grants, routine_grants, schema_grants};
use catalog::{
    Catalog, Descriptor, Grant, Relation, RelationKind, Routine, Schema, UserType, UserTypeKind,
    quote_identifier,
};
use protocol::TableId;
use types::{Datum, Oid, SqlResult};

use super::history::Redefinition;
use super::printer::{Printer, list, literal, nullable};
use super::script::{END, fail_if, trigger_switches};
use super::{Change, hex};

/// The phases in which the DDL of one transaction is replayed, in order. Statements before
/// `RenameSchema` refer to objects by their old names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    DropForeignKey,
    Empty,
    DropPart,
    DropView,
    DropTable,
    DropColumn,
    DropSequence,
    DropRoutine,
    DropType,
    DropSchema,
    /// The three `Vacate` steps rename objects to temporary names, to free names that the commit
    /// gives to other objects.
    VacatePart,
    VacateRelation,
    VacateSchema,
    RenameSchema,
    CreateSchema,
    SetSchema,
    Rename,
    CreateType,
    CreateSequence,
    CreateRoutine,
    CreateTable,
    AlterColumn,
    /// The first phase that is replayed after the transaction's row changes. All earlier phases are
    /// replayed before the row changes.
    Constrain,
    ForeignKey,
    CreateView,
    Finish,
}

pub struct Plan {
    /// The reasons why the commit cannot be replayed.
    pub stops: Vec<String>,
    /// The roles that the statements grant privileges or ownership to.
    pub roles: BTreeSet<Oid>,
    pub before_rows: String,
    pub after_rows: String,
}

struct Planner<'a> {
    old: &'a Printer,
    new: &'a Printer,
    steps: BTreeMap<Step, String>,
    /// The names of the dropped objects, grouped by step and kind. The objects of a group may
    /// depend on each other, so one statement drops the whole group.
    dropped: BTreeMap<(Step, &'static str), Vec<String>>,
    truncated: Vec<&'a Relation>,
    roles: BTreeSet<Oid>,
    /// Whether renamed objects first get temporary names, as they must when the commit swaps two
    /// names.
    reuses_names: bool,
    /// Whether the commit is known to have truncated the table whose DDL is being generated.
    is_truncated: bool,
    /// Whether the DDL emitted so far reproduces the object that is being processed, exactly as the
    /// lost commit defined it.
    is_exact: bool,
}

/// The object's kind and name, such as `schema public`. `None` for the kinds of object that the
/// export of a lost commit identifies only by OID.
fn name_of(object: &Descriptor) -> Option<String> {
    Some(match object {
        Descriptor::Database(database) => format!("database {}", database.name),
        Descriptor::Schema(schema) => format!("schema {}", schema.name),
        Descriptor::Relation(relation) => format!("relation {}", relation.name),
        Descriptor::Role(role) => format!("role {}", role.name),
        Descriptor::Type(user_type) => format!("type {}", user_type.name),
        Descriptor::Routine(routine) => format!("routine {}", routine.name),
        _ => return None,
    })
}

fn relation_of(object: &Option<Descriptor>) -> Option<&Relation> {
    if let Some(Descriptor::Relation(relation)) = object { Some(relation) } else { None }
}

/// If the change creates, truncates or rewrites a table, returns the new id under which the table's
/// rows are stored.
pub fn new_table(change: &Redefinition) -> Option<TableId> {
    let has_rows = |relation: &&Relation| {
        matches!(relation.kind, RelationKind::Table | RelationKind::MaterializedView)
    };
    let table = relation_of(&change.after).filter(has_rows)?.table_id;
    relation_of(&change.before).is_none_or(|before| before.table_id != table).then_some(table)
}

/// Whether the row format has changed. If so, the table was rewritten and not merely truncated.
fn has_new_row_format(before: &Relation, after: &Relation) -> bool {
    let form = |table: &Relation| {
        let columns = table.columns.iter().map(|one| (one.type_oid, one.modifier, one.generated));
        let stored =
            table.columns.iter().filter(|one| one.is_generated()).map(|one| one.default.clone());
        let key = table.primary_key().map(|key| key.columns.clone());
        (Vec::from_iter(columns), Vec::from_iter(stored), key, table.options.clone())
    };
    form(before) != form(after)
}

/// Removes an object's privileges from its descriptor, and returns them.
fn take_grants(object: &mut Descriptor) -> Vec<Grant> {
    let (effective, stored) = match object {
        Descriptor::Relation(relation) => {
            let mut all = relation_grants(relation);
            all.extend(relation.columns.iter_mut().filter_map(|one| one.grants.take()).flatten());
            (all, &mut relation.grants)
        }
        Descriptor::Schema(schema) => (schema_grants(schema), &mut schema.grants),
        Descriptor::Routine(routine) => (routine_grants(routine), &mut routine.grants),
        Descriptor::Type(one) => (catalog::privileges::type_grants(one), &mut one.grants),
        Descriptor::Database(one) => (catalog::privileges::database_grants(one), &mut one.grants),
        Descriptor::Role(_)
        | Descriptor::Subscription(_)
        | Descriptor::Extension(_)
        | Descriptor::Statistics(_)
        | Descriptor::RowSecurity(_)
        | Descriptor::Operator(_)
        | Descriptor::Cast(_)
        | Descriptor::TextSearch(_)
        | Descriptor::Publication(_)
        | Descriptor::PublicationMember(_)
        | Descriptor::Collation(_) => return Vec::new(),
    };
    *stored = None;
    effective
}

/// Flattens grants into (grantee, grantor, privilege letter, is grant option).
fn privileges(grants: &[Grant]) -> Vec<(Oid, Oid, char, bool)> {
    let mut all = Vec::new();
    for Grant { grantee, grantor, privileges, grantable } in grants {
        all.extend(privileges.chars().map(|one| (*grantee, *grantor, one, false)));
        all.extend(grantable.chars().map(|one| (*grantee, *grantor, one, true)));
    }
    all
}

fn actions(change: &Redefinition, after: &Descriptor) -> Vec<&'static str> {
    let before = match &change.before {
        _ if !change.is_known => return vec!["unknown"],
        None => return vec!["create"],
        Some(before) => before,
    };
    let (mut before, mut after, mut actions) = (before.clone(), after.clone(), Vec::new());
    let (old, new) = (privileges(&take_grants(&mut before)), privileges(&take_grants(&mut after)));
    if let (Descriptor::Relation(before), Descriptor::Relation(after)) = (&mut before, &after)
        && before.table_id != after.table_id
    {
        actions.push(match change.is_truncated {
            _ if after.kind == RelationKind::MaterializedView => "refresh",
            Some(true) => "truncate",
            None if !has_new_row_format(before, after) => "truncate_or_rewrite",
            Some(false) | None => "rewrite",
        });
        before.table_id = after.table_id;
    }
    actions.extend(new.iter().any(|one| !old.contains(one)).then_some("grant"));
    actions.extend(old.iter().any(|one| !new.contains(one)).then_some("revoke"));
    actions.extend((before != after).then_some("alter"));
    actions
}

/// Describes a catalog change for the JSON output. `None` for an object that the same transaction
/// created and dropped.
pub fn describe(change: &Redefinition, catalog: Option<&Arc<Catalog>>) -> Option<Change> {
    let object = change.after.as_ref().or(change.before.as_ref());
    let catalog = catalog.filter(|_| !object.is_some_and(Descriptor::is_shared));
    let database = catalog.and_then(|catalog| catalog.own_database()).map(|own| own.name.clone());
    let (oid, name) = (object.map(Descriptor::oid), object.and_then(name_of));
    match &change.after {
        Some(after) => Some(Change::Define {
            oid: after.oid(),
            name,
            database,
            actions: actions(change, after),
        }),
        None if change.is_known && change.before.is_none() => None,
        None => Some(Change::Drop { catalog_key: hex(&change.key), oid, name, database }),
    }
}

pub fn plan<'a>(
    old: &'a Printer,
    new: &'a Printer,
    changes: &'a [Redefinition],
) -> SqlResult<Plan> {
    let (steps, dropped, truncated, roles) = Default::default();
    let mut planner = Planner {
        old,
        new,
        steps,
        dropped,
        truncated,
        roles,
        reuses_names: renames::reuses_names(changes),
        is_truncated: false,
        is_exact: true,
    };
    let mut stops = Vec::new();
    let has_database = changes.iter().any(|one| {
        one.before != one.after
            && matches!(one.after.as_ref().or(one.before.as_ref()), Some(Descriptor::Database(_)))
    });
    for change in changes.iter().filter(|change| change.is_known && change.before != change.after) {
        let Some(object) = change.after.as_ref().or(change.before.as_ref()) else { continue };
        planner.is_exact = change.database == new.catalog.database || object.is_shared();
        planner.is_truncated = change.is_truncated == Some(true);
        if planner.is_exact {
            planner.object(change.before.as_ref(), change.after.as_ref())?;
        } else if has_database {
            // The object is in another database, so its DDL cannot be replayed. Add no reason to
            // `stops` for it: this commit also creates, alters or drops a database, which already
            // makes the replay fail.
            continue;
        }
        if !planner.is_exact {
            let name = name_of(object).unwrap_or_else(|| format!("object {}", object.oid()));
            let verb = match (&change.before, &change.after) {
                (None, _) => "created",
                (_, None) => "dropped",
                _ => "altered",
            };
            stops.push(format!("{name} was {verb} by DDL that the export cannot reproduce"));
        }
    }
    Ok(planner.finish(stops))
}

impl<'a> Planner<'a> {
    fn add(&mut self, step: Step, statement: String) {
        // psql would treat `:"PORT"` in an array slice such as `a[1:"PORT"]` as a reference to a
        // psql variable. It does not substitute inside string constants, so wrap such a statement
        // in a string and run it with EXECUTE.
        let has_bound = statement.contains(":\"") || statement.contains(":'");
        let statement = match has_bound && statement.contains('[') && !statement.starts_with("DO ")
        {
            true => {
                format!("DO {}", literal(&format!("BEGIN EXECUTE {}; END", literal(&statement))))
            }
            false => statement,
        };
        self.add_lines(step, &(statement + END));
    }

    fn add_lines(&mut self, step: Step, lines: &str) {
        self.steps.entry(step).or_default().push_str(lines);
    }

    /// Keeps CREATE OR REPLACE from undoing a DROP on the new primary. `lookup` is a function such
    /// as `to_regclass`.
    fn check_exists(&mut self, step: Step, lookup: &str, name: &str) {
        let is_missing = format!("{lookup}({}) IS NULL", literal(name));
        self.add_lines(step, &fail_if(&is_missing, &format!("{name} does not exist")));
    }

    fn require(&mut self, condition: bool) {
        self.is_exact &= condition;
    }

    fn finish(mut self, stops: Vec<String>) -> Plan {
        for ((step, kind), names) in std::mem::take(&mut self.dropped) {
            // Use IF EXISTS for sequences, because an owned sequence may already have been dropped
            // with its column.
            let optional = if step == Step::DropSequence { "IF EXISTS " } else { "" };
            self.add(step, format!("DROP {kind} {optional}{}", list(names)));
        }
        if !self.truncated.is_empty() {
            let (mut off, mut on, mut names) = (String::new(), String::new(), Vec::new());
            for table in &self.truncated {
                let name = self.old.relation(table);
                let switches = trigger_switches(&name, table);
                (off, on) = (off + &switches.0, on + &switches.1);
                names.push(format!("ONLY {name}"));
            }
            self.add_lines(Step::Empty, &format!("{off}TRUNCATE {}{END}{on}", list(names)));
        }
        let after_rows = self.steps.split_off(&Step::Constrain).into_values().collect();
        let before_rows = self.steps.into_values().collect();
        Plan { stops, roles: self.roles, before_rows, after_rows }
    }

    fn object(
        &mut self,
        before: Option<&'a Descriptor>,
        after: Option<&'a Descriptor>,
    ) -> SqlResult<()> {
        use Descriptor::{Relation, Routine, Schema, Type};
        match (before, after) {
            (Some(before), None) => self.drop_object(before)?,
            (None, Some(Relation(after))) => self.create_relation(after)?,
            (Some(Relation(before)), Some(Relation(after))) => {
                self.alter_relation(before, after)?
            }
            (None, Some(Schema(after))) => self.schema(None, after),
            (Some(Schema(before)), Some(Schema(after))) => self.schema(Some(before), after),
            (None, Some(Type(after))) => self.enum_type(None, after),
            (Some(Type(before)), Some(Type(after))) => self.enum_type(Some(before), after),
            (None, Some(Routine(after))) => self.routine(None, after)?,
            (Some(Routine(before)), Some(Routine(after))) => self.routine(Some(before), after)?,
            _ => self.require(false),
        }
        Ok(())
    }

    fn drop_object(&mut self, object: &Descriptor) -> SqlResult<()> {
        let old = self.old;
        let (step, kind, name) = match object {
            Descriptor::Relation(relation) => {
                let step = match relation.kind {
                    RelationKind::Table => Step::DropTable,
                    RelationKind::Sequence => Step::DropSequence,
                    _ => Step::DropView,
                };
                (step, relations::keyword(relation), old.relation(relation))
            }
            Descriptor::Schema(one) => (Step::DropSchema, "SCHEMA", quote_identifier(&one.name)),
            Descriptor::Type(one) => (Step::DropType, "TYPE", old.name(one.schema, &one.name)),
            Descriptor::Routine(one) => (Step::DropRoutine, "ROUTINE", signature(old, one)?),
            // Policies are dropped with their table.
            Descriptor::RowSecurity(one) if self.new.catalog.relation(one.table).is_none() => {
                return Ok(());
            }
            _ => {
                self.require(false);
                return Ok(());
            }
        };
        self.dropped.entry((step, kind)).or_default().push(name);
        Ok(())
    }

    fn comment(&mut self, object: &str, before: Option<&String>, after: Option<&String>) {
        if before != after {
            let text = nullable(after.map(String::as_str));
            self.add(Step::Finish, format!("COMMENT ON {object} IS {text}"));
        }
    }

    /// Emits the GRANT and REVOKE statements that turn the privileges `before` into `after`.
    /// `column` is empty, or a column name in parentheses. `owners` is the pair of old and new
    /// owner. The new owner inherits the old owner's ACL entries.
    fn grants(
        &mut self,
        (object, column): (&str, &str),
        owners: (Oid, Oid),
        before: &[Grant],
        after: &[Grant],
    ) {
        let moved = |role| if role == owners.0 { owners.1 } else { role };
        let before = privileges(before).into_iter();
        let before =
            Vec::from_iter(before.map(|(to, by, one, option)| (moved(to), moved(by), one, option)));
        let after = privileges(after);
        let revoked = before.iter().filter(|one| !after.contains(one)).map(|one| (one, false));
        let granted = after.iter().filter(|one| !before.contains(one)).map(|one| (one, true));
        for (&(grantee, grantor, letter, is_option), is_granted) in revoked.chain(granted) {
            let word = PRIVILEGES.iter().find(|(known, _)| *known == letter);
            // The replay script runs as a superuser, and PostgreSQL records a superuser's GRANT as
            // made by the object's owner. So a grant can be replayed only if its grantor is the
            // owner.
            self.require(grantor == owners.1 && word.is_some());
            let (word, role) = (word.map_or("", |(_, word)| word), self.new.role(grantee));
            let what = format!("{word}{column} ON {object}");
            let statement = match (is_granted, is_option) {
                (true, false) => format!("GRANT {what} TO {role}"),
                (true, true) => format!("GRANT {what} TO {role} WITH GRANT OPTION"),
                (false, false) => format!("REVOKE {what} FROM {role}"),
                (false, true) => format!("REVOKE GRANT OPTION FOR {what} FROM {role}"),
            };
            self.add(Step::Finish, statement);
            self.roles.extend(is_granted.then_some(grantee));
        }
    }

    /// Emits a REVOKE of everything that ALTER DEFAULT PRIVILEGES could grant on a new object. It
    /// covers the default privileges of all roles, because it is not known which role will run the
    /// replay script. `kind` is the object type as in `pg_default_acl`. Call this before
    /// [`Planner::grants`] for the same object.
    fn revoke_defaults(&mut self, kind: char, object: &str, owner: Oid) {
        let new = self.new;
        let defaults = new.catalog.roles().flat_map(|role| &role.default_privileges);
        let grants = defaults.filter(|one| one.kind == kind).flat_map(|one| &one.grants);
        let mut grantees: BTreeSet<Oid> = grants.map(|grant| grant.grantee).collect();
        // Do not revoke from the owner, or from PUBLIC if the object is a function. These grantees
        // have their privileges even without ALTER DEFAULT PRIVILEGES.
        grantees.retain(|&role| role != owner && (kind, role) != ('f', 0));
        if !grantees.is_empty() {
            let roles = list(grantees.into_iter().map(|role| new.role(role)));
            self.add(Step::Finish, format!("REVOKE ALL ON {object} FROM {roles}"));
        }
    }

    fn owner(&mut self, step: Step, object: &str, before: Option<Oid>, after: Oid) {
        if before != Some(after) {
            self.add(step, format!("ALTER {object} OWNER TO {}", self.new.role(after)));
            self.roles.insert(after);
        }
    }

    fn schema(&mut self, before: Option<&Schema>, after: &Schema) {
        let (name, plain) = (
            quote_identifier(&after.name),
            Schema { grants: None, comment: None, ..after.clone() },
        );
        let object = format!("SCHEMA {name}");
        match before.map(|before| quote_identifier(&before.name)) {
            None => {
                self.add(Step::CreateSchema, format!("CREATE {object}"));
                self.revoke_defaults('n', &object, after.owner);
            }
            Some(old) if old == name => {}
            Some(old) => {
                let rename = |to: &str| format!("ALTER SCHEMA {old} RENAME TO {to}");
                let old = self.vacate(Step::VacateSchema, after.oid, rename).unwrap_or(old);
                self.add(Step::RenameSchema, format!("ALTER SCHEMA {old} RENAME TO {name}"));
            }
        }
        self.owner(Step::CreateSchema, &object, before.map(|one| one.owner), after.owner);
        let before = before.unwrap_or(&plain);
        let owners = (before.owner, after.owner);
        self.grants((&object, ""), owners, &schema_grants(before), &schema_grants(after));
        for (signature, change) in &after.built_ins {
            let old = before.built_ins.get(signature);
            let Some(function) = built_in_functions::find(signature) else { continue };
            let types = function.arguments.iter().map(|ty| types::builtin::format_type(*ty, -1));
            let types = types.flatten().collect::<Vec<_>>().join(", ");
            let object =
                format!("FUNCTION pg_catalog.{}({types})", quote_identifier(&function.name));
            let [granted, now] =
                [old, Some(change)].map(|one| built_in_functions::grants(&function.name, one));
            let owners = (catalog::BOOTSTRAP_ROLE, catalog::BOOTSTRAP_ROLE);
            self.grants((&object, ""), owners, &granted, &now);
            if old.is_some_and(|old| old.is_immutable) != change.is_immutable {
                let word = if change.is_immutable { "IMMUTABLE" } else { "STABLE" };
                self.add(Step::CreateSchema, format!("ALTER {object} {word}"));
            }
        }
        self.comment(&object, before.comment.as_ref(), after.comment.as_ref());
    }

    fn enum_type(&mut self, before: Option<&UserType>, after: &UserType) {
        let labels = |user_type: &UserType| {
            let UserTypeKind::Enum(labels) = &user_type.kind else { return None };
            let mut labels = labels.clone();
            labels.sort_by(|left, right| left.1.total_cmp(&right.1));
            Some(labels)
        };
        let object = format!("TYPE {}", self.new.name(after.schema, &after.name));
        let Some(new) = labels(after) else { return self.require(false) };
        self.owner(Step::Finish, &object, before.map(|one| one.owner), after.owner);
        self.comment(&object, before.and_then(|one| one.comment.as_ref()), after.comment.as_ref());
        let Some(before) = before else {
            self.require(after.grants.is_none());
            let labels = list(new.iter().map(|(label, _)| literal(label)));
            return self.add(Step::CreateType, format!("CREATE {object} AS ENUM ({labels})"));
        };
        let old = labels(before).unwrap_or_default();
        self.require(old.iter().all(|(_, place)| new.iter().any(|one| one.1 == *place)));
        self.require(
            (&before.name, before.schema, &before.grants)
                == (&after.name, after.schema, &after.grants),
        );
        // Process the labels from last to first, so that the label named in `ADD VALUE ... BEFORE`
        // already exists.
        for (position, (label, place)) in new.iter().enumerate().rev() {
            let change = match (old.iter().find(|one| one.1 == *place), new.get(position + 1)) {
                (Some((known, _)), _) if known == label => continue,
                (Some((known, _)), _) => {
                    format!("RENAME VALUE {} TO {}", literal(known), literal(label))
                }
                (None, Some((next, _))) => {
                    format!("ADD VALUE {} BEFORE {}", literal(label), literal(next))
                }
                (None, None) => format!("ADD VALUE {}", literal(label)),
            };
            self.add(Step::CreateType, format!("ALTER {object} {change}"));
        }
    }

    fn routine(&mut self, before: Option<&Routine>, after: &Routine) -> SqlResult<()> {
        let is_renamed =
            before.is_some_and(|one| (&one.name, one.schema) != (&after.name, after.schema));
        if is_renamed || after.aggregate.is_some() {
            self.require(false);
            return Ok(());
        }
        if before.is_some() {
            self.check_exists(Step::CreateRoutine, "to_regprocedure", &signature(self.new, after)?);
        }
        let definition = self.new.call("pg_get_functiondef", &[Datum::Oid(after.oid)])?;
        // Wrap the definition in a string constant and EXECUTE it, so that psql does not interpret
        // anything in the function's body.
        let execute = format!("BEGIN EXECUTE {}; END", literal(&definition));
        self.add(Step::CreateRoutine, format!("DO {}", literal(&execute)));
        let object = format!("ROUTINE {}", signature(self.new, after)?);
        self.owner(Step::CreateRoutine, &object, before.map(|one| one.owner), after.owner);
        if before.is_none() {
            self.revoke_defaults('f', &object, after.owner);
        }
        let plain = Routine { grants: None, comment: None, ..after.clone() };
        let before = before.unwrap_or(&plain);
        let owners = (before.owner, after.owner);
        self.grants((&object, ""), owners, &routine_grants(before), &routine_grants(after));
        self.comment(&object, before.comment.as_ref(), after.comment.as_ref());
        Ok(())
    }
}

const PRIVILEGES: [(char, &str); 11] = [
    ('a', "INSERT"),
    ('r', "SELECT"),
    ('w', "UPDATE"),
    ('d', "DELETE"),
    ('D', "TRUNCATE"),
    ('x', "REFERENCES"),
    ('t', "TRIGGER"),
    ('m', "MAINTAIN"),
    ('X', "EXECUTE"),
    ('U', "USAGE"),
    ('C', "CREATE"),
];

fn signature(printer: &Printer, routine: &Routine) -> SqlResult<String> {
    let types = routine.inputs().map(|argument| printer.type_name(argument.type_oid, -1));
    let types = list(types.collect::<SqlResult<Vec<String>>>()?);
    Ok(format!("{}({types})", printer.name(routine.schema, &routine.name)))
}
