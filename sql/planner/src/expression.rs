//! Expressions after names and types are resolved.
//!
//! An expression is evaluated over one input row, the statement's parameters (`$1` …) and the
//! *execution parameters*: slots through which an outer query passes values to a subquery, or a
//! join's left side to its right side.

use std::sync::Arc;

use functions::{AggregateDef, FunctionRef};
use types::{Datum, Oid, SqlType};

use crate::explain::deparse::operator_name;
use crate::families::Family;
use crate::plan::Plan;

/// The number of an *execution parameter*: a slot through which a value of an outer row is passed
/// to a subquery or to the right side of a join.
pub type ExecParameter = usize;

/// A typed expression.
pub enum Expr {
    Constant {
        value: Datum,
        ty: SqlType,
    },
    /// A column of the input row, 0-based.
    Column {
        index: usize,
        ty: SqlType,
    },
    /// The statement parameter `$n`. `number` is 0-based, so it is 0 for `$1`.
    Parameter {
        number: usize,
        ty: SqlType,
    },
    ExecParameter {
        id: ExecParameter,
        ty: SqlType,
    },
    Call(Box<Call>),
    And(Vec<Expr>),
    Or(Vec<Expr>),
    Not(Box<Expr>),
    IsNull {
        operand: Box<Expr>,
        negated: bool,
    },
    /// `IS [NOT] TRUE`, `FALSE` or `UNKNOWN`. `value` is `None` for UNKNOWN.
    BooleanTest {
        operand: Box<Expr>,
        value: Option<bool>,
        negated: bool,
    },
    /// `IS [NOT] DISTINCT FROM`; `equal` is the type's equality.
    Distinct {
        left: Box<Expr>,
        right: Box<Expr>,
        equal: FunctionRef,
        negated: bool,
    },
    /// A searched CASE. The binder rewrites `CASE x WHEN y` to conditions `x = y`. Unless `x` is a
    /// column or a constant, an enclosing [`Expr::Let`] evaluates it once.
    Case {
        branches: Vec<(Expr, Expr)>,
        otherwise: Option<Box<Expr>>,
        ty: SqlType,
    },
    Coalesce {
        arguments: Vec<Expr>,
        ty: SqlType,
    },
    NullIf {
        left: Box<Expr>,
        right: Box<Expr>,
        equal: FunctionRef,
        ty: SqlType,
    },
    /// `GREATEST(…)` or `LEAST(…)`.
    Extreme {
        greatest: bool,
        arguments: Vec<Expr>,
        ty: SqlType,
    },
    Cast(Box<Cast>),
    /// `operand IN (list)`. All items of the list have the operand's type, and need not be
    /// constants.
    InList {
        operand: Box<Expr>,
        list: Arc<[Expr]>,
        equal: FunctionRef,
        negated: bool,
    },
    /// `operand op ANY (array)`, `operand op ALL (array)`.
    AnyAll {
        operand: Box<Expr>,
        array: Box<Expr>,
        function: FunctionRef,
        all: bool,
    },
    Array {
        elements: Vec<Expr>,
        element: Oid,
        /** The elements are arrays themselves. */
        nested: bool,
    },
    Row {
        fields: Vec<Expr>,
        ty: SqlType,
    },
    /// A field of a composite value, 0-based.
    Field {
        operand: Box<Expr>,
        index: usize,
        ty: SqlType,
    },
    Subscript(Box<Subscript>),
    /// Row-wise comparison `(a, b) < (c, d)`: lexicographic.
    RowCompare {
        operator: RowOperator,
        pairs: Vec<(Expr, Expr)>,
    },
    SubPlan(Box<SubPlan>),
    /// Evaluates `value` once, stores it in the execution parameter `slot`, and then evaluates
    /// `body`, which reads that slot. It is used for the operand of CASE and of BETWEEN SYMMETRIC,
    /// for example.
    Let {
        slot: ExecParameter,
        value: Box<Expr>,
        body: Box<Expr>,
    },
    /// Converts a value to a domain type. Fails with 23502 or 23514 if a constraint is violated.
    DomainCheck(Box<DomainCheck>),
    /// An assignment to part of a column, as in `SET a[1] = value` or `SET a.b = value`. It
    /// evaluates to the new value of the whole column.
    Assign(Box<ElementAssignment>),
}

/// The constraints of a domain, applied to a value that already has the base type.
#[derive(Clone)]
pub struct DomainCheck {
    pub operand: Expr,
    pub domain: Oid,
    pub schema: String,
    pub name: String,
    pub not_null: bool,
    /// The name and condition of each CHECK constraint. The conditions read VALUE from the
    /// execution parameter `slot`. A constraint is violated only if its condition is FALSE, not if
    /// it is NULL.
    pub checks: Vec<(String, Expr)>,
    pub slot: ExecParameter,
}

/// An assignment to a part of a column.
#[derive(Clone)]
pub struct ElementAssignment {
    /// The old value of the column (NULL for INSERT).
    pub base: Expr,
    pub target: AssignmentTarget,
    pub value: Expr,
    pub ty: SqlType,
}

#[derive(Clone)]
pub enum AssignmentTarget {
    /// A field of a composite value, 0-based. `types` are the types of all its fields.
    Field { index: usize, types: Vec<Oid> },
    /// An element or slice of an array, selected by subscripts. The value assigned to a slice is
    /// itself an array.
    Subscripts { element: Oid, subscripts: Vec<SubscriptBounds> },
}

/// A function call, operators included.
#[derive(Clone)]
pub struct Call {
    pub function: FunctionRef,
    /// The arguments, one for each declared parameter. Variadic arguments are already collected
    /// into an array.
    pub arguments: Vec<Expr>,
    pub argument_types: Vec<Oid>,
    pub ty: SqlType,
    /// Byte offset in the statement, for error positions.
    pub location: u32,
}

#[derive(Clone)]
pub struct Cast {
    pub operand: Expr,
    pub path: functions::CastPath,
    pub ty: SqlType,
    pub explicit: bool,
    pub location: u32,
}

#[derive(Clone)]
pub struct Subscript {
    pub operand: Expr,
    pub subscripts: Vec<SubscriptBounds>,
    pub ty: SqlType,
}

#[derive(Clone)]
pub enum SubscriptBounds {
    Index(Expr),
    Slice { lower: Option<Expr>, upper: Option<Expr> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowOperator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// A subquery inside an expression.
#[derive(Clone)]
pub struct SubPlan {
    pub kind: SubPlanKind,
    pub plan: Arc<Plan>,
    /// The values that the subquery receives from the outer query: each is a parameter slot and an
    /// expression over the outer row. If the list is empty, the subquery runs once per statement
    /// and its result is cached.
    pub parameters: Vec<(ExecParameter, Expr)>,
    pub ty: SqlType,
    /// Whether the subquery calls a volatile function or locks rows, at any depth.
    pub is_volatile: bool,
    /// Whether the subquery's value may be reused for an outer row with identical `parameters`.
    pub is_memoized: bool,
    /// False if the subquery is known to raise no error, except for an overflow of exact numbers.
    pub may_fail: bool,
}

impl SubPlan {
    /// Whether this is an uncorrelated ANY or ALL, such as `x < ALL (…)`, whose result depends only
    /// on the subquery's least and greatest value and on whether it has a NULL. The values are in
    /// the order of `types::compare::compare`.
    pub fn is_decided_by_extremes(&self) -> bool {
        self.parameters.is_empty() && self.compares_with_extremes()
    }

    /// As [`SubPlan::is_decided_by_extremes`], for the rows of one run of any subquery.
    pub fn compares_with_extremes(&self) -> bool {
        let SubPlanKind::Quantified { tests, all, .. } = &self.kind else { return false };
        let [test] = tests.as_slice() else { return false };
        !self.is_volatile
            && Family::of_operator(test).is_some_and(Family::is_plainly_ordered)
            && match operator_name(test.oid) {
                Some("<" | "<=" | ">" | ">=") => true,
                Some("=") => *all,
                Some("<>") => !*all,
                _ => false,
            }
    }

    /// Whether the subquery receives only values of a query further out, which are the same for all
    /// rows of the query around it.
    pub fn is_same_for_rows(&self) -> bool {
        self.parameters.iter().all(|(_, value)| matches!(value, Expr::ExecParameter { .. }))
    }
}

#[derive(Clone)]
pub enum SubPlanKind {
    Exists,
    /// A scalar subquery. It gives NULL if there is no row, and fails with 21000 if there are
    /// several.
    Scalar,
    /// `ARRAY(SELECT …)`.
    Array {
        element: Oid,
    },
    /// A volatile WITH query that uses outer values. It computes no row, and gives a `bigint` handle,
    /// through which [`READ_ROWS`](crate::intrinsics::READ_ROWS) computes them on demand.
    Rows,
    /// `left op ANY/ALL (SELECT …)`. `tests[i]` is the function that compares `left[i]` with column
    /// `i` of the subquery. With several columns, the rows are compared for equality.
    ///
    /// `hashable` is set for `= ANY` and `<> ALL` if the tests agree with `types::compare::hash`.
    /// The executor may then search a hash table of the subquery's rows.
    Quantified {
        left: Vec<Expr>,
        tests: Vec<FunctionRef>,
        all: bool,
        hashable: bool,
    },
}

/// One aggregate call of an aggregation node.
#[derive(Clone)]
pub struct Aggregate {
    pub function: FunctionRef,
    pub definition: &'static AggregateDef,
    pub arguments: Vec<Expr>,
    pub argument_types: Vec<Oid>,
    /// The direct arguments of a `WITHIN GROUP` aggregate, as expressions over the grouping keys.
    pub direct: Vec<Expr>,
    pub distinct: bool,
    /// For each argument, the format of the sort keys that DISTINCT compares in the place of its
    /// values. Empty unless an argument has a nondeterministic collation.
    pub distinct_formats: Vec<Option<functions::collations::KeyFormat>>,
    pub order_by: Vec<SortKey>,
    pub filter: Option<Expr>,
    pub ty: SqlType,
}

/// One ORDER BY item, over the node's input row.
#[derive(Clone)]
pub struct SortKey {
    pub expression: Expr,
    pub descending: bool,
    pub nulls_first: bool,
}

/// One function call of a window node. All calls of a node have the same PARTITION BY and ORDER BY.
#[derive(Clone)]
pub struct WindowCall {
    pub function: FunctionRef,
    pub arguments: Vec<Expr>,
    pub argument_types: Vec<Oid>,
    pub filter: Option<Expr>,
    pub ignore_nulls: bool,
    pub frame: Frame,
    pub ty: SqlType,
}

#[derive(Clone)]
pub struct Frame {
    pub mode: FrameMode,
    pub start: FrameBound,
    pub end: FrameBound,
    pub exclusion: FrameExclusion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameMode {
    Rows,
    Range,
    Groups,
}

#[derive(Clone)]
pub enum FrameBound {
    UnboundedPreceding,
    /// `offset PRECEDING`. In RANGE mode, the second field holds the functions that add the offset
    /// to the ORDER BY key and subtract it from the key.
    Preceding(Expr, Option<RangeOffset>),
    CurrentRow,
    Following(Expr, Option<RangeOffset>),
    UnboundedFollowing,
}

#[derive(Clone)]
pub struct RangeOffset {
    pub add: FunctionRef,
    pub subtract: FunctionRef,
    pub result: Oid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameExclusion {
    NoOthers,
    CurrentRow,
    Group,
    Ties,
}
