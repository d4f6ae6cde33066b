//! The extension tablefunc: `crosstab`, `connectby` and `normal_rand`.
//!
//! The result columns of `crosstab` and `connectby` come from the column definition list in FROM.
//! The binder passes them as an additional last argument, which [`columns_argument`] builds.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use types::{Array, Datum, Oid, Row, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::bodies::arguments::{int4, integer, invalid_parameter, text};
use crate::bodies::mathematics::random_normal;
use crate::context::{EvalContext, TypeLayout};
use crate::input_output::{input, output};

type Emit<'a> = &'a mut dyn FnMut(Row) -> SqlResult<bool>;
/// A row whose values are in text form.
type TextRow = Vec<Option<String>>;

/// Whether the function needs the result of [`columns_argument`] after its declared arguments.
pub fn needs_columns(function: Oid) -> bool {
    matches!(function, 15_651..=15_657)
}

/// Encodes result columns as a `bigint[]` that holds the type and the modifier of each column.
pub fn columns_argument(columns: impl Iterator<Item = SqlType>) -> Datum {
    let numbers = columns.flat_map(|ty| [i64::from(ty.oid), i64::from(ty.modifier)]);
    Datum::Array(Arc::new(Array::from_elements(oid::INT8, numbers.map(Datum::Int8).collect())))
}

/// Separates the declared arguments from the result columns.
fn split_columns(arguments: &[Datum]) -> SqlResult<(&[Datum], Vec<SqlType>)> {
    let Some((Datum::Array(numbers), declared)) = arguments.split_last() else {
        let message = "function returning record called in context that cannot accept type record";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    };
    let mut columns = Vec::new();
    for pair in numbers.elements.chunks(2) {
        columns.push(SqlType::with_modifier(integer(&pair[0])? as Oid, integer(&pair[1])? as i32));
    }
    Ok((declared, columns))
}

/// Runs a query, and returns its column types and its rows in text form.
fn query(context: &dyn EvalContext, sql: &str) -> SqlResult<(Vec<Oid>, Vec<TextRow>)> {
    let (types, rows) = context.query(sql)?;
    let as_text = |(value, ty): (&Datum, &Oid)| {
        (!value.is_null()).then(|| output(context, *ty, value)).transpose()
    };
    let mut texts = Vec::with_capacity(rows.len());
    for row in rows {
        limits::check();
        texts.push(row.iter().zip(&types).map(as_text).collect::<SqlResult<TextRow>>()?);
    }
    Ok((types, texts))
}

/// Converts values to the types of `columns`. Missing values are NULL, and extra ones are dropped.
fn typed_row(context: &dyn EvalContext, columns: &[SqlType], values: TextRow) -> SqlResult<Row> {
    let convert = |(ty, value): (&SqlType, Option<String>)| match value {
        Some(value) => input(context, ty.oid, &value, ty.modifier),
        None if matches!(context.type_layout(ty.oid), Some(TypeLayout::Domain { .. })) => {
            context.check_domain(ty.oid, &Datum::Null).map(|()| Datum::Null)
        }
        None => Ok(Datum::Null),
    };
    columns.iter().zip(values.into_iter().chain(std::iter::repeat(None))).map(convert).collect()
}

fn invalid_return_type(state: &'static str, detail: impl Into<String>) -> SqlError {
    SqlError::new(state, "invalid return type").detail(detail.into())
}

fn invalid_source() -> SqlError {
    invalid_parameter("invalid source data SQL statement")
        .detail("The provided SQL must return 3 columns: rowid, category, and values.")
}

pub(crate) fn normal_rand(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let count = int4(arguments, 0)?;
    if count < 0 {
        return Err(invalid_parameter("number of rows cannot be negative"));
    }
    for _ in 0..count {
        if !emit(vec![random_normal(context, &arguments[1..])?])? {
            break;
        }
    }
    Ok(())
}

/// `crosstab(sql [, integer])`. The integer is ignored, as in PostgreSQL.
pub(crate) fn crosstab(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let (arguments, columns) = split_columns(arguments)?;
    crosstab_by_position(context, text(arguments, 0)?, &columns, emit)
}

/// `crosstab2`, `crosstab3` and `crosstab4`, whose columns are all `text`.
pub(crate) fn crosstab_of<const CATEGORIES: usize>(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let columns = vec![SqlType::new(oid::TEXT); CATEGORIES + 1];
    crosstab_by_position(context, text(arguments, 0)?, &columns, emit)
}

/// Emits one row for each run of source rows with the same row name. The values of a run fill the
/// columns from left to right, whatever their categories are.
fn crosstab_by_position(
    context: &dyn EvalContext,
    sql: &str,
    columns: &[SqlType],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let (types, rows) = query(context, sql)?;
    if rows.is_empty() {
        return Ok(());
    }
    let [name_type, _, value_type] = types[..] else { return Err(invalid_source()) };
    if columns.first().is_some_and(|name| name.oid != name_type) {
        let detail = "SQL rowid datatype does not match return rowid datatype.";
        return Err(invalid_return_type(sqlstate::DATATYPE_MISMATCH, detail));
    }
    if columns.len() < 2 || columns[1..].iter().any(|column| column.oid != value_type) {
        let message = "return and sql tuple descriptions are incompatible";
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
    }
    for run in rows.chunk_by(|one, next| one[0] == next[0]) {
        let mut values = vec![run[0][0].clone()];
        values.extend(run.iter().map(|row| row[2].clone()));
        if !emit(typed_row(context, columns, values)?)? {
            break;
        }
    }
    Ok(())
}

fn invalid_categories(rule: &str) -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, format!("provided \"categories\" SQL must {rule}"))
}

const ONE_COLUMN: &str = "return 1 column of at least one row";

/// Runs the query for the categories, and returns the position of each.
fn categories(context: &dyn EvalContext, sql: &str) -> SqlResult<HashMap<String, usize>> {
    let mut positions = HashMap::new();
    for (position, row) in query(context, sql)?.1.into_iter().enumerate() {
        let [name] = &row[..] else { return Err(invalid_categories(ONE_COLUMN)) };
        let name = name.clone().ok_or_else(|| invalid_categories("not return NULL values"))?;
        if positions.insert(name, position).is_some() {
            return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, "duplicate category name"));
        }
    }
    Ok(positions)
}

/// `crosstab(source_sql, category_sql)`. A source row consists of the row name, any extra columns,
/// the category and the value. The extra columns are taken from the first row of each run.
pub(crate) fn crosstab_by_category(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let (arguments, columns) = split_columns(arguments)?;
    let positions = categories(context, text(arguments, 1)?)?;
    let (types, rows) = query(context, text(arguments, 0)?)?;
    if rows.is_empty() {
        return Ok(());
    }
    if positions.is_empty() {
        return Err(invalid_categories(ONE_COLUMN));
    }
    let Some(leading @ 1..) = types.len().checked_sub(2) else { return Err(invalid_source()) };
    let width = leading + positions.len();
    if columns.len() != width {
        let detail = format!(
            "Query-specified return tuple has {} columns but crosstab returns {width}.",
            columns.len()
        );
        return Err(invalid_return_type(sqlstate::SYNTAX_ERROR, detail));
    }
    for run in rows.chunk_by(|one, next| one[0] == next[0]) {
        let mut values = run[0][..leading].to_vec();
        values.resize(width, None);
        for row in run {
            if let Some(position) = row[leading].as_ref().and_then(|name| positions.get(name)) {
                values[leading + position].clone_from(&row[leading + 1]);
            }
        }
        if !emit(typed_row(context, &columns, values)?)? {
            break;
        }
    }
    Ok(())
}

/// The arguments of `connectby`. The relation and the columns are SQL text, as in PostgreSQL.
struct Hierarchy<'a> {
    relation: &'a str,
    key: &'a str,
    parent: &'a str,
    order: Option<&'a str>,
    start: &'a str,
    /// The deepest level to return; there is no limit unless it is positive.
    depth: i32,
    delimiter: Option<&'a str>,
}

impl<'a> Hierarchy<'a> {
    fn new(arguments: &'a [Datum]) -> SqlResult<Hierarchy<'a>> {
        let is_ordered = matches!(arguments[4], Datum::Text(_));
        let start = 3 + usize::from(is_ordered);
        Ok(Hierarchy {
            relation: text(arguments, 0)?,
            key: text(arguments, 1)?,
            parent: text(arguments, 2)?,
            order: is_ordered.then(|| text(arguments, 3)).transpose()?,
            start: text(arguments, start)?,
            depth: int4(arguments, start + 1)?,
            delimiter: (arguments.len() > start + 2)
                .then(|| text(arguments, start + 2))
                .transpose()?,
        })
    }

    /// Checks the columns: key, parent key and level, then the branch if there is a delimiter, and
    /// the position if there is an order.
    fn check_columns(&self, columns: &[SqlType]) -> SqlResult<()> {
        let key = columns.first().map_or(0, |key| key.oid);
        let mut expected = vec![key, key, oid::INT4];
        expected.extend(self.delimiter.map(|_| oid::TEXT));
        expected.extend(self.order.map(|_| oid::INT4));
        if columns.iter().map(|column| column.oid).eq(expected) {
            return Ok(());
        }
        let branch = self.delimiter.map_or("", |_| ", a text branch");
        let position = self.order.map_or("", |_| ", an integer position");
        let detail = format!(
            "The columns must be two keys of one type, an integer level{branch}{position}."
        );
        Err(invalid_return_type(sqlstate::DATATYPE_MISMATCH, detail))
    }

    /// The key and the parent key of each child of the row with the key `of`.
    fn children(&self, context: &dyn EvalContext, of: &str, ty: Oid) -> SqlResult<Vec<TextRow>> {
        let Hierarchy { relation, key, parent, .. } = self;
        let order = self.order.map(|order| format!(" ORDER BY {order}")).unwrap_or_default();
        let sql = format!(
            "SELECT {key}, {parent} FROM {relation} \
             WHERE {parent} = {} AND {key} IS NOT NULL AND {key} <> {parent}{order}",
            sql_text::quote_literal(of)
        );
        let (types, rows) = query(context, &sql)?;
        if !rows.is_empty() && types != [ty, ty] {
            let detail = "SQL key field type does not match return key field type.";
            return Err(invalid_return_type(sqlstate::DATATYPE_MISMATCH, detail));
        }
        Ok(rows)
    }
}

/// Walks a hierarchy depth first, with one query for the children of each row.
pub(crate) fn connectby(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let (arguments, columns) = split_columns(arguments)?;
    let hierarchy = Hierarchy::new(arguments)?;
    hierarchy.check_columns(&columns)?;
    let mut pending = vec![(0_usize, vec![Some(hierarchy.start.to_owned()), None])];
    let (mut branch, mut ancestors) = (Vec::<String>::new(), HashSet::new());
    let mut position = 0_u64;
    while let Some((level, mut values)) = pending.pop() {
        context.check_interrupts()?;
        for left in branch.drain(level..) {
            ancestors.remove(&left);
        }
        let key = values[0].clone().unwrap_or_default();
        if !ancestors.insert(key.clone()) {
            return Err(SqlError::new(sqlstate::INVALID_RECURSION, "infinite recursion detected"));
        }
        if hierarchy.depth <= 0 || level < hierarchy.depth as usize {
            let children = hierarchy.children(context, &key, columns[0].oid)?;
            pending.extend(children.into_iter().rev().map(|child| (level + 1, child)));
        }
        branch.push(key);
        position += 1;
        values.push(Some(level.to_string()));
        values.extend(hierarchy.delimiter.map(|delimiter| Some(branch.join(delimiter))));
        values.extend(hierarchy.order.map(|_| Some(position.to_string())));
        if !emit(typed_row(context, &columns, values)?)? {
            break;
        }
    }
    Ok(())
}
