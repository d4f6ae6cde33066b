//! What an entry of the function, operator, cast and aggregate tables is.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use types::{Datum, Oid, Row, SqlResult};

use crate::context::EvalContext;
use crate::user_defined_aggregate::UserDefinedAccumulator;

/// How far a result may be reused, as in `pg_proc.provolatile`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volatility {
    Immutable,
    Stable,
    Volatile,
}

/// What a function is, as in `pg_proc.prokind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FunctionKind {
    Scalar,
    SetReturning,
    Aggregate,
    Window,
    Procedure,
}

/// A function of values. Arguments have exactly the declared types (variadic ones are gathered into one array unless
/// the declared variadic type is "any"); a strict function is never called with a NULL.
pub type ScalarFn = fn(&dyn EvalContext, &[Datum]) -> SqlResult<Datum>;

/// A function that makes rows: calls back with each; `false` from the callback means stop. Rows have one datum per output column.
pub type SetFn =
    fn(&dyn EvalContext, &[Datum], &mut dyn FnMut(Row) -> SqlResult<bool>) -> SqlResult<()>;

/// A scalar function whose result depends on the *types* of its arguments too (polymorphic ones such as `format`,
/// `array_append`, `pg_typeof`, `to_json`): it gets the argument types and the resolved result type.
pub type TypedScalarFn = fn(&dyn EvalContext, &[Datum], &[Oid], Oid) -> SqlResult<Datum>;

/// How a function is computed.
#[derive(Clone, Copy)]
pub enum FunctionBody {
    Scalar(ScalarFn),
    TypedScalar(TypedScalarFn),
    Set(SetFn),
    Aggregate(&'static AggregateDef),
    /// Computed by the executor's window node, by name.
    Window,
    /// Asks the catalog of the session: `pg_get_indexdef`, `obj_description`, `has_table_privilege` …; answered by
    /// [`EvalContext::catalog_function`] under this function's name.
    Catalog,
    /// As [`FunctionBody::Catalog`], but returns rows.
    CatalogSet,
    /// Made by CREATE FUNCTION; run by [`EvalContext::call_routine`], rows if `set`.
    Routine {
        set: bool,
        leakproof: bool,
    },
}

/// A built-in [`FunctionDef`] as the tables write it. It owns nothing, which struct update syntax in a constant requires.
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
    pub volatility: Volatility,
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
            volatility: self.volatility,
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
    /// How many trailing arguments have defaults, and these defaults as SQL text.
    pub defaults: Vec<String>,
    /// The element type of a trailing VARIADIC array argument (or `oid::ANY`); 0 if not variadic.
    pub variadic: Oid,
    pub result: Oid,
    /// Output columns of a function that returns a record: names and types; else empty.
    pub columns: Vec<(String, Oid)>,
    /// Of a user-defined aggregate.
    pub aggregate: Option<Arc<UserDefinedAggregate>>,
    pub kind: FunctionKind,
    pub strict: bool,
    pub volatility: Volatility,
    pub body: FunctionBody,
}

impl FunctionDef {
    /// Whether a call answers with a row of several fields, or of the one that its composite type has.
    pub fn gives_row(&self) -> bool {
        match self.columns.as_slice() {
            [] => false,
            [(_, only)] => *only != self.result,
            _ => true,
        }
    }

    /// The state of a group without rows, for the aggregate whose body is `definition`.
    pub fn accumulator(
        &self,
        definition: &AggregateDef,
        argument_types: &[Oid],
    ) -> Box<dyn Accumulator> {
        match &self.aggregate {
            Some(aggregate) => {
                Box::new(UserDefinedAccumulator::new(Arc::clone(aggregate), argument_types))
            }
            None => (definition.start)(argument_types),
        }
    }
}

impl std::fmt::Debug for FunctionDef {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}#{}", self.name, self.oid)
    }
}

/// A function as plans refer to it. A user-defined one is freed with the last plan that calls it.
#[derive(Clone)]
pub enum FunctionRef {
    BuiltIn(&'static FunctionDef),
    UserDefined(Arc<FunctionDef>),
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

/// Whether both are one function, given that they were resolved in one catalog.
impl PartialEq for FunctionRef {
    fn eq(&self, other: &FunctionRef) -> bool {
        match (self, other) {
            // The variants for other locales share the OID of their function.
            (FunctionRef::BuiltIn(left), FunctionRef::BuiltIn(right)) => {
                std::ptr::eq(*left, *right)
            }
            // The constructors of range types have no OID.
            (FunctionRef::UserDefined(left), FunctionRef::UserDefined(right)) => {
                left.oid == right.oid
                    && left.result == right.result
                    && left.arguments == right.arguments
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
    /// 0 for a prefix operator.
    pub left: Oid,
    pub right: Oid,
    pub result: Oid,
    /// The function that computes it: `pg_proc` oid.
    pub function: Oid,
    /// 0 if none.
    pub commutator: Oid,
    pub negator: Oid,
    /// May be used for hash joins, merge joins.
    pub hashes: bool,
    pub merges: bool,
}

/// Where a cast may be used without being asked for, as in `pg_cast.castcontext`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CastContext {
    Implicit,
    Assignment,
    Explicit,
}

/// How a cast is done.
#[derive(Clone)]
pub enum CastMethod {
    /// The datum is the same.
    Binary,
    /// By this function of (value, type modifier, is-explicit).
    Function(fn(&dyn EvalContext, &Datum, i32, bool) -> SqlResult<Datum>),
    /// Through the text form.
    InputOutput,
    /// By a function that CREATE CAST named, of the value and, as far as it takes them, the type modifier and whether the
    /// cast is explicit.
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

/// How an aggregate starts.
pub struct AggregateDef {
    /// Makes the state of one group; gets the types of the arguments.
    pub start: fn(&[Oid]) -> Box<dyn Accumulator>,
    /// Rows in which an argument is NULL are skipped.
    pub skips_null: bool,
    /// Direct arguments come first (`percentile_cont(0.5) WITHIN GROUP (ORDER BY x)`): 'n' normal, 'o' ordered set,
    /// 'h' hypothetical set.
    pub kind: char,
}

impl AggregateDef {
    /// The body of a user-defined aggregate. Its state comes from [`FunctionDef::aggregate`].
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

/// What CREATE AGGREGATE said. The types of its state and of its result stand behind the argument types of each call.
pub struct UserDefinedAggregate {
    /// Of the state and the arguments: the next state.
    pub transition: FunctionRef,
    pub state: Oid,
    /// The state of a group without rows as text; `None` is NULL.
    pub initial: Option<String>,
    /// Makes the result of the state; else the state is the result.
    pub finish: Option<FunctionRef>,
    /// The final function has an argument for each of the aggregate's too, all NULL.
    pub finish_extra: bool,
    /// Arguments that come first in each row and go to the final function only.
    pub direct: usize,
}

/// The running state of one aggregate over one group.
pub trait Accumulator: Send {
    fn add(&mut self, context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()>;

    /// Takes back a row added before, for moving window frames; `false` if this aggregate cannot.
    fn remove(&mut self, _context: &dyn EvalContext, _arguments: &[Datum]) -> SqlResult<bool> {
        Ok(false)
    }

    /// The result so far; may be called more than once.
    fn result(&mut self, context: &dyn EvalContext) -> SqlResult<Datum>;

    /// Bytes held, for the memory budget.
    fn size_bytes(&self) -> usize;

    /// The whole state as values that [`Accumulator::merge`] of another state of the same aggregate accepts, where what is
    /// merged does not depend on how the rows were divided. `None` if this aggregate cannot.
    fn state(&self) -> Option<Row> {
        None
    }

    /// Takes in the state of rows that come after those added here.
    fn merge(&mut self, _context: &dyn EvalContext, _state: &[Datum]) -> SqlResult<()> {
        Ok(())
    }
}
