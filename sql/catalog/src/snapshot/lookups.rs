//! Finds descriptors by the OIDs and names that occur in them, without visiting the others.
//!
//! A descriptor *mentions* every user-defined OID in its fields and in its stored trees: those of
//! its own parts, and those of the objects that it uses. No list of fields is kept, so none can be
//! missed. Every search returns candidates in OID order, and the caller tests each of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use types::Oid;
use types::oid::FIRST_USER_OID;

use super::Catalog;
use crate::bound;
use crate::descriptor::{Database, Descriptor, Relation, Role, Routine, UserType, UserTypeKind};
use crate::renumber::oids_in;
use crate::row_security::RowSecurity;
use crate::scope::{first_part_oid, part_oid};
use crate::statistics::ExtendedStatistics;

#[derive(Clone, Default)]
pub(super) struct Lookups {
    /// What each descriptor has added to the sets below.
    entries: RedBlackTreeMapSync<Oid, Arc<Entry>>,
    /// Pairs of an OID and a descriptor that mentions it.
    mentions: RedBlackTreeSetSync<(Oid, Oid)>,
    /// Pairs of a name and a descriptor that has it, or has a part with it.
    names: RedBlackTreeSetSync<(String, Oid)>,
    /// The descriptors with a definition that is stored as text, which may use any object.
    unbound: RedBlackTreeSetSync<Oid>,
}

#[derive(Default, PartialEq)]
struct Entry {
    mentions: BTreeSet<Oid>,
    names: BTreeSet<String>,
    is_unbound: bool,
}

impl Entry {
    fn of(descriptor: &mut Descriptor) -> Entry {
        let names = names_in(descriptor).into_iter().cloned().collect();
        if matches!(descriptor, Descriptor::Relation(relation) if relation.is_virtual()) {
            return Entry { names, ..Entry::default() };
        }
        let (mut oids, mut is_unbound) = (oids_in(descriptor), false);
        for text in bound::texts_mut(descriptor) {
            match bound::possible_oids(text) {
                Some(found) => oids.extend(found),
                None => is_unbound = true,
            }
        }
        oids.extend(derived_oids(descriptor));
        let mentions = oids.range(FIRST_USER_OID..).copied().map(first_part_oid).collect();
        Entry { mentions, names, is_unbound }
    }
}

fn names_in(descriptor: &Descriptor) -> Vec<&String> {
    let mut names = Vec::new();
    if let Descriptor::Relation(relation) = descriptor {
        names.push(&relation.name);
        names.extend(relation.indexes.iter().map(|index| &index.name));
        names.extend(relation.constraints.iter().map(|constraint| &constraint.name));
        names.extend(relation.triggers.iter().filter(|one| one.constraint).map(|one| &one.name));
    } else if let Descriptor::Type(user_type) = descriptor {
        names.push(&user_type.name);
        if let UserTypeKind::Domain { checks, .. } = &user_type.kind {
            names.extend(checks.iter().map(|(name, _)| name));
        }
    } else if let Descriptor::Routine(routine) = descriptor {
        names.push(&routine.name);
    } else if let Descriptor::Schema(schema) = descriptor {
        names.push(&schema.name);
    }
    names
}

/// The first of each group of [`part_oid`]s that the descriptor's parts may have.
fn derived_oids(descriptor: &Descriptor) -> Vec<Oid> {
    let mut found = Vec::new();
    if let Descriptor::Relation(relation) = descriptor {
        found.push(part_oid(relation.oid, 0));
        found.extend(relation.triggers.iter().filter_map(|trigger| trigger.constraint_oid()));
    } else if let Descriptor::Type(user_type) = descriptor {
        found.push(part_oid(user_type.oid, 0));
    }
    found
}

impl Lookups {
    /// Adds a descriptor, in place of its earlier version. It does not change the descriptor.
    pub fn put(&mut self, descriptor: &mut Descriptor) {
        let (oid, entry) = (descriptor.oid(), Entry::of(descriptor));
        if self.entries.get(&oid).is_none_or(|known| **known != entry) {
            self.replace(oid, &entry);
            self.entries.insert_mut(oid, Arc::new(entry));
        }
    }

    pub fn remove(&mut self, oid: Oid) {
        if self.contains(oid) {
            self.replace(oid, &Entry::default());
            self.entries.remove_mut(&oid);
        }
    }

    pub fn contains(&self, oid: Oid) -> bool {
        self.entries.contains_key(&oid)
    }

    fn replace(&mut self, oid: Oid, new: &Entry) {
        let old = self.entries.get(&oid).cloned().unwrap_or_default();
        for mentioned in old.mentions.difference(&new.mentions) {
            self.mentions.remove_mut(&(*mentioned, oid));
        }
        for mentioned in new.mentions.difference(&old.mentions) {
            self.mentions.insert_mut((*mentioned, oid));
        }
        for name in old.names.difference(&new.names) {
            self.names.remove_mut(&(name.clone(), oid));
        }
        for name in new.names.difference(&old.names) {
            self.names.insert_mut((name.clone(), oid));
        }
        if new.is_unbound {
            self.unbound.insert_mut(oid);
        } else if old.is_unbound {
            self.unbound.remove_mut(&oid);
        }
    }

    pub fn mentioning(&self, object: Oid) -> impl Iterator<Item = Oid> {
        let object = first_part_oid(object);
        self.mentions.range((object, 0)..=(object, Oid::MAX)).map(|(_, descriptor)| *descriptor)
    }
}

impl Catalog {
    /// The OIDs of all descriptors and system relations.
    pub fn all_oids(&self) -> impl Iterator<Item = Oid> {
        self.lookups.entries.keys().chain(self.shared.lookups.entries.keys()).copied()
    }

    /// Whether a descriptor or a system relation has this OID.
    pub fn contains(&self, oid: Oid) -> bool {
        self.lookups.contains(oid) || self.shared.lookups.contains(oid)
    }

    /// The descriptors that may hold or use the object. For a built-in object, these are all.
    pub fn mentioning(&self, object: Oid) -> BTreeSet<Oid> {
        if object < FIRST_USER_OID {
            return self.all_oids().collect();
        }
        let shared = self.shared.lookups.mentioning(object);
        self.lookups
            .mentioning(object)
            .chain(shared)
            .chain(self.lookups.unbound.iter().copied())
            .collect()
    }

    /// The descriptors that may hold the object, which is a descriptor itself or a part of one.
    pub fn holding(&self, object: Oid) -> Vec<Oid> {
        let object = self.array_elements.get(&object).copied().unwrap_or(object);
        let table = || self.parts.index_owners.get(&object).or_else(|| self.row_types.get(&object));
        match self.contains(object).then_some(object).or_else(|| table().copied()) {
            Some(descriptor) => vec![descriptor],
            None => self.lookups.mentioning(object).collect(),
        }
    }

    /// Whether the parts of an object with this OID would have the same [`part_oid`]s as those of
    /// another object. They derive from only the lower bits of the OID.
    pub fn has_parts_like(&self, oid: Oid) -> bool {
        self.lookups.mentioning(part_oid(oid, 0)).next().is_some()
    }

    /// The schemas, routines, types and relations that have this name, or an index or a constraint
    /// with it.
    pub fn named(&self, name: &str) -> impl Iterator<Item = Oid> + use<'_> {
        let range = (name.to_owned(), 0)..=(name.to_owned(), Oid::MAX);
        self.lookups.names.range(range).map(|(_, descriptor)| *descriptor)
    }

    /// As [`Catalog::named`] for each name that starts with `prefix`, in the order of the names.
    pub(crate) fn named_with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&str, Oid)> {
        let later = self.lookups.names.range((prefix.to_owned(), 0)..);
        later
            .take_while(move |(name, _)| name.starts_with(prefix))
            .map(|(name, descriptor)| (name.as_str(), *descriptor))
    }

    pub fn relations_mentioning(&self, object: Oid) -> impl Iterator<Item = &Arc<Relation>> {
        self.mentioning(object).into_iter().filter_map(|oid| self.relation(oid))
    }

    pub fn types_mentioning(&self, object: Oid) -> impl Iterator<Item = &Arc<UserType>> {
        self.mentioning(object).into_iter().filter_map(|oid| self.user_type(oid))
    }

    pub fn routines_mentioning(&self, object: Oid) -> impl Iterator<Item = &Arc<Routine>> {
        self.mentioning(object).into_iter().filter_map(|oid| self.routine(oid))
    }

    pub fn roles_mentioning(&self, object: Oid) -> impl Iterator<Item = &Arc<Role>> {
        self.mentioning(object).into_iter().filter_map(|oid| self.role(oid))
    }

    pub fn databases_mentioning(&self, object: Oid) -> impl Iterator<Item = &Arc<Database>> {
        self.mentioning(object).into_iter().filter_map(|oid| self.database_by_oid(oid))
    }

    pub fn relations_holding(&self, part: Oid) -> impl Iterator<Item = &Arc<Relation>> {
        self.holding(part).into_iter().filter_map(|oid| self.relation(oid))
    }

    pub fn types_holding(&self, part: Oid) -> impl Iterator<Item = &Arc<UserType>> {
        self.holding(part).into_iter().filter_map(|oid| self.user_type(oid))
    }

    pub fn row_security_holding(&self, policy: Oid) -> impl Iterator<Item = &Arc<RowSecurity>> {
        self.holding(policy).into_iter().filter_map(|oid| self.row_security_by_oid(oid))
    }

    /// The extended statistics objects of a table.
    pub fn statistics_of(&self, table: Oid) -> impl Iterator<Item = &Arc<ExtendedStatistics>> {
        let candidates = self.mentioning(table).into_iter().filter_map(|oid| self.statistics(oid));
        candidates.filter(move |statistics| statistics.table == table)
    }

    /// The OIDs by which others can refer to a relation, type or routine, or to one of its parts.
    pub fn own_oids(&self, descriptor: Oid) -> Vec<Oid> {
        let mut oids = vec![descriptor];
        if let Some(relation) = self.relation(descriptor) {
            oids.extend([relation.type_oid, relation.array_type_oid]);
            oids.extend(relation.indexes.iter().map(|index| index.oid));
            oids.extend(relation.constraints.iter().map(|constraint| constraint.oid));
        } else if let Some(user_type) = self.user_type(descriptor) {
            oids.extend([user_type.array_oid, part_oid(descriptor, 0)]);
        }
        oids.retain(|oid| *oid != 0);
        oids
    }
}
