//! One definition while it runs: the catalog with what it has changed so far.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::{Catalog, Descriptor, DescriptorChange, Relation, UserType};
use protocol::TableId;
use protocol::key::homed_table;
use protocol::transaction::SchemaUse;
use types::{Oid, Severity, SqlError, SqlResult, sqlstate};

use crate::{Definition, DefinitionContext, Work};

/// The catalog as the statement has made it so far, and what it will answer.
pub(crate) struct Run<'a> {
    pub context: &'a dyn DefinitionContext,
    pub catalog: Catalog,
    pub done: Definition,
    /// While CREATE SCHEMA runs its elements: the schema, which is searched first, and its owner, who runs them.
    pub new_schema: Option<(Oid, Oid)>,
    in_stored_text: Cell<bool>,
    /// The objects that analyzed expressions and queries name.
    pub resolved: RefCell<BTreeSet<Oid>>,
    /// Computed from `catalog` on first use.
    pub uses: OnceCell<crate::uses::Uses>,
}

pub(crate) fn error(state: &'static str, message: impl Into<String>) -> SqlError {
    SqlError::new(state, message)
}

pub(crate) fn unsupported(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

/// For errors that point at nothing in PostgreSQL.
pub(crate) fn without_place(mut failure: SqlError) -> SqlError {
    failure.fields_mut().location = None;
    failure
}

/// The region that the table's option names.
pub(crate) fn home_region(relation: &Relation) -> Option<&str> {
    let option = relation.options.iter().find(|(name, _)| name == "home_region");
    option.map(|(_, region)| region.as_str())
}

impl<'a> Run<'a> {
    pub fn new(context: &'a dyn DefinitionContext) -> Run<'a> {
        Run::over(context, context.catalog().clone())
    }

    pub fn over(context: &'a dyn DefinitionContext, catalog: Catalog) -> Run<'a> {
        Run {
            context,
            catalog,
            done: Definition::default(),
            new_schema: None,
            in_stored_text: Cell::new(false),
            resolved: RefCell::default(),
            uses: OnceCell::new(),
        }
    }

    /// Analyzes text from the catalog, whose names were checked when it was stored.
    pub fn stored_text<T>(&self, analyze: impl FnOnce() -> T) -> T {
        let before = self.in_stored_text.replace(true);
        let result = analyze();
        self.in_stored_text.set(before);
        result
    }

    pub fn is_in_stored_text(&self) -> bool {
        self.in_stored_text.get()
    }

    /// Requires USAGE on a schema that the statement itself names.
    pub fn check_schema_usage(&self, schema: Option<&str>) -> SqlResult<()> {
        let schema = schema.filter(|_| !self.in_stored_text.get());
        catalog::privileges::check_schema_usage(&self.catalog, self.role(), schema)
    }

    pub fn tag(&mut self, tag: &str) {
        tag.clone_into(&mut self.done.tag);
    }

    pub fn allocate(&self) -> SqlResult<Oid> {
        self.context.allocate_oid()
    }

    /// The id under which a new index of the table stores its entries.
    pub fn allocate_index_id(&self, table: &mut Relation) -> SqlResult<u16> {
        let id = self.context.allocate_index_id(table)?;
        table.next_index = id.checked_add(1).ok_or_else(|| {
            error(sqlstate::PROGRAM_LIMIT_EXCEEDED, "the table has run out of index ids")
        })?;
        Ok(id)
    }

    /// Where new rows of a table go: its first, or those in place of its old ones.
    pub fn allocate_table(&self, relation: &Relation) -> SqlResult<TableId> {
        let home = self.home(relation)?;
        if relation.is_temporary() {
            return self.context.allocate_temporary_table();
        }
        let number = self.allocate()?;
        match home {
            None => Ok(self.table_without_home(number)),
            Some(home) => homed_table(home, number).ok_or_else(|| {
                let message = "out of table ids for tables with a home region";
                error(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
            }),
        }
    }

    fn table_without_home(&self, number: u32) -> TableId {
        match self.context.require_version(protocol::ClusterVersion::V2, "whole-key placement") {
            Ok(()) => protocol::key::spread_table(number),
            Err(_) => TableId(number),
        }
    }

    /// The number of the table's home, if `WITH (home_region = …)` gives it one.
    pub fn home(&self, relation: &Relation) -> SqlResult<Option<u32>> {
        let Some(region) = home_region(relation) else { return Ok(None) };
        if relation.is_temporary() {
            let message = "a temporary table cannot have a home region";
            return Err(error(sqlstate::INVALID_TABLE_DEFINITION, message));
        }
        let regions = self.context.home_regions();
        let place = regions.iter().position(|known| known == region);
        let place = place.and_then(|place| u32::try_from(place).ok());
        place.map(Some).ok_or_else(|| {
            let message = format!("region \"{region}\" is not a home region");
            let failure = error(sqlstate::INVALID_PARAMETER_VALUE, message);
            match regions.is_empty() {
                true => failure.hint(
                    "Home regions are set when the cluster is created: quorate start --home-regions.",
                ),
                false => failure.hint(format!("Available home regions: {}.", regions.join(", "))),
            }
        })
    }

    /// Chooses a new table's storage id. It is derived from the table's OID, unless the table is temporary or has a home.
    pub fn place_rows(&self, relation: &mut Relation) -> SqlResult<()> {
        relation.table_id = match relation.is_temporary() || home_region(relation).is_some() {
            true => self.allocate_table(relation)?,
            false => self.table_without_home(relation.oid),
        };
        Ok(())
    }

    pub fn notice(&mut self, state: &'static str, message: impl Into<String>) {
        self.done.notices.push(SqlError::new(state, message).severity(Severity::Notice));
    }

    pub fn warning(&mut self, state: &'static str, message: impl Into<String>) {
        self.done.notices.push(SqlError::new(state, message).severity(Severity::Warning));
    }

    /// Makes the changes, each in place of an earlier one of the same object.
    pub fn apply(&mut self, mut changes: Vec<DescriptorChange>) {
        for change in &mut changes {
            if let DescriptorChange::Put(descriptor) = change
                && self.catalog.descriptor(descriptor.oid()).is_none()
            {
                self.grant_from_the_start(descriptor);
            }
        }
        self.catalog = self.catalog.with_changes(&changes);
        self.uses.take();
        for change in changes {
            let oid = match &change {
                DescriptorChange::Put(descriptor) => descriptor.oid(),
                DescriptorChange::Remove(oid) => *oid,
            };
            self.done.changes.retain(|earlier| match earlier {
                DescriptorChange::Put(descriptor) => descriptor.oid() != oid,
                DescriptorChange::Remove(removed) => *removed != oid,
            });
            self.done.changes.push(change);
        }
    }

    pub fn put(&mut self, descriptor: Descriptor) {
        self.apply(vec![DescriptorChange::Put(descriptor)]);
    }

    pub fn put_relation(&mut self, relation: Relation) {
        self.put(Descriptor::Relation(Box::new(relation)));
    }

    pub fn put_type(&mut self, user_type: UserType) {
        self.put(Descriptor::Type(user_type));
    }

    pub fn work(&mut self, work: Work) {
        self.done.work.push(work);
    }

    /// The definition of the relation changes; `rows`: in a way that depends on the rows present.
    pub fn changes_definition(&mut self, relation: Oid, rows: bool) {
        let table = TableId(relation);
        let strong = SchemaUse::DefinitionAndRows(table);
        if self.done.schema.contains(&strong) {
            return;
        }
        self.done.schema.retain(|earlier| earlier.table() != table);
        self.done.schema.push(if rows { strong } else { SchemaUse::Definition(table) });
    }

    /// Orders the statement as a writer of the relation: against changes of its definition, but not against other writers.
    pub fn uses_definition(&mut self, relation: Oid) {
        let table = TableId(relation);
        if self.done.schema.iter().all(|earlier| earlier.table() != table) {
            self.done.schema.push(SchemaUse::Rows(table));
        }
    }

    /// A relation that must exist because another descriptor names it.
    pub fn known_relation(&self, relation: Oid) -> SqlResult<Arc<Relation>> {
        self.catalog.relation(relation).cloned().ok_or_else(|| {
            error(sqlstate::UNDEFINED_TABLE, format!("relation with OID {relation} does not exist"))
        })
    }

    /// Changes one relation's descriptor.
    pub fn alter(&mut self, relation: Oid, change: impl FnOnce(&mut Relation)) -> SqlResult<()> {
        let mut changed = (*self.known_relation(relation)?).clone();
        change(&mut changed);
        self.put_relation(changed);
        Ok(())
    }

    /// As the search path needs it.
    pub fn type_name(&self, type_oid: Oid) -> String {
        let path = self.catalog.complete_path(&self.context.search_path());
        catalog::objects::made_type_name(&self.catalog, &path, type_oid)
            .unwrap_or_else(|| functions::type_catalog::name_of(&self.catalog, type_oid))
    }
}
