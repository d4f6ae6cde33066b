//! Binds functions in FROM, and determines the names and types of their columns.

use std::borrow::Cow;

use functions::FunctionKind;
use functions::bodies::tablefunc;
use syntax::ast;
use types::{SqlResult, SqlType, oid, sqlstate};

use super::calls::{
    CallOrCast, bind_call_arguments, procedure_in_expression, resolve_written_call, to_set_call,
};
use super::coerce::composite_fields;
use super::collations::with_derived_collation;
use super::column_names::figure_name;
use super::expressions::{bind_expr, constant};
use super::from::{Source, null_of, rename};
use super::inlining::table::inline_table_function;
use super::json::{populated_fields, row_shape, row_source};
use super::json_table::{bind_json_table, json_table_of};
use super::scope::{Clause, Item, ScopeColumn};
use super::syntax_calls::bind_call_as_syntax;
use super::type_names::with_collate_clause;
use super::{Binder, error, unsupported};
use crate::expression::Expr;
use crate::intrinsics::{self, CHECK_RECORD, IDENTITY};
use crate::logical::{ColumnId, Columns, Logical};
use crate::plan::SetCall;
use crate::walk::type_of;

type Fields = Vec<(String, SqlType)>;

/// A function call in FROM, with its result type and the names of its OUT parameters.
struct RowFunction {
    call: SetCall,
    result: SqlType,
    names: Vec<String>,
}

/// How the result of a function in FROM is split into columns.
enum Shape {
    /// One value of a type that is not composite.
    Scalar,
    /// The call returns these columns.
    Columns(Fields),
    /// The call returns one composite value with these fields.
    Composite(Fields),
}

pub(super) fn bind_table_function(
    binder: &mut Binder<'_>,
    function: &ast::FromFunction,
) -> SqlResult<Source> {
    if let Some(json) = json_table_of(function) {
        return bind_json_table(binder, json, function.alias.as_ref());
    }
    let items = each_array(&function.functions);
    let alias = function.alias.as_ref().map(|alias| alias.name.clone());
    let name = alias
        .or_else(|| items.first().map(|item| figure_name(&item.function).0))
        .unwrap_or_default();
    let (mut calls, mut returned, mut fields) = (Vec::new(), Vec::new(), Vec::new());
    let mut shown: Vec<ColumnId> = Vec::new();
    let (mut scalar, mut row_type) = (false, 0);
    for item in items.iter() {
        let mut bound = binder
            .in_clause(Clause::FromFunction, |binder| bind_row_function(binder, &item.function))?;
        let definitions = if item.column_definitions.is_empty() {
            &function.column_definitions
        } else {
            &item.column_definitions
        };
        let shape = function_shape(binder, &mut bound, definitions, function.location)?;
        if items.len() == 1 && !function.with_ordinality {
            scalar = matches!(shape, Shape::Scalar);
            if composite_fields(binder.catalog, bound.result.oid).is_some() {
                row_type = bound.result.oid;
            }
        }
        let columns = match shape {
            Shape::Scalar => {
                let default =
                    if items.len() == 1 { name.clone() } else { figure_name(&item.function).0 };
                vec![(bound.names.pop().unwrap_or(default), bound.result)]
            }
            Shape::Columns(columns) => columns,
            Shape::Composite(columns) => {
                let row = binder.columns.add(&name, bound.result);
                let spread = spread_fields(&mut binder.columns, row, &columns);
                returned.push(row);
                shown.extend(spread.iter().map(|field| field.0));
                fields.extend(spread);
                Vec::new()
            }
        };
        for (name, ty) in columns {
            let id = binder.columns.add(&name, ty);
            returned.push(id);
            shown.push(id);
        }
        calls.push(bound.call);
    }
    if function.with_ordinality {
        let id = binder.columns.add("ordinality", SqlType::new(oid::INT8));
        returned.push(id);
        shown.push(id);
    }
    // If the function has a single result column, also make it available as `alias.alias`, even if
    // the column is composite or has its own name. Stored views may refer to it that way.
    if let [only] = returned[..returned.len() - usize::from(function.with_ordinality)] {
        let column = ScopeColumn { name: name.clone(), expr: binder.columns.column(only) };
        binder.scopes.current().unlisted.push((name.clone(), column));
    }
    let column = |id: ColumnId| ScopeColumn {
        name: binder.columns.facts[id].name.clone(),
        expr: binder.columns.column(id),
    };
    let mut columns: Vec<ScopeColumn> = shown.into_iter().map(column).collect();
    binder.row_locks.check_not_named(&name, "a function")?;
    rename(&mut columns, function.alias.as_ref(), &name)?;
    let item = Item { row_type, scalar, ..Item::derived(name, columns.clone()) };
    let input =
        Logical::Function { calls, ordinality: function.with_ordinality, columns: returned };
    let mut source = Source { input: input.projected(fields), items: vec![item], columns };
    inline_table_function(binder, &mut source);
    Ok(source)
}

/// Allocates a column for each field of a composite value.
fn spread_fields(
    plan_columns: &mut Columns,
    row: ColumnId,
    fields: &[(String, SqlType)],
) -> Vec<(ColumnId, Expr)> {
    let mut row = plan_columns.column(row);
    if type_of(&row).oid == oid::RECORD {
        let arguments = [row].into_iter().chain(fields.iter().map(|field| null_of(field.1)));
        row = intrinsics::call(&CHECK_RECORD, arguments.collect(), SqlType::new(oid::RECORD));
    }
    let fields = fields.iter().enumerate().map(|(index, (name, ty))| {
        (
            plan_columns.add(name, *ty),
            Expr::Field { operand: Box::new(row.clone()), index, ty: *ty },
        )
    });
    fields.collect()
}

fn function_shape(
    binder: &mut Binder<'_>,
    function: &mut RowFunction,
    definitions: &[ast::ColumnDefinition],
    location: u32,
) -> SqlResult<Shape> {
    let RowFunction { call, result, names } = function;
    let catalog = binder.catalog;
    let base = functions::type_catalog::base_type(catalog.types(), result.oid);
    let composite = composite_fields(catalog, base);
    let is_undescribed = result.oid == oid::RECORD && names.is_empty();
    if is_undescribed == definitions.is_empty() {
        let location = definitions.first().map_or(location, |first| first.location);
        let problem = match (is_undescribed, result.oid, &composite) {
            (true, _, _) => "required for functions returning \"record\"",
            (_, oid::RECORD, _) => "redundant for a function with OUT parameters",
            (_, _, Some(_)) => "redundant for a function returning a named composite type",
            (_, _, None) => "only allowed for functions returning \"record\"",
        };
        return Err(error(
            sqlstate::SYNTAX_ERROR,
            format!("a column definition list is {problem}"),
            location,
        ));
    }
    let mut defined = Vec::with_capacity(definitions.len());
    for definition in definitions {
        let Some(type_name) = &definition.type_name else {
            return Err(unsupported("a column needs a type here", location));
        };
        let mut ty = binder.resolve_type(type_name)?;
        if let Some(collation) = &definition.collation {
            ty = with_collate_clause(catalog, ty, collation)?;
        }
        defined.push((definition.name.clone(), ty));
    }
    if let Some(source) = row_source(call.function.oid) {
        if !is_undescribed {
            defined = populated_fields(catalog, result.oid, &call.function.name, location)?;
        }
        call.arguments.push(row_shape(&call.function.name, result.oid, &defined));
        call.argument_types.push(oid::JSONB);
        call.function = source.into();
    } else if tablefunc::needs_columns(call.function.oid) {
        let columns = tablefunc::columns_argument(defined.iter().map(|column| column.1));
        call.arguments.push(constant(columns, oid::INT8_ARRAY));
        call.argument_types.push(oid::INT8_ARRAY);
    } else if is_undescribed && call.function.result != oid::RECORD {
        return Ok(Shape::Composite(defined));
    } else if !is_undescribed {
        let has_columns = binder.statement.is_call()
            || !matches!(&call.columns[..], [only] if only.oid == result.oid);
        return Ok(match composite {
            _ if has_columns && !names.is_empty() => {
                let column = |(name, ty): (&String, &SqlType)| {
                    let field = composite.iter().flatten().find(|field| field.0 == *name);
                    (name.clone(), field.map_or(*ty, |field| ty.collated(field.1.collation)))
                };
                Shape::Columns(names.iter().zip(&call.columns).map(column).collect())
            }
            Some(fields) => Shape::Composite(fields),
            None => Shape::Scalar,
        });
    }
    call.columns = defined.iter().map(|column| column.1).collect();
    Ok(Shape::Columns(defined))
}

fn bind_row_function(binder: &mut Binder<'_>, expr: &ast::Expr) -> SqlResult<RowFunction> {
    if let ast::Expr::Function(call) = expr
        && call.over.is_none()
        && !call.star
        && !call.distinct
        && call.order_by.is_empty()
    {
        let (arguments, names) = bind_call_arguments(binder, call)?;
        if let Some(value) = bind_call_as_syntax(binder, call, &arguments)? {
            return Ok(single_row(value));
        }
        let (name, location) = (call.name.name(), call.location);
        if let CallOrCast::Call(coerced) = resolve_written_call(binder, call, arguments, &names)? {
            let definition = &coerced.resolved.definition;
            match definition.kind {
                FunctionKind::Aggregate => {
                    let message = "aggregate functions are not allowed in functions in FROM";
                    return Err(error(sqlstate::GROUPING_ERROR, message, location));
                }
                FunctionKind::Window => {
                    let message = format!("window function {name} requires an OVER clause");
                    return Err(error(sqlstate::WRONG_OBJECT_TYPE, message, location));
                }
                FunctionKind::Procedure if !binder.statement.is_call() => {
                    return Err(procedure_in_expression(binder.catalog, definition, location));
                }
                FunctionKind::Procedure | FunctionKind::Scalar | FunctionKind::SetReturning => {}
            }
            let names = coerced.resolved.columns.iter().map(|column| column.0.clone()).collect();
            let result = with_derived_collation(
                binder.catalog,
                coerced.resolved.result,
                &coerced.arguments,
            )?;
            return Ok(RowFunction { call: to_set_call(binder.catalog, coerced)?, result, names });
        }
    }
    // Any other expression, such as CURRENT_DATE or a cast, gives one row.
    bind_expr(binder, expr).map(single_row)
}

fn single_row(value: Expr) -> RowFunction {
    let result = type_of(&value);
    let call = SetCall {
        function: (&IDENTITY).into(),
        arguments: vec![value],
        argument_types: vec![result.oid],
        columns: vec![result],
    };
    RowFunction { call, result, names: Vec::new() }
}

/// Rewrites `unnest(a, b)` as `ROWS FROM (unnest(a), unnest(b))`.
pub(super) fn each_array(items: &[ast::RowsFromItem]) -> Cow<'_, [ast::RowsFromItem]> {
    let several = |item: &ast::RowsFromItem| {
        let ast::Expr::Function(call) = &item.function else { return false };
        call.arguments.len() > 1
            && call.name.name() == "unnest"
            && call.name.schema().is_none_or(|schema| schema == "pg_catalog")
            && item.column_definitions.is_empty()
            && !(call.variadic || call.distinct)
            && call.arguments.iter().all(|argument| argument.name.is_none())
    };
    if !items.iter().any(several) {
        return Cow::Borrowed(items);
    }
    let mut each = Vec::new();
    for item in items {
        match &item.function {
            ast::Expr::Function(call) if several(item) => {
                let mut bare = call.clone();
                bare.arguments.clear();
                for argument in &call.arguments {
                    limits::check();
                    let mut call = bare.clone();
                    call.arguments = vec![argument.clone()];
                    let function = ast::Expr::Function(call);
                    each.push(ast::RowsFromItem { function, column_definitions: Vec::new() });
                }
            }
            _ => each.push(item.clone()),
        }
    }
    Cow::Owned(each)
}
