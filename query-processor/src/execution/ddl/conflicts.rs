//! Turns the locks and dependencies of a DDL statement into conflict checks for its transaction's
//! commit.
//!
//! Each object's descriptor is stored in a catalog row. DDL statements conflict through these rows,
//! in the same way as writes to the parent and child rows of a foreign key. A statement that
//! creates an object checks the descriptors of the object's dependencies, as FOR KEY SHARE would.
//! An ACCESS EXCLUSIVE lock on an object becomes an exclusive write of its descriptor. Conflicts
//! between DDL and row writes are handled by [`crate::transaction::table_locks`].

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::{Catalog, Descriptor, DescriptorChange};
use ddl::DdlEffects;
use protocol::transaction::{Check, ConflictClass, SchemaUse};
use syntax::ast::LockMode;
use types::Oid;

use crate::execution::ddl::context::row_type;
use crate::execution::environment::StatementEnvironment;
use crate::transaction::table_locks::TableLock;

pub fn table_locks(catalog: &Catalog, effects: &DdlEffects) -> Vec<TableLock> {
    let modes = effects.locks.modes.iter();
    modes.filter_map(|(oid, mode)| TableLock::new(catalog.relation(*oid)?, *mode)).collect()
}

/// The conflict class with which the statement writes the descriptor of `object`.
pub fn descriptor_class(effects: &DdlEffects, object: Oid) -> ConflictClass {
    match effects.locks.modes.get(&object) {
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
        let DescriptorChange::Put(Descriptor::Relation(new)) = change else { continue };
        let old = catalog.relation(new.oid);
        if old.is_none() {
            transaction.tables.note_created(new.oid);
        }
        // A table's row type has no entry of its own in the catalog's name index. Add a conflict
        // check on the key that such an entry would have. The commit then conflicts with any
        // concurrent transaction that creates a type of the same name.
        let has_new_name = old.is_none_or(|old| (old.schema, &old.name) != (new.schema, &new.name));
        if has_new_name && new.type_oid != 0 && !new.is_temporary() {
            let row_type = Descriptor::Type(Arc::unwrap_or_clone(row_type(new)));
            for key in row_type.keys_in(catalog.database).1 {
                transaction.check(Check { key, class: ConflictClass::Exclusive });
            }
        }
    }
}

/// Under READ COMMITTED, adds a commit-time check for each table that the DDL locks against
/// writers: no row of the table may have changed since the statement's snapshot.
pub fn record_timestamps(environment: &StatementEnvironment, effects: &DdlEffects) {
    let Some(mut timestamps) = environment.transaction.timestamps() else { return };
    let is_temporary = |change: &catalog::DescriptorChange| match change {
        catalog::DescriptorChange::Put(descriptor) => descriptor.is_temporary(),
        catalog::DescriptorChange::Remove(oid) => environment.catalog.is_temporary(*oid),
    };
    if !effects.changes.iter().all(is_temporary) {
        timestamps.note_own_ddl();
    }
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
