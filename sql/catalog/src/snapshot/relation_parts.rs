//! The catalog's maps of the indexes and constraints of relations.
//!
//! Each change of a persistent map copies a path of it. So a new version of a relation changes only
//! the entries in which it differs from the old one.

use rpds::HashTrieMapSync;
use types::Oid;

use crate::descriptor::{Index, Relation};

#[derive(Clone, Default)]
pub(super) struct RelationParts {
    /// Maps (schema, index name) to (table OID, index OID). Indexes and relations share one
    /// namespace.
    pub index_names: HashTrieMapSync<(Oid, String), (Oid, Oid)>,
    pub index_owners: HashTrieMapSync<Oid, Oid>,
    /// (schema, name) → the number of constraints with that name.
    pub constraint_names: HashTrieMapSync<(Oid, String), usize>,
}

/// The indexes of `relation` that `other`, another version of it, lacks or names differently.
fn own_indexes<'r>(
    relation: &'r Relation,
    other: Option<&'r Relation>,
) -> impl Iterator<Item = &'r Index> {
    let others = other.map_or(&[][..], |other| &other.indexes);
    let is_own = move |index: &&Index| {
        others.iter().all(|one| (one.oid, &one.name) != (index.oid, &index.name))
    };
    relation.indexes.iter().filter(is_own)
}

impl RelationParts {
    /// Adds the parts of `relation` that its `previous` version lacks.
    pub fn link(&mut self, relation: &Relation, previous: Option<&Relation>) {
        self.count_constraints(relation, previous, 1);
        for index in own_indexes(relation, previous) {
            let name = (relation.schema, index.name.clone());
            self.index_names.insert_mut(name, (relation.oid, index.oid));
            self.index_owners.insert_mut(index.oid, relation.oid);
        }
    }

    /// Removes the parts of `relation` that its `next` version lacks.
    pub fn unlink(&mut self, relation: &Relation, next: Option<&Relation>) {
        self.count_constraints(relation, next, -1);
        for index in own_indexes(relation, next) {
            self.index_names.remove_mut(&(relation.schema, index.name.clone()));
            self.index_owners.remove_mut(&index.oid);
        }
    }

    /// Adds `change` to the count of each constraint's name. Skips the first constraints, as far as
    /// the two versions have the same names.
    fn count_constraints(&mut self, relation: &Relation, other: Option<&Relation>, change: isize) {
        let pairs = relation.constraints.iter().zip(other.iter().flat_map(|one| &one.constraints));
        let common = pairs.take_while(|(own, other)| own.name == other.name).count();
        for constraint in &relation.constraints[common..] {
            let name = (relation.schema, constraint.name.clone());
            match self.constraint_names.get(&name).unwrap_or(&0).saturating_add_signed(change) {
                0 => drop(self.constraint_names.remove_mut(&name)),
                count => self.constraint_names.insert_mut(name, count),
            }
        }
    }
}
