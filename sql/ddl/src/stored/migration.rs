//! Migrates stored definitions, such as views and defaults, from plain SQL text to bound trees, in
//! which names are already resolved. The `migration` crate runs these functions.

use std::collections::{BTreeMap, BTreeSet};

use catalog::bound::{self, IndexBuild, Owner};
use catalog::{Catalog, Descriptor, DescriptorChange, Index, Relation};
use planner::bind::stored::Input;
use types::{Oid, SqlError, sqlstate};

use crate::DdlEnvironment;
use crate::context::Scope;
use crate::stored::{self, bodies, context_of, indexes};

#[derive(Default)]
pub struct Migration {
    pub changes: Vec<DescriptorChange>,
    /// The definitions that failed to bind, each with the OID of its descriptor. They remain stored
    /// as SQL text.
    pub failures: Vec<(Oid, SqlError)>,
}

/// Finds the objects whose definitions, such as view queries, are stored only as SQL text and may
/// need migration to the bound (name-resolved) form. Returns the OIDs of their descriptors, grouped
/// by owner role.
pub fn unmigrated(catalog: &Catalog) -> BTreeMap<Oid, BTreeSet<Oid>> {
    let mut pending: BTreeMap<Oid, BTreeSet<Oid>> = BTreeMap::new();
    for stored in bound::all_stored(catalog).filter(|stored| !bound::is_bound(stored.text)) {
        let role = stored.owner.relation().map(|table| table.owner);
        let role = role.or(catalog.user_type(stored.descriptor).map(|domain| domain.owner));
        if let Some(role) = role.or(catalog.routine(stored.descriptor).map(|routine| routine.owner))
        {
            pending.entry(role).or_default().insert(stored.descriptor);
        }
    }
    for table in catalog.relations() {
        if unrecorded_indexes(table).any(|index| indexes::uses_unicode(catalog, table, index)) {
            pending.entry(table.owner).or_default().insert(table.oid);
        }
    }
    pending
}

fn unrecorded_indexes(table: &Relation) -> impl Iterator<Item = &Index> {
    table
        .indexes
        .iter()
        .filter(|index| table.index_builds.iter().all(|build| build.index != index.oid))
}

/// Whether [`unmigrated`] may list the descriptor, or one of its indexes is known to need REINDEX. This
/// needs no catalog, and does not change the descriptor.
pub fn may_be_outdated(descriptor: &mut Descriptor) -> bool {
    if bound::texts_mut(descriptor).iter().any(|text| !bound::is_bound(text)) {
        return true;
    }
    let Descriptor::Relation(table) = &*descriptor else { return false };
    unrecorded_indexes(table).any(|index| indexes::may_use_unicode(table, index))
        || table
            .indexes
            .iter()
            .any(|index| indexes::recorded_reindex_reason(table, index).is_some())
}

/// Migrates the given descriptors by binding the definitions that they store as SQL text. A
/// constant whose meaning depends on settings is interpreted with the settings of `session`.
pub fn migrate(session: &dyn DdlEnvironment, descriptors: &[Oid]) -> Migration {
    let (scope, catalog) = (Scope::new(session), session.catalog());
    let mut migration = Migration::default();
    for old in descriptors.iter().filter_map(|oid| catalog.descriptor(*oid)) {
        let mut new = old.clone();
        let definitions =
            bound::stored_in(catalog, old.oid()).into_iter().zip(bound::texts_mut(&mut new));
        for (stored, text) in definitions.filter(|(stored, _)| !bound::is_bound(stored.text)) {
            let own = bodies::text_body_session(session, &stored, &session.search_path());
            let context = context_of(own.as_deref().unwrap_or(session), &stored, Input::Migration);
            let migrated = limits::catch(|| {
                let bound = context.text(stored.text)?;
                // A body stays SQL text while some node may be unable to decode its tree.
                if stored::require_decodable(session, &bound).is_err() {
                    return Ok(stored.text.to_owned());
                }
                stored::checked_text(context, &bound)
            });
            match migrated {
                Ok(bound) => *text = bound,
                // Not a failure: a function body that cannot be represented as a tree stays SQL
                // text, and runs with a search path of its own.
                Err(failure)
                    if matches!(stored.owner, Owner::Routine(_))
                        && failure.sqlstate() == sqlstate::FEATURE_NOT_SUPPORTED => {}
                Err(failure) => migration.failures.push((old.oid(), failure)),
            }
        }
        if let (Descriptor::Relation(old), Descriptor::Relation(new)) = (&old, &mut new) {
            new.index_builds = migrated_builds(&scope, old, new);
        }
        migration.changes.extend((new != old).then_some(DescriptorChange::Put(new)));
    }
    migration
}

/// Returns the `IndexBuild` records, which hold each index's Unicode version, for a table whose
/// stored definitions are being migrated. If an index depends on Unicode and has no recorded
/// version, the current version is assumed.
fn migrated_builds(scope: &Scope<'_>, old: &Relation, new: &Relation) -> Vec<IndexBuild> {
    let builds = old.indexes.iter().map(|index| {
        let known = old.index_builds.iter().find(|build| build.index == index.oid).cloned();
        let (version, suspicion) =
            known.map_or((None, None), |known| (known.unicode_version, known.suspicion));
        IndexBuild {
            index: index.oid,
            unicode_version: version.or_else(|| {
                indexes::uses_unicode(scope.catalog(), new, index).then(bound::unicode_version)
            }),
            suspicion: suspicion.or_else(|| indexes::stale_reason(scope, old, index)),
        }
    });
    builds.filter(|build| build.unicode_version.is_some() || build.suspicion.is_some()).collect()
}
