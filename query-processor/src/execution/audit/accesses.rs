//! Logs reads and writes of relations and large objects, and calls of functions.
//!
//! Privileges are checked once for a cached plan, so that check cannot log. Each place that starts
//! a plan logs its relations instead, which include those behind views, policies and inlined
//! functions. Foreign key actions and subscriptions have no plan. They are logged from the count of
//! written rows, after the write; if that line is refused, the commit fails.

use std::collections::HashSet;
use std::sync::Arc;

use audit::{Class, Event, Object};
use catalog::large_objects::LargeObject;
use catalog::privileges::kind_word;
use catalog::{AttributeNumber, Catalog, Relation};
use planner::plan::{Access, Statement, StatementKind};
use types::{Oid, SqlResult};

use super::Auditor;
use super::grants::PRIVILEGES;
use super::trail::{Action, Writer};

/// The privileges of an insert, an update and a delete, with their commands.
const WRITES: [(char, &str); 3] = [('a', "INSERT"), ('w', "UPDATE"), ('d', "DELETE")];

/// One kind of access to a relation.
#[derive(Clone, Copy)]
struct Use<'a> {
    relation: &'a Relation,
    privilege: char,
    columns: &'a [AttributeNumber],
    /// A write reads its own table, and returns nothing of it. The class `read` leaves that out.
    is_part_of_write: bool,
}

impl<'a> Use<'a> {
    fn whole(relation: &'a Relation, privilege: char) -> Use<'a> {
        Use { relation, privilege, columns: &[], is_part_of_write: false }
    }
}

fn class_of(privilege: char) -> Class {
    if privilege == 'r' { Class::Read } else { Class::Write }
}

fn access_name(privilege: char) -> &'static str {
    match privilege {
        'r' => "select",
        'a' => "insert",
        'w' => "update",
        _ => "delete",
    }
}

fn qualified(catalog: &Catalog, schema: Oid, name: &str) -> String {
    catalog.schema(schema).map_or(name.to_owned(), |schema| catalog::qualified(&schema.name, name))
}

fn uses_of(plan: &Statement) -> impl Iterator<Item = Use<'_>> + Clone {
    let privilege = |access| match access {
        Access::Select | Access::Lock => 'r',
        Access::Insert => 'a',
        Access::Update => 'w',
        Access::Delete => 'd',
    };
    plan.relations.iter().filter_map(move |used| {
        let is_written = || {
            let mut all = plan.relations.iter();
            all.any(|one| one.relation.oid == used.relation.oid && privilege(one.access) != 'r')
        };
        let (privilege, columns) = (privilege(used.access), &used.columns[..]);
        let is_part_of_write = privilege == 'r'
            && plan.root.columns.is_empty()
            && plan.ctes.iter().all(|cte| !cte.modifies)
            && is_written();
        // A locking clause comes with a read, which has the columns.
        let reads_nothing = used.access == Access::Lock || is_part_of_write && columns.is_empty();
        (!reads_nothing).then(|| Use {
            relation: &used.relation,
            privilege,
            columns,
            is_part_of_write,
        })
    })
}

/// Whether a part of what `used` reads in the catalog `past` is gone in `present`. It may have been
/// audited until it was dropped.
fn is_dropped(past: &Catalog, present: &Catalog, used: &Use<'_>) -> bool {
    let Use { relation, columns, .. } = *used;
    let mut tables =
        past.with_ancestors(relation.oid).into_iter().chain(past.with_descendants(relation.oid));
    let mut read = relation.live_columns().map(|column| column.number);
    let is_lost = |now: &Relation, number| {
        (columns.is_empty() || columns.contains(&number))
            && now.column_by_number(number).is_none_or(|column| column.dropped)
    };
    tables.any(|oid| past.relation(oid).is_some() && present.relation(oid).is_none())
        || present.relation(relation.oid).is_some_and(|now| read.any(|one| is_lost(now, one)))
}

impl Auditor<'_> {
    fn audits_accesses(&self) -> bool {
        self.wants(Class::Read) || self.wants(Class::Write) || self.has_audit_role()
    }

    /// The session's trail, ready for questions about `catalog`.
    pub(super) fn writer(&self, catalog: &Arc<Catalog>) -> Writer<'_> {
        let mut writer = self.trail.writer(self.services);
        writer.state.grants.follow(catalog, self.audit_roles());
        writer
    }

    pub(super) fn event<'e>(&'e self, class: Class, command: &'e str) -> Event<'e> {
        Event { role: Some(&self.role.1), nested: self.is_nested, ..Event::new(class, command) }
    }

    fn action(&self, used: &Use<'_>) -> Action {
        Action::Relation { oid: used.relation.oid, privilege: used.privilege, role: self.role.0 }
    }

    /// Whether the audit roles' grants select `used`, in `catalog` or in the committed catalog.
    fn is_granted(&self, writer: &mut Writer<'_>, catalog: &Catalog, used: &Use<'_>) -> bool {
        let (access, relation) = ((used.privilege, used.columns), used.relation);
        if !self.has_audit_role() {
            return false;
        }
        // This catalog has the contents of all large objects.
        if relation.is_virtual() && relation.name == "pg_largeobject"
            || writer.state.grants.selects(catalog, relation, access)
        {
            return true;
        }
        let is_past = self.is_decoding || catalog.is_past();
        let committed = match (is_past, catalog.other_committed()) {
            (true, _) => self.services.latest_catalog(catalog.database),
            (false, Some(committed)) => Ok(Arc::clone(committed)),
            (false, None) => return false,
        };
        let Ok(committed) = committed else { return true };
        let grants = &mut writer.state.committed_grants;
        grants.follow(&committed, self.audit_roles());
        grants.selects(&committed, relation, access)
            || is_past && is_dropped(catalog, &committed, used)
    }

    /// Whether the audit roles' grants select any access to `table`.
    pub(super) fn is_audited(
        &self,
        writer: &mut Writer<'_>,
        catalog: &Catalog,
        table: &Relation,
    ) -> bool {
        PRIVILEGES.chars().any(|one| self.is_granted(writer, catalog, &Use::whole(table, one)))
    }

    fn selects(&self, writer: &mut Writer<'_>, catalog: &Catalog, used: &Use<'_>) -> bool {
        let class = class_of(used.privilege);
        let is_exempt = used.relation.is_virtual() && !self.settings.includes_catalog;
        let by_class =
            self.floor().classes.has(class) || self.settings.classes.has(class) && !is_exempt;
        by_class && !used.is_part_of_write || self.is_granted(writer, catalog, used)
    }

    /// Writes one event with all `uses`, if one of them is selected and not logged yet.
    fn relations<'u>(
        &self,
        catalog: &Arc<Catalog>,
        command: &str,
        uses: impl Iterator<Item = Use<'u>> + Clone,
    ) -> SqlResult<()> {
        let (mut writer, mut class, mut selected) = (self.writer(catalog), None, Vec::new());
        for used in uses.clone() {
            let (action, Use { relation, privilege, .. }) = (self.action(&used), used);
            if writer.has_logged(action) {
                continue;
            }
            if self.selects(&mut writer, catalog, &used) {
                selected.push(action);
                class = class.filter(|class| *class == Class::Write).or(Some(class_of(privilege)));
            } else if privilege != 'r'
                && self.is_granted(&mut writer, catalog, &Use::whole(relation, privilege))
            {
                // Only other columns are audited.
                writer.state.note(Action::Announced { oid: relation.oid, privilege });
            }
        }
        let Some(class) = class else { return Ok(()) };
        let mut listed = HashSet::new();
        let objects = uses.filter(|used| listed.insert(self.action(used))).map(|used| Object {
            kind: kind_word(used.relation.kind),
            name: qualified(catalog, used.relation.schema, &used.relation.name),
            access: access_name(used.privilege),
        });
        let objects: Vec<Object> = objects.collect();
        writer.write(Event { objects: &objects, ..self.event(class, command) }, selected)
    }

    /// Logs a plan that is about to run.
    pub fn plan(&self, catalog: &Arc<Catalog>, plan: &Statement) -> SqlResult<()> {
        let command = match plan.kind {
            StatementKind::Select => "SELECT",
            StatementKind::Insert => "INSERT",
            StatementKind::Update => "UPDATE",
            StatementKind::Delete => "DELETE",
            StatementKind::Merge => "MERGE",
            StatementKind::Call => "CALL",
        };
        if !plan.relations.is_empty() && self.audits_accesses() {
            self.relations(catalog, command, uses_of(plan))?;
        } else if plan.kind == StatementKind::Select && !self.is_nested && self.wants(Class::Read) {
            let (mut writer, action) = (self.writer(catalog), Action::Statement(Class::Read as u8));
            if !writer.has_logged(action) {
                writer.write(self.event(Class::Read, command), [action])?;
            }
        }
        match !plan.routines.is_empty() && self.wants(Class::Function) {
            true => self.calls(catalog, &plan.routines),
            false => Ok(()),
        }
    }

    fn calls(&self, catalog: &Arc<Catalog>, routines: &[Oid]) -> SqlResult<()> {
        let mut writer = self.writer(catalog);
        let actions = routines.iter().map(|oid| Action::Call { oid: *oid, role: self.role.0 });
        if actions.clone().all(|action| writer.has_logged(action)) {
            return Ok(());
        }
        let objects = routines.iter().filter_map(|oid| catalog.routine(*oid)).map(|routine| {
            let name = qualified(catalog, routine.schema, &routine.name);
            Object { kind: "function", name, access: "execute" }
        });
        let objects: Vec<Object> = objects.collect();
        writer.write(Event { objects: &objects, ..self.event(Class::Function, "EXECUTE") }, actions)
    }

    pub fn copy_from(
        &self,
        catalog: &Arc<Catalog>,
        table: &Relation,
        columns: &[AttributeNumber],
    ) -> SqlResult<()> {
        let used = Use { columns, ..Use::whole(table, 'a') };
        self.relations(catalog, "COPY", std::iter::once(used))
    }

    /// Logs that the change feed sends rows of `table`, which is from the catalog `past`.
    pub fn decoded(mut self, past: &Arc<Catalog>, table: &Relation) -> SqlResult<()> {
        self.is_decoding = true;
        self.relations(past, "DECODE", std::iter::once(Use::whole(table, 'r')))
    }

    /// Logs the writes that no plan has announced, such as those of foreign key actions and
    /// subscriptions. They have happened, so a refusal stops the commit instead.
    pub fn written(mut self, catalog: &Arc<Catalog>, table: &Relation, counts: [u64; 3]) {
        if !self.wants(Class::Write) && !self.has_audit_role() {
            return;
        }
        self.is_nested = true;
        let (tables, role) = (catalog.with_ancestors(table.oid), self.role.0);
        for ((privilege, command), _) in WRITES.into_iter().zip(counts).filter(|one| one.1 > 0) {
            let writer = self.writer(catalog);
            let is_announced = |&oid: &Oid| {
                writer.has_logged(Action::Relation { oid, privilege, role })
                    || writer.has_logged(Action::Announced { oid, privilege })
            };
            if tables.iter().any(is_announced) {
                continue;
            }
            drop(writer);
            let used = std::iter::once(Use::whole(table, privilege));
            if self.relations(catalog, command, used).is_err() {
                self.writer(catalog).refuse_commit();
            }
        }
    }

    /// `privilege` is `r` for a read, and `w` for any change.
    pub fn large_object(
        &self,
        catalog: &Arc<Catalog>,
        (function, privilege): (&str, char),
        object: &LargeObject,
    ) -> SqlResult<()> {
        let (mut writer, class) = (self.writer(catalog), class_of(privilege));
        let action = Action::LargeObject { oid: object.oid, privilege, role: self.role.0 };
        if writer.has_logged(action)
            || !(self.wants(class)
                || writer.state.grants.includes(object.grants.as_deref(), privilege))
        {
            return Ok(());
        }
        let (name, access) = (object.oid.to_string(), access_name(privilege));
        let objects = &[Object { kind: "large object", name, access }];
        writer.write(Event { objects, ..self.event(class, function) }, [action])
    }
}
