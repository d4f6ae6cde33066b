//! Binds WITH clauses: plain, recursive and data-modifying queries.

use std::rc::Rc;

use syntax::ast;
use types::{SqlResult, SqlType, sqlstate};

use super::cte_buffers::{add_buffers, buffer_cte, read_buffer};
use super::from::{Source, query_as_source};
use super::recursive_cte::{
    RecursiveTerm, bind_recursive_union, check_recursive_use, scan_working_table,
};
use super::scope::Boundary;
use super::select::BoundQuery;
use super::statements::bind_statement;
use super::stored::notes::with_targets;
use super::{Binder, error, search_cycle, unsupported};
use crate::logical::{Bound, BoundCte, Columns, Logical, Output};

/// What the name of a WITH query refers to, as seen from the part of the statement that is being
/// bound.
#[derive(Clone)]
pub enum CteKind {
    /// A WITH query that is bound once for all its references. The optimizer decides whether to
    /// inline it, when all references are known.
    Shared { id: usize, columns: Vec<(String, SqlType)>, returns: bool },
    /// A WITH query that is bound again at each reference, because it refers to an outer query or
    /// is declared NOT MATERIALIZED.
    Inline { table: Rc<ast::CommonTable>, recursive: bool, levels: usize, visible: usize },
    /// A volatile WITH query that refers to an outer query. Its rows are buffered, so
    /// that all references see the same rows.
    Buffered(Box<super::cte_buffers::CteBuffer>),
    /// The working table of a recursive query. Inside the recursive term, the query's own name
    /// refers to this table.
    Working {
        id: usize,
        columns: Vec<(String, SqlType)>,
        /// The columns that SEARCH and CYCLE add. In the recursive term, `*` does not include them.
        hidden: Vec<(String, SqlType)>,
        term: RecursiveTerm,
    },
    /// A query of a WITH RECURSIVE clause that is not bound yet; it is bound when it is first
    /// referenced. `visible` is the number of WITH queries that it may refer to, including all
    /// queries of its own clause.
    Pending { table: Rc<ast::CommonTable>, levels: usize, visible: usize },
    /// A query of a WITH RECURSIVE clause whose binding has begun but not finished. A reference to
    /// it is mutual recursion.
    InProgress { location: u32 },
    /// The name of a recursive WITH query, seen from a part of that query where a self-reference is
    /// illegal. `place` describes that part in the error.
    Forbidden { place: &'static str },
    /// A self-reference in a recursive WITH query that does not have the required form
    /// `non-recursive term UNION recursive term`. `location` is the text location of the WITH
    /// query.
    Malformed { location: u32 },
}

pub(super) fn with_ctes<T>(
    binder: &mut Binder<'_>,
    with: Option<&ast::With>,
    run: impl FnOnce(&mut Binder<'_>) -> SqlResult<T>,
) -> SqlResult<T> {
    let before = binder.ctes.count();
    if let Some(with) = with {
        for (position, table) in with.tables.iter().enumerate() {
            if binder.scopes.depth() > 0 && !matches!(*table.statement, ast::Statement::Query(_)) {
                return Err(unsupported(
                    "WITH clause containing a data-modifying statement must be at the top level",
                    table.location,
                ));
            }
            if binder.ctes.find(&table.name).is_some_and(|known| known >= before) {
                return Err(error(
                    sqlstate::DUPLICATE_ALIAS,
                    format!("WITH query name \"{}\" specified more than once", table.name),
                    table.location,
                ));
            }
            if with.recursive {
                let kind = CteKind::Pending {
                    table: Rc::new(table.clone()),
                    levels: binder.scopes.depth(),
                    visible: before + with.tables.len(),
                };
                binder.ctes.push(&table.name, kind);
                continue;
            }
            let later = &with.tables[position + 1..];
            binder.ctes.push_later(later);
            let kind = bind_common_table(binder, table, false);
            binder.ctes.pop_later(later);
            let kind = kind?;
            binder.ctes.push(&table.name, kind);
        }
    }
    for position in before..binder.ctes.count() {
        bind_pending(binder, position)?;
    }
    let result = run(binder);
    binder.ctes.truncate(before);
    result
}

/// Binds one query of a WITH RECURSIVE clause, unless it is already bound. The query sees the scope
/// of its WITH clause, not the scope of the place that refers to it.
fn bind_pending(binder: &mut Binder<'_>, position: usize) -> SqlResult<()> {
    let CteKind::Pending { table, levels, visible } = binder.ctes.kind(position).clone() else {
        return Ok(());
    };
    binder.ctes.set_kind(position, CteKind::InProgress { location: table.location });
    // `levels` is the number of query levels that were in scope at the WITH clause. Fewer may be in
    // scope now, because binding an aggregate of an outer query hides the inner levels. In that
    // case `suspend` removes nothing.
    let inner_levels = binder.scopes.suspend(levels);
    let inner_names = binder.ctes.suspend(visible);
    let written_row = std::mem::take(&mut binder.written_row);
    let kind = bind_common_table(binder, &table, true);
    binder.written_row = written_row;
    binder.ctes.truncate(visible);
    binder.ctes.resume(inner_names);
    binder.scopes.resume(inner_levels);
    binder.ctes.set_kind(position, kind?);
    Ok(())
}

fn bind_common_table(
    binder: &mut Binder<'_>,
    table: &ast::CommonTable,
    recursive: bool,
) -> SqlResult<CteKind> {
    let working_uses = binder.columns.working_uses.clone();
    binder.scopes.push(Boundary::SubPlan(Vec::new())).of_with = true;
    let bound = with_targets(binder, &table.statement, |binder| {
        binder.nested(|binder| bind_common_statement(binder, table, recursive))
    });
    let boundary = binder.scopes.pop();
    let mut bound = bound?;
    if let Some(Boundary::SubPlan(parameters)) = boundary
        && !parameters.is_empty()
    {
        // Such a query runs once for each reference, but only once in a call of the function.
        if !binder.variables.arguments().is_empty() {
            let message = "a function is not inlined if a WITH query refers to an outer query";
            return Err(unsupported(message, table.location));
        }
        let is_volatile = crate::tree::is_volatile(bound.input_mut());
        if let Bound::Query { input, outputs } = bound
            && is_volatile
        {
            let columns = outputs
                .iter()
                .map(|output| (output.name.clone(), binder.columns.facts[output.id].ty));
            let mut columns: Vec<_> = columns.collect();
            apply_column_list(&mut columns, table)?;
            let buffer = buffer_cte(
                &mut binder.columns,
                &binder.scopes,
                BoundQuery { input, outputs },
                parameters,
                columns,
            );
            return Ok(CteKind::Buffered(Box::new(buffer)));
        }
        return Ok(CteKind::Inline {
            table: Rc::new(table.clone()),
            recursive,
            levels: binder.scopes.depth(),
            visible: binder.ctes.count(),
        });
    }
    let modifies = !matches!(bound, Bound::Query { .. });
    let returns = !bound.outputs().is_empty() || !modifies;
    let mut columns: Vec<(String, SqlType)> = bound
        .outputs()
        .iter()
        .map(|output| (output.name.clone(), binder.columns.facts[output.id].ty))
        .collect();
    apply_column_list(&mut columns, table)?;
    // Inline a NOT MATERIALIZED query, unless it references the working table of an enclosing
    // recursive query. Inlining binds the query again, which would count as a second reference to
    // that table.
    if table.materialized == Some(false)
        && !recursive
        && binder.columns.working_uses.starts_with(&working_uses)
        && let Bound::Query { input, .. } = &mut bound
        && !crate::tree::is_volatile(input)
    {
        return Ok(CteKind::Inline {
            table: Rc::new(table.clone()),
            recursive,
            levels: binder.scopes.depth(),
            visible: binder.ctes.count(),
        });
    }
    if let Bound::Query { outputs, .. } = &mut bound {
        for (output, column) in outputs.iter_mut().zip(&columns) {
            output.name.clone_from(&column.0);
        }
    }
    let materialized = table.materialized == Some(true);
    binder.columns.ctes.push(BoundCte { name: table.name.clone(), bound, modifies, materialized });
    Ok(CteKind::Shared { id: binder.columns.ctes.len() - 1, columns, returns })
}

fn bind_common_statement(
    binder: &mut Binder<'_>,
    table: &ast::CommonTable,
    recursive: bool,
) -> SqlResult<Bound> {
    if !recursive {
        search_cycle::require_recursion(table)?;
        return bind_statement(binder, &table.statement);
    }
    if let ast::Statement::Query(query) = &*table.statement
        && let ast::QueryBody::SetOperation(operation) = &query.body
        && operation.operator == ast::SetOperator::Union
    {
        let parameters = binder.parameters.clone();
        let kind = CteKind::Forbidden { place: "a subquery" };
        binder.ctes.push(&table.name, kind);
        let first_cte = binder.ctes.count();
        let bound = with_ctes(binder, query.with.as_ref(), |binder| {
            let mut bound = bind_recursive_union(binder, table, query, operation)?;
            if let Some(bound) = &mut bound {
                add_buffers(&binder.ctes, bound.input_mut(), first_cte);
            }
            Ok(bound)
        });
        binder.ctes.pop();
        if let Some(bound) = bound? {
            return Ok(bound);
        }
        binder.parameters = parameters;
    }
    search_cycle::require_recursion(table)?;
    let kind = CteKind::Malformed { location: table.location };
    binder.ctes.push(&table.name, kind);
    let bound = bind_statement(binder, &table.statement);
    binder.ctes.pop();
    bound
}

/// Binds a table reference as a WITH query. Returns `None` if no such query is in scope.
pub(super) fn bind_cte_reference(
    binder: &mut Binder<'_>,
    name: &str,
    table: &ast::TableReference,
) -> SqlResult<Option<Source>> {
    let Some(position) = binder.ctes.find(name) else {
        return Ok(None);
    };
    let kind = binder.ctes.kind(position).clone();
    let query = match kind {
        CteKind::Buffered(mut buffer) => {
            buffer.is_read = true;
            binder.ctes.set_kind(position, CteKind::Buffered(buffer.clone()));
            read_buffer(binder, *buffer)?
        }
        CteKind::Pending { .. } => {
            bind_pending(binder, position)?;
            return bind_cte_reference(binder, name, table);
        }
        CteKind::InProgress { location } => {
            return Err(unsupported(
                "mutual recursion between WITH items is not implemented",
                location,
            ));
        }
        CteKind::Shared { id, columns, returns } => {
            if !returns {
                return Err(unsupported(
                    format!("WITH query \"{name}\" does not have a RETURNING clause"),
                    table.location,
                ));
            }
            let outputs = allocate_outputs(&mut binder.columns, columns);
            let columns = outputs.iter().map(|output| output.id).collect();
            let originals = binder.columns.ctes[id].bound.outputs().to_vec();
            for (copy, original) in outputs.iter().zip(originals) {
                binder.columns.note_copy(copy.id, original.id);
            }
            BoundQuery { input: Logical::Cte { id, columns }, outputs }
        }
        CteKind::Working { id, columns, hidden, term } => {
            check_recursive_use(binder, name, id, term, table.location)?;
            let qualifier = table.alias.as_ref().map_or(name, |alias| alias.name.as_str());
            scan_working_table(
                &mut binder.columns,
                &mut binder.scopes,
                id,
                columns,
                hidden,
                qualifier,
            )
        }
        CteKind::Malformed { location } => {
            return Err(error(
                sqlstate::INVALID_RECURSION,
                format!(
                    "recursive query \"{name}\" does not have the form non-recursive-term \
                     UNION [ALL] recursive-term"
                ),
                location,
            ));
        }
        CteKind::Forbidden { place } => {
            return Err(error(
                sqlstate::INVALID_RECURSION,
                format!("recursive reference to query \"{name}\" must not appear within {place}"),
                table.location,
            ));
        }
        CteKind::Inline { table: common, recursive, levels, visible } => {
            bind_again(binder, &common, recursive, (levels, visible))?
        }
    };
    query_as_source(&mut binder.columns, query, table.alias.as_ref(), name).map(Some)
}

/// Binds a reference to a [`CteKind::Inline`] query, in the scope of its WITH clause.
fn bind_again(
    binder: &mut Binder<'_>,
    common: &ast::CommonTable,
    recursive: bool,
    (levels, visible): (usize, usize),
) -> SqlResult<BoundQuery> {
    let later = binder.ctes.suspend(visible);
    let hidden = binder.scopes.hide(levels);
    let bound = binder.nested(|binder| match bind_common_statement(binder, common, recursive)? {
        Bound::Query { input, outputs } => Ok(BoundQuery { input, outputs }),
        _ => Err(unsupported(
            "a data-modifying WITH query cannot refer to outer columns",
            common.location,
        )),
    });
    binder.scopes.unhide(levels, hidden);
    binder.ctes.resume(later);
    let mut bound = bound?;
    for (output, name) in bound.outputs.iter_mut().zip(&common.columns) {
        output.name.clone_from(name);
    }
    Ok(bound)
}

pub(super) fn allocate_outputs(
    plan_columns: &mut Columns,
    columns: Vec<(String, SqlType)>,
) -> Vec<Output> {
    columns.into_iter().map(|(name, ty)| Output { id: plan_columns.add(&name, ty), name }).collect()
}

pub(super) fn apply_column_list(
    columns: &mut [(String, SqlType)],
    table: &ast::CommonTable,
) -> SqlResult<()> {
    if table.columns.len() > columns.len() {
        return Err(error(
            sqlstate::INVALID_COLUMN_REFERENCE,
            format!(
                "WITH query \"{}\" has {} columns available but {} columns specified",
                table.name,
                columns.len(),
                table.columns.len()
            ),
            table.location,
        ));
    }
    for (column, name) in columns.iter_mut().zip(&table.columns) {
        column.0.clone_from(name);
    }
    Ok(())
}
