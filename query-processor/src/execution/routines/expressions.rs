//! Evaluates simple PL/pgSQL expressions without the executor.

use std::sync::Arc;

use executor::evaluate::{Scope, evaluate, evaluate_integer};
use planner::expression::Expr;
use planner::plan::{Operator, Statement, StatementKind};
use procedures::Expression;
use types::{Datum, Oid, SqlResult, SqlType};

use crate::execution::environment::StatementEnvironment;
use crate::execution::routines::statements::without_position;

/// The OID of `array_append`. The operator `array || element` calls the same function.
const ARRAY_APPEND: Oid = 378;

#[derive(Clone)]
pub struct SimpleExpression {
    plan: Arc<Statement>,
    /// If set, the expression is a call of `array_append`, and evaluation returns only the element
    /// to append, not the whole array.
    is_element: bool,
    environment: Arc<StatementEnvironment>,
    /// The session's epoch when `environment` was built. The epoch changes when a setting changes,
    /// or when a function changes the session's catalog or transaction. `environment` is then out
    /// of date.
    epoch: u64,
}

/// The expression of a query that has one column and no FROM.
fn only_expression(plan: &Statement) -> Option<&Expr> {
    let list = match &plan.root.operator {
        Operator::Values { rows } if rows.len() == 1 => &rows[0],
        Operator::Project { input, expressions } => match &input.operator {
            Operator::Values { rows } if rows.len() == 1 && rows[0].is_empty() => expressions,
            _ => return None,
        },
        _ => return None,
    };
    if let [only] = list.as_slice() { Some(only) } else { None }
}

/// If `expression` appends to an array parameter, returns the parameter's number and the element.
fn appended(expression: &Expr) -> Option<(usize, &Expr)> {
    let Expr::Call(call) = expression else { return None };
    let [Expr::Parameter { number, .. }, element] = call.arguments.as_slice() else { return None };
    (call.function.oid == ARRAY_APPEND).then_some((*number, element))
}

impl SimpleExpression {
    /// Wraps a plan that is a single expression, for direct evaluation. `None` if the plan needs
    /// the executor.
    pub fn new(
        plan: Arc<Statement>,
        environment: Arc<StatementEnvironment>,
        epoch: u64,
    ) -> Option<Self> {
        let is_simple = plan.kind == StatementKind::Select
            && plan.relations.is_empty()
            && plan.routines.is_empty()
            && plan.ctes.is_empty()
            && !planner::walk::has_subplan(only_expression(&plan)?);
        is_simple.then(|| SimpleExpression { plan, is_element: false, environment, epoch })
    }

    pub fn is_self_contained(&self) -> bool {
        self.plan.is_self_contained
    }

    fn expression(&self) -> &Expr {
        let whole = only_expression(&self.plan).expect("checked at construction");
        if self.is_element { appended(whole).expect("checked at construction").1 } else { whole }
    }
}

impl Expression for SimpleExpression {
    fn inputs(&self) -> Vec<usize> {
        let mut inputs = Vec::new();
        executor::inspect::walk(self.expression(), &mut |part| {
            if let Expr::Parameter { number, .. } = part {
                inputs.push(*number);
            }
        });
        inputs.sort_unstable();
        inputs.dedup();
        inputs
    }

    fn result_type(&self) -> SqlType {
        if self.is_element {
            planner::walk::type_of(self.expression())
        } else {
            self.plan.root.columns[0].ty
        }
    }

    fn is_current(&self) -> bool {
        self.environment.session.epoch() == self.epoch
    }

    fn evaluate(&self, values: &[Datum]) -> SqlResult<Datum> {
        let scope = Scope::detached(&*self.environment, values, &[]);
        evaluate(self.expression(), &[], &scope).map_err(without_position)
    }

    fn evaluate_integer(&self, values: &[Datum]) -> Option<i64> {
        evaluate_integer(self.expression(), values)
    }

    fn as_append(&self) -> Option<(usize, Box<dyn Expression>)> {
        let (array, _) = appended(self.expression()).filter(|_| !self.is_element)?;
        Some((array, Box::new(SimpleExpression { is_element: true, ..self.clone() })))
    }
}
