//! TABLESAMPLE, bound as a filter on the scan that keeps each row with the given probability.
//!
//! BERNOULLI draws a random number for each row. SYSTEM does the same, because storage has no
//! blocks to sample. With REPEATABLE the number is a hash of the seed and the row, so the same seed
//! selects the same rows of an unchanged table. SYSTEM_ROWS keeps the first rows in a random order.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};

use functions::{EvalContext, FunctionBody, FunctionDef, FunctionKind, Volatility, tables};
use syntax::ast;
use types::{Datum, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::coerce::coerce;
use super::expressions::{bind_expr, location_of};
use super::scope::ScopeColumn;
use super::{Binder, error, unsupported};
use crate::expression::{Call, Expr, SortKey};
use crate::logical::{Limit, Logical};
use crate::{intrinsics, walk};

const RANDOM: types::Oid = 1_598;

static SAMPLE_RANDOM: FunctionDef =
    sampling("tablesample", &[oid::FLOAT4, oid::FLOAT8], sample_random);
static SAMPLE_REPEATABLE: FunctionDef =
    sampling("tablesample_repeatable", &[oid::FLOAT4, oid::FLOAT8, oid::ANY], sample_repeatable);

static SAMPLE_SIZE: FunctionDef = sampling("tablesample_size", &[oid::INT8], sample_size);

/// Defines a sampling function. It is not in the catalog, so SQL cannot call it.
const fn sampling(
    name: &'static str,
    arguments: &'static [types::Oid],
    body: functions::ScalarFn,
) -> FunctionDef {
    FunctionDef {
        oid: 0,
        name: Cow::Borrowed(name),
        arguments: Cow::Borrowed(arguments),
        argument_names: Vec::new(),
        defaults: Vec::new(),
        variadic: 0,
        result: oid::BOOL,
        columns: Vec::new(),
        aggregate: None,
        kind: FunctionKind::Scalar,
        strict: false,
        volatility: Volatility::Immutable,
        body: FunctionBody::Scalar(body),
    }
}

fn invalid_argument(message: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_TABLESAMPLE_ARGUMENT, message)
}

/// Converts the percentage to a fraction from 0 to 1.
fn fraction(percentage: &Datum) -> SqlResult<f64> {
    match percentage {
        Datum::Float4(percentage) if (0.0..=100.0).contains(percentage) => {
            Ok(f64::from(*percentage) / 100.0)
        }
        Datum::Null => Err(invalid_argument("TABLESAMPLE parameter cannot be null")),
        _ => Err(invalid_argument("sample percentage must be between 0 and 100")),
    }
}

fn sample_random(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let fraction = fraction(&arguments[0])?;
    Ok(Datum::Bool(matches!(arguments[1], Datum::Float8(draw) if draw < fraction)))
}

fn sample_repeatable(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let fraction = fraction(&arguments[0])?;
    let Datum::Float8(seed) = arguments[1] else {
        return Err(SqlError::new(
            sqlstate::INVALID_TABLESAMPLE_REPEAT,
            "TABLESAMPLE REPEATABLE parameter cannot be null",
        ));
    };
    Ok(Datum::Bool(repeatable_draw(seed, &arguments[2..]) < fraction))
}

fn sample_size(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    match arguments[0] {
        Datum::Int8(rows @ 0..) => Ok(Datum::Int8(rows)),
        Datum::Null => Err(invalid_argument("TABLESAMPLE parameter cannot be null")),
        _ => Err(invalid_argument("sample size must not be negative")),
    }
}

/// A pseudo-random number from 0 to 1 that depends only on the seed and the row.
pub fn repeatable_draw(seed: f64, row: &[Datum]) -> f64 {
    let mut hasher = DefaultHasher::new();
    seed.to_bits().hash(&mut hasher);
    for value in row {
        types::compare::hash(value, &mut hasher);
    }
    // An `f64` holds the upper 53 bits exactly.
    (hasher.finish() >> 11) as f64 / (1_u64 << 53) as f64
}

/// Restricts a scan to the sampled rows.
pub(super) fn apply_sample(
    binder: &mut Binder<'_>,
    input: Logical,
    sample: &ast::TableSample,
    columns: &[ScopeColumn],
) -> SqlResult<Logical> {
    let method = sample.method.name();
    let counts_rows = method == "system_rows"
        && binder.catalog.types().is_installed(functions::extensions::SYSTEM_ROWS);
    if !matches!(method, "bernoulli" | "system") && !counts_rows {
        return Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!("tablesample method {method} does not exist"),
            sample.method.location,
        ));
    }
    let [amount] = sample.arguments.as_slice() else {
        return Err(error(
            sqlstate::INVALID_TABLESAMPLE_ARGUMENT,
            format!(
                "tablesample method {method} requires 1 argument, not {}",
                sample.arguments.len()
            ),
            sample.method.location,
        ));
    };
    if counts_rows {
        return sample_rows(binder, input, sample, amount);
    }
    let percentage = bind_sample_argument(binder, amount, oid::FLOAT4)?;
    let (function, draw, rest) = match &sample.repeatable {
        Some(seed) => {
            let rest = columns.iter().map(|column| column.expr.clone()).collect();
            (&SAMPLE_REPEATABLE, bind_sample_argument(binder, seed, oid::FLOAT8)?, rest)
        }
        None => (&SAMPLE_RANDOM, random(), Vec::new()),
    };
    let mut arguments = vec![percentage, draw];
    arguments.extend::<Vec<Expr>>(rest);
    let is_kept = Expr::Call(Box::new(Call {
        function: function.into(),
        argument_types: arguments.iter().map(|one| walk::type_of(one).oid).collect(),
        arguments,
        ty: SqlType::new(oid::BOOL),
        location: sample.location,
    }));
    Ok(input.filtered(vec![is_kept]))
}

fn sample_rows(
    binder: &mut Binder<'_>,
    input: Logical,
    sample: &ast::TableSample,
    rows: &ast::Expr,
) -> SqlResult<Logical> {
    if sample.repeatable.is_some() {
        let message = "tablesample method system_rows does not support REPEATABLE";
        return Err(unsupported(message, sample.method.location));
    }
    let rows = bind_sample_argument(binder, rows, oid::INT8)?;
    let limit = Some(intrinsics::call(&SAMPLE_SIZE, vec![rows], SqlType::new(oid::INT8)));
    let draw = binder.columns.add("random", SqlType::new(oid::FLOAT8));
    let key =
        SortKey { expression: binder.columns.column(draw), descending: false, nulls_first: false };
    let input = Box::new(input.projected(vec![(draw, random())]));
    let input = Logical::Sort { input, keys: vec![key] };
    Ok(Logical::Limit(Box::new(Limit { input, limit, offset: None, with_ties: None })))
}

fn bind_sample_argument(
    binder: &mut Binder<'_>,
    argument: &ast::Expr,
    target: types::Oid,
) -> SqlResult<Expr> {
    let location = location_of(argument);
    let bound = bind_expr(binder, argument)?;
    if !walk::all_columns(&bound, &|_| false) {
        return Err(unsupported("TABLESAMPLE arguments cannot refer to columns", location));
    }
    coerce(binder, bound, target, location)
}

fn random() -> Expr {
    let function = tables::function(RANDOM).expect("random() is built in");
    Expr::Call(Box::new(Call {
        function: function.into(),
        arguments: Vec::new(),
        argument_types: Vec::new(),
        ty: SqlType::new(oid::FLOAT8),
        location: 0,
    }))
}
