//! Evaluates expressions over one row.
//!
//! Logic is three-valued: NULL is unknown. AND and OR short-circuit, CASE and COALESCE evaluate
//! only the branch taken, and strict functions are not called with a NULL.

pub mod array_sets;
pub mod assignment;
pub mod collections;
pub mod direct;
pub mod integers;
mod invariants;
pub mod subplan;

use std::borrow::Cow;
use std::cell::RefCell;
use std::cmp::Ordering;
use std::sync::Arc;

use functions::{CastPath, EvalContext, FunctionDef, invoke};
use hashbrown::HashTable;
use planner::expression::{Call, Cast, DomainCheck, ExecParameter, Expr, RowOperator};
use planner::optimize::fold::invariants::marked;
use protocol::threshold::Threshold;
use smallvec::SmallVec;
use types::{Datum, Oid, SqlError, SqlResult, compare, oid, sqlstate};

use self::array_sets::ArraySets;
pub use self::integers::evaluate_integer;
use self::invariants::Invariants;
use crate::context::{Context, internal};
use crate::environment::Environment;
use crate::inspect::{expression_type, walk};
use crate::keys::{FastMap, hash_all, normalize, same};

/// The constants of an IN list or array, as a hash set for fast membership tests.
#[derive(Default)]
pub struct InSet {
    /// The values other than NULL, each with its hash.
    values: HashTable<(u64, Datum)>,
    has_null: bool,
}

impl InSet {
    fn insert(&mut self, value: Datum) {
        if value.is_null() {
            self.has_null = true;
        } else if self.find(&value) != Some(true) {
            let hash = hash_all([&value]);
            self.values.insert_unique(hash, (hash, value), |known| known.0);
        }
    }

    /// Whether the set contains `value`, which must not be NULL. Returns `None` for unknown, which
    /// is the result if the set has a NULL but not `value`.
    fn find(&self, value: &Datum) -> Option<bool> {
        let hash = hash_all([value]);
        let is_found =
            self.values.find(hash, |known| known.0 == hash && same(&known.1, value)).is_some();
        (is_found || !self.has_null).then_some(is_found)
    }
}

/// IN lists at least this long are looked up by hash.
const HASHED_LIST_LENGTH: Threshold = Threshold::new(9, 1..=4);

/// What the expressions of one execution compute only once, on whichever thread.
#[derive(Default)]
pub(crate) struct Caches {
    arrays: ArraySets,
    invariants: Option<Invariants>,
}

impl Caches {
    pub fn new(env: Arc<dyn Environment>) -> Caches {
        Caches { arrays: ArraySets::default(), invariants: Some(Invariants::new(env)) }
    }

    /// The value of the invariant with this number, if it is known.
    #[inline]
    pub fn invariant(&self, number: usize) -> Option<&Datum> {
        self.invariants.as_ref()?.known(number)
    }
}

/// The inputs of an expression other than its row: session, parameters and cached sets.
pub struct Scope<'a> {
    pub session: &'a dyn EvalContext,
    pub parameters: &'a [Datum],
    exec: ExecValues<'a>,
    sets: Sets<'a>,
    arrays: Option<&'a ArraySets>,
    invariants: Option<&'a Invariants>,
    pub context: Option<&'a Context>,
}

enum ExecValues<'a> {
    Fixed(&'a [Datum]),
    Slots(&'a RefCell<Vec<Datum>>),
}

enum Sets<'a> {
    None,
    Fixed(&'a FastMap<usize, Arc<InSet>>),
    Growing(&'a RefCell<FastMap<usize, Arc<InSet>>>),
}

impl<'a> Scope<'a> {
    #[inline]
    pub(crate) fn of(context: &'a Context) -> Scope<'a> {
        Scope {
            session: context.env(),
            parameters: context.parameters(),
            exec: ExecValues::Slots(&context.exec_parameters),
            sets: Sets::Growing(&context.in_sets),
            arrays: Some(&context.caches.arrays),
            invariants: context.caches.invariants.as_ref(),
            context: Some(context),
        }
    }

    /// Creates a scope without a statement context. It can evaluate only expressions without
    /// subqueries, such as constants, CHECK constraints and filters that run in storage.
    #[inline]
    pub fn detached(
        session: &'a dyn EvalContext,
        parameters: &'a [Datum],
        exec: &'a [Datum],
    ) -> Scope<'a> {
        Scope {
            session,
            parameters,
            exec: ExecValues::Fixed(exec),
            sets: Sets::None,
            arrays: None,
            invariants: None,
            context: None,
        }
    }

    /// Runs `body` in a scope in which the executor's internal parameter `slot` has this value.
    fn with_slot<T>(
        &self,
        slot: ExecParameter,
        value: Datum,
        body: impl FnOnce(&Scope<'_>) -> SqlResult<T>,
    ) -> SqlResult<T> {
        match &self.exec {
            ExecValues::Slots(slots) => {
                {
                    let mut slots = slots.borrow_mut();
                    if slot >= slots.len() {
                        slots.resize(slot + 1, Datum::Null);
                    }
                    slots[slot] = value;
                }
                body(self)
            }
            ExecValues::Fixed(values) => {
                let mut values = values.to_vec();
                if slot >= values.len() {
                    values.resize(slot + 1, Datum::Null);
                }
                values[slot] = value;
                let sets = match &self.sets {
                    Sets::None => Sets::None,
                    Sets::Fixed(sets) => Sets::Fixed(sets),
                    Sets::Growing(sets) => Sets::Growing(sets),
                };
                body(&Scope {
                    session: self.session,
                    parameters: self.parameters,
                    exec: ExecValues::Fixed(&values),
                    sets,
                    arrays: self.arrays,
                    invariants: self.invariants,
                    context: self.context,
                })
            }
        }
    }

    #[inline]
    pub(crate) fn with_sets(
        mut self,
        sets: &'a FastMap<usize, Arc<InSet>>,
        caches: &'a Caches,
    ) -> Scope<'a> {
        self.sets = Sets::Fixed(sets);
        (self.arrays, self.invariants) = (Some(&caches.arrays), caches.invariants.as_ref());
        self
    }
}

/// Binds `$name` to a reference to the value of an expression, or returns its error. A computed value
/// stays where it was built, because moving it would stall the CPU.
macro_rules! let_value {
    ($name:ident = $expression:expr, $row:expr, $scope:expr) => {
        let computed;
        let $name: &Datum = match $crate::evaluate::known_value($expression, $row, $scope) {
            Some(value) => value,
            None => {
                computed = $crate::evaluate::evaluate($expression, $row, $scope);
                match computed {
                    Ok(ref value) => value,
                    Err(error) => return Err(error),
                }
            }
        };
    };
}
pub(crate) use let_value;

/// Whether a condition is true. NULL counts as false.
pub fn is_true(expression: &Expr, row: &[Datum], scope: &Scope<'_>) -> SqlResult<bool> {
    // Stop at the first conjunct that is false or NULL, because the later conjuncts might raise
    // errors.
    if let Expr::And(parts) = expression {
        for part in parts {
            if truth(part, row, scope)? != Some(true) {
                return Ok(false);
            }
        }
        return Ok(true);
    }
    Ok(truth(expression, row, scope)? == Some(true))
}

/// Evaluates a boolean expression, with `None` for NULL. Logic and comparisons create no `Datum`.
fn truth(expression: &Expr, row: &[Datum], scope: &Scope<'_>) -> SqlResult<Option<bool>> {
    if let Expr::Call(call) = expression
        && let Some(test) = direct::local_test_of(call.function.oid)
        && let [left, right] = call.arguments.as_slice()
    {
        return compared(call, (left, test, right), row, scope);
    }
    match expression {
        Expr::And(parts) => connect(parts, false, row, scope),
        Expr::Or(parts) => connect(parts, true, row, scope),
        Expr::Not(operand) => {
            limits::check();
            Ok(truth(operand, row, scope)?.map(|value| !value))
        }
        other => {
            let_value!(value = other, row, scope);
            Ok(truth_of(value))
        }
    }
}

#[inline]
fn truth_of(value: &Datum) -> Option<bool> {
    if let Datum::Bool(value) = value { Some(*value) } else { None }
}

#[inline]
fn compared(
    call: &Call,
    (left, test, right): (&Expr, direct::Test, &Expr),
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Option<bool>> {
    if let Some(left) = integers::operand(left, row, scope.parameters, 0)
        && let Some(right) = integers::operand(right, row, scope.parameters, 0)
    {
        return Ok(Some(test.accepts(left.cmp(&right))));
    }
    let_value!(left = left, row, scope);
    let_value!(right = right, row, scope);
    if left.is_null() || right.is_null() {
        return Ok(None);
    }
    match direct::order(left, right) {
        Some(order) => Ok(Some(test.accepts(order))),
        None => call_test(&call.function, left.clone(), right.clone(), scope),
    }
}

/// Whether an optional condition is true. An absent condition is true.
pub fn holds(condition: Option<&Expr>, row: &[Datum], scope: &Scope<'_>) -> SqlResult<bool> {
    condition.map_or(Ok(true), |condition| is_true(condition, row, scope))
}

/// As [`evaluate`], without copying columns, constants and invariants.
#[inline]
pub fn evaluate_borrowed<'a>(
    expression: &'a Expr,
    row: &'a [Datum],
    scope: &Scope<'a>,
) -> SqlResult<Cow<'a, Datum>> {
    match known_value(expression, row, scope) {
        Some(value) => Ok(Cow::Borrowed(value)),
        None => evaluate(expression, row, scope).map(Cow::Owned),
    }
}

/// The value of a column, a constant, a parameter or an invariant that has been computed.
#[inline]
pub(crate) fn known_value<'a>(
    expression: &'a Expr,
    row: &'a [Datum],
    scope: &Scope<'a>,
) -> Option<&'a Datum> {
    match expression {
        Expr::Column { index, .. } => row.get(*index),
        Expr::Constant { value, .. } => Some(value),
        Expr::Parameter { number, .. } => scope.parameters.get(*number),
        Expr::Cast(cast) => match cast.operand {
            Expr::Column { index, .. } if is_relabeled_column(cast) => row.get(index),
            _ => None,
        },
        Expr::Let { .. } => scope.invariants?.known(marked(expression)?.0),
        // Other expressions must be evaluated.
        _ => None,
    }
}

/// Whether a cast only gives a column, typically a `varchar`, the type `text`.
pub(crate) fn is_relabeled_column(cast: &Cast) -> bool {
    matches!(cast.path, CastPath::Relabel { target: oid::TEXT })
        && matches!(cast.operand, Expr::Column { .. })
}

fn evaluate_invariant(number: usize, invariant: &Expr, scope: &Scope<'_>) -> SqlResult<Datum> {
    let compute = || evaluate(invariant, &[], scope);
    let Some(invariants) = scope.invariants else { return compute() };
    match invariants.known(number) {
        Some(value) => Ok(value.clone()),
        None => invariants.compute(number, compute),
    }
}

#[inline]
pub fn evaluate(expression: &Expr, row: &[Datum], scope: &Scope<'_>) -> SqlResult<Datum> {
    match expression {
        Expr::Column { index, .. } if *index < row.len() => Ok(row[*index].clone()),
        Expr::Call(call) => evaluate_call(call, row, scope),
        other => evaluate_any(other, row, scope),
    }
}

fn evaluate_any(expression: &Expr, row: &[Datum], scope: &Scope<'_>) -> SqlResult<Datum> {
    limits::check();
    match expression {
        Expr::Constant { value, .. } => Ok(value.clone()),
        Expr::Column { .. } | Expr::Parameter { .. } => match known_value(expression, row, scope) {
            Some(value) => Ok(value.clone()),
            None => Err(internal("an expression reads a column or parameter that was not given")),
        },
        Expr::ExecParameter { id, .. } => Ok(match scope.exec {
            ExecValues::Fixed(values) => values.get(*id).cloned(),
            ExecValues::Slots(slots) => slots.borrow().get(*id).cloned(),
        }
        .unwrap_or_default()),
        Expr::Call(call) => evaluate_call(call, row, scope),
        Expr::And(_) | Expr::Or(_) | Expr::Not(_) => {
            Ok(truth(expression, row, scope)?.map_or(Datum::Null, Datum::Bool))
        }
        Expr::IsNull { operand, negated } => {
            let_value!(value = operand, row, scope);
            Ok(Datum::Bool(test_null(value, *negated)))
        }
        Expr::BooleanTest { operand, value, negated } => {
            let actual = truth(operand, row, scope)?;
            Ok(Datum::Bool((actual == *value) != *negated))
        }
        Expr::Distinct { left, right, equal, negated } => {
            Ok(Datum::Bool(is_distinct(left, right, equal, row, scope)? != *negated))
        }
        Expr::Case { branches, otherwise, .. } => {
            for (condition, result) in branches {
                if is_true(condition, row, scope)? {
                    return evaluate(result, row, scope);
                }
            }
            otherwise.as_ref().map_or(Ok(Datum::Null), |result| evaluate(result, row, scope))
        }
        Expr::Coalesce { arguments, .. } => coalesce(arguments, row, scope),
        Expr::NullIf { left, right, equal, .. } => null_if(left, right, equal, row, scope),
        Expr::Extreme { greatest, arguments, ty } => {
            extreme(*greatest, arguments, ty.oid, row, scope)
        }
        Expr::Cast(cast) => evaluate_cast(cast, row, scope),
        Expr::InList { operand, list, equal, negated } => {
            let found = in_list(operand, list, equal, row, scope)?;
            Ok(found.map_or(Datum::Null, |found| Datum::Bool(found != *negated)))
        }
        Expr::AnyAll { operand, array, function, all } => {
            collections::any_all(operand, array, function, *all, row, scope)
        }
        Expr::Array { elements, element, nested } => {
            // The type `record` has no field names, so an array of anonymous records would lose
            // them. To keep the names, use as the element type an internal OID that identifies the
            // records' fields.
            let is_shaped = *element == oid::RECORD && !nested;
            let element = if is_shaped { collections::record_type(elements) } else { *element };
            collections::array(elements, element, *nested, row, scope)
        }
        Expr::Row { fields, .. } => record(fields, row, scope),
        Expr::Field { operand, index, .. } => match &*evaluate_borrowed(operand, row, scope)? {
            Datum::Record(fields) => {
                Ok(fields.get(*index).map_or(Datum::Null, |(_, value)| value.clone()))
            }
            _ => Ok(Datum::Null),
        },
        Expr::Subscript(subscript) => collections::subscript(subscript, row, scope),
        Expr::RowCompare { operator, pairs } => row_compare(*operator, pairs, row, scope),
        Expr::Let { slot, value, body } => {
            if let Some((number, invariant)) = marked(expression) {
                return evaluate_invariant(number, invariant, scope);
            }
            let value = evaluate(value, row, scope)?;
            scope.with_slot(*slot, value, |scope| evaluate(body, row, scope))
        }
        Expr::DomainCheck(check) => domain_check(check, row, scope),
        Expr::Assign(assignment) => assignment::assign(assignment, row, scope),
        Expr::SubPlan(plan) => match scope.context {
            Some(context) => subplan::evaluate(plan, row, context),
            None => Err(internal("a subquery cannot be evaluated here")),
        },
    }
}

fn is_distinct(
    left: &Expr,
    right: &Expr,
    equal: &FunctionDef,
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<bool> {
    let_value!(left = left, row, scope);
    let_value!(right = right, row, scope);
    Ok(match (left.is_null(), right.is_null()) {
        (true, true) => false,
        (true, false) | (false, true) => true,
        (false, false) => test_borrowed(equal, left, right, scope)? != Some(true),
    })
}

fn coalesce(arguments: &[Expr], row: &[Datum], scope: &Scope<'_>) -> SqlResult<Datum> {
    for argument in arguments {
        let value = evaluate(argument, row, scope)?;
        if !value.is_null() {
            return Ok(value);
        }
    }
    Ok(Datum::Null)
}

fn null_if(
    left: &Expr,
    right: &Expr,
    equal: &FunctionDef,
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Datum> {
    let left = evaluate(left, row, scope)?;
    let right = evaluate_borrowed(right, row, scope)?;
    if left.is_null() || right.is_null() {
        return Ok(left);
    }
    let is_same = test_borrowed(equal, &left, &right, scope)? == Some(true);
    Ok(if is_same { Datum::Null } else { left })
}

/// Evaluates the row constructor `ROW(…)`.
fn record(fields: &[Expr], row: &[Datum], scope: &Scope<'_>) -> SqlResult<Datum> {
    let mut values = SmallVec::<(Oid, Datum), 8>::with_capacity(fields.len());
    for field in fields {
        let field_type = functions::record_shapes::identifier(expression_type(field));
        values.push((field_type, evaluate(field, row, scope)?));
    }
    Ok(Datum::record(values.iter_mut().map(std::mem::take).collect::<Arc<[_]>>()))
}

/// `IS NULL` and `IS NOT NULL` on a composite value test each of its fields.
fn test_null(value: &Datum, negated: bool) -> bool {
    match value {
        Datum::Record(fields) => fields.iter().all(|(_, field)| field.is_null() != negated),
        _ => value.is_null() != negated,
    }
}

/// Evaluates AND or OR in three-valued logic. `decisive` is the operand value that determines the
/// result: false for AND, true for OR.
fn connect(
    parts: &[Expr],
    decisive: bool,
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Option<bool>> {
    limits::check();
    let mut unknown = false;
    for part in parts {
        match truth(part, row, scope)? {
            Some(value) if value == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => unknown = true,
        }
    }
    Ok((!unknown).then_some(!decisive))
}

fn evaluate_call(call: &Call, row: &[Datum], scope: &Scope<'_>) -> SqlResult<Datum> {
    if let Some(value) = integers::evaluate(call, row, scope.parameters) {
        return Ok(value);
    }
    limits::check();
    let apply = |arguments: &[Datum]| {
        if std::ptr::eq(&*call.function, &planner::intrinsics::RESOLVE_TID) {
            return crate::tids::resolve(arguments, scope.context);
        }
        invoke(&call.function, arguments, &call.argument_types, call.ty.oid, scope.session)
    };
    match (call.arguments.as_slice(), direct::local_test_of(call.function.oid)) {
        ([left, right], Some(test)) => {
            Ok(compared(call, (left, test, right), row, scope)?.map_or(Datum::Null, Datum::Bool))
        }
        ([only], _) => {
            let_value!(only = only, row, scope);
            apply(std::slice::from_ref(only))
        }
        ([left, right], None) => {
            let_value!(left = left, row, scope);
            let_value!(right = right, row, scope);
            apply(&[left.clone(), right.clone()])
        }
        ([first, second, third], _) => {
            let_value!(first = first, row, scope);
            let_value!(second = second, row, scope);
            let_value!(third = third, row, scope);
            apply(&[first.clone(), second.clone(), third.clone()])
        }
        (all, _) => {
            let mut arguments: SmallVec<Datum, 8> = SmallVec::with_capacity(all.len());
            for argument in all {
                arguments.push(evaluate(argument, row, scope)?);
            }
            apply(&arguments)
        }
    }
}

/// Calls a comparison function with two arguments. Returns `None` if the result is NULL.
pub fn call_test(
    function: &FunctionDef,
    left: Datum,
    right: Datum,
    scope: &Scope<'_>,
) -> SqlResult<Option<bool>> {
    let arguments = [left, right];
    let value = invoke(function, &arguments, &function.arguments, oid::BOOL, scope.session)?;
    Ok(match value {
        Datum::Bool(value) => Some(value),
        _ => None,
    })
}

/// As [`call_test`], without copying the values for the most common comparisons.
#[inline]
fn test_borrowed(
    function: &FunctionDef,
    left: &Datum,
    right: &Datum,
    scope: &Scope<'_>,
) -> SqlResult<Option<bool>> {
    if let Some(test) = direct::local_test_of(function.oid)
        && let Some(order) = direct::order(left, right)
    {
        return Ok(Some(test.accepts(order)));
    }
    call_test(function, left.clone(), right.clone(), scope)
}

/// Checks a value against the constraints of a domain. A CHECK that returns NULL passes.
fn domain_check(check: &DomainCheck, row: &[Datum], scope: &Scope<'_>) -> SqlResult<Datum> {
    let value = evaluate(&check.operand, row, scope)?;
    if check.not_null && value.is_null() {
        return Err(SqlError::new(
            sqlstate::NOT_NULL_VIOLATION,
            format!("domain {} does not allow null values", check.name),
        )
        .schema(check.schema.as_str())
        .data_type(check.name.as_str()));
    }
    scope.with_slot(check.slot, value.clone(), |scope| {
        for (name, condition) in &check.checks {
            if matches!(*evaluate_borrowed(condition, row, scope)?, Datum::Bool(false)) {
                return Err(SqlError::new(
                    sqlstate::CHECK_VIOLATION,
                    format!("value for domain {} violates check constraint \"{name}\"", check.name),
                )
                .schema(check.schema.as_str())
                .data_type(check.name.as_str())
                .constraint(name.as_str()));
            }
        }
        Ok(value)
    })
}

fn evaluate_cast(cast: &Cast, row: &[Datum], scope: &Scope<'_>) -> SqlResult<Datum> {
    let_value!(value = &cast.operand, row, scope);
    if value.is_null() && cast.path.is_strict() {
        return Ok(Datum::Null);
    }
    functions::apply_cast(scope.session, &cast.path, value, cast.ty.modifier, cast.explicit)
}

fn extreme(
    greatest: bool,
    arguments: &[Expr],
    type_oid: Oid,
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Datum> {
    let wanted = if greatest { Ordering::Greater } else { Ordering::Less };
    let mut best = Datum::Null;
    for argument in arguments {
        let value = evaluate(argument, row, scope)?;
        if value.is_null() {
            continue;
        }
        if best.is_null() || compare::compare_as(type_oid, &value, &best) == wanted {
            best = value;
        }
    }
    Ok(best)
}

fn in_list(
    operand: &Expr,
    list: &Arc<[Expr]>,
    equal: &FunctionDef,
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Option<bool>> {
    let_value!(value = operand, row, scope);
    if value.is_null() {
        return Ok(if list.is_empty() { Some(false) } else { None });
    }
    // Use a hash set of the IN list only for a built-in `=`, because the set cannot apply a
    // user-defined equality function.
    if equal.oid < oid::FIRST_USER_OID
        && let Some(set) = set_of(list, scope)
    {
        return Ok(set.find(&normalize(value.clone(), expression_type(operand).oid)));
    }
    let mut unknown = false;
    for item in list.iter() {
        let_value!(item = item, row, scope);
        match test_borrowed(equal, value, item, scope)? {
            Some(true) => return Ok(Some(true)),
            Some(false) => {}
            None => unknown = true,
        }
    }
    Ok(if unknown { None } else { Some(false) })
}

/// Hashes the constant IN lists in `expressions`, for [`Scope::with_sets`].
pub(crate) fn constant_sets<'a>(
    expressions: impl IntoIterator<Item = &'a Expr>,
) -> FastMap<usize, Arc<InSet>> {
    let mut sets = FastMap::default();
    for expression in expressions {
        walk(expression, &mut |part| {
            if let Expr::InList { list, .. } = part
                && let Some(set) = constant_set(list)
            {
                sets.insert(list.as_ptr() as usize, Arc::new(set));
            }
        });
    }
    sets
}

/// Returns the hash set of an IN list. A set that threads share is borrowed, so that they do not
/// contend for its reference count.
fn set_of<'a>(list: &Arc<[Expr]>, scope: &Scope<'a>) -> Option<Cow<'a, Arc<InSet>>> {
    if list.len() < HASHED_LIST_LENGTH.get() {
        return None;
    }
    let address = list.as_ptr() as usize;
    match scope.sets {
        Sets::None => None,
        Sets::Fixed(sets) => sets.get(&address).map(Cow::Borrowed),
        Sets::Growing(sets) => {
            if let Some(set) = sets.borrow().get(&address) {
                return Some(Cow::Owned(Arc::clone(set)));
            }
            let set = Arc::new(constant_set(list)?);
            sets.borrow_mut().insert(address, Arc::clone(&set));
            Some(Cow::Owned(set))
        }
    }
}

/// Builds a hash set from a list; `None` unless all items are constants.
fn constant_set(list: &[Expr]) -> Option<InSet> {
    let mut set = InSet::default();
    for item in list {
        let Expr::Constant { value, ty } = item else { return None };
        set.insert(normalize(value.clone(), ty.oid));
    }
    Some(set)
}

fn row_compare(
    operator: RowOperator,
    pairs: &[(Expr, Expr)],
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Datum> {
    let is_equality = matches!(operator, RowOperator::Equal | RowOperator::NotEqual);
    let mut unknown = false;
    let mut order = Ordering::Equal;
    for (left, right) in pairs {
        let type_oid = expression_type(left).oid;
        let left = normalize(evaluate(left, row, scope)?, type_oid);
        let right = normalize(evaluate(right, row, scope)?, type_oid);
        if left.is_null() || right.is_null() {
            if !is_equality {
                return Ok(Datum::Null);
            }
            unknown = true;
            continue;
        }
        order = compare::compare_as(type_oid, &left, &right);
        if order.is_ne() {
            break;
        }
    }
    if order.is_eq() && unknown {
        return Ok(Datum::Null);
    }
    Ok(Datum::Bool(match operator {
        RowOperator::Equal => order.is_eq(),
        RowOperator::NotEqual => order.is_ne(),
        RowOperator::Less => order.is_lt(),
        RowOperator::LessOrEqual => order.is_le(),
        RowOperator::Greater => order.is_gt(),
        RowOperator::GreaterOrEqual => order.is_ge(),
    }))
}
