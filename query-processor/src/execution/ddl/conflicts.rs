//! Turns the locks and dependencies of a DDL statement into conflict checks for its transaction's
//! commit.
//!
//! Each object's descriptor is stored in a catalog row. DDL statements conflict through these rows,
//! in the same way as writes to the parent and child rows of a foreign key. A statement that
//! creates an object checks the descriptors of the object's dependencies, as FOR KEY SHARE would.
//! An ACCESS EXCLUSIVE lock on an object becomes an exclusive write of its descriptor. Conflicts
//! between DDL and row writes are handled by [`crate::transaction::table_locks`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use catalog::databases::key_in;
use catalog::{
    Catalog, Descriptor, DescriptorChange, Extension, Relation, extensions, own_changes,
};
use ddl::DdlEffects;
use ddl::locks::Locks;
use locks::Mode;
use protocol::transaction::{Check, ConflictClass, SchemaUse};
use syntax::ast::LockMode;
use types::Oid;

use crate::execution::ddl::context::row_type;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::tables::is_lockable;
use crate::transaction::table_locks::TableLock;

pub fn table_locks(catalog: &Catalog, effects: &DdlEffects) -> Vec<TableLock> {
    let modes = effects.locks.modes.iter();
    modes.filter_map(|(oid, mode)| TableLock::new(catalog.relation(*oid)?, *mode)).collect()
}

/// The conflict class with which the statement writes the descriptor of `object`.
pub fn descriptor_class(effects: &DdlEffects, object: Oid) -> ConflictClass {
    match effects.locks.modes.get(&object) {
        Some(_) if effects.locks.compatible.contains(&object) => ConflictClass::NonKeyUpdate,
        None | Some(LockMode::AccessExclusive) => ConflictClass::Exclusive,
        Some(_) => ConflictClass::NonKeyUpdate,
    }
}

/// Adds the table locks and conflict checks of a DDL statement to its transaction. `environment`
/// must have the catalog from before the statement.
pub fn record(environment: &StatementEnvironment, effects: &DdlEffects) {
    let (catalog, transaction) = (&environment.catalog, &environment.transaction);
    transaction.tables.lock(table_locks(catalog, effects));
    depend_on(environment, &effects.locks.dependencies);
    // Make the commit conflict with any change to the descriptors of the granted roles. A
    // transaction keeps only one conflict class per key, and these keys already have the weak class
    // `KeyShare`. So check each descriptor as a key range that contains just that key.
    for key in effects.locks.granted_roles.iter().copied().map(catalog::descriptor_key) {
        transaction.guard(key.clone(), [&key[..], &[0]].concat().into());
    }
    for change in &effects.changes {
        let DescriptorChange::Put(new) = change else { continue };
        if matches!(new, Descriptor::Relation(_)) && catalog.relation(new.oid()).is_none() {
            transaction.tables.note_created(new.oid());
        }
        for key in new_unstored_keys(catalog, new) {
            transaction.check(Check { key, class: ConflictClass::Exclusive });
        }
    }
}

/// The keys that `new` takes under the uniqueness rules that have no entries in the catalog's name
/// index. Two transactions that take one key would otherwise write different rows, and not conflict.
fn new_unstored_keys(catalog: &Catalog, new: &Descriptor) -> Vec<Bytes> {
    if let Descriptor::Relation(new) = new {
        new_row_type_names(catalog, new)
    } else if let Descriptor::Extension(new) = new {
        new_memberships(catalog, new)
    } else {
        Vec::new()
    }
}

/// An object belongs to at most one extension.
fn new_memberships(catalog: &Catalog, new: &Extension) -> Vec<Bytes> {
    let old = extensions::by_oid(catalog, new.oid).and_then(|old| old.sql.as_ref());
    let is_added = |oid: &&Oid| old.is_none_or(|old| !old.members.contains(oid));
    let added = new.sql.iter().flat_map(|sql| &sql.members).filter(is_added);
    let shared = added.filter(|oid| !is_created(catalog, **oid) && !catalog.is_temporary(**oid));
    shared.map(|oid| key_in(catalog.database, catalog::membership_key(*oid))).collect()
}

/// A table's row type has no entry of its own in the catalog's name index. Returns the key that such
/// an entry would have, if the name is new. A check of that key conflicts with the creation of a type
/// of the same name.
fn new_row_type_names(catalog: &Catalog, new: &Relation) -> Vec<Bytes> {
    let old = catalog.relation(new.oid);
    let has_new_name = old.is_none_or(|old| (old.schema, &old.name) != (new.schema, &new.name));
    if !has_new_name || new.type_oid == 0 || new.is_temporary() {
        return Vec::new();
    }
    Descriptor::Type(Arc::unwrap_or_clone(row_type(new))).keys_in(catalog.database).1
}

/// The row locks on catalog rows that a DDL statement takes in locking mode, so that it waits where
/// its commit would conflict. Relations that have table locks need only their names locked.
pub fn object_locks(catalog: &Catalog, effects: &DdlEffects) -> BTreeMap<Bytes, Mode> {
    let key_of = |oid: Oid| {
        let is_private = catalog.is_temporary(oid) || is_created(catalog, oid);
        let has_table_lock = catalog.relation(oid).is_some_and(|relation| is_lockable(relation));
        catalog.key_of(oid).filter(|_| !is_private && !has_table_lock)
    };
    let names_of = |object: Option<&Descriptor>| -> BTreeSet<Bytes> {
        let stored = object.into_iter().filter(|one| !one.is_temporary());
        stored.flat_map(|one| one.keys_in(catalog.database).1).collect()
    };
    let mut locks = BTreeMap::new();
    let Locks { dependencies, granted_roles, .. } = &effects.locks;
    for (objects, mode) in [(dependencies, Mode::KeyShare), (granted_roles, Mode::Share)] {
        locks.extend(objects.iter().filter_map(|oid| Some((key_of(*oid)?, mode))));
    }
    for change in &effects.changes {
        let is_exclusive = descriptor_class(effects, change.oid()) == ConflictClass::Exclusive;
        let mode = if is_exclusive { Mode::Update } else { Mode::NoKeyUpdate };
        locks.extend(key_of(change.oid()).map(|key| (key, mode)));
        let after = match change {
            DescriptorChange::Put(after) => Some(after),
            DescriptorChange::Remove(_) => None,
        };
        let mut names = &names_of(catalog.descriptor(change.oid()).as_ref()) ^ &names_of(after);
        names.extend(after.into_iter().flat_map(|new| new_unstored_keys(catalog, new)));
        locks.extend(names.into_iter().map(|key| (key, Mode::Update)));
    }
    locks
}

/// Whether the transaction has created the object, so that no other can see it.
pub fn is_created(catalog: &Catalog, oid: Oid) -> bool {
    own_changes::get(catalog, oid).is_some_and(|change| change.before.is_none())
}

/// Under READ COMMITTED, adds a commit-time check for each table that the DDL locks against
/// writers: no row of the table may have changed since the statement's snapshot.
pub fn record_timestamps(environment: &StatementEnvironment, effects: &DdlEffects) {
    let Some(mut timestamps) = environment.transaction.timestamps() else { return };
    let locked =
        effects.locks.modes.iter().filter(|(_, mode)| ddl::locks::excludes_writers(**mode));
    let claimed =
        effects.schema.iter().filter(|used| matches!(used, SchemaUse::DefinitionAndRows(_)));
    let tables = locked.map(|(oid, _)| *oid).chain(claimed.map(|used| used.table().0));
    for table in tables.filter_map(|oid| environment.catalog.relation(oid)) {
        if catalog::is_stored(table.kind) && !table.is_temporary() {
            timestamps.note_rows(table.table_id, environment.snapshot());
        }
    }
}

/// Makes the commit conflict with a concurrent DROP or redefinition of `objects`.
pub fn depend_on(environment: &StatementEnvironment, objects: &BTreeSet<Oid>) {
    let (catalog, class) = (&environment.catalog, ConflictClass::KeyShare);
    for key in objects.iter().filter_map(|oid| catalog.key_of(*oid)) {
        environment.transaction.check(Check { key, class });
    }
}
