//! Binds expressions, with one function for each kind of syntax node.

use functions::CastContext;
use functions::coercion::can_coerce;
use functions::type_catalog::{array_type, element_type, is_polymorphic};
use syntax::ast;
use types::{Datum, SqlResult, SqlType, oid, sqlstate};

use super::aggregate::bind_grouping_call;
use super::calls::{bind_attribute_call, bind_function_call, call_by_name};
use super::coerce::{
    coerce_to_boolean, coerce_to_common_type, display_type, domain_base, element_of, explicit_cast,
    relabel, try_coerce, unknown_to_text,
};
use super::collations::{bind_collate, greatest_or_least};
use super::column_refs::bind_column_ref;
use super::inlining::table::with_arguments;
use super::json::{bind_json_constructor, bind_json_test, bind_keyed_subscript};
use super::lists::bind_in_list;
use super::nondeterministic::is_nondeterministic;
use super::operators::{
    OperandLocations, apply_operator_at, apply_scalar_operator, bind_between, bind_is_distinct,
    bind_like, bind_operator_chain, bind_quantified,
};
use super::overloads::takes_only;
use super::qualified_name::QualifiedName;
use super::record_names::is_anonymous;
use super::records::{fields_of, star_columns};
use super::state::Scopes;
use super::stored::notes::note_expr;
use super::subqueries::bind_subquery;
use super::{Binder, error, unsupported};
use crate::CatalogView;
use crate::expression::{Call, Cast, Expr, Subscript, SubscriptBounds};
use crate::walk::{is_constant, type_of};

/// The text location at which an expression begins, as far as the syntax tree records it.
pub fn location_of(expr: &ast::Expr) -> u32 {
    limits::check();
    match expr {
        ast::Expr::ColumnRef(reference) => reference.location,
        ast::Expr::Parameter { location, .. }
        | ast::Expr::Array { location, .. }
        | ast::Expr::Row { location, .. }
        | ast::Expr::Coalesce { location, .. }
        | ast::Expr::MinMax { location, .. }
        | ast::Expr::SqlValue { location, .. }
        | ast::Expr::Grouping { location, .. }
        | ast::Expr::MergeAction { location }
        | ast::Expr::Default { location }
        | ast::Expr::CurrentOf { location, .. } => *location,
        ast::Expr::Literal(literal) => literal.location,
        ast::Expr::TypeCast(cast) => match &cast.expr {
            ast::Expr::Literal(literal) => literal.location.min(cast.location),
            inner => location_of(inner).min(cast.location),
        },
        ast::Expr::Operator(operator) => {
            // Operator chains can be long, so iterate instead of recursing.
            let mut current = operator;
            let mut found = operator.location;
            while let Some(left) = &current.left {
                match left {
                    ast::Expr::Operator(next) => {
                        found = found.min(next.location);
                        current = next;
                    }
                    other => return location_of(other),
                }
            }
            found
        }
        ast::Expr::And(terms) | ast::Expr::Or(terms) => terms.first().map_or(0, location_of),
        ast::Expr::Not(operand) => location_of(operand).saturating_sub(4),
        ast::Expr::Is(test) => location_of(&test.expr),
        ast::Expr::IsDistinct(test) => location_of(&test.left),
        ast::Expr::InList(list) => location_of(&list.expr),
        ast::Expr::Between(between) => location_of(&between.expr),
        ast::Expr::Like(like) => location_of(&like.expr),
        ast::Expr::Quantified(quantified) => location_of(&quantified.left),
        ast::Expr::Subquery(subquery) => subquery.location,
        ast::Expr::Case(case) => case.location,
        ast::Expr::NullIf(null_if) => null_if.location,
        ast::Expr::Function(call) => call.location,
        ast::Expr::Indirection(indirection) => location_of(&indirection.base),
        ast::Expr::Collate(collate) => location_of(&collate.expr),
        ast::Expr::Xml(xml) => xml.location,
        ast::Expr::Json(json) => json.location,
    }
}

pub fn constant(value: Datum, ty: types::Oid) -> Expr {
    Expr::Constant { value, ty: SqlType::new(ty) }
}

pub(crate) fn bind_expr(binder: &mut Binder<'_>, expr: &ast::Expr) -> SqlResult<Expr> {
    binder
        .nested(|binder| bind_expr_node(binder, expr))
        .inspect(|bound| note_expr(binder, expr, bound))
}

fn bind_expr_node(binder: &mut Binder<'_>, expr: &ast::Expr) -> SqlResult<Expr> {
    match expr {
        ast::Expr::ColumnRef(reference) => bind_column_ref(binder, reference),
        ast::Expr::Parameter { number, location } => match binder.variables.numbered(*number) {
            Some(variable) => Ok(with_arguments(binder, variable)),
            None => {
                let last = binder.variables.last_positional();
                let parameter = binder.parameters.reference(*number, last, *location)?;
                Ok(with_arguments(binder, parameter))
            }
        },
        ast::Expr::Literal(literal) => bind_literal(binder.catalog, literal),
        ast::Expr::TypeCast(cast) => bind_type_cast(binder, cast),
        ast::Expr::Operator(operator) => bind_operator_chain(binder, operator),
        ast::Expr::And(terms) => Ok(Expr::And(bind_terms(binder, terms, "AND")?)),
        ast::Expr::Or(terms) => Ok(Expr::Or(bind_terms(binder, terms, "OR")?)),
        ast::Expr::Not(operand) => {
            let location = location_of(operand);
            let operand = bind_expr(binder, operand)?;
            Ok(Expr::Not(Box::new(coerce_to_boolean(binder, operand, "NOT", location)?)))
        }
        ast::Expr::Is(test) => bind_is_test(binder, test),
        ast::Expr::IsDistinct(test) => bind_is_distinct(binder, test),
        ast::Expr::InList(list) => bind_in_list(binder, list),
        ast::Expr::Between(between) => bind_between(binder, between),
        ast::Expr::Like(like) => bind_like(binder, like),
        ast::Expr::Quantified(quantified) => bind_quantified(binder, quantified),
        ast::Expr::Subquery(subquery) => bind_subquery(binder, subquery),
        ast::Expr::Array { elements, location } => bind_array(binder, elements, *location),
        ast::Expr::Row { fields, .. } => {
            let fields = bind_row_fields(binder, fields)?;
            Ok(Expr::Row { fields, ty: SqlType::new(oid::RECORD) })
        }
        ast::Expr::Case(case) => bind_case(binder, case),
        ast::Expr::Coalesce { arguments, location } => {
            let sets = binder.scopes.current().sets.len();
            let (arguments, ty) = bind_with_common_type(binder, arguments, "COALESCE", *location)?;
            reject_set_calls(&mut binder.scopes, "COALESCE", sets)?;
            Ok(Expr::Coalesce { arguments, ty })
        }
        ast::Expr::MinMax { greatest, arguments, location } => {
            let word = if *greatest { "GREATEST" } else { "LEAST" };
            let (arguments, ty) = bind_with_common_type(binder, arguments, word, *location)?;
            greatest_or_least(binder, *greatest, arguments, ty, *location)
        }
        ast::Expr::NullIf(null_if) => bind_null_if(binder, null_if),
        ast::Expr::Function(call) => bind_function_call(binder, call),
        ast::Expr::SqlValue { function, precision, location } => {
            bind_sql_value(binder, *function, *precision, *location)
        }
        ast::Expr::Indirection(indirection) => bind_indirection(binder, indirection),
        ast::Expr::Collate(collate) => bind_collate(binder, collate),
        ast::Expr::Grouping { arguments, location } => {
            bind_grouping_call(binder, arguments, *location)
        }
        ast::Expr::MergeAction { location } => super::merge::bind_merge_action(binder, *location),
        ast::Expr::Xml(xml) => {
            Err(unsupported(format!("{} is not supported", xml.function), xml.location))
        }
        ast::Expr::Json(json) if json.is_constructor() => bind_json_constructor(binder, json),
        ast::Expr::Json(json) => super::json_query::bind_json_query(binder, json),
        ast::Expr::Default { location } => {
            Err(error(sqlstate::SYNTAX_ERROR, "DEFAULT is not allowed in this context", *location))
        }
        ast::Expr::CurrentOf { location, .. } => {
            Err(unsupported("WHERE CURRENT OF is not supported", *location))
        }
    }
}

fn bind_terms(binder: &mut Binder<'_>, terms: &[ast::Expr], word: &str) -> SqlResult<Vec<Expr>> {
    terms
        .iter()
        .map(|term| {
            let bound = bind_expr(binder, term)?;
            coerce_to_boolean(binder, bound, word, location_of(term))
        })
        .collect()
}

fn bind_literal(catalog: &dyn CatalogView, literal: &ast::Literal) -> SqlResult<Expr> {
    let read = |ty: types::Oid, text: &str| {
        functions::input_output::input(catalog.evaluation(), ty, text, -1)
            .map_err(|failure| failure.at(literal.location))
    };
    Ok(match &literal.value {
        ast::LiteralValue::Integer(number) => constant(Datum::Int4(*number), oid::INT4),
        ast::LiteralValue::Numeric(text) => match text.parse::<i64>() {
            Ok(number) => constant(Datum::Int8(number), oid::INT8),
            Err(_) => constant(read(oid::NUMERIC, text)?, oid::NUMERIC),
        },
        ast::LiteralValue::String(text) => constant(Datum::text(text.as_str()), oid::UNKNOWN),
        ast::LiteralValue::BitString(text) => constant(read(oid::BIT, text)?, oid::BIT),
        ast::LiteralValue::HexString(text) => {
            constant(read(oid::BIT, &format!("x{text}"))?, oid::BIT)
        }
        ast::LiteralValue::Boolean(value) => constant(Datum::Bool(*value), oid::BOOL),
        ast::LiteralValue::Null => constant(Datum::Null, oid::UNKNOWN),
    })
}

fn bind_type_cast(binder: &mut Binder<'_>, cast: &ast::TypeCast) -> SqlResult<Expr> {
    let target = binder.resolve_type(&cast.type_name)?;
    // A cast of an ARRAY constructor applies to each element, which gives `ARRAY[]::int[]` a
    // type.
    if let ast::Expr::Array { elements, .. } = &cast.expr
        && element_type(binder.catalog.types(), target.oid) != 0
    {
        let base = domain_base(binder.catalog, target);
        let array = bind_array_as(binder, elements, base, cast.location)?;
        return if base.oid == target.oid {
            Ok(array)
        } else {
            explicit_cast(binder, array, target, cast.location)
        };
    }
    let location = location_of(&cast.expr);
    let operand = bind_expr(binder, &cast.expr)?;
    let source = type_of(&operand).oid;
    // A cast to a polymorphic type only checks that the value's type matches it.
    if is_polymorphic(target.oid)
        && source != oid::UNKNOWN
        && can_coerce(binder.catalog.types(), &[source], &[target.oid], CastContext::Explicit)
    {
        return Ok(operand);
    }
    if source == target.oid && target.modifier < 0 {
        return Ok(with_modifier(operand, -1, cast.location));
    }
    // By default, an error's position is that of the operand, which suits an invalid literal. If
    // the cast does not exist, report the position of the cast expression instead.
    explicit_cast(binder, operand, target, location).map_err(|mut error| {
        if error.sqlstate() == sqlstate::CANNOT_COERCE {
            error.fields_mut().location = Some(cast.location);
        }
        error
    })
}

fn bind_array_as(
    binder: &mut Binder<'_>,
    elements: &[ast::Expr],
    array: SqlType,
    location: u32,
) -> SqlResult<Expr> {
    let element = element_type(binder.catalog.types(), array.oid);
    let mut bound = Vec::with_capacity(elements.len());
    for item in elements {
        bound.push(match item {
            ast::Expr::Array { elements, location } => {
                binder.nested(|binder| bind_array_as(binder, elements, array, *location))?
            }
            _ => bind_expr(binder, item)?,
        });
    }
    let nested = has_subarrays(binder.catalog, &bound) && element_of(binder.catalog, element) == 0
        || elements.iter().any(|item| matches!(item, ast::Expr::Array { .. }));
    let member = if nested { array } else { SqlType::with_modifier(element, array.modifier) };
    let members = bound.into_iter().zip(elements);
    let members =
        members.map(|(value, item)| explicit_cast(binder, value, member, location_of(item)));
    let built = Expr::Array { elements: members.collect::<SqlResult<_>>()?, element, nested };
    Ok(with_modifier(typed_array(built, array.oid, location), array.modifier, location))
}

/// Whether the members of an array constructor are arrays, which become a further dimension.
fn has_subarrays(catalog: &dyn CatalogView, members: &[Expr]) -> bool {
    members
        .iter()
        .map(type_of)
        .any(|ty| element_of(catalog, ty.oid) != 0 && domain_base(catalog, ty).oid == ty.oid)
}

/// Declares the type modifier of a value that already satisfies it. The modifier of an anonymous
/// record identifies its fields, and stays.
fn with_modifier(value: Expr, modifier: i32, location: u32) -> Expr {
    let ty = type_of(&value);
    if ty.modifier == modifier || is_anonymous(ty.oid) {
        return value;
    }
    let ty = SqlType { modifier, ..ty };
    match value {
        Expr::Column { index, .. } => Expr::Column { index, ty },
        Expr::Constant { value, .. } => Expr::Constant { value, ty },
        operand => {
            let path = functions::CastPath::Relabel { target: ty.oid };
            Expr::Cast(Box::new(Cast { operand, path, ty, explicit: true, location }))
        }
    }
}

/// Attaches the type `array` to an array constructor. This is needed for user-defined element
/// types, whose array type `type_of` cannot derive.
pub(super) fn typed_array(built: Expr, array: types::Oid, location: u32) -> Expr {
    if type_of(&built).oid == array {
        return built;
    }
    relabel(built, SqlType::new(array), location)
}

fn bind_array(binder: &mut Binder<'_>, elements: &[ast::Expr], location: u32) -> SqlResult<Expr> {
    if elements.is_empty() {
        return Err(error(
            sqlstate::INDETERMINATE_DATATYPE,
            "cannot determine type of empty array",
            location,
        )
        .hint("Explicitly cast to the desired type, for example ARRAY[]::integer[]."));
    }
    let locations: Vec<u32> = elements.iter().map(location_of).collect();
    let mut bound = Vec::with_capacity(elements.len());
    for element in elements {
        bound.push(bind_expr(binder, element)?);
    }
    let nested = has_subarrays(binder.catalog, &bound);
    let (bound, ty) = coerce_to_common_type(binder, bound, "ARRAY", &locations)?;
    if nested {
        let element = element_of(binder.catalog, ty.oid);
        let built = Expr::Array { elements: bound, element, nested: true };
        return Ok(with_modifier(typed_array(built, ty.oid, location), ty.modifier, location));
    }
    let array = array_type(binder.catalog.types(), ty.oid);
    if array == 0 {
        return Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!(
                "could not find array type for data type {}",
                display_type(binder.catalog, ty.oid)
            ),
            location,
        ));
    }
    let built = Expr::Array { elements: bound, element: ty.oid, nested: false };
    Ok(with_modifier(typed_array(built, array, location), ty.modifier, location))
}

/// Binds the fields of a row constructor, expanding `t.*`.
pub(super) fn bind_row_fields(
    binder: &mut Binder<'_>,
    fields: &[ast::Expr],
) -> SqlResult<Vec<Expr>> {
    let mut bound = Vec::with_capacity(fields.len());
    for field in fields {
        match star_columns(binder, field)? {
            Some(columns) => bound.extend(columns.into_iter().map(|column| column.expr)),
            None => bound.push(bind_expr(binder, field)?),
        }
    }
    Ok(bound)
}

fn bind_with_common_type(
    binder: &mut Binder<'_>,
    arguments: &[ast::Expr],
    word: &str,
    location: u32,
) -> SqlResult<(Vec<Expr>, SqlType)> {
    let mut bound = Vec::with_capacity(arguments.len());
    for argument in arguments {
        bound.push(bind_expr(binder, argument)?);
    }
    let mut locations: Vec<u32> = arguments.iter().map(location_of).collect();
    if locations.is_empty() {
        locations.push(location);
    }
    coerce_to_common_type(binder, bound, word, &locations)
}

/// Calls `build` with an expression for `value` that may be used several times. Unless the value is
/// trivial, it is evaluated once into an execution parameter, and `build` receives that parameter.
pub(super) fn evaluate_once(
    binder: &mut Binder<'_>,
    value: Expr,
    build: impl FnOnce(&mut Binder<'_>, Expr) -> SqlResult<Expr>,
) -> SqlResult<Expr> {
    let cheap = |expr: &Expr| {
        matches!(
            expr,
            Expr::Column { .. }
                | Expr::Constant { .. }
                | Expr::Parameter { .. }
                | Expr::ExecParameter { .. }
        )
    };
    let free = cheap(&value) || matches!(&value, Expr::Cast(cast) if cheap(&cast.operand));
    if free {
        return build(binder, value);
    }
    let slot = binder.columns.slot();
    let body = build(binder, Expr::ExecParameter { id: slot, ty: type_of(&value) })?;
    Ok(Expr::Let { slot, value: Box::new(value), body: Box::new(body) })
}

fn bind_case(binder: &mut Binder<'_>, case: &ast::CaseExpr) -> SqlResult<Expr> {
    match &case.operand {
        None => bind_case_branches(binder, case, None),
        Some(operand) => {
            let location = location_of(operand);
            let operand = bind_expr(binder, operand)?;
            let operand = unknown_to_text(binder, operand, location)?;
            evaluate_once(binder, operand, |binder, operand| {
                bind_case_branches(binder, case, Some(operand))
            })
        }
    }
}

fn bind_case_branches(
    binder: &mut Binder<'_>,
    case: &ast::CaseExpr,
    operand: Option<Expr>,
) -> SqlResult<Expr> {
    let sets = binder.scopes.current().sets.len();
    let mut conditions = Vec::with_capacity(case.branches.len());
    let mut results = Vec::with_capacity(case.branches.len() + 1);
    let mut locations = Vec::with_capacity(case.branches.len() + 1);
    for branch in &case.branches {
        let location = location_of(&branch.condition);
        let condition = bind_expr(binder, &branch.condition)?;
        let condition = match &operand {
            Some(operand) => {
                let places =
                    OperandLocations { left: branch.location, right: location, fields: &[] };
                let operand = Some(operand.clone());
                apply_operator_at(
                    binder,
                    QualifiedName::unqualified("="),
                    operand,
                    condition,
                    branch.location,
                    places,
                )?
            }
            None => condition,
        };
        conditions.push(coerce_to_boolean(binder, condition, "CASE/WHEN", location)?);
        results.push(bind_expr(binder, &branch.result)?);
        locations.push(location_of(&branch.result));
    }
    // The ELSE result comes first in PostgreSQL's choice of the common type.
    let otherwise = match &case.otherwise {
        Some(otherwise) => {
            locations.insert(0, location_of(otherwise));
            bind_expr(binder, otherwise)?
        }
        None => {
            locations.insert(0, case.location);
            constant(Datum::Null, oid::UNKNOWN)
        }
    };
    results.insert(0, otherwise);
    let (mut results, ty) = coerce_to_common_type(binder, results, "CASE", &locations)?;
    let otherwise = results.remove(0);
    reject_set_calls(&mut binder.scopes, "CASE", sets)?;
    let has_else = case.otherwise.is_some()
        && !matches!(&otherwise, Expr::Constant { value: Datum::Null, .. });
    Ok(Expr::Case {
        branches: conditions.into_iter().zip(results).collect(),
        otherwise: has_else.then(|| Box::new(otherwise)),
        ty,
    })
}

/// Rejects set-returning calls inside a conditional construct such as CASE. `before` is the number
/// of set-returning calls that the query had before the construct was bound.
fn reject_set_calls(scopes: &mut Scopes, construct: &str, before: usize) -> SqlResult<()> {
    let level = scopes.current();
    if level.sets.len() == before {
        return Ok(());
    }
    Err(unsupported(
        format!("set-returning functions are not allowed in {construct}"),
        level.last_set,
    )
    .hint("You might be able to move the set-returning function into a LATERAL FROM item."))
}

fn bind_null_if(binder: &mut Binder<'_>, null_if: &ast::NullIfExpr) -> SqlResult<Expr> {
    let left = bind_expr(binder, &null_if.left)?;
    let right = bind_expr(binder, &null_if.right)?;
    if [&left, &right].iter().any(|side| is_nondeterministic(binder.catalog, side)) {
        let left = super::coerce::unknown_to_text(binder, left, null_if.location)?;
        return super::nondeterministic::null_if(binder, (left, right), null_if.location);
    }
    let places = OperandLocations::all_at(null_if.location);
    let equals = QualifiedName::unqualified("=");
    let comparison =
        apply_scalar_operator(binder, equals, Some(left), right, null_if.location, places)?;
    let Expr::Call(call) = comparison else {
        return Err(unsupported("NULLIF of these types is not supported", null_if.location));
    };
    let Call { function, mut arguments, .. } = *call;
    let (Some(right), Some(left)) = (arguments.pop(), arguments.pop()) else {
        return Err(unsupported("NULLIF of these types is not supported", null_if.location));
    };
    // NULLIF returns its left operand as coerced for the comparison.
    Ok(Expr::NullIf {
        ty: type_of(&left),
        left: Box::new(left),
        right: Box::new(right),
        equal: function,
    })
}

fn bind_is_test(binder: &mut Binder<'_>, test: &ast::IsExpr) -> SqlResult<Expr> {
    let location = location_of(&test.expr);
    let operand = bind_expr(binder, &test.expr)?;
    let negated = test.negated;
    let (word, value) = match &test.test {
        ast::IsTest::Null => {
            if let Expr::Parameter { number, ty } = &operand
                && ty.oid == oid::UNKNOWN
            {
                return Err(error(
                    sqlstate::INDETERMINATE_DATATYPE,
                    format!("could not determine data type of parameter ${}", number + 1),
                    location,
                ));
            }
            return Ok(Expr::IsNull { operand: Box::new(operand), negated });
        }
        ast::IsTest::True => ("IS TRUE", Some(true)),
        ast::IsTest::False => ("IS FALSE", Some(false)),
        ast::IsTest::Unknown => ("IS UNKNOWN", None),
        ast::IsTest::Document => {
            return Err(unsupported("IS DOCUMENT is not supported", test.location));
        }
        ast::IsTest::Normalized(form) => {
            let form = form.clone().unwrap_or_else(|| "NFC".to_owned());
            let form = constant(Datum::text(form), oid::TEXT);
            let called = call_by_name(binder, "is_normalized", vec![operand, form], test.location)?;
            return Ok(if negated { Expr::Not(Box::new(called)) } else { called });
        }
        ast::IsTest::Json { kind, unique_keys } => {
            let called =
                bind_json_test(binder, operand, kind.as_deref(), *unique_keys, test.location)?;
            return Ok(if negated { Expr::Not(Box::new(called)) } else { called });
        }
    };
    let operand = Box::new(coerce_to_boolean(binder, operand, word, location)?);
    Ok(Expr::BooleanTest { operand, value, negated })
}

fn bind_sql_value(
    binder: &mut Binder<'_>,
    function: ast::SqlValueFunction,
    precision: Option<u32>,
    location: u32,
) -> SqlResult<Expr> {
    use ast::SqlValueFunction as Value;
    let (name, target) = match function {
        Value::CurrentDate => ("now", Some(oid::DATE)),
        Value::CurrentTime => ("now", Some(oid::TIMETZ)),
        Value::CurrentTimestamp => ("now", None),
        Value::LocalTime => ("now", Some(oid::TIME)),
        Value::LocalTimestamp => ("now", Some(oid::TIMESTAMP)),
        Value::CurrentRole | Value::CurrentUser | Value::User => ("current_user", None),
        Value::SessionUser => ("session_user", None),
        Value::SystemUser => ("system_user", None),
        Value::CurrentCatalog => ("current_database", None),
        Value::CurrentSchema => ("current_schema", None),
    };
    let called = call_by_name(binder, name, Vec::new(), location)?;
    let modifier = precision.map_or(-1, |digits| digits.min(6) as i32);
    let ty = SqlType::with_modifier(target.unwrap_or(type_of(&called).oid), modifier);
    explicit_cast(binder, called, ty, location)
}

fn bind_indirection(binder: &mut Binder<'_>, indirection: &ast::Indirection) -> SqlResult<Expr> {
    let location = match &indirection.base {
        // For a row constructor cast to a composite type, errors point at the cast.
        ast::Expr::TypeCast(cast) if matches!(cast.expr, ast::Expr::Row { .. }) => cast.location,
        base => location_of(base),
    };
    let whole_row = whole_row_relation(&mut binder.scopes, &indirection.base);
    let mut current = bind_expr(binder, &indirection.base)?;
    let mut bounds: Vec<SubscriptBounds> = Vec::new();
    for step in &indirection.steps {
        binder.nesting.add_node()?;
        if let ast::IndirectionStep::Index(_) | ast::IndirectionStep::Slice { .. } = step {
            if matches!(
                functions::type_catalog::base_type(binder.catalog.types(), type_of(&current).oid),
                oid::JSONB | oid::HSTORE
            ) {
                current = bind_keyed_subscript(binder, current, step, location)?;
                continue;
            }
            if domain_base(binder.catalog, type_of(&current)).oid == oid::POINT {
                let (function, ty) = (&functions::bodies::points::COORDINATES, oid::FLOAT8_ARRAY);
                current = crate::intrinsics::call(function, vec![current], SqlType::new(ty));
            }
            check_subscriptable(binder.catalog, &current, location)?;
        }
        match step {
            ast::IndirectionStep::Index(index) => {
                let bound = bind_subscript(binder, index)?;
                bounds.push(SubscriptBounds::Index(bound));
            }
            ast::IndirectionStep::Slice { lower, upper } => {
                let lower =
                    lower.as_ref().map(|bound| bind_subscript(binder, bound)).transpose()?;
                let upper =
                    upper.as_ref().map(|bound| bind_subscript(binder, bound)).transpose()?;
                bounds.push(SubscriptBounds::Slice { lower, upper });
            }
            ast::IndirectionStep::Field { name, .. } => {
                current = apply_subscripts(binder.catalog, current, &mut bounds, location)?;
                current = bind_field(binder, current, name, whole_row.as_deref(), location)?;
            }
            ast::IndirectionStep::Star { location } => {
                return Err(unsupported(
                    "row expansion via \"*\" is not supported here",
                    *location,
                ));
            }
        }
    }
    apply_subscripts(binder.catalog, current, &mut bounds, location)
}

/// Binds `(value).name`, which is a field or else the call `name(value)`. `relation` is the name of
/// the relation if `value` is a whole row.
fn bind_field(
    binder: &mut Binder<'_>,
    value: Expr,
    name: &str,
    relation: Option<&str>,
    location: u32,
) -> SqlResult<Expr> {
    let is_field = fields_of(binder.catalog, &value).iter().flatten().any(|field| field.0 == name);
    if !is_field && takes_only(binder, name, type_of(&value).oid) {
        return bind_attribute_call(binder, name, value, location);
    }
    select_field(binder.catalog, value, name, location).map_err(|failure| match relation {
        Some(relation) if failure.sqlstate() == sqlstate::UNDEFINED_COLUMN => {
            let message = format!("column {relation}.{name} does not exist");
            error(sqlstate::UNDEFINED_COLUMN, message, location)
        }
        _ => failure,
    })
}

/// Returns the relation's name if the expression is a whole-row reference.
fn whole_row_relation(scopes: &mut Scopes, expr: &ast::Expr) -> Option<String> {
    let ast::Expr::ColumnRef(reference) = expr else {
        return None;
    };
    let [name] = reference.fields.as_slice() else {
        return None;
    };
    let level = scopes.current();
    let is_column = level.columns.iter().any(|column| column.name == *name);
    let is_item = level.items.iter().any(|item| item.name == *name);
    (is_item && !is_column && !reference.star).then(|| name.clone())
}

pub(super) fn bind_subscript(binder: &mut Binder<'_>, index: &ast::Expr) -> SqlResult<Expr> {
    let location = location_of(index);
    let bound = bind_expr(binder, index)?;
    let source = type_of(&bound).oid;
    let ty = SqlType::new(oid::INT4);
    try_coerce(binder, bound, ty, functions::CastContext::Assignment, location)?.ok_or_else(|| {
        error(
            sqlstate::DATATYPE_MISMATCH,
            format!(
                "array subscript must have type integer, not {}",
                display_type(binder.catalog, source)
            ),
            location,
        )
    })
}

fn apply_subscripts(
    catalog: &dyn CatalogView,
    operand: Expr,
    bounds: &mut Vec<SubscriptBounds>,
    location: u32,
) -> SqlResult<Expr> {
    if bounds.is_empty() {
        return Ok(operand);
    }
    let bounds = std::mem::take(bounds);
    let ty = domain_base(catalog, type_of(&operand));
    if ty.oid == oid::NAME {
        if !matches!(bounds[..], [SubscriptBounds::Index(_)]) {
            return Err(unsupported("slices of type name are not supported", location));
        }
        let ty = SqlType::new(oid::CHAR);
        return Ok(Expr::Subscript(Box::new(Subscript { operand, subscripts: bounds, ty })));
    }
    check_subscriptable(catalog, &operand, location)?;
    super::assignments::check_dimensions(bounds.len())?;
    let element = element_of(catalog, ty.oid);
    let slice = bounds.iter().any(|bound| matches!(bound, SubscriptBounds::Slice { .. }));
    let ty = SqlType { oid: if slice { ty.oid } else { element }, ..ty };
    Ok(Expr::Subscript(Box::new(Subscript { operand, subscripts: bounds, ty })))
}

fn check_subscriptable(catalog: &dyn CatalogView, operand: &Expr, location: u32) -> SqlResult<()> {
    let ty = domain_base(catalog, type_of(operand)).oid;
    if ty == oid::NAME || element_of(catalog, ty) != 0 {
        return Ok(());
    }
    Err(error(
        sqlstate::DATATYPE_MISMATCH,
        format!(
            "cannot subscript type {} because it does not support subscripting",
            display_type(catalog, ty)
        ),
        location,
    ))
}

pub(super) fn select_field(
    catalog: &dyn CatalogView,
    operand: Expr,
    name: &str,
    location: u32,
) -> SqlResult<Expr> {
    let ty = type_of(&operand);
    let fields = fields_of(catalog, &operand);
    if ty.oid == oid::RECORD && !fields.iter().flatten().any(|field| field.0 == name) {
        let message = format!("could not identify column \"{name}\" in record data type");
        return Err(error(sqlstate::UNDEFINED_COLUMN, message, location));
    }
    let Some(fields) = fields else {
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!(
                "column notation .{name} applied to type {}, which is not a composite type",
                display_type(catalog, ty.oid)
            ),
            location,
        ));
    };
    match fields.iter().position(|field| field.0 == name) {
        Some(index) => {
            let ty = match &operand {
                // The fields of a whole-row reference keep their columns' collations.
                Expr::Row { fields: values, .. } if values.len() == fields.len() => {
                    fields[index].1.collated(type_of(&values[index]).collation)
                }
                _ => fields[index].1,
            };
            Ok(Expr::Field { operand: Box::new(operand), index, ty })
        }
        None => Err(error(
            sqlstate::UNDEFINED_COLUMN,
            format!("column \"{name}\" not found in data type {}", display_type(catalog, ty.oid)),
            location,
        )),
    }
}

/// Whether the expression is a NULL constant.
pub fn is_null_constant(expr: &Expr) -> bool {
    is_constant(expr) && matches!(expr, Expr::Constant { value: Datum::Null, .. })
}
