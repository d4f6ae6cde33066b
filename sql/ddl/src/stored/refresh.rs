//! The last step of a DDL statement: binds the text that it stored, and regenerates the SQL of definitions that name
//! something it changed.

use std::collections::{BTreeSet, HashMap};

use catalog::bound::{self, Stored, Tree, Usage};
use catalog::user_values::composite_fields;
use catalog::{Descriptor, DescriptorChange};
use planner::bind::stored::{Context, Input};
use syntax::ast::{AlterEnumAction, AlterTableAction, Statement};
use types::Oid;

use super::{context_of, oid_of};
use crate::run::Run;

/// What a statement may have done to the names in other definitions.
enum Effect {
    Renames,
    /// These relations and composite types gained or lost columns.
    Reshapes(BTreeSet<Oid>),
}

impl Run<'_> {
    pub fn refresh_definitions(&mut self, statement: &Statement) {
        let written: BTreeSet<Oid> = self.written().map(Descriptor::oid).collect();
        let effect = self.effect(statement);
        let mut candidates = written.clone();
        if !matches!(&effect, Effect::Reshapes(objects) if objects.is_empty()) {
            candidates.extend(bound::all_stored(&self.catalog).map(|stored| stored.descriptor));
        }
        let (mut changes, mut tables) = (Vec::new(), BTreeSet::new());
        for oid in candidates {
            let before = bound::stored_in(self.context.catalog(), oid);
            let before: HashMap<&str, &Stored<'_>> =
                before.iter().map(|one| (one.text, one)).collect();
            let mut texts = Vec::new();
            for stored in bound::stored_in(&self.catalog, oid) {
                let text = match before.get(stored.text) {
                    Some(old) => self.regenerated(old, &stored, &effect, statement),
                    None => self.newly_stored(&stored),
                };
                let text = text.filter(|text| text != stored.text);
                let is_affected = text.is_some() && !written.contains(&oid);
                tables
                    .extend(stored.owner.relation().filter(|_| is_affected).map(|table| table.oid));
                texts.push(text);
            }
            if !written.contains(&oid) && texts.iter().all(Option::is_none) {
                continue;
            }
            let Some(old) = self.catalog.descriptor(oid) else { continue };
            let mut new = old.clone();
            for (place, text) in bound::texts_mut(&mut new).into_iter().zip(texts) {
                *place = text.unwrap_or_else(|| std::mem::take(place));
            }
            if let (Descriptor::Relation(table), true) = (&mut new, self.stores_trees()) {
                self.record_index_builds(table);
            }
            changes.extend((new != old).then_some(DescriptorChange::Put(new)));
        }
        tables.into_iter().for_each(|table| self.changes_definition(table, false));
        if !changes.is_empty() {
            self.apply(changes);
        }
    }

    fn written(&self) -> impl Iterator<Item = &Descriptor> {
        self.done.changes.iter().filter_map(|change| match change {
            DescriptorChange::Put(descriptor) => Some(descriptor),
            DescriptorChange::Remove(_) => None,
        })
    }

    fn effect(&self, statement: &Statement) -> Effect {
        if matches!(statement, Statement::Rename(_) | Statement::AlterSchema(_))
            || matches!(statement, Statement::AlterEnum(alter) if matches!(alter.action, AlterEnumAction::RenameValue { .. }))
        {
            return Effect::Renames;
        }
        let mut reshaped = BTreeSet::new();
        for oid in self.written().map(Descriptor::oid) {
            let ty = self.catalog.relation(oid).map_or(oid, |table| table.type_oid);
            let before = composite_fields(self.context.catalog(), ty);
            if before.is_some() && before != composite_fields(&self.catalog, ty) {
                reshaped.extend([oid, ty]);
            }
        }
        Effect::Reshapes(reshaped)
    }

    /// Text that the statement wrote or copied. A function body that cannot be stored as a tree stays as it is.
    fn newly_stored(&self, stored: &Stored<'_>) -> Option<String> {
        if let Some(tree) = Tree::decode(stored.text) {
            return tree.encode(&self.catalog, stored.owner, stored.usage).ok();
        }
        let bind = |context: Context<'_>| {
            let context = Context { input: Input::Migration, ..context };
            self.store(context, &context.text(stored.text)?)
        };
        self.stores_trees().then(|| self.with_binder(stored.owner, stored.usage, bind).ok())?
    }

    /// An existing definition under the new names. One that is already broken must not block the statement.
    fn regenerated(
        &self,
        old: &Stored<'_>,
        new: &Stored<'_>,
        effect: &Effect,
        statement: &Statement,
    ) -> Option<String> {
        let (before, is_bound) = (self.context.catalog(), bound::is_bound(old.text));
        let has_ranges = matches!(old.usage, Usage::Query | Usage::Policy);
        if matches!(effect, Effect::Reshapes(objects) if objects.is_empty() || !is_bound && !has_ranges)
        {
            return None;
        }
        let mut tree = match is_bound {
            true => Tree::decode(old.text)?,
            false => context_of(self.context, old, Input::Stored).text(old.text).ok()?.tree,
        };
        let mut unchanged = None;
        match effect {
            Effect::Reshapes(objects) => {
                let named = tree.references.iter().filter_map(oid_of);
                let named = named.chain(tree.ranges.iter().map(|range| range.relation));
                named
                    .chain(tree.fields.iter().map(|field| field.composite))
                    .find(|oid| objects.contains(oid))?;
                // A later field of the same name must not get the value that a constant had for a dropped one.
                for field in
                    tree.fields.iter_mut().filter(|field| objects.contains(&field.composite))
                {
                    let mut current =
                        composite_fields(&self.catalog, field.composite).into_iter().flatten();
                    if !current.any(|one| one.0 == field.name)
                        || drops_attribute(statement, &field.name)
                    {
                        field.name.clear();
                    }
                }
            }
            Effect::Renames => {
                if !is_bound {
                    unchanged = tree.to_portable_sql(before, old.owner).ok();
                }
                let own_type = new.owner.relation().map_or(0, |table| table.type_oid);
                tree.rename_fields(own_type, before, &self.catalog);
            }
        }
        let text = match is_bound {
            true => tree.encode(&self.catalog, new.owner, new.usage),
            false => tree.to_portable_sql(&self.catalog, new.owner),
        };
        let text = text.ok().filter(|text| text != old.text)?;
        // Another release may have spelled the same SQL differently, which is no reason to write the descriptor.
        if let Some(tree) = Tree::decode(old.text) {
            unchanged = tree.encode(before, old.owner, old.usage).ok();
        }
        (Some(&text) != unchanged.as_ref()).then_some(text)
    }
}

fn drops_attribute(statement: &Statement, field: &str) -> bool {
    let Statement::AlterTable(alter) = statement else { return false };
    alter.actions.iter().any(
        |action| matches!(action, AlterTableAction::DropAttribute { name, .. } if name == field),
    )
}
