//! Binds and evaluates standalone expressions, such as COPY defaults, COPY filters and EXECUTE
//! arguments. Also formats keys for error messages.

use std::fmt::Write as _;
use std::sync::Arc;

use catalog::{Catalog, Column, Generated, IndexKey, Relation, UserTypeKind};
use encoding::KeyColumn;
use executor::evaluate::{Scope, evaluate, is_true};
use functions::EvalContext;
use functions::context::{Formats, NoSession};
use functions::input_output::sendable;
use planner::CatalogView;
use planner::expression::Expr;
use protocol::key::PREFIX_BYTES;
use syntax::ast;
use types::{Datum, SqlResult, SqlType};

use crate::execution::environment::StatementEnvironment;

/// Binds the default of a column that the input omits. `None` means NULL.
pub fn default(
    relation: &Arc<Relation>,
    column: &Column,
    view: &dyn CatalogView,
) -> SqlResult<Option<Expr>> {
    let text = match (column.generated, &column.default, column.owned_sequence) {
        (Generated::Stored | Generated::Virtual, _, _) => return Ok(None),
        (Generated::No, Some(text), _) => text.clone(),
        (Generated::IdentityAlways | Generated::IdentityByDefault, _, Some(sequence)) => {
            format!("nextval({sequence}::oid::regclass)")
        }
        (Generated::No, None, _) => match view.catalog_snapshot().user_type(column.type_oid) {
            Some(user_type) => match &user_type.kind {
                UserTypeKind::Domain { default: Some(text), .. } => text.clone(),
                _ => return Ok(None),
            },
            None => return Ok(None),
        },
        _ => return Ok(None),
    };
    let target = SqlType::with_modifier(column.type_oid, column.modifier);
    planner::bind_expression_for_relation(relation, &text, Some(target), view).map(Some)
}

/// The condition of COPY … WHERE over the table's row.
pub fn condition(
    relation: &Arc<Relation>,
    condition: &ast::Expr,
    environment: &StatementEnvironment,
) -> SqlResult<Expr> {
    let target = Some(SqlType::new(types::oid::BOOL));
    let clause = planner::bind::scope::Clause::Where;
    planner::bind_syntax_for_relation(relation, condition, target, clause, environment)
}

/// The value of an expression over one row.
pub fn value(expr: &Expr, row: &[Datum], context: &dyn EvalContext) -> SqlResult<Datum> {
    evaluate(expr, row, &Scope::detached(context, &[], &[]))
}

/// Whether a condition holds for a row.
pub fn holds(expr: &Expr, row: &[Datum], context: &dyn EvalContext) -> SqlResult<bool> {
    is_true(expr, row, &Scope::detached(context, &[], &[]))
}

/// The `number`th argument of EXECUTE as a value of the parameter's type.
pub fn argument(
    argument: &ast::Expr,
    number: usize,
    ty: SqlType,
    environment: &Arc<StatementEnvironment>,
) -> SqlResult<Datum> {
    let bound = planner::bind_argument(argument, number, ty, &**environment)?;
    value(&bound, &[], &**environment)
}

/// The index that a stored key belongs to.
pub fn index_of_key<'r>(relation: &'r Relation, key: &[u8]) -> Option<&'r catalog::Index> {
    let number = u16::from_be_bytes(key.get(4..PREFIX_BYTES)?.try_into().ok()?);
    relation.indexes.iter().find(|index| {
        index.number == number || (index.primary && number == protocol::key::PRIMARY_INDEX)
    })
}

/// Formats a stored key as `(a, b)=(1, 2)`. `None` if it cannot be decoded into columns.
pub fn describe_key(
    catalog: &Catalog,
    relation: &Relation,
    key: &[u8],
    formats: &Formats,
) -> Option<String> {
    let index = index_of_key(relation, key).filter(|index| index.is_ordered())?;
    let mut names = Vec::new();
    let mut columns = Vec::new();
    for part in &index.columns {
        let IndexKey::Column(attribute) = part.key else { return None };
        let column = relation.column_by_number(attribute)?;
        names.push(column.name.clone());
        columns.push(KeyColumn {
            type_oid: functions::type_catalog::base_type(catalog, column.type_oid),
            descending: part.descending,
            nulls_first: part.nulls_first,
        });
    }
    // The primary key follows the values of an entry that is not unique.
    let mut rest = &key[PREFIX_BYTES..];
    let decode = |column| encoding::key::decode_column(&mut rest, column).ok();
    let values: Vec<Datum> = columns.iter().map(decode).collect::<Option<_>>()?;
    if index.primary && !rest.is_empty() {
        return None;
    }
    let mut shown = String::new();
    for (position, (value, column)) in values.iter().zip(&columns).enumerate() {
        if position > 0 {
            shown.push_str(", ");
        }
        match value {
            Datum::Null => shown.push_str("null"),
            Datum::Enum(position) => {
                let labels = catalog::user_values::enum_labels(catalog, column.type_oid)?;
                let (label, _) = labels.iter().find(|(_, at)| at == position)?;
                shown.push_str(label);
            }
            value => {
                let text = sendable(&NoSession::default(), column.type_oid, value).ok().flatten();
                let value = text.as_ref().unwrap_or(value);
                types::io::output(column.type_oid, value, formats, &mut shown);
            }
        }
    }
    let mut text = String::new();
    write!(text, "({})=({shown})", names.join(", ")).ok()?;
    Some(text)
}
