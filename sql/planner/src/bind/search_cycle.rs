//! The columns that SEARCH and CYCLE clauses add to a recursive query.
//!
//! Each column has one expression for the non-recursive term and one for the recursive term. The
//! latter may use `before`, the column's value in the row of the working table. `*` in the
//! recursive term omits these columns. In the table, `by` stands for the columns of SEARCH ... BY
//! and `of` for those of CYCLE; `value` and `default` are the marks given by TO and DEFAULT.
//!
//! | clause | column | non-recursive term | recursive term |
//! | --- | --- | --- | --- |
//! | SEARCH DEPTH FIRST | sequence | `ARRAY[ROW(by)]` | `before ‖ ROW(by)` |
//! | SEARCH BREADTH FIRST | depth, not shown | 0 | `before + 1` |
//! | | sequence | `ROW(depth, by)` | `ROW(depth, by)` |
//! | CYCLE | mark | default | value if `ROW(of)` is in the path, otherwise default |
//! | | path | `ARRAY[ROW(of)]` | `before ‖ ROW(of)` |
//!
//! Rows marked as cycles are not expanded further. The fields of each stored `ROW` are named after
//! their columns.

use functions::record_shapes::{fields, typed_row};
use syntax::ast;
use types::{SqlResult, SqlType, sqlstate};

use super::coerce::unknown_to_text;
use super::expressions::bind_expr;
use super::from::query_as_source;
use super::key_formats::compared_type;
use super::record_names::{is_anonymous, names_only, shaped_type};
use super::scope::{Boundary, Clause};
use super::select::BoundQuery;
use super::state::Scopes;
use super::{Binder, error};
use crate::expression::Expr;
use crate::logical::{ColumnId, Columns, Logical, Output};
use crate::walk::{self, type_of};

/// The name of the hidden column that counts the recursion depth for SEARCH BREADTH FIRST. The
/// control character avoids collisions with users' column names.
const DEPTH: &str = "\u{1}depth";
/// The hidden table alias for the previous iteration's row in the working table. The generated SQL
/// uses it to refer to that row's SEARCH and CYCLE columns.
const BEFORE: &str = "\u{1}before";

/// A column that SEARCH or CYCLE adds to a recursive query, with the SQL that computes it in the
/// non-recursive term (`start`) and in the recursive term (`step`).
pub struct AddedColumn {
    name: String,
    start: Sql,
    step: Sql,
}

/// An SQL expression, which may refer to a record with named fields.
struct Sql {
    text: String,
    record: Option<Record>,
}

#[derive(Clone)]
struct Record {
    /// The column name by which an expression refers to the record.
    name: String,
    /// The SQL of its row constructor.
    row: String,
    fields: Vec<String>,
}

impl From<String> for Sql {
    fn from(text: String) -> Sql {
        Sql { text, record: None }
    }
}

impl Record {
    fn new(column: &str, row: String, fields: &[String]) -> Record {
        Record { name: format!("\u{1}row {column}"), row, fields: fields.to_vec() }
    }

    /// The expression that `text` makes of a reference to the record.
    fn within(self, text: impl Fn(&str) -> String) -> Sql {
        Sql { text: text(&syntax::quote_always(&self.name)), record: Some(self) }
    }
}

/// A column that collects a record of `columns` for each row on the way from the non-recursive term.
fn path_of(name: &str, columns: &[String]) -> AddedColumn {
    let record = Record::new(name, row_of(columns), columns);
    AddedColumn {
        name: name.to_owned(),
        start: record.clone().within(|row| format!("ARRAY[{row}]")),
        step: record.within(|row| format!("{} || {row}", before(name))),
    }
}

/// All columns that the SEARCH and CYCLE clauses of one WITH query add.
#[derive(Default)]
pub struct AddedColumns {
    pub columns: Vec<AddedColumn>,
    /// With CYCLE, the SQL of the condition that stops the recursion: it is false for a row of the
    /// working table that is marked as a cycle.
    stop: Option<Sql>,
}

fn row_of(columns: &[String]) -> String {
    let names: Vec<String> = columns.iter().map(|name| syntax::quote_always(name)).collect();
    format!("ROW({})", names.join(", "))
}

fn before(name: &str) -> String {
    format!("{}.{}", syntax::quote_always(BEFORE), syntax::quote_always(name))
}

/// Validates the SEARCH and CYCLE clauses and returns the columns that they add. `names` are the
/// query's own columns.
pub fn added_columns(table: &ast::CommonTable, names: &[String]) -> SqlResult<AddedColumns> {
    let mut added_columns = AddedColumns::default();
    let check = |columns: &[String], kind: &str, location: u32| {
        for (position, column) in columns.iter().enumerate() {
            limits::check();
            if !names.contains(column) {
                let message = format!("{kind} column \"{column}\" not in WITH query column list");
                return Err(error(sqlstate::SYNTAX_ERROR, message, location));
            }
            if columns[..position].contains(column) {
                let message = format!("{kind} column \"{column}\" specified more than once");
                return Err(error(sqlstate::DUPLICATE_COLUMN, message, location));
            }
        }
        Ok(())
    };
    let unused = |name: &str, what: &str, location: u32| {
        if names.iter().any(|known| known == name) {
            let message = format!("{what} name \"{name}\" already used in WITH query column list");
            return Err(error(sqlstate::SYNTAX_ERROR, message, location));
        }
        Ok(())
    };
    if let Some(search) = &table.search {
        check(&search.columns, "search", search.location)?;
        let name = &search.sequence_column;
        unused(name, "search sequence column", search.location)?;
        if search.breadth_first {
            let names: Vec<String> =
                search.columns.iter().map(|name| syntax::quote_always(name)).collect();
            let names = names.join(", ");
            let next = format!("{} + 1", before(DEPTH));
            added_columns.columns.push(AddedColumn {
                name: DEPTH.to_owned(),
                start: "0::pg_catalog.int8".to_owned().into(),
                step: next.clone().into(),
            });
            let fields = [&["*DEPTH*".to_owned()][..], &search.columns[..]].concat();
            let record = |depth: &str| {
                Record::new(name, format!("ROW({depth}, {names})"), &fields).within(str::to_owned)
            };
            added_columns.columns.push(AddedColumn {
                name: name.clone(),
                start: record("0::pg_catalog.int8"),
                step: record(&next),
            });
        } else {
            added_columns.columns.push(path_of(name, &search.columns));
        }
    }
    if let Some(cycle) = &table.cycle {
        let (mark, path) = (&cycle.mark_column, &cycle.path_column);
        check(&cycle.columns, "cycle", cycle.location)?;
        unused(mark, "cycle mark column", cycle.location)?;
        unused(path, "cycle path column", cycle.location)?;
        let same = |what: &str, location: u32| {
            let message = format!("{what} are the same");
            Err(error(sqlstate::SYNTAX_ERROR, message, location))
        };
        if mark == path {
            return same("cycle mark column name and cycle path column name", cycle.location);
        }
        if let Some(search) = &table.search {
            if search.sequence_column == *mark {
                let what = "search sequence column name and cycle mark column name";
                return same(what, search.location);
            }
            if search.sequence_column == *path {
                let what = "search sequence column name and cycle path column name";
                return same(what, search.location);
            }
        }
        let (value, default) = match &cycle.mark_values {
            Some((value, default)) => (value.to_string(), default.to_string()),
            None => ("true".to_owned(), "false".to_owned()),
        };
        // Builds the SQL for the CYCLE mark column. Its two possible values are in one CASE, so
        // that they are coerced to a common type.
        let marked =
            |condition: &str| format!("CASE WHEN {condition} THEN {value} ELSE {default} END");
        let row = row_of(&cycle.columns);
        added_columns.columns.push(AddedColumn {
            name: mark.clone(),
            start: marked("false").into(),
            step: marked(&format!("{row} = ANY ({})", before(path))).into(),
        });
        added_columns.columns.push(path_of(path, &cycle.columns));
        added_columns.stop = Some(format!("{} <> {value}", before(mark)).into());
    }
    Ok(added_columns)
}

/// Rejects SEARCH and CYCLE on a query that is not recursive.
pub fn require_recursion(table: &ast::CommonTable) -> SqlResult<()> {
    if table.search.is_none() && table.cycle.is_none() {
        return Ok(());
    }
    Err(error(sqlstate::SYNTAX_ERROR, "WITH query is not recursive", table.location))
}

/// Fails if a term of a recursive query with SEARCH or CYCLE is itself a set operation.
pub fn require_plain_terms(operation: &ast::SetOperation) -> SqlResult<()> {
    for (side, term) in [("left", &operation.left), ("right", &operation.right)] {
        if matches!(*term, ast::QueryBody::SetOperation(_)) {
            let code = if side == "left" {
                sqlstate::FEATURE_NOT_SUPPORTED
            } else {
                sqlstate::SYNTAX_ERROR
            };
            return Err(error(
                code,
                format!(
                    "with a SEARCH or CYCLE clause, the {side} side of the UNION must be a SELECT"
                ),
                0,
            ));
        }
    }
    Ok(())
}

impl AddedColumns {
    pub fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    /// For each column that SEARCH or CYCLE adds, whether it is an output of the WITH query. Only
    /// the internal depth counter is hidden.
    pub fn shown(&self) -> impl Iterator<Item = bool> + '_ {
        self.columns.iter().map(|added| added.name != DEPTH)
    }
}

/// Binds the SQL expressions in `texts`. They may refer to `term`, the output columns of one term
/// of a recursive query, and to `before`, the SEARCH and CYCLE columns of the working table.
fn bind_over_term(
    binder: &mut Binder<'_>,
    term: &[(String, ColumnId)],
    before: &[(String, ColumnId)],
    texts: &[&Sql],
) -> SqlResult<Vec<Expr>> {
    binder.scopes.push(Boundary::Open);
    let mut bound = add_to_scope(&mut binder.columns, &mut binder.scopes, term, "\u{1}term");
    if bound.is_ok() {
        bound = add_to_scope(&mut binder.columns, &mut binder.scopes, before, BEFORE);
    }
    let bound = bound.and_then(|()| texts.iter().map(|sql| bind_sql(binder, sql)).collect());
    binder.scopes.pop();
    bound
}

fn bind_sql(binder: &mut Binder<'_>, sql: &Sql) -> SqlResult<Expr> {
    let Some(record) = &sql.record else { return bind_text(binder, &sql.text) };
    let mut row = bind_text(binder, &record.row)?;
    let types = fields(shaped_type(&row)).into_iter().flatten().map(|field| field.1);
    let named = typed_row(record.fields.iter().cloned().zip(types));
    if let Expr::Row { ty, .. } = &mut row {
        *ty = named;
    }
    let id = binder.columns.add(&record.name, named);
    let column = [(record.name.clone(), id)];
    add_to_scope(&mut binder.columns, &mut binder.scopes, &column, "\u{1}record")?;
    let mut bound = bind_text(binder, &sql.text)?;
    walk::replace(&mut bound, &mut |part| {
        matches!(part, Expr::Column { index, .. } if *index == id).then(|| row.clone())
    });
    Ok(bound)
}

fn bind_text(binder: &mut Binder<'_>, text: &str) -> SqlResult<Expr> {
    let parsed = syntax::parse_expression(text)
        .map_err(|failure| error(sqlstate::INTERNAL_ERROR, format!("{text}: {failure}"), 0))?;
    let bound = binder.in_clause(Clause::Select, |binder| bind_expr(binder, &parsed))?;
    unknown_to_text(binder, bound, 0)
}

/// Adds `columns` to the innermost scope, with `name` as their table alias.
fn add_to_scope(
    plan_columns: &mut Columns,
    scopes: &mut Scopes,
    columns: &[(String, ColumnId)],
    name: &str,
) -> SqlResult<()> {
    let outputs = columns.iter().map(|(name, id)| Output { id: *id, name: name.clone() });
    let query = BoundQuery { input: Logical::one_row(), outputs: outputs.collect() };
    let source = query_as_source(plan_columns, query, None, name)?;
    let level = scopes.current();
    level.columns.extend(source.columns);
    level.items.extend(source.items);
    Ok(())
}

/// Binds the columns that SEARCH and CYCLE add to the non-recursive term of a recursive query.
/// Returns the name, type and projection of each column.
pub(super) fn bind_start_columns(
    binder: &mut Binder<'_>,
    added_columns: &AddedColumns,
    term: &[(String, ColumnId)],
) -> SqlResult<Vec<(String, SqlType, (ColumnId, Expr))>> {
    let texts: Vec<&Sql> = added_columns.columns.iter().map(|added| &added.start).collect();
    let bound = bind_over_term(binder, term, &[], &texts)?;
    let columns = added_columns.columns.iter().zip(bound);
    Ok(columns
        .map(|(added, expr)| {
            let mut ty = compared_type(binder.catalog, &expr);
            if is_anonymous(ty.oid) && ty.modifier < 0 {
                ty.modifier = names_only(shaped_type(&expr).modifier);
            }
            (added.name.clone(), ty, (binder.columns.add(&added.name, ty), expr))
        })
        .collect())
}

/// Adds the SEARCH and CYCLE columns to the recursive term of a recursive query. With CYCLE, also
/// adds a filter that stops the recursion at rows that are marked as cycles. Returns the new tree
/// and the ids of the added columns.
pub(super) fn bind_step_columns(
    binder: &mut Binder<'_>,
    added_columns: &AddedColumns,
    mut input: Logical,
    term: &[(String, ColumnId)],
    before: &[(String, ColumnId)],
) -> SqlResult<(Logical, Vec<ColumnId>)> {
    let mut texts: Vec<&Sql> = added_columns.columns.iter().map(|added| &added.step).collect();
    texts.extend(added_columns.stop.as_ref());
    let mut bound = bind_over_term(binder, term, before, &texts)?;
    if added_columns.stop.is_some()
        && let Some(stop) = bound.pop()
    {
        input = input.filtered(vec![stop]);
    }
    let items: Vec<(ColumnId, Expr)> = added_columns
        .columns
        .iter()
        .zip(bound)
        .map(|(added, expr)| (binder.columns.add(&added.name, type_of(&expr)), expr))
        .collect();
    let ids = items.iter().map(|item| item.0).collect();
    Ok((input.projected(items), ids))
}
