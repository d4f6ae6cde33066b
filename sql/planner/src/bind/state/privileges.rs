//! Collects the privileges that a statement needs. They are checked at each execution.

use std::sync::Arc;

use catalog::{AttributeNumber, Relation};
use functions::FunctionDef;
use types::{Oid, oid};

use crate::plan::{Access, RelationUse};

#[derive(Default)]
pub struct Privileges {
    role: Option<Oid>,
    relations: Vec<RelationUse>,
    routines: Vec<Oid>,
    has_met_routine: bool,
}

impl Privileges {
    /// The role whose privileges and policies apply: the owner of the view being expanded, or
    /// `None` for the current user.
    pub fn role(&self) -> Option<Oid> {
        self.role
    }

    /// Sets the role whose privileges are checked from now on, and returns the previous one.
    pub fn set_role(&mut self, role: Option<Oid>) -> Option<Oid> {
        std::mem::replace(&mut self.role, role)
    }

    fn entry(&mut self, relation: Oid, access: Access) -> Option<&mut RelationUse> {
        let role = self.role;
        self.relations.iter_mut().find(|known| {
            known.relation.oid == relation && known.access == access && known.check_as == role
        })
    }

    fn add_column(&mut self, relation: Oid, access: Access, attribute: AttributeNumber) {
        if let Some(known) = self.entry(relation, access)
            && !known.columns.contains(&attribute)
        {
            known.columns.push(attribute);
        }
    }

    /// Records that the statement needs the privilege for this kind of access to the relation.
    pub fn require(&mut self, relation: &Arc<Relation>, access: Access) {
        if self.entry(relation.oid, access).is_none() {
            self.relations.push(RelationUse {
                relation: relation.clone(),
                access,
                columns: Vec::new(),
                check_as: self.role,
            });
        }
    }

    /// Adds the columns at these positions to a write recorded by [`Privileges::require`].
    pub fn require_written_columns(&mut self, table: Oid, access: Access, positions: &[usize]) {
        for position in positions {
            self.add_column(table, access, *position as AttributeNumber + 1);
        }
    }

    /// Requires SELECT on the relation, even if none of its columns is read.
    pub fn require_rows(&mut self, relation: &Arc<Relation>) {
        self.require(relation, Access::Select);
        self.require_column(relation.oid, 0);
    }

    /// Starts recording which columns the statement reads from `target`, the table that it writes.
    /// Each column that it reads from now on requires the SELECT privilege.
    pub fn track_reads(&mut self, target: &Arc<Relation>) {
        self.require(target, Access::Select);
    }

    /// Records that the statement needs SELECT on a column. An `attribute` of 0 means that SELECT
    /// on any column of the table suffices. Does nothing if no SELECT access to the table has been
    /// recorded, or if `table` is 0, which denotes a computed column.
    pub fn require_column(&mut self, table: Oid, attribute: AttributeNumber) {
        if table != 0 {
            self.add_column(table, Access::Select, attribute);
        }
    }

    /// Requires EXECUTE on the function, if it is user-defined.
    pub fn require_execute(&mut self, function: &FunctionDef) {
        if function.oid >= oid::FIRST_USER_OID && !self.routines.contains(&function.oid) {
            self.routines.push(function.oid);
            self.has_met_routine = true;
        }
    }

    /// Whether any user-defined function was required, even if it was removed again.
    pub fn has_met_routine(&self) -> bool {
        self.has_met_routine
    }

    /// Adds the privileges that the body of an inlined function needs.
    pub fn absorb(&mut self, body: Privileges) {
        self.relations.extend(body.relations);
        for routine in body.routines {
            if !self.routines.contains(&routine) {
                self.routines.push(routine);
            }
        }
    }

    /// The relations used so far.
    pub fn relations(&self) -> impl Iterator<Item = Oid> {
        self.relations.iter().map(|used| used.relation.oid)
    }

    /// The user-defined functions called so far, in the order of their first use.
    pub fn routines(&self) -> &[Oid] {
        &self.routines
    }

    /// Removes all but the first `count` of [`Privileges::routines`].
    pub fn truncate_routines(&mut self, count: usize) {
        self.routines.truncate(count);
    }

    /// The relations and the user-defined functions that the statement uses.
    pub fn finish(self) -> (Vec<RelationUse>, Vec<Oid>) {
        (self.relations, self.routines)
    }
}
