//! Internal functions that the binder and the optimizer add to plans. SQL cannot call them.

use std::borrow::Cow;

use functions::{EvalContext, FunctionBody, FunctionDef, FunctionKind, Volatility};
use types::datetime::{self, DAY_MICROSECONDS, SECOND_MICROSECONDS, Zone};
use types::network::Inet;
use types::{Datum, Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::expression::{Call, Expr};
use crate::families::Family;
use crate::walk::type_of;

/// Converts `ctid` values that a client sent to row keys. The arguments are the `tid` or `tid[]`
/// value, a flag that says whether each row must exist, and the ids of the tables to search. The
/// executor implements this function.
pub static RESOLVE_TID: FunctionDef = define("resolve_tid", FunctionBody::Catalog);
/// Returns the rows of a [`SubPlanKind::Rows`](crate::expression::SubPlanKind::Rows) query, given its
/// handle. The executor implements this function.
pub static READ_ROWS: FunctionDef = {
    let mut function = define("with_query", FunctionBody::CatalogSet);
    (function.kind, function.volatility) = (FunctionKind::SetReturning, Volatility::Volatile);
    function
};

pub fn reads_rows(call: &crate::plan::SetCall) -> bool {
    std::ptr::eq(&*call.function, &READ_ROWS)
}

/// A function that returns its argument. Wrapping an expression in it lets the expression appear in
/// FROM as a function call.
pub(crate) static IDENTITY: FunctionDef =
    define("value", FunctionBody::Scalar(|_, arguments| Ok(arguments[0].clone())));
/// Checks a function's record result against the column definition list in FROM. The first argument
/// is the record, which is returned if it matches. The other arguments describe the list: one NULL
/// of each column's type.
pub(crate) static CHECK_RECORD: FunctionDef =
    define("check_record", FunctionBody::TypedScalar(check_record));

/// The `xmin` of the rows that the current transaction writes.
pub(crate) static CURRENT_STAMP: FunctionDef = define(
    "current_stamp",
    FunctionBody::Scalar(|session, _| Ok(Datum::Oid(transaction_stamp(session)))),
);

/// Converts a date to `timestamp` in the way that comparison operators do. Unlike the cast, it does
/// not fail for a date outside the range of `timestamp`.
pub(crate) static AS_TIMESTAMP: FunctionDef =
    define("timestamp", FunctionBody::Scalar(as_timestamp));
/// Converts a date or `timestamp` to `timestamptz` in the way that comparison operators do. Unlike
/// the cast, it does not fail for a value that is out of range.
pub(crate) static AS_TIMESTAMPTZ: FunctionDef =
    define("timestamptz", FunctionBody::Scalar(as_timestamptz));

/// Converts a `timestamptz` to a bound for `timestamp` values. If the second argument is false, the
/// result is a lower bound on the values that are >= the `timestamptz`. If it is true, the result
/// is an upper bound on the values that are <= the `timestamptz`.
pub(crate) static TIMESTAMP_BOUND: FunctionDef = define(
    "timestamp_bound",
    FunctionBody::Scalar(|session, arguments| {
        Ok(local_bound(session, arguments).map_or(Datum::Null, Datum::Timestamp))
    }),
);
/// Like [`TIMESTAMP_BOUND`], but returns a lower or upper bound for `date` values. The first
/// argument is a `timestamp` or a `timestamptz`.
pub(crate) static DATE_BOUND: FunctionDef = define(
    "date_bound",
    FunctionBody::Scalar(|session, arguments| {
        let day = |local| match local {
            i64::MIN => i32::MIN,
            finite if finite < datetime::END_TIMESTAMP => {
                finite.div_euclid(DAY_MICROSECONDS) as i32
            }
            i64::MAX => i32::MAX,
            _ => (datetime::END_TIMESTAMP / DAY_MICROSECONDS) as i32,
        };
        Ok(local_bound(session, arguments).map(day).map_or(Datum::Null, Datum::Date))
    }),
);

/// The least `inet` value within a network.
pub(crate) static FIRST_ADDRESS: FunctionDef = define(
    "first_address",
    FunctionBody::Scalar(|_, arguments| Ok(map_address(&arguments[0], Inet::network))),
);
/// The greatest `inet` value within a network.
pub(crate) static LAST_ADDRESS: FunctionDef = define(
    "last_address",
    FunctionBody::Scalar(|_, arguments| {
        let last = |network: &Inet| Inet { bits: network.max_bits(), ..network.broadcast() };
        Ok(map_address(&arguments[0], last))
    }),
);

fn map_address(value: &Datum, map: impl Fn(&Inet) -> Inet) -> Datum {
    match value {
        Datum::Inet(address) => Datum::Inet(map(address).into()),
        _ => Datum::Null,
    }
}

/// A function that returns the greatest non-NULL element of an array, or NULL if there is none.
pub(crate) static ARRAY_MAX: FunctionDef = define(
    "array_max",
    FunctionBody::TypedScalar(|_, arguments, _, ty| Ok(extreme_element(&arguments[0], ty, true))),
);
/// Like [`ARRAY_MAX`], but returns the least element.
pub(crate) static ARRAY_MIN: FunctionDef = define(
    "array_min",
    FunctionBody::TypedScalar(|_, arguments, _, ty| Ok(extreme_element(&arguments[0], ty, false))),
);

/// Computes [`ARRAY_MAX`] or [`ARRAY_MIN`] for elements of type `ty`.
pub(crate) fn extreme_element(array: &Datum, ty: Oid, greatest: bool) -> Datum {
    let Datum::Array(array) = array else { return Datum::Null };
    let present = array.elements.iter().filter(|element| !element.is_null());
    let order = |left: &&Datum, right: &&Datum| Family::of(ty).compare(left, right);
    let found = if greatest { present.max_by(order) } else { present.min_by(order) };
    found.cloned().unwrap_or(Datum::Null)
}

/// The `xmin` value of the rows that the session's transaction writes. It is derived from the
/// transaction's start time and the backend's process id.
pub fn transaction_stamp(session: &dyn EvalContext) -> u32 {
    let identity =
        (i128::from(session.transaction_time()) << 32) ^ i128::from(session.backend_pid());
    stamp_of(&identity.to_le_bytes())
}

/// Hashes bytes to a value for the `xmin` system column. The result fits in `integer`, because
/// clients compare `xmin` with that type. It is never 0, 1 or 2, which PostgreSQL reserves as
/// special transaction ids.
pub fn stamp_of(bytes: &[u8]) -> u32 {
    ((types::tid::stable_hash(bytes) >> 33) as u32).max(3)
}

const fn define(name: &'static str, body: FunctionBody) -> FunctionDef {
    FunctionDef {
        oid: 0,
        name: Cow::Borrowed(name),
        arguments: Cow::Borrowed(&[oid::ANY]),
        argument_names: Vec::new(),
        defaults: Vec::new(),
        variadic: oid::ANY,
        result: oid::ANY,
        columns: Vec::new(),
        aggregate: None,
        kind: FunctionKind::Scalar,
        strict: false,
        volatility: Volatility::Stable,
        body,
    }
}

pub(crate) fn call(function: &'static FunctionDef, arguments: Vec<Expr>, ty: SqlType) -> Expr {
    let argument_types = arguments.iter().map(|argument| type_of(argument).oid).collect();
    Expr::Call(Box::new(Call {
        function: function.into(),
        arguments,
        argument_types,
        ty,
        location: 0,
    }))
}

fn as_timestamp(session: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    if arguments[0].is_null() {
        return Ok(Datum::Null);
    }
    functions::comparable_timestamp(&arguments[0], false, &Zone::of(session.formats()))
        .map(Datum::Timestamp)
}

fn as_timestamptz(session: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    if arguments[0].is_null() {
        return Ok(Datum::Null);
    }
    functions::comparable_timestamp(&arguments[0], true, &Zone::of(session.formats()))
        .map(Datum::TimestampTz)
}

/// Converts a `timestamptz` to a local time that can serve as a lower or upper bound for
/// `timestamp` values. Around a change of the time zone's UTC offset, the order of local times
/// differs from the order of their instants. So the conversion uses the smallest or the largest
/// offset of the surrounding days.
fn local_bound(session: &dyn EvalContext, arguments: &[Datum]) -> Option<i64> {
    let instant = match arguments[0] {
        Datum::TimestampTz(instant) if instant != i64::MIN && instant != i64::MAX => instant,
        Datum::TimestampTz(local) | Datum::Timestamp(local) => return Some(local),
        _ => return None,
    };
    let zone = Zone::of(session.formats());
    let offsets = (-2..=2).map(|days| zone.offset_at(instant + days * DAY_MICROSECONDS));
    let offset =
        if matches!(arguments[1], Datum::Bool(true)) { offsets.max() } else { offsets.min() };
    Some(instant.saturating_add(i64::from(offset?) * SECOND_MICROSECONDS))
}

fn check_record(
    _: &dyn EvalContext,
    arguments: &[Datum],
    types: &[Oid],
    _: Oid,
) -> SqlResult<Datum> {
    let Datum::Record(fields) = &arguments[0] else { return Ok(Datum::Null) };
    let actual = fields.iter().map(|field| match field.0 {
        oid::FIRST_RECORD_SHAPE.. => oid::RECORD,
        oid::UNKNOWN => oid::TEXT,
        other => other,
    });
    if actual.eq(types[1..].iter().copied()) {
        return Ok(arguments[0].clone());
    }
    Err(SqlError::new(
        sqlstate::DATATYPE_MISMATCH,
        "function return row and query-specified return row do not match",
    ))
}
