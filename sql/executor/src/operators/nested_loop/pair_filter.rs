//! Tests the condition of a nested loop without evaluating it for each pair of rows.
//!
//! Each operand that reads only one side is computed once for each row of that side. Testing a pair
//! then only compares these values. Where they do not decide, the join evaluates its condition.

use functions::Volatility;
use planner::expression::Expr;
use planner::optimize::failures::may_compute_early;
use planner::walk;
use types::{Datum, Row, SqlResult};

use crate::context::Context;
use crate::evaluate::direct::{self, Test};
use crate::evaluate::{Scope, evaluate, is_true};
use crate::inspect::is_pure;
use crate::memory::{Reservation, datum_bytes};
use crate::node::is_data_error;
use crate::operators::memo::may_keep;

/// The value of an operand, or `None` if computing it raised an error.
type Value = Option<Datum>;

pub(super) struct PairFilter {
    /// The terms of the condition, apart from `left_terms` and `subquery_terms`.
    terms: Vec<Part>,
    /// The terms that read only the left row.
    left_terms: Vec<Part>,
    /// The terms that read only the left row and have a subquery. They are evaluated last.
    subquery_terms: Vec<Expr>,
    operands: Operands,
    left_values: Vec<Value>,
    left_verdict: Verdict,
    /// Whether `subquery_terms` are known to hold for the left row.
    subqueries_hold: bool,
    /// The operands of the first `rows` right rows, row after row.
    right_values: Vec<Value>,
    rows: usize,
    reservation: Reservation,
}

/// Expressions over the left row, and over the right row.
struct Operands {
    left: Vec<Expr>,
    right: Vec<Expr>,
    left_width: usize,
    allows_stable: bool,
}

/// A part of the condition. The numbers are positions among the [`Operands`].
enum Part {
    And(Vec<Part>),
    Or(Vec<Part>),
    Left(usize),
    Right(usize),
    Comparison(usize, Test, usize),
    Distinct { left: usize, right: usize, negated: bool },
    Other,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Fails,
    Undecided,
    Holds,
}

impl From<bool> for Verdict {
    fn from(holds: bool) -> Verdict {
        if holds { Verdict::Holds } else { Verdict::Fails }
    }
}

impl PairFilter {
    /// Returns `None` if the condition has no part that can be tested this way. `allows_stable` says that
    /// a stable function returns the same value throughout the join.
    pub fn new(
        condition: &Expr,
        left_width: usize,
        allows_stable: bool,
        context: &Context,
    ) -> Option<PairFilter> {
        if walk::has_effects(condition) {
            return None;
        }
        let mut operands =
            Operands { left: Vec::new(), right: Vec::new(), left_width, allows_stable };
        let (mut terms, mut left_terms, mut subquery_terms) = (Vec::new(), Vec::new(), Vec::new());
        let all =
            if let Expr::And(all) = condition { all } else { std::slice::from_ref(condition) };
        for term in all {
            match operands.part(term) {
                part @ Part::Left(_) => left_terms.push(part),
                Part::Other if allows_stable && operands.is_left(term) => {
                    subquery_terms.push(term.clone());
                }
                part => terms.push(part),
            }
        }
        let is_useful =
            terms.len() < all.len() || terms.iter().any(|part| !matches!(part, Part::Other));
        is_useful.then(|| PairFilter {
            terms,
            left_terms,
            subquery_terms,
            operands,
            left_values: Vec::new(),
            left_verdict: Verdict::Undecided,
            subqueries_hold: false,
            right_values: Vec::new(),
            rows: 0,
            reservation: Reservation::new(context.memory()),
        })
    }

    /// Begins the search for a left row. Returns `false` if no right row can match it.
    pub fn start(&mut self, left: &[Datum], context: &Context) -> SqlResult<bool> {
        self.left_values.clear();
        compute(&self.operands.left, left, &context.scope(), &mut self.left_values)?;
        self.left_verdict = all_hold(&self.left_terms, &self.left_values, &[]);
        self.subqueries_hold = self.subquery_terms.is_empty();
        let is_null = |part: &Part| matches!(part, Part::Comparison(at, ..) if matches!(self.left_values[*at], Some(Datum::Null)));
        Ok(self.left_verdict != Verdict::Fails && !self.terms.iter().any(is_null))
    }

    /// Computes the operands of the new ones among the right `rows`. Returns `false` if they take too
    /// much memory.
    pub fn add_rows(&mut self, rows: &[Row], context: &Context) -> SqlResult<bool> {
        if self.rows == rows.len() {
            return Ok(true);
        }
        let scope = context.scope();
        let bytes = |value: &Value| value.as_ref().map_or(size_of::<Datum>(), datum_bytes);
        for row in &rows[self.rows..] {
            let known = self.right_values.len();
            compute(&self.operands.right, row, &scope, &mut self.right_values)?;
            self.rows += 1;
            self.reservation.grow(self.right_values[known..].iter().map(bytes).sum());
            if !may_keep(&self.reservation, context) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    #[inline]
    fn test(&self, row: usize) -> Verdict {
        let width = self.operands.right.len();
        all_hold(&self.terms, &self.left_values, &self.right_values[row * width..][..width])
    }

    /// Finds the first right row from position `from` on that may match the left row.
    pub fn find(&self, from: usize) -> Option<(usize, Verdict)> {
        let test = |at: usize| {
            let verdict = self.test(at);
            (verdict != Verdict::Fails).then(|| (at, verdict.min(self.left_verdict)))
        };
        (from..self.rows).find_map(test)
    }

    /// Whether the terms with subqueries hold. Call it once all other terms hold for a pair.
    pub fn subqueries_hold(&mut self, left: &[Datum], context: &Context) -> SqlResult<bool> {
        if !self.subqueries_hold {
            for term in &self.subquery_terms {
                if !is_true(term, left, &context.scope())? {
                    return Ok(false);
                }
            }
            self.subqueries_hold = true;
        }
        Ok(true)
    }
}

fn compute(
    operands: &[Expr],
    row: &[Datum],
    scope: &Scope<'_>,
    values: &mut Vec<Value>,
) -> SqlResult<()> {
    for operand in operands {
        values.push(match evaluate(operand, row, scope) {
            // The join raises this error if its condition gets as far as the operand.
            Err(error) if is_data_error(&error) => None,
            value => Some(value?),
        });
    }
    Ok(())
}

impl Operands {
    fn is_left(&self, value: &Expr) -> bool {
        walk::all_columns(value, &|index| index < self.left_width)
    }

    fn is_right(&self, value: &Expr) -> bool {
        walk::all_columns(value, &|index| index >= self.left_width)
    }

    fn may_compute(&self, value: &Expr) -> bool {
        is_pure(value)
            && may_compute_early(value)
            && (self.allows_stable || walk::volatility(value) == Volatility::Immutable)
    }

    fn add_left(&mut self, value: &Expr) -> usize {
        self.left.push(value.clone());
        self.left.len() - 1
    }

    fn add_right(&mut self, value: &Expr) -> usize {
        let mut value = value.clone();
        walk::replace(&mut value, &mut |part| {
            let Expr::Column { index, ty } = part else { return None };
            Some(Expr::Column { index: index - self.left_width, ty: *ty })
        });
        self.right.iter().position(|known| walk::same(known, &value)).unwrap_or_else(|| {
            self.right.push(value);
            self.right.len() - 1
        })
    }

    /// Adds two operands that read one side each. Also returns whether the first is the right one.
    fn add_pair(&mut self, first: &Expr, second: &Expr) -> Option<(usize, usize, bool)> {
        let is_swapped = !self.is_left(first);
        let (left, right) = if is_swapped { (second, first) } else { (first, second) };
        (self.is_left(left)
            && self.is_right(right)
            && self.may_compute(left)
            && self.may_compute(right))
        .then(|| (self.add_left(left), self.add_right(right), is_swapped))
    }

    fn comparison(&mut self, term: &Expr, negated: bool) -> Option<Part> {
        let Expr::Call(call) = term else { return None };
        let (test, [first, second]) =
            (direct::local_test_of(call.function.oid)?, &call.arguments[..])
        else {
            return None;
        };
        let (left, right, is_swapped) = self.add_pair(first, second)?;
        let test = if is_swapped { test.swapped() } else { test };
        Some(Part::Comparison(left, if negated { test.negated() } else { test }, right))
    }

    fn part(&mut self, term: &Expr) -> Part {
        limits::check();
        if self.is_left(term) || self.is_right(term) {
            return match (self.may_compute(term), self.is_left(term)) {
                (true, true) => Part::Left(self.add_left(term)),
                (true, false) => Part::Right(self.add_right(term)),
                (false, _) => Part::Other,
            };
        }
        let part = match term {
            Expr::And(terms) => Some(Part::And(terms.iter().map(|term| self.part(term)).collect())),
            Expr::Or(terms) => Some(Part::Or(terms.iter().map(|term| self.part(term)).collect())),
            Expr::Not(operand) => self.comparison(operand, true),
            Expr::Distinct { left, right, equal, negated }
                if direct::test_of(equal.oid) == Some(Test::Equal) =>
            {
                let pair = self.add_pair(left, right);
                pair.map(|(left, right, _)| Part::Distinct { left, right, negated: *negated })
            }
            other => self.comparison(other, false),
        };
        part.unwrap_or(Part::Other)
    }
}

#[inline]
fn all_hold(parts: &[Part], left: &[Value], right: &[Value]) -> Verdict {
    let mut verdict = Verdict::Holds;
    for part in parts {
        match part.verdict(left, right) {
            Verdict::Fails => return Verdict::Fails,
            Verdict::Undecided => verdict = Verdict::Undecided,
            Verdict::Holds => {}
        }
    }
    verdict
}

impl Part {
    #[inline(always)]
    fn verdict(&self, left: &[Value], right: &[Value]) -> Verdict {
        let Part::Comparison(first, test, second) = self else {
            return self.general_verdict(left, right);
        };
        match (&left[*first], &right[*second]) {
            (Some(Datum::Int4(left)), Some(Datum::Int4(right))) => {
                test.accepts(left.cmp(right)).into()
            }
            (Some(Datum::Null), Some(_)) | (Some(_), Some(Datum::Null)) => Verdict::Fails,
            (Some(left), Some(right)) => direct::order(left, right)
                .map_or(Verdict::Undecided, |order| test.accepts(order).into()),
            (None, _) | (_, None) => Verdict::Undecided,
        }
    }

    fn general_verdict(&self, left: &[Value], right: &[Value]) -> Verdict {
        let of_value = |value: &Value| match value {
            Some(value) => matches!(value, Datum::Bool(true)).into(),
            None => Verdict::Undecided,
        };
        match self {
            Part::And(parts) => {
                limits::check();
                all_hold(parts, left, right)
            }
            Part::Or(parts) => {
                let verdicts = parts.iter().map(|part| part.verdict(left, right));
                verdicts.max().unwrap_or(Verdict::Fails)
            }
            Part::Left(at) => of_value(&left[*at]),
            Part::Right(at) => of_value(&right[*at]),
            Part::Distinct { left: first, right: second, negated } => {
                let is_same = match (&left[*first], &right[*second]) {
                    (Some(left), Some(right)) if left.is_null() || right.is_null() => {
                        Some(left.is_null() == right.is_null())
                    }
                    (Some(left), Some(right)) => {
                        direct::order(left, right).map(|order| order.is_eq())
                    }
                    (None, _) | (_, None) => None,
                };
                is_same.map_or(Verdict::Undecided, |is_same| (is_same == *negated).into())
            }
            Part::Comparison(..) | Part::Other => Verdict::Undecided,
        }
    }
}
