//! Builds the stored form of operators, and of the constructs that are defined by operators:
//! BETWEEN, IN, LIKE and row comparisons.

use catalog::PG_CATALOG;
use catalog::bound::Reference;
use catalog::bound::tree::{Callee, Comparison, Node, SubqueryKind, Type, Value};
use functions::type_catalog::{array_type, base_type, category, element_type};
use syntax::ast::{self, Expr};
use types::{Oid, SqlResult, SqlType, oid};

use super::calls::build_plain_call;
use super::casts::{add_implicit_cast, has_mutable_text};
use super::expressions::{boolean, build_expr, build_row, negated_if};
use super::queries::build_query;
use super::{Builder, Input, Typed, has_stored_results, unstorable};
use crate::bind::operators::lookup_operator;
use crate::bind::qualified_name::QualifiedName;

/// The longest IN list whose comparisons are stored as nested pairs, `((a OR b) OR c)`, which is
/// how PostgreSQL prints them. A longer list is stored flat.
const NESTED_TERMS: usize = 32;

/// The qualifiers and the name of an operator.
type Name<'n> = (&'n [String], &'n str);

pub(super) struct Resolved {
    pub callee: Callee,
    left: Oid,
    pub right: Oid,
    result: SqlType,
}

fn builtin(name: &str, extension: Option<&str>) -> Callee {
    let extension = extension.map(str::to_owned);
    Callee::Builtin { name: name.to_owned(), schema: PG_CATALOG, extension }
}

fn connect(all: bool, mut terms: Vec<Node>) -> Node {
    match (terms.len(), all) {
        (1, _) => terms.remove(0),
        (_, true) => Node::And(terms),
        (_, false) => Node::Or(terms),
    }
}

pub(super) fn resolve_operator(
    builder: &mut Builder<'_>,
    (schema, name): Name<'_>,
    left: Option<Oid>,
    right: Oid,
) -> SqlResult<Resolved> {
    let catalog = builder.context.catalog;
    let is_row = |ty| matches!(ty, 0 | oid::RECORD) || category(catalog, ty) == 'C';
    let written = QualifiedName::of_operator(schema, name);
    let (found, function) = match lookup_operator(&mut builder.binder, written, left, right, 0) {
        // No operator matches, but an operand is a row. Accept it as a boolean comparison, because
        // the binder compares rows field by field.
        Err(_) if left.is_some_and(is_row) || is_row(right) => {
            let result = SqlType::new(oid::BOOL);
            return Ok(Resolved { callee: builtin(name, None), left: 0, right: 0, result });
        }
        found => found?,
    };
    // These functions concatenate text with a value of another type, which they cast to text. Their
    // result depends on session settings only if that cast's result does.
    if matches!(&*function.name, "textanycat" | "anytextcat") {
        let operands = [found.left, found.right];
        builder.properties.reads_session |=
            operands.iter().any(|ty| has_mutable_text(catalog, *ty));
    } else {
        builder.properties.functions.push(function);
    }
    let operator = found.definition.oid;
    builder.depends_on_extension(functions::extensions::of_operator(operator));
    let callee = if catalog.operator(operator).is_some() {
        builder.references.insert(Reference::Operator(operator));
        Callee::Operator(operator)
    } else {
        builtin(&found.definition.name, functions::extensions::of_operator(operator))
    };
    Ok(Resolved { callee, left: found.left, right: found.right, result: found.result })
}

fn build_operator(
    builder: &mut Builder<'_>,
    name: Name<'_>,
    left: Option<Typed>,
    right: Typed,
) -> SqlResult<Typed> {
    let mut found =
        resolve_operator(builder, name, left.as_ref().map(|left| left.ty.oid), right.ty.oid)?;
    // A literal that is compared with a composite value takes that value's type.
    if let Some(left) = left.as_ref().filter(|_| found.left == oid::RECORD) {
        match (left.ty.oid, right.ty.oid) {
            (oid::UNKNOWN, other) => found.left = other,
            (other, oid::UNKNOWN) => found.right = other,
            (_, _) => {}
        }
    }
    // The stored cast tells this expression from an older one, which omits a host's netmask.
    let is_address = |ty| base_type(builder.context.catalog, ty) == oid::INET;
    if name.1 == "||"
        && builder.context.input == Input::Statement
        && has_stored_results(builder.context.usage)
        && matches!(found.callee, Callee::Builtin { .. })
        && found.result.oid == oid::TEXT
        && left.iter().chain([&right]).any(|operand| is_address(operand.ty.oid))
    {
        (found.left, found.right) = (oid::TEXT, oid::TEXT);
    }
    let left =
        left.map(|left| add_implicit_cast(builder, left, found.left)).transpose()?.map(Box::new);
    let right = Box::new(add_implicit_cast(builder, right, found.right)?);
    Ok(Typed { node: Node::Operator { operator: found.callee, left, right }, ty: found.result })
}

fn build_comparison(
    builder: &mut Builder<'_>,
    name: Name<'_>,
    left: Typed,
    right: Typed,
) -> SqlResult<Box<Comparison>> {
    let found = resolve_operator(builder, name, Some(left.ty.oid), right.ty.oid)?;
    let (left, right) = (
        add_implicit_cast(builder, left, found.left)?,
        add_implicit_cast(builder, right, found.right)?,
    );
    Ok(Box::new(Comparison { operator: found.callee, left, right }))
}

pub(super) fn build_operator_chain(
    builder: &mut Builder<'_>,
    mut operator: &ast::OperatorExpr,
) -> SqlResult<Typed> {
    let mut above = Vec::new();
    while let Some(Expr::Operator(left)) = &operator.left {
        above.push(operator);
        operator = left;
    }
    let name = (operator.schema.as_slice(), operator.name.as_str());
    let mut value = match &operator.left {
        Some(left) => build_binary(builder, name, left, &operator.right)?,
        None => build_expr(builder, &operator.right)
            .and_then(|right| build_operator(builder, name, None, right))?,
    };
    for operator in above.into_iter().rev() {
        let right = build_expr(builder, &operator.right)?;
        value = build_operator(builder, (&operator.schema, &operator.name), Some(value), right)?;
    }
    Ok(value)
}

/// Pairs up the fields of two row constructors. Returns `None` for other operands.
fn build_field_pairs(
    builder: &mut Builder<'_>,
    left: &Expr,
    right: &Expr,
) -> SqlResult<Option<Vec<(Typed, Typed)>>> {
    let (Expr::Row { fields: left, .. }, Expr::Row { fields: right, .. }) = (left, right) else {
        return Ok(None);
    };
    let pairs: Vec<_> =
        build_row(builder, left)?.into_iter().zip(build_row(builder, right)?).collect();
    Ok((!pairs.is_empty()).then_some(pairs))
}

fn build_binary(
    builder: &mut Builder<'_>,
    name: Name<'_>,
    left: &Expr,
    right: &Expr,
) -> SqlResult<Typed> {
    let is_equality = matches!(name.1, "=" | "<>" | "!=");
    let compares = is_equality || matches!(name.1.trim_matches('~'), "<" | "<=" | ">" | ">=");
    let Some(pairs) = (if compares { build_field_pairs(builder, left, right)? } else { None })
    else {
        let (left, right) = (build_expr(builder, left)?, build_expr(builder, right)?);
        return build_operator(builder, name, Some(left), right);
    };
    if is_equality || pairs.len() == 1 {
        let terms = builder.each(pairs, |builder, (left, right)| {
            Ok(build_operator(builder, name, Some(left), right)?.node)
        })?;
        return Ok(boolean(connect(name.1 == "=", terms)));
    }
    let pairs = builder
        .each(pairs, |builder, (left, right)| build_comparison(builder, name, left, right))?;
    let operator = pairs[0].operator.clone();
    let (left, right) = pairs.into_iter().map(|pair| (pair.left, pair.right)).unzip();
    let rows = Comparison { operator, left: Node::Row(left), right: Node::Row(right) };
    Ok(boolean(Node::RowComparison(Box::new(rows))))
}

pub(super) fn build_distinct(
    builder: &mut Builder<'_>,
    test: &ast::IsDistinctExpr,
) -> SqlResult<Node> {
    let pairs = match build_field_pairs(builder, &test.left, &test.right)? {
        Some(pairs) => pairs,
        None => vec![(build_expr(builder, &test.left)?, build_expr(builder, &test.right)?)],
    };
    if let [(left, right)] = pairs.as_slice()
        && !matches!(test.left, Expr::Row { .. })
    {
        for (value, other) in [(left, right), (right, left)] {
            // `IS [NOT] DISTINCT FROM NULL` becomes a null test, unless the other operand is a row.
            // IS NULL on a row would test the row's fields instead of the row itself.
            if matches!(other.node, Node::Constant { value: Value::Null, .. })
                && other.ty.oid == oid::UNKNOWN
                && !matches!(category(builder.context.catalog, value.ty.oid), 'C' | 'P')
            {
                let test = if test.negated { "NULL" } else { "NOT NULL" }.to_owned();
                return Ok(Node::Test { operand: Box::new(value.node.clone()), test });
            }
        }
    }
    let terms = builder.each(pairs, |builder, (left, right)| {
        build_comparison(builder, (&[], "="), left, right).map(Node::Distinct)
    })?;
    Ok(negated_if(test.negated, nest(false, terms)))
}

pub(super) fn build_null_if(builder: &mut Builder<'_>, pair: &ast::NullIfExpr) -> SqlResult<Node> {
    let (left, right) = (build_expr(builder, &pair.left)?, build_expr(builder, &pair.right)?);
    build_comparison(builder, (&[], "="), left, right).map(Node::NullIf)
}

pub(super) fn build_between(
    builder: &mut Builder<'_>,
    between: &ast::BetweenExpr,
) -> SqlResult<Node> {
    let names = if between.negated { ["<", ">"] } else { [">=", "<="] };
    let orders = [[&between.low, &between.high], [&between.high, &between.low]];
    let ranges = builder.each(&orders[..=usize::from(between.symmetric)], |builder, bounds| {
        let tests = builder.each(names.into_iter().zip(bounds), |builder, (name, bound)| {
            Ok(build_binary(builder, (&[], name), &between.expr, bound)?.node)
        })?;
        Ok(connect(!between.negated, tests))
    })?;
    Ok(connect(between.negated, ranges))
}

pub(super) fn build_like(builder: &mut Builder<'_>, like: &ast::LikeExpr) -> SqlResult<Node> {
    let (name, escape) = match like.kind {
        ast::LikeKind::Like => ("~~", "like_escape"),
        ast::LikeKind::ILike => ("~~*", "like_escape"),
        ast::LikeKind::SimilarTo => ("~", "similar_to_escape"),
    };
    let (text, mut pattern) =
        (build_expr(builder, &like.expr)?, build_expr(builder, &like.pattern)?);
    if like.escape.is_some() || like.kind == ast::LikeKind::SimilarTo {
        let function =
            builder.notes.call(like.location, escape).ok_or_else(|| unstorable("ESCAPE"))?;
        let mut arguments = vec![pattern];
        arguments.extend(builder.each(&like.escape, build_expr)?);
        pattern = build_plain_call(builder, &function, arguments)?;
    }
    let name = format!("{}{name}", if like.negated { "!" } else { "" });
    Ok(build_operator(builder, (&[], &name), Some(text), pattern)?.node)
}

pub(super) fn build_quantified(
    builder: &mut Builder<'_>,
    test: &ast::QuantifiedExpr,
) -> SqlResult<Node> {
    let (left, array) = (build_expr(builder, &test.left)?, build_expr(builder, &test.array)?);
    let comparison = compare_with_elements(builder, (&test.schema, &test.operator), left, array)?;
    Ok(Node::Quantified {
        comparison,
        all: test.quantifier == ast::Quantifier::All,
        is_list: false,
    })
}

fn compare_with_elements(
    builder: &mut Builder<'_>,
    name: Name<'_>,
    left: Typed,
    array: Typed,
) -> SqlResult<Box<Comparison>> {
    let catalog = builder.context.catalog;
    let element = match array.ty.oid {
        oid::UNKNOWN => oid::UNKNOWN,
        array => element_type(catalog, base_type(catalog, array)),
    };
    let found = resolve_operator(builder, name, Some(left.ty.oid), element)?;
    let left = add_implicit_cast(builder, left, found.left)?;
    let ty = Type::new(array.ty.oid);
    let right = match add_implicit_cast(builder, array, array_type(catalog, found.right))? {
        // Cast the subquery explicitly. Otherwise the deparsed SQL would read `op ANY (SELECT …)`,
        // which compares with the subquery's rows instead of the elements of its array result.
        query @ Node::Subquery { kind: SubqueryKind::Scalar, .. } => {
            Node::Cast { operand: Box::new(query), ty, by_function: false, implicit: false }
        }
        array => array,
    };
    Ok(Box::new(Comparison { operator: found.callee, left, right }))
}

/// Builds the stored form of an IN list. The items that read no column are combined into one array
/// if they have a common type. The other items are compared one by one.
pub(super) fn build_in_list(builder: &mut Builder<'_>, list: &ast::InListExpr) -> SqlResult<Node> {
    let name: Name<'_> = (&[], if list.negated { "<>" } else { "=" });
    if let Expr::Row { .. } = list.expr {
        let terms = builder.each(&list.list, |builder, row| {
            Ok(build_binary(builder, name, &list.expr, row)?.node)
        });
        return Ok(nest(list.negated, terms?));
    }
    let catalog = builder.context.catalog;
    let left = build_expr(builder, &list.expr)?;
    let mut members = builder.each(&list.list, |builder, member| {
        let reads = builder.reads.len();
        Ok((build_expr(builder, member)?, builder.reads.len() == reads))
    })?;
    let mut types = vec![left.ty.oid];
    types.extend(members.iter().filter(|member| member.1).map(|member| member.0.ty.oid));
    let common = functions::common_type(catalog, &types, "IN").unwrap_or(oid::RECORD);
    let array = array_type(catalog, common);
    let mut terms = Vec::new();
    if types.len() > 2 && common != oid::RECORD && array != 0 {
        let constants = members.extract_if(.., |member| member.1);
        let elements = builder
            .each(constants, |builder, member| add_implicit_cast(builder, member.0, common))?;
        let node = Node::Array { elements, ty: Type::new(array) };
        let comparison = compare_with_elements(
            builder,
            name,
            left.clone(),
            Typed { node, ty: SqlType::new(array) },
        )?;
        terms.push(Node::Quantified { comparison, all: list.negated, is_list: true });
    }
    for (member, _) in members {
        terms.push(build_operator(builder, name, Some(left.clone()), member)?.node);
    }
    Ok(nest(list.negated, terms))
}

pub(super) fn build_subquery(
    builder: &mut Builder<'_>,
    subquery: &ast::SubqueryExpr,
) -> SqlResult<Node> {
    builder.properties.has_subqueries = true;
    let (query, columns) = build_query(builder, &subquery.query)?;
    let kind = match &subquery.kind {
        ast::SubqueryKind::Exists => SubqueryKind::Exists,
        ast::SubqueryKind::Scalar => SubqueryKind::Scalar,
        ast::SubqueryKind::Array => SubqueryKind::Array,
        ast::SubqueryKind::In { expr, .. } => {
            compare_with_rows(builder, (&[], "="), expr, &columns, false)?
        }
        ast::SubqueryKind::Quantified { left, schema, operator, quantifier } => compare_with_rows(
            builder,
            (schema, operator),
            left,
            &columns,
            *quantifier == ast::Quantifier::All,
        )?,
    };
    let negated = matches!(subquery.kind, ast::SubqueryKind::In { negated: true, .. });
    Ok(negated_if(negated, Node::Subquery { kind, query: Box::new(query) }))
}

fn compare_with_rows(
    builder: &mut Builder<'_>,
    name: Name<'_>,
    left: &Expr,
    columns: &[(String, Oid)],
    all: bool,
) -> SqlResult<SubqueryKind> {
    let values = match left {
        Expr::Row { fields, .. } => build_row(builder, fields)?,
        single => vec![build_expr(builder, single)?],
    };
    let mut operator = None;
    let left = builder.each(values.into_iter().zip(columns), |builder, (value, column)| {
        let found = resolve_operator(builder, name, Some(value.ty.oid), column.1)?;
        operator.get_or_insert(found.callee);
        add_implicit_cast(builder, value, found.left)
    })?;
    let operator = operator.ok_or_else(|| unstorable("comparing empty rows"))?;
    Ok(SubqueryKind::Quantified { left, operator, all })
}

fn nest(all: bool, mut terms: Vec<Node>) -> Node {
    if (3..=NESTED_TERMS).contains(&terms.len()) {
        let last = terms.split_off(terms.len() - 1);
        terms = std::iter::once(nest(all, terms)).chain(last).collect();
    }
    connect(all, terms)
}
