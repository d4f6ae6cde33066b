//! Builds the stored form of the INSERT, UPDATE, DELETE and MERGE statements in a function body.

use std::sync::Arc;

use catalog::Relation;
use catalog::bound::Reference;
use catalog::bound::tree::{
    Action, Assignment, Body, Conflict, FromItem, MergeClause, Modification, Node, Query, Select,
    Source,
};
use syntax::ast;
use types::{SqlResult, oid};

use super::casts::{assign_to, resolve_unknown};
use super::expressions::{build_collation, build_expanded, build_expr_as, build_optional};
use super::from::{build_from_item, target_range};
use super::queries::{build_cte, build_query, build_untyped_query, type_literals};
use super::target_columns::{Target, build_target, record_targets};
use super::{Builder, unstorable};
use crate::bind::from::lookup_relation;

/// The clauses that INSERT, UPDATE, DELETE and MERGE share.
pub(super) struct Shape<'s> {
    /// The number that identifies the target table's syntax node. The rows EXCLUDED, OLD and NEW
    /// have the next numbers.
    pub number: u32,
    pub table: &'s ast::ObjectName,
    pub alias: Option<&'s String>,
    only: bool,
    with: Option<&'s ast::With>,
    from: &'s [ast::FromItem],
    filter: Option<&'s ast::Expr>,
    returning: Option<&'s ast::Returning>,
}

impl<'s> Shape<'s> {
    /// The names of the rows OLD and NEW of RETURNING.
    pub fn row_versions(&self) -> [&'s str; 2] {
        let Some(returning) = self.returning else { return ["old", "new"] };
        let [old, new] = [&returning.old_alias, &returning.new_alias].map(Option::as_deref);
        // An alias hides the default name of the other row.
        let name = |alias: Option<&'s str>, word| {
            alias.unwrap_or(if [old, new].contains(&Some(word)) { "" } else { word })
        };
        [name(old, "old"), name(new, "new")]
    }
}

pub(super) fn shape(statement: &ast::Statement) -> Option<Shape<'_>> {
    Some(match statement {
        ast::Statement::Insert(insert) => Shape {
            number: insert.location,
            table: &insert.table,
            alias: insert.alias.as_ref(),
            only: false,
            with: insert.with.as_ref(),
            from: &[],
            filter: None,
            returning: insert.returning.as_ref(),
        },
        ast::Statement::Update(update) => Shape {
            number: update.location,
            table: &update.table.name,
            alias: update.alias.as_ref(),
            only: update.table.only,
            with: update.with.as_ref(),
            from: &update.from,
            filter: update.filter.as_ref(),
            returning: update.returning.as_ref(),
        },
        ast::Statement::Delete(delete) => Shape {
            number: delete.location,
            table: &delete.table.name,
            alias: delete.alias.as_ref(),
            only: delete.table.only,
            with: delete.with.as_ref(),
            from: &delete.using,
            filter: delete.filter.as_ref(),
            returning: delete.returning.as_ref(),
        },
        ast::Statement::Merge(merge) => Shape {
            number: merge.location,
            table: &merge.target.name,
            alias: merge.alias.as_ref(),
            only: merge.target.only,
            with: merge.with.as_ref(),
            from: std::slice::from_ref(&merge.source),
            filter: Some(&merge.on),
            returning: merge.returning.as_ref(),
        },
        _ => return None,
    })
}

pub(super) fn build_statement(
    builder: &mut Builder<'_>,
    statement: &ast::Statement,
) -> SqlResult<Query> {
    if let ast::Statement::Query(query) = statement {
        return Ok(build_query(builder, query)?.0);
    }
    let shape = shape(statement).ok_or_else(|| unstorable("this statement"))?;
    let ctes = builder.each(shape.with.iter().flat_map(|with| &with.tables), build_cte)?;
    let table: Arc<Relation> = lookup_relation(&mut builder.binder, shape.table)?;
    let item = |range| FromItem {
        range,
        lateral: false,
        source: Source::Table { only: shape.only, sample: None },
    };
    let first = target_range(builder, shape.number, &table, shape.alias.cloned());
    let mut from = vec![item(first)];
    from.extend(builder.each(shape.from, |builder, other| build_from_item(builder, other, first))?);
    let action = match statement {
        ast::Statement::Insert(insert) => {
            if insert
                .on_conflict
                .as_ref()
                .is_some_and(|one| one.action != ast::ConflictAction::Nothing)
            {
                from.push(item(target_range(
                    builder,
                    shape.number + 1,
                    &table,
                    Some("excluded".to_owned()),
                )));
            }
            build_insert(builder, insert, &table)?
        }
        ast::Statement::Update(update) => {
            Action::Update(build_assignments(builder, &update.assignments, &table)?)
        }
        ast::Statement::Merge(merge) => {
            let build = |builder: &mut Builder<'_>, one| build_merge_clause(builder, one, &table);
            Action::Merge(builder.each(&merge.clauses, build)?)
        }
        _ => Action::Delete,
    };
    let mut filter = shape.filter;
    if let Some(ast::Expr::CurrentOf { cursor, .. }) = filter {
        builder.details.cursor = Some(cursor.clone());
        filter = None;
    }
    let action = with_details(builder, action);
    for ((name, is_old), number) in
        shape.row_versions().iter().zip([true, false]).zip(shape.number + 2..)
    {
        if builder.notes.has_row(number) {
            let range = target_range(builder, number, &table, Some((*name).to_owned()));
            from.push(FromItem { range, lateral: false, source: Source::RowVersion { is_old } });
        }
    }
    let mut targets = Vec::new();
    for returned in shape.returning.iter().flat_map(|returning| &returning.items) {
        for (name, value) in build_expanded(builder, &returned.expr)? {
            targets.push((
                returned.alias.clone().unwrap_or(name),
                resolve_unknown(builder, value)?.node,
            ));
        }
    }
    let scope = Select {
        targets,
        from,
        filter: build_optional(builder, filter, oid::BOOL)?,
        ..Select::default()
    };
    let body = Body::Modification(Box::new(Modification { action, scope }));
    Ok(Query { recursive: shape.with.is_some_and(|with| with.recursive), ctes, ..Query::new(body) })
}

/// Adds to `action` the details that were recorded while it was built, if there are any.
fn with_details(builder: &mut Builder<'_>, action: Action) -> Action {
    let details = std::mem::take(&mut builder.details);
    let is_empty = details.paths.iter().all(Vec::is_empty)
        && details.key_collations.iter().all(Option::is_none)
        && details.cursor.is_none();
    if is_empty {
        return action;
    }
    builder.properties.has_newer_write = true;
    Action::Detailed(Box::new(action), details)
}

/// Builds the stored form of a list of values. The first value is assigned to the first of
/// `columns`, and so on. The list may be shorter than `columns`, and may contain DEFAULT and `t.*`.
fn build_column_values(
    builder: &mut Builder<'_>,
    values: &[ast::Expr],
    columns: &[Target],
) -> SqlResult<Vec<Node>> {
    let mut nodes = Vec::new();
    for value in values {
        if let ast::Expr::Default { .. } = value {
            nodes.push(Node::Keyword("DEFAULT".to_owned()));
            continue;
        }
        for ((_, value), column) in
            build_expanded(builder, value)?.into_iter().zip(columns.iter().skip(nodes.len()))
        {
            nodes.push(assign_to(builder, value, column.ty)?);
        }
    }
    Ok(nodes)
}

fn inserted_columns(
    builder: &mut Builder<'_>,
    table: &Relation,
    named: &[ast::TargetColumn],
) -> SqlResult<Vec<Target>> {
    match named {
        [] => Ok(table.live_columns().map(Target::whole).collect()),
        named => builder.each(named, |builder, target| build_target(builder, table, target)),
    }
}

fn overriding_word(overriding: ast::Overriding) -> Option<String> {
    match overriding {
        ast::Overriding::None => None,
        ast::Overriding::User => Some("USER".to_owned()),
        ast::Overriding::System => Some("SYSTEM".to_owned()),
    }
}

fn build_merge_clause(
    builder: &mut Builder<'_>,
    clause: &ast::MergeClause,
    table: &Relation,
) -> SqlResult<MergeClause> {
    let action = match &clause.action {
        ast::MergeAction::Nothing => None,
        ast::MergeAction::Delete => Some(Action::Delete),
        ast::MergeAction::Update { assignments } => {
            Some(Action::Update(build_assignments(builder, assignments, table)?))
        }
        ast::MergeAction::Insert { columns, overriding, values } => {
            let mut columns = inserted_columns(builder, table, columns)?;
            let rows =
                builder.each(values, |builder, row| build_column_values(builder, row, &columns))?;
            columns.truncate(rows.first().map_or(0, Vec::len));
            Some(Action::Insert {
                columns: record_targets(builder, table, &columns),
                overriding: overriding_word(*overriding),
                source: values.is_some().then(|| Box::new(Query::new(Body::Values(rows)))),
                conflict: None,
            })
        }
    };
    let matching = match clause.matching {
        ast::MergeMatch::Matched => "MATCHED",
        ast::MergeMatch::NotMatchedByTarget => "NOT MATCHED",
        ast::MergeMatch::NotMatchedBySource => "NOT MATCHED BY SOURCE",
    };
    let condition = build_optional(builder, clause.condition.as_ref(), oid::BOOL)?;
    Ok(MergeClause { matching: matching.to_owned(), condition, action })
}

fn build_insert(
    builder: &mut Builder<'_>,
    insert: &ast::Insert,
    table: &Relation,
) -> SqlResult<Action> {
    let mut columns = inserted_columns(builder, table, &insert.columns)?;
    let (source, width) = match &insert.source {
        ast::InsertSource::DefaultValues => (None, 0),
        ast::InsertSource::Query(query) => match &**query {
            ast::Query {
                body: ast::QueryBody::Values { rows, .. },
                with: None,
                limit: None,
                offset: None,
                order_by,
                ..
            } if order_by.is_empty() => {
                let rows = builder
                    .each(rows, |builder, row| build_column_values(builder, row, &columns))?;
                let width = rows.first().map_or(0, Vec::len);
                (Some(Query::new(Body::Values(rows))), width)
            }
            query => {
                let (mut built, outputs) = build_untyped_query(builder, query)?;
                for (position, (output, column)) in outputs.iter().zip(&columns).enumerate() {
                    if output.1 == oid::UNKNOWN {
                        let ty = functions::type_catalog::base_type(
                            builder.context.catalog,
                            column.ty.oid,
                        );
                        type_literals(builder, &mut built, position, ty)?;
                    }
                }
                (Some(built), outputs.len())
            }
        },
    };
    columns.truncate(width);
    let columns = record_targets(builder, table, &columns);
    let overriding = overriding_word(insert.overriding);
    let conflict = builder
        .each(&insert.on_conflict, |builder, clause| build_conflict(builder, clause, table))?
        .pop();
    Ok(Action::Insert { columns, overriding, source: source.map(Box::new), conflict })
}

fn build_conflict(
    builder: &mut Builder<'_>,
    clause: &ast::OnConflict,
    table: &Relation,
) -> SqlResult<Box<Conflict>> {
    let mut conflict = Conflict::default();
    match &clause.target {
        None => {}
        Some(ast::ConflictTarget::Constraint { name, .. }) => {
            let constraint =
                table.constraint(name).ok_or_else(|| unstorable("ON CONSTRAINT of a view"))?.oid;
            builder.references.insert(Reference::Constraint(constraint));
            conflict.constraint = Some(constraint);
        }
        Some(ast::ConflictTarget::Inference { elements, predicate, .. }) => {
            // An operator class does not affect the choice of the index, and is not stored.
            for element in elements {
                let collation =
                    element.collation.as_ref().map(|name| build_collation(builder, name));
                builder.details.key_collations.push(collation);
            }
            conflict.keys = builder
                .each(elements, |builder, one| build_expr_as(builder, &one.expr, oid::ANY))?;
            conflict.predicate = build_optional(builder, predicate.as_ref(), oid::BOOL)?;
        }
    }
    if let ast::ConflictAction::Update { assignments, filter } = &clause.action {
        conflict.assignments = build_assignments(builder, assignments, table)?;
        conflict.filter = build_optional(builder, filter.as_ref(), oid::BOOL)?;
    }
    Ok(Box::new(conflict))
}

fn build_assignments(
    builder: &mut Builder<'_>,
    assignments: &[ast::Assignment],
    table: &Relation,
) -> SqlResult<Vec<Assignment>> {
    let mut built = Vec::new();
    for assignment in assignments {
        let (targets, values) = match assignment {
            ast::Assignment::Column { target, value } => {
                (std::slice::from_ref(target), std::slice::from_ref(value))
            }
            ast::Assignment::Columns { targets, source: ast::Expr::Row { fields, .. }, .. } => {
                (&targets[..], &fields[..])
            }
            ast::Assignment::Columns { targets, source, .. } => {
                (&targets[..], std::slice::from_ref(source))
            }
        };
        let columns =
            builder.each(targets, |builder, target| build_target(builder, table, target))?;
        let numbers = record_targets(builder, table, &columns);
        match values {
            // The first two arms handle a single assigned value without `build_column_values`. A
            // subquery needs this because it may supply several columns. A column reference needs
            // it because `build_column_values` would expand `t.*` into its fields, and here `t.*`
            // must stay one value.
            [value @ ast::Expr::Subquery(_)] => {
                built.push((numbers, build_expr_as(builder, value, oid::ANY)?))
            }
            [value @ (ast::Expr::ColumnRef(_) | ast::Expr::Indirection(_))]
                if matches!(assignment, ast::Assignment::Column { .. }) =>
            {
                built.push((numbers, build_expr_as(builder, value, columns[0].ty.oid)?));
            }
            values => built.extend(
                numbers
                    .into_iter()
                    .map(|number| vec![number])
                    .zip(build_column_values(builder, values, &columns)?),
            ),
        }
    }
    Ok(built)
}
