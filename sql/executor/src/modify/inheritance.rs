//! Writes to the inheritance children of a statement's target.
//!
//! The plan yields only the parent's columns of a child's row, so the whole row is read again by
//! its key.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use planner::plan::Target;
use protocol::TableId;
use types::{Oid, Row, SqlError, SqlResult, sqlstate};

use super::foreign_keys::EventQueue;
use super::partitions::Leaf;
use super::writer::{TableWriter, TargetRef};
use crate::context::internal;
use crate::environment::Environment;
use crate::evaluate::Scope;

/// Writers for the descendants of one table, each opened on first use.
pub struct ChildWriters<'a> {
    env: &'a dyn Environment,
    scope: Box<dyn Fn() -> Scope<'a> + 'a>,
    events: &'a RefCell<EventQueue>,
    parent: &'a Target,
    /// Maps the table id of each descendant table to its OID. Filled in when the statement first
    /// writes to a descendant.
    descendants: RefCell<BTreeMap<TableId, Oid>>,
    open: RefCell<BTreeMap<TableId, Rc<Leaf<'a>>>>,
}

impl<'a> ChildWriters<'a> {
    pub fn new(
        env: &'a dyn Environment,
        scope: impl Fn() -> Scope<'a> + 'a,
        parent: &'a Target,
        events: &'a RefCell<EventQueue>,
    ) -> ChildWriters<'a> {
        let (descendants, open) = Default::default();
        ChildWriters { env, scope: Box::new(scope), events, parent, descendants, open }
    }

    /// Returns the descendant that stores the row at `key`, and the complete row.
    pub fn of_key(&self, key: &Bytes) -> SqlResult<(Rc<Leaf<'a>>, Row)> {
        let table = protocol::key::table_of(key).ok_or_else(|| internal("a key has no table"))?;
        let child = self.writer(table)?;
        let value = self.env.get_latest(key)?.ok_or_else(|| {
            let message = "tuple to be updated was already modified by an operation triggered by \
                           the current command";
            SqlError::new(sqlstate::TRIGGERED_DATA_CHANGE_VIOLATION, message)
        })?;
        let row = child.writer.codec().decode(&value)?;
        Ok((child, row))
    }

    fn writer(&self, table: TableId) -> SqlResult<Rc<Leaf<'a>>> {
        if let Some(known) = self.open.borrow().get(&table) {
            return Ok(Rc::clone(known));
        }
        let target = TargetRef::Shared(self.env.target(self.descendant(table)?)?);
        let writer = TableWriter::new(self.env, (self.scope)(), target, self.events)?;
        let child = Rc::new(Leaf::of_child(&self.parent.relation, writer));
        self.open.borrow_mut().insert(table, Rc::clone(&child));
        Ok(child)
    }

    fn descendant(&self, table: TableId) -> SqlResult<Oid> {
        let mut known = self.descendants.borrow_mut();
        if known.is_empty() {
            let mut pending: Vec<Oid> = self.parent.relation.children().collect();
            while let Some(oid) = pending.pop() {
                let target = self.env.target(oid)?;
                if known.insert(target.relation.table_id, oid).is_none() {
                    pending.extend(target.relation.children());
                }
            }
        }
        known.get(&table).copied().ok_or_else(|| internal("a row is in no child of its table"))
    }
}
