//! Logs reads and writes of relations and large objects, and calls of functions.

use std::sync::Arc;

use audit::{Class, Event, Object};
use catalog::large_objects::LargeObject;
use catalog::privileges::kind_word;
use catalog::{AttributeNumber, Catalog, Relation};
use planner::plan::{Access, Statement, StatementKind};
use types::{Oid, SqlResult};

use super::Auditor;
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
        let is_part_of_write = privilege == 'r' && plan.root.columns.is_empty() && is_written();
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

    fn selects(&self, writer: &mut Writer<'_>, catalog: &Catalog, used: &Use<'_>) -> bool {
        let class = class_of(used.privilege);
        let is_exempt = used.relation.is_virtual() && !self.settings.includes_catalog;
        let by_class =
            self.floor().classes.has(class) || self.settings.classes.has(class) && !is_exempt;
        by_class && !used.is_part_of_write
            || writer.state.grants.selects(catalog, used.relation, (used.privilege, used.columns))
    }

    /// Writes one event with all `uses`, if one of them is selected and not logged yet.
    fn relations<'u>(
        &self,
        catalog: &Arc<Catalog>,
        command: &str,
        uses: impl Iterator<Item = Use<'u>> + Clone,
    ) -> SqlResult<()> {
        let (mut writer, mut class) = (self.writer(catalog), None);
        for used in uses.clone() {
            if class != Some(Class::Write)
                && !writer.has_logged(self.action(&used))
                && self.selects(&mut writer, catalog, &used)
            {
                class = Some(class_of(used.privilege));
            }
        }
        let Some(class) = class else { return Ok(()) };
        let (mut actions, mut objects) = (Vec::new(), Vec::new());
        for used in uses {
            if !actions.contains(&self.action(&used)) {
                let Use { relation, privilege, .. } = used;
                let name = qualified(catalog, relation.schema, &relation.name);
                objects.push(Object {
                    kind: kind_word(relation.kind),
                    name,
                    access: access_name(privilege),
                });
                actions.push(self.action(&used));
            }
        }
        writer.write(Event { objects: &objects, ..self.event(class, command) }, actions)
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
    pub fn decoded(&self, past: &Arc<Catalog>, table: &Relation) -> SqlResult<()> {
        if !self.audits_accesses() {
            return Ok(());
        }
        let latest = self.services.latest_catalog(past.database)?;
        let (catalog, table) = match latest.relation(table.oid) {
            Some(present) => (&latest, &**present),
            None => (past, table),
        };
        self.relations(catalog, "DECODE", std::iter::once(Use::whole(table, 'r')))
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
            let is_announced =
                |oid: &Oid| writer.has_logged(Action::Relation { oid: *oid, privilege, role });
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
