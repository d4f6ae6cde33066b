//! The lock mode of each DDL statement, and the locks and dependencies that follow from it.
//!
//! The lock modes are PostgreSQL's. A statement locks every existing object that it changes in the
//! statement's own mode. It takes a shared lock on every object that it newly refers to. The query
//! processor turns both kinds of lock into conflict checks; see `docs/using/ddl.md`.

use std::collections::{BTreeMap, BTreeSet};

use catalog::renumber::oids_in;
use catalog::{Catalog, Descriptor, DescriptorChange, Relation};
use functions::TypeCatalog;
use protocol::TableId;
use protocol::transaction::SchemaUse;
use syntax::ast::LockMode::{
    self, AccessExclusive, RowExclusive, Share, ShareRowExclusive, ShareUpdateExclusive,
};
use syntax::ast::{AlterColumnAction, AlterTableAction, ConstraintKind, Statement};
use types::Oid;

use crate::{DdlEffects, rebase, storage_parameters, type_names};

/// The locks and dependencies that order a DDL statement against concurrent transactions.
#[derive(Debug, Default)]
pub struct Locks {
    /// The lock mode for each existing object that the statement changes, including the partitions
    /// of changed tables.
    pub modes: BTreeMap<Oid, LockMode>,
    /// The tables that the statement names, in the order in which it names them.
    pub(crate) named: Vec<Oid>,
    /// Objects that the statement newly refers to. They must not be dropped or redefined
    /// concurrently.
    pub dependencies: BTreeSet<Oid>,
    /// The objects whose change cannot invalidate a new dependent, whatever their lock mode.
    pub compatible: BTreeSet<Oid>,
    /// The roles whose memberships the statement read to rule out a membership cycle. Any
    /// concurrent change to one of these roles must conflict with the statement.
    pub granted_roles: BTreeSet<Oid>,
}

/// The lock mode that a statement takes on the objects that it changes. Statements that are not
/// listed take ACCESS EXCLUSIVE.
fn statement_mode(statement: &Statement) -> LockMode {
    match statement {
        Statement::Comment(_)
        | Statement::Grant(_)
        | Statement::CreateStatistics(_)
        | Statement::AlterStatistics(_) => ShareUpdateExclusive,
        Statement::CreateIndex(_) => Share,
        // For CREATE TABLE, the mode applies to the existing tables that its foreign keys
        // reference.
        Statement::CreateTable(_) | Statement::CreateTrigger(_) | Statement::AlterSequence(_) => {
            ShareRowExclusive
        }
        Statement::RefreshMaterializedView(refresh) if refresh.concurrently => LockMode::Exclusive,
        Statement::AlterTable(alter) => {
            alter.actions.iter().map(action_mode).fold(ShareUpdateExclusive, stronger)
        }
        _ => AccessExclusive,
    }
}

pub(crate) fn action_mode(action: &AlterTableAction) -> LockMode {
    match action {
        AlterTableAction::ValidateConstraint(_)
        | AlterTableAction::ClusterOn(_)
        | AlterTableAction::SetWithoutCluster
        | AlterTableAction::AlterColumn { action: AlterColumnAction::SetStatistics(_), .. } => {
            ShareUpdateExclusive
        }
        // Only the `n_distinct` options may be changed under SHARE UPDATE EXCLUSIVE. Other column
        // options, such as `merge`, change how the column is written and need a stronger lock.
        AlterTableAction::AlterColumn {
            action:
                AlterColumnAction::SetOptions(options) | AlterColumnAction::ResetOptions(options),
            ..
        } if options.iter().all(|option| option.name.starts_with("n_distinct")) => {
            ShareUpdateExclusive
        }
        AlterTableAction::SetOptions(options) | AlterTableAction::ResetOptions(options)
            if options.iter().all(storage_parameters::has_no_effect) =>
        {
            ShareUpdateExclusive
        }
        AlterTableAction::Trigger { .. } => ShareRowExclusive,
        AlterTableAction::AddConstraint(constraint)
            if matches!(constraint.kind, ConstraintKind::ForeignKey { .. }) =>
        {
            ShareRowExclusive
        }
        _ => AccessExclusive,
    }
}

/// Returns the stronger of two modes. This relies on `LockMode` declaring its variants from weakest
/// to strongest.
fn stronger(left: LockMode, right: LockMode) -> LockMode {
    std::cmp::max_by_key(left, right, |mode| *mode as u8)
}

/// Whether `mode` conflicts with ROW EXCLUSIVE, the mode of INSERT, UPDATE and DELETE.
pub fn excludes_writers(mode: LockMode) -> bool {
    stronger(mode, Share) == mode
}

/// The table and its partitions at all levels.
pub(crate) fn partition_tree(catalog: &Catalog, table: &Relation) -> Vec<Oid> {
    let mut tree = vec![table.oid];
    let mut next = 0;
    while let Some(oid) = tree.get(next).copied() {
        tree.extend(catalog.relation(oid).iter().flat_map(|table| &table.partitions));
        next += 1;
    }
    tree
}

impl Locks {
    /// Computes the locks that a DDL statement needs. They are derived from the statement's
    /// `effects`. `resolved` holds the OIDs of the objects that the statement's expressions and
    /// queries refer to.
    pub(crate) fn of(
        statement: &Statement,
        (before, after): (&Catalog, &Catalog),
        effects: &DdlEffects,
        mut resolved: BTreeSet<Oid>,
    ) -> Locks {
        let mode = statement_mode(statement);
        let mut locks = Locks { named: effects.locks.named.clone(), ..Locks::default() };
        for change in &effects.changes {
            let new = match change {
                DescriptorChange::Put(new) => new,
                DescriptorChange::Remove(oid) => {
                    locks.take(*oid, AccessExclusive);
                    continue;
                }
            };
            let old = before.descriptor(new.oid());
            if !new.is_temporary() {
                let known = old.as_ref().map(oids_in).unwrap_or_default();
                resolved.extend(oids_in(new).difference(&known));
            }
            // A second foreign key from the same table writes the referenced table unchanged.
            let is_referenced_again = old.as_ref() == Some(new)
                && rebase::table_of(Some(new)).is_some_and(|table| {
                    let mut others = effects.changes.iter().map(DescriptorChange::oid);
                    !table.inheritance.had_children
                        && others.any(|oid| oid != table.oid && table.referenced_by.contains(&oid))
                });
            if is_referenced_again
                || old.as_ref().is_some_and(|old| rebase::keeps_dependents(old, new))
            {
                locks.compatible.insert(new.oid());
            }
            match (&old, new) {
                (None, _) => {}
                (Some(Descriptor::Role(old)), Descriptor::Role(new)) => {
                    let granted = new.member_of.iter().filter(|one| !old.member_of.contains(one));
                    locks
                        .granted_roles
                        .extend(granted.flat_map(|one| before.memberships(one.role)));
                    locks.take(new.oid, ShareUpdateExclusive);
                }
                // Altering a database takes only a weak lock, because no change other than DROP can
                // invalidate another statement's reference to the database. The same holds for a
                // role.
                (Some(_), Descriptor::Database(new)) => locks.take(new.oid, ShareUpdateExclusive),
                (Some(_), _) => locks.take(new.oid(), mode),
            }
        }
        for used in effects.schema.iter().filter(|used| before.relation(used.table().0).is_some()) {
            let mode = match used {
                SchemaUse::Rows(_) => RowExclusive,
                SchemaUse::Definition(_) => mode,
                SchemaUse::DefinitionAndRows(_) => stronger(mode, Share),
            };
            locks.take(used.table().0, mode);
        }
        locks.extend_to_partitions(before, after);
        let is_stored = |change: &DescriptorChange| matches!(change, DescriptorChange::Put(new) if !new.is_temporary());
        if effects.changes.iter().any(is_stored) {
            locks.dependencies = dependencies(before, resolved);
        }
        locks
    }

    /// Sorts `locks` into the order in which applications expect tables to be locked, to avoid
    /// deadlocks. The tables that the statement names come first, each grouped with its ancestors
    /// and descendants. A table comes before its descendants.
    pub fn sort<M>(&self, catalog: &Catalog, locks: &mut [(Oid, M)]) {
        let mut ranks = BTreeMap::new();
        for (rank, named) in self.named.iter().enumerate() {
            for table in [catalog.with_ancestors(*named), catalog.with_descendants(*named)].concat()
            {
                ranks.entry(table).or_insert(rank);
            }
        }
        locks.sort_by_cached_key(|(oid, _)| {
            (ranks.get(oid).copied().unwrap_or(usize::MAX), catalog.with_ancestors(*oid).len())
        });
    }

    fn take(&mut self, object: Oid, mode: LockMode) {
        let held = self.modes.entry(object).or_insert(mode);
        *held = stronger(*held, mode);
    }

    /// Extends each table lock that blocks writers, so that it also covers the table's partitions.
    ///
    /// A statement that adds or removes a partition is an exception. It leaves the other partitions
    /// unlocked. It takes ACCESS EXCLUSIVE on the partitioned table, because it changes what that
    /// table's readers see.
    fn extend_to_partitions(&mut self, before: &Catalog, after: &Catalog) {
        for (oid, mode) in self.modes.clone() {
            let Some((old, new)) = before.relation(oid).zip(after.relation(oid)) else { continue };
            if old.partitions != new.partitions {
                self.take(oid, AccessExclusive);
            } else if excludes_writers(mode) {
                partition_tree(before, old).into_iter().for_each(|table| self.take(table, mode));
            }
        }
    }
}

/// Weakens the locks of `DETACH PARTITION … CONCURRENTLY` so that writers can continue, and returns
/// the partition's OID. The caller must commit the statement in a transaction of its own, and then
/// block the writers that still route rows to that partition.
///
/// The locks still block writers of tables whose foreign keys are revalidated. They also block
/// writers of a partition that loses a deferrable trigger, because those writers' pending trigger
/// events would be dropped.
pub fn weaken_concurrent_detach(
    statement: &Statement,
    catalog: &Catalog,
    effects: &mut DdlEffects,
) -> Option<Oid> {
    let Statement::AlterTable(alter) = statement else { return None };
    let [AlterTableAction::DetachPartition { concurrently: true, .. }] = &alter.actions[..] else {
        return None;
    };
    let partition = effects.changes.iter().find_map(|change| {
        let DescriptorChange::Put(Descriptor::Relation(new)) = change else { return None };
        let old = catalog.relation(new.oid)?;
        let is_detached = old.partition.is_some() && new.partition.is_none();
        (is_detached && !new.is_temporary()).then_some(new.oid)
    })?;
    let scanned =
        effects.schema.iter().filter(|used| matches!(used, SchemaUse::DefinitionAndRows(_)));
    let mut excluded: BTreeSet<Oid> =
        scanned.flat_map(|used| catalog.with_descendants(used.table().0)).collect();
    let parent = catalog.relation(catalog.relation(partition)?.partition.as_ref()?.parent)?;
    if parent.triggers.iter().any(|trigger| trigger.deferrable) {
        excluded.extend(catalog.with_descendants(partition));
    }
    for (oid, mode) in &mut effects.locks.modes {
        *mode = if excluded.contains(oid) { Share } else { ShareUpdateExclusive };
    }
    // Keep the schema conflict checks only for the tables in `excluded`, whose writers stay
    // blocked. For the partition and its ancestors, register the weaker check of an ordinary
    // writer. A concurrent transaction then conflicts with this statement if it adds a foreign key
    // that references the partition or an ancestor. So no new foreign key can come to depend on the
    // detached rows.
    effects.schema.retain(|used| excluded.contains(&used.table().0));
    for table in catalog.with_ancestors(partition) {
        effects.locks.take(table, RowExclusive);
        effects.schema.push(SchemaUse::Rows(TableId(table)));
    }
    Some(partition)
}

/// Expands `oids` to the stored objects that a statement depends on: the objects themselves, their
/// schemas (because stored expressions contain schema names) and, for a type, the types that it is
/// built from.
pub fn dependencies(catalog: &Catalog, oids: BTreeSet<Oid>) -> BTreeSet<Oid> {
    let mut pending: Vec<Oid> = oids.into_iter().collect();
    let (mut seen, mut found) = (BTreeSet::new(), BTreeSet::new());
    while let Some(oid) = pending.pop() {
        if !seen.insert(oid) {
            continue;
        }
        if let Some(relation) = catalog.relation(oid).filter(|relation| !relation.is_virtual()) {
            if !relation.is_temporary() {
                found.insert(oid);
                pending.push(relation.schema);
            }
            continue;
        }
        match catalog.descriptor(oid) {
            Some(object) if object.is_temporary() => {}
            Some(object) => {
                found.insert(oid);
                pending.extend(object.schema());
                if matches!(object, Descriptor::Type(_)) {
                    pending.extend(oids_in(&object));
                }
            }
            // The OID has no descriptor of its own. Row types, indexes and array types are stored
            // in the descriptor of their table or element type, so depend on that object instead.
            None => {
                let table = catalog.relation_of_row_type(oid).or(catalog.table_of_index(oid));
                pending.extend(table.map(|table| table.oid));
                let fields = type_names::composite_fields(catalog, oid).into_iter().flatten();
                pending.extend(fields.map(|field| field.1.oid));
                pending.extend(catalog.facts(oid).map(|facts| facts.element));
            }
        }
    }
    found
}
