//! Filters that are pushed down into storage.
//!
//! A filter is split into steps, one for each condition of an AND. Most steps compare a column with
//! constants or with another column, or search an array column. These read the encoded row in place and run first, which is
//! safe because they raise no errors of their own. The other steps are evaluated over a partial
//! row, whose columns are decoded as needed.

use std::cmp::Ordering;
use std::error::Error;
use std::sync::Arc;

use encoding::RowView;
use planner::expression::{Expr, SubscriptBounds};
use planner::plan::{Scan, ScanColumn};
use protocol::storage::{ColumnTest, Filtered, RowFilter};
use smallvec::SmallVec;
use types::{Datum, Oid, SqlResult, oid};

use crate::context::Context;
use crate::environment::Environment;
use crate::evaluate::direct::{self, Test};
use crate::evaluate::{Caches, InSet, Scope, constant_sets, is_relabeled_column, is_true};
use crate::inspect::{is_pushable, mark_columns};
use crate::integer_columns::IntegerKind;
use crate::keys::{FastMap, normalize};
use crate::large_values::needs_loading;
use crate::operators::integer_filter::IntegerComparison;
use crate::operators::parallel_scan::boxed;
use crate::operators::pushdown::is_summary;
use crate::operators::scan::decode_into;
use crate::rows::RowCodec;

/// A compiled pushdown filter, built once per scan node.
pub struct PushedProgram {
    steps: Vec<Step>,
    columns: Vec<ScanColumn>,
    sets: FastMap<usize, Arc<InSet>>,
    codec: Arc<RowCodec>,
}

struct Step {
    condition: Expr,
    /// Set if `condition` is a simple comparison that can be evaluated on the encoded row, without
    /// decoding it.
    comparison: Option<Comparison>,
    /// Set if `condition` compares an integer column with a fixed value. The step is then evaluated
    /// in this form, but only `comparison` moves it ahead of other steps or to remote storage.
    integers: Option<IntegerComparison>,
    /// The scan columns to decode for `condition`. Columns that an earlier condition of the filter
    /// has already decoded are left out.
    columns: Vec<usize>,
}

/// Gives the position in the table's row and the type of a scan's column, if it is stored there.
pub(super) type Attributes<'a> = &'a dyn Fn(usize) -> Option<(usize, Oid)>;

pub(super) enum Comparison {
    Pair {
        left: Operand,
        test: Test,
        right: Operand,
    },
    /// The test that `operand` equals one of `values`.
    InList {
        operand: Operand,
        values: Vec<Operand>,
    },
    /// `IS NULL` or `IS NOT NULL` for the column at `position`, whose values are not composite.
    IsNull {
        position: usize,
        negated: bool,
    },
    /// The test that the array in the column at `position` has the `wanted` values as elements.
    Elements {
        position: usize,
        operand: Operand,
        wanted: Wanted,
    },
}

/// The values that an array is searched for.
#[derive(Clone, Copy)]
pub(super) enum Wanted {
    /// `= ANY (column)`: the operand itself.
    Value,
    /// `@>`: all elements of the operand.
    All,
    /// `&&`: any element of the operand.
    Any,
}

/// The `pg_proc` OIDs of `&&`, `@>` and `<@` for arrays, and of `cardinality`.
const OVERLAPS: Oid = 2747;
const CONTAINS: Oid = 2748;
const CONTAINED: Oid = 2749;
const CARDINALITY: Oid = 3179;

/// An operand of a comparison. Comparisons ignore the trailing blanks of a `char(n)` value.
pub(super) enum Operand {
    Attribute {
        position: usize,
        type_oid: Oid,
    },
    /// An element of the array in the column at `position`.
    Element {
        position: usize,
        subscript: i32,
    },
    /// The number of elements of the array in the column at `position`.
    Cardinality {
        position: usize,
    },
    Value(Datum),
    Parameter(usize),
}

/// Maps the OID of a comparison function to the comparison that it performs. Unlike
/// [`direct::test_of`], it also accepts `=` and `<>` of `char(n)`, whose operands are compared
/// without trailing blanks.
fn test_of(function: Oid) -> Option<Test> {
    match function {
        1048 => Some(Test::Equal),
        1053 => Some(Test::NotEqual),
        other => direct::test_of(other),
    }
}

/// Returns the value of a constant expression. A `char(n)` value loses its trailing blanks.
fn constant_of(expression: &Expr) -> Option<Datum> {
    match expression {
        Expr::Constant { value, ty } => Some(normalize(value.clone(), ty.oid)),
        _ => None,
    }
}

/// The position in the table's row and the type of `expression`, if it is a column.
fn attribute_of(expression: &Expr, columns: Attributes<'_>) -> Option<(usize, Oid)> {
    let Expr::Column { index, .. } = expression else { return None };
    columns(*index)
}

/// The position of `expression` in the table's row, if it is an array column whose elements are equal
/// only if their stored forms are. A `varchar[]` may be cast to `text[]`.
fn array_of(expression: &Expr, columns: Attributes<'_>) -> Option<usize> {
    use oid::{INT2_ARRAY, INT4_ARRAY, INT8_ARRAY, TEXT_ARRAY, UUID_ARRAY, VARCHAR_ARRAY};
    let (column, types): (&Expr, &[Oid]) = match expression {
        Expr::Cast(cast)
            if cast.ty.oid == TEXT_ARRAY && cast.path.user_defined_function().is_none() =>
        {
            (&cast.operand, &[VARCHAR_ARRAY])
        }
        other => {
            (other, &[INT2_ARRAY, INT4_ARRAY, INT8_ARRAY, UUID_ARRAY, TEXT_ARRAY, VARCHAR_ARRAY])
        }
    };
    let (position, type_oid) = attribute_of(column, columns)?;
    types.contains(&type_oid).then_some(position)
}

impl Operand {
    fn of(expression: &Expr, columns: Attributes<'_>) -> Option<Operand> {
        match expression {
            Expr::Column { .. } => {
                let (position, type_oid) = attribute_of(expression, columns)?;
                (is_sent(type_oid) || [oid::BOOL, oid::UUID].contains(&type_oid))
                    .then_some(Operand::Attribute { position, type_oid })
            }
            Expr::Cast(cast) if is_relabeled_column(cast) => {
                let (position, type_oid) = attribute_of(&cast.operand, columns)?;
                (type_oid == oid::VARCHAR)
                    .then_some(Operand::Attribute { position, type_oid: oid::TEXT })
            }
            Expr::Subscript(element) => match element.subscripts.as_slice() {
                [
                    SubscriptBounds::Index(Expr::Constant {
                        value: Datum::Int4(subscript), ..
                    }),
                ] => {
                    let position = array_of(&element.operand, columns)?;
                    Some(Operand::Element { position, subscript: *subscript })
                }
                _ => None,
            },
            Expr::Call(call) if call.function.oid == CARDINALITY => {
                let position = array_of(call.arguments.first()?, columns)?;
                Some(Operand::Cardinality { position })
            }
            other => Operand::fixed(other),
        }
    }

    /// An operand that is the same for all rows.
    fn fixed(expression: &Expr) -> Option<Operand> {
        match expression {
            Expr::Parameter { number, ty } if ty.oid != oid::BPCHAR => {
                Some(Operand::Parameter(*number))
            }
            other => constant_of(other).map(Operand::Value),
        }
    }

    /// Returns the operand's value; `None` for a column that was added after the row was written.
    fn value<'a>(
        &'a self,
        view: &RowView<'a>,
        parameters: &'a [Datum],
    ) -> SqlResult<Option<OperandValue<'a>>> {
        Ok(match self {
            Operand::Value(value) => Some(OperandValue::Value(value)),
            Operand::Parameter(number) => parameters.get(*number).map(OperandValue::Value),
            Operand::Attribute { position, .. }
            | Operand::Element { position, .. }
            | Operand::Cardinality { position }
                if !view.has(*position) =>
            {
                None
            }
            Operand::Element { position, subscript } => Some(OperandValue::Own(
                view.array_element(*position, *subscript)?.unwrap_or_default(),
            )),
            Operand::Cardinality { position } => match view.array_length(*position)? {
                Some(length) => i32::try_from(length).ok().map(Datum::Int4).map(OperandValue::Own),
                None => Some(OperandValue::Own(Datum::Null)),
            },
            Operand::Attribute { position, type_oid } if is_text(*type_oid) => {
                let Some(mut text) = view.raw(*position)? else {
                    return Ok(Some(OperandValue::Own(Datum::Null)));
                };
                if *type_oid == oid::BPCHAR {
                    let end = text.iter().rposition(|byte| *byte != b' ');
                    text = &text[..end.map_or(0, |last| last + 1)];
                }
                Some(OperandValue::Text(text))
            }
            Operand::Attribute { position, type_oid } => {
                let mut value = Datum::Null;
                view.get_into(*position, *type_oid, &mut value)?;
                Some(OperandValue::Own(value))
            }
        })
    }
}

/// Whether remote storage can compare a column of this type with constants.
fn is_sent(type_oid: Oid) -> bool {
    [oid::INT4, oid::INT8, oid::DATE, oid::NUMERIC].contains(&type_oid) || is_text(type_oid)
}

fn is_text(type_oid: Oid) -> bool {
    [oid::TEXT, oid::VARCHAR, oid::BPCHAR].contains(&type_oid)
}

impl Comparison {
    pub(super) fn of(condition: &Expr, columns: Attributes<'_>) -> Option<Comparison> {
        let elements = |column: &Expr, operand: &Expr, wanted: Wanted| {
            let position = array_of(column, columns)?;
            Some(Comparison::Elements { position, operand: Operand::fixed(operand)?, wanted })
        };
        match condition {
            Expr::Call(call) if matches!(call.function.oid, OVERLAPS | CONTAINS | CONTAINED) => {
                let [left, right] = call.arguments.as_slice() else { return None };
                match call.function.oid {
                    CONTAINS => elements(left, right, Wanted::All),
                    CONTAINED => elements(right, left, Wanted::All),
                    _ => elements(left, right, Wanted::Any)
                        .or_else(|| elements(right, left, Wanted::Any)),
                }
            }
            Expr::AnyAll { operand, array, function, all: false }
                if direct::test_of(function.oid) == Some(Test::Equal) =>
            {
                elements(array, operand, Wanted::Value)
            }
            Expr::IsNull { operand, negated } => {
                let (position, type_oid) = attribute_of(operand, columns)?;
                (is_sent(type_oid)
                    || [oid::BOOL, oid::BYTEA, oid::JSON, oid::JSONB].contains(&type_oid)
                    || IntegerKind::of_type(type_oid).is_some())
                .then_some(Comparison::IsNull { position, negated: *negated })
            }
            Expr::Column { ty, .. } if ty.oid == oid::BOOL => {
                let (left, right) =
                    (Operand::of(condition, columns)?, Operand::Value(Datum::Bool(true)));
                Some(Comparison::Pair { left, test: Test::Equal, right })
            }
            Expr::Not(operand) if matches!(**operand, Expr::Column { .. } | Expr::Call(_)) => {
                let Comparison::Pair { left, test, right } = Comparison::of(operand, columns)?
                else {
                    return None;
                };
                Some(Comparison::Pair { left, test: test.negated(), right })
            }
            Expr::Call(call) => {
                let ([left, right], Some(test)) =
                    (call.arguments.as_slice(), test_of(call.function.oid))
                else {
                    return None;
                };
                let left = Operand::of(left, columns)?;
                Some(Comparison::Pair { left, test, right: Operand::of(right, columns)? })
            }
            Expr::InList { operand, list, equal, negated: false }
                if test_of(equal.oid) == Some(Test::Equal) && list.len() <= LIST_MAX =>
            {
                let operand = Operand::of(operand, columns)?;
                let values = list.iter().map(|item| Operand::of(item, columns));
                let values = values.collect::<Option<_>>()?;
                Some(Comparison::InList { operand, values })
            }
            _ => None,
        }
    }

    /// Evaluates a comparison on the encoded row, without decoding the row. Returns `None` if the
    /// comparison needs the general expression evaluator.
    pub(super) fn holds(
        &self,
        view: &RowView<'_>,
        parameters: &[Datum],
    ) -> SqlResult<Option<bool>> {
        match self {
            Comparison::Pair { left, test, right } => {
                let (Some(left), Some(right)) =
                    (left.value(view, parameters)?, right.value(view, parameters)?)
                else {
                    return Ok(None);
                };
                Ok(match left.order(&right) {
                    Order::Known(order) => Some(test.accepts(order)),
                    Order::Unknown => Some(false),
                    Order::Unsupported => None,
                })
            }
            Comparison::InList { operand, values } => {
                let Some(found) = operand.value(view, parameters)? else {
                    return Ok(None);
                };
                for value in values {
                    let Some(value) = value.value(view, parameters)? else { return Ok(None) };
                    match found.order(&value) {
                        Order::Known(Ordering::Equal) => return Ok(Some(true)),
                        Order::Known(_) | Order::Unknown => {}
                        Order::Unsupported => return Ok(None),
                    }
                }
                Ok(Some(false))
            }
            Comparison::IsNull { position, .. } | Comparison::Elements { position, .. }
                if !view.has(*position) =>
            {
                Ok(None)
            }
            Comparison::IsNull { position, negated } => {
                Ok(Some(view.is_null(*position) != *negated))
            }
            Comparison::Elements { position, .. } if view.is_null(*position) => Ok(Some(false)),
            Comparison::Elements { position, operand, wanted } => {
                let Some(OperandValue::Value(operand)) = operand.value(view, parameters)? else {
                    return Ok(None);
                };
                let values = match (operand, wanted) {
                    (_, Wanted::Value) => std::slice::from_ref(operand),
                    (Datum::Array(array), Wanted::All | Wanted::Any) => array.elements.as_slice(),
                    (_, Wanted::All | Wanted::Any) => return Ok(None),
                };
                let needs_all = matches!(wanted, Wanted::All);
                for value in values {
                    limits::check();
                    if (view.array_contains(*position, value)? == Some(true)) != needs_all {
                        return Ok(Some(!needs_all));
                    }
                }
                Ok(Some(needs_all))
            }
        }
    }
}

impl PushedProgram {
    /// Compiles the scan's filter for evaluation in storage. Returns `None` if the scan has no
    /// filter, or if the filter cannot be pushed down.
    pub fn new(scan: &Scan, codec: &Arc<RowCodec>) -> Option<PushedProgram> {
        let filter = scan.filter.as_ref().filter(|filter| is_pushable(filter))?;
        let conditions = match filter {
            Expr::And(conditions) => conditions.as_slice(),
            other => std::slice::from_ref(other),
        };
        let mut seen = vec![false; scan.columns.len()];
        let mut steps = Vec::with_capacity(conditions.len());
        let attribute = |index: usize| {
            let ScanColumn::Attribute(position) = *scan.columns.get(index)? else { return None };
            Some((position, *codec.types().get(position)?))
        };
        for condition in conditions.iter().cloned() {
            let comparison = Comparison::of(&condition, &attribute);
            let integers = IntegerComparison::of(&condition, &scan.columns, codec);
            let mut columns = Vec::new();
            if comparison.is_none() && integers.is_none() {
                let before = seen.clone();
                mark_columns(&condition, &mut seen);
                columns = (0..seen.len()).filter(|&at| seen[at] && !before[at]).collect();
            }
            steps.push(Step { condition, comparison, integers, columns });
        }
        steps.sort_by_key(|step| step.comparison.is_none());
        let sets = constant_sets(steps.iter().map(|step| &step.condition));
        Some(PushedProgram { steps, columns: scan.columns.clone(), sets, codec: Arc::clone(codec) })
    }

    /// The conditions, in the order in which they are evaluated.
    pub fn conditions(&self) -> impl Iterator<Item = &Expr> {
        self.steps.iter().map(|step| &step.condition)
    }
}

/// A filter that storage evaluates: a [`PushedProgram`] together with the parameter values of one
/// execution of the scan.
pub struct PushedFilter {
    program: Arc<PushedProgram>,
    env: Arc<dyn Environment>,
    parameters: Arc<[Datum]>,
    exec: Vec<Datum>,
    caches: Arc<Caches>,
}

/// The longest IN list that is searched linearly. A longer list is put into a hash set.
const LIST_MAX: usize = 8;
/// The maximum encoded size of a constant in a filter that is sent to remote storage. A comparison
/// with a longer constant is not sent.
const SENT_VALUE_BYTES: usize = 1 << 10;

type PartialRow = SmallVec<Datum, 12>;

impl PushedFilter {
    pub fn new(program: &Arc<PushedProgram>, context: &Context) -> PushedFilter {
        PushedFilter {
            program: Arc::clone(program),
            env: Arc::clone(context.shared_env()),
            parameters: Arc::clone(context.parameters()),
            exec: context.exec_parameters.borrow().clone(),
            caches: Arc::clone(&context.caches),
        }
    }

    pub(crate) fn holds(&self, key: &[u8], value: &[u8]) -> SqlResult<bool> {
        let program = &*self.program;
        let view = RowView::new(value)?;
        let mut row = PartialRow::new();
        for step in &program.steps {
            let mut known = match &step.integers {
                Some(integers) => {
                    integers.holds(&view, &self.parameters, &self.exec, &self.caches)?
                }
                None => None,
            };
            if let (None, Some(comparison)) = (known, &step.comparison) {
                known = comparison.holds(&view, &self.parameters)?;
            }
            let holds = match known {
                Some(holds) => holds,
                None => self.evaluate(step, &mut row, &view, key)?,
            };
            if !holds {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Converts a comparison of a column with constants to a form that another node can evaluate.
    fn column_test(&self, comparison: &Comparison) -> Option<ColumnTest> {
        let constant = |operand| match operand {
            &Operand::Parameter(number) => self.parameters.get(number).cloned(),
            Operand::Value(value) => Some(value.clone()),
            Operand::Attribute { .. } | Operand::Element { .. } | Operand::Cardinality { .. } => {
                None
            }
        };
        let orders = [Ordering::Less, Ordering::Equal, Ordering::Greater];
        let (column, accepted, values) = match comparison {
            Comparison::Pair { left: column @ Operand::Attribute { .. }, test, right } => {
                (column, orders.map(|order| test.accepts(order)), vec![constant(right)?])
            }
            Comparison::Pair { left, test, right } => {
                (right, orders.map(|order| test.accepts(order.reverse())), vec![constant(left)?])
            }
            Comparison::InList { operand, values } => {
                let values = values.iter().map(|one| constant(one).filter(|one| !one.is_null()));
                (operand, orders.map(Ordering::is_eq), values.collect::<Option<_>>()?)
            }
            Comparison::IsNull { .. } | Comparison::Elements { .. } => return None,
        };
        let &Operand::Attribute { position, type_oid } = column else { return None };
        if !is_sent(type_oid) {
            return None;
        }
        let encode = |value| {
            let mut bytes = Vec::new();
            encoding::write_datum(value, &mut bytes);
            bytes
        };
        let values: Vec<Vec<u8>> = values.iter().map(encode).collect();
        let is_small = values.iter().all(|value| value.len() <= SENT_VALUE_BYTES);
        is_small.then_some(ColumnTest { column: position, type_oid, accepted, values })
    }

    fn evaluate(
        &self,
        step: &Step,
        row: &mut PartialRow,
        view: &RowView<'_>,
        key: &[u8],
    ) -> SqlResult<bool> {
        let program = &*self.program;
        row.extend((row.len()..program.columns.len()).map(|_| Datum::Null));
        let mut fill = |column: usize| {
            decode_into(program.columns[column], &program.codec, view, key, &mut row[column])
        };
        for &column in &step.columns {
            fill(column)?;
        }
        if step.comparison.is_some() || step.integers.is_some() {
            // `step.columns` is not precomputed for a simple comparison, because such a step rarely
            // falls back to general evaluation. Find and decode its columns now.
            let mut used: SmallVec<bool, 32> =
                std::iter::repeat_n(false, program.columns.len()).collect();
            mark_columns(&step.condition, &mut used);
            (0..used.len()).filter(|&column| used[column]).try_for_each(fill)?;
        }
        let scope = Scope::detached(&*self.env, &self.parameters, &self.exec)
            .with_sets(&program.sets, &self.caches);
        is_true(&step.condition, row, &scope)
    }
}

/// The value of an operand for one row.
enum OperandValue<'a> {
    Own(Datum),
    Value(&'a Datum),
    /// Text borrowed from the encoded row.
    Text(&'a [u8]),
}

enum Order {
    Known(Ordering),
    /// The result of the comparison is unknown, because an operand is NULL.
    Unknown,
    Unsupported,
}

impl OperandValue<'_> {
    fn order(&self, other: &OperandValue<'_>) -> Order {
        fn datum<'a>(found: &'a OperandValue<'_>) -> Option<&'a Datum> {
            match found {
                OperandValue::Own(value) => Some(value),
                OperandValue::Value(value) => Some(value),
                OperandValue::Text(_) => None,
            }
        }
        let text = |found| match found {
            &OperandValue::Text(bytes) => Some(bytes),
            other => match datum(other) {
                Some(Datum::Text(text)) => Some(text.as_bytes()),
                _ => None,
            },
        };
        let is_null = |found| matches!(datum(found), Some(Datum::Null));
        if is_null(self) || is_null(other) {
            return Order::Unknown;
        }
        let order = match (datum(self), datum(other)) {
            (Some(left), Some(right)) => direct::order(left, right),
            _ => text(self).zip(text(other)).map(|(left, right)| left.cmp(right)),
        };
        order.map_or(Order::Unsupported, Order::Known)
    }
}

impl RowFilter for PushedFilter {
    fn apply(&self, key: &[u8], value: &[u8]) -> Result<Filtered, Box<dyn Error + Send + Sync>> {
        match self.holds(key, value) {
            Ok(true) => Ok(Filtered::Keep),
            Ok(false) => Ok(Filtered::Drop),
            // Another node has already filtered the rows that a summary stands for.
            Err(_) if is_summary(value) => Ok(Filtered::Keep),
            // The scan tests the row again, once it has loaded its large values.
            Err(_) if needs_loading(value, &self.program.columns) => Ok(Filtered::Keep),
            Err(error) => Err(boxed(error)),
        }
    }

    fn column_tests(&self) -> Vec<ColumnTest> {
        let comparisons = self.program.steps.iter().filter_map(|step| step.comparison.as_ref());
        comparisons.filter_map(|comparison| self.column_test(comparison)).collect()
    }
}
