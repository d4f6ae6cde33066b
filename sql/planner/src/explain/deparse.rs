//! Prints expressions as EXPLAIN shows them.

use std::collections::HashMap;
use std::sync::OnceLock;

use functions::static_tables::BuildOnce;
use functions::type_catalog::{BuiltinTypes, name_of};
use functions::{context::NoSession, input_output, tables};
use types::{Datum, Oid, oid};

use crate::expression::{Expr, RowOperator, SortKey, SubPlanKind, Subscript, SubscriptBounds};

/// The name of the built-in operator that a function implements.
pub fn operator_name(function: Oid) -> Option<&'static str> {
    static NAMES: OnceLock<HashMap<Oid, &'static str>> = OnceLock::new();
    NAMES
        .get_or_build(|| {
            let mut names = HashMap::new();
            for operator in tables::all_operators() {
                names.entry(operator.function).or_insert(&*operator.name);
            }
            names
        })
        .get(&function)
        .copied()
}

fn literal(value: &Datum, ty: Oid) -> String {
    match value {
        Datum::Null => format!("NULL::{}", name_of(&BuiltinTypes, ty)),
        Datum::Bool(value) => value.to_string(),
        Datum::Int4(value) if *value >= 0 => value.to_string(),
        _ => {
            let text = input_output::output(&NoSession::default(), ty, value)
                .unwrap_or_else(|_| format!("{value:?}"));
            if ty == oid::NUMERIC && !text.starts_with('-') {
                return text;
            }
            format!("'{}'::{}", text.replace('\'', "''"), name_of(&BuiltinTypes, ty))
        }
    }
}

/// Whether the expression is a sort key that ends with its string.
fn has_string(expr: &Expr) -> bool {
    crate::sort_keys::parts(&functions::collations::KEY, expr).is_some_and(|key| key.1.has_string())
}

/// The text of a value that may be a sort key with a string. A constant one is shown as that string.
pub(super) fn sort_key(expr: &Expr, columns: &[String]) -> String {
    if let Expr::Constant { value: Datum::Bytea(key), .. } = expr
        && let Some(string) = encoding::key::string_in_sort_key(key)
    {
        return literal(&Datum::text(string), oid::TEXT);
    }
    expression(expr, columns)
}

/// The text of an expression. `columns` holds the text of each input column.
pub fn expression(expr: &Expr, columns: &[String]) -> String {
    limits::check();
    let show = |expr: &Expr| expression(expr, columns);
    let list = |exprs: &[Expr]| exprs.iter().map(show).collect::<Vec<_>>().join(", ");
    match expr {
        Expr::Constant { value, ty } => literal(value, ty.oid),
        Expr::Column { index, .. } => {
            columns.get(*index).cloned().unwrap_or_else(|| format!("column{}", index + 1))
        }
        Expr::Parameter { number, .. } => format!("${}", number + 1),
        Expr::ExecParameter { id, .. } => format!("$p{id}"),
        Expr::Call(call) => match (operator_name(call.function.oid), call.arguments.as_slice()) {
            (Some(name), [left, right]) => {
                let beside = |own: &Expr, other: &Expr| match has_string(other) {
                    true => sort_key(own, columns),
                    false => show(own),
                };
                format!("({} {name} {})", beside(left, right), beside(right, left))
            }
            (None, [value, _, _]) if call.function.name.starts_with("collation_key") => show(value),
            (Some(name), [only]) => format!("({name} {})", show(only)),
            _ if matches!(&*call.function.name, "current_user" | "session_user") => {
                call.function.name.to_uppercase()
            }
            _ => format!("{}({})", call.function.name, list(&call.arguments)),
        },
        Expr::And(terms) => {
            format!("({})", terms.iter().map(show).collect::<Vec<_>>().join(" AND "))
        }
        Expr::Or(terms) => {
            format!("({})", terms.iter().map(show).collect::<Vec<_>>().join(" OR "))
        }
        Expr::Not(operand) => format!("(NOT {})", show(operand)),
        Expr::IsNull { operand, negated } => {
            format!("({} IS {}NULL)", show(operand), if *negated { "NOT " } else { "" })
        }
        Expr::BooleanTest { operand, value, negated } => {
            let word = match value {
                Some(true) => "TRUE",
                Some(false) => "FALSE",
                None => "UNKNOWN",
            };
            format!("({} IS {}{word})", show(operand), if *negated { "NOT " } else { "" })
        }
        Expr::Distinct { left, right, negated, .. } => {
            let not = if *negated { "NOT " } else { "" };
            format!("({} IS {not}DISTINCT FROM {})", show(left), show(right))
        }
        Expr::Case { branches, otherwise, .. } => {
            let mut text = "CASE".to_owned();
            for (condition, result) in branches {
                text.push_str(&format!(" WHEN {} THEN {}", show(condition), show(result)));
            }
            if let Some(otherwise) = otherwise {
                text.push_str(&format!(" ELSE {}", show(otherwise)));
            }
            text.push_str(" END");
            text
        }
        Expr::Coalesce { arguments, .. } => format!("COALESCE({})", list(arguments)),
        Expr::NullIf { left, right, .. } => format!("NULLIF({}, {})", show(left), show(right)),
        Expr::Extreme { greatest, arguments, .. } => {
            format!("{}({})", if *greatest { "GREATEST" } else { "LEAST" }, list(arguments))
        }
        Expr::Cast(cast) => {
            format!("({})::{}", show(&cast.operand), name_of(&BuiltinTypes, cast.ty.oid))
        }
        Expr::InList { operand, list, negated, .. } => in_list(operand, list, *negated, columns),
        Expr::AnyAll { operand, array, function, all } => {
            let name = operator_name(function.oid).unwrap_or(&function.name);
            let word = if *all { "ALL" } else { "ANY" };
            format!("({} {name} {word} ({}))", show(operand), show(array))
        }
        Expr::Array { elements, .. } => format!("ARRAY[{}]", list(elements)),
        Expr::Row { fields, .. } => format!("ROW({})", list(fields)),
        Expr::Field { operand, index, .. } => format!("({}).f{}", show(operand), index + 1),
        Expr::Subscript(subscript) => subscripted(subscript, columns),
        Expr::RowCompare { operator, pairs } => row_comparison(*operator, pairs, columns),
        Expr::SubPlan(plan) => match &plan.kind {
            SubPlanKind::Exists => "EXISTS(SubPlan)".to_owned(),
            SubPlanKind::Scalar | SubPlanKind::Rows => "(SubPlan)".to_owned(),
            SubPlanKind::Array { .. } => "ARRAY(SubPlan)".to_owned(),
            SubPlanKind::Quantified { left, tests, all, hashable } => {
                let name = tests.first().and_then(|test| operator_name(test.oid)).unwrap_or("=");
                let word = if *all { "ALL" } else { "ANY" };
                let hashed = if *hashable
                    && (plan.parameters.is_empty() || plan.is_memoized && plan.is_same_for_rows())
                {
                    "hashed "
                } else {
                    ""
                };
                format!("({} {name} {word} ({hashed}SubPlan))", list(left))
            }
        },
        Expr::Let { value, body, slot } => show(body).replace(&format!("$p{slot}"), &show(value)),
        Expr::DomainCheck(check) => format!("({})::{}", show(&check.operand), check.name),
        Expr::Assign(assignment) => show(&assignment.value),
    }
}

/// An IN list in PostgreSQL's notation, as a comparison with an array.
fn in_list(operand: &Expr, items: &[Expr], negated: bool, columns: &[String]) -> String {
    let shown: Vec<String> = items
        .iter()
        .map(|item| match item {
            Expr::Constant { value, ty } => {
                input_output::output(&NoSession::default(), ty.oid, value).unwrap_or_default()
            }
            other => expression(other, columns),
        })
        .collect();
    let ty = items.first().map_or(0, |item| crate::walk::type_of(item).oid);
    let (operator, word) = if negated { ("<>", "ALL") } else { ("=", "ANY") };
    format!(
        "({} {operator} {word} ('{{{}}}'::{}[]))",
        expression(operand, columns),
        shown.join(","),
        name_of(&BuiltinTypes, ty)
    )
}

fn subscripted(subscript: &Subscript, columns: &[String]) -> String {
    let show = |expr: &Expr| expression(expr, columns);
    let mut text = show(&subscript.operand);
    for bound in &subscript.subscripts {
        let part = |bound: &Option<Expr>| bound.as_ref().map(show).unwrap_or_default();
        match bound {
            SubscriptBounds::Index(index) => text.push_str(&format!("[{}]", show(index))),
            SubscriptBounds::Slice { lower, upper } => {
                text.push_str(&format!("[{}:{}]", part(lower), part(upper)));
            }
        }
    }
    text
}

fn row_comparison(operator: RowOperator, pairs: &[(Expr, Expr)], columns: &[String]) -> String {
    let name = match operator {
        RowOperator::Equal => "=",
        RowOperator::NotEqual => "<>",
        RowOperator::Less => "<",
        RowOperator::LessOrEqual => "<=",
        RowOperator::Greater => ">",
        RowOperator::GreaterOrEqual => ">=",
    };
    let side = |pick: fn(&(Expr, Expr)) -> &Expr| {
        let show = |pair: &(Expr, Expr)| match has_string(&pair.0) {
            true => sort_key(pick(pair), columns),
            false => expression(pick(pair), columns),
        };
        pairs.iter().map(show).collect::<Vec<_>>().join(", ")
    };
    format!("(ROW({}) {name} ROW({}))", side(|pair| &pair.0), side(|pair| &pair.1))
}

/// The text of a list of sort keys.
pub fn sort_keys(keys: &[SortKey], columns: &[String]) -> String {
    keys.iter()
        .map(|key| {
            let mut text = expression(&key.expression, columns);
            if key.descending {
                text.push_str(" DESC");
            }
            if key.nulls_first != key.descending {
                text.push_str(if key.nulls_first { " NULLS FIRST" } else { " NULLS LAST" });
            }
            text
        })
        .collect::<Vec<_>>()
        .join(", ")
}
