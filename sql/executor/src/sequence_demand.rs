//! Tells the environment how many sequence values a statement is about to draw, so that one request to
//! another node can fetch them all.
//!
//! Only calls of `nextval` that run for every row count, because a fetched value that no row uses can
//! leave a gap. The calls themselves still run one by one, in their usual order.

use std::collections::BTreeMap;

use planner::expression::Expr;
use types::{Datum, Oid, oid};

use crate::environment::Environment;

/// Announces that `expressions` will be evaluated for each of the next `rows` rows.
pub fn expect<'e>(env: &dyn Environment, expressions: impl Iterator<Item = &'e Expr>, rows: usize) {
    let mut calls = BTreeMap::new();
    expressions.for_each(|expression| count_calls(expression, &mut calls));
    for (sequence, count) in calls {
        env.expect_sequence_values(sequence, rows.saturating_mul(count));
    }
}

fn count_calls(expression: &Expr, calls: &mut BTreeMap<Oid, usize>) {
    limits::check();
    match expression {
        Expr::Call(call) => {
            if call.function.oid < oid::FIRST_USER_OID
                && call.function.name == "nextval"
                && let Some(Expr::Constant { value: Datum::Oid(sequence), .. }) =
                    call.arguments.first()
            {
                *calls.entry(*sequence).or_default() += 1;
            }
            call.arguments.iter().for_each(|argument| count_calls(argument, calls));
        }
        Expr::Cast(cast) => count_calls(&cast.operand, calls),
        Expr::DomainCheck(check) => count_calls(&check.operand, calls),
        // Other expressions may skip their operands. A call that is not counted only costs a request.
        _ => {}
    }
}
