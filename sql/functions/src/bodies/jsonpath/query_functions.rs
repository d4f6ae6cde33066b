//! Evaluates `JSON_EXISTS`, `JSON_VALUE` and `JSON_QUERY`, and the columns of `JSON_TABLE`.
//!
//! They are syntax, not entries of `pg_proc`. The binder turns each into a call of [`function`], with
//! these arguments: the document, the path, the values for ON EMPTY and ON ERROR, the [`Clauses`],
//! and then a name and a value for each variable.

use std::borrow::Cow;
use std::sync::Arc;

use types::json::{Builder, Jsonb};
use types::jsonpath::JsonPath;
use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use super::PATHS;
use super::datetime_item::DatetimeItem;
use super::evaluate::{Evaluation, is_suppressed};
use super::item::Item;
use crate::bodies::arguments::{int4, integer, jsonb, text, wrong_kind};
use crate::bodies::json_records::{checked, from_jsonb};
use crate::context::{EvalContext, TypeLayout};
use crate::definition::{FunctionBody, FunctionDef, FunctionKind, Volatility};
use crate::input_output::{input, output};

const ON_EMPTY: usize = 2;
const ON_ERROR: usize = 3;
const CLAUSES: usize = 4;
const VARIABLES: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Exists,
    Value,
    Query,
    /// JSON_QUERY WITH CONDITIONAL WRAPPER.
    WrapSeveral,
    /// JSON_QUERY WITH UNCONDITIONAL WRAPPER.
    WrapAll,
}

/// What happens ON EMPTY or ON ERROR.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reaction {
    Fail,
    /// The function returns the value that it was given for this event.
    Substitute,
    /// The caller evaluates a DEFAULT expression. If either reaction is `Defer`, the function returns
    /// a record of the event ([`EMPTY`], [`ERROR`] or NULL) and the value.
    Defer,
}

pub const EMPTY: bool = true;
pub const ERROR: bool = false;

#[derive(Clone, Copy)]
pub struct Clauses<'a> {
    pub operation: Operation,
    pub omits_quotes: bool,
    pub on_empty: Reaction,
    pub on_error: Reaction,
    pub type_oid: Oid,
    pub modifier: i32,
    /// The name of the column of JSON_TABLE, if this is one.
    pub column: Option<&'a str>,
}

impl<'a> Clauses<'a> {
    /// The clauses as arguments, with their types.
    pub fn to_arguments(self) -> [(Datum, Oid); VARIABLES - CLAUSES] {
        let digits = self.operation as i32 * 1_000
            + i32::from(self.omits_quotes) * 100
            + self.on_empty as i32 * 10
            + self.on_error as i32;
        [
            (Datum::Int4(digits), oid::INT4),
            (Datum::Oid(self.type_oid), oid::OID),
            (Datum::Int4(self.modifier), oid::INT4),
            (self.column.map_or(Datum::Null, Datum::text), oid::TEXT),
        ]
    }

    fn of(arguments: &'a [Datum]) -> SqlResult<Clauses<'a>> {
        use Operation::{Exists, Query, Value, WrapAll, WrapSeveral};
        const REACTIONS: [Reaction; 3] = [Reaction::Fail, Reaction::Substitute, Reaction::Defer];
        let digits = int4(arguments, 0)? as usize;
        Ok(Clauses {
            operation: [Exists, Value, Query, WrapSeveral, WrapAll][digits / 1_000],
            omits_quotes: digits / 100 % 10 == 1,
            on_empty: REACTIONS[digits / 10 % 10],
            on_error: REACTIONS[digits % 10],
            type_oid: integer(&arguments[1])? as Oid,
            modifier: int4(arguments, 2)?,
            column: if let Datum::Text(name) = &arguments[3] { Some(name) } else { None },
        })
    }

    pub fn defers(&self) -> bool {
        [self.on_empty, self.on_error].contains(&Reaction::Defer)
    }
}

/// Defines a function that only the binder can call.
pub(crate) const fn internal(
    name: &'static str,
    volatility: Volatility,
    body: FunctionBody,
) -> FunctionDef {
    let is_set = matches!(body, FunctionBody::Set(_));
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
        kind: if is_set { FunctionKind::SetReturning } else { FunctionKind::Scalar },
        strict: false,
        volatility,
        body,
    }
}

pub fn function(is_immutable: bool) -> &'static FunctionDef {
    const BODY: FunctionBody = FunctionBody::TypedScalar(evaluate);
    static IMMUTABLE: FunctionDef = internal("json_query", Volatility::Immutable, BODY);
    static STABLE: FunctionDef = internal("json_query", Volatility::Stable, BODY);
    if is_immutable { &IMMUTABLE } else { &STABLE }
}

/// `JSON(text WITH UNIQUE KEYS)`, after the cast to `json`.
pub static UNIQUE_KEYS: FunctionDef =
    internal("json_with_unique_keys", Volatility::Immutable, FunctionBody::Scalar(unique_keys));

fn unique_keys(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    match &arguments[0] {
        Datum::Text(text) if !crate::bodies::json_standard::has_unique_keys(text, 0)? => {
            let message = "duplicate JSON object key value";
            Err(SqlError::new(sqlstate::DUPLICATE_JSON_OBJECT_KEY_VALUE, message))
        }
        document => Ok(document.clone()),
    }
}

/// The variables in a list of names and values.
pub(super) fn variables(pairs: &[Datum]) -> SqlResult<Vec<(&str, Item<'_>)>> {
    let mut variables = Vec::with_capacity(pairs.len() / 2);
    for pair in pairs.as_chunks::<2>().0 {
        let item = match &pair[1] {
            Datum::Null => Item::Null,
            Datum::Bool(value) => Item::Bool(*value),
            Datum::Numeric(value) => Item::Number(value.clone()),
            Datum::Text(value) => Item::String(Cow::Borrowed(&**value)),
            Datum::Jsonb(value) => Item::of(value.view()),
            Datum::Date(day) => Item::Datetime(DatetimeItem::Date(*day)),
            Datum::Time(at) => Item::Datetime(DatetimeItem::Time(*at)),
            Datum::TimeTz(at, west) => Item::Datetime(DatetimeItem::TimeTz(*at, *west)),
            Datum::Timestamp(at) => Item::Datetime(DatetimeItem::Timestamp(*at)),
            Datum::TimestampTz(at) => Item::Datetime(DatetimeItem::TimestampTz(*at, 0)),
            other => return Err(wrong_kind("jsonpath variable", other)),
        };
        variables.push((text(pair, 0)?, item));
    }
    Ok(variables)
}

/// Whether ON ERROR handles this error of a conversion. It does if the value is at fault.
fn is_invalid_value(error: &SqlError) -> bool {
    let state = error.sqlstate();
    state.starts_with("22")
        || state.starts_with("23")
        || [sqlstate::SYNTAX_ERROR, sqlstate::UNDEFINED_TABLE].contains(&state)
}

fn evaluate(
    context: &dyn EvalContext,
    arguments: &[Datum],
    types: &[Oid],
    _: Oid,
) -> SqlResult<Datum> {
    let clauses = Clauses::of(&arguments[CLAUSES..])?;
    let call = Call { context, clauses };
    let (event, value) = match call.outcome(arguments)? {
        Outcome::Value(value) => (None, value),
        Outcome::Empty => match clauses.on_empty {
            Reaction::Fail => return Err(call.no_item()),
            Reaction::Substitute => (None, call.substitute(arguments, types, ON_EMPTY)?),
            Reaction::Defer => (Some(EMPTY), Datum::Null),
        },
        Outcome::Error(error) => match clauses.on_error {
            Reaction::Fail => return Err(error),
            Reaction::Substitute => (None, call.substitute(arguments, types, ON_ERROR)?),
            Reaction::Defer => (Some(ERROR), Datum::Null),
        },
    };
    if !clauses.defers() {
        return Ok(value);
    }
    let event = event.map_or(Datum::Null, Datum::Bool);
    Ok(Datum::Record(Arc::from([(oid::BOOL, event), (clauses.type_oid, value)])))
}

enum Outcome {
    Value(Datum),
    Empty,
    /// An error that ON ERROR handles.
    Error(SqlError),
}

impl Outcome {
    fn of(converted: SqlResult<Datum>) -> SqlResult<Outcome> {
        match converted {
            Err(error) if is_invalid_value(&error) => Ok(Outcome::Error(error)),
            converted => converted.map(Outcome::Value),
        }
    }

    fn of_path_error(error: SqlError) -> SqlResult<Outcome> {
        if is_suppressed(&error) { Ok(Outcome::Error(error)) } else { Err(error) }
    }
}

struct Call<'a> {
    context: &'a dyn EvalContext,
    clauses: Clauses<'a>,
}

impl Call<'_> {
    fn outcome(&self, arguments: &[Datum]) -> SqlResult<Outcome> {
        if arguments[..2].iter().any(Datum::is_null) {
            // For a column, this is a row in which its NESTED PATH has no item.
            return Outcome::of(
                self.clauses.column.map_or_else(|| self.null(), |_| Ok(Datum::Null)),
            );
        }
        let path = text(arguments, 1)?;
        let path = PATHS.with(|paths| paths.get(path, JsonPath::parse))?;
        let passed = variables(&arguments[VARIABLES..])?;
        let evaluation = Evaluation::passing(self.context, &path, jsonb(arguments, 0)?, &passed);
        let operation = self.clauses.operation;
        if operation == Operation::Exists {
            let found = evaluation.exists();
            return found.map_or_else(Outcome::of_path_error, |it| Outcome::of(self.truth(it)));
        }
        let items = match evaluation.all_items() {
            Ok(items) => items,
            Err(error) => return Outcome::of_path_error(error),
        };
        Outcome::of(match (operation, items.as_slice()) {
            (_, []) => return Ok(Outcome::Empty),
            (Operation::Value, [only]) if only.container().is_none() => self.scalar(only),
            (Operation::Query | Operation::WrapSeveral, [only]) => self.document(&only.to_jsonb()),
            (Operation::WrapSeveral | Operation::WrapAll, _) => {
                let mut out = Builder::new();
                let array = out.open();
                items.iter().for_each(|item| item.append_to(&mut out));
                out.close_array(array);
                self.document(&out.finish())
            }
            (Operation::Exists | Operation::Value | Operation::Query, _) => {
                Err(self.not_single(items.len()))
            }
        })
    }

    fn null(&self) -> SqlResult<Datum> {
        checked(self.context, self.clauses.type_oid, Datum::Null)
    }

    fn base_type(&self) -> Oid {
        let mut ty = self.clauses.type_oid;
        while ty >= oid::FIRST_USER_OID
            && let Some(TypeLayout::Domain { base, .. }) = self.context.type_layout(ty)
        {
            ty = base;
        }
        ty
    }

    fn parsed(&self, text: &str) -> SqlResult<Datum> {
        input(self.context, self.clauses.type_oid, text, self.clauses.modifier)
    }

    fn truth(&self, value: bool) -> SqlResult<Datum> {
        match self.base_type() {
            _ if self.clauses.type_oid == oid::BOOL => Ok(Datum::Bool(value)),
            oid::INT4 => self.parsed(if value { "1" } else { "0" }),
            _ => self.parsed(&value.to_string()),
        }
    }

    /// Converts the result of JSON_VALUE, through the text of its SQL value.
    fn scalar(&self, item: &Item<'_>) -> SqlResult<Datum> {
        let (type_oid, value) = match item {
            Item::Null | Item::Borrowed(_) | Item::Owned(_) => return self.null(),
            _ if matches!(self.clauses.type_oid, oid::JSON | oid::JSONB) => {
                return self.parsed(&item.to_jsonb().view().to_string());
            }
            Item::String(text) => return self.parsed(text),
            Item::Number(number) => return self.parsed(&number.to_string()),
            Item::Bool(value) => (oid::BOOL, Datum::Bool(*value)),
            Item::Datetime(DatetimeItem::Date(day)) => (oid::DATE, Datum::Date(*day)),
            Item::Datetime(DatetimeItem::Time(at)) => (oid::TIME, Datum::Time(*at)),
            Item::Datetime(DatetimeItem::TimeTz(at, west)) => {
                (oid::TIMETZ, Datum::TimeTz(*at, *west))
            }
            Item::Datetime(DatetimeItem::Timestamp(at)) => (oid::TIMESTAMP, Datum::Timestamp(*at)),
            Item::Datetime(DatetimeItem::TimestampTz(at, _)) => {
                (oid::TIMESTAMPTZ, Datum::TimestampTz(*at))
            }
        };
        self.parsed(&output(self.context, type_oid, &value)?)
    }

    /// Converts the result of JSON_QUERY.
    fn document(&self, value: &Jsonb) -> SqlResult<Datum> {
        let Clauses { omits_quotes, type_oid, modifier, .. } = self.clauses;
        match omits_quotes {
            true => self.parsed(&value.view().to_text().unwrap_or(Cow::Borrowed("null"))),
            false => from_jsonb(self.context, value, type_oid, modifier),
        }
    }

    /// Converts the value that was given for ON EMPTY or ON ERROR, unless the binder has.
    fn substitute(&self, arguments: &[Datum], types: &[Oid], at: usize) -> SqlResult<Datum> {
        let is_converted = types[at] == self.clauses.type_oid;
        let converted = match &arguments[at] {
            Datum::Null => self.null(),
            Datum::Bool(value) if !is_converted => self.truth(*value),
            Datum::Jsonb(value) if !is_converted => self.document(value),
            value => Ok(value.clone()),
        };
        converted.map_err(|error| {
            let event = if at == ON_EMPTY { "EMPTY" } else { "ERROR" };
            let message = format!("could not coerce ON {event} expression to the RETURNING type");
            match is_invalid_value(&error) {
                true => SqlError::new(sqlstate::DATATYPE_MISMATCH, message).detail(error.message()),
                false => error,
            }
        })
    }

    fn no_item(&self) -> SqlError {
        let column = self.clauses.column.map(|name| format!(" of column \"{name}\""));
        let message =
            format!("no SQL/JSON item found for specified path{}", column.unwrap_or_default());
        SqlError::new(sqlstate::NO_SQL_JSON_ITEM, message)
    }

    fn not_single(&self, items: usize) -> SqlError {
        let is_value = self.clauses.operation == Operation::Value;
        let place = match self.clauses.column {
            Some(name) => format!("for column \"{name}\""),
            None => format!("in JSON_{}", if is_value { "VALUE" } else { "QUERY" }),
        };
        let state = match items {
            1 => sqlstate::SQL_JSON_SCALAR_REQUIRED,
            _ => sqlstate::MORE_THAN_ONE_SQL_JSON_ITEM,
        };
        let error = |rule| {
            SqlError::new(state, format!("JSON path expression {place} must return single {rule}"))
        };
        match is_value {
            true => error("scalar item"),
            false => error("item when no wrapper is requested")
                .hint("Use the WITH WRAPPER clause to wrap SQL/JSON items into an array."),
        }
    }
}
