//! Views: the stored query in place of the name, with the owner's privileges. CREATE TABLE AS.

use std::sync::Arc;

use catalog::{Relation, View};
use syntax::ast;
use types::{Oid, SqlResult, sqlstate};

use super::row_locks::RowLock;
use super::select::BoundQuery;
use super::{Binder, error};
use crate::logical::Bound;

/// The role whose privileges and policies apply to what a view reads. For `security_invoker` it is the current user
/// (`None`), even under a view of another owner.
pub(super) fn checked_role(view: &Relation) -> Option<Oid> {
    let is_invoker = view.view.as_ref().is_some_and(|view| view.security_invoker);
    (!is_invoker).then_some(view.owner)
}

impl Binder<'_> {
    pub(super) fn view_query(
        &mut self,
        relation: &Arc<Relation>,
        view: &View,
        lock: Option<RowLock>,
    ) -> SqlResult<BoundQuery> {
        self.reads_rows(relation);
        let query = catalog::bound::query(self.catalog.catalog_snapshot(), &view.query)?;
        let owner = checked_role(relation);
        let mut bound = self.stored_text(|binder| binder.apart(&query, owner, lock))?;
        let mut seen = std::collections::BTreeSet::new();
        let mut copies = Vec::new();
        for (output, column) in bound.outputs.iter_mut().zip(relation.live_columns()) {
            output.name.clone_from(&column.name);
            // Each column of a view has privileges of its own, so it needs an id of its own.
            if !seen.insert(output.id) {
                let value = self.columns.column(output.id);
                output.id = self.columns.add(&column.name, crate::walk::type_of(&value));
                copies.push((output.id, value));
            }
        }
        bound.input = bound.input.projected(copies);
        Ok(bound)
    }

    /// What `SELECT ... FROM` a sequence reads: its one row. How many values are fetched ahead is not kept there.
    pub fn sequence_query(&mut self, relation: &Arc<Relation>) -> SqlResult<BoundQuery> {
        self.reads_rows(relation);
        let text = format!(
            "SELECT last_value, 0::pg_catalog.int8 AS log_cnt, is_called FROM \
             pg_catalog.pg_get_sequence_data({}::pg_catalog.oid)",
            relation.oid
        );
        let Some(ast::Statement::Query(query)) = crate::parse(&text)?.pop() else {
            return Err(error(sqlstate::INTERNAL_ERROR, "sequence definition is not a query", 0));
        };
        self.apart(&query, self.check_as, None)
    }

    /// Binds the text behind a name of FROM, which sees nothing of the statement around it.
    fn apart(
        &mut self,
        query: &ast::Query,
        owner: Option<Oid>,
        lock: Option<RowLock>,
    ) -> SqlResult<BoundQuery> {
        let levels = std::mem::take(&mut self.levels);
        let ctes = std::mem::take(&mut self.ctes);
        let aggregate_levels = std::mem::take(&mut self.aggregate_levels);
        let check_as = std::mem::replace(&mut self.check_as, owner);
        let variables = std::mem::take(&mut self.variables);
        let bound = self.nested(|binder| binder.item_query(query, lock));
        self.variables = variables;
        self.levels = levels;
        self.ctes = ctes;
        self.aggregate_levels = aggregate_levels;
        self.check_as = check_as;
        bound.map_err(|mut failure| {
            // Its positions are in another text.
            failure.fields_mut().location = None;
            failure
        })
    }

    pub fn created_as(&mut self, create: &ast::CreateTableAs) -> SqlResult<Bound> {
        match &*create.source {
            ast::Statement::Query(query) => {
                let bound = self.query(query, false)?;
                Ok(Bound::Query { input: bound.input, outputs: bound.outputs })
            }
            _ => Err(super::unsupported("CREATE TABLE AS EXECUTE is not planned", create.location)),
        }
    }
}
