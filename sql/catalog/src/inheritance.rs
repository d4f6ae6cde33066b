//! Table inheritance, and the table hierarchy that it shares with partitioning.
//!
//! An inheritance link is stored only in the child's descriptor, and [`Catalog`] derives each
//! parent's list of children. A session's temporary table can therefore inherit from a permanent
//! table without changing it. The columns and check constraints of a parent and its child are
//! matched by name.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use types::Oid;

use crate::{AttributeNumber, Catalog, Column, Constraint, ConstraintKind, Relation};

/// A table's place in `INHERITS` hierarchies. Partitions do not use it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Inheritance {
    /// The parent tables, in declaration order.
    pub parents: Vec<Oid>,
    /// Columns that are only inherited and not also declared locally. Such a column is dropped when
    /// the last parent that has it drops it.
    pub columns: Vec<AttributeNumber>,
    /// The CHECK constraints that are only inherited, and not also declared on this table.
    pub checks: Vec<Oid>,
    /// Whether the table ever had a child, as in `pg_class.relhassubclass`.
    pub had_children: bool,
    #[serde(skip)]
    pub(crate) children: Children,
}

/// The inheritance children of a table. The set is derived from the children's descriptors and is
/// not part of the table's own definition. So that it does not affect the comparison of two
/// definitions, any two sets compare as equal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Children(pub BTreeSet<Oid>);

impl PartialEq for Children {
    fn eq(&self, _: &Children) -> bool {
        true
    }
}

impl Inheritance {
    /// Direct children, oldest first.
    pub fn children(&self) -> &BTreeSet<Oid> {
        &self.children.0
    }
}

impl Relation {
    /// Direct partitions or inheritance children.
    pub fn children(&self) -> impl Iterator<Item = Oid> {
        self.partitions.iter().chain(self.inheritance.children()).copied()
    }

    pub fn has_children(&self) -> bool {
        self.children().next().is_some()
    }

    /// The partitioned table that this is a partition of, or the inheritance parents.
    pub fn parents(&self) -> impl Iterator<Item = Oid> {
        let partitioned = self.partition.iter().map(|link| link.parent);
        partitioned.chain(self.inheritance.parents.iter().copied())
    }

    /// For a constraint, index or trigger `object` of this partition, the parent's object from
    /// which it was cloned or to which it is attached.
    pub fn parent_object(&self, object: Oid) -> Option<Oid> {
        let link = self.partition.as_ref()?;
        link.inherited.iter().chain(&link.indexes).find(|pair| pair.0 == object).map(|pair| pair.1)
    }

    /// Given an index, constraint or other object of the parent table, returns this partition's
    /// copy of it. The inverse of [`Relation::parent_object`].
    pub fn child_object(&self, of_parent: Oid) -> Option<Oid> {
        let link = self.partition.as_ref()?;
        let mut pairs = link.inherited.iter().chain(&link.indexes);
        pairs.find(|pair| pair.1 == of_parent).map(|pair| pair.0)
    }

    pub fn constraint(&self, name: &str) -> Option<&Constraint> {
        self.constraints.iter().find(|constraint| constraint.name == name)
    }

    /// This table's copy of a parent's constraint.
    pub fn copy_of(&self, of_parent: &Constraint) -> Option<&Constraint> {
        if self.partition.is_none() {
            return self.constraint(&of_parent.name).filter(|_| of_parent.is_inheritable_check());
        }
        let own = self.child_object(of_parent.oid)?;
        self.constraints.iter().find(|constraint| constraint.oid == own)
    }

    /// `pg_attribute.attislocal`.
    pub fn is_local_column(&self, column: &Column) -> bool {
        self.partition.is_none() && !self.inheritance.columns.contains(&column.number)
    }

    /// `pg_constraint.conislocal`.
    pub fn is_local_constraint(&self, constraint: Oid) -> bool {
        self.parent_object(constraint).is_none() && !self.inheritance.checks.contains(&constraint)
    }
}

impl Constraint {
    pub fn is_inheritable_check(&self) -> bool {
        matches!(self.kind, ConstraintKind::Check { no_inherit: false, .. })
    }
}

/// `root` and all OIDs that are reachable through `next`, breadth first and without duplicates.
pub fn closure(root: Oid, mut next: impl FnMut(Oid) -> Vec<Oid>) -> Vec<Oid> {
    let (mut found, mut seen) = (vec![root], BTreeSet::from([root]));
    let mut position = 0;
    while let Some(oid) = found.get(position).copied() {
        found.extend(next(oid).into_iter().filter(|oid| seen.insert(*oid)));
        position += 1;
    }
    found
}

impl Catalog {
    /// The table, then its partitions or inheritance children at all levels.
    pub fn with_descendants(&self, table: Oid) -> Vec<Oid> {
        closure(table, |oid| self.relation(oid).into_iter().flat_map(|of| of.children()).collect())
    }

    /// The table, followed by its direct and indirect parents.
    pub fn with_ancestors(&self, table: Oid) -> Vec<Oid> {
        closure(table, |oid| self.relation(oid).into_iter().flat_map(|of| of.parents()).collect())
    }

    /// The parents from which the table inherits a column.
    pub fn column_parents(&self, table: &Relation, name: &str) -> Vec<Oid> {
        let has = |oid: &Oid| self.relation(*oid).is_some_and(|of| of.column(name).is_some());
        table.parents().filter(has).collect()
    }

    /// The parents from which the table inherits a constraint.
    pub fn constraint_parents(&self, table: &Relation, constraint: &Constraint) -> Vec<Oid> {
        let has = |oid: &Oid| match table.partition {
            Some(_) => table.parent_object(constraint.oid).is_some(),
            None => self
                .relation(*oid)
                .and_then(|parent| parent.constraint(&constraint.name))
                .is_some_and(Constraint::is_inheritable_check),
        };
        table.parents().filter(has).collect()
    }

    /// Finds the constraints and constraint triggers with this name in the first of `schemas` that
    /// has any, together with their copies on partitions. Returns pairs of (OID, is deferrable).
    pub fn constraints_named(&self, schemas: &[Oid], name: &str) -> Vec<(Oid, bool)> {
        let mut pending = Vec::new();
        for schema in schemas {
            for table in self
                .named(name)
                .filter_map(|oid| self.relation(oid))
                .filter(|table| table.schema == *schema)
            {
                pending.extend(table.constraint(name).map(|one| (table, one.oid, one.deferrable)));
                let triggers =
                    table.triggers.iter().filter(|one| one.constraint && one.name == name);
                pending.extend(triggers.map(|one| (table, one.oid, one.deferrable)));
            }
            if !pending.is_empty() {
                break;
            }
        }
        let mut found = Vec::new();
        while let Some((table, oid, deferrable)) = pending.pop() {
            found.push((oid, deferrable));
            for partition in table.partitions.iter().filter_map(|oid| self.relation(*oid)) {
                pending.extend(partition.child_object(oid).map(|own| (partition, own, deferrable)));
            }
        }
        found
    }

    /// The foreign keys that can reference rows of `table`: keys that reference the table itself,
    /// or any partitioned table that it is a direct or indirect partition of.
    pub fn foreign_keys_into(&self, table: Oid) -> Vec<(Arc<Relation>, Constraint)> {
        let above = closure(table, |oid| {
            let link = self.relation(oid).and_then(|table| table.partition.as_ref());
            link.map(|link| link.parent).into_iter().collect()
        });
        let mut found = Vec::new();
        for referenced in above.into_iter().filter_map(|oid| self.relation(oid)) {
            for child in referenced.referenced_by.iter().filter_map(|oid| self.relation(*oid)) {
                let keys = child.constraints.iter().filter(|constraint| {
                    matches!(&constraint.kind, ConstraintKind::ForeignKey(key) if key.parent == referenced.oid)
                });
                found.extend(keys.map(|key| (Arc::clone(child), key.clone())));
            }
        }
        found
    }
}
