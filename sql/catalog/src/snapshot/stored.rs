//! Builds a catalog from stored rows, some of which may be damaged or written by a newer binary.
//!
//! | stored descriptor | effect on queries | effect on DDL |
//! | --- | --- | --- |
//! | has extra fields at its end | None. | DDL on that object is refused, because rewriting the descriptor would drop the fields. |
//! | cannot be decoded | Queries fail on that object and on relations that need it. | DDL may only create objects, because the object's dependencies are unknown. |

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{NAME_TABLE, PRIMARY_INDEX, prefix};
use protocol::storage::StoredRow;
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::Catalog;
use super::encoding::name_key;
use super::history::History;
use crate::databases::{cluster_descriptors, database_of, key_in, own_rows, trailing_oid};
use crate::descriptor::{ConstraintKind, Descriptor, Relation};

/// The objects whose stored descriptors this catalog could not decode (`unreadable`), or that have
/// extra fields from a newer release (`newer`).
#[derive(Clone, Default)]
pub(super) struct Gaps {
    newer: BTreeSet<Oid>,
    unreadable: BTreeSet<Oid>,
    /// The names of the objects that cannot be used because a descriptor could not be decoded. Maps
    /// the storage key of each name to the OID of that descriptor.
    names: HashMap<Bytes, Oid>,
}

fn unreadable(action: &str, oid: Oid) -> SqlError {
    let message = format!("cannot {action}: the catalog entry of object {oid} is unreadable");
    SqlError::new(sqlstate::DATA_CORRUPTED, message)
        .hint("It is damaged or was written by a newer version of Quorate.")
}

fn newer(oid: Oid) -> SqlError {
    let message = format!("object {oid} was defined by a newer version of Quorate");
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Upgrade this node to change or copy it.")
}

/// The objects that a relation needs in order to be usable. If the descriptor of one of them were
/// unreadable, statements on the relation would return wrong rows or skip a check.
pub fn needs(relation: &Relation) -> impl Iterator<Item = Oid> {
    let parents = relation.constraints.iter().filter_map(|constraint| {
        let ConstraintKind::ForeignKey(key) = &constraint.kind else { return None };
        Some(key.parent)
    });
    parents
        .chain(relation.referenced_by.iter().chain(&relation.partitions).copied())
        .chain(relation.partition.as_ref().map(|partition| partition.parent))
        .chain(
            relation.columns.iter().filter(|column| !column.dropped).map(|column| column.type_oid),
        )
        .chain(
            relation
                .live_columns()
                .filter_map(|column| functions::collations::user_oid(column.collation.as_ref()?)),
        )
        .chain(relation.triggers.iter().map(|trigger| trigger.function))
}

impl Catalog {
    /// The catalog of the database `postgres`. `scan` returns the rows under a key prefix.
    pub fn load(
        version: Timestamp,
        scan: impl Fn(Vec<u8>) -> SqlResult<Vec<StoredRow>>,
    ) -> SqlResult<Catalog> {
        let all_names = prefix(NAME_TABLE, PRIMARY_INDEX).to_vec();
        Catalog::from_rows(version, [cluster_descriptors(), all_names], scan)
    }

    /// The catalog of another database, with the version, roles and databases of this catalog of
    /// `postgres`. `None` if there is no such database.
    pub fn load_other(
        &self,
        database: Oid,
        scan: impl Fn(Vec<u8>) -> SqlResult<Vec<StoredRow>>,
    ) -> SqlResult<Option<Catalog>> {
        if self.database_by_oid(database).is_none() {
            return Ok(None);
        }
        let own = Catalog::from_rows(self.version, own_rows(database), scan)?;
        Ok(own.with_shared_objects_of(self))
    }

    /// This catalog with the roles and databases of `first`, the catalog of `postgres`. `None` if
    /// `first` does not have this catalog's database.
    pub fn with_shared_objects_of(mut self, first: &Catalog) -> Option<Catalog> {
        first.database_by_oid(self.database)?;
        self.shared = first.shared.seen_by(self.database);
        self.history.shared = first.history.shared.clone();
        let newer = first.gaps.newer.iter().filter(|oid| first.shared.lookups.contains(**oid));
        for oid in newer {
            Arc::make_mut(&mut self.gaps).newer.insert(*oid);
        }
        // The name of an unreadable role or database stays reserved.
        for (name, oid) in &first.gaps.names {
            if b"ad".iter().any(|kind| name.starts_with(&name_key(*kind, 0, ""))) {
                Arc::make_mut(&mut self.gaps).names.insert(name.clone(), *oid);
            }
        }
        Some(self)
    }

    fn from_rows(
        version: Timestamp,
        [descriptor_prefix, name_prefix]: [Vec<u8>; 2],
        scan: impl Fn(Vec<u8>) -> SqlResult<Vec<StoredRow>>,
    ) -> SqlResult<Catalog> {
        let database = database_of(&descriptor_prefix);
        let (mut descriptors, mut gaps) = (Vec::new(), Gaps::default());
        for row in scan(descriptor_prefix)? {
            match Descriptor::decode_prefix(&row.value) {
                Some((descriptor, extra)) => {
                    gaps.newer
                        .extend(extra.iter().any(|byte| *byte != 0).then(|| descriptor.oid()));
                    descriptors.push(descriptor);
                }
                None => gaps.unreadable.extend([trailing_oid(&row.key)]),
            }
        }
        let history = History::start();
        let mut catalog = Catalog { database, history, ..Catalog::new(version, descriptors) };
        if !gaps.unreadable.is_empty() {
            let names =
                scan(name_prefix)?.into_iter().map(|row| (row.key, trailing_oid(&row.value)));
            gaps.names.extend(names.filter(|(_, oid)| gaps.unreadable.contains(oid)));
            catalog.hide_dependents(&mut gaps);
        }
        catalog.gaps = Arc::new(gaps);
        Ok(catalog)
    }

    /// Like [`Catalog::load`], but decodes only the rows that have changed. `before` holds the
    /// descriptor rows that this catalog was loaded from, and `after` holds the current rows, both
    /// in key order. Returns `None` if the catalog must be loaded in full. Except in `postgres`, roles
    /// and databases are not among the rows: see [`Catalog::with_shared_objects_of`].
    pub fn refresh(
        &self,
        version: Timestamp,
        before: &[StoredRow],
        after: &[StoredRow],
    ) -> Option<Catalog> {
        self.check_complete().ok().filter(|()| self.gaps.names.is_empty())?;
        let (mut old, mut new) = (before.iter().peekable(), after.iter().peekable());
        let (mut removed, mut added) = (Vec::new(), Vec::new());
        loop {
            match (old.peek(), new.peek()) {
                (None, None) => break,
                (Some(left), Some(right)) if left == right => drop((old.next(), new.next())),
                (Some(left), right) if right.is_none_or(|right| left.key <= right.key) => {
                    removed.extend(old.next())
                }
                _ => added.extend(new.next()),
            }
        }
        let decode = |row: &StoredRow| Descriptor::decode(&row.value);
        let mut catalog = Catalog { version, ..self.clone() };
        // Apply all removals before the additions, because a name may have moved from one object to
        // another.
        let mut dropped = BTreeSet::new();
        for row in removed {
            dropped.insert(decode(row)?.oid());
        }
        dropped.iter().for_each(|oid| catalog.unlink(*oid));
        let mut changed = dropped.clone();
        for row in added {
            let descriptor = decode(row)?;
            if !dropped.remove(&descriptor.oid()) {
                catalog.unlink(descriptor.oid());
                changed.insert(descriptor.oid());
            }
            catalog.link(descriptor);
        }
        dropped.into_iter().for_each(|oid| catalog.lookups.remove(oid));
        let is_shared =
            |oid: &Oid| [self, &catalog].iter().any(|one| one.shared.lookups.contains(*oid));
        let (shared, own) = changed.into_iter().partition(is_shared);
        catalog.history = self.history.followed_by(own, shared);
        Some(catalog)
    }

    fn hide_dependents(&mut self, gaps: &mut Gaps) {
        let mut dependents: HashMap<Oid, Vec<Oid>> = HashMap::new();
        for relation in self.relations() {
            let policies = gaps.names.get(&key_in(self.database, name_key(b'p', relation.oid, "")));
            // An undecodable descriptor could be an inheritance child of any table that ever had
            // children, so all such tables become unavailable.
            let child = gaps.unreadable.first().filter(|_| relation.inheritance.had_children);
            for needed in needs(relation).chain(policies.copied()).chain(child.copied()) {
                dependents.entry(needed).or_default().push(relation.oid);
            }
        }
        let mut missing: Vec<(Oid, Oid)> = gaps.unreadable.iter().map(|oid| (*oid, *oid)).collect();
        while let Some((oid, cause)) = missing.pop() {
            if let Some(descriptor) = self.descriptor(oid) {
                gaps.names.extend(
                    descriptor.keys_in(self.database).1.into_iter().map(|name| (name, cause)),
                );
                self.remove(oid);
            }
            missing.extend(dependents.remove(&oid).into_iter().flatten().map(|oid| (oid, cause)));
        }
    }

    /// Objects whose descriptors could not be decoded.
    pub fn unreadable(&self) -> &BTreeSet<Oid> {
        &self.gaps.unreadable
    }

    /// Fails unless every descriptor was decoded in full. With an incomplete catalog, stored rows
    /// that seem to belong to no relation may still be in use.
    pub fn check_complete(&self) -> SqlResult<()> {
        let error =
            self.gaps.unreadable.first().map(|oid| unreadable("read the whole database", *oid));
        error.or_else(|| self.gaps.newer.first().map(|oid| newer(*oid))).map_or(Ok(()), Err)
    }

    /// Returns the first relation with this name in `schemas`. Fails if that relation cannot be
    /// used because its descriptor, or one that it depends on, could not be decoded.
    pub fn find_relation(&self, schemas: &[Oid], name: &str) -> SqlResult<Option<Arc<Relation>>> {
        for schema in schemas {
            if let Some(found) = self.relation_by_name(*schema, name) {
                return Ok(Some(Arc::clone(found)));
            }
            if !self.gaps.names.is_empty()
                && let Some(cause) =
                    self.gaps.names.get(&key_in(self.database, name_key(b'r', *schema, name)))
            {
                return Err(unreadable(&format!("use relation \"{name}\""), *cause));
            }
        }
        Ok(None)
    }

    /// Fails if replacing the descriptor of `oid` with `after`, or removing it if `after` is
    /// `None`, could lose catalog data that this binary cannot decode.
    pub fn check_writable(&self, oid: Oid, after: Option<&Descriptor>) -> SqlResult<()> {
        if self.gaps.newer.contains(&oid) {
            return Err(newer(oid));
        }
        if let Some(cause) = self.gaps.unreadable.first().filter(|_| self.descriptor(oid).is_some())
        {
            return Err(unreadable("alter or drop objects in this database", *cause));
        }
        let after = after.filter(|_| !self.gaps.names.is_empty());
        let mut names = after.iter().flat_map(|descriptor| descriptor.keys_in(self.database).1);
        names
            .find_map(|name| self.gaps.names.get(&name))
            .map_or(Ok(()), |cause| Err(unreadable("reuse this name", *cause)))
    }
}
