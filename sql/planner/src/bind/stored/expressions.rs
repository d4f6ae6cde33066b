//! Builds the stored form of expressions.

use catalog::bound::tree::{Branch, Collation, Node, OwnRow, Subscript, Value};
use catalog::bound::{Reference, Usage};
use functions::type_catalog::{base_type, element_type, is_polymorphic};
use syntax::ast::{self, Expr, IndirectionStep};
use types::{Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::calls::{build_function, build_is_normalized, build_json, build_plain_call};
use super::casts::{add_cast, add_implicit_cast, assign_to, cast_to_composite, resolve_unknown};
use super::constants::{build_literal, constant};
use super::from::{build_item_column, read_column, read_range};
use super::notes::{Origin, Provider};
use super::operators::{
    build_between, build_distinct, build_in_list, build_like, build_null_if, build_operator_chain,
    build_quantified, build_subquery, resolve_operator,
};
use super::{Builder, Typed, unstorable};
use crate::bind::coerce::composite_fields;
use crate::bind::column_names::figure_name;

pub(super) fn boolean(node: Node) -> Typed {
    Typed { node, ty: SqlType::new(oid::BOOL) }
}

pub(super) fn negated_if(negated: bool, node: Node) -> Node {
    if negated { Node::Not(Box::new(node)) } else { node }
}

pub(super) fn build_expr(builder: &mut Builder<'_>, expr: &Expr) -> SqlResult<Typed> {
    limits::check();
    builder.properties.is_lax |= !matches!(
        expr,
        Expr::ColumnRef(_)
            | Expr::Parameter { .. }
            | Expr::Literal(_)
            | Expr::TypeCast(_)
            | Expr::Operator(_)
            | Expr::Function(_)
            | Expr::Like(_)
            | Expr::Not(_)
            | Expr::Indirection(_)
            | Expr::Collate(_)
    );
    let ty = builder.notes.of(expr).map_or(SqlType::new(0), |note| note.ty);
    let node = match expr {
        Expr::Literal(_) => return build_literal(builder, expr),
        Expr::TypeCast(cast) => {
            let to = builder.binder.resolve_type(&cast.type_name)?;
            return build_explicit_cast(builder, &cast.expr, to);
        }
        Expr::Operator(operator) => return build_operator_chain(builder, operator),
        Expr::Function(call) => return build_function(builder, call, ty),
        Expr::And(terms) => return Ok(boolean(Node::And(builder.each(terms, build_condition)?))),
        Expr::Or(terms) => return Ok(boolean(Node::Or(builder.each(terms, build_condition)?))),
        Expr::Not(operand) => {
            return Ok(boolean(negated_if(true, build_condition(builder, operand)?)));
        }
        Expr::ColumnRef(reference) => build_column_ref(builder, expr, reference, ty),
        Expr::Parameter { number, .. } => Ok(build_parameter(builder, *number as usize - 1)),
        Expr::Is(test) => build_test(builder, test),
        Expr::IsDistinct(test) => build_distinct(builder, test),
        Expr::InList(list) => build_in_list(builder, list),
        Expr::Between(between) => build_between(builder, between),
        Expr::Like(like) => build_like(builder, like),
        Expr::Quantified(quantified) => build_quantified(builder, quantified),
        Expr::Subquery(subquery) => build_subquery(builder, subquery),
        Expr::NullIf(pair) => build_null_if(builder, pair),
        Expr::Array { elements, .. } => build_array(builder, elements, SqlType::new(ty.oid)),
        Expr::Row { fields, .. } => build_row(builder, fields)
            .map(|row| Node::Row(row.into_iter().map(|one| one.node).collect())),
        Expr::Case(case) => build_case(builder, case, ty.oid),
        Expr::Coalesce { arguments, .. } => build_construct(builder, "COALESCE", arguments, ty.oid),
        Expr::MinMax { greatest: true, arguments, .. } => {
            build_construct(builder, "GREATEST", arguments, ty.oid)
        }
        Expr::MinMax { arguments, .. } => build_construct(builder, "LEAST", arguments, ty.oid),
        Expr::Grouping { arguments, .. } => {
            build_construct(builder, "GROUPING", arguments, oid::ANY)
        }
        Expr::SqlValue { .. } => {
            builder.properties.reads_session = true;
            Ok(Node::Keyword(expr.to_string().to_uppercase()))
        }
        Expr::Indirection(indirection) => build_indirection(builder, indirection),
        Expr::Collate(collate) => build_collate(builder, collate, ty),
        Expr::Json(json) if json.is_constructor() => build_json(builder, json, ty),
        Expr::Json(json) => return super::json_query::build_json_function(builder, json),
        Expr::MergeAction { .. } => return Ok(super::calls::merge_action()),
        Expr::Xml(_) | Expr::Default { .. } | Expr::CurrentOf { .. } => {
            Err(unstorable("this expression"))
        }
    };
    Ok(Typed { node: node?, ty })
}

/// Builds the stored form of an expression that is assigned to a value of type `ty`.
pub(super) fn build_expr_as(builder: &mut Builder<'_>, expr: &Expr, ty: Oid) -> SqlResult<Node> {
    let value = build_expr(builder, expr)?;
    assign_to(builder, value, SqlType::new(ty))
}

pub(super) fn build_optional(
    builder: &mut Builder<'_>,
    expr: Option<&Expr>,
    ty: Oid,
) -> SqlResult<Option<Node>> {
    expr.map(|expr| build_expr_as(builder, expr, ty)).transpose()
}

pub(super) fn build_condition(builder: &mut Builder<'_>, expr: &Expr) -> SqlResult<Node> {
    build_expr_as(builder, expr, oid::BOOL)
}

pub(super) fn build_resolved(builder: &mut Builder<'_>, expr: &Expr) -> SqlResult<Typed> {
    let value = build_expr(builder, expr)?;
    resolve_unknown(builder, value)
}

fn build_coerced(builder: &mut Builder<'_>, expr: &Expr, ty: Oid) -> SqlResult<Node> {
    let value = build_expr(builder, expr)?;
    add_implicit_cast(builder, value, ty)
}

/// Builds the stored form of one item of a select list or row constructor. The result is one value,
/// or all columns of `t.*` or `(x).*`.
pub(super) fn build_expanded(
    builder: &mut Builder<'_>,
    expr: &Expr,
) -> SqlResult<Vec<(String, Typed)>> {
    if let Expr::ColumnRef(reference) = expr
        && reference.star
    {
        let columns = builder.notes.star(reference.location).map(<[_]>::to_vec);
        return builder.each(
            columns.ok_or_else(|| unstorable("this use of *"))?,
            |builder, column| {
                let node = build_reference(builder, &column.origin, &column.name, column.ty)?;
                Ok((column.name, Typed { node, ty: column.ty }))
            },
        );
    }
    if let Expr::Indirection(indirection) = expr
        && let [IndirectionStep::Star { .. }] = indirection.steps.as_slice()
    {
        let fields = builder.notes.of(&indirection.base).map(|note| note.fields.clone());
        let base = build_expr(builder, &indirection.base)?;
        return builder.each(
            fields.ok_or_else(|| unstorable("this use of *"))?,
            |builder, (name, ty)| {
                let node = build_field_selection(builder, base.clone(), &name);
                Ok((name, Typed { node, ty }))
            },
        );
    }
    Ok(vec![(figure_name(expr).0, build_expr(builder, expr)?)])
}

pub(super) fn build_row(builder: &mut Builder<'_>, fields: &[Expr]) -> SqlResult<Vec<Typed>> {
    Ok(builder.each(fields, build_expanded)?.into_iter().flatten().map(|field| field.1).collect())
}

fn build_column_ref(
    builder: &mut Builder<'_>,
    expr: &Expr,
    reference: &ast::ColumnRef,
    ty: SqlType,
) -> SqlResult<Node> {
    let origin = builder.notes.of(expr).and_then(|note| note.origin.clone());
    let origin = origin.ok_or_else(|| unstorable(&format!("the reference {expr}")))?;
    let name = reference.fields.last().map_or("", String::as_str);
    if let Origin::Attribute(provider, row_type) = origin
        && let Some(function) = builder.notes.call(reference.location, name)
    {
        let ty = SqlType::new(if row_type == 0 { oid::RECORD } else { row_type });
        let node = build_reference(builder, &Origin::WholeRow(provider), "", ty)?;
        return Ok(build_plain_call(builder, &function, vec![Typed { node, ty }])?.node);
    }
    build_reference(builder, &origin, name, ty)
}

pub(super) fn build_reference(
    builder: &mut Builder<'_>,
    origin: &Origin,
    name: &str,
    ty: SqlType,
) -> SqlResult<Node> {
    Ok(match origin {
        Origin::Column(Provider::Item(item), position) => {
            build_item_column(builder, *item, *position)?
        }
        Origin::Attribute(Provider::Item(item), _) => {
            Node::SystemColumn { range: read_range(builder, *item)?, name: name.to_owned() }
        }
        Origin::WholeRow(Provider::Item(item)) => {
            let range = read_range(builder, *item)?;
            builder.ranges[range].reads_whole_row = true;
            Node::WholeRow { range, ty: ty.oid }
        }
        Origin::Column(Provider::Own(row), _) => build_own_column(builder, *row, Some(name)),
        Origin::Attribute(Provider::Own(row), _) => {
            check_system_column(builder, name, *row)?;
            build_own_column(builder, *row, Some(name))
        }
        Origin::WholeRow(Provider::Own(row)) => {
            builder.references.insert(Reference::WholeRow);
            build_own_column(builder, *row, None)
        }
        Origin::Row(columns) => Node::Row(builder.each(columns, |builder, column| {
            build_reference(builder, &column.origin, &column.name, column.ty)
        })?),
        Origin::Bare if matches!(builder.context.owner, catalog::bound::Owner::Routine(_)) => {
            return Err(unstorable("this reference"));
        }
        Origin::Bare => Node::BareColumn(name.to_owned()),
        Origin::Parameter(number) => build_parameter(builder, *number),
        Origin::ParameterField(number, ty) => {
            let node = build_parameter(builder, *number);
            build_field_selection(builder, Typed { node, ty: *ty }, name)
        }
        Origin::DomainValue => Node::Keyword("VALUE".to_owned()),
    })
}

fn build_own_column(builder: &mut Builder<'_>, row: OwnRow, name: Option<&str>) -> Node {
    builder.reads.push(None);
    if row == OwnRow::New {
        builder.properties.new_columns.push(name.map(str::to_owned));
    }
    Node::OwnColumn { row, field: name.map(|name| builder.read_field(0, name)) }
}

fn check_system_column(builder: &Builder<'_>, name: &str, row: OwnRow) -> SqlResult<()> {
    let (state, message) = match builder.context.usage {
        Usage::IndexKey | Usage::IndexPredicate => (
            sqlstate::FEATURE_NOT_SUPPORTED,
            "index creation on system columns is not supported".to_owned(),
        ),
        Usage::PartitionKey => (
            sqlstate::INVALID_OBJECT_DEFINITION,
            "partition key expressions cannot contain system column references".to_owned(),
        ),
        _ if name == "tableoid" || row != OwnRow::Table => return Ok(()),
        Usage::Check => (
            sqlstate::INVALID_COLUMN_REFERENCE,
            format!("system column \"{name}\" reference in check constraint is invalid"),
        ),
        Usage::Generated(_) => (
            sqlstate::INVALID_COLUMN_REFERENCE,
            format!("cannot use system column \"{name}\" in column generation expression"),
        ),
        _ => return Err(unstorable(&format!("system column \"{name}\""))),
    };
    Err(SqlError::new(state, message))
}

fn build_parameter(builder: &mut Builder<'_>, number: usize) -> Node {
    builder.properties.parameters.insert(number);
    Node::Parameter(number)
}

pub(super) fn build_field_selection(builder: &mut Builder<'_>, value: Typed, name: &str) -> Node {
    if let Node::WholeRow { range, .. } = value.node
        && let Some(position) =
            builder.ranges[range].columns.iter().position(|one| one.name == name)
    {
        return read_column(builder, range, position);
    }
    let composite = base_type(builder.context.catalog, value.ty.oid);
    let field = builder.read_field(if composite == 0 { oid::RECORD } else { composite }, name);
    Node::Field { operand: Box::new(value.node), field }
}

fn build_indirection(builder: &mut Builder<'_>, indirection: &ast::Indirection) -> SqlResult<Node> {
    let base = build_expr(builder, &indirection.base)?;
    let catalog = builder.context.catalog;
    let is_array = element_type(catalog, base_type(catalog, base.ty.oid)) != 0;
    let is_point = base_type(catalog, base.ty.oid) == oid::POINT;
    let index =
        if is_array || is_point || base.ty.oid == oid::NAME { oid::INT4 } else { oid::TEXT };
    let mut subscripts = Vec::new();
    for step in &indirection.steps {
        subscripts.push(match step {
            IndirectionStep::Star { .. } => return Ok(base.node),
            IndirectionStep::Field { name, .. } => {
                let note = builder.notes.of(&indirection.base);
                let is_field =
                    note.is_some_and(|note| note.fields.iter().any(|one| one.0 == *name));
                let location = crate::location_of(&indirection.base);
                return match builder.notes.call(location, name).filter(|_| !is_field) {
                    Some(function) => Ok(build_plain_call(builder, &function, vec![base])?.node),
                    None => Ok(build_field_selection(builder, base, name)),
                };
            }
            IndirectionStep::Index(at) => Subscript::Index(build_expr_as(builder, at, index)?),
            IndirectionStep::Slice { lower, upper } => Subscript::Slice(
                build_optional(builder, lower.as_ref(), index)?,
                build_optional(builder, upper.as_ref(), index)?,
            ),
        });
    }
    Ok(Node::Subscript { operand: Box::new(base.node), subscripts })
}

/// Builds an explicit cast. For an array or row constructor, the cast applies to its members.
fn build_explicit_cast(builder: &mut Builder<'_>, operand: &Expr, to: SqlType) -> SqlResult<Typed> {
    limits::check();
    let catalog = builder.context.catalog;
    let base = SqlType { oid: base_type(catalog, to.oid), ..to };
    let value = match operand {
        Expr::Array { elements, .. } if element_type(catalog, base.oid) != 0 => {
            Typed { node: build_array(builder, elements, base)?, ty: base }
        }
        Expr::Row { fields, .. }
            if composite_fields(builder.binder.catalog, base.oid).is_some() =>
        {
            let values = build_row(builder, fields)?;
            cast_to_composite(builder, values, base.oid)?
        }
        operand => build_expr(builder, operand)?,
    };
    if is_polymorphic(to.oid) && value.ty.oid != oid::UNKNOWN {
        return Ok(value);
    }
    add_cast(builder, value, to)
}

fn build_array(builder: &mut Builder<'_>, elements: &[Expr], ty: SqlType) -> SqlResult<Node> {
    let catalog = builder.context.catalog;
    let is_array = |ty: Oid| element_type(catalog, ty) != 0;
    let is_subarray = |ty: Oid| is_array(ty) && base_type(catalog, ty) == ty;
    let is_nested = elements.iter().any(|element| {
        matches!(element, Expr::Array { .. })
            || !is_array(element_type(catalog, ty.oid))
                && builder.notes.of(element).is_some_and(|note| is_subarray(note.ty.oid))
    });
    let member = if is_nested { ty } else { SqlType { oid: element_type(catalog, ty.oid), ..ty } };
    let elements = builder.each(elements, |builder, element| match member.oid {
        0 | oid::RECORD => Ok(build_expr(builder, element)?.node),
        _ => Ok(build_explicit_cast(builder, element, member)?.node),
    })?;
    if elements.is_empty() {
        builder.depends_on_type(ty.oid);
    }
    Ok(Node::Array { elements, ty: ty.into() })
}

fn build_construct(
    builder: &mut Builder<'_>,
    keyword: &str,
    arguments: &[Expr],
    ty: Oid,
) -> SqlResult<Node> {
    let arguments =
        builder.each(arguments, |builder, argument| build_coerced(builder, argument, ty))?;
    Ok(Node::Construct { keyword: keyword.to_owned(), arguments })
}

fn build_case(builder: &mut Builder<'_>, case: &ast::CaseExpr, ty: Oid) -> SqlResult<Node> {
    let operand =
        case.operand.as_ref().map(|operand| build_resolved(builder, operand)).transpose()?;
    let branches = builder.each(&case.branches, |builder, branch| {
        let (equality, condition) = match &operand {
            None => (None, build_condition(builder, &branch.condition)?),
            Some(operand) => {
                let value = build_expr(builder, &branch.condition)?;
                let found =
                    resolve_operator(builder, (&[], "="), Some(operand.ty.oid), value.ty.oid)?;
                (Some(found.callee), assign_to(builder, value, SqlType::new(found.right))?)
            }
        };
        Ok(Branch { equality, condition, result: build_coerced(builder, &branch.result, ty)? })
    })?;
    let otherwise = Box::new(match &case.otherwise {
        Some(otherwise) => build_coerced(builder, otherwise, ty)?,
        None => add_implicit_cast(builder, constant(SqlType::new(oid::UNKNOWN), Value::Null), ty)?,
    });
    Ok(Node::Case { operand: operand.map(|one| Box::new(one.node)), branches, otherwise })
}

fn build_test(builder: &mut Builder<'_>, test: &ast::IsExpr) -> SqlResult<Node> {
    let (words, ty) = match &test.test {
        ast::IsTest::Null => ("NULL".to_owned(), oid::ANY),
        ast::IsTest::True => ("TRUE".to_owned(), oid::BOOL),
        ast::IsTest::False => ("FALSE".to_owned(), oid::BOOL),
        ast::IsTest::Unknown => ("UNKNOWN".to_owned(), oid::BOOL),
        ast::IsTest::Document => return Err(unstorable("IS DOCUMENT")),
        ast::IsTest::Normalized(form) => {
            return Ok(negated_if(
                test.negated,
                build_is_normalized(builder, test, form.as_deref())?,
            ));
        }
        ast::IsTest::Json { kind, unique_keys } => {
            let kind = kind.iter().map(|kind| kind.to_uppercase()).find(|kind| kind != "VALUE");
            let kind = kind.map_or(String::new(), |kind| format!(" {kind}"));
            let unique = if *unique_keys { " WITH UNIQUE KEYS" } else { "" };
            let value = build_resolved(builder, &test.expr)?;
            let is_string =
                functions::type_catalog::category(builder.context.catalog, value.ty.oid) == 'S';
            let operand = Box::new(add_implicit_cast(
                builder,
                value,
                if is_string { oid::TEXT } else { oid::ANY },
            )?);
            let node = Node::Test { operand, test: format!("JSON{kind}{unique}") };
            return Ok(negated_if(test.negated, node));
        }
    };
    let operand = Box::new(build_expr_as(builder, &test.expr, ty)?);
    Ok(Node::Test { operand, test: if test.negated { format!("NOT {words}") } else { words } })
}

fn build_collate(
    builder: &mut Builder<'_>,
    collate: &ast::CollateExpr,
    ty: SqlType,
) -> SqlResult<Node> {
    let operand = Box::new(build_coerced(builder, &collate.expr, ty.oid)?);
    Ok(Node::Collate { operand, collation: build_collation(builder, &collate.collation) })
}

pub(super) fn build_collation(builder: &mut Builder<'_>, name: &ast::ObjectName) -> Collation {
    match builder.context.view.find_collation(name.schema(), name.name()) {
        Some(own @ types::oid::FIRST_USER_OID..) => {
            builder.references.insert(catalog::bound::Reference::Collation(own));
            Collation::User(own)
        }
        _ => Collation::Builtin(name.name().to_owned()),
    }
}
