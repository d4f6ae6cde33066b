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
use protocol::key::PREFIX_BYTES;
use protocol::storage::StoredRow;
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::encoding::name_key;
use super::{BOOTSTRAP_DATABASE, Catalog};
use crate::databases::{cluster_descriptors, key_in, own_rows};
use crate::descriptor::{ConstraintKind, Descriptor, Relation};

/// The objects whose stored descriptors this catalog could not decode (`unreadable`), or that have
/// extra fields from a newer release (`newer`).
#[derive(Default)]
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

/// Reads an OID from the last four bytes of `bytes`. The input is either the key of a descriptor,
/// or a value from the system table that maps names to OIDs.
fn trailing_oid(bytes: &[u8]) -> Oid {
    bytes.last_chunk().map_or(0, |oid| Oid::from_be_bytes(*oid))
}

/// The objects that a relation needs in order to be usable. If the descriptor of one of them were
/// unreadable, statements on the relation would return wrong rows or skip a check.
fn needs(relation: &Relation) -> impl Iterator<Item = Oid> {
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
    /// The catalog of `database`; `None` if there is no such database. `scan` returns the rows
    /// under a key prefix.
    pub fn load(
        version: Timestamp,
        database: Oid,
        scan: impl Fn(Vec<u8>) -> SqlResult<Vec<StoredRow>>,
    ) -> SqlResult<Option<Catalog>> {
        let is_bootstrap = database == BOOTSTRAP_DATABASE;
        let (mut descriptors, mut gaps) = (Vec::new(), Gaps::default());
        let [own_descriptors, own_names] = own_rows(database);
        let own = (!is_bootstrap).then_some((own_descriptors, true));
        for (prefix, is_own) in [(cluster_descriptors(), is_bootstrap)].into_iter().chain(own) {
            for row in scan(prefix)? {
                match Descriptor::decode_prefix(&row.value) {
                    Some((descriptor, extra)) if is_own || descriptor.is_shared() => {
                        gaps.newer
                            .extend(extra.iter().any(|byte| *byte != 0).then(|| descriptor.oid()));
                        descriptors.push(descriptor.as_seen_by(BOOTSTRAP_DATABASE, database));
                    }
                    None if is_own => gaps.unreadable.extend([trailing_oid(&row.key)]),
                    // A descriptor in the cluster-wide key range could not be decoded. That range
                    // holds all roles and databases, and also the objects of the database
                    // `postgres`. This catalog is for another database, so it does not need the
                    // objects of `postgres`. If the descriptor is a role or a database, keep its
                    // name reserved.
                    None => {
                        let oid = trailing_oid(&row.key);
                        for kind in [b'a', b'd'] {
                            let names = scan(name_key(kind, 0, "").to_vec())?.into_iter();
                            gaps.names.extend(
                                names
                                    .filter(|name| trailing_oid(&name.value) == oid)
                                    .map(|name| (name.key, oid)),
                            );
                        }
                    }
                    Some(_) => {}
                }
            }
        }
        let mut catalog = Catalog { database, ..Catalog::new(version, descriptors) };
        if !gaps.unreadable.is_empty() {
            let prefix = if is_bootstrap { own_names[..PREFIX_BYTES].to_vec() } else { own_names };
            let names = scan(prefix)?.into_iter().map(|row| (row.key, trailing_oid(&row.value)));
            gaps.names.extend(names.filter(|(_, oid)| gaps.unreadable.contains(oid)));
            catalog.hide_dependents(&mut gaps);
        }
        catalog.gaps = Arc::new(gaps);
        Ok((is_bootstrap || catalog.own_database().is_some()).then_some(catalog))
    }

    /// Like [`Catalog::load`], but decodes only the rows that have changed. `before` holds the
    /// descriptor rows that this catalog was loaded from, and `after` holds the current rows, both
    /// in key order. Returns `None` if the catalog must be loaded in full.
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
        let decode = |row: &StoredRow| {
            let (descriptor, extra) = Descriptor::decode_prefix(&row.value)?;
            let is_own =
                self.database == BOOTSTRAP_DATABASE || !row.key.starts_with(&cluster_descriptors());
            extra
                .iter()
                .all(|byte| *byte == 0)
                .then(|| (is_own || descriptor.is_shared()).then_some(descriptor))
        };
        let mut catalog = Catalog { version, ..self.clone() };
        // Apply all removals before the additions, because a name may have moved from one object to
        // another.
        let mut dropped = BTreeSet::new();
        for row in removed {
            dropped.extend(decode(row)?.map(|descriptor| descriptor.oid()));
        }
        dropped.iter().for_each(|oid| catalog.unlink(*oid));
        let mut changed = dropped.clone();
        for row in added {
            let Some(descriptor) = decode(row)? else { continue };
            if !dropped.remove(&descriptor.oid()) {
                catalog.unlink(descriptor.oid());
                changed.insert(descriptor.oid());
            }
            catalog.link(descriptor.as_seen_by(BOOTSTRAP_DATABASE, self.database));
        }
        dropped.into_iter().for_each(|oid| catalog.lookups.remove(oid));
        catalog.history = self.history.followed_by(changed);
        (self.database == BOOTSTRAP_DATABASE || catalog.own_database().is_some()).then_some(catalog)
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
