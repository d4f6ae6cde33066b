//! The last step of a DDL statement, which brings stored SQL up to date. This step binds the SQL
//! text that the statement stored in the catalog. It also regenerates other definitions, such as
//! views, that name an object that the statement changed. It writes such a dependent only if its
//! tree changes, or if it has no tree.

use std::collections::{BTreeSet, HashMap};

use catalog::bound::{self, Stored, Tree, Usage};
use catalog::user_values::composite_fields;
use catalog::{Catalog, Descriptor, DescriptorChange};
use planner::bind::stored::{Context, Input};
use syntax::ast::{AlterEnumAction, AlterTableAction, Statement};
use types::Oid;

use crate::context::{DdlContext, Rows, Scope};
use crate::stored::{self, bodies, context_of, indexes, oid_of};

/// How a DDL statement can affect the names that other stored definitions, such as views, use.
enum NameEffect {
    Renames,
    /// The statement added or dropped columns of these relations and composite types.
    Reshapes(BTreeSet<Oid>),
}

pub(crate) fn refresh_definitions(ddl: &mut DdlContext<'_>, statement: &Statement) {
    let written: BTreeSet<Oid> =
        written_descriptors(ddl.scope().changes()).map(Descriptor::oid).collect();
    let effect = name_effect(ddl.scope(), statement);
    let mut candidates = written.clone();
    match &effect {
        NameEffect::Reshapes(objects) => {
            let objects = objects.iter().filter(|oid| **oid != 0);
            candidates.extend(objects.flat_map(|oid| ddl.catalog().mentioning(*oid)));
        }
        NameEffect::Renames => candidates.extend(affected_by_renames(ddl.catalog(), &written)),
    }
    let (mut changes, mut tables) = (Vec::new(), BTreeSet::new());
    for oid in candidates {
        // A temporary object falls back on its SQL when another session drops something that it uses.
        let keeps_sql = !written.contains(&oid) && !ddl.catalog().is_temporary(oid);
        let before = bound::stored_in(ddl.environment().catalog(), oid);
        let before: HashMap<&str, &Stored<'_>> = before.iter().map(|one| (one.text, one)).collect();
        let mut texts = Vec::new();
        for stored in bound::stored_in(ddl.catalog(), oid) {
            let text = match before.get(stored.text) {
                Some(old) => regenerate(ddl.scope(), old, &stored, &effect, statement),
                None => encode_new(ddl.scope(), &stored),
            };
            let text = text.filter(|text| text != stored.text);
            let text = text.filter(|text| !keeps_sql || !bound::have_same_tree(text, stored.text));
            let is_affected = text.is_some() && !written.contains(&oid);
            tables.extend(stored.owner.relation().filter(|_| is_affected).map(|table| table.oid));
            texts.push(text);
        }
        if !written.contains(&oid) && texts.iter().all(Option::is_none) {
            continue;
        }
        let Some(mut new) = ddl.catalog().descriptor(oid) else { continue };
        let has_new_text = texts.iter().any(Option::is_some);
        for (place, text) in bound::texts_mut(&mut new).into_iter().zip(texts) {
            *place = text.unwrap_or_else(|| std::mem::take(place));
        }
        if let Descriptor::Relation(table) = &mut new {
            indexes::record_index_builds(ddl.scope(), table);
        }
        let has_new_builds = matches!(&new, Descriptor::Relation(table)
            if ddl.catalog().relation(oid).is_some_and(|old| **old != **table));
        changes.extend((has_new_text || has_new_builds).then_some(DescriptorChange::Put(new)));
    }
    tables
        .into_iter()
        .for_each(|table| ddl.effects_mut().record_schema_change(table, Rows::Unaffected));
    if !changes.is_empty() {
        ddl.apply(changes);
    }
}

/// The descriptors whose stored SQL may contain a name that belongs to one of `renamed`.
fn affected_by_renames(catalog: &Catalog, renamed: &BTreeSet<Oid>) -> BTreeSet<Oid> {
    let (mut found, mut respelled) = (BTreeSet::new(), renamed.clone());
    let mut pending = Vec::from_iter(renamed.iter().copied());
    while let Some(oid) = pending.pop() {
        // No tree mentions the extension that a built-in text search object belongs to.
        if catalog.extensions().any(|extension| extension.oid == oid) {
            return catalog.all_oids().collect();
        }
        for user in catalog.own_oids(oid).into_iter().flat_map(|own| catalog.mentioning(own)) {
            found.insert(user);
            // A relation is spelled with its schema's name, and no other. The spelling of another
            // object may include any name that it uses, such as a function's argument types.
            let is_respelled = catalog.relation(user).is_none() || catalog.schema(oid).is_some();
            if is_respelled && respelled.insert(user) {
                pending.push(user);
            }
        }
    }
    found
}

fn written_descriptors(changes: &[DescriptorChange]) -> impl Iterator<Item = &Descriptor> {
    changes.iter().filter_map(|change| match change {
        DescriptorChange::Put(descriptor) => Some(descriptor),
        DescriptorChange::Remove(_) => None,
    })
}

fn name_effect(scope: &Scope<'_>, statement: &Statement) -> NameEffect {
    if matches!(statement, Statement::Rename(_) | Statement::AlterSchema(_))
        || matches!(statement, Statement::AlterEnum(alter) if matches!(alter.action, AlterEnumAction::RenameValue { .. }))
    {
        return NameEffect::Renames;
    }
    let mut reshaped = BTreeSet::new();
    for oid in written_descriptors(scope.changes()).map(Descriptor::oid) {
        let ty = scope.catalog().relation(oid).map_or(oid, |table| table.type_oid);
        let before = composite_fields(scope.environment().catalog(), ty);
        if before.is_some() && before != composite_fields(scope.catalog(), ty) {
            reshaped.extend([oid, ty]);
        }
    }
    NameEffect::Reshapes(reshaped)
}

/// Encodes, in the stored tree format, a definition that this statement wrote or copied. Returns
/// `None` if the SQL text should be kept as it is.
fn encode_new(scope: &Scope<'_>, stored: &Stored<'_>) -> Option<String> {
    if let Some(tree) = Tree::decode(stored.text) {
        return tree.encode(scope.catalog(), stored.owner, stored.usage).ok();
    }
    let bind = |context: Context<'_>| {
        let context = Context { input: Input::Migration, ..context };
        stored::store(scope, context, &context.text(stored.text)?)
    };
    stored::with_binder(scope, stored.owner, stored.usage, bind).ok()
}

/// Regenerates the SQL text of a stored definition, such as a view, after the statement has changed
/// names that the definition uses. Returns `None` if the old text should be kept. A definition that
/// was already invalid also keeps its old text, because it must not make the statement fail.
fn regenerate(
    scope: &Scope<'_>,
    old: &Stored<'_>,
    new: &Stored<'_>,
    effect: &NameEffect,
    statement: &Statement,
) -> Option<String> {
    let (before, is_bound) = (scope.environment().catalog(), bound::is_bound(old.text));
    let has_ranges = matches!(old.usage, Usage::Query | Usage::Policy);
    if matches!(effect, NameEffect::Reshapes(objects) if objects.is_empty() || !is_bound && !has_ranges)
    {
        return None;
    }
    let mut tree = match is_bound {
        true => Tree::decode(old.text)?,
        false => {
            let own = bodies::text_body_session(scope.environment(), old, &[]);
            let session = own.as_deref().unwrap_or(scope.environment());
            context_of(session, old, Input::Stored).text(old.text).ok()?.tree
        }
    };
    let mut unchanged = None;
    match effect {
        NameEffect::Reshapes(objects) => {
            let named = tree.references.iter().filter_map(oid_of);
            let named = named.chain(tree.ranges.iter().map(|range| range.relation));
            named
                .chain(tree.fields.iter().map(|field| field.composite))
                .find(|oid| objects.contains(oid))?;
            // Clear the name of each dropped composite field in the stored expression tree.
            // Otherwise, if a new field is later added under the same name, a composite constant in
            // the tree would give the new field the value of the dropped one.
            for field in tree.fields.iter_mut().filter(|field| objects.contains(&field.composite)) {
                let mut current =
                    composite_fields(scope.catalog(), field.composite).into_iter().flatten();
                if !current.any(|one| one.0 == field.name)
                    || drops_attribute(statement, &field.name)
                {
                    field.name.clear();
                }
            }
        }
        NameEffect::Renames => {
            if !is_bound {
                unchanged = tree.to_portable_sql(before, old.owner).ok();
            }
            let own_type = new.owner.relation().map_or(0, |table| table.type_oid);
            tree.rename_fields(own_type, before, scope.catalog());
        }
    }
    let text = match is_bound {
        true => tree.encode(scope.catalog(), new.owner, new.usage),
        false => tree.to_portable_sql(scope.catalog(), new.owner),
    };
    let text = text.ok().filter(|text| text != old.text)?;
    // The stored SQL may come from another release that formats it differently. So compare the new
    // text with the SQL that this release generates for the old catalog. A difference in formatting
    // alone then does not cause the descriptor to be rewritten.
    if let Some(tree) = Tree::decode(old.text) {
        unchanged = tree.encode(before, old.owner, old.usage).ok();
    }
    (Some(&text) != unchanged.as_ref()).then_some(text)
}

fn drops_attribute(statement: &Statement, field: &str) -> bool {
    let Statement::AlterTable(alter) = statement else { return false };
    alter.actions.iter().any(
        |action| matches!(action, AlterTableAction::DropAttribute { name, .. } if name == field),
    )
}
