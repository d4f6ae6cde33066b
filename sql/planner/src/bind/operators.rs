//! Binds operators, and the constructs defined by operators: LIKE, BETWEEN, IS DISTINCT FROM, ANY,
//! ALL and row comparisons.

use std::sync::Arc;

use catalog::visibility::hidden_operators;
use functions::resolve::operator_signature;
use functions::type_catalog::is_polymorphic;
use functions::{
    FunctionDef, FunctionRef, ResolveError, ResolvedOperator, UserDefinedOperators,
    resolve_operator_among,
};
use syntax::ast;
use types::{Oid, SqlResult, SqlType, oid, sqlstate};

use super::calls::call_by_name;
use super::coerce::{
    coerce, coerce_to_common_type, composite_fields, display_type, element_of, explicit_cast,
};
use super::collations::{collate_operator, list_collation};
use super::expressions::{bind_expr, evaluate_once, location_of};
use super::from::null_of;
use super::keyed_calls::use_sort_keys;
use super::locales::locale_variant;
use super::qualified_name::{QualifiedName, admits};
use super::records::{
    check_comparable, coerce_like_record, compare_row_with_subquery, constructor_fields, fields_of,
};
use super::stored::qualify::{Object, note_name};
use super::text_casts::add_text_cast;
use super::tids::{resolve_tid, rewrite_xmin_comparison, selects_row_keys};
use super::{Binder, error, implied_operators};
use crate::CatalogView;
use crate::expression::{Call, Expr, RowOperator, SubPlan, SubPlanKind};
use crate::walk::type_of;

/// Rewrites `x = NULL` as `x IS NULL` if the setting `transform_null_equals` is on. Otherwise
/// returns `None`.
fn null_test_for(catalog: &dyn CatalogView, operator: &ast::OperatorExpr) -> Option<ast::Expr> {
    let is_null = |expr: &ast::Expr| {
        matches!(expr, ast::Expr::Literal(ast::Literal { value: ast::LiteralValue::Null, .. }))
    };
    let left = operator.left.as_ref().filter(|_| operator.name == "=")?;
    let tested =
        if is_null(&operator.right) { left } else { is_null(left).then_some(&operator.right)? };
    catalog.planner_setting("transform_null_equals").filter(|value| value == "on")?;
    let (expr, location) = (tested.clone(), operator.location);
    Some(ast::Expr::Is(Box::new(ast::IsExpr {
        expr,
        test: ast::IsTest::Null,
        negated: false,
        location,
    })))
}

/// Binds a chain of left-associative operators iteratively, starting with the leftmost operand.
pub(super) fn bind_operator_chain(
    binder: &mut Binder<'_>,
    top: &ast::OperatorExpr,
) -> SqlResult<Expr> {
    if let Some(test) = null_test_for(binder.catalog, top) {
        return bind_expr(binder, &test);
    }
    let mut spine = vec![top];
    let mut left = top.left.as_ref();
    while let Some(ast::Expr::Operator(next)) = left
        && null_test_for(binder.catalog, next).is_none()
    {
        spine.push(next);
        left = next.left.as_ref();
    }
    if spine.len() > 2_000 {
        return Err(error(
            sqlstate::STATEMENT_TOO_COMPLEX,
            "stack depth limit exceeded",
            top.location,
        ));
    }
    let mut current = match left {
        Some(bottom) => Some(bind_expr(binder, bottom)?),
        None => None,
    };
    let mut left_location = left.map(location_of);
    for operator in spine.into_iter().rev() {
        binder.nesting.add_node()?;
        if let ast::Expr::Subquery(subquery) = &operator.right
            && subquery.kind == ast::SubqueryKind::Scalar
            && matches!(operator.left, Some(ast::Expr::Row { .. }))
            && let Some(row) = current.take()
        {
            current = Some(compare_row_with_subquery(binder, operator, row, &subquery.query)?);
            continue;
        }
        let right = bind_expr(binder, &operator.right)?;
        let location = operator.location;
        check_collations(operator)?;
        let fields =
            operator.left.as_ref().map_or(Vec::new(), |left| field_places(left, &operator.right));
        let places = OperandLocations {
            left: left_location.unwrap_or(location),
            right: location_of(&operator.right),
            fields: &fields,
        };
        let name = QualifiedName::of_operator(&operator.schema, &operator.name);
        current = Some(apply_operator_at(binder, name, current, right, location, places)?);
        left_location = Some(location);
    }
    current.ok_or_else(|| error(sqlstate::INTERNAL_ERROR, "an operator without operands", 0))
}

/// Applies an operator that the binder itself adds to an expression. The operator is looked up by
/// its unqualified name.
pub(super) fn apply_operator(
    binder: &mut Binder<'_>,
    name: &str,
    left: Option<Expr>,
    right: Expr,
    location: u32,
) -> SqlResult<Expr> {
    apply_operator_at(
        binder,
        QualifiedName::unqualified(name),
        left,
        right,
        location,
        OperandLocations::all_at(location),
    )
}

/// Rejects operands with different explicit collations.
fn check_collations(operator: &ast::OperatorExpr) -> SqlResult<()> {
    let (Some(right), Some(left)) =
        (explicit_collation(&operator.right), operator.left.as_ref().and_then(explicit_collation))
    else {
        return Ok(());
    };
    if left.collation.name() == right.collation.name() {
        return Ok(());
    }
    Err(error(
        sqlstate::COLLATION_MISMATCH,
        format!(
            "collation mismatch between explicit collations \"{}\" and \"{}\"",
            left.collation.name(),
            right.collation.name()
        ),
        right.location,
    ))
}

/// Applies an operator to bound operands. If an operand is an invalid literal, the error points to
/// that operand's location in `places`.
pub(super) fn apply_operator_at(
    binder: &mut Binder<'_>,
    name: QualifiedName<'_>,
    left: Option<Expr>,
    right: Expr,
    location: u32,
    places: OperandLocations<'_>,
) -> SqlResult<Expr> {
    if let (Some(a), Some(b)) =
        (left.as_ref().and_then(constructor_fields), constructor_fields(&right))
        && let Some(operator) = row_operator(name.name)
    {
        return compare_rows(binder, name, operator, (a.clone(), b.clone()), location, places);
    }
    apply_scalar_operator(binder, name, left, right, location, places)
}

/// Applies an operator to two whole values, even if they are row constructors.
pub(super) fn apply_scalar_operator(
    binder: &mut Binder<'_>,
    name: QualifiedName<'_>,
    mut left: Option<Expr>,
    mut right: Expr,
    location: u32,
    places: OperandLocations<'_>,
) -> SqlResult<Expr> {
    let left_type = left.as_ref().map(|left| type_of(left).oid);
    let right_type = type_of(&right).oid;
    let (resolved, function) = lookup_operator(binder, name, left_type, right_type, location)?;
    if *function.arguments == [oid::RECORD, oid::RECORD]
        && let Some(record) = left.take()
    {
        right = coerce_like_record(binder, right, &record, places.right)?;
        let record = coerce_like_record(binder, record, &right, places.left)?;
        check_comparable(binder.catalog, &record, &right)?;
        left = Some(record);
    }
    let mut arguments = Vec::with_capacity(2);
    let mut argument_types = Vec::with_capacity(2);
    if let Some(left) = left {
        arguments.push(coerce(binder, left, resolved.left, places.left)?);
        argument_types.push(resolved.left);
    }
    arguments.push(coerce(binder, right, resolved.right, places.right)?);
    argument_types.push(resolved.right);
    rewrite_xmin_comparison(&binder.columns, &mut arguments);
    let arguments = arguments
        .into_iter()
        .map(|operand| resolve_tid(binder.catalog, &binder.columns, name.name, operand))
        .collect();
    let mut call = Call { function, arguments, argument_types, ty: resolved.result, location };
    super::record_names::refine_operator(&mut call);
    let call = add_text_cast(binder, call)?;
    Ok(Expr::Call(Box::new(collate_operator(binder.catalog, name.name, call)?)))
}

/// Resolves an operator for the operand types. Also returns the function that implements it.
pub(super) fn lookup_operator(
    binder: &mut Binder<'_>,
    QualifiedName { name, schema: written, pin }: QualifiedName<'_>,
    left: Option<Oid>,
    right: Oid,
    location: u32,
) -> SqlResult<(ResolvedOperator, FunctionRef)> {
    binder.origin.check_schema_usage(binder.catalog, written, location)?;
    let schema = written.filter(|&schema| {
        let is_of_extension = functions::extensions::of_operator_name(name)
            .any(|extension| binder.catalog.has_extension(schema, extension))
            && binder.catalog.operators(Some(schema), name).is_empty();
        schema != "pg_catalog" && !is_of_extension
    });
    if let Some(schema) = schema
        && binder.catalog.schema_by_name(schema).is_none()
    {
        let message = format!("schema \"{schema}\" does not exist");
        return Err(error(sqlstate::INVALID_SCHEMA_NAME, message, location));
    }
    let name = if name == "!=" { "<>" } else { name };
    let candidates = if binder.origin.is_stored() && written.is_none() {
        implied_operators::candidates(
            binder.catalog,
            binder.definition.as_deref(),
            name,
            left,
            right,
        )
        .map_err(|failure| failure.located(location))?
    } else {
        let mut operators = binder.catalog.operators(written, name);
        operators.retain(|operator| admits(binder.catalog, pin, operator.oid));
        let hidden = if written.is_some() || operators.is_empty() {
            Vec::new()
        } else {
            let path = binder.catalog.lookup_path();
            hidden_operators(binder.catalog.catalog_snapshot(), &path, &operators)
        };
        UserDefinedOperators { operators, only: schema.is_some(), hidden }
    };
    let types = binder.catalog.types();
    let shown = schema.map(|schema| format!("{schema}.{name}"));
    let undefined = || ResolveError::UndefinedOperator {
        signature: operator_signature(types, shown.as_deref().unwrap_or(name), left, right),
        operands: 1 + usize::from(left.is_some()),
    };
    let resolved =
        resolve_operator_among(types, name, left, right, &candidates).map_err(|failure| {
            match failure {
                ResolveError::UndefinedOperator { .. } => undefined(),
                other => other,
            }
            .located(location)
        })?;
    if resolved.definition.function == 0 {
        let shown = operator_signature(types, name, left, right);
        let message = format!("operator is only a shell: {shown}");
        return Err(error(sqlstate::UNDEFINED_FUNCTION, message, location));
    }
    let function = binder
        .catalog
        .function(resolved.definition.function)
        .ok_or_else(|| undefined().located(location))?;
    binder.privileges.require_execute(&function);
    binder.check_execute(&function)?;
    if written.is_none() {
        note_name(binder, name, location, Object::Operator(resolved.definition.oid));
    }
    let function = with_operand_types(function, &resolved);
    Ok((resolved, function))
}

/// Replaces the polymorphic parameter types of a user-defined binary operator's function with the
/// types of its operands. Constructs such as ANY and NULLIF call it with its parameter types.
fn with_operand_types(function: FunctionRef, resolved: &ResolvedOperator) -> FunctionRef {
    match (&function, &*function.arguments) {
        (FunctionRef::UserDefined(declared), &[left, right])
            if is_polymorphic(left) || is_polymorphic(right) =>
        {
            let arguments = vec![resolved.left, resolved.right].into();
            FunctionRef::UserDefined(Arc::new(FunctionDef { arguments, ..(**declared).clone() }))
        }
        _ => function,
    }
}

fn compare_rows(
    binder: &mut Binder<'_>,
    name: QualifiedName<'_>,
    operator: RowOperator,
    (left, right): (Vec<Expr>, Vec<Expr>),
    location: u32,
    places: OperandLocations<'_>,
) -> SqlResult<Expr> {
    if left.len() != right.len() {
        return Err(error(
            sqlstate::SYNTAX_ERROR,
            "unequal number of entries in row expressions",
            location,
        ));
    }
    if left.is_empty() {
        return Err(error(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "cannot compare rows of zero length",
            location,
        ));
    }
    let mut pairs = Vec::with_capacity(left.len());
    let mut equalities = Vec::with_capacity(left.len());
    for (index, (left, right)) in left.into_iter().zip(right).enumerate() {
        let (first, second) = places.fields.get(index).copied().unwrap_or((location, location));
        let places = OperandLocations { left: first, right: second, fields: &[] };
        // Use the qualified operator name only for the first pair of fields. In a stored
        // definition, the qualified name includes the OID of one overload, and the other pairs may
        // have different types.
        let name = if index == 0 { name } else { QualifiedName::unqualified(name.name) };
        let compared = apply_scalar_operator(binder, name, Some(left), right, location, places)?;
        match (&operator, compared) {
            (RowOperator::Equal, compared) => equalities.push(compared),
            (RowOperator::NotEqual, compared) => equalities.push(compared),
            (_, Expr::Call(call)) => {
                // Coerce the two fields to a common type, because the lexicographic row comparison
                // needs the same type on both sides.
                let Call { mut arguments, .. } = *call;
                let (Some(right), Some(left)) = (arguments.pop(), arguments.pop()) else {
                    continue;
                };
                let (mut both, _) = coerce_to_common_type(
                    binder,
                    vec![left, right],
                    "row comparison",
                    &[location],
                )?;
                if let (Some(right), Some(left)) = (both.pop(), both.pop()) {
                    pairs.push((left, right));
                }
            }
            (_, _) => return Err(super::unsupported("rows cannot be compared here", location)),
        }
    }
    Ok(match operator {
        RowOperator::Equal if equalities.len() == 1 => equalities.remove(0),
        RowOperator::NotEqual if equalities.len() == 1 => equalities.remove(0),
        RowOperator::Equal => Expr::And(equalities),
        RowOperator::NotEqual => Expr::Or(equalities),
        operator => Expr::RowCompare { operator, pairs },
    })
}

/// Resolves `=`. Returns the coerced operands and the equality function.
pub(super) fn resolve_equality(
    binder: &mut Binder<'_>,
    left: Expr,
    right: Expr,
    location: u32,
) -> SqlResult<(Expr, Expr, FunctionRef)> {
    match apply_operator(binder, "=", Some(left), right, location)? {
        Expr::Call(call) => {
            let Call { function, mut arguments, .. } = *call;
            match (arguments.pop(), arguments.pop()) {
                (Some(right), Some(left)) => Ok((left, right, function)),
                _ => {
                    Err(error(sqlstate::INTERNAL_ERROR, "equality requires two operands", location))
                }
            }
        }
        _ => Err(super::unsupported("rows cannot be compared here", location)),
    }
}

pub(super) fn bind_is_distinct(
    binder: &mut Binder<'_>,
    test: &ast::IsDistinctExpr,
) -> SqlResult<Expr> {
    let left = bind_expr(binder, &test.left)?;
    let right = bind_expr(binder, &test.right)?;
    distinct_pair(binder, left, right, test.negated, test.location)
}

fn distinct_pair(
    binder: &mut Binder<'_>,
    left: Expr,
    right: Expr,
    negated: bool,
    location: u32,
) -> SqlResult<Expr> {
    if let (Expr::Row { fields: a, .. }, Expr::Row { fields: b, .. }) = (&left, &right) {
        if a.len() != b.len() {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "unequal number of entries in row expressions",
                location,
            ));
        }
        let mut tests = Vec::with_capacity(a.len());
        for (a, b) in a.clone().into_iter().zip(b.clone()) {
            tests.push(distinct_pair(binder, a, b, negated, location)?);
        }
        return Ok(if negated { Expr::And(tests) } else { Expr::Or(tests) });
    }
    for (one, other) in [(&left, &right), (&right, &left)] {
        // `x IS DISTINCT FROM NULL` becomes `x IS NOT NULL`, except for rows: a row whose fields
        // are all NULL satisfies IS NULL, yet it is distinct from NULL.
        let is_row = type_of(one).oid == oid::RECORD || fields_of(binder.catalog, one).is_some();
        if super::expressions::is_null_constant(other) && !is_row {
            return Ok(Expr::IsNull { operand: Box::new(one.clone()), negated: !negated });
        }
    }
    let (left, right, equal) = resolve_equality(binder, left, right, location)?;
    Ok(Expr::Distinct { left: Box::new(left), right: Box::new(right), equal, negated })
}

pub(super) fn bind_between(binder: &mut Binder<'_>, between: &ast::BetweenExpr) -> SqlResult<Expr> {
    let operand = bind_expr(binder, &between.expr)?;
    let low = bind_expr(binder, &between.low)?;
    let high = bind_expr(binder, &between.high)?;
    let location = between.location;
    let operand = match type_of(&operand).oid {
        oid::UNKNOWN if type_of(&low).oid != oid::UNKNOWN => {
            coerce(binder, operand, type_of(&low).oid, location)?
        }
        _ => operand,
    };
    let negated = between.negated;
    let symmetric = between.symmetric;
    let left = location_of(&between.expr);
    let bounds = (location_of(&between.low), location_of(&between.high));
    let compare = |binder: &mut Binder<'_>, operand: Expr| {
        let mut ranges = vec![(low.clone(), high.clone(), bounds)];
        if symmetric {
            ranges.push((high, low, (bounds.1, bounds.0)));
        }
        let at = |right| OperandLocations { left, right, fields: &[] };
        let mut tests = Vec::new();
        for (low, high, bounds) in ranges {
            let (above, below) = if negated { ("<", ">") } else { (">=", "<=") };
            let low = apply_operator_at(
                binder,
                QualifiedName::unqualified(above),
                Some(operand.clone()),
                low,
                location,
                at(bounds.0),
            )?;
            let high = apply_operator_at(
                binder,
                QualifiedName::unqualified(below),
                Some(operand.clone()),
                high,
                location,
                at(bounds.1),
            )?;
            tests.push(if negated {
                Expr::Or(vec![low, high])
            } else {
                Expr::And(vec![low, high])
            });
        }
        Ok(match tests.len() {
            1 => tests.remove(0),
            _ if negated => Expr::And(tests),
            _ => Expr::Or(tests),
        })
    };
    // If possible, repeat the operand of BETWEEN in both comparisons instead of evaluating it once
    // into a parameter. A row constructor must be compared field by field, and a parameter would
    // hide its fields. A parameter would also prevent the use of an index.
    if constructor_fields(&operand).is_some() || crate::walk::is_repeatable(&operand) {
        compare(binder, operand)
    } else {
        evaluate_once(binder, operand, compare)
    }
}

pub(super) fn bind_like(binder: &mut Binder<'_>, like: &ast::LikeExpr) -> SqlResult<Expr> {
    let operand = bind_expr(binder, &like.expr)?;
    let mut pattern = bind_expr(binder, &like.pattern)?;
    let location = like.location;
    let escape = match &like.escape {
        Some(escape) => Some(bind_expr(binder, escape)?),
        None => None,
    };
    let name = match (like.kind, like.negated) {
        (ast::LikeKind::Like, false) => "~~",
        (ast::LikeKind::Like, true) => "!~~",
        (ast::LikeKind::ILike, false) => "~~*",
        (ast::LikeKind::ILike, true) => "!~~*",
        (ast::LikeKind::SimilarTo, false) => "~",
        (ast::LikeKind::SimilarTo, true) => "!~",
    };
    if like.kind == ast::LikeKind::SimilarTo {
        let mut arguments = vec![pattern];
        arguments.extend(escape);
        pattern = call_by_name(binder, "similar_to_escape", arguments, location)?;
    } else if let Some(escape) = escape {
        pattern = call_by_name(binder, "like_escape", vec![pattern, escape], location)?;
    }
    apply_operator(binder, name, Some(operand), pattern, location)
}

pub(super) fn bind_quantified(
    binder: &mut Binder<'_>,
    quantified: &ast::QuantifiedExpr,
) -> SqlResult<Expr> {
    let left = bind_expr(binder, &quantified.left)?;
    let array = bind_expr(binder, &quantified.array)?;
    let all = quantified.quantifier == ast::Quantifier::All;
    let operator = QualifiedName::of_operator(&quantified.schema, &quantified.operator);
    apply_any_all(binder, operator, left, array, all, quantified.location)
}

pub(super) fn apply_any_all(
    binder: &mut Binder<'_>,
    operator: QualifiedName<'_>,
    left: Expr,
    array: Expr,
    all: bool,
    location: u32,
) -> SqlResult<Expr> {
    let name = operator.name;
    let array_oid = type_of(&array).oid;
    let element = match array_oid {
        oid::UNKNOWN => oid::UNKNOWN,
        array => element_of(binder.catalog, array),
    };
    if element == 0 {
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            "op ANY/ALL (array) requires array on right side",
            location,
        ));
    }
    let (resolved, function) =
        lookup_operator(binder, operator, Some(type_of(&left).oid), element, location)?;
    if resolved.result.oid != oid::BOOL {
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            "op ANY/ALL (array) requires operator to yield boolean",
            location,
        ));
    }
    let wanted: Oid = functions::type_catalog::array_type(binder.catalog.types(), resolved.right);
    if wanted == 0 {
        return Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!(
                "could not find array type for data type {}",
                display_type(binder.catalog, resolved.right)
            ),
            location,
        ));
    }
    let left = coerce(binder, left, resolved.left, location)?;
    let (left, array) =
        if wanted == oid::RECORD_ARRAY && composite_fields(binder.catalog, element).is_some() {
            let sample = null_of(SqlType::new(element));
            let left = coerce_like_record(binder, left, &sample, location)?;
            check_comparable(binder.catalog, &left, &sample)?;
            (left, array)
        } else {
            (left, explicit_cast(binder, array, SqlType::new(wanted), location)?)
        };
    let collation = list_collation(binder.catalog, name, &[&left, &array])?;
    // Rewrite `ctid = ANY (ARRAY(SELECT …))` as `ctid = ANY (SELECT …)`, which the optimizer can
    // turn into a join.
    if resolved.left == oid::TID
        && !all
        && let Expr::SubPlan(plan) = &array
        && matches!(plan.kind, SubPlanKind::Array { element: oid::TID })
        && selects_row_keys(&binder.columns, plan)
    {
        let kind = SubPlanKind::Quantified {
            left: vec![resolve_tid(binder.catalog, &binder.columns, name, left)],
            tests: vec![function],
            all,
            hashable: name == "=" && plan.parameters.is_empty(),
        };
        return Ok(Expr::SubPlan(Box::new(SubPlan {
            kind,
            ty: SqlType::new(oid::BOOL),
            ..(**plan).clone()
        })));
    }
    let (left, array) = (
        resolve_tid(binder.catalog, &binder.columns, name, left),
        resolve_tid(binder.catalog, &binder.columns, name, array),
    );
    let mut function = locale_variant(binder.catalog, function, [&left, &array]);
    let mut operands = [left, array];
    use_sort_keys(binder.catalog, &mut function, &mut operands, collation, true)?;
    let [left, array] = operands;
    Ok(Expr::AnyAll { operand: Box::new(left), array: Box::new(array), function, all })
}

/// The text locations of an operator's operands and, if both are row constructors, of their fields.
#[derive(Clone, Copy)]
pub struct OperandLocations<'a> {
    pub left: u32,
    pub right: u32,
    pub fields: &'a [(u32, u32)],
}

impl OperandLocations<'_> {
    pub fn all_at(location: u32) -> Self {
        OperandLocations { left: location, right: location, fields: &[] }
    }
}

fn field_places(left: &ast::Expr, right: &ast::Expr) -> Vec<(u32, u32)> {
    let (ast::Expr::Row { fields: left, .. }, ast::Expr::Row { fields: right, .. }) = (left, right)
    else {
        return Vec::new();
    };
    // Return no field locations if a row contains `t.*`: a star expands to any number of fields, so
    // locations cannot be matched to fields.
    let is_star = |field: &ast::Expr| matches!(field, ast::Expr::ColumnRef(name) if name.star);
    if left.iter().chain(right).any(is_star) {
        return Vec::new();
    }
    left.iter().zip(right).map(|(left, right)| (location_of(left), location_of(right))).collect()
}

/// The COLLATE clause that determines an operand's collation, if any.
fn explicit_collation(expr: &ast::Expr) -> Option<&ast::CollateExpr> {
    limits::check();
    match expr {
        ast::Expr::Collate(collate) => Some(collate),
        ast::Expr::TypeCast(cast) => explicit_collation(&cast.expr),
        ast::Expr::Function(call) => {
            call.arguments.iter().find_map(|argument| explicit_collation(&argument.value))
        }
        _ => None,
    }
}

fn row_operator(name: &str) -> Option<RowOperator> {
    Some(match name {
        "=" => RowOperator::Equal,
        "<>" | "!=" => RowOperator::NotEqual,
        "<" | "~<~" => RowOperator::Less,
        "<=" | "~<=~" => RowOperator::LessOrEqual,
        ">" | "~>~" => RowOperator::Greater,
        ">=" | "~>=~" => RowOperator::GreaterOrEqual,
        _ => return None,
    })
}
