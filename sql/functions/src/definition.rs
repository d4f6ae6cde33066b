//! The entry types of the function, operator, cast and aggregate tables.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use types::{Datum, Oid, Row, SqlResult};

use crate::context::EvalContext;
use crate::user_defined_aggregate::UserDefinedAccumulator;

/// A function's volatility, as in `pg_proc.provolatile`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volatility {
    Immutable,
    Stable,
    Volatile,
}

/// A function's kind, as in `pg_proc.prokind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FunctionKind {
    Scalar,
    SetReturning,
    Aggregate,
    Window,
    Procedure,
}

/// A scalar function. The arguments have exactly the declared types. Variadic arguments are packed
/// into one array, unless their declared type is `"any"`. A strict function is never called with
/// NULL.
pub type ScalarFn = fn(&dyn EvalContext, &[Datum]) -> SqlResult<Datum>;

/// A set-returning function. It passes each row, with one datum per output column, to the callback,
/// and stops when that returns `false`.
pub type SetFn =
    fn(&dyn EvalContext, &[Datum], &mut dyn FnMut(Row) -> SqlResult<bool>) -> SqlResult<()>;

/// A scalar function whose result also depends on the *types* of its arguments, as for the
/// polymorphic functions `format`, `array_append`, `pg_typeof` and `to_json`. It receives the
/// argument types and the resolved result type.
pub type TypedScalarFn = fn(&dyn EvalContext, &[Datum], &[Oid], Oid) -> SqlResult<Datum>;

/// How a function is computed.
#[derive(Clone, Copy)]
pub enum FunctionBody {
    Scalar(ScalarFn),
    TypedScalar(TypedScalarFn),
    Set(SetFn),
    Aggregate(&'static AggregateDef),
    /// A window function. The executor's window node implements it, and identifies it by name.
    Window,
    /// A function that needs the session's catalog, such as `pg_get_indexdef` or
    /// `has_table_privilege`. It is dispatched by name to [`EvalContext::catalog_function`].
    Catalog,
    /// As [`FunctionBody::Catalog`], but returns rows.
    CatalogSet,
    /// A function defined by CREATE FUNCTION and run by [`EvalContext::call_routine`]. The field
    /// `set` says whether it is set-returning.
    Routine {
        set: bool,
        leakproof: bool,
        /// The collation of the call's arguments, which the body inherits; 0 for the default.
        collation: Oid,
    },
}

/// The [`Volatility`] of a built-in function, which makes a volatile one declare its effect.
#[derive(Clone, Copy)]
pub(crate) enum RowVolatility {
    Immutable,
    Stable,
    Volatile(crate::Effect),
}

/// A built-in [`FunctionDef`] as it is written in the static function tables. Unlike `FunctionDef`,
/// it has no destructor, so constants can use struct update syntax.
pub(crate) struct FunctionRow {
    pub oid: Oid,
    pub name: &'static str,
    pub arguments: &'static [Oid],
    pub argument_names: &'static [&'static str],
    pub defaults: &'static [&'static str],
    pub variadic: Oid,
    pub result: Oid,
    pub columns: &'static [(&'static str, Oid)],
    pub kind: FunctionKind,
    pub strict: bool,
    pub volatility: RowVolatility,
    pub body: FunctionBody,
}

impl FunctionRow {
    pub(crate) fn definition(&self) -> FunctionDef {
        let owned =
            |texts: &[&str]| -> Vec<String> { texts.iter().copied().map(str::to_owned).collect() };
        FunctionDef {
            oid: self.oid,
            name: Cow::Borrowed(self.name),
            arguments: Cow::Borrowed(self.arguments),
            argument_names: owned(self.argument_names),
            defaults: owned(self.defaults),
            variadic: self.variadic,
            result: self.result,
            columns: self.columns.iter().map(|&(name, ty)| (name.to_owned(), ty)).collect(),
            aggregate: None,
            kind: self.kind,
            strict: self.strict,
            volatility: match self.volatility {
                RowVolatility::Immutable => Volatility::Immutable,
                RowVolatility::Stable => Volatility::Stable,
                RowVolatility::Volatile(_) => Volatility::Volatile,
            },
            body: self.body,
        }
    }
}

/// One row of `pg_proc`.
#[derive(Clone)]
pub struct FunctionDef {
    pub oid: Oid,
    pub name: Cow<'static, str>,
    pub arguments: Cow<'static, [Oid]>,
    /// Names of the input arguments, if callers may use `name => value`; else empty.
    pub argument_names: Vec<String>,
    /// The defaults of the trailing arguments, as SQL text.
    pub defaults: Vec<String>,
    /// The element type of a trailing VARIADIC array argument (or `oid::ANY`); 0 if not variadic.
    pub variadic: Oid,
    pub result: Oid,
    /// The names and types of the output columns, if the function returns a record. Otherwise the
    /// list is empty.
    pub columns: Vec<(String, Oid)>,
    /// `Some` for a user-defined aggregate.
    pub aggregate: Option<Arc<UserDefinedAggregate>>,
    pub kind: FunctionKind,
    pub strict: bool,
    pub volatility: Volatility,
    pub body: FunctionBody,
}

impl FunctionDef {
    /// The collation that [`FunctionRef::collated`] has given to a user-defined function, or 0.
    pub fn collation(&self) -> Oid {
        if let FunctionBody::Routine { collation, .. } = self.body {
            return collation;
        }
        let parts =
            self.aggregate.iter().flat_map(|own| own.finish.iter().chain([&own.transition]));
        parts.map(|part| part.collation()).max().unwrap_or(0)
    }

    /// Whether the result is a row. That is the case if the function has several output columns. It
    /// is also the case if the function has one output column, and returns a composite type that
    /// wraps that column.
    pub fn gives_row(&self) -> bool {
        match self.columns.as_slice() {
            [] => false,
            [(_, only)] => *only != self.result,
            _ => true,
        }
    }

    /// Creates the initial state of this aggregate function for one group. The caller passes this
    /// function's own `AggregateDef` as `definition`.
    pub fn accumulator(
        &self,
        definition: &AggregateDef,
        argument_types: &[Oid],
    ) -> Box<dyn Accumulator> {
        match &self.aggregate {
            Some(aggregate) => Box::new(UserDefinedAccumulator::new(
                self.oid,
                Arc::clone(aggregate),
                argument_types,
            )),
            None => (definition.start)(argument_types),
        }
    }
}

impl std::fmt::Debug for FunctionDef {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}#{}", self.name, self.oid)
    }
}

/// A plan's reference to a function. A user-defined function is freed with the last plan that calls
/// it.
#[derive(Clone)]
pub enum FunctionRef {
    BuiltIn(&'static FunctionDef),
    UserDefined(Arc<FunctionDef>),
}

impl FunctionRef {
    /// The variant of a user-defined function or aggregate for arguments with this collation.
    pub fn collated(&self, input: Oid) -> FunctionRef {
        let FunctionRef::UserDefined(declared) = self else { return self.clone() };
        let mut function = FunctionDef::clone(declared);
        if let FunctionBody::Routine { collation, .. } = &mut function.body {
            *collation = input;
        }
        if let Some(aggregate) = function.aggregate.as_mut().map(Arc::make_mut) {
            for part in aggregate.finish.iter_mut().chain([&mut aggregate.transition]) {
                *part = part.collated(input);
            }
        }
        FunctionRef::UserDefined(Arc::new(function))
    }
}

impl Deref for FunctionRef {
    type Target = FunctionDef;

    #[inline]
    fn deref(&self) -> &FunctionDef {
        match self {
            FunctionRef::BuiltIn(function) => function,
            FunctionRef::UserDefined(function) => function,
        }
    }
}

impl From<&'static FunctionDef> for FunctionRef {
    fn from(function: &'static FunctionDef) -> FunctionRef {
        FunctionRef::BuiltIn(function)
    }
}

/// Two references are equal if they refer to the same function. Both must have been resolved in the
/// same catalog snapshot.
impl PartialEq for FunctionRef {
    fn eq(&self, other: &FunctionRef) -> bool {
        match (self, other) {
            // Compare addresses, not OIDs: the variant of a function for the `C` locale has the
            // same OID as the original function.
            (FunctionRef::BuiltIn(left), FunctionRef::BuiltIn(right)) => {
                std::ptr::eq(*left, *right)
            }
            // Compare signatures too, because the constructors of range types have no OID.
            (FunctionRef::UserDefined(left), FunctionRef::UserDefined(right)) => {
                left.oid == right.oid
                    && left.result == right.result
                    && left.arguments == right.arguments
                    && left.collation() == right.collation()
            }
            (FunctionRef::BuiltIn(_), FunctionRef::UserDefined(_))
            | (FunctionRef::UserDefined(_), FunctionRef::BuiltIn(_)) => false,
        }
    }
}

impl std::fmt::Debug for FunctionRef {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(&**self, formatter)
    }
}

/// One row of `pg_operator`.
#[derive(Clone, Debug)]
pub struct OperatorDef {
    pub oid: Oid,
    pub name: Cow<'static, str>,
    /// The type of the left operand, or 0 for a prefix operator.
    pub left: Oid,
    pub right: Oid,
    pub result: Oid,
    /// The `pg_proc` OID of the implementing function.
    pub function: Oid,
    /// The OID of the commutator operator, or 0 if there is none. `negator` follows the same rule.
    pub commutator: Oid,
    pub negator: Oid,
    /// Whether hash joins and merge joins can use the operator.
    pub hashes: bool,
    pub merges: bool,
}

/// The contexts in which a cast applies, as in `pg_cast.castcontext`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CastContext {
    Implicit,
    Assignment,
    Explicit,
}

/// How a cast is done.
#[derive(Clone)]
pub enum CastMethod {
    /// Binary-coercible: the datum is unchanged.
    Binary,
    /// A built-in function of (value, type modifier, whether the cast is explicit).
    Function(fn(&dyn EvalContext, &Datum, i32, bool) -> SqlResult<Datum>),
    /// Calls the source type's output function, then the target type's input function.
    InputOutput,
    /// The function named in CREATE CAST. Its first argument is the value. If it has a second and a
    /// third argument, they are the type modifier and whether the cast is explicit.
    UserDefined(FunctionRef),
}

/// One row of `pg_cast`.
#[derive(Clone)]
pub struct CastDef {
    pub source: Oid,
    pub target: Oid,
    pub context: CastContext,
    pub method: CastMethod,
    /// `pg_cast.castfunc`, 0 if none.
    pub function: Oid,
}

/// The implementation of an aggregate.
pub struct AggregateDef {
    /// Creates the state of one group, given the argument types.
    pub start: fn(&[Oid]) -> Box<dyn Accumulator>,
    /// Rows in which an argument is NULL are skipped.
    pub skips_null: bool,
    /// The kind, as in `pg_aggregate.aggkind`: 'n' normal, 'o' ordered-set, 'h' hypothetical-set.
    /// For the last two, the direct arguments precede the aggregated ones: `0.5` precedes `x` in
    /// `percentile_cont(0.5) WITHIN GROUP (ORDER BY x)`.
    pub kind: char,
}

impl AggregateDef {
    /// The `AggregateDef` for a user-defined aggregate. Its `start` function must not be called,
    /// because the aggregate's state is created from [`FunctionDef::aggregate`] instead.
    pub fn user_defined(is_ordered_set: bool, skips_null: bool) -> &'static AggregateDef {
        const fn body(kind: char, skips_null: bool) -> AggregateDef {
            AggregateDef {
                start: |_| {
                    unreachable!("user-defined aggregates start in FunctionDef::accumulator")
                },
                skips_null,
                kind,
            }
        }
        static BODIES: [[AggregateDef; 2]; 2] =
            [[body('n', false), body('n', true)], [body('o', false), body('o', true)]];
        &BODIES[usize::from(is_ordered_set)][usize::from(skips_null)]
    }
}

/// An aggregate defined by CREATE AGGREGATE. When the binder binds a call to it, the binder appends
/// the resolved state type and result type to the call's argument types.
#[derive(Clone)]
pub struct UserDefinedAggregate {
    /// SFUNC: computes the next state from the state and the arguments.
    pub transition: FunctionRef,
    pub state: Oid,
    /// INITCOND: the initial state as text. If `None`, the initial state is NULL.
    pub initial: Option<String>,
    /// FINALFUNC: computes the result from the state. Without one, the state is the result.
    pub finish: Option<FunctionRef>,
    /// FINALFUNC_EXTRA: the final function also receives a NULL for each aggregated argument.
    pub finish_extra: bool,
    /// The number of direct arguments, such as `0.5` in `percentile_cont(0.5) WITHIN GROUP (...)`.
    /// They come first in each input row, and are passed only to the final function.
    pub direct: usize,
}

/// The running state of one aggregate over one group.
pub trait Accumulator: Send {
    fn add(&mut self, context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()>;

    /// Removes a previously added row, for moving window frames. Returns `false` if the aggregate
    /// does not support this.
    fn remove(&mut self, _context: &dyn EvalContext, _arguments: &[Datum]) -> SqlResult<bool> {
        Ok(false)
    }

    /// The result so far; may be called more than once.
    fn result(&mut self, context: &dyn EvalContext) -> SqlResult<Datum>;

    /// Bytes held, for the memory budget.
    fn size_bytes(&self) -> usize;

    /// Serializes the state, so that another accumulator of the same aggregate can take it in with
    /// [`Accumulator::merge`]. Returns `None` if the aggregate cannot be merged, or if the merged
    /// result would depend on how the rows were divided.
    fn state(&self) -> Option<Row> {
        None
    }

    /// Merges in the serialized state of another accumulator. That accumulator's rows count as
    /// coming after the rows added to this one.
    fn merge(&mut self, _context: &dyn EvalContext, _state: &[Datum]) -> SqlResult<()> {
        let message = "the states of this aggregate cannot be merged";
        Err(types::SqlError::new(types::sqlstate::INTERNAL_ERROR, message))
    }
}
