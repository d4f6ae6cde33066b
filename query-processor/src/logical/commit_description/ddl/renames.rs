//! Generates the DDL that replays a commit's renames. Only each object's names before and after the
//! commit are known, not the order of the renames. If a name passes from one object to another, as
//! in a swap, all renamed objects therefore first get temporary names.

use std::collections::BTreeSet;
use std::fmt::Display;

use catalog::{Descriptor, Relation, quote_identifier};
use types::Oid;

use super::super::history::Redefinition;
use super::relations::keyword;
use super::{Planner, Step};

/// One entry of the catalog's namespaces, in three parts. The first identifies the object or
/// column. The second is the OID of the schema or table within which the name must be unique, or 0
/// for a schema's own name. The third is the name.
type Name<'a> = ((Oid, i32), Oid, &'a str);

fn names(object: &Descriptor) -> Vec<Name<'_>> {
    if let Descriptor::Schema(schema) = object {
        return vec![((schema.oid, 0), 0, schema.name.as_str())];
    }
    let Descriptor::Relation(relation) = object else { return Vec::new() };
    let (oid, schema) = (relation.oid, relation.schema);
    let mut names = vec![((oid, 0), schema, relation.name.as_str())];
    names.extend(relation.indexes.iter().map(|one| ((one.oid, 0), schema, one.name.as_str())));
    names.extend(relation.constraints.iter().map(|one| ((one.oid, 0), oid, one.name.as_str())));
    let columns = relation.live_columns();
    names.extend(columns.map(|one| ((oid, i32::from(one.number)), oid, one.name.as_str())));
    names
}

/// Whether the replay of the commit needs temporary names. It does if the commit gives one object's
/// name to another existing object. It also does if the commit both renames an object and moves it
/// to another schema.
pub fn reuses_names(changes: &[Redefinition]) -> bool {
    let (mut old, mut new) = (BTreeSet::new(), BTreeSet::new());
    for (before, after) in
        changes.iter().filter_map(|one| one.before.as_ref().zip(one.after.as_ref()))
    {
        old.extend(names(before));
        new.extend(names(after));
    }
    let given_up = Vec::from_iter(old.difference(&new));
    new.difference(&old).any(|(object, scope, name)| {
        given_up.iter().any(|old| match old.0 == *object {
            true => old.1 != *scope && old.2 != *name,
            false => old.1 == *scope && old.2 == *name,
        })
    })
}

impl Planner<'_> {
    /// If the replay needs temporary names (see `reuses_names`), emits a statement that gives the
    /// object one. Returns that name, which needs no quotes.
    pub(super) fn vacate(
        &mut self,
        step: Step,
        id: impl Display,
        rename: impl FnOnce(&str) -> String,
    ) -> Option<String> {
        let name = self.reuses_names.then(|| format!("quorate_replay_{id}"))?;
        self.add(step, rename(&name));
        Some(name)
    }

    /// Gives a column or constraint a temporary name, if the replay needs temporary names (see
    /// `reuses_names`). [`Planner::vacate`] does this for other objects. Returns the quoted name
    /// that the column or constraint has afterwards.
    pub(super) fn vacate_part(
        &mut self,
        table: Oid,
        (kind, id): (&str, impl Display),
        name: &str,
    ) -> String {
        let (old, name) = (self.old, quote_identifier(name));
        let table = old.catalog.relation(table).map(|one| old.relation(one)).unwrap_or_default();
        let rename = |to: &str| format!("ALTER TABLE {table} RENAME {kind} {name} TO {to}");
        self.vacate(Step::VacatePart, id, rename).unwrap_or(name)
    }

    pub(super) fn rename_relation(&mut self, before: &Relation, after: &Relation) {
        if (&before.name, before.schema) == (&after.name, after.schema) {
            return;
        }
        let (kind, first) = (keyword(after), self.old.relation(before));
        let rename = |to: &str| format!("ALTER {kind} {first} RENAME TO {to}");
        let vacated = self.vacate(Step::VacateRelation, after.oid, rename);
        let name = vacated.as_ref().unwrap_or(&before.name);
        // Skip an owned sequence, because moving its table to another schema also moves the
        // sequence.
        let is_owned = after.sequence.as_ref().is_some_and(|one| one.owned_by.is_some());
        if before.schema != after.schema && !is_owned {
            // Schemas are renamed in an earlier step, so refer to the relation's previous schema by
            // its new name, unless the commit drops that schema.
            let schema =
                if self.new.catalog.schema(before.schema).is_some() { self.new } else { self.old };
            let target = self.new.catalog.schema(after.schema).map_or("", |one| &one.name);
            let (old, new) = (schema.name(before.schema, name), quote_identifier(target));
            self.add(Step::SetSchema, format!("ALTER {kind} {old} SET SCHEMA {new}"));
        }
        if *name != after.name {
            let (old, new) = (self.new.name(after.schema, name), quote_identifier(&after.name));
            self.add(Step::Rename, format!("ALTER {kind} {old} RENAME TO {new}"));
        }
    }
}
