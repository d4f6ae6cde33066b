//! Binds subqueries in expressions.

use functions::type_catalog::array_type;
use syntax::ast;
use types::{SqlResult, SqlType, oid, sqlstate};

use super::coerce::{display_type, element_of};
use super::expressions::{bind_expr, location_of};
use super::from::null_of;
use super::operators::{OperandLocations, apply_operator, apply_operator_at, resolve_equality};
use super::qualified_name::QualifiedName;
use super::records::fields_of;
use super::scope::Boundary;
use super::select::{BoundQuery, bind_query};
use super::{Binder, error, unsupported};
use crate::expression::{ExecParameter, Expr, SubPlan, SubPlanKind};
use crate::families::Family;
use crate::logical::{Columns, Logical, Output, Subquery};
use crate::walk::type_of;

/// Binds a subquery in a new query level. Also returns the values of the outer query that the
/// subquery receives as parameters.
fn bind_inner_query(
    binder: &mut Binder<'_>,
    query: &ast::Query,
) -> SqlResult<(BoundQuery, Vec<(ExecParameter, Expr)>)> {
    binder.scopes.push(Boundary::SubPlan(Vec::new()));
    let bound = binder.nested(|binder| bind_query(binder, query, false));
    let boundary = binder.scopes.pop();
    let bound = bound?;
    match boundary {
        Some(Boundary::SubPlan(parameters)) => Ok((bound, parameters)),
        _ => Ok((bound, Vec::new())),
    }
}

pub(super) fn make_subplan(
    plan_columns: &mut Columns,
    kind: SubPlanKind,
    mut bound: BoundQuery,
    parameters: Vec<(ExecParameter, Expr)>,
    ty: SqlType,
) -> Expr {
    let is_volatile = crate::tree::is_volatile(&mut bound.input);
    let first_row_only = matches!(kind, SubPlanKind::Exists);
    let plan = plan_columns.unplanned(Subquery::new(
        bound.input,
        bound.outputs.iter().map(|output| output.id).collect(),
        first_row_only,
    ));
    Expr::SubPlan(Box::new(SubPlan {
        kind,
        plan,
        parameters,
        ty,
        is_volatile,
        is_memoized: false,
        may_fail: true,
    }))
}

/// Binds a single-row subquery as a record. Also returns the types of its fields.
pub(super) fn bind_row_subquery(
    binder: &mut Binder<'_>,
    query: &ast::Query,
) -> SqlResult<(Expr, Vec<SqlType>)> {
    let (bound, parameters) = bind_inner_query(binder, query)?;
    let (bound, types) = pack_into_record(&mut binder.columns, bound);
    Ok((
        make_subplan(
            &mut binder.columns,
            SubPlanKind::Scalar,
            bound,
            parameters,
            SqlType::new(oid::RECORD),
        ),
        types,
    ))
}

/// Packs a query's outputs into one record column. Also returns their types.
pub(super) fn pack_into_record(
    plan_columns: &mut Columns,
    mut bound: BoundQuery,
) -> (BoundQuery, Vec<SqlType>) {
    let fields: Vec<Expr> =
        bound.outputs.iter().map(|output| plan_columns.column(output.id)).collect();
    let types = fields.iter().map(type_of).collect();
    let ty = SqlType::new(oid::RECORD);
    let id = plan_columns.add("row", ty);
    bound.input = bound.input.projected(vec![(id, Expr::Row { fields, ty })]);
    bound.outputs = vec![Output { name: "row".to_owned(), id }];
    (bound, types)
}

/// Binds those of `keys` that are subqueries, so that their repetitions in the current query level
/// are recognized. Bound subqueries are equal only if they share their plan.
pub(super) fn register_key_subqueries<'e>(
    binder: &mut Binder<'_>,
    keys: impl IntoIterator<Item = &'e ast::Expr>,
) -> SqlResult<()> {
    for key in keys {
        if let ast::Expr::Subquery(subquery) = key {
            let bound = bind_subquery(binder, subquery)?;
            binder.scopes.current().key_subqueries.push((text_of(subquery), bound));
        }
    }
    Ok(())
}

pub(super) fn bind_subquery(
    binder: &mut Binder<'_>,
    subquery: &ast::SubqueryExpr,
) -> SqlResult<Expr> {
    // Bind a repetition too, because a stored definition needs the resolution of each node.
    let bound = bind_new_subquery(binder, subquery)?;
    let keys = &binder.scopes.current().key_subqueries;
    if keys.is_empty() {
        return Ok(bound);
    }
    let text = text_of(subquery);
    Ok(keys.iter().find(|key| key.0 == text).map_or(bound, |key| key.1.clone()))
}

fn text_of(subquery: &ast::SubqueryExpr) -> String {
    ast::Expr::Subquery(Box::new(subquery.clone())).to_string()
}

fn bind_new_subquery(binder: &mut Binder<'_>, subquery: &ast::SubqueryExpr) -> SqlResult<Expr> {
    let location = subquery.location;
    let clause = binder.scopes.current().clause;
    if !clause.allows_subqueries() {
        return Err(unsupported(format!("cannot use subquery in {}", singular(clause)), location));
    }
    let one_column = |bound: &BoundQuery| {
        if bound.outputs.len() == 1 {
            return Ok(());
        }
        Err(error(sqlstate::SYNTAX_ERROR, "subquery must return only one column", location))
    };
    match &subquery.kind {
        ast::SubqueryKind::Exists => {
            let (mut bound, parameters) = bind_inner_query(binder, &subquery.query)?;
            // EXISTS does not evaluate the select list, so drop its volatile items.
            if let Logical::Project { items, .. } = &mut bound.input {
                for (_, value) in items.iter_mut().filter(|item| crate::walk::has_effects(&item.1))
                {
                    *value = null_of(type_of(value));
                }
            }
            let ty = SqlType::new(oid::BOOL);
            Ok(make_subplan(&mut binder.columns, SubPlanKind::Exists, bound, parameters, ty))
        }
        ast::SubqueryKind::Scalar => {
            let (bound, parameters) = bind_inner_query(binder, &subquery.query)?;
            one_column(&bound)?;
            let ty = binder.columns.facts[bound.outputs[0].id].ty;
            Ok(make_subplan(&mut binder.columns, SubPlanKind::Scalar, bound, parameters, ty))
        }
        ast::SubqueryKind::Array => {
            let (bound, parameters) = bind_inner_query(binder, &subquery.query)?;
            one_column(&bound)?;
            let element = binder.columns.facts[bound.outputs[0].id].ty;
            let array = match element_of(binder.catalog, element.oid) {
                0 => array_type(binder.catalog.types(), element.oid),
                _ => element.oid,
            };
            if array == 0 {
                return Err(error(
                    sqlstate::UNDEFINED_OBJECT,
                    format!(
                        "could not find array type for data type {}",
                        display_type(binder.catalog, element.oid)
                    ),
                    location,
                ));
            }
            let kind =
                SubPlanKind::Array { element: functions::record_shapes::identifier(element) };
            let shape = if array == oid::RECORD_ARRAY { element.modifier } else { -1 };
            Ok(make_subplan(
                &mut binder.columns,
                kind,
                bound,
                parameters,
                SqlType::with_modifier(array, shape).collated(element.collation),
            ))
        }
        ast::SubqueryKind::In { expr, negated } => {
            let test =
                bind_quantified_query(binder, expr, (&[], "="), false, &subquery.query, location)?;
            Ok(if *negated { Expr::Not(Box::new(test)) } else { test })
        }
        ast::SubqueryKind::Quantified { left, schema, operator, quantifier } => {
            let all = *quantifier == ast::Quantifier::All;
            bind_quantified_query(binder, left, (schema, operator), all, &subquery.query, location)
        }
    }
}

fn bind_quantified_query(
    binder: &mut Binder<'_>,
    left: &ast::Expr,
    (schema, operator): (&[String], &str),
    all: bool,
    query: &ast::Query,
    location: u32,
) -> SqlResult<Expr> {
    let left_location = location_of(left);
    let left = bind_expr(binder, left)?;
    let (bound, parameters) = bind_inner_query(binder, query)?;
    let selects_rows = matches!(&bound.outputs[..], [only] if fields_of(binder.catalog, &binder.columns.column(only.id)).is_some());
    let is_one_value = selects_rows && super::records::constructor_fields(&left).is_none();
    let left = match left {
        Expr::Row { fields, .. } if !is_one_value => fields,
        single => vec![single],
    };
    check_width(left.len(), bound.outputs.len(), location)?;
    // The executor can compare a row of several columns with a subquery only for IN and NOT IN. For
    // other operators, move the comparison into the subquery.
    if left.len() > 1 && !matches!((operator, all), ("=", false) | ("<>" | "!=", true)) {
        return quantified_row_comparison(
            binder,
            (left, operator, all),
            bound,
            parameters,
            location,
        );
    }
    let mut bound = bound;
    let mut lefts = Vec::with_capacity(left.len());
    let mut tests = Vec::with_capacity(left.len());
    let mut casts = Vec::new();
    let mut hashable =
        if all { matches!(operator, "<>" | "!=") && left.len() == 1 } else { operator == "=" };
    for (position, left) in left.into_iter().enumerate() {
        let column = binder.columns.column(bound.outputs[position].id);
        let name = QualifiedName::of_operator(schema, operator);
        let compared = apply_operator_at(
            binder,
            name,
            Some(left),
            column,
            location,
            OperandLocations::all_at(location),
        )?;
        let Expr::Call(call) = compared else {
            return Err(unsupported("comparing rows with a subquery", left_location));
        };
        if call.ty.oid != oid::BOOL {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                format!("operator {operator} must return type boolean"),
                location,
            ));
        }
        let mut arguments = call.arguments;
        let (Some(right), Some(left)) = (arguments.pop(), arguments.pop()) else {
            return Err(error(
                sqlstate::INTERNAL_ERROR,
                "a comparison requires two operands",
                location,
            ));
        };
        let wanted = type_of(&right);
        if !matches!(right, Expr::Column { .. }) {
            let id = binder.columns.add("?column?", wanted);
            casts.push((id, right));
            bound.outputs[position].id = id;
        }
        hashable = hashable
            && call.function.oid < oid::FIRST_USER_OID
            && Family::of(type_of(&left).oid) == Family::of(wanted.oid)
            && (!all || Family::of(wanted.oid).is_plainly_ordered());
        lefts.push(left);
        tests.push(call.function);
    }
    bound.input = bound.input.projected(casts);
    let kind = SubPlanKind::Quantified { left: lefts, tests, all, hashable };
    Ok(make_subplan(&mut binder.columns, kind, bound, parameters, SqlType::new(oid::BOOL)))
}

/// Binds a row comparison such as `(a, b) < ALL (query)`. The comparison is moved into the
/// subquery, which then returns one boolean for each row. The outer query applies ANY or ALL to
/// these booleans.
fn quantified_row_comparison(
    binder: &mut Binder<'_>,
    (left, operator, all): (Vec<Expr>, &str, bool),
    mut bound: BoundQuery,
    mut parameters: Vec<(ExecParameter, Expr)>,
    location: u32,
) -> SqlResult<Expr> {
    let mut fields = Vec::with_capacity(left.len());
    for value in left {
        let ty = type_of(&value);
        if ty.oid == oid::UNKNOWN {
            fields.push(value);
            continue;
        }
        let id = binder.columns.slot();
        parameters.push((id, value));
        fields.push(Expr::ExecParameter { id, ty });
    }
    let columns: Vec<Expr> =
        bound.outputs.iter().map(|output| binder.columns.column(output.id)).collect();
    let ty = SqlType::new(oid::RECORD);
    let left = Expr::Row { fields, ty };
    let right = Expr::Row { fields: columns, ty };
    let compared = apply_operator(binder, operator, Some(left), right, location)?;
    let id = binder.columns.add("?column?", SqlType::new(oid::BOOL));
    bound.input = bound.input.projected(vec![(id, compared)]);
    let is_true = super::expressions::constant(types::Datum::Bool(true), oid::BOOL);
    let (is_true, _, equal) =
        resolve_equality(binder, is_true, binder.columns.column(id), location)?;
    bound.outputs = vec![Output { name: "?column?".to_owned(), id }];
    let kind =
        SubPlanKind::Quantified { left: vec![is_true], tests: vec![equal], all, hashable: false };
    Ok(make_subplan(&mut binder.columns, kind, bound, parameters, SqlType::new(oid::BOOL)))
}

/// Checks that a row of `width` fields can be compared with a subquery that has `columns` outputs.
pub(super) fn check_width(width: usize, columns: usize, location: u32) -> SqlResult<()> {
    let message = match width.cmp(&columns) {
        std::cmp::Ordering::Equal => return Ok(()),
        std::cmp::Ordering::Less => "subquery has too many columns",
        std::cmp::Ordering::Greater => "subquery has too few columns",
    };
    Err(error(sqlstate::SYNTAX_ERROR, message, location))
}

fn singular(clause: super::scope::Clause) -> &'static str {
    use super::scope::Clause;
    match clause {
        Clause::Check => "check constraint",
        Clause::Default => "DEFAULT expression",
        Clause::IndexExpression => "index expression",
        Clause::IndexPredicate => "index predicate",
        Clause::Generated => "column generation expression",
        Clause::Execute => "EXECUTE parameter",
        Clause::PartitionKey => "partition key expression",
        Clause::Transform => "transform expression",
        Clause::TriggerWhen => "trigger WHEN condition",
        other => other.name(),
    }
}
