//! INSERT with ON CONFLICT and RETURNING.

use std::sync::Arc;

use catalog::{ConstraintKind, IndexKey, IndexState, Relation, RelationKind};
use syntax::ast;
use types::{SqlResult, sqlstate};

use super::insert_values::InsertInto;
use super::row_security::Writing;
use super::scope::{Boundary, Clause, Item, Level};
use super::view_writes::{ViewWrite, WritableView, fires_instead};
use super::{Binder, WrittenRow, error, unsupported};
use crate::expression::Expr;
use crate::logical::{BoundInsert, BoundReturning, ColumnId, Logical, Output};
use crate::optimize::fold::fold;
use crate::optimize::implied::implied;
use crate::plan::ConflictAction;
use crate::walk::{self, type_of};

impl Binder<'_> {
    pub fn insert(&mut self, insert: &ast::Insert) -> SqlResult<BoundInsert> {
        let named = self.writable(&insert.table, "insert into")?;
        let is_view = named.kind == RelationKind::View && !fires_instead(&named, ViewWrite::Insert);
        let through = is_view.then(|| self.writable_view(&named, ViewWrite::Insert)).transpose()?;
        let through = through.as_ref();
        let into = InsertInto {
            named: &named,
            through,
            columns: &insert.columns,
            overriding: insert.overriding,
            location: insert.location,
        };
        let (input, columns) = self.insert_source(&into, &insert.source)?;
        self.levels.push(Level::new(Boundary::Open));
        let built = self.insert_parts(&named, through, input, columns, insert);
        self.levels.pop();
        built
    }

    fn insert_parts(
        &mut self,
        named: &Arc<Relation>,
        through: Option<&WritableView>,
        input: Logical,
        columns: Vec<ColumnId>,
        insert: &ast::Insert,
    ) -> SqlResult<BoundInsert> {
        let relation = through.map_or(named, |through| &through.base);
        let target = self.target(relation)?;
        let stored = self.columns.add_table(relation);
        self.written_row = WrittenRow::default();
        self.written_row.begins_at(stored, relation);
        let proposed = self.columns.add_table(relation);
        let name = insert.alias.clone().unwrap_or_else(|| named.name.clone());
        let mut item = self.written_item(named, through, stored, name)?;
        if insert.alias.is_some() {
            item.schema = None;
            item.hidden_name = Some(named.name.clone());
        }
        let (arbiters, action) = match &insert.on_conflict {
            None => (None, ConflictAction::Nothing),
            Some(conflict) => {
                let updates = matches!(conflict.action, ast::ConflictAction::Update { .. });
                if conflict.target.is_some() || updates {
                    self.may_read(named);
                    self.written_row.is_read = true;
                }
                let arbiters = self.arbiters(named, through, &item.name, conflict)?;
                let level = self.level();
                level.columns.clone_from(&item.columns);
                level.items = vec![item.clone()];
                let mut excluded =
                    self.written_item(named, through, proposed, "excluded".to_owned())?;
                excluded.stored = None;
                // Both rows are in scope under bare names: one that both have is ambiguous.
                let level = self.level();
                level.columns.extend(excluded.columns.iter().cloned());
                level.items.push(excluded);
                let action = match &conflict.action {
                    ast::ConflictAction::Nothing => ConflictAction::Nothing,
                    ast::ConflictAction::Update { assignments, filter } => {
                        if conflict.target.is_none() {
                            return Err(error(
                                sqlstate::SYNTAX_ERROR,
                                "ON CONFLICT DO UPDATE requires inference specification or \
                                 constraint name",
                                conflict.location,
                            )
                            .hint("For example, ON CONFLICT (column_name)."));
                        }
                        let assignments = self.assignments(named, through, assignments, stored)?;
                        let condition = match filter {
                            Some(filter) => {
                                walk::conjunction(self.condition(filter, Clause::Where, "WHERE")?)
                            }
                            None => None,
                        };
                        ConflictAction::Update { assignments, condition }
                    }
                };
                (Some(arbiters), action)
            }
        };
        let level = self.level();
        level.columns.clone_from(&item.columns);
        level.items = vec![item];
        if matches!(action, ConflictAction::Update { .. }) {
            level.unreachable.push("excluded".to_owned());
        }
        let returning = self.returning(named, insert.returning.as_ref())?;
        let view_checks = match through {
            Some(through) => self.view_row(through, stored)?.checks(relation, stored),
            None => Vec::new(),
        };
        let writing = match &action {
            ConflictAction::Nothing => Writing::Insert,
            ConflictAction::Update { .. } => Writing::Upsert,
        };
        let reads = self.reads_target(through, stored)?;
        let policy_checks = self
            .acting_for(through, |binder| binder.policy_checks(relation, stored, reads, writing))?;
        Ok(BoundInsert {
            target,
            input,
            columns,
            stored,
            proposed,
            arbiters,
            action,
            returning,
            view_checks,
            policy_checks,
        })
    }

    /// A row of the target, under the names of the view if it is one.
    fn written_item(
        &mut self,
        named: &Arc<Relation>,
        through: Option<&WritableView>,
        first: ColumnId,
        name: String,
    ) -> SqlResult<Item> {
        match through {
            Some(through) => {
                let row = self.view_row(through, first)?;
                self.expose_view(named, &row.columns);
                Ok(self.view_item(named, &row, name))
            }
            None => self.row_item(named, first, name),
        }
    }

    pub fn returning(
        &mut self,
        relation: &Arc<Relation>,
        returning: Option<&ast::Returning>,
    ) -> SqlResult<Option<BoundReturning>> {
        let Some(returning) = returning else {
            return Ok(None);
        };
        if returning.old_alias.is_some() || returning.new_alias.is_some() {
            return Err(unsupported("OLD and NEW in RETURNING are not supported", 0));
        }
        self.may_read(relation);
        let targets =
            self.in_clause(Clause::Returning, |binder| binder.targets(&returning.items, false))?;
        let mut expressions = Vec::with_capacity(targets.len());
        let mut outputs = Vec::with_capacity(targets.len());
        for target in targets {
            let id = match &target.expr {
                Expr::Column { index, .. } => *index,
                other => self.columns.add(&target.name, type_of(other)),
            };
            outputs.push(Output { name: target.name, id });
            expressions.push(target.expr);
        }
        Ok(Some(BoundReturning { expressions, outputs }))
    }

    /// Positions of the columns that are given values.
    pub fn target_columns(
        &mut self,
        relation: &Relation,
        columns: &[ast::TargetColumn],
    ) -> SqlResult<Vec<usize>> {
        if columns.is_empty() {
            return Ok((0..relation.columns.len())
                .filter(|&position| !relation.columns[position].dropped)
                .collect());
        }
        let mut positions = Vec::with_capacity(columns.len());
        for column in columns {
            let position = self.target_column(relation, column)?;
            if positions.contains(&position) && column.indirection.is_empty() {
                return Err(error(
                    sqlstate::DUPLICATE_COLUMN,
                    format!("column \"{}\" specified more than once", column.name),
                    column.location,
                ));
            }
            positions.push(position);
        }
        Ok(positions)
    }

    pub fn target_column(
        &self,
        relation: &Relation,
        column: &ast::TargetColumn,
    ) -> SqlResult<usize> {
        relation
            .columns
            .iter()
            .position(|known| !known.dropped && known.name == column.name)
            .ok_or_else(|| {
                error(
                    sqlstate::UNDEFINED_COLUMN,
                    format!(
                        "column \"{}\" of relation \"{}\" does not exist",
                        column.name, relation.name
                    ),
                    column.location,
                )
            })
    }

    /// Positions of the unique indexes that ON CONFLICT names; empty is any.
    fn arbiters(
        &mut self,
        named: &Arc<Relation>,
        through: Option<&WritableView>,
        alias: &str,
        conflict: &ast::OnConflict,
    ) -> SqlResult<Vec<usize>> {
        let relation = through.map_or(named, |through| &through.base);
        match &conflict.target {
            None => Ok(Vec::new()),
            Some(ast::ConflictTarget::Constraint { name, .. }) => {
                let oid = relation.constraints.iter().find_map(|constraint| {
                    match (&constraint.kind, constraint.name == *name) {
                        (
                            ConstraintKind::PrimaryKey { index } | ConstraintKind::Unique { index },
                            true,
                        ) => Some(*index),
                        (ConstraintKind::Exclude(exclusion), true) => Some(exclusion.index),
                        _ => None,
                    }
                });
                let updates = matches!(conflict.action, ast::ConflictAction::Update { .. });
                let excludes = relation.constraints.iter().any(|constraint| {
                    constraint.name == *name
                        && matches!(constraint.kind, ConstraintKind::Exclude(_))
                });
                if updates && excludes {
                    return Err(error(
                        sqlstate::WRONG_OBJECT_TYPE,
                        "ON CONFLICT DO UPDATE not supported with exclusion constraints",
                        0,
                    ));
                }
                let position =
                    oid.and_then(|oid| relation.indexes.iter().position(|index| index.oid == oid));
                // A conflict reveals the values of the constraint's columns.
                for column in
                    position.iter().flat_map(|position| &relation.indexes[*position].columns)
                {
                    if let IndexKey::Column(number) = column.key {
                        self.uses_column(relation.oid, number);
                    }
                }
                position.map(|position| vec![position]).ok_or_else(|| {
                    error(
                        sqlstate::UNDEFINED_OBJECT,
                        format!(
                            "constraint \"{name}\" for table \"{}\" does not exist",
                            relation.name
                        ),
                        0,
                    )
                })
            }
            Some(ast::ConflictTarget::Inference { elements, predicate, location }) => {
                let (first, levels) = self.open_row(relation)?;
                let item = self.written_item(named, through, first, alias.to_owned())?;
                let level = self.level();
                level.columns.clone_from(&item.columns);
                level.items.retain(|table| through.is_none() && table.name != alias);
                level.items.push(item);
                let bound = elements.iter().map(|element| {
                    let is_column = matches!(element.expr, ast::Expr::ColumnRef(_));
                    self.expr(&element.expr).map_err(|mut failure| {
                        // PostgreSQL knows where the list is, not where each column is.
                        if is_column {
                            failure.fields_mut().location = Some(*location);
                        }
                        failure
                    })
                });
                let bound: SqlResult<Vec<Expr>> = bound.collect();
                let condition = match predicate {
                    Some(predicate) => {
                        self.condition(predicate, Clause::IndexPredicate, "WHERE").map(Some)
                    }
                    None => Ok(None),
                };
                self.levels = levels;
                let mut wanted = bound?;
                wanted.iter_mut().for_each(|expr| super::target::shift_columns(expr, first));
                let mut terms = condition?.unwrap_or_default();
                for term in &mut terms {
                    super::target::shift_columns(term, first);
                    fold(term, self.catalog.evaluation());
                }
                let terms: Vec<&Expr> = terms.iter().collect();
                let target = self.target(relation)?;
                let found: Vec<usize> = target
                    .indexes
                    .iter()
                    .enumerate()
                    .filter(|(_, index)| {
                        let has = |expr: &Expr| index.keys.iter().any(|key| walk::same(key, expr));
                        relation.is_key(&index.index)
                            && index.index.state == IndexState::Valid
                            && wanted.iter().all(has)
                            && index
                                .keys
                                .iter()
                                .all(|key| wanted.iter().any(|expr| walk::same(key, expr)))
                            && index.predicate.clone().is_none_or(|mut predicate| {
                                fold(&mut predicate, self.catalog.evaluation());
                                let given = walk::conjunction(
                                    terms.iter().map(|term| (*term).clone()).collect(),
                                );
                                given.is_some_and(|given| walk::same(&given, &predicate))
                                    || implied(self.catalog.types(), &predicate, &terms)
                            })
                    })
                    .map(|(position, _)| position)
                    .collect();
                if found.is_empty() {
                    return Err(error(
                        sqlstate::INVALID_COLUMN_REFERENCE,
                        "there is no unique or exclusion constraint matching the ON CONFLICT \
                         specification",
                        0,
                    ));
                }
                Ok(found)
            }
        }
    }
}
