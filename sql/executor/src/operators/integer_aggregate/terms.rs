//! Aggregate arguments of type `numeric`: sums, differences and products of columns and fixed
//! values, computed without a `Datum` for each step.

use functions::CastPath;
use planner::expression::{Cast, Expr};
use planner::optimize::fold::invariants::marked;
use types::numeric::Numeric;
use types::{Datum, SqlResult, oid};

use super::{Columns, Input, Operand, Source};
use crate::evaluate::{Scope, evaluate};
use crate::inspect::expression_type;

/// The maximum depth of a [`Term`]. It bounds the stack use.
const DEPTH_MAX: u32 = 8;

type Operation = fn(&Numeric, &Numeric) -> SqlResult<Numeric>;

pub(super) enum Term {
    /// A value that is the same for all rows. `None` is NULL.
    Fixed(Option<Numeric>),
    Column(Source),
    /// An integer column that is cast to `numeric`.
    Integer(Operand),
    Arithmetic(Operation, Box<[Term; 2]>),
}

fn number_of(value: Datum) -> Option<Numeric> {
    if let Datum::Numeric(number) = value { Some(number) } else { None }
}

/// Whether `cast` converts `integer`, `bigint` or `smallint` to `numeric` without a precision.
fn is_from_integer(cast: &Cast) -> bool {
    let CastPath::Function { cast: definition } = &cast.path else { return false };
    matches!(definition.function, 1740 | 1781 | 1782) && cast.ty.modifier < 0
}

fn is_fixed(expression: &Expr) -> bool {
    match expression {
        Expr::Constant { .. } | Expr::Parameter { .. } | Expr::ExecParameter { .. } => true,
        Expr::Cast(cast) => is_from_integer(cast) && is_fixed(&cast.operand),
        other => marked(other).is_some(),
    }
}

impl Term {
    /// Returns `None` if `expression` has another form, or if a fixed part of it raises an error.
    pub(super) fn of(
        expression: &Expr,
        columns: &Columns<'_>,
        scope: &Scope<'_>,
        depth: u32,
    ) -> Option<Term> {
        if expression_type(expression).oid != oid::NUMERIC || depth > DEPTH_MAX {
            return None;
        }
        if is_fixed(expression) {
            return Some(Term::Fixed(number_of(evaluate(expression, &[], scope).ok()?)));
        }
        match expression {
            Expr::Cast(cast) if is_from_integer(cast) => {
                Operand::of(&cast.operand, columns).map(Term::Integer)
            }
            Expr::Call(call) => {
                let operation: Operation = match call.function.oid {
                    1724 => Numeric::add,
                    1725 => Numeric::sub,
                    1726 => Numeric::mul,
                    _ => return None,
                };
                let [left, right] = call.arguments.as_slice() else { return None };
                let term = |operand| Term::of(operand, columns, scope, depth + 1);
                Some(Term::Arithmetic(operation, Box::new([term(left)?, term(right)?])))
            }
            column => {
                let source = columns.source_of(column)?;
                let is_number = |value: &Datum| matches!(value, Datum::Numeric(_));
                let has_type = columns.holds_only(source, |ty| ty == oid::NUMERIC, is_number);
                has_type.then_some(Term::Column(source))
            }
        }
    }

    /// The term's value in a row; `None` for NULL.
    pub(super) fn read(&self, input: &Input<'_>) -> SqlResult<Option<Numeric>> {
        match self {
            Term::Fixed(number) => Ok(number.clone()),
            Term::Column(source) => {
                if let Source::Encoded(position) = source
                    && let Some(number) = input.view.raw(*position)?.and_then(Numeric::from_stored)
                {
                    return Ok(Some(number));
                }
                input.value(*source).map(number_of)
            }
            Term::Integer(operand) => Ok(operand.read(input)?.map(Numeric::from)),
            Term::Arithmetic(operation, operands) => {
                match (operands[0].read(input)?, operands[1].read(input)?) {
                    (Some(left), Some(right)) => operation(&left, &right).map(Some),
                    _ => Ok(None),
                }
            }
        }
    }
}
