//! Converts the bound INSERT, UPDATE, DELETE and MERGE statements of a function body back to syntax.

use syntax::ast::{self, ConflictAction, ConflictTarget, Statement};

use super::{Lowering, NOWHERE, unexpanded};
use crate::bound::tree::{
    Action, Assignment, Body, Collation, Conflict, MergeClause, Modification, Source, Step,
};
use crate::{AttributeNumber, Relation};

fn overriding_named(word: Option<&str>) -> Option<ast::Overriding> {
    match word {
        None => Some(ast::Overriding::None),
        Some("USER") => Some(ast::Overriding::User),
        Some("SYSTEM") => Some(ast::Overriding::System),
        Some(_) => None,
    }
}

impl Lowering<'_> {
    pub(super) fn modification(
        &mut self,
        statement: &Modification,
        with: Option<ast::With>,
    ) -> Option<Statement> {
        let scope = &statement.scope;
        let (action, details) = statement.action();
        let paths = self.each(&details.paths, |lowering, path| lowering.each(path, Self::step))?;
        self.paths = paths.into_iter();
        let (target, others, versions) = statement.parts()?;
        let table: &Relation =
            self.catalog.relation(self.tree.ranges.get(target.range)?.relation)?;
        let name = self.relation_name(table.oid)?;
        let only = matches!(target.source, Source::Table { only: true, .. });
        let alias = Some(self.aliases.range(target.range)?).filter(|alias| *alias != table.name);
        let filter = match details.cursor.clone() {
            Some(cursor) => Some(ast::Expr::CurrentOf { cursor, location: NOWHERE }),
            None => self.optional_node(scope.filter.as_ref())?,
        };
        let items = self.targets(scope)?;
        let version = |is_old| {
            let item = versions.iter().find(|item| item.source == Source::RowVersion { is_old })?;
            self.aliases.range(item.range)
        };
        let returning = (!items.is_empty()).then_some(ast::Returning {
            old_alias: version(true),
            new_alias: version(false),
            items,
        });
        Some(match action {
            Action::Insert { columns, overriding, source, conflict } => {
                Statement::Insert(Box::new(ast::Insert {
                    with,
                    table: name,
                    alias,
                    columns: self.target_columns(table, columns)?,
                    overriding: overriding_named(overriding.as_deref())?,
                    source: match source {
                        Some(query) => ast::InsertSource::Query(Box::new(self.query(query)?)),
                        None => ast::InsertSource::DefaultValues,
                    },
                    on_conflict: self.optional(conflict.as_deref(), |lowering, conflict| {
                        lowering.conflict(table, conflict, &details.key_collations)
                    })?,
                    returning,
                    location: NOWHERE,
                }))
            }
            Action::Update(assignments) => Statement::Update(Box::new(ast::Update {
                with,
                table: ast::RelationName { name, only },
                alias,
                assignments: self.assignments(table, assignments)?,
                from: self.each(others, Self::range_item)?,
                filter,
                returning,
                location: NOWHERE,
            })),
            Action::Delete => Statement::Delete(Box::new(ast::Delete {
                with,
                table: ast::RelationName { name, only },
                alias,
                using: self.each(others, Self::range_item)?,
                filter,
                returning,
                location: NOWHERE,
            })),
            Action::Merge(clauses) => Statement::Merge(Box::new(ast::Merge {
                with,
                target: ast::RelationName { name, only },
                alias,
                source: self.range_item(others.first()?)?,
                on: filter?,
                clauses: self.each(clauses, |lowering, one| lowering.merge_clause(table, one))?,
                returning,
                location: NOWHERE,
            })),
            Action::Detailed(..) => return None,
        })
    }

    fn step(&mut self, step: &Step) -> Option<ast::IndirectionStep> {
        match step {
            Step::Field(field) => {
                let name = self.tree.fields.get(*field)?.name.clone();
                Some(ast::IndirectionStep::Field { name, location: NOWHERE })
            }
            Step::Subscript(subscript) => self.subscript(subscript),
        }
    }

    /// Names the next target columns of the statement.
    fn target_columns(
        &mut self,
        table: &Relation,
        numbers: &[AttributeNumber],
    ) -> Option<Vec<ast::TargetColumn>> {
        self.each(numbers, |lowering, number| {
            let name = table.column_by_number(*number)?.name.clone();
            let indirection = lowering.paths.next().unwrap_or_default();
            Some(ast::TargetColumn { name, indirection, location: NOWHERE })
        })
    }

    fn merge_clause(&mut self, table: &Relation, clause: &MergeClause) -> Option<ast::MergeClause> {
        let matching = match clause.matching.as_str() {
            "MATCHED" => ast::MergeMatch::Matched,
            "NOT MATCHED" => ast::MergeMatch::NotMatchedByTarget,
            "NOT MATCHED BY SOURCE" => ast::MergeMatch::NotMatchedBySource,
            _ => return None,
        };
        let action = match &clause.action {
            None => ast::MergeAction::Nothing,
            Some(Action::Delete) => ast::MergeAction::Delete,
            Some(Action::Update(assignments)) => {
                ast::MergeAction::Update { assignments: self.assignments(table, assignments)? }
            }
            Some(Action::Insert { columns, overriding, source, .. }) => ast::MergeAction::Insert {
                columns: self.target_columns(table, columns)?,
                overriding: overriding_named(overriding.as_deref())?,
                values: self.optional(source.as_deref(), |lowering, query| {
                    let Body::Values(rows) = &query.body else { return None };
                    lowering.nodes(rows.first()?).map(unexpanded)
                })?,
            },
            Some(Action::Merge(_) | Action::Detailed(..)) => return None,
        };
        let condition = self.optional_node(clause.condition.as_ref())?;
        Some(ast::MergeClause { matching, condition, action, location: NOWHERE })
    }

    fn conflict(
        &mut self,
        table: &Relation,
        conflict: &Conflict,
        collations: &[Option<Collation>],
    ) -> Option<ast::OnConflict> {
        let target = match conflict.constraint {
            Some(oid) => {
                let name = table.constraints.iter().find(|one| one.oid == oid)?.name.clone();
                Some(ConflictTarget::Constraint { name, location: NOWHERE })
            }
            None if conflict.keys.is_empty() => None,
            None => Some(self.inference(conflict, collations)?),
        };
        let action = match conflict.assignments.as_slice() {
            [] => ConflictAction::Nothing,
            assignments => ConflictAction::Update {
                assignments: self.assignments(table, assignments)?,
                filter: self.optional_node(conflict.filter.as_ref())?,
            },
        };
        Some(ast::OnConflict { target, action, location: NOWHERE })
    }

    /// Converts the target of `ON CONFLICT (keys) WHERE predicate`, which selects the arbiter
    /// index, back to syntax. As in CREATE INDEX, column names in it are not qualified.
    fn inference(
        &mut self,
        conflict: &Conflict,
        collations: &[Option<Collation>],
    ) -> Option<ConflictTarget> {
        let qualifies_columns = std::mem::take(&mut self.level.qualifies_columns);
        let elements =
            self.each(conflict.keys.iter().enumerate(), |lowering, (position, key)| {
                let collation = collations.get(position).and_then(Option::as_ref);
                Some(ast::IndexElement {
                    expr: lowering.node(key)?,
                    collation: lowering
                        .optional(collation, |lowering, one| lowering.collation_name(one))?,
                    operator_class: None,
                    operator_class_options: Vec::new(),
                    direction: ast::SortDirection::Default,
                    nulls: ast::NullsOrder::Default,
                    location: NOWHERE,
                })
            })?;
        let predicate = self.optional_node(conflict.predicate.as_ref())?;
        self.level.qualifies_columns = qualifies_columns;
        Some(ConflictTarget::Inference { elements, predicate, location: NOWHERE })
    }

    fn assignments(
        &mut self,
        table: &Relation,
        assignments: &[Assignment],
    ) -> Option<Vec<ast::Assignment>> {
        self.each(assignments, |lowering, (columns, value)| {
            let mut targets = lowering.target_columns(table, columns)?;
            let value = lowering.node(value)?;
            Some(match targets.len() {
                0 | 1 => ast::Assignment::Column { target: targets.pop()?, value },
                _ => ast::Assignment::Columns { targets, source: value, location: NOWHERE },
            })
        })
    }
}
